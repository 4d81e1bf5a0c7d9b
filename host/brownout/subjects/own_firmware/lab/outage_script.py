"""What a script needs on users' own firmware: its inputs, and when its boards are ready for the next step.

execution/script/injector.py keeps the order. Inputs that repeat at an interval are no steps, since a board may need
them to work. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ....config.campaign.planner import Plan
from ....config.campaign.workload import WorkloadPlan
from ....config.faults.kinds import KINDS, POWERS_OFF
from ....config.faults.planned import PlannedFault
from ....execution.script.injector import POLL_S, ScriptInjector, describe_fault
from ....execution.script.moments import Moment, list_moments
from ....history.types import FaultRecord
from .injector import RecoveryAwareInjector
from .inputs import InputGiver, iter_due_inputs

# A fault lasts at most this much longer for a step inside it, since that may be waiting for the fault's own end.
MAX_EXTENSION_S = 60.0


def has_script(plan: Plan) -> bool:
    """Whether the plan has steps that must keep their place among its faults."""
    assert plan.under_test is not None
    has_operations = bool(plan.workload.get("operations"))
    return bool(plan.waits) or has_operations or any(not entry.every_s for entry in plan.under_test.inputs)


class OutageScriptInjector(ScriptInjector, RecoveryAwareInjector):
    """The injector of an outage test that has inputs or waits. Set `giver` before it starts, if it has inputs."""

    testbed: Any
    giver: InputGiver

    def __init__(
        self,
        testbed: Any,
        plan: Plan,
        record: Callable[[FaultRecord], None],
        start_ns: int,
        faults: Sequence[PlannedFault],
        first_s: float,
    ) -> None:
        """faults, first_s: those of the plan that are still to come, and from when on. A resume skips the rest."""
        self._entries = list(testbed.under_test.inputs)
        due_inputs = iter_due_inputs(self._entries, plan.faults, plan.duration_s)
        self._inputs = [
            due for due in due_inputs if due.at_s >= first_s and not self._entries[due.index_in_campaign].every_s
        ]
        load = WorkloadPlan.from_json(plan.workload)
        moments = list_moments(faults, load.operations, plan.waits, plan.duration_s, load.loads, self._inputs)
        super().__init__(testbed, faults, record, start_ns, moments)

    def _run_script(self) -> None:
        try:
            super()._run_script()
        finally:
            skipped_ids = [fault.id for fault in self.faults if fault.id not in self._stages]
            with self._lock:
                self.skipped_fault_ids += skipped_ids
                self.pending_fault_count -= len(skipped_ids)

    def _find_time_until_due_s(self, fault: PlannedFault) -> float:
        """A fault's task is started only at its moment, and then waits for nothing but the boards."""
        return 0.0

    def _hold_clock(self, *, paused: bool) -> None:
        """Does nothing, since the script holds the clock for the whole moment."""

    def _switch_faults(self, moment: Moment) -> None:
        self._end_faults(moment.ends)
        self._start_faults(moment.starts)

    def _give_inputs(self, moment: Moment) -> None:
        for index in moment.inputs:
            due = self._inputs[index]
            self.giver.give(due, self._entries[due.index_in_campaign])
        if self._has_timed_input(moment):
            self.note_outlasted_faults(f"the input at {moment.at_s:g} s")

    def _has_timed_input(self, moment: Moment) -> bool:
        """Only such an input can come late. The campaign gives one with `each_fault` no exact place."""
        return any(not self._entries[self._inputs[index].index_in_campaign].each_fault for index in moment.inputs)

    def _is_over(self, fault: PlannedFault) -> bool:
        """A restart ends only with its boards' boots, but an input may be meant for a board that is still starting."""
        if fault.id in self._ended or not fault.for_s:
            return True
        is_cut = KINDS[fault.kind].power_effect == POWERS_OFF and bool(fault.boards)
        if not is_cut:
            return False
        # Its boards stay off if another fault holds them too.
        has_let_go = not self.power_holds.boards_held_by(fault.id)
        return not self._is_still_off(fault) or (has_let_go and any(map(self.power_holds.holders, fault.boards)))

    def _are_boards_up(self) -> bool:
        return self.recovery.are_boards_up()

    def _can_any_board_join(self) -> bool:
        return not self._are_boards_up() and self.recovery.is_any_board_undecided(self.testbed.names, 0)

    def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Has no timeout, since the campaign's own limits say how long a fault may wait for its boards."""
        at_s, started_ns = self.campaign_clock.elapsed_s(), self.testbed.now_ns()
        while not super()._wait_until(condition, POLL_S):  # the return of power is not notified
            self.let_finished_faults_end(at_s, (self.testbed.now_ns() - started_ns) / 1e9)
        return True

    def let_finished_faults_end(self, at_s: float, waited_s: float) -> None:
        """A hook that is called while a step waits for the boards.

        They may not get ready while another fault lasts. That one ends on time, unless a step belongs in it.
        """
        for fault in self.list_faults_in_place():
            turn, end_s = self._end_turns.get(fault.id), fault.end_s
            if turn is None or turn.is_set() or end_s > at_s + waited_s:
                continue
            inner_moments = [moment for moment in self._moments if at_s - POLL_S <= moment.at_s < end_s]
            has_inner_steps = any(moment.requests or moment.inputs or moment.waits for moment in inner_moments)
            if has_inner_steps and at_s + waited_s < end_s + MAX_EXTENSION_S:
                continue
            turn.set()
            for moment in filter(self._has_timed_input, inner_moments):
                self._note_late(f"the input at {moment.at_s:g} s", f"{describe_fault(fault)} was over by then")
