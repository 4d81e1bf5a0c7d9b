"""The life cycle of one fault: which boards it affects, how long it lasts, and the evidence for each stage.

    planned -> applied -> proven or unproven -> healed

The first stage, `planned`, means that the fault is due and its boards are chosen, but nothing has been done to them
yet. A fault is proven when an independent observation confirms it, such as a console that falls silent. If the
fault's effect wears off too soon (a board comes back on, for example), the fault becomes unproven.

The code for each kind of fault is in the other files of this folder, whose functions take an ActiveFault. injector.py
schedules the faults and chooses that code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar

from brownout_node.core import schema

from ...config.faults.kinds import PAUSE, POWERS_OFF, kinds_where
from ...config.faults.planned import PlannedFault
from ...contracts import Conditions, PowerState, Supply, Support
from ...errors import RigError
from ...history.types import FaultRecord, FaultStage
from .monitor import (
    PowerHolds,
    RecoveryPoll,
    RestorationLog,
    VoltageRequests,
    hold_fault,
    make_power_poll,
    make_removal_poll,
    restoration_keys_for_restart,
)
from .testbed import FaultTestbed

Equipment = TypeVar("Equipment")
# Their `for_s` counts from when they are applied, so that their proof does not lengthen them.
TIMED_FROM_APPLIED_KINDS = kinds_where(lambda kind: kind.power_effect == POWERS_OFF or kind.handler == PAUSE)
PROOF_TIMEOUT_S = 5.0  # how long to wait for the observation that proves a fault, or for its trigger


class SharedFaultState:
    """The state that all faults of one run share, since several may affect the same board at once."""

    def __init__(self, testbed: FaultTestbed, record: Callable[[FaultRecord], None], start_ns: int) -> None:
        self.testbed = testbed
        self.record = record
        self.start_ns = start_ns  # the campaign's time zero, on the run's clock
        self.next_write_timeout_s = 0.0  # if `cut_mid_write` misses its target write, how long it waits for another
        self.power_holds = PowerHolds()  # which faults keep which boards off
        self.pause_holds = PowerHolds()  # which faults keep which boards paused
        self.voltage_requests = VoltageRequests()  # which faults lower the supply voltage of which boards
        self.restoration_log = RestorationLog()  # the cables, brokers and boards that faults have restored so far
        self.stop = testbed.clock.signal()  # aborts the run: active faults are healed at once
        self.no_new_faults = testbed.clock.signal()  # set by Ctrl-C; faults that are in place run their course
        self._switches_free = testbed.clock.condition()
        self._locked_boards: set[str] = set()  # boards that a fault is switching right now

    @contextmanager
    def lock_switches(self, boards: Iterable[str]) -> Iterator[None]:
        """Locks these boards' power switches, so that updating `power_holds` and switching the power happen atomically.

        Otherwise one fault could switch a board on just after another fault has begun to keep it off.
        """
        requested = set(boards)
        with self._switches_free:
            while not self._switches_free.wait_for(lambda: not requested & self._locked_boards):
                continue  # under the simulated clock, another fault may wake first and take these switches
            self._locked_boards |= requested
        try:
            yield
        finally:
            with self._switches_free:
                self._locked_boards -= requested
                self._switches_free.notify_all()

    def wait_before_healing(self, fault: PlannedFault) -> None:
        """Called when a fault's duration is over. An injector may keep the fault in place for longer."""

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        """Records that the fault has reached a stage: one line of faults.jsonl."""
        self.record(
            FaultRecord(
                id=fault.id,
                kind=fault.kind,
                stage=stage,
                at_ns=self.testbed.now_ns(),
                planned_ns=self.start_ns + int(fault.at_s * 1e9),
                boards=boards,
                support=str(self.testbed.support(fault.kind) or Support.ABSENT),
                evidence=dict(evidence),
            )
        )


