"""Limits the processor time of the simulated labs of `new outage`, since a program may be of any speed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from math import inf

from ....errors import CannotStartError
from ....util.processor_time import read_processor_s

_deadline_s: ContextVar[float] = ContextVar("deadline_s", default=inf)


class BudgetSpentError(CannotStartError):
    """is_spinning: a board was seen to compute without ever sleeping."""

    def __init__(self, *, is_spinning: bool) -> None:
        remedy = "Let its loops sleep, or give" if is_spinning else "Give"
        super().__init__(
            f"the program takes so long to simulate that it was not seen at work in time. {remedy} --listen, which has"
            " no such limit"
        )


@contextmanager
def limit_processor_time(seconds: float) -> Iterator[None]:
    """Labs that are started inside raise BudgetSpentError after that time. An outer limit still applies."""
    token = _deadline_s.set(min(_deadline_s.get(), read_processor_s() + seconds))
    try:
        yield
    finally:
        _deadline_s.reset(token)


def read_deadline_s() -> float:
    """On the scale of `read_processor_s`."""
    return _deadline_s.get()
