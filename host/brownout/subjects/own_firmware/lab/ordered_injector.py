"""Keeps the inputs and waits of an outage test in their place among its faults, however slow the switches are.

A step waits for the faults that are planned to begin or end before it, and the campaign's clock stands still meanwhile.
A fault neither begins nor ends while an earlier step is still to come. Inputs that repeat at an interval are no steps,
since a board may need them to work. What could not be kept is noted for the check `order`. Must not judge.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from ....config.campaign.planner import Plan
from ....config.campaign.slow_boots import planned_end_s
from ....config.campaign.waits import PROVEN, Wait
from ....config.faults.kinds import KINDS, POWERS_OFF
from ....config.faults.planned import PlannedFault
from ....execution.script.injector import POLL_S, SELF_TIMED_KINDS, describe_fault, record_wait
from ....execution.script.moments import has_scripted_end, has_trigger
from ....history.manifest import ScriptRecord
from ....history.types import FaultRecord, FaultStage
from .injector import RecoveryAwareInjector
from .inputs import DueInput, iter_due_inputs

# A fault lasts at most this much longer for an input, since that may be waiting for the fault's own end.
MAX_EXTENSION_S = 60.0
SPACING_MARGIN_S = 0.1  # a step that came this little late does not lengthen the fault around it


class Step(NamedTuple):
    """Steps sort by their time, and inputs come before waits. number: its place among the inputs, or the waits."""

    at_s: float
    is_wait: bool
    number: int


def _find_end_s(fault: PlannedFault) -> float:
    """It is rounded, so that it equals the time of a step that the campaign puts at the fault's end."""
    return round(planned_end_s(fault), 6)