class ActiveFault:
    """One fault from its start until it is healed."""

    def __init__(self, shared: SharedFaultState, fault: PlannedFault) -> None:
        self.shared = shared
        self.testbed = shared.testbed
        self.fault = fault
        self.boards: tuple[str, ...] = ()
        self._is_proven = False
        self._in_effect_ns: int | None = None
        self.switch_states: Mapping[str, PowerState] = {}  # the state of each power switch when the fault was proven

    @property
    def conditions(self) -> Conditions:
        return self._require_equipment(self.testbed.conditions, "can disturb clocks, flash or heap")

    @property
    def supply(self) -> Supply:
        return self._require_equipment(self.testbed.supply, "can set the voltage of boards")

    def _require_equipment(self, equipment: Equipment | None, capability: str) -> Equipment:
        if equipment is None:
            raise RigError(f"fault {self.fault.id}: nothing on this rig {capability}")
        return equipment

    def record_stage(self, stage: FaultStage, evidence: Mapping[str, Any]) -> None:
        self.shared.record_stage(self.fault, stage, self.boards, evidence)
        if stage is FaultStage.APPLIED and self.fault.kind in TIMED_FROM_APPLIED_KINDS:
            self._in_effect_ns = self.testbed.now_ns()

    def record_proof(self, is_proven: bool, evidence: Mapping[str, Any]) -> None:
        self._is_proven = is_proven
        self.record_stage(FaultStage.PROVEN if is_proven else FaultStage.UNPROVEN, evidence)

    def hold_for_duration(self) -> None:
        """Keeps the fault in place for its duration, or until the run is aborted.

        Polls the boards that a proven fault has powered off. If a board comes back early, the fault becomes unproven.
        """
        boards = self.shared.power_holds.boards_held_by(self.fault.id)
        self._hold_and_poll(
            make_power_poll(self.testbed, boards, self.switch_states) if self._is_proven and boards else None
        )

    def hold_resources_removed(
        self, removed: Mapping[str, str], list_present: Callable[[], Iterable[str]], count_at_removal: int | None = None
    ) -> None:
        """Like `hold_for_duration`, for a fault that removes something other than power, such as a cable or a broker.

        removed: maps each resource's key to a readable name, such as {"cables/b1/": "the cable of b1"}.
        list_present: returns the keys of the resources that have reappeared; those that another fault restored are
        ignored.
        count_at_removal: the value of `shared.restoration_log.count()` when the resources were removed, which tells
            later restorations from earlier ones. The default is its current value.
        """
        restoration_log = self.shared.restoration_log
        self._hold_and_poll(
            make_removal_poll(self.testbed, restoration_log, removed, list_present, count_at_removal)
            if self._is_proven
            else None
        )
        restoration_log.record(removed)

    def _hold_and_poll(self, poll: RecoveryPoll | None) -> None:
        on_unproven = partial(self.record_stage, FaultStage.UNPROVEN)
        hold_fault(self.testbed, self.shared.stop, self.fault.for_s, poll, on_unproven, self._in_effect_ns)
        self.shared.wait_before_healing(self.fault)

    def wait_and_select_boards(self) -> None:
        """Waits for the fault's trigger, if it has one, then chooses its boards: only now is the proposer known."""
        evidence = self._wait_for_trigger()
        if self.fault.select == "proposer":
            self.boards = (self.testbed.cluster_state.proposer() or self.testbed.names[0],)
        else:
            self.boards = self.fault.boards
        self.record_stage(FaultStage.PLANNED, {"when": self.fault.when, "moment": evidence} if self.fault.when else {})

    def _wait_for_trigger(self) -> Mapping[str, Any]:
        """Waits for the trigger named in `when`, such as "proposal in flight". Returns the evidence for it."""
        if self.fault.when is None:
            return {}
        event = self.testbed.cluster_state.wait_for_trigger(self.fault.when, PROOF_TIMEOUT_S)
        if event is None:
            return {"reached": False}
        return {"reached": True, "board": event.board, "boot": event.boot, "sequence": event.sequence}

    def power_off(self, boards: Iterable[str]) -> None:
        """Keeps these boards off until `power_on`, and switches off those that are not off already."""
        names = tuple(boards)
        with self.shared.lock_switches(names):
            newly_held = self.shared.power_holds.hold(self.fault.id, names)
            if newly_held:
                self.testbed.power.off(newly_held)

    def power_on(self, boards: Iterable[str]) -> list[str]:
        """Switches on those of these boards that no other fault keeps off, and returns them."""
        names = tuple(boards)
        with self.shared.lock_switches(names):
            released = self.shared.power_holds.release(self.fault.id, names)
            if released:
                # Powering on also restarts a board whose firmware another fault has frozen, so record it as restored.
                self.shared.restoration_log.record(restoration_keys_for_restart(released))
                self.testbed.power.on(released)
        return released

    def wait_for_boot_evidence(
        self, boards: Iterable[str], previous_boots: Mapping[str, int], *, wiped: bool = False
    ) -> dict[str, Any]:
        """Waits for each board to report a new boot; one that does not makes the fault unproven.

        previous_boots: each board's boot number before the fault.
        wiped: if true, each board must also report that its journal is gone.
        """
        evidence: dict[str, Any] = {}
        for board in boards:
            timeout_s = self.testbed.rig.boots_within_s(board)
            event = self.testbed.cluster_state.wait_for_boot(board, previous_boots.get(board), timeout_s)
            if event is None:
                evidence[board] = {"booted": False}
                self.record_stage(FaultStage.UNPROVEN, {board: f"no boot event within {timeout_s:.0f} s of power on"})
                continue
            evidence[board] = {"boot": event.boot, "reset_cause": event.fields["reset_cause"]}
            if wiped:
                evidence[board]["journal"] = event.fields["journal"]
                if event.fields["journal"] == schema.JOURNAL_VALID:
                    self.record_stage(
                        FaultStage.UNPROVEN, {board: "the journal was wiped, but the board still found one"}
                    )
        return evidence
