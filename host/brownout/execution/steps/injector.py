"""Gives the steps their place in a run: it replays them, releases the boards, and then applies the campaign's faults.

A step's power cut is an ordinary fault, with its proof, that lasts until the step which ends it. The campaign's clock
stands still during the steps.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any

from ...config.campaign.led_steps import FAULT_KIND_BY_POWER, TORN, Step
from ...config.campaign.planner import Plan
from ...config.faults.planned import PlannedFault
from ...history.manifest import StepsRecord
from ...history.observation_reports import LOST_TAIL_NS, MAX_BENCH_TRANSIT_NS, MAX_TRANSIT_NS
from ...history.types import BoardEvent, FaultRecord, FaultStage
from ...protocols.hooks import OBSERVED_EVENT
from ...util.clock import Task
from ..base_session import SessionTestbed
from ..faults.injector import FaultInjector
from .clients import LedWorkload
from .leader import NS_PER_MS, Leader
from .orders import Answer, BrokerOrders, Order, Orders, Records
from .staleness import UncheckedTimers, has_diverged, list_renamed_steps

POLL_S = 0.05
EVENT_TIMEOUT_S = 2.0
RELEASE_DELAY_S = 0.3  # for the order to reach all boards
FAULT_DELAY_S = 2.0  # for the faults with which the campaign begins to be in place when the boards are released
SIMULATED_DELAY_S = 0.01


class StepInjector(FaultInjector):
    """A fault injector that first carries out the campaign's steps.

    on_step: is called before each step, with its index, and after_step with the step that is over.
    on_last_step: is called before the boards are released.
    """

    testbed: SessionTestbed
    _orders: Orders

    def __init__(
        self,
        testbed: SessionTestbed,
        plan: Plan,
        record: Callable[[FaultRecord], None],
        start_ns: int,
        cluster: int,
        clients: LedWorkload,
    ) -> None:
        super().__init__(testbed, plan.faults, record, start_ns)
        self.leader = Leader(plan, cluster, self, clients)
        self.steps_record: StepsRecord = {"skipped": [], "held_s": 0.0, "released_ns": None}
        self.on_step: Callable[[int], None] = lambda _index: None
        self.after_step: Callable[[Step], None] = lambda _step: None
        self.on_last_step: Callable[[], None] = lambda: None
        self._plan, self.clients = plan, clients
        self._is_exact = plan.rung == "sim"  # the simulator sees each change of a board, and its time
        self._cuts: dict[str, tuple[PlannedFault, Task]] = {}  # by board: the power cut that a step has begun
        self._stages: set[tuple[str, FaultStage]] = set()
        self._changed = testbed.clock.condition()
        self._led_boots = testbed.cluster_state.boot_numbers(testbed.names)
        self._led_since_ns = dict.fromkeys(testbed.names, start_ns)
        self._last_events: dict[str, int] = {}  # by board: the number of the latest that it has emitted
        self._arrived_events: dict[tuple[str, int], int] = {}  # by board and boot: the highest number
        self._observed_ns = start_ns  # when the latest observation arrived
        clients.prepare(plan.steps)

    def start(self) -> None:
        """Returns only when the boards run freely."""
        testbed = self.testbed
        self.campaign_clock.set_paused(paused=True)
        self._on_events(testbed.telemetry.events())
        unsubscribe = testbed.telemetry.subscribe(self._on_events)
        # Boards in this process need no network for their orders.
        create_orders = getattr(testbed, "create_orders", lambda: None)
        self._orders = create_orders() or BrokerOrders(testbed, self._has_stopped)
        with closing(self._orders):
            self._lead()
            released_ns = self._release()
        unsubscribe()
        self.steps_record["released_ns"] = released_ns
        self.steps_record["held_s"] = round((released_ns - self.start_ns - self.leader.now_ns) / 1e9, 3)
        self.campaign_clock.set_paused(paused=False)
        super().start()
        self._sleep_until(released_ns)
        self.clients.begin_load()

    def _lead(self) -> None:
        leader, record = self.leader, self.steps_record
        unchecked_timers = UncheckedTimers()
        leader.begin()
        for index, step in enumerate(self._plan.steps):
            self.on_step(index)
            leader.take(step)
            if len(leader.skipped) > len(record["skipped"]):
                record["skipped"].append(index)
            elif step.did is not None and has_diverged(step.did, leader.turns, self._plan):
                record.setdefault("differing", []).append(index)
            unchecked_timers.note_step(index, step.did, leader.turns)
            self.after_step(step)
        if unchecked := unchecked_timers.list_steps():
            record["unchecked"] = unchecked
        leader.finish(may_lose_messages={"drop", "loss"}.isdisjoint(self._plan.explore_without))
        for index, step in enumerate(self._plan.steps if leader.unstruck else ()):
            if any(step is cut for cut in leader.unstruck):
                record.setdefault("unstruck", []).append(index)
        if renamed := list_renamed_steps(self._plan, record["skipped"], leader.post.letters):
            record["renamed"] = renamed
        for board in self.testbed.names:
            self._wait_for_events(board)
        self.clients.give_up_requests()
        self.on_last_step()

    def _release(self) -> int:
        """Returns when the boards will run freely."""
        self.leader.return_letters()
        delay_s = SIMULATED_DELAY_S if self._is_exact else RELEASE_DELAY_S
        if any(fault.at_s == 0 for fault in self.faults):
            delay_s = FAULT_DELAY_S
        released_ns = self.testbed.now_ns() + round(delay_s * 1e9)
        self.leader.release(lambda: max(0, (released_ns - self.testbed.now_ns()) // NS_PER_MS))
        return max(released_ns, self.testbed.now_ns())

    def _sleep_until(self, at_ns: int) -> None:
        if (duration_ns := at_ns - self.testbed.now_ns()) > 0:
            self.testbed.clock.sleep(duration_ns / 1e9)

    # What the leader needs.

    def give(self, board: str, order: Order) -> Answer | None:
        answer = self._orders.give(board, order)
        if answer is None or answer.last_event == self._last_events.get(board):
            return answer
        self._last_events[board] = answer.last_event
        if not self._is_exact:
            # The times of boards' reports have errors. A state that lasts longer than those is certain.
            self._wait_for_events(board)
            transit_ns = MAX_BENCH_TRANSIT_NS if self._plan.rung == "bench" else MAX_TRANSIT_NS
            self._sleep_until(self._observed_ns + 2 * transit_ns)
        return answer

    def take_stored(self, board: str) -> list[Records]:
        return self._orders.take_stored(board)

    def let_time_pass(self, duration_ns: int) -> None:
        """It really passes, so that no timeout of a board looks too short in the record."""
        self.testbed.clock.sleep(duration_ns / 1e9)

    def cut_power(self, step: Step) -> None:
        assert step.board is not None and step.power is not None
        self._wait_for_events(step.board)
        if not self._is_exact:
            self._sleep_until(self._observed_ns + 2 * LOST_TAIL_NS)
        name, kind = f"s{len(self._tasks) + 1:02}", FAULT_KIND_BY_POWER[step.power]
        parameters = {"operation": step.write, "byte": step.byte} if step.power == TORN else {}
        fault = PlannedFault(name, kind, 0.0, 0.0, (step.board,), parameters=parameters)
        with self._changed:
            self.schedule_fault(fault)
            task = self._tasks[-1]
            self._cuts[step.board] = fault, task
            while (name, FaultStage.APPLIED) not in self._stages and task.is_alive():
                self._changed.wait_for(lambda: (name, FaultStage.APPLIED) in self._stages, POLL_S)

    def restore_power(self, board: str) -> bool:
        state, limit_s = self.testbed.cluster_state, self.watch.boot_limit_s(board)
        with self._changed:
            cut = self._cuts.pop(board, None)
            self._changed.notify_all()
        if cut is not None:
            cut[1].join()  # the fault waits for the boot
        boot = state.wait_for_boot(board, self._led_boots[board], limit_s if cut is None else 0)
        if boot is None:
            return False
        self._led_boots[board], self._led_since_ns[board] = boot.boot, self.testbed.now_ns()
        self._last_events.pop(board, None)
        if any(planned.name == board and planned.mesh == "mqtt" for planned in self._plan.boards):
            state.wait_for_connections([board], limit_s)
        return True

    def _has_stopped(self, board: str) -> bool:
        testbed = self.testbed
        has_crashed = any(one.board == board and one.at_ns > self._led_since_ns[board] for one in testbed.crashes)
        has_booted = testbed.cluster_state.boot_numbers([board])[board] != self._led_boots[board]
        return has_crashed or has_booted or bool(self.power_holds.holders(board))

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._changed:
            for event in events:
                boot = event.board, event.boot
                self._arrived_events[boot] = max(event.sequence, self._arrived_events.get(boot, 0))
                if event.kind == OBSERVED_EVENT:
                    self._observed_ns = max(self._observed_ns, event.received_ns)
            self._changed.notify_all()

    def _wait_for_events(self, board: str) -> None:
        boot, last_event = (board, self._led_boots[board]), self._last_events.get(board, 0)
        with self._changed:
            self._changed.wait_for(lambda: self._arrived_events.get(boot, 0) >= last_event, EVENT_TIMEOUT_S)

    # The power cuts of steps begin at once, and end when they are told to.

    @property
    def _is_leading(self) -> bool:
        return self.steps_record["released_ns"] is None

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        if not self._is_leading:
            super().wait_for_start_time(fault)

    def _schedule_next_fault(self) -> None:
        if not self._is_leading:
            super()._schedule_next_fault()

    def wait_for_end_turn(self, fault: PlannedFault, timeout_s: float | None = None) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: all(cut.id != fault.id for cut, _ in self._cuts.values()), timeout_s)

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        super().record_stage(fault, stage, boards, evidence)
        with self._changed:
            self._stages.add((fault.id, stage))
            self._changed.notify_all()
