"""Finds what a board did when `uptime` made its counter wrap. comes_back.py reports it.

Code that subtracts or compares raw counter values goes wrong in one of two ways: a deadline that has wrapped seems to
have passed, so the board rushes; or the time has wrapped and the deadline seems far away, so it waits.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....config.faults.kinds import WRAP_US_BY_COUNTER, WRAPS, kind_named
from ....history.types import FaultStage
from .uptime import sorted_board_events, under_test_config

USUAL_CAUSE = (
    "usual cause: it subtracts or compares counter values in a way that does not survive a wrap"
    "; to fix: compare only differences, unsigned or by `ticks_diff`"
)
RUSH_FACTOR = 5  # this many times more signs of work than in any such span before the wrap
MIN_RUSH_COUNT = 10


class Wrap(NamedTuple):
    """booted_ns: when the board started with the clock that wrapped at `at_ns`."""

    counter: str
    booted_ns: int
    at_ns: int


def find_wraps(run: Run, board: str) -> list[Wrap]:
    wraps = []
    for outage in run.outages:
        if kind_named(outage.kind).clock_effect == WRAPS and board in outage.boards:
            counter, uptime_us = outage.applied.evidence["counter"], outage.applied.evidence["uptime_us"]
            for record in run.fault_records[outage.fault]:
                if record.stage in (FaultStage.PROVEN, FaultStage.UNPROVEN) and "powered_ns" in record.evidence:
                    booted_ns, past_s = record.evidence["powered_ns"], record.evidence[board]["counted_past_wrap_s"]
                    if past_s is not None and past_s >= 0:
                        at_ns = booted_ns + 1000 * (WRAP_US_BY_COUNTER[counter] - uptime_us)
                        wraps.append(Wrap(counter, booted_ns, at_ns))
    return wraps


def explain_by_wrap(run: Run, board: str, from_ns: int, until_ns: int) -> str:
    """A clause for a silence or a restart in that span, if a counter wrapped in it or shortly before; else empty."""
    window_ns = int(under_test_config(run).back_within_s * 1e9)
    for wrap in find_wraps(run, board):
        if wrap.booted_ns < from_ns <= wrap.at_ns + window_ns and until_ns >= wrap.at_ns:
            return f"its counter `{wrap.counter}` wrapped at {run.moment(wrap.at_ns)}; {USUAL_CAUSE}"
    return ""


def report_rushes(run: Run, board: str, findings: Findings) -> None:
    """Reports a board that shows its sign of work far more often around a wrap than before."""
    signs = sorted_board_events(run, board, "works")
    times_ns = [event.received_ns for event in signs]
    span_ns = int(under_test_config(run).every_s * 1e9)

    def find_busiest_span(from_ns: int, until_ns: int) -> tuple[int, int]:
        """(the most signs in one span within from..until, the index of its first sign)"""
        first, end = bisect_left(times_ns, from_ns), bisect_left(times_ns, until_ns)
        spans = ((bisect_left(times_ns, times_ns[at] + span_ns, at, end) - at, at) for at in range(first, end))
        return max(spans, key=lambda span: span[0], default=(0, 0))

    for wrap in find_wraps(run, board):
        # A deadline wraps one period before the time does.
        near_ns = wrap.at_ns - min(2 * span_ns, (wrap.at_ns - wrap.booted_ns) // 2)
        usual_count = max(find_busiest_span(0, wrap.booted_ns)[0], find_busiest_span(wrap.booted_ns, near_ns)[0])
        count, index = find_busiest_span(near_ns, wrap.at_ns + 2 * span_ns)
        if usual_count and count >= max(MIN_RUSH_COUNT, RUSH_FACTOR * usual_count):
            detail = (
                f"{board} showed {count} health signals within {span_ns / 1e9:g} s from {run.moment(times_ns[index])},"
                f" and at most {usual_count} before: its counter `{wrap.counter}` wrapped at {run.moment(wrap.at_ns)}"
            )
            if run.was_late(near_ns, wrap.at_ns + 2 * span_ns):
                findings.open(f"{detail}; the machine was too slow to say", signs[index])
            else:
                findings.wrong(f"{detail}; {USUAL_CAUSE}", signs[index])
