"""Notices where a user's code takes a failed `Check` for True, as `assert grows(...)` does."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType
from typing import NamedTuple


class TruthTest(NamedTuple):
    file: str
    line: int
    detail: str  # of the check that was taken for True


_truth_tests: ContextVar[list[TruthTest] | None] = ContextVar("truth_tests", default=None)


@contextmanager
def watch_truth_tests() -> Iterator[list[TruthTest]]:
    tests: list[TruthTest] = []
    token = _truth_tests.set(tests)
    try:
        yield tests
    finally:
        _truth_tests.reset(token)


def record_truth_test(caller: FrameType, detail: str) -> None:
    """A function that also reads the verdict only asks whether there is a result at all."""
    tests = _truth_tests.get()
    if tests is not None and "verdict" not in caller.f_code.co_names:
        tests.append(TruthTest(caller.f_code.co_filename, caller.f_lineno, detail))
