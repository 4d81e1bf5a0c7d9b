"""Finds outages that test a board only if it boots in time, and during which the machine was too slow for that."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import duration_excluding_ns
from ....config.faults.kinds import FLICKER_KINDS
from ....history.types import MqttEventKind
from .uptime import event_time_ns, sorted_board_events
from .work_timeline import WorkTimeline

TOO_SLOW = "the machine was too slow to say whether"
MIN_FLICKER_PERIOD_S = 1.0  # quicker power cycles are not meant to let a board boot


def describe_starved_boots(run: Run, board: str, timeline: WorkTimeline) -> Iterator[str]:
    if not run.starved_ns:
        return
    events = sorted(sorted_board_events(run, board, MqttEventKind.ATTEMPT, MqttEventKind.LOGIN), key=event_time_ns)
    failed_attempts_ns = [  # the network is back a little before the record says so
        event_time_ns(event)
        for event, following in pairwise(events)
        if event.kind == following.kind == MqttEventKind.ATTEMPT
    ]
    starved_ns_by_kinds, tested_kinds = {}, set()
    for outage in timeline.network_outages if events else ():
        kinds = frozenset(fault.cause for fault in timeline.find_faults(outage.from_ns, outage.until_ns))
        for powered_ns in (
            cut.until_ns for cut in timeline.power_cuts if outage.from_ns <= cut.until_ns < outage.until_ns
        ):
            has_tried = any(powered_ns <= at_ns <= outage.until_ns for at_ns in failed_attempts_ns)
            if has_tried or not _is_mostly_starved(run, powered_ns, outage.until_ns):
                tested_kinds.add(kinds)
            else:
                starved_ns_by_kinds[kinds] = powered_ns
    for kinds, powered_ns in starved_ns_by_kinds.items():
        if kinds not in tested_kinds:  # or another outage like it has made up for this one
            yield f"{TOO_SLOW} {board} booted before its network, at {run.moment(powered_ns)}"
    for fault in run.stretches.excuses(board, causes=FLICKER_KINDS):
        is_flicker = any(record.evidence.get("period_s", 0) >= MIN_FLICKER_PERIOD_S for record in fault.records)
        if is_flicker and _is_mostly_starved(run, *fault.in_place, powered_share=0.5):
            yield f"{TOO_SLOW} {board} booted between the power cycles from {run.moment(fault.in_place[0])}"


def _is_mostly_starved(run: Run, from_ns: int, until_ns: int, powered_share: float = 1.0) -> bool:
    """powered_share: the part of that time in which the board had power. Without power it needs no processor."""
    starved_ns = until_ns - from_ns - duration_excluding_ns(from_ns, until_ns, run.starved_ns)
    return 2 * starved_ns > powered_share * (until_ns - from_ns)
