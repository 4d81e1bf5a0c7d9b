"""The stretch of a run that is being judged, and the totals of the stretches before it.

A long run is judged piece by piece (verdicts/streaming/). The History of a piece reaches beyond it on both sides, so a
check counts and reports only what falls into the piece. A short run is one piece, which has everything.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

FOREVER_NS = 2**63
STATE_PREFIX = "state."  # begins the name of a total that later pieces need for their verdict, not only for a summary


class Received(Protocol):
    received_ns: int


Event = TypeVar("Event", bound=Received)
Total = TypeVar("Total")


@dataclass(frozen=True)
class Piece:
    """From from_ns, and before until_ns."""

    from_ns: int = -FOREVER_NS
    until_ns: int = FOREVER_NS
    has_faults_to_come: bool = False
    earlier_totals: dict[str, Any] = field(default_factory=dict)
    totals: dict[str, Any] = field(default_factory=dict)  # those that this piece has added to
    # Set if earlier pieces were judged while boards still lagged: what those report now bears on events since then.
    reopened_from_ns: int = FOREVER_NS

    @property
    def is_last(self) -> bool:
        return self.until_ns == FOREVER_NS

    @property
    def is_whole(self) -> bool:
        return self.is_last and self.from_ns == -FOREVER_NS

    def has(self, at_ns: float | None) -> bool:
        """None stands for the end of the run."""
        return self.is_last if at_ns is None else self.from_ns <= at_ns < self.until_ns

    def select(self, events: Iterable[Event]) -> list[Event]:
        """The events that the host received in this piece."""
        from_ns, until_ns = self.from_ns, self.until_ns
        return list(events) if self.is_whole else [event for event in events if from_ns <= event.received_ns < until_ns]

    def add_up(self, name: str, share: Total, combine: Callable[[Total, Total], Total] = operator.add) -> Total:
        """Returns the total of the run so far, given this piece's share. `combine` must not change its arguments.

        A piece may be checked again under other assumptions; the first share is the one that is carried on.
        """
        total = combine(self.earlier_totals[name], share) if name in self.earlier_totals else share
        if not self.is_last:
            self.totals.setdefault(name, total)
        return total

    def count(self, name: str, events: Iterable[Event]) -> int:
        """How many such events the run has had so far."""
        return self.add_up(name, len(self.select(events)))
