"""What all callers of a user's code share: which errors are that code's own, and where its prints go in a search."""

from __future__ import annotations

import dis
import os
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from functools import cache
from pathlib import Path
from types import CodeType
from typing import TextIO

RAISE_OPCODE = dis.opmap["RAISE_VARARGS"]


def is_users_code(code: CodeType) -> bool:
    """Only users' protocols and checks are compiled under a file name without a directory."""
    return code.co_filename.endswith(".py") and Path(code.co_filename).name == code.co_filename


def is_own_error(error: BaseException) -> bool:
    """Whether the code that was called has failed, or has ended itself.

    Otherwise somebody is stopping it from outside, as Ctrl-C or a test's time limit does, and the caller must let the
    error pass. Those can strike at any instruction, but the code's own come from a `raise`.
    """
    if isinstance(error, Exception | SystemExit):
        return True
    last = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    if last is None or not is_users_code(last.tb_frame.f_code):
        return False
    return last.tb_frame.f_code.co_code[last.tb_lasti] == RAISE_OPCODE


def user_code_location(error: BaseException) -> str | None:
    """FILE:LINE of the innermost frame of the error that is in a user's protocol or check, or None."""
    places = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    for code, line in reversed(places):
        if is_users_code(code):
            return f"{code.co_filename}:{line}"
    return None


@contextmanager
def discard_prints() -> Iterator[None]:
    """For the runs that a search makes and forgets. What boards print in thousands of them is of no use."""
    with redirect_stdout(_open_sink()):
        yield


@cache
def _open_sink() -> TextIO:
    """It stays open, since a protocol may keep it, for example in a handler of `logging`."""
    return open(os.open(os.devnull, os.O_WRONLY), "w", encoding="utf-8", errors="backslashreplace", closefd=False)
