"""Lets commands outlive their terminal: once it is closed, their output is dropped.

A background run thus continues when its window is closed, and a run ended by SIGHUP can still heal. Otherwise Python
would exit with code 1, which means an invalid run. Must not hide errors on files and pipes: those indicate a bug or a
full disk.
"""

from __future__ import annotations

import errno
import io
import os
import stat
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO

from ..util.operating_system import IS_WINDOWS


class _HangupSafeFile(io.FileIO):
    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
        devnull_fd = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull_fd, self.fileno())  # programs started later inherit it
        os.close(devnull_fd)
        return memoryview(data).nbytes


@contextmanager
def survive_terminal_close() -> Iterator[None]:
    """Lets standard output and standard error survive the end of their terminal."""
    with ExitStack() as stack:
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):  # print characters that the locale lacks as escapes
                stream.reconfigure(errors="backslashreplace")
        if _is_terminal(sys.stdout):
            stack.enter_context(redirect_stdout(stack.enter_context(_hangup_safe_stream(sys.stdout))))
        if _is_terminal(sys.stderr):
            stack.enter_context(redirect_stderr(stack.enter_context(_hangup_safe_stream(sys.stderr))))
        yield


def _is_terminal(stream: TextIO) -> bool:
    """Also true for a terminal that has been closed, for which isatty() returns False."""
    if IS_WINDOWS:  # its console takes UTF-16, through Python's own stream
        return False
    return stream in (sys.__stdout__, sys.__stderr__) and stat.S_ISCHR(os.fstat(stream.fileno()).st_mode)


def _hangup_safe_stream(stream: TextIO) -> io.TextIOWrapper:
    raw = _HangupSafeFile(stream.fileno(), "w", closefd=False)
    return io.TextIOWrapper(io.BufferedWriter(raw), stream.encoding, stream.errors, line_buffering=True)
