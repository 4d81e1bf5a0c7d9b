"""Carries out a script's steps one moment after the other. The campaign's clock stands still during each moment.

So a slow switch or boot delays all later steps alike, and no two steps come closer together than the script has them.
Each fault still runs in a task of its own, which waits here for its turn to end. What could not be kept is noted for
the check `order`. Each subject derives a class that gives its requests, and says when its boards are ready. Must not
judge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from ...config.campaign.slow_boots import restarts_boards
from ...config.campaign.waits import PROVEN, UP, Wait
from ...config.faults.kinds import SUPPLY_KINDS
from ...config.faults.planned import PlannedFault
from ...history.manifest import ScriptRecord, WaitRecord
from ...history.types import FaultRecord, FaultStage
from ..equipment_log import describe_error
from ..faults.injector import ROUNDING_S, FaultInjector
from ..faults.testbed import FaultTestbed
from .moments import Moment, has_trigger

POLL_S = 0.02  # for what sends no notification: counters of messages, answers and connections
# With this, a simulated step comes at the same nanosecond whenever its wait began, and after its faults' own timers.
WAKING_MARGIN_S = 1.5e-9
SELF_TIMED_KINDS = (*SUPPLY_KINDS, "link_flap")
SWITCH_TIMEOUT_S = 60.0  # for a fault to begin or to end, apart from its own duration and its boards' boots


class ScriptInjector(FaultInjector):
    """A FaultInjector that keeps faults, requests and waits in order. `script_record` goes into the manifest."""

    def __init__(
        self,
        testbed: FaultTestbed,
        faults: Iterable[PlannedFault],
        record: Callable[[FaultRecord], None],
        start_ns: int,
        moments: Sequence[Moment],
    ) -> None:
        super().__init__(testbed, faults, record, start_ns)
        self._unscheduled.clear()  # a fault gets its task when its moment comes
        self._changed = testbed.clock.condition()
        self._moments = moments
        self.has_steps_left = True
        self._stages: dict[str, set[FaultStage]] = {}  # for each fault that has begun
        self._ended: set[str] = set()
        self._end_turns = {fault.id: testbed.clock.signal() for moment in moments for fault in moment.ends}
        self._self_timed_faults = [
            fault for fault in self.faults if fault.kind in SELF_TIMED_KINDS and fault.id in self._end_turns
        ]
        self.script_record: ScriptRecord = {"steps": 0, "late": [], "waits": []}

    def start(self) -> None:
        super().start()
        self.start_script()

    def abort(self) -> None:
        super().abort()
        self._let_all_faults_end()
        self._notify()

    def _let_all_faults_end(self) -> None:
        for turn in self._end_turns.values():
            turn.set()

    # Hooks for a script whose moments are not known in advance.

    def start_script(self) -> None:
        """Starts the task that carries out the moments."""
        self._tasks.append(self.testbed.clock.start(self._run_script, "script"))

    def note_outlasted_faults(self, step: str) -> None:
        """A sag or a flapping link follows a curve of its own, which cannot wait for the steps inside it."""
        for fault in self._self_timed_faults:
            if fault.id in self._ended and not self._end_turns[fault.id].is_set():
                self._note_late(step, f"{describe_fault(fault)} was over by then")
                self._end_turns[fault.id].set()

    # What a subject supplies.

    def _switch_faults(self, moment: Moment) -> None:
        """Passes the moment's faults to `_end_faults` and `_start_faults`, once the boards are ready for that."""
        raise NotImplementedError

    def _give_requests(self, moment: Moment) -> None:
        """For boards that serve clients."""

    def _give_inputs(self, moment: Moment) -> None:
        """For boards that take inputs."""

    def _select_met_waits(self, waits: Sequence[Wait]) -> list[Wait]:
        """Those whose condition holds now. A subject adds the conditions that only it has."""
        are_proven = all(FaultStage.PROVEN in stages for stages in list(self._stages.values()))
        conditions = {PROVEN: are_proven, UP: self._are_boards_up()}
        return [wait for wait in waits if conditions.get(wait.until or "")]

    def _are_boards_up(self) -> bool:
        raise NotImplementedError

    def _can_any_board_join(self) -> bool:
        """Whether a restarted board is still on its way, within the time that it has for that."""
        raise NotImplementedError

    def _is_over(self, fault: PlannedFault) -> bool:
        """Whether the steps after this fault's end may come."""
        return fault.id in self._ended

    # What the faults' tasks call.

    def wait_for_end_turn(self, fault: PlannedFault, timeout_s: float | None = None) -> bool:
        return fault.id not in self._end_turns or self._end_turns[fault.id].wait(timeout_s)

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        super().record_stage(fault, stage, boards, evidence)
        self._stages[fault.id].add(stage)
        self._notify()

    def _run_fault(self, fault: PlannedFault) -> None:
        try:
            super()._run_fault(fault)
        finally:
            self._ended.add(fault.id)
            self._notify()

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    # The script's own task.

    def _run_script(self) -> None:
        try:
            for moment in self._moments:
                self._stop_clock_at(moment.at_s)
                if self.no_new_faults.is_set():
                    return
                try:
                    self._carry_out(moment)
                except Exception as error:  # a user's driver may raise anything
                    self._note_late(f"the step at {moment.at_s:g} s", f"it failed: {describe_error(error)}")
                    self.abort()
                self.campaign_clock.set_paused(paused=False)
        finally:
            self.campaign_clock.set_paused(paused=False)
            self.has_steps_left = False
            self._let_all_faults_end()

    def _stop_clock_at(self, at_s: float) -> None:
        """Waits for that time. The clock also stands still while a gateway or the broker is away."""
        clock = self.campaign_clock
        while (remaining_s := at_s - clock.elapsed_s()) > ROUNDING_S:
            if self.no_new_faults.wait(remaining_s + WAKING_MARGIN_S):
                break
            self.watch.look()  # a stall that it finds sets the clock back
        clock.set_back(max(0, int(-remaining_s * 1e9)))  # a busy host wakes late
        clock.set_paused(paused=True)
        while self.watch.obstacle and not self.no_new_faults.wait(POLL_S):
            self.watch.look()

    def _carry_out(self, moment: Moment) -> None:
        self._switch_faults(moment)
        if self.no_new_faults.is_set():
            return
        self._give_inputs(moment)
        self._give_requests(moment)
        if any(wait.until == UP for wait in moment.waits):
            # A boot is part of the fault that caused it, and takes nothing from the time of a wait.
            self._wait_for_restarted_boards()
        self._carry_out_waits(moment.waits)
        self.script_record["steps"] += (
            len(moment.starts) + len(moment.requests) + len(moment.inputs) + len(moment.waits)
        )

    def _start_faults(self, faults: Sequence[PlannedFault]) -> None:
        for fault in faults:
            self._stages[fault.id] = set()
            self.schedule_fault(fault)
        for fault in faults:
            is_applied = partial(self._has_reached, FaultStage.APPLIED, fault)
            if fault.when is None and not self._wait_until(is_applied, SWITCH_TIMEOUT_S):
                self._note_late(describe_fault(fault), f"it was not applied within {SWITCH_TIMEOUT_S:g} s")
        # A reset has no duration, so its boards' boots are part of its start.
        resets = [fault for fault in faults if restarts_boards(fault) and not (fault.for_s or has_trigger(fault))]
        self._wait_for_ends(resets)

    def _has_reached(self, stage: FaultStage, fault: PlannedFault) -> bool:
        return stage in self._stages[fault.id] or fault.id in self._ended

    def _end_faults(self, faults: Sequence[PlannedFault]) -> None:
        for fault in faults:
            self._end_turns[fault.id].set()
        self._wait_for_ends(faults)

    def _wait_for_ends(self, faults: Sequence[PlannedFault]) -> None:
        boot_limit_s = max(self.watch.boot_limits_s.values(), default=0.0)
        for fault in faults:
            timeout_s = fault.for_s + SWITCH_TIMEOUT_S + boot_limit_s
            if not self._wait_until(partial(self._is_over, fault), timeout_s):
                self._note_late(f"the end of {describe_fault(fault)}", f"it was not healed within {timeout_s:g} s")

    def _wait_for_restarted_boards(self) -> None:
        while self._can_any_board_join() and not self.no_new_faults.wait(POLL_S):
            continue

    def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """For conditions whose changes are notified. An aborted run counts as in time."""
        with self._changed:
            return self._changed.wait_for(lambda: self.no_new_faults.is_set() or condition(), timeout_s)

    def _note_late(self, step: str, reason: str) -> None:
        self.script_record["late"].append({"step": step, "reason": reason})

    # Waits.

    def _carry_out_waits(self, waits: Sequence[Wait]) -> None:
        """The waits of one moment run side by side."""
        started_ns, open_waits = self.testbed.now_ns(), list(waits)
        while open_waits:
            waited_s = (self.testbed.now_ns() - started_ns) / 1e9
            met_waits = self._select_met_waits(waits)
            for wait in list(open_waits):
                if wait in met_waits or waited_s >= wait.within_s:
                    open_waits.remove(wait)
                    self.script_record["waits"].append(record_wait(wait, waited_s, is_met=wait in met_waits))
            # A long wait polls less often, and so ends at most a twentieth of its length late.
            if open_waits and self.no_new_faults.wait(max(POLL_S, waited_s / 20)):
                break


def record_wait(wait: Wait, waited_s: float, *, is_met: bool) -> WaitRecord:
    return {"at_s": wait.at_s, "what": wait.describe(), "waited_s": round(waited_s, 3), "is_met": is_met}


def describe_fault(fault: PlannedFault) -> str:
    return f"fault {fault.id} ({fault.kind}) at {fault.at_s:g} s"
