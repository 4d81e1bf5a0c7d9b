"""Finds outages that test a board only if it boots in time, and during which the machine was too slow for that."""

from __future__ import annotations

from collections.abc import Iterator

from ...history.types import MqttEventKind
from ..analysis.interval_index import duration_excluding_ns
from ..analysis.run import Run
from ..analysis.uptime import event_time_ns, sorted_board_events
from ..analysis.work_timeline import WorkTimeline

TOO_SLOW = "the machine was too slow to say whether"
MIN_FLICKER_PERIOD_S = 1.0  # quicker power cycles are not meant to let a board boot


def describe_starved_boots(run: Run, board: str, timeline: WorkTimeline) -> Iterator[str]:
    if not run.starved_ns:
        return
    attempts_ns = [event_time_ns(event) for event in sorted_board_events(run, board, MqttEventKind.ATTEMPT)]
    for outage in timeline.network_outages if attempts_ns else ():
        for cut in timeline.power_cuts:
            window = cut.until_ns, outage.until_ns
            has_tried = any(window[0] <= at_ns <= window[1] for at_ns in attempts_ns)
            if outage.from_ns <= window[0] < window[1] and not has_tried and _is_mostly_starved(run, *window):
                yield f"{TOO_SLOW} {board} booted before its network, at {run.moment(window[0])}"
    for fault in timeline.faults:
        is_flicker = fault.kind == "power_flap" and fault.applied.evidence.get("period_s", 0) >= MIN_FLICKER_PERIOD_S
        if is_flicker and _is_mostly_starved(run, fault.from_ns, fault.until_ns or run.ended_ns):
            yield f"{TOO_SLOW} {board} booted between the power cycles from {run.moment(fault.from_ns)}"


def _is_mostly_starved(run: Run, from_ns: int, until_ns: int) -> bool:
    return 2 * duration_excluding_ns(from_ns, until_ns, run.starved_ns) < until_ns - from_ns
