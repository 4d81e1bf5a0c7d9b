"""Carries out faults like FaultInjector, but gives boards their allowed time to recover from each one.

Otherwise the next fault would revive a hung board and hide the hang. So the campaign's clock pauses while it is unclear
whether a board that a fault is about to hit works (recovery_monitor.py). It also pauses for an earlier fault that
should have ended by then, because switches are slow on a busy machine. Faults that were planned for the same moment, or
close together, keep their spacing. So does a network outage that was planned to outlast a power cut. Must not judge.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable
from typing import Any

from ....config.faults.kinds import KINDS, POWERS_OFF, WORLD_KINDS
from ....config.faults.planned import PlannedFault
from ....execution.faults.injector import POLL_INTERVAL_S, FaultInjector
from ....execution.script.moments import counts_tries
from ....history.types import FaultRecord
from ....util.clock import WallClock
from ..checks.company import PARTITION_KINDS
from ..checks.web_calls import WebCallLog
from ..checks.work_timeline import DISTURBING_KINDS
from .agreement_monitor import AgreementMonitor
from .contact_monitor import ContactMonitor
from .recovery_monitor import RecoveryMonitor
from .web_call_monitor import WebCallMonitor

POWER_OFF_TIMEOUT_NS = 5_000_000_000


class RecoveryAwareInjector(FaultInjector):
    """An injector for testbeds that observe their boards through `observer`."""

    testbed: Any
    agreement: AgreementMonitor | None = None  # if set, boards that differ get their time to agree, too
    _last_end_ns = 0  # of a fault

    def __init__(
        self, testbed: Any, faults: Iterable[PlannedFault], record: Callable[[FaultRecord], None], start_ns: int
    ) -> None:
        super().__init__(testbed, faults, record, start_ns)
        self.pending_fault_count = len(self.faults)
        self._active_faults: list[PlannedFault] = []  # faults that have begun and not yet ended
        self._started_ns: dict[str, int] = {}  # fault -> when it began
        self.skipped_fault_ids: list[str] = []  # ids of those that `skip_pending_faults` has dropped
        self.next_write_timeout_s = self.testbed.under_test.writes_within_s
        self.recovery = RecoveryMonitor(self.testbed.observer, self.testbed.names, self.testbed.under_test)
        self.contacts = ContactMonitor(self.testbed.observer, self.testbed.under_test)
        call_log = WebCallLog(self.testbed.under_test, (fault.kind for fault in self.faults))
        is_simulated = not isinstance(self.testbed.clock, WallClock)
        self.web_calls = WebCallMonitor(self.testbed.observer, self.testbed.names, call_log, is_simulated=is_simulated)
        self._lock = threading.Lock()

    def skip_pending_faults(self) -> None:
        """Drops the faults that have not begun. Active faults run their course."""
        self.no_new_faults.set()

    @property
    def has_open_ended_fault(self) -> bool:
        """Whether a fault is active that may outlast the campaign, because it waits for the boards."""
        waiting_kinds = ("broker_refuse", "broker_drop", *WORLD_KINDS)
        kinds = ("cut_mid_write", *(() if self.no_new_faults.is_set() else waiting_kinds))
        with self._lock:
            return any(fault.kind in kinds for fault in self._active_faults)

    def is_any_link_undecided(self) -> bool:
        """Whether a board still has time to get back to its peers or to its web server."""
        return self.contacts.is_undecided() or self.web_calls.is_undecided()

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        try:
            self.wait_until_fault_can_start(fault)
        finally:
            self._hold_clock(paused=False)
            with self._lock:
                self.pending_fault_count -= 1
                self._active_faults.append(fault)
                self._started_ns[fault.id] = self.testbed.now_ns()
        if self.testbed.under_test.is_trial:
            self._wait_for_simultaneous_cuts(fault)

    def _find_time_until_due_s(self, fault: PlannedFault) -> float:
        return fault.at_s - self.campaign_clock.elapsed_s()

    def _hold_clock(self, *, paused: bool) -> None:
        self.campaign_clock.set_paused(paused=paused)

    def _wait_for_simultaneous_cuts(self, fault: PlannedFault) -> None:
        """An outage at boot must not reach a running board: a crash then belongs to another kind of outage."""
        deadline_ns = self.testbed.now_ns() + POWER_OFF_TIMEOUT_NS
        for cut in self._find_cuts_inside(fault):
            while cut.at_s == fault.at_s and self.testbed.now_ns() < deadline_ns:
                has_cut = cut.id in self._started_ns and self.recovery.has_lost_power(
                    cut.boards, self._started_ns[cut.id]
                )
                if has_cut or self.no_new_faults.wait(POLL_INTERVAL_S):
                    break

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        """A hook that holds a fault back until it is due, and its boards have recovered from the one before."""
        boards = fault.boards or self.testbed.names
        # Waiting for a new sign would put every cut just after one, so a sign that is not overdue is enough.
        healthy_since_ns: int | None = None
        agreement_deadlines_ns: tuple[int, int] | None = None
        while not self.no_new_faults.is_set():
            remaining_s = self._find_time_until_due_s(fault)
            if remaining_s > 0:
                self.no_new_faults.wait(
                    max(remaining_s, POLL_INTERVAL_S) if self.campaign_clock.is_paused else remaining_s
                )
                continue
            if healthy_since_ns is None:
                healthy_since_ns = self.testbed.now_ns() - int(self.testbed.under_test.every_s * 1e9)
            must_wait = bool(self.watch.obstacle) or self.is_heal_awaited() or self._is_blocked_by_overdue_step(fault)
            must_wait = must_wait or (not self._active_faults and self.is_any_link_undecided())
            if self.agreement is None or self._active_faults or must_wait:
                must_wait = must_wait or self.recovery.is_any_board_undecided(boards, healthy_since_ns)
            elif not (must_wait := self.recovery.is_any_board_undecided(self.testbed.names, healthy_since_ns)):
                # The time to agree begins once all boards are back.
                agreement_deadlines_ns = agreement_deadlines_ns or self.agreement.find_deadlines_ns(self._last_end_ns)
                must_wait = self.agreement.is_undecided(agreement_deadlines_ns)
            if not must_wait:
                is_calm = not self._active_faults  # an active fault may explain a miss
                if is_calm and 0 < self.testbed.under_test.stop_after_misses <= self.recovery.miss_count:
                    self.testbed.has_missed_too_often = True
                    self.skip_pending_faults()
                return
            self._hold_clock(paused=True)
            self.no_new_faults.wait(POLL_INTERVAL_S)

    def should_prolong(self, fault: PlannedFault) -> bool:
        """Gives boards their planned time without a network after power-on, however slow their switches were."""
        end_s = fault.end_s
        for cut in self._find_cuts_inside(fault):
            if cut.id in self._started_ns:
                powered_s = min(self.recovery.power_on_times_ns(cut.boards)) / 1e9
                if self._is_still_off(cut) or self.testbed.now_ns() / 1e9 < powered_s + end_s - cut.end_s:
                    return True
        return False

    def _find_cuts_inside(self, fault: PlannedFault) -> list[PlannedFault]:
        """The power cuts that are planned to end during this fault, if it is one of the network."""
        if KINDS[fault.kind].group not in ("link", "broker") and not KINDS[fault.kind].leaves_command:
            return []
        cuts = (cut for cut in self.faults if KINDS[cut.kind].power_effect == POWERS_OFF and cut.boards)
        return [cut for cut in cuts if fault.at_s <= cut.end_s < fault.end_s]

    def _is_still_off(self, cut: PlannedFault) -> bool:
        with self._lock:
            is_active = cut in self._active_faults
        return is_active and min(self.recovery.power_on_times_ns(cut.boards)) < self._started_ns[cut.id]

    def _can_start_fault(self, fault: PlannedFault) -> bool:
        if self.no_new_faults.is_set():
            self.skipped_fault_ids.append(fault.id)
            return False
        return True

    def _run_fault(self, fault: PlannedFault) -> None:
        try:
            super()._run_fault(fault)
        finally:
            if fault.kind in DISTURBING_KINDS:
                self.recovery.expect_recovery(fault.boards, self._started_ns[fault.id])
            self.recovery.expect_recovery(self._list_dependants(fault), self._started_ns[fault.id])
            self.web_calls.expect_calls()
            with self._lock:
                first_fault_ns = min(self._started_ns.values())
                self.contacts.expect_contacts(first_fault_ns, is_partition=fault.kind in PARTITION_KINDS)
                self._last_end_ns = self.testbed.now_ns()
                self._active_faults.remove(fault)

    def _list_dependants(self, fault: PlannedFault) -> list[str]:
        """The boards that this fault may have parted from one that they need."""
        needs = {board: self.testbed.under_test.needed_boards(board) for board in self.testbed.names}
        return [board for board, needed in needs.items() if needed and {board, *needed} & {*(fault.boards or needs)}]

    def _is_blocked_by_overdue_step(self, fault: PlannedFault) -> bool:
        """Whether an overdue fault is still active on the same boards. A fault that names no boards affects all."""
        # One with `tries` is there to use up a board's patience, which a power cut in between would renew.
        with self._lock:
            overdue_faults = [
                other
                for other in self._active_faults
                if other.at_s < fault.at_s and (fault.at_s >= other.end_s or counts_tries(other))
            ]
        return any(not (other.boards and fault.boards) or {*other.boards} & {*fault.boards} for other in overdue_faults)
