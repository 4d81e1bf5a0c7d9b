"""Simulates a failed run again: once with a trace, and then with fewer faults, to see which of them are enough.

These are the first steps of `brownout shrink`, within a few seconds. Must not judge, print or write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ....config.campaign.planner import Plan
from ....config.faults.planned import PlannedFault
from ....config.rig.file import Rig
from ....errors import RigError, UsageError
from ....util.ddmin import minimal_failing_subset
from ..network import NetworkNoise
from ..runs import Simulated, simulate
from .path import CausalPath
from .trace import Trace

# Work is counted in calls of the simulator, so that every machine tells the same story. A second has about 15,000.
MAX_TRIAL_CALLS = 120_000  # for all simulations together
SETUP_CALLS = 500  # what it costs to start and check a run
SAME_TIME_S = 0.05
TAIL_S = 0.1  # for so long, a shortened run goes on after the violation


class FaultTrials:
    """check: the one that failed, as in verdict.json."""

    def __init__(self, plan: Plan, rig: Rig, noise: NetworkNoise | None, check: Mapping[str, Any]) -> None:
        self._plan, self._rig, self._noise, self._check = plan, rig, noise, check
        self._at_s: float = check["first"]["at_s"]
        self._is_examined = True
        self._call_count = 0
        self._results: dict[tuple[str, ...], bool] = {}  # by the ids of a trial's faults: whether it failed

    def trace_run(self) -> CausalPath | None:
        """Later trials end with the violation, if such a run shows it too. That is much quicker."""
        whole = self._plan
        shortened = [_end_at(whole, max(0.0, self._at_s) + TAIL_S)] if self._at_s < whole.duration_s else []
        for plan in (*shortened, whole):
            self._plan, self._is_examined, trace = plan, plan is whole, Trace()
            run = self._simulate(plan, parts=trace.make_factories, course=trace.make_session)
            if run is not None and any(map(self._is_same_violation, run.checks)):
                return CausalPath(trace, run.history, plan.faults, self._check)
        return None

    def find_enough_faults(self) -> list[PlannedFault]:
        """As few faults as could be found with which the run still breaks the same rule."""
        faults = list(self._plan.faults)
        if not faults or self._fails_with([]):
            return []
        earlier = [one for one in faults if one.at_s + one.parameters.get("late_ms", 0) / 1000 <= self._at_s]
        if earlier != faults and self._fails_with(earlier):
            faults = earlier
        # Most bugs need few sorts of fault, and one trial rules out each of the others.
        for describe_sort in (_describe_kind, _describe_kind_and_messages):
            for sort in sorted({*map(describe_sort, faults)}):
                others = [fault for fault in faults if describe_sort(fault) != sort]
                if self._fails_with(others):
                    faults = others
        return minimal_failing_subset(faults, self._fails_with, self._is_exhausted)

    def _is_exhausted(self) -> bool:
        return self._call_count >= MAX_TRIAL_CALLS

    def _fails_with(self, faults: Sequence[PlannedFault]) -> bool:
        ids = tuple(fault.id for fault in faults)
        if ids not in self._results and not self._is_exhausted():
            run = self._simulate(replace(self._plan, faults=tuple(faults)))
            self._results[ids] = run is not None and any(map(self._breaks_same_rule, run.checks))
        return self._results.get(ids, False)

    def _simulate(self, plan: Plan, **tracing: Any) -> Simulated | None:
        self._call_count += SETUP_CALLS
        try:
            run = simulate(plan, self._rig, weather=self._noise, traced=False, examined=self._is_examined, **tracing)
        except (UsageError, RigError):  # a user's check may count on a fault that is left out
            return None
        self._call_count += run.calls
        return run

    def _breaks_same_rule(self, check: Mapping[str, Any]) -> bool:
        """Without a fault the boards' timeouts shift, so another board may break the rule, or sooner."""
        if (
            check["name"] != self._check["name"]
            or check["verdict"] != "invalid"
            or not {"earliest", "first"} <= {*check}
        ):
            return False
        if self._at_s < self._plan.duration_s and check["first"]["at_s"] > self._at_s + TAIL_S:
            return False  # that is a later violation, with faults of its own
        return all(check["earliest"][key] == self._check["earliest"][key] for key in ("kind", "rule"))

    def _is_same_violation(self, check: Mapping[str, Any]) -> bool:
        if not self._breaks_same_rule(check):
            return False
        is_same_board = check["earliest"]["board"] == self._check["earliest"]["board"]
        return bool(is_same_board and abs(check["first"]["at_s"] - self._at_s) <= SAME_TIME_S)


def _describe_kind(fault: PlannedFault) -> str:
    return fault.kind


def _describe_kind_and_messages(fault: PlannedFault) -> str:
    return repr((fault.kind, "late_ms" in fault.parameters, *map(fault.parameters.get, ("kinds", "body"))))


def _end_at(plan: Plan, end_s: float) -> Plan:
    """The same run until then. It hardly waits for boards to recover, since a violation may keep them from that."""
    faults = [replace(one, for_s=min(one.for_s, end_s - one.at_s)) for one in plan.faults if one.at_s < end_s]
    checks = {**plan.checks, "progress_within_s": TAIL_S, "converge_within_s": TAIL_S}
    workload = {**plan.workload, "operation_timeout_s": min(end_s, plan.workload["operation_timeout_s"])}
    return replace(plan, workload=workload, duration_s=end_s, faults=tuple(faults), checks=checks)
