"""Gives bounds to the times that come from the boards' clocks, from which the errors of the figures follow.

Such a time is inexact for two reasons. The board's clock is known only approximately (clocks.py). And an event carries
the time at which its step began, while the change that it reports came later in that step. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property

from ....history.fault_dates import Dated
from ....history.types import BOOT_TIMES_KEY
from ..stats.interval_index import IntervalIndex
from .board_lives import NEVER_NS, Uptime
from .clocks import NS_PER_MS
from .run_index import RunIndex

SECOND_NS = 1_000_000_000


class ReportDates:
    """The bounds for one run. uptimes: those of each board."""

    def __init__(self, run: RunIndex, uptimes: Mapping[str, Sequence[Uptime]]) -> None:
        self._run = run
        # If the boards report no state, the host's own clock dates all that they show.
        self._uptimes = [uptime for board in uptimes if run.subject.reports_state for uptime in uptimes[board]]
        self._uptime_index = IntervalIndex(self._uptimes, lambda uptime: (uptime.from_ns, uptime.until_ns))
        self._clock_errors_ns: dict[int, tuple[int, int]] = {}  # by second of the run

    def date(self, at_ns: int) -> Dated:
        """The bounds of a change that is dated to this time."""
        earlier_ns, later_ns = self.bound_clock_errors_ns(at_ns)
        latest_ns = at_ns + later_ns
        if at_ns in self._step_ends_ns:
            received_ns, next_step_ns = self._step_ends_ns[at_ns]
            latest_ns = max(latest_ns, min(received_ns, next_step_ns + later_ns))
        return Dated(at_ns, at_ns - earlier_ns, latest_ns)

    def bound_clock_errors_ns(self, at_ns: int) -> tuple[int, int]:
        """How much earlier, and how much later, the true time may be, for the worst clock that ran about then."""
        second = at_ns // SECOND_NS
        if second not in self._clock_errors_ns:
            edges_ns = second * SECOND_NS, (second + 1) * SECOND_NS
            errors_ns = [(0, 0)]
            for uptime in self._uptime_index.iter_overlapping(*edges_ns):
                board, boot = uptime.boot.board, uptime.boot.number
                errors_ns += [self._run.times.bound_clock_error_ns(board, boot, edge_ns) for edge_ns in edges_ns]
            earlier_ns, later_ns = zip(*errors_ns, strict=True)
            self._clock_errors_ns[second] = max(earlier_ns), max(later_ns)
        return self._clock_errors_ns[second]

    @cached_property
    def _step_ends_ns(self) -> dict[int, tuple[int, int]]:
        """When a step began -> two times at which it was over: its last event arrived, and a later step began."""
        ends_ns: dict[int, tuple[int, int]] = {}
        if BOOT_TIMES_KEY in self._run.history.manifest:  # a simulated step takes no time
            return ends_ns
        happened_ns = self._run.times.happened_ns
        for uptime in self._uptimes:
            next_step_ms = NEVER_NS // NS_PER_MS
            for event in reversed(uptime.boot.events):
                if event.now_ms < next_step_ms:
                    at_ns = happened_ns(event)
                    ends_ns[at_ns] = event.received_ns, at_ns + (next_step_ms - event.now_ms) * NS_PER_MS
                    next_step_ms = event.now_ms
        return ends_ns
