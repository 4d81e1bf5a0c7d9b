"""One request of a client, as the figures of latency and downtime read it."""

from __future__ import annotations

from typing import NamedTuple

from ..stats.distribution import Duration


class Request(NamedTuple):
    """A client's request. until_ns: when it was served, or else how long its client would have waited."""

    planned_ns: int
    until_ns: int
    is_served: bool
    is_refused: bool
    name: str
    shows_service: bool = True  # false for a read that a board may answer alone: it neither begins nor ends an outage
    tries: tuple[tuple[int, str], ...] = ()  # when it was sent to which board
    turned_down_ns: int | None = None  # when a refusal or an error came
    touched_by: tuple[str, ...] = ()  # as in Duration
    served_try_ns: int | None = None  # when the try was sent that was served
    is_write: bool = False  # it carries a value
    is_probe: bool = False  # as in Operation
    status: str = ""

    @property
    def latency(self) -> Duration:
        return Duration((self.until_ns - self.planned_ns) / 1e6, not self.is_served).mark_touched_by(self.touched_by)
