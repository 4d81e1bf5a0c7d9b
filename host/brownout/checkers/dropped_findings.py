"""Notices findings that a user's check records and then drops, as when it ignores what a helper returns.

Findings are dropped unless they are added to others, or the user's code looks at them. A check may, after all, require
that a helper fails.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from ..history.types import Check

TELLING_FIELDS = frozenset(("verdict", "evidence", "findings", "finding_count"))
_unread: ContextVar[dict[object, str] | None] = ContextVar("unread_findings", default=None)


@contextmanager
def watch_findings() -> Iterator[dict[object, str]]:
    """Yields a table of the `Findings` that nobody has looked at, each with its first sentence."""
    unread: dict[object, str] = {}
    token = _unread.set(unread)
    try:
        yield unread
    finally:
        _unread.reset(token)


def note_recorded(findings: object, detail: str) -> None:
    if (unread := _unread.get()) is not None:
        unread.setdefault(findings, detail)


def note_read(findings: object) -> None:
    if (unread := _unread.get()) is not None:
        unread.pop(findings, None)


def choose_result_class(findings: object) -> type[Check]:
    """While a user's check runs, the result of these findings tells when that check reads it."""
    if _unread.get() is None:
        return Check

    class WatchedCheck(Check):
        origin = findings

        def __getattribute__(self, name: str) -> Any:
            if name in TELLING_FIELDS and is_called_by_user():
                note_read(findings)
            return super().__getattribute__(name)

    return WatchedCheck


def is_called_by_user() -> bool:
    """Whether the function that asks was called from outside Brownout, and not merely to copy or print a record."""
    module_name = sys._getframe(2).f_globals.get("__name__", "")
    return module_name.partition(".")[0] not in ("brownout", "dataclasses")
