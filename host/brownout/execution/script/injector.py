"""Carries out a script's steps one moment after the other. The campaign's clock stands still during each moment.

So a slow switch or boot delays all later steps alike, and no two steps come closer together than the script has them.
Each fault still runs in a task of its own, which waits here for its turn to end. What could not be kept is noted for
the check `order`. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from ...config.campaign.slow_boots import planned_end_s, restarts_boards
from ...config.campaign.waits import ANSWERED, PROVEN, Wait, list_barrier_rules
from ...config.faults.kinds import KEEPS_CONNECTIONS_KINDS, LINK_KINDS, SUPPLY_KINDS
from ...config.faults.planned import PlannedFault
from ...contracts import LinkCount
from ...history.manifest import ScriptRecord, WaitRecord
from ...history.types import FaultRecord, FaultStage
from ...on_gateway.links.rule import LinkRule
from ..clients import Workload
from ..equipment_log import describe_error
from ..faults.injector import ROUNDING_S, FaultInjector
from ..faults.testbed import FaultTestbed
from .moments import Moment, has_scripted_end, has_trigger, list_moments
from .requests import ScriptedRequests

POLL_S = 0.02  # for what sends no notification: counters of messages, answers and connections
POLL_GROWTH = 4
SELF_TIMED_KINDS = (*SUPPLY_KINDS, "link_flap")
SWITCH_TIMEOUT_S = 60.0  # for a fault to begin or to end, apart from its own duration and its boards' boots
STRIKE_TIMEOUT_S = 2.0
CLIENT_MARGIN_S = 1.0  # a busy client gets this much more than the timeout of its request


class ScriptInjector(FaultInjector):
    """A FaultInjector that also times the scripted requests and the waits. `script_record` goes into the manifest."""

    def __init__(
        self,
        testbed: FaultTestbed,
        faults: Iterable[PlannedFault],
        record: Callable[[FaultRecord], None],
        start_ns: int,
        workload: Workload,
        waits: Sequence[Wait],
        duration_s: float,
    ) -> None:
        super().__init__(testbed, faults, record, start_ns)
        self._unscheduled.clear()  # a fault gets its task when its moment comes
        self._changed = testbed.clock.condition()
        self._workload = workload
        self._requests = ScriptedRequests(workload, self._notify)
        self._moments = list_moments(self.faults, self._requests.operations, waits, duration_s)
        self._barrier = list_barrier_rules(waits, testbed.names)
        self._counters = {wait: _make_counter(wait, number, testbed.names) for number, wait in enumerate(waits, 1)}
        self._spent_counter_ids: list[str] = []
        self._stages: dict[str, set[FaultStage]] = {}  # for each fault that has begun
        self._ended: set[str] = set()
        self._end_turns = {fault.id: testbed.clock.signal() for fault in self.faults if has_scripted_end(fault)}
        self._self_timed_faults = [
            fault for fault in self.faults if fault.kind in SELF_TIMED_KINDS and has_scripted_end(fault)
        ]
        self._awaits_proofs = any(wait.until == PROVEN for wait in waits)
        self._late_requests: set[int] = set()
        self.script_record: ScriptRecord = {"steps": 0, "late": [], "waits": []}
        workload.defers_retries = bool(self._barrier)

    def start(self) -> None:
        super().start()
        self.has_steps_left = True
        self._tasks.append(self.testbed.clock.start(self._run_script, "script"))

    def abort(self) -> None:
        super().abort()
        self._let_all_faults_end()
        self._notify()

    def _let_all_faults_end(self) -> None:
        for turn in self._end_turns.values():
            turn.set()

    # What the faults' tasks call.

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        """Returns at once, since the fault's task is started only at its moment."""

    def iter_polls(self, fault: PlannedFault, deadline_ns: int, interval_s: float) -> Iterator[None]:
        """A script may have dozens of faults at once, so their polls thin out unless it waits for their proofs."""
        if fault.id not in self._end_turns:
            yield from super().iter_polls(fault, deadline_ns, interval_s)
        while not self.wait_for_end_turn(fault, interval_s):
            yield
            interval_s *= 1 if self._awaits_proofs else POLL_GROWTH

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
                if self.stop.is_set():
                    return
                try:
                    self._carry_out(moment)
                except Exception as error:  # a user's driver may raise anything
                    self._note_late(f"the step at {moment.at_s:g} s", f"it failed: {describe_error(error)}")
                    self.abort()
                self.campaign_clock.set_paused(paused=False)
        finally:
            self.campaign_clock.set_paused(paused=False)
            self.has_steps_left = self._workload.defers_retries = False
            self._let_all_faults_end()

    def _stop_clock_at(self, at_s: float) -> None:
        """Waits for that time. The clock also stands still while a gateway or the broker is away."""
        clock = self.campaign_clock
        while (remaining_s := at_s - clock.elapsed_s()) > ROUNDING_S and not self.stop.wait(remaining_s):
            self.watch.look()  # a stall that it finds sets the clock back
        clock.set_back(max(0, int(-remaining_s * 1e9)))  # a busy host wakes late
        clock.set_paused(paused=True)
        while self.watch.obstacle and not self.stop.wait(POLL_S):
            self.watch.look()

    def _carry_out(self, moment: Moment) -> None:
        if moment.starts or moment.ends:
            self._wait_for_busy_clients()
        if not moment.only_waits:
            self._wait_for_strikes(moment)
            self._wait_for_ends(self._list_overdue_strikes(moment.at_s))
        self._switch_faults(moment)
        for index in moment.requests:
            self._requests.send(index)
        for index, board in moment.repeats:
            self._requests.repeat(index, board)
        if moment.starts or moment.requests:
            self._note_outlasted_faults(moment)
        self._carry_out_waits(moment.waits)
        if moment is self._moments[-1] and self._spent_counter_ids:
            self._lift_rules([])
        self.script_record["steps"] += len(moment.starts) + len(moment.requests) + len(moment.waits)

    def _switch_faults(self, moment: Moment) -> None:
        """Starts and ends the faults of this moment, and begins to count the messages that its waits need."""
        link_ends = [fault for fault in moment.ends if fault.kind in LINK_KINDS]
        link_starts = [fault for fault in moment.starts if fault.kind in LINK_KINDS]
        is_first = moment is self._moments[0]  # the testbed has raised the barrier before it started the boards
        counters = [self._counters[wait] for wait in moment.counted_waits]
        has_several_changes = len(link_starts) + len(link_ends) + bool(counters) > 1
        needs_barrier = bool(self._barrier) and (is_first or has_several_changes)
        link = self.testbed.link

        if counters and not needs_barrier:
            link.apply(counters)
        self._end_faults([fault for fault in moment.ends if fault not in link_ends])
        self._start_faults([fault for fault in moment.starts if fault not in link_starts])

        # New rules come before the old ones go, so that a link which both cut is never open. Copies are released last,
        # or the answers to them could meet a rule that is about to go.
        if needs_barrier and not is_first:
            link.apply(self._barrier)
        self._start_faults(link_starts)
        self._end_faults([fault for fault in link_ends if fault.kind != "duplicate"])
        self._end_faults([fault for fault in link_ends if fault.kind == "duplicate"])
        if needs_barrier:
            if counters:
                link.apply(counters)
            self._lift_rules([rule.id for rule in self._barrier])

    def _wait_for_strikes(self, moment: Moment) -> None:
        """A restart would swallow an earlier fault with a trigger on its board, whose proof may be on its way."""
        restarted_boards = {board for fault in moment.starts if restarts_boards(fault) for board in fault.boards}
        for fault in list(self._unfinished.values()):
            if has_trigger(fault) and planned_end_s(fault) <= moment.at_s and restarted_boards & {*fault.boards}:
                self._wait_until(partial(self._has_reached, FaultStage.PROVEN, fault), STRIKE_TIMEOUT_S)

    def _list_overdue_strikes(self, at_s: float) -> list[PlannedFault]:
        """The faults with a trigger that have struck, and were to be over by now. The others may need a request yet."""
        return [
            fault
            for fault in list(self._unfinished.values())
            if has_trigger(fault) and FaultStage.PROVEN in self._stages[fault.id] and planned_end_s(fault) <= at_s
        ]

    def _lift_rules(self, rule_ids: Sequence[str]) -> None:
        """Takes the counters of past waits along, since a command of their own would delay the step after a wait."""
        self.testbed.link.clear([*rule_ids, *self._spent_counter_ids])
        self._spent_counter_ids.clear()

    def _note_outlasted_faults(self, moment: Moment) -> None:
        """A sag or a flapping link follows a curve of its own, which cannot wait for the steps inside it."""
        for fault in self._self_timed_faults:
            if fault.id in self._ended and not self._end_turns[fault.id].is_set():
                self._note_late(f"the step at {moment.at_s:g} s", f"{describe_fault(fault)} was over by then")
                self._end_turns[fault.id].set()

    def _wait_for_busy_clients(self) -> None:
        """A request belongs before the next change of faults, even if its client was busy when it came due."""

        def list_unsent() -> list[int]:
            return [index for index in self._requests.unsent if index not in self._late_requests]

        if not self._wait_until(lambda: not list_unsent(), self._workload.plan.operation_timeout_s + CLIENT_MARGIN_S):
            for index in list_unsent():
                self._late_requests.add(index)
                self._note_late(self._requests.describe(index), "its client was still busy with earlier requests")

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
        """Waits until the faults are healed, and the boards that they have restarted can be reached again."""
        boot_limit_s = max(self.watch.boot_limits_s.values(), default=0.0)
        for fault in faults:
            timeout_s = fault.for_s + SWITCH_TIMEOUT_S + boot_limit_s
            if not self._wait_until(partial(self._ended.__contains__, fault.id), timeout_s):
                self._note_late(f"the end of {describe_fault(fault)}", f"it was not healed within {timeout_s:g} s")
        if any(map(restarts_boards, faults)):
            while self._can_any_board_join() and not self.stop.wait(POLL_S):
                continue

    def _can_any_board_join(self) -> bool:
        """Whether a restarted board is still on its way to the broker, and no fault of the script keeps it away."""
        obstacles = [fault for fault in list(self._unfinished.values()) if fault.kind not in KEEPS_CONNECTIONS_KINDS]
        blocked_boards = {board for fault in obstacles for board in fault.boards or self.testbed.names}
        return not blocked_boards.issuperset(self.list_joining_boards())

    def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """For conditions whose changes are notified. An aborted run counts as in time."""
        with self._changed:
            return self._changed.wait_for(lambda: self.stop.is_set() or condition(), timeout_s)

    def _note_late(self, step: str, reason: str) -> None:
        self.script_record["late"].append({"step": step, "reason": reason})

    # Waits.

    def _carry_out_waits(self, waits: Sequence[Wait]) -> None:
        """The waits of one moment run side by side."""
        started_ns, open_waits = self.testbed.now_ns(), list(waits)
        counter_ids = [self._counters[wait].id for wait in waits if wait.message]
        while open_waits:
            waited_s = (self.testbed.now_ns() - started_ns) / 1e9
            counts = self.testbed.link.counts(counter_ids) if counter_ids else []
            for wait in list(open_waits):
                is_met = self._is_met(wait, counts)
                if is_met or waited_s >= wait.within_s:
                    open_waits.remove(wait)
                    self.script_record["waits"].append(record_wait(wait, waited_s, is_met=is_met))
            # A long wait polls less often, and so ends at most a twentieth of its length late.
            if open_waits and self.stop.wait(max(POLL_S, waited_s / 20)):
                break
        self._spent_counter_ids += counter_ids
        if any(wait.until == ANSWERED for wait in waits):
            self._requests.forget_awaited()

    def _is_met(self, wait: Wait, counts: Sequence[LinkCount]) -> bool:
        if wait.message:
            rule_id = self._counters[wait].id
            return _has_enough_messages(wait, [count for count in counts if count.rule == rule_id])
        if wait.until == ANSWERED:
            return self._requests.are_answered()
        if wait.until == PROVEN:
            return all(FaultStage.PROVEN in stages for stages in self._stages.values())
        return self._are_boards_up()

    def _are_boards_up(self) -> bool:
        """A fault with a trigger restarts its boards without a further step of the script, so it must have ended."""
        begun_faults = (fault for fault in self.faults if fault.id in self._stages and fault.id not in self._ended)
        if any(has_trigger(fault) and restarts_boards(fault) for fault in begun_faults):
            return False
        powered_boards = [board for board in self._networked_boards if not self.power_holds.holders(board)]
        return not self.testbed.cluster_state.list_unconnected(powered_boards)


def _make_counter(wait: Wait, number: int, boards: tuple[str, ...]) -> LinkRule:
    """A rule that only counts the wait's messages: it delays them by nothing."""
    kinds = (wait.message,) if wait.message else ()
    return LinkRule(f"wait.{number}", "delay", wait.senders or boards, wait.receivers or boards, kinds, amount=0.0)


def _has_enough_messages(wait: Wait, counts: Sequence[LinkCount]) -> bool:
    """Each named sender must have reached each named receiver. For a side without names, any one board will do."""
    full_pairs = [(count.source, count.target) for count in counts if count.matched >= wait.count]
    return all(
        any(sender in (None, source) and receiver in (None, target) for source, target in full_pairs)
        for sender in wait.senders or [None]
        for receiver in wait.receivers or [None]
        if sender is None or sender != receiver
    )


def record_wait(wait: Wait, waited_s: float, *, is_met: bool) -> WaitRecord:
    return {"at_s": wait.at_s, "what": wait.describe(), "waited_s": round(waited_s, 3), "is_met": is_met}


def describe_fault(fault: PlannedFault) -> str:
    return f"fault {fault.id} ({fault.kind}) at {fault.at_s:g} s"
