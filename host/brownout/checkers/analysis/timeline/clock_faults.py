"""What the faults `skew`, `jump` and `drift` did to a board's clock, so that its events can be given their true times.

A clock is a line through (host time, time shown). A jump is a vertical step. A clock never runs backwards, so when a
skew is undone the line is flat until real time has caught up. Must not estimate when a clock began; clocks.py does.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ....config.faults.kinds import RUNS_OFF, STEPS_AND_WAITS, STEPS_FOR_GOOD, kind_named
from ....history.types import FaultRecord, FaultStage

FOREVER_NS = 10**15  # eleven days: longer than any run
MIN_RATE = 0.01  # overlapping drifts could add up to a clock that runs backwards
# Faults are recorded a little after they take effect, so a reading this close to a standstill may belong to it.
STANDSTILL_TOLERANCE_NS = 25_000_000


class ClockChange(NamedTuple):
    at_ns: int
    jump_ns: int
    ppm: int


def find_clock_changes(faults: Iterable[FaultRecord]) -> dict[str, list[ClockChange]]:
    """Board -> the changes to its clock, in time order. A skew or a drift is undone as soon as its proof is taken."""
    changes: dict[str, list[ClockChange]] = defaultdict(list)
    to_undo: dict[str, FaultRecord] = {}
    for record in faults:
        effect = kind_named(record.kind).clock_effect
        if record.stage is FaultStage.APPLIED and effect in (RUNS_OFF, STEPS_AND_WAITS, STEPS_FOR_GOOD):
            applied, sign = record, 1
            if effect != STEPS_FOR_GOOD:
                to_undo[record.id] = record
        elif record.stage in (FaultStage.PROVEN, FaultStage.UNPROVEN) and record.id in to_undo:
            applied, sign = to_undo.pop(record.id), -1
        else:
            continue
        jump_ns, ppm = applied.evidence.get("ms", 0) * 1_000_000, applied.evidence.get("ppm", 0)
        for board in applied.boards:
            changes[board].append(ClockChange(record.at_ns, sign * jump_ns, sign * ppm))
    return {board: sorted(board_changes) for board, board_changes in changes.items()}


class DisturbedClock:
    """The clock of one boot, up to a constant. booted_ns: changes before then only set its rate."""

    def __init__(self, changes: Sequence[ClockChange], booted_ns: int) -> None:
        ppm = sum(change.ppm for change in changes if change.at_ns <= booted_ns)
        later_changes = [change for change in changes if change.at_ns > booted_ns]
        at_ns = booted_ns - FOREVER_NS
        counted_ns = shown_ns = 0.0  # what the clock would show if it could run backwards, and what it does show
        points: list[tuple[float, float]] = [(at_ns, shown_ns)]
        self._standstills: list[tuple[float, float]] = []  # (the time shown, when the clock runs again)
        for change in (*later_changes, ClockChange(booted_ns + FOREVER_NS, 0, 0)):
            rate = max(MIN_RATE, 1 + ppm / 1e6)
            next_counted_ns = counted_ns + rate * (change.at_ns - at_ns)
            if counted_ns < shown_ns <= next_counted_ns:
                points.append((at_ns + (shown_ns - counted_ns) / rate, shown_ns))
                self._standstills.append((shown_ns, points[-1][0]))
            at_ns, counted_ns, ppm = change.at_ns, next_counted_ns + change.jump_ns, ppm + change.ppm
            points.append((at_ns, shown_ns := max(shown_ns, next_counted_ns)))
            points.append((at_ns, shown_ns := max(shown_ns, counted_ns)))
        self._host_times_ns, self._shown_times_ns = zip(*points, strict=True)

    def shown_ns(self, at_ns: int) -> float:
        """What the clock showed at that host time."""
        return _interpolate(self._host_times_ns, self._shown_times_ns, at_ns)

    def latest_host_time_ns(self, shown_ns: float) -> int:
        """The last host time at which the clock can have shown this."""
        for standing_ns, runs_again_ns in self._standstills:
            if 0 <= standing_ns - shown_ns <= STANDSTILL_TOLERANCE_NS:
                return round(runs_again_ns)
        return round(_interpolate(self._shown_times_ns, self._host_times_ns, shown_ns))


def _interpolate(xs: Sequence[float], ys: Sequence[float], x: float) -> float:
    """The line's value at x; at a vertical step, its upper end."""
    index = min(max(1, bisect_right(xs, x)), len(xs) - 1)
    width = xs[index] - xs[index - 1]
    return ys[index - 1] + (ys[index] - ys[index - 1]) * (x - xs[index - 1]) / width if width else ys[index]
