"""Finds what a story can still tell if no list of steps breaks its rule. Must not judge, print or write."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from ..checkers import evidence, find_violated_check
from ..checkers.analysis.run.reported_causes import read_differences
from ..checkers.analysis.run.run import Run
from ..config.campaign.planner import Plan
from ..config.rig.file import Rig
from ..errors import RigError, UsageError
from ..history.types import BoardEvent, History
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import simulate
from ..protocols.hooks import OBSERVED_EVENT
from ..util.ddmin import minimal_failing_subset
from ..util.value_changes import describe_value_changes
from .narration import ROUTINE_EVENTS
from .trials import BrokenRule

MAX_LAST_CHANGES = 6
ROUNDING_S = 1e-6  # of the times in evidence


def find_enough_faults(plan: Plan, rig: Rig, noise: NetworkNoise | None, rule: BrokenRule, max_calls: int) -> list[str]:
    """The ids of the fewest faults with which the run was seen to break the rule, within so much work."""
    call_count = 0

    def fails(fault_ids: list[str]) -> bool:
        nonlocal call_count
        faults = tuple(fault for fault in plan.faults if fault.id in fault_ids)
        try:
            run = simulate(replace(plan, faults=faults), rig, weather=noise, traced=False, checked=False)
            call_count += run.calls
            check = find_violated_check(run.history, rule.check)
        except (RigError, UsageError):  # a user's check may count on a fault that is left out
            call_count = max_calls
            return False
        return check is not None and rule.find_in(check) is not None

    return minimal_failing_subset([fault.id for fault in plan.faults], fails, lambda: call_count >= max_calls)


def list_last_changes(history: History, check: Mapping[str, Any]) -> list[dict[str, Any]]:
    """What the failing boards last reported before the check's first violation, as evidence."""
    run, finding = Run(history), check["earliest"]
    boards = {finding["board"], *finding["peers"]} - {""} or set(run.boots)
    proof = check["first"].get("proof", ())
    cited = {(entry.get("board"), entry.get("boot"), entry.get("sequence")) for entry in proof}

    # Of alike changes only the last is told, so that a busy counter cannot push the others out.
    last_by_sort: dict[Hashable, dict[str, Any]] = {}
    for event, sort, entry in _iter_changes([event for event in history.events if event.board in boards]):
        at_s = round((run.times.happened_ns(event) - run.times.zero_ns) / 1e9, 6)
        if at_s <= check["first"]["at_s"] + ROUNDING_S and (event.board, event.boot, event.sequence) not in cited:
            last_by_sort[event.board, sort] = entry | {"at_s": at_s}
    changes = sorted(last_by_sort.values(), key=lambda entry: entry["at_s"])

    # A board also runs protocols that have nothing to do with the violation. The proof shows which events do.
    cited_kinds = {entry["step"] for entry in proof if "step" in entry}
    related = [entry for entry in changes if entry.get("step", OBSERVED_EVENT) in cited_kinds]
    return (related or changes)[-MAX_LAST_CHANGES:]


def _iter_changes(events: list[BoardEvent]) -> Iterator[tuple[BoardEvent, Hashable, dict[str, Any]]]:
    """Each event that reports a change, with what alike changes have in common, and its evidence."""
    last_reports: dict[str, BoardEvent] = {}
    for event in events:
        if event.kind == OBSERVED_EVENT:
            old, new = read_differences(last_reports.get(event.board, event), event)
            last_reports[event.board] = event
            if new:
                yield event, tuple(new), {"board": event.board, "note": describe_value_changes(old, new)}
        elif event.kind not in ROUTINE_EVENTS:
            yield event, (event.kind, event.fields.get("board")), evidence.step(event)
