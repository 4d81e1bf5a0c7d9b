"""Schedules a plan's faults, and hands each to the code that applies, proves and heals its kind.

Each fault runs in its own task, and each of its stages (see lifecycle.py) becomes one line of faults.jsonl. A fault
that cannot be proven, or whose equipment fails (failures.py), is only recorded here. The check `faults` decides whether
the run can do without it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from ...config.campaign.quiet_heals import takes_boards_for_good
from ...config.campaign.slow_boots import restarts_boards
from ...config.faults import kinds
from ...config.faults.planned import PlannedFault, link_rules
from ...errors import RigError
from ...history.types import QUIET_FROM_NS, FaultRecord, FaultStage
from ...util.clock import Task
from . import boards, brokers, devices, flash_clock_heap, links, pause_uptime, power, radio, sag, traps, world
from .campaign_clock import CampaignClock
from .failures import end_failed_fault, keep_repairing
from .lifecycle import ActiveFault, SharedFaultState
from .testbed import FaultTestbed

POLL_INTERVAL_S = 0.1  # how often a fault that is due looks whether it may begin
NOTICE_S = 1.0
ROUNDING_S = 1e-6  # a fault that is due within this time is due now
MAX_WAITING_FAULTS = 16  # only the next few faults have a task; a night has thousands


class FaultInjector(SharedFaultState):
    """Runs the faults of one plan against a testbed, recording through `record`."""

    has_steps_left = False  # a script is not over yet, even if the campaign's clock has reached its end
    patient_faults: frozenset[str] = frozenset()  # these wait for slow switches and boots on any rig

    def __init__(
        self,
        testbed: FaultTestbed,
        faults: Iterable[PlannedFault],
        record: Callable[[FaultRecord], None],
        start_ns: int,
    ) -> None:
        super().__init__(testbed, record, start_ns)
        self.faults = list(faults)
        # It is told of each fault up to NOTICE_S ahead, with the seconds until the fault is due.
        self.on_fault_coming: Callable[[PlannedFault, float], None] | None = None
        self.is_heal_awaited: Callable[[], bool] = lambda: False  # while it is true, no fault begins
        self.quiet_from_ns: dict[str, int] = {}  # fault -> when the clients fell silent for its heal
        self.errors: list[Exception] = []  # those that have ended faults, for a caller that needs each of its faults
        self._repairs: list[Task] = []  # each tries to undo what a failed fault has left
        self._is_campaign_over = testbed.clock.signal()
        self._tasks: list[Task] = []
        self._unscheduled = deque(sorted(self.faults, key=lambda fault: fault.at_s))
        self.campaign_clock = CampaignClock(testbed.now_ns, start_ns)
        self._unfinished: dict[str, ActiveFault] = {}  # the faults that have begun, and not ended
        self._restarted_ns: dict[str, int] = {}  # board -> when the last fault that restarted it ended
        self._networked_boards: set[str] = set()

    def start(self) -> None:
        names = self.testbed.names
        self._networked_boards = {*names} - {*self.testbed.cluster_state.list_unconnected(names)}
        for _ in range(MAX_WAITING_FAULTS):
            self._schedule_next_fault()

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        if stage is FaultStage.HEALED and fault.id in self.quiet_from_ns:
            evidence = {**evidence, QUIET_FROM_NS: self.quiet_from_ns[fault.id]}
        super().record_stage(fault, stage, boards, evidence)

    def rank_stand_ins(self, fault: PlannedFault) -> Sequence[str]:
        """The rig can surely apply a kind of fault to the boards for which the plan has that kind."""
        planned_boards = {board for other in self.faults if other.kind == fault.kind for board in other.boards}
        return sorted(self.testbed.names, key=lambda board: board not in planned_boards)

    def _schedule_next_fault(self) -> None:
        with suppress(IndexError):  # none is left
            self.schedule_fault(self._unscheduled.popleft())

    def schedule_fault(self, fault: PlannedFault) -> None:
        """Starts the task of a fault; this may be called while others run."""
        self._tasks.append(self.testbed.clock.start(partial(self._run_fault, fault), f"fault {fault.id}"))

    def join(self, timeout_s: float | None = None) -> bool:
        """Waits until every fault has ended. Returns False if the time ran out first."""
        deadline_ns = None if timeout_s is None else self.testbed.now_ns() + int(timeout_s * 1e9)
        for task in self._tasks:
            remaining_s = None if deadline_ns is None else max(0.0, (deadline_ns - self.testbed.now_ns()) / 1e9)
            task.join(remaining_s)
            if task.is_alive():
                return False
        return True

    def abort(self) -> None:
        """Aborts all faults: active ones are healed at once, and no more begin."""
        self.stop.set()
        self.no_new_faults.set()
        self._is_campaign_over.set()

    def end_repairs(self) -> None:
        """Makes a last attempt to undo what failed faults have left, and waits for it."""
        self._is_campaign_over.set()
        for task in self._repairs:
            task.join()

    def confirm_lasting_faults(self) -> None:
        """Looks whether the faults that stay in place for good still hold."""
        for active, confirm in self.lasting:
            try:
                confirm()
            except Exception as error:
                active.record_failed_proof(error)

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        """Waits for the fault's start time, or until the run is aborted.

        Real switches and boots may take longer than the plan allows. The campaign's clock then stands still, as it does
        while a gateway or the broker is away, and until the boards have agreed after a quiet heal.
        """
        clock = self.campaign_clock
        is_patient = self.testbed.rig.place.is_wired or fault.id in self.patient_faults
        if self.on_fault_coming is not None:
            while (remaining_s := fault.at_s - clock.elapsed_s()) > NOTICE_S and not self.stop.is_set():
                self.stop.wait(remaining_s - NOTICE_S / 2)
            self.on_fault_coming(fault, max(0.0, remaining_s))
        self.stop.wait(max(0.0, fault.at_s - clock.elapsed_s()))
        while not self.stop.is_set():
            self.watch.look()  # a stall that it finds sets the clock back
            remaining_s = fault.at_s - clock.elapsed_s()
            if remaining_s <= ROUNDING_S:
                is_behind = bool(self.watch.obstacle) or (is_patient and self._is_hardware_behind(fault))
                is_behind |= self.is_heal_awaited()
                clock.set_paused(paused=is_behind)
                if not is_behind:
                    return
            self.stop.wait(max(remaining_s, POLL_INTERVAL_S) if clock.is_paused else remaining_s)

    def _is_hardware_behind(self, fault: PlannedFault) -> bool:
        """Whether a fault that was to end before this one is still going, or a board is still joining its network."""
        if unfinished := self.list_faults_in_place():  # one that is meant to last may keep boards from joining
            return any(other.at_s < fault.at_s and other.end_s <= fault.at_s for other in unfinished)
        return bool(self.list_joining_boards())

    def list_faults_in_place(self) -> list[PlannedFault]:
        return [active.fault for active in list(self._unfinished.values())]

    def list_lasting_faults(self) -> list[PlannedFault]:
        """Those that have begun and are never healed, with the boards that they have hit."""
        unfinished = (active for active in list(self._unfinished.values()) if active.is_lasting)
        by_id = {active.fault.id: active for active in (*unfinished, *(active for active, _confirm in self.lasting))}
        return [replace(active.fault, boards=active.boards) for active in by_id.values()]

    def list_cut_off_boards(self) -> frozenset[str]:
        takers = filter(takes_boards_for_good, self.list_lasting_faults())
        return frozenset(self.watch.absent_boards).union(*(fault.boards for fault in takers))

    def list_joining_boards(self) -> list[str]:
        """The boards that a fault has restarted, and that still have time to reach their broker."""
        now_ns, cut_off_boards = self.testbed.now_ns(), self.list_cut_off_boards()
        restarted_boards = [
            board
            for board, restarted_ns in list(self._restarted_ns.items())
            if board in self._networked_boards - cut_off_boards
            and now_ns - restarted_ns < self.watch.boot_limit_s(board) * 1e9
        ]
        return self.testbed.cluster_state.list_unconnected(restarted_boards)

    def _can_start_fault(self, _fault: PlannedFault) -> bool:
        return not self.stop.is_set()

    def _run_fault(self, fault: PlannedFault) -> None:
        self.wait_for_start_time(fault)
        self._schedule_next_fault()
        if not self._can_start_fault(fault):
            return
        active = ActiveFault(self, fault)
        self._unfinished[fault.id] = active
        try:
            execute_fault(active)
        except Exception as error:  # a user's driver may raise anything
            self.errors.append(error)
            end_failed_fault(active, error)
            if active.failed_releases:
                repair = partial(keep_repairing, active, self._is_campaign_over)
                self._repairs.append(self.testbed.clock.start(repair, f"repair of {fault.id}"))
        finally:
            if restarts_boards(fault):
                self._restarted_ns |= dict.fromkeys(active.boards, self.testbed.now_ns())
            if not any(other is active for other, _confirm in self.lasting):
                self.watch.on_fault_ended(fault.id)
            del self._unfinished[fault.id]


def execute_fault(active: ActiveFault) -> None:
    active.wait_and_select_boards()
    kind = kinds.KINDS.get(active.fault.kind)
    if kind is None or kind.handler not in FAULT_HANDLERS:
        raise RigError(f"fault {active.fault.id}: nothing on this rig carries out {active.fault.kind!r}")
    FAULT_HANDLERS[kind.handler](active)


def _dispatch_link_fault(active: ActiveFault) -> None:
    rules = link_rules(active.fault, active.boards, active.testbed.names)
    if active.fault.kind == "link_flap":
        radio.run_link_flap(active, rules)
    else:
        (radio.run_radio_fault if active.testbed.link.silences(rules) else links.run_link_fault)(active, rules)


def _dispatch_device_fault(active: ActiveFault) -> None:
    handlers = {
        "broker_refuse": devices.refuse_logins,
        "broker_drop": devices.drop_connections,
        "retained_command": devices.leave_retained_command,
    }
    handlers.get(active.fault.kind, brokers.run_broker_fault)(active)


FAULT_HANDLERS: Mapping[str, Callable[[ActiveFault], None]] = {  # keyed by `handler` in kinds.py
    kinds.POWER: power.run_power_fault,
    kinds.SUPPLY: sag.run_sag_fault,
    kinds.LINKS: _dispatch_link_fault,
    kinds.BROKER: brokers.run_broker_fault,
    kinds.SITES: brokers.run_broker_fault,
    kinds.DEVICE: _dispatch_device_fault,
    kinds.WORLD: world.run_world_fault,
    kinds.CABLE: boards.run_unplug_fault,
    kinds.TRAP: traps.run_trap_fault,
    kinds.MALICIOUS: boards.run_byzantine_fault,
    kinds.CONDITION: flash_clock_heap.run_flash_clock_or_heap_fault,
    kinds.PAUSE: pause_uptime.run_pause_fault,
    kinds.UPTIME: pause_uptime.run_uptime_fault,
    kinds.UPGRADE: power.run_upgrade_fault,
    kinds.RESTORE: power.run_restore_fault,
}