class OrderedInjector(RecoveryAwareInjector):
    """`script_record` goes into the manifest."""

    def __init__(self, testbed: Any, plan: Plan, record: Callable[[FaultRecord], None], start_ns: int) -> None:
        super().__init__(testbed, plan.faults, record, start_ns)
        self._plan, self._inputs = plan, testbed.under_test.inputs
        steps = [self._find_step(due) for due in iter_due_inputs(self._inputs, plan.faults, plan.duration_s)]
        steps += [Step(wait.at_s, True, number) for number, wait in enumerate(plan.waits)]
        self._steps = sorted(filter(None, steps))
        self._done_ns: list[int] = []  # for each of the first steps, when it was done
        self._stages: dict[str, set[FaultStage]] = defaultdict(set)
        self._ended: set[str] = set()
        self._due_ends_ns: dict[str, int] = {}  # fault -> when its own duration was over
        self._outlasted: set[str] = set()  # faults that could not wait for the steps inside them
        self.script_record: ScriptRecord = {"steps": len(plan.faults) + len(self._steps), "late": [], "waits": []}

    def _find_step(self, due: DueInput) -> Step | None:
        return None if self._inputs[due.index_in_campaign].every_s else Step(due.at_s, False, due.index_in_campaign)

    def start(self) -> None:
        super().start()
        if self._plan.waits:
            self.has_steps_left = True
            self._tasks.append(self.testbed.clock.start(self._carry_out_waits, "waits"))

    # How steps wait for faults.

    def iter_inputs(self) -> Iterator[DueInput]:
        """For the InputGiver, which asks for the next input once it has given one."""
        for due in iter_due_inputs(self._inputs, self._plan.faults, self._plan.duration_s):
            yield due
            if step := self._find_step(due):
                if not self._inputs[step.number].each_fault:
                    self._note_outlasted_faults(step)
                self._done_ns.append(self.testbed.now_ns())

    def is_input_due(self, due: DueInput) -> bool:
        step = self._find_step(due)
        return self.campaign_clock.elapsed_s() >= due.at_s if step is None else self._has_turn(step)

    def _has_turn(self, step: Step) -> bool:
        """Stops the campaign's clock while the step is due and has to wait for a fault."""
        if self.campaign_clock.elapsed_s() < step.at_s or self._steps[len(self._done_ns)] != step:
            return False
        is_ready = self.no_new_faults.is_set() or all(self._has_caught_up(fault, step.at_s) for fault in self.faults)
        self.campaign_clock.set_paused(paused=not is_ready)
        return is_ready

    def _has_caught_up(self, fault: PlannedFault, at_s: float) -> bool:
        """Whether the fault has done all that is planned up to that time."""
        if fault.at_s > at_s or fault.id in self._ended or fault.when is not None:
            return True
        if has_trigger(fault):  # it may need this very input to strike
            return bool(self._stages[fault.id])
        if FaultStage.APPLIED not in self._stages[fault.id]:
            return False
        if not self._has_planned_end(fault) or _find_end_s(fault) > at_s:
            return True
        # A cut ends only after its boards' boots, but an input may be meant for a board that is still starting.
        return KINDS[fault.kind].power_effect == POWERS_OFF and bool(fault.boards) and not self._is_still_off(fault)

    def _has_planned_end(self, fault: PlannedFault) -> bool:
        return has_scripted_end(fault) and not self._is_long_outage(fault)

    def _note_outlasted_faults(self, step: Step) -> None:
        for fault in self.faults:
            if fault.id in self._outlasted and fault.at_s <= step.at_s < _find_end_s(fault):
                reason = f"{describe_fault(fault)} was over by then"
                self.script_record["late"].append({"step": f"the input at {step.at_s:g} s", "reason": reason})

    # How faults wait for steps.

    def _is_any_step_open(self, before_s: float) -> bool:
        done_count = len(self._done_ns)
        return done_count < len(self._steps) and self._steps[done_count].at_s < before_s

    def _is_blocked_by_overdue_step(self, fault: PlannedFault) -> bool:
        return self._is_any_step_open(fault.at_s) or super()._is_blocked_by_overdue_step(fault)

    def wait_for_end_turn(self, fault: PlannedFault, timeout_s: float | None = None) -> bool:
        while not (self._may_end(fault) or self.no_new_faults.wait(timeout_s or POLL_S)):
            if timeout_s is not None:
                return False
        return True

    def _may_end(self, fault: PlannedFault) -> bool:
        if not self._has_planned_end(fault):
            return True
        now_ns, end_s = self.testbed.now_ns(), _find_end_s(fault)
        if self._is_any_step_open(end_s):
            longest_s = MAX_EXTENSION_S + sum(wait.within_s for wait in self._plan.waits)
            if now_ns > self._due_ends_ns.setdefault(fault.id, now_ns) + longest_s * 1e9:
                self._outlasted.add(fault.id)
            return fault.id in self._outlasted
        # After a step that came late, the boards still get the time that the plan leaves them until the fault ends.
        return all(
            now_ns >= done_ns + (end_s - step.at_s - SPACING_MARGIN_S) * 1e9
            for step, done_ns in zip(self._steps, self._done_ns, strict=False)
            if fault.at_s <= step.at_s < end_s
        )

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        super().record_stage(fault, stage, boards, evidence)
        self._stages[fault.id].add(stage)

    def _run_fault(self, fault: PlannedFault) -> None:
        try:
            super()._run_fault(fault)
        finally:
            if fault.kind in SELF_TIMED_KINDS and FaultStage.APPLIED in self._stages[fault.id]:
                self._outlasted.add(fault.id)
            self._ended.add(fault.id)

    # Waits.

    def _carry_out_waits(self) -> None:
        try:
            for step in (step for step in self._steps if step.is_wait):
                while not self._has_turn(step):
                    if self.no_new_faults.wait(POLL_S):
                        return
                self._carry_out_wait(self._plan.waits[step.number])
                self._done_ns.append(self.testbed.now_ns())
        finally:
            self.has_steps_left = False

    def _carry_out_wait(self, wait: Wait) -> None:
        started_ns, waited_s = self.testbed.now_ns(), 0.0
        while not (is_met := self._is_met(wait)) and waited_s < wait.within_s and not self.no_new_faults.is_set():
            self.campaign_clock.set_paused(paused=True)
            self.no_new_faults.wait(POLL_S)
            waited_s = (self.testbed.now_ns() - started_ns) / 1e9
        self.campaign_clock.set_paused(paused=False)
        self.script_record["waits"].append(record_wait(wait, waited_s, is_met=is_met))

    def _is_met(self, wait: Wait) -> bool:
        if wait.until == PROVEN:
            return all(FaultStage.PROVEN in self._stages[fault.id] for fault in self.faults if fault.at_s <= wait.at_s)
        return self.recovery.are_boards_up()
