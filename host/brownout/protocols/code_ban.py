"""Lets a block of Brownout judge a stored run without executing the check file that is stored with it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_is_banned: ContextVar[bool] = ContextVar("is_check_file_banned", default=False)


@contextmanager
def ban_check_files() -> Iterator[None]:
    """Inside the block, a check file counts as a single check whose result is unknown."""
    token = _is_banned.set(True)
    try:
        yield
    finally:
        _is_banned.reset(token)


def are_check_files_banned() -> bool:
    return _is_banned.get()
