"""Schedules a plan's faults, and hands each to the code that applies, proves and heals its kind.

Each fault runs in its own task, and each of its stages (see lifecycle.py) becomes one line of faults.jsonl. A fault
that cannot be proven is only recorded here; the check `faults` then makes the run `unknown`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ...config.campaign.slow_boots import planned_end_s, restarts_boards
from ...config.faults import kinds
from ...config.faults.planned import PlannedFault, link_rules
from ...errors import RigError, UsageError
from ...history.types import FaultRecord, FaultStage
from ...util.clock import Task
from . import boards, brokers, devices, flash_clock_heap, links, pause_uptime, power, radio, sag, traps
from .campaign_clock import CampaignClock
from .lifecycle import ActiveFault, SharedFaultState
from .testbed import FaultTestbed

POLL_INTERVAL_S = 0.1  # how often a fault that is due looks whether it may begin
ROUNDING_S = 1e-6  # a fault that is due within this time is due now
MAX_WAITING_FAULTS = 16  # only the next few faults have a task; a night has thousands


class FaultFailure(NamedTuple):
    """An error that ended a fault. is_undone: the fault has left nothing behind."""

    error: Exception
    active: ActiveFault
    started_ns: int
    is_undone: bool


class FaultInjector(SharedFaultState):
    """Runs the faults of one plan against a testbed, recording through `record`."""

    def __init__(
        self,
        testbed: FaultTestbed,
        faults: Iterable[PlannedFault],
        record: Callable[[FaultRecord], None],
        start_ns: int,
    ) -> None:
        super().__init__(testbed, record, start_ns)
        self.faults = list(faults)
        self._failures: list[FaultFailure] = []
        self._tasks: list[Task] = []
        self._unscheduled = deque(sorted(self.faults, key=lambda fault: fault.at_s))
        self.campaign_clock = CampaignClock(testbed.now_ns, start_ns)
        self._unfinished: dict[str, PlannedFault] = {}  # the faults that have begun, and not ended
        self._restarted_ns: dict[str, int] = {}  # board -> when the last fault that restarted it ended
        self._networked_boards: set[str] = set()

    def start(self) -> None:
        names = self.testbed.names
        self._networked_boards = {*names} - {*self.testbed.cluster_state.list_unconnected(names)}
        for _ in range(MAX_WAITING_FAULTS):
            self._schedule_next_fault()

    @property
    def errors(self) -> list[Exception]:
        """The errors that have ended faults, except those that a mishap explains."""
        return [failure.error for failure in self._failures if not self._is_explained(failure)]

    def _is_explained(self, failure: FaultFailure) -> bool:
        if failure.active.has_stand_ins:  # the plan has not made sure that the rig can do this to the other board
            return failure.is_undone
        return failure.is_undone and self.watch.explains_error(failure.started_ns, failure.active.boards)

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

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        """Waits for the fault's start time, or until the run is aborted.

        Real switches and boots may take longer than the plan allows. The campaign's clock then stands still, as it does
        while a gateway or the broker is away.
        """
        clock, is_wired = self.campaign_clock, self.testbed.rig.place.is_wired
        self.stop.wait(max(0.0, fault.at_s - clock.elapsed_s()))
        while not self.stop.is_set():
            self.watch.look()  # a stall that it finds sets the clock back
            remaining_s = fault.at_s - clock.elapsed_s()
            if remaining_s <= ROUNDING_S:
                is_behind = bool(self.watch.obstacle) or (is_wired and self._is_hardware_behind(fault))
                clock.set_paused(paused=is_behind)
                if not is_behind:
                    return
            self.stop.wait(max(remaining_s, POLL_INTERVAL_S) if clock.is_paused else remaining_s)

    def _is_hardware_behind(self, fault: PlannedFault) -> bool:
        """Whether a fault that was to end before this one is still going, or a board is still joining its network."""
        if unfinished := list(self._unfinished.values()):  # one that is meant to last may keep boards from joining
            return any(other.at_s < fault.at_s and planned_end_s(other) <= fault.at_s for other in unfinished)
        return bool(self.list_joining_boards())

    def list_joining_boards(self) -> list[str]:
        """The boards that a fault has restarted, and that still have time to reach their broker."""
        now_ns = self.testbed.now_ns()
        cut_off_boards = self.watch.absent_boards.union(*(active.boards for active, _confirm in self.lasting))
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
        active, started_ns = ActiveFault(self, fault), self.testbed.now_ns()
        self._unfinished[fault.id] = fault
        try:
            execute_fault(active)
        except Exception as error:  # the session raises it; a thread would end without a word
            self._end_failed_fault(active, error, started_ns)
        finally:
            if restarts_boards(fault):
                self._restarted_ns |= dict.fromkeys(active.boards, self.testbed.now_ns())
            if not any(other is active for other, _confirm in self.lasting):
                self.watch.on_fault_ended(fault.id)
            del self._unfinished[fault.id]

    def _end_failed_fault(self, active: ActiveFault, error: Exception, started_ns: int) -> None:
        """Records the error. If the rig was out of reach, waits for it, and then undoes what the fault has left."""
        is_undone = isinstance(error, RigError | UsageError) and self._undo_after_outage(active)
        self._failures.append(FaultFailure(error, active, started_ns, is_undone))
        description = str(error) if isinstance(error, RigError) else f"{type(error).__name__}: {error}"
        if is_undone and active.is_applied and not active.is_healed:
            active.record_stage(FaultStage.UNPROVEN, {"error": description})
            active.record_stage(FaultStage.HEALED, active.wait_for_restarted_boards())
        else:
            self.record_stage(active.fault, FaultStage.UNPROVEN, (), {"error": description})

    def _undo_after_outage(self, active: ActiveFault) -> bool:
        """Returns whether the fault has left nothing behind."""
        while True:
            self.watch.look()
            if not self.watch.obstacle:
                try:
                    active.repeat_failed_releases()
                except RigError:
                    self.watch.look()
                    if not self.watch.obstacle:
                        return False
                else:
                    return True
            if self.stop.wait(POLL_INTERVAL_S):
                return False


def execute_fault(active: ActiveFault) -> None:
    active.wait_and_select_boards()
    kind = kinds.KINDS.get(active.fault.kind)
    if kind is None or kind.handler not in FAULT_HANDLERS:
        raise RigError(f"fault {active.fault.id}: nothing on this rig carries out {active.fault.kind!r}")
    try:
        FAULT_HANDLERS[kind.handler](active)
    except Exception:
        active.release_all()
        raise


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
    kinds.CABLE: boards.run_unplug_fault,
    kinds.TRAP: traps.run_trap_fault,
    kinds.MALICIOUS: boards.run_byzantine_fault,
    kinds.CONDITION: flash_clock_heap.run_flash_clock_or_heap_fault,
    kinds.PAUSE: pause_uptime.run_pause_fault,
    kinds.UPTIME: pause_uptime.run_uptime_fault,
    kinds.UPGRADE: power.run_upgrade_fault,
    kinds.RESTORE: power.run_restore_fault,
}
