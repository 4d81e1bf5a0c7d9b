"""Finds what led to the first violation in a simulated run of a user's code, for its story.

The run is simulated again with a trace (trace.py), which shows the steps and faults on the way to the violation
(path.py). A run of the search has dozens of those. So it is also simulated without some of them, and a fault is left
out if the same board still fails the same check at the same time. Must not judge, print or write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import redirect_stdout
from dataclasses import replace
from io import StringIO
from typing import Any

from ....config.campaign.planner import Plan
from ....config.faults.planned import PlannedFault
from ....config.rig.file import Rig
from ....errors import RigError, UsageError
from ....history.causes import SHRUNK_PREFIX, Causes
from ....history.verdict import VerdictDocument
from ....protocols.registry import custom_protocols
from ..network import NetworkNoise
from ..runs import Simulated, simulate
from .path import CausalPath
from .trace import Trace

# Work is counted in calls of the simulator, so that every machine tells the same story. A second has about 15,000.
MAX_TRACED_CALLS = 60_000  # a longer run is not simulated again
MAX_TRIAL_CALLS = 80_000  # for all simulations without some faults
SETUP_CALLS = 500  # what it costs to start and check a run
FEW_FAULTS = 3  # so many fit any story
SAME_TIME_S = 0.05
TAIL_S = 0.1  # for so long, a shortened run goes on after the violation


def find_causes(
    plan: Plan, rig: Rig, noise: NetworkNoise | None, verdict: VerdictDocument, manifest: Mapping[str, Any]
) -> Causes | None:
    """None if the run cannot be traced, or does not fail in the same way again."""
    first = verdict["first"]
    has_own_code = plan.program is not None or custom_protocols(plan.protocols)
    is_short = 0 < manifest.get("sim_counts", {}).get("calls", 0) <= MAX_TRACED_CALLS
    has_hang = any(crash.get("is_hang") for crash in manifest.get("crashes", ()))
    if first is None or first["at_s"] is None or has_hang or not (has_own_code and is_short):
        return None
    check = next(check for check in verdict["checks"] if check["name"] == first["check"] and "earliest" in check)
    with redirect_stdout(StringIO()):  # the user's code may print
        return CauseFinder(plan, rig, noise, check).find()


class CauseFinder:
    def __init__(self, plan: Plan, rig: Rig, noise: NetworkNoise | None, check: Mapping[str, Any]) -> None:
        self._plan, self._rig, self._noise, self._check = plan, rig, noise, check
        self._at_s: float = check["first"]["at_s"]
        self._is_examined = True
        self._call_count = 0

    def find(self) -> Causes | None:
        if (path := self._trace_run()) is None:
            return None
        effects = path.list_effects()
        earlier = [fault for fault in self._plan.faults if fault.at_s <= self._at_s]
        effective_ids = {effect["fault"] for effect in effects}
        faults = [fault for fault in earlier if fault.kind != "duplicate" or fault.id in effective_ids]
        if len(faults) > FEW_FAULTS and not self._plan.campaign.startswith(SHRUNK_PREFIX):
            # Even a copy without effect takes a board a moment, and so may be needed for the same run.
            changing_ids = {effect["fault"] for effect in effects if effect["changes"]}
            needed = self._drop_needless(faults if self._fails_with(faults) else earlier, changing_ids)
            faults = [fault for fault in faults if fault in needed]
        return {
            "check": self._check["name"],
            "at_s": self._at_s,
            "faults": [fault.id for fault in faults],
            "effects": effects,
            "offence": None if path.offence is None else path.describe(path.offence),
            "path": path.list_closest_steps(),
            "values": path.describe_values(),
        }

    def _trace_run(self) -> CausalPath | None:
        """Keeps the plan that ends with the violation, if that shows it too. It is much quicker."""
        whole = self._plan
        shortened = [_end_at(whole, max(0.0, self._at_s) + TAIL_S)] if self._at_s < whole.duration_s else []
        for plan in (*shortened, whole):
            self._plan, self._is_examined, trace = plan, plan is whole, Trace()
            if run := self._repeat_violation(plan, parts=trace.make_factories, course=trace.make_session):
                return CausalPath(trace, run.history, plan.faults, self._check)
        return None

    def _repeat_violation(self, plan: Plan, **tracing: Any) -> Simulated | None:
        self._call_count += SETUP_CALLS
        try:
            run = simulate(plan, self._rig, weather=self._noise, traced=False, examined=self._is_examined, **tracing)
        except (UsageError, RigError):  # a user's check may count on a fault that is left out
            return None
        self._call_count += run.calls
        return run if any(map(self._is_same_violation, run.checks)) else None

    def _is_same_violation(self, check: Mapping[str, Any]) -> bool:
        if check["name"] != self._check["name"] or "earliest" not in check or "first" not in check:
            return False
        is_same_board = check["earliest"]["board"] == self._check["earliest"]["board"]
        return bool(is_same_board and abs(check["first"]["at_s"] - self._at_s) <= SAME_TIME_S)

    def _fails_with(self, faults: Sequence[PlannedFault]) -> bool:
        plan = replace(self._plan, faults=tuple(faults))
        return self._call_count < MAX_TRIAL_CALLS and self._repeat_violation(plan) is not None

    def _drop_needless(self, faults: list[PlannedFault], changing_ids: set[str]) -> list[PlannedFault]:
        """Most bugs need few sorts of fault. So it tries without each sort, and then without halves of the others.

        changing_ids: the restarts and copies that changed a value.
        """
        groups_by_sort: dict[tuple[str, bool, bool], list[PlannedFault]] = {}
        for fault in faults:
            sort = fault.kind, fault.id in changing_ids, "late_ms" in fault.parameters
            groups_by_sort.setdefault(sort, []).append(fault)
        groups = [group for _sort, group in sorted(groups_by_sort.items())]
        while groups:
            group = groups.pop(0)
            others = [fault for fault in faults if fault not in group]
            if self._fails_with(others):
                faults = others
            elif len(group) > 1:
                groups += [group[len(group) // 2 :], group[: len(group) // 2]]
        return faults


def _end_at(plan: Plan, end_s: float) -> Plan:
    """The same run until then. It hardly waits for boards to recover, since a violation may keep them from that."""
    faults = [replace(one, for_s=min(one.for_s, end_s - one.at_s)) for one in plan.faults if one.at_s < end_s]
    checks = {**plan.checks, "progress_within_s": TAIL_S, "converge_within_s": TAIL_S}
    workload = {**plan.workload, "operation_timeout_s": min(end_s, plan.workload["operation_timeout_s"])}
    return replace(plan, workload=workload, duration_s=end_s, faults=tuple(faults), checks=checks)
