"""The time over which shares, rates and distributions are taken: the run without what mishaps have voided.

Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..stats.interval_index import IntervalIndex, Span, merge_spans, subtract_spans
from .board_lives import NEVER_NS
from .timeline import Timeline


class JudgedTime:
    """The judged parts of a run. unjudged_ns: the other parts, in order."""

    def __init__(self, unjudged_ns: Iterable[Span] = ()) -> None:
        self.unjudged_ns = merge_spans(unjudged_ns)
        self._unjudged = IntervalIndex(self.unjudged_ns, lambda span: span)

    @classmethod
    def of(cls, timeline: Timeline) -> JudgedTime:
        """Nobody saw when the boards stopped in a break, so it reaches from their last events to their new boots."""
        breaks = [mishap for mishap in timeline.mishaps if mishap.is_break]
        unjudged_ns = list(timeline.void_periods_ns)
        for from_ns, until_ns in timeline.unsure_periods_ns if breaks else ():
            if until_ns != NEVER_NS and any(mishap.overlaps(from_ns, until_ns) for mishap in breaks):
                unjudged_ns.append((from_ns, until_ns))
        return cls(unjudged_ns)

    def covers(self, from_ns: int, until_ns: int) -> bool:
        """Whether all of that period is judged."""
        return not self.unjudged_ns or not self._unjudged.has_overlap(from_ns, until_ns)

    def list_stretches(self, from_ns: int, until_ns: int) -> list[Span]:
        """The judged parts of that period. None of them touches a part that is not judged."""
        unjudged = self._unjudged.iter_overlapping(from_ns, until_ns)
        return subtract_spans([(from_ns, until_ns)], [(start_ns - 1, end_ns + 1) for start_ns, end_ns in unjudged])

    def restrict(self, periods_ns: Iterable[Span]) -> list[Span]:
        """The judged parts of these periods."""
        if not self.unjudged_ns:
            return list(periods_ns)
        return [stretch for period in periods_ns for stretch in self.list_stretches(*period)]

    def length_ns(self, from_ns: int, until_ns: int) -> int:
        return sum(end_ns - start_ns for start_ns, end_ns in self.list_stretches(from_ns, until_ns))
