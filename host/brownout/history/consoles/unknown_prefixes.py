"""Notices starts and failures behind a prefix that log_file.py does not know, where no other reader would see them.

A program may also quote such a line. So a prefix counts only if other lines have it too.
"""

from __future__ import annotations

import re

from . import symptoms
from .failures import UNKNOWN_PREFIX, LogFailure
from .parser import is_crash_line, is_start_line

MAX_PREFIX_LENGTH = 120
MAX_SHAPES = 5000
_NUMBER = re.compile(r" *\d+")
_PREFIX_END = re.compile(r"[\s\]|:>,;=\"]+")
_HINT = re.compile(
    r"(?i)error|fault|panic|assert|abort|oops|bug|wdt|watchdog|memory|corrupt|fail|emergency|quickly|traceback|exception"
    r"|stack|version|rst|boot|inconsisten|read-only|timed? ?out"
)
_QUOTE = re.compile(r"(?i)\b(?:previous|last|earlier|stored|saved|recorded)\b")


class UnknownPrefixFinder:
    def __init__(self) -> None:
        self._shapes: set[str] = set()  # of the lines, with their numbers masked
        self._candidates: dict[str, LogFailure] = {}  # by the shape of their prefix

    def feed(self, text: str, line_number: int) -> None:
        """Takes the lines in which nothing has been found."""
        shape = _NUMBER.sub("0", text[: 2 * MAX_PREFIX_LENGTH])
        if shape in self._shapes or symptoms.LOG_LINE.match(text):
            return
        if len(self._shapes) < MAX_SHAPES:
            self._shapes.add(shape)
        for end in _PREFIX_END.finditer(text, 1, MAX_PREFIX_LENGTH) if _HINT.search(text) else ():
            prefix, rest = text[: end.end()], text[end.end() :]
            if prefix.strip() and not _QUOTE.search(prefix) and _is_known(rest) and not _is_known(text):
                failure = LogFailure(line_number, UNKNOWN_PREFIX, f"{prefix!r} hides {rest[:80]!r}", is_certain=False)
                self._candidates.setdefault(_NUMBER.sub("0", prefix), failure)
                return

    def find_failures(self) -> list[LogFailure]:
        failures = (
            failure
            for prefix, failure in self._candidates.items()
            if sum(shape.startswith(prefix) for shape in self._shapes) > 1
        )
        return [*failures][:1]


def _is_known(text: str) -> bool:
    tables = (symptoms.FILE_SYSTEM_DAMAGE, symptoms.STORAGE_ERROR, *symptoms.SERVICE_FAILURES.values())
    return is_start_line(text) or is_crash_line(text) or any(table.match(text) for table in tables)
