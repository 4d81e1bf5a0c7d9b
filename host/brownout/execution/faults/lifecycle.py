"""The life cycle of one fault: which boards it affects, how long it lasts, and the evidence for each stage.

    planned -> applied -> proven or unproven -> healed

The first stage, `planned`, means that the fault is due and its boards are chosen, but nothing has been done to them
yet. A fault is proven when an independent observation confirms it, such as a console that falls silent, and no other
fault can have caused that. If the fault's effect wears off too soon (a board comes back on, for example), the fault
becomes unproven.

The code for each kind of fault is in the other files of this folder, whose functions take an ActiveFault. injector.py
schedules the faults and chooses that code, and failures.py ends a fault whose equipment has failed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, replace
from functools import partial
from typing import Any, TypeVar

from brownout_node.core import schema

from ...config.campaign.network import Network
from ...config.faults.kinds import CANDIDATES, FOLLOWER, FOR_GOOD, RUN_TIME_SELECTORS, SPARED
from ...config.faults.planned import PlannedFault
from ...contracts import Conditions, PowerState, Supply, Support
from ...errors import RigError
from ...history.absences import POWERED_NS
from ...history.types import (
    CHANGES,
    NOTHING_TO_ACT_ON,
    STAND_INS_KEY,
    UNDONE_NS,
    BoardEvent,
    FaultRecord,
    FaultStage,
    ObservedChange,
)
from ..equipment_log import describe_error
from ..mishap_watch import MishapWatch
from .holds import CABLE, FIRMWARE, FLASH, POWER, PROCESSOR, SUPPLY, Holds, Resource, Switch
from .monitor import RecoveryPoll, hold_fault, make_power_poll
from .stand_ins import move_to_present_boards
from .testbed import BrokerGroup, FaultTestbed, FirmwareGroup, HardwareGroup

Group = TypeVar("Group")
Result = TypeVar("Result")
PROOF_TIMEOUT_S = 5.0  # how long to wait for the observation that proves a fault, or for its trigger
RIVAL_POLL_S = 0.05  # how often a fault that waits looks at what the other faults hold
MAX_SWITCH_ATTEMPTS, SWITCH_RETRY_S = 3, 0.5
# While another fault holds one of these, a board may be unable to report a boot or to receive a command.
SILENCING_RESOURCES = (POWER, SUPPLY, PROCESSOR, CABLE)


class SharedFaultState:
    """The state that all faults of one run share, since several may affect the same board at once."""

    def __init__(self, testbed: FaultTestbed, record: Callable[[FaultRecord], None], start_ns: int) -> None:
        self.testbed = testbed
        self.record = record
        self.stage_listeners: list[Callable[[PlannedFault, FaultRecord], None]] = []  # told of each record
        self.start_ns = start_ns  # the campaign's time zero, on the run's clock
        self.is_brief = False  # a run of a search, in which another seed finds more than a long wait
        self.next_write_timeout_s = 0.0  # if `cut_mid_write` misses its target write, how long it waits for another
        self.watch = MishapWatch(testbed)  # the session starts it
        self.nominal_v: dict[str, float] = {}  # board -> its supply voltage without a fault
        self.clock_changes: dict[str, list[Any]] = defaultdict(list)  # board -> what clocks.py has done to its clock
        self.network = Network()  # the session sets the campaign's
        # The faults that are left in place for good, each with a function that looks whether it still holds.
        self.lasting: list[tuple[ActiveFault, Callable[[], None]]] = []
        self.dead_boards: set[str] = set()  # those that have lost their power for good
        self.upgraded_boards: set[str] = set()
        self.halts_ended_ns: dict[str, dict[str, int]] = defaultdict(dict)  # trap -> board -> when it was restarted
        self.stop = testbed.clock.signal()  # aborts the run: active faults are healed at once
        self.no_new_faults = testbed.clock.signal()  # set by Ctrl-C; faults that are in place run their course
        self._holds: dict[Resource, Holds] = {}
        self._switches_free = testbed.clock.condition()
        self._locked: set[tuple[str, str]] = set()  # the (resource, instance) pairs that are being switched right now

    def holds_on(self, resource: Resource) -> Holds:
        return self._holds.setdefault(resource, Holds(resource))

    @property
    def power_holds(self) -> Holds:
        return self.holds_on(POWER)

    @contextmanager
    def lock(
        self, resource: Resource, names: Iterable[str], is_ready: Callable[[], bool] = lambda: True
    ) -> Iterator[None]:
        """Locks these instances once `is_ready`, so that updating their holds and switching them happen atomically.

        Otherwise one fault could switch a board on just after another fault has begun to keep it off.
        """
        requested = {(resource.shares_lock_with or resource.name, name) for name in names}
        with self._switches_free:
            while not self._switches_free.wait_for(lambda: not requested & self._locked and is_ready()):
                continue  # under the simulated clock, another fault may wake first and take these switches
            self._locked |= requested
        try:
            yield
        finally:
            with self._switches_free:
                self._locked -= requested
                self._switches_free.notify_all()

    def lock_switches(self, boards: Iterable[str]) -> AbstractContextManager[None]:
        """Locks these boards' power switches."""
        return self.lock(POWER, boards)

    def should_prolong(self, fault: PlannedFault) -> bool:
        """Asked when a fault's duration is over. An injector may keep the fault in place for longer."""
        return False

    def iter_polls(self, fault: PlannedFault, deadline_ns: int, interval_s: float) -> Iterator[None]:
        """Yields at this interval, until the fault is to end."""
        while not self.stop.is_set() and self.testbed.now_ns() < deadline_ns:
            yield
            self.stop.wait(min(interval_s, max(0.0, (deadline_ns - self.testbed.now_ns()) / 1e9)))

    def wait_for_end_turn(self, fault: PlannedFault, timeout_s: float | None = None) -> bool:
        """Called when a fault's duration is over. Returns False while steps that belong inside it are still to come."""
        return True

    def record_stage(
        self, fault: PlannedFault, stage: FaultStage, boards: tuple[str, ...], evidence: Mapping[str, Any]
    ) -> None:
        """Records that the fault has reached a stage: one line of faults.jsonl."""
        record = FaultRecord(
            id=fault.id,
            kind=fault.kind,
            stage=stage,
            at_ns=self.testbed.now_ns(),
            planned_ns=self.start_ns + int(fault.at_s * 1e9),
            boards=boards,
            support=str(self.testbed.support(fault.kind) or Support.ABSENT),
            evidence=dict(evidence),
        )
        self.watch.on_fault_record(record)
        self.record(record)
        for listener in self.stage_listeners:
            listener(fault, record)

    def rank_stand_ins(self, _fault: PlannedFault) -> Sequence[str]:
        """All boards, in the order in which they should take the place of an absent one in this fault."""
        return self.testbed.names


class ActiveFault:
    """One fault from its start until it is healed."""

    def __init__(self, shared: SharedFaultState, fault: PlannedFault) -> None:
        self.shared = shared
        self.testbed = shared.testbed
        self.fault = fault
        self.boards: tuple[str, ...] = ()
        self.is_proven = False
        self.in_effect_ns: int | None = None  # when `for_s` begins: by default when the fault is applied
        self.switch_states: Mapping[str, PowerState] = {}  # the state of each power switch when the fault was proven
        self._switches: dict[Resource, Switch] = {}  # how it switches each resource that it has taken
        self._has_missed_trigger = False
        self._unrecorded_changes: list[ObservedChange] = []
        self.is_applied = self.is_healed = False
        self.started_boards_ns: dict[str, int] = {}  # board -> when this fault last switched it on, or reset it
        # (resource, instance) -> its state before a release that the rig did not carry out
        self.failed_releases: dict[tuple[Resource, str], Any] = {}
        self.spoiled_boards: set[str] = set()  # an error has left them in a state that no command can undo
        self.has_failed = False  # it has been given up, and is being undone
        self._has_failed_reading = False
        self.first_boots: Mapping[str, int] = {}  # the boards' boot numbers when the fault began

    @property
    def is_lasting(self) -> bool:
        return FOR_GOOD in self.fault.parameters

    def require(self, group: Group | None) -> Group:
        """Returns one of the testbed's groups. The planner has refused the faults whose group a testbed lacks."""
        if group is None:
            raise RigError(f"fault {self.fault.id}: nothing on this rig carries out {self.fault.kind!r}")
        return group

    @property
    def brokers(self) -> BrokerGroup:
        return self.require(self.testbed.groups.brokers)

    @property
    def hardware(self) -> HardwareGroup:
        return self.require(self.testbed.groups.hardware)

    @property
    def firmware(self) -> FirmwareGroup:
        return self.require(self.testbed.groups.firmware)

    @property
    def label(self) -> str:
        return f"{self.fault.id} ({self.fault.kind})"

    @property
    def switched_resources(self) -> list[Resource]:
        """Those that it has taken or tried to take, in that order."""
        return list(self._switches)

    @property
    def conditions(self) -> Conditions:
        return self.require(self.testbed.groups.conditions)

    @property
    def supply(self) -> Supply:
        return self.require(self.testbed.groups.supply)

    # Stages.

    def wait_and_select_boards(self) -> None:
        """Waits for the fault's trigger, if it has one, then chooses its boards: only now is the proposer known."""
        evidence = self._wait_for_trigger()
        self.boards = self._select_boards()
        trigger_evidence = {"when": self.fault.when, "moment": evidence} if self.fault.when else {}
        self.record_stage(FaultStage.PLANNED, trigger_evidence | self._avoid_old_board() | self._avoid_absent_boards())
        self.first_boots = self.testbed.cluster_state.boot_numbers(self.boards)

    def _select_boards(self) -> tuple[str, ...]:
        if self.fault.select not in RUN_TIME_SELECTORS:
            return self.fault.boards
        proposer = self.testbed.cluster_state.proposer() or self.testbed.names[0]
        if self.fault.select == FOLLOWER:
            return (next(board for board in self.fault.parameters[CANDIDATES] if board != proposer),)
        return (proposer,)

    def _avoid_old_board(self) -> dict[str, Any]:
        """Gives the part of a board that the campaign spares to its substitute. Returns the evidence for that."""
        old_board, substitute = self.fault.parameters.get(SPARED, ("", ""))
        if self.boards != (old_board,):
            return {}
        self.boards = (substitute,)
        return {SPARED: old_board}

    def _avoid_absent_boards(self) -> dict[str, Any]:
        """Gives the part of boards that have gone to others. Returns the evidence for that."""
        if not (absent_boards := self.shared.watch.absent_boards):
            return {}
        candidates = self.shared.rank_stand_ins(self.fault)
        self.fault, stand_ins = move_to_present_boards(
            replace(self.fault, boards=self.boards), absent_boards, candidates
        )
        self.boards = self.fault.boards
        return {STAND_INS_KEY: stand_ins, "parameters": self.fault.to_json()["parameters"]} if stand_ins else {}

    def _wait_for_trigger(self) -> Mapping[str, Any]:
        """Waits for the trigger named in `when`, such as "proposal in flight". Returns the evidence for it."""
        if self.fault.when is None:
            return {}
        event = self.testbed.cluster_state.wait_for_trigger(self.fault.when, PROOF_TIMEOUT_S)
        if event is None:
            self._has_missed_trigger = True
            return {"reached": False}
        return {"reached": True, "board": event.board, "boot": event.boot, "sequence": event.sequence}

    def record_stage(self, stage: FaultStage, evidence: Mapping[str, Any]) -> None:
        changes, self._unrecorded_changes = self._unrecorded_changes, []
        # A board's first sign of life comes only after its switch has answered.
        changes = [change if change.is_taken else self.testbed.narrow_change(change) or change for change in changes]
        change_evidence = {CHANGES: [asdict(change) for change in changes]} if changes else {}
        self.shared.record_stage(self.fault, stage, self.boards, {**evidence, **change_evidence})
        self.is_healed |= stage is FaultStage.HEALED
        if stage is FaultStage.APPLIED:
            self.is_applied = True
            self.in_effect_ns = max((change.latest_ns for change in changes), default=self.testbed.now_ns())

    def note_change(
        self, resource: Resource, names: Sequence[str], started_ns: int, *, is_taken: bool, until_ns: int | None = None
    ) -> None:
        """Notes, for the next stage's record, that these changed between `started_ns` and `until_ns`, or now."""
        boards = [name for name in names if name in self.testbed.names] or self.boards or [""]
        for board in boards:
            command = ObservedChange(resource.name, board, is_taken, started_ns, until_ns or self.testbed.now_ns())
            if (change := self.testbed.narrow_change(command)) is not None:
                self._unrecorded_changes.append(change)

    def record_proof(self, is_proven: bool, evidence: Mapping[str, Any], found_nothing: str = "") -> None:
        """found_nothing: if the fault is unproven only because there was nothing to act on, what was missing."""
        self.is_proven = is_proven
        if found_nothing and not is_proven:
            evidence = {**evidence, NOTHING_TO_ACT_ON: found_nothing}
        self.record_stage(FaultStage.PROVEN if is_proven else FaultStage.UNPROVEN, evidence)
        if is_proven and self._has_missed_trigger:  # it has happened, but not at the moment that it was to test
            reason = f"there was no {self.fault.when} within {PROOF_TIMEOUT_S:.0f} s"
            self.record_stage(FaultStage.UNPROVEN, {NOTHING_TO_ACT_ON: reason})

    def record_board_proofs(self, proven: Iterable[str], evidence: Mapping[str, Any], idle: Mapping[str, str]) -> None:
        """Records the proof of a fault that has to act on each of its boards.

        idle: board -> a sentence that says why there was nothing to act on, if that is known.
        """
        proven_boards = set(proven)
        unproven = [board for board in self.boards if board not in proven_boards]
        is_only_idle = all(board in idle for board in unproven)
        self.record_proof(not unproven, evidence, "; ".join(idle[board] for board in unproven) if is_only_idle else "")

    def record_healed(self, undone_ns: int, evidence: Mapping[str, Any]) -> None:
        """For a fault whose healing takes time to confirm. undone_ns: when it released what it held."""
        self.record_stage(FaultStage.HEALED, {**evidence, UNDONE_NS: undone_ns})

    # Resources.

    def take(
        self,
        resource: Resource,
        names: Iterable[str],
        switch: Switch,
        demand: Any = True,
        *,
        on_turn: Callable[[], None] = lambda: None,
    ) -> list[str]:
        """Holds these instances until `release`, or changes the demand. Returns those that had to be switched.

        on_turn: is called just before they are switched, after any wait for other faults.
        """
        instances, holds = tuple(names), self.shared.holds_on(resource)
        self._switches[resource] = switch
        with self.shared.lock(resource, instances, partial(holds.accepts, instances, demand)):
            on_turn()
            before = {name: None if resource.is_set_by_each else holds.state(name) for name in instances}
            holds.hold(self.fault.id, instances, demand)
            return self._switch_changed(resource, before)

    def release(self, resource: Resource, names: Iterable[str] | None = None) -> list[str]:
        """Releases these instances, by default all that it holds. Returns those whose state has changed by that."""
        holds = self.shared.holds_on(resource)
        instances = tuple(holds.boards_held_by(self.fault.id) if names is None else names)
        with self.shared.lock(resource, instances):
            before = {name: holds.state(name) for name in instances}
            holds.release(self.fault.id, instances)
            try:
                return self._switch_changed(resource, before)
            except Exception:
                changed = (name for name in before if holds.state(name) != before[name])
                self.failed_releases |= {(resource, name): before[name] for name in changed}
                raise

    def repeat_release(self, resource: Resource, names: Sequence[str]) -> None:
        """Makes one more attempt at these of the `failed_releases`. Raises the equipment's error if it fails again."""
        with self.shared.lock(resource, names):
            self._switch_changed(resource, {name: self.failed_releases[resource, name] for name in names})
        for name in names:
            del self.failed_releases[resource, name]

    def _switch_changed(self, resource: Resource, before: Mapping[str, Any]) -> list[str]:
        names_by_change: dict[tuple[Any, Any], list[str]] = defaultdict(list)
        for name, old_state in before.items():
            if (new_state := self.shared.holds_on(resource).state(name)) != old_state:
                names_by_change[old_state, new_state].append(name)
        for (old_state, new_state), names in names_by_change.items():
            started_ns = self.testbed.now_ns()
            self._switch_with_retries(resource, names, old_state, new_state)
            self.note_change(resource, names, started_ns, is_taken=new_state is not None)
        return [name for names in names_by_change.values() for name in names]

    def _switch_with_retries(self, resource: Resource, names: list[str], old_state: Any, new_state: Any) -> None:
        """Sends a command again if it fails and that is safe. Raises the last error if it does not succeed."""
        started_ns, watch = self.testbed.now_ns(), self.shared.watch
        for attempt in range(1, MAX_SWITCH_ATTEMPTS + 1):
            try:
                self._switches[resource](names, old_state, new_state)
            except Exception as error:
                if resource.is_relative:
                    self.spoiled_boards.update(names)
                if self.has_failed:  # failures.py decides when to try again
                    raise
                self.note_error(error, started_ns, self.boards)
                if attempt == MAX_SWITCH_ATTEMPTS or watch.is_gateway_away or not resource.can_repeat_switch(new_state):
                    raise
                self.testbed.clock.sleep(SWITCH_RETRY_S)
            else:
                if attempt > 1:
                    watch.equipment_log.end(self.label, is_given_up=False)
                return

    # Errors of the equipment.

    def note_error(self, error: Exception, from_ns: int, boards: Sequence[str]) -> None:
        """Names the error at once, unless a gateway is away, which is named by itself and makes everything fail."""
        watch = self.shared.watch
        watch.look()
        if not watch.is_gateway_away:
            watch.equipment_log.begin(self.label, error, from_ns, self.fault.id, boards)

    def note_failed_reading(self, error: Exception, *, is_given_up: bool = False) -> None:
        """For a reading after which the fault stays in place. is_given_up: it cannot be proven without that reading."""
        if is_given_up or not self._has_failed_reading:  # a poll that fails twice a second is named once
            self._has_failed_reading = True
            self.note_error(error, self.testbed.now_ns(), ())
            self.shared.watch.equipment_log.end(self.label, is_given_up=is_given_up)

    def record_failed_proof(self, error: Exception) -> None:
        self.note_failed_reading(error, is_given_up=True)
        self.record_proof(False, {"error": describe_error(error)})

    # Other faults, and power.

    def rivals(self, name: str, *resources: Resource) -> list[str]:
        """The other faults that hold this instance of any of these resources."""
        holders = {holder for resource in resources for holder in self.shared.holds_on(resource).holders(name)}
        return sorted(holders - {self.fault.id})

    def explain_idle_boards(self, boards: Iterable[str], *resources: Resource) -> dict[str, str]:
        """For `record_board_proofs`: those of these boards of which another fault holds one of these resources."""
        return {
            board: f"{', '.join(rivals)} had taken the {resource.name} of {board}"
            for board in boards
            for resource in reversed(resources)
            if (rivals := self.rivals(board, resource))
        }

    def power_off(self, boards: Iterable[str]) -> None:
        """Keeps these boards off until `power_on`, and switches off those that are not off already."""
        self.take(POWER, boards, self._switch_power)

    def keep_off(self, board: str) -> None:
        """Like `power_off`, for a board that has lost its power by itself. Call it with its switch locked."""
        self._switches[POWER] = self._switch_power
        self.shared.holds_on(POWER).hold(self.fault.id, [board])

    def switch_off_locked(self, boards: Sequence[str]) -> None:
        """Like `power_off`, for boards that have power. Call it with their switches locked."""
        for board in boards:
            self.keep_off(board)
        self._switch_changed(POWER, dict.fromkeys(boards))

    def power_on(self, boards: Iterable[str]) -> list[str]:
        """Switches on those of these boards that no other fault keeps off, and returns them."""
        return self.release(POWER, boards)

    def _switch_power(self, boards: list[str], _was_off: bool | None, is_off: bool | None) -> None:
        self.end_halts(boards)
        (self.testbed.power.off if is_off else self.testbed.power.on)(boards)
        if not is_off:
            self.started_boards_ns |= dict.fromkeys(boards, self.testbed.now_ns())

    def end_halts(self, boards: Iterable[str]) -> None:
        """Must be called before boards are restarted, since that also ends the halt of another fault's trap."""
        halts = self.shared.holds_on(FIRMWARE)
        for board in boards:
            for trap in halts.holders(board):
                halts.release(trap, [board])
                self.shared.halts_ended_ns[trap][board] = self.testbed.now_ns()

    # Waiting.

    def hold_for_duration(
        self,
        poll: RecoveryPoll | None = None,
        *,
        is_over: Callable[[], bool] | None = None,
        should_prolong: Callable[[], bool] = lambda: False,
    ) -> None:
        """Keeps the fault in place for its duration, or until the run is aborted.

        poll: tells whether what a proven fault has taken away is back early, which makes the fault unproven. By
            default it looks at the boards that the fault keeps off.
        is_over: tells whether the fault has ended in a way that it may, as a pause does when its board restarts.
        """
        if poll is None and (boards := self.shared.holds_on(POWER).boards_held_by(self.fault.id)):
            poll = make_power_poll(self.testbed, boards, self.switch_states)
        hold_fault(
            self.testbed,
            self.shared.stop,
            self.fault.for_s,
            poll if self.is_proven else None,
            partial(self.record_stage, FaultStage.UNPROVEN),
            self.in_effect_ns,
            is_over=is_over,
            on_error=lambda error, is_last: self.note_failed_reading(error, is_given_up=is_last),
            should_prolong=lambda: self.shared.should_prolong(self.fault) or should_prolong(),
            wait_for_turn=partial(self.shared.wait_for_end_turn, self.fault),
        )

    def hold_until_restart(self, boot_numbers: Mapping[str, int]) -> dict[str, dict[str, int]]:
        """Like `hold_for_duration`, for a fault that a restart undoes. It is over once all its boards have restarted.

        boot_numbers: the boots on which it acts.
        Returns the evidence for its healing: when the new boot was reported, for each board that has restarted.
        """
        cluster_state = self.testbed.cluster_state
        evidence: dict[str, dict[str, int]] = {}

        def have_all_restarted() -> bool:
            for board in self.boards:
                boot = cluster_state.last_boot_event(board)
                if boot is not None and boot.boot != boot_numbers.get(board):
                    evidence.setdefault(board, {UNDONE_NS: boot.received_ns})
            return len(evidence) == len(self.boards)

        self.hold_for_duration(is_over=have_all_restarted)
        have_all_restarted()
        return evidence

    def run_concurrently(self, function: Callable[[str], Result], names: Sequence[str]) -> dict[str, Result]:
        """Calls the function with each name at the same time, so that waiting takes no longer with more boards."""
        results: dict[str, Result] = {}
        errors: list[Exception] = []

        def call(name: str) -> None:
            try:
                results[name] = function(name)
            except Exception as error:
                errors.append(error)

        tasks = [self.testbed.clock.start(partial(call, name), f"fault {self.fault.id}, {name}") for name in names[1:]]
        for name in names[:1]:
            call(name)
        for task in tasks:
            task.join()
        if errors:
            raise errors[0]
        return {name: results[name] for name in names}

    def wait_for_release(self, board: str, *resources: Resource) -> None:
        """Waits until no other fault holds any of these resources of the board, or the run is aborted."""
        while self.rivals(board, *resources) and not self.shared.stop.wait(RIVAL_POLL_S):
            continue

    def wait_for_boot(self, board: str, previous_boot: int | None) -> tuple[BoardEvent | None, list[str]]:
        """Returns the event of the board's next boot, or else the other faults that keep it from reporting one."""
        watch, from_ns = self.shared.watch, self.testbed.now_ns()
        limit_ns = int(watch.boot_limit_s(board) * 1e9)
        while (event := self.testbed.cluster_state.wait_for_boot(board, previous_boot, RIVAL_POLL_S)) is None:
            # A stall hides the boot event, so the time begins again after it.
            is_late = self.testbed.now_ns() >= from_ns + limit_ns
            if is_late and watch.error is None:
                from_ns = max(from_ns, watch.last_stall_ns())
                is_late = self.testbed.now_ns() >= from_ns + limit_ns
            # A board may boot in spite of a sag or a failing flash, so these count only when the time is up.
            rivals = self.rivals(board, POWER, PROCESSOR, CABLE, *((SUPPLY, FLASH) if is_late else ()))
            if rivals or is_late:
                return None, rivals
        return event, []

    def wait_for_boot_evidence(
        self, boards: Iterable[str], previous_boots: Mapping[str, int], *, wiped: bool = False
    ) -> dict[str, Any]:
        """Waits for each board to report a new boot; one that does not, though it could, makes the fault unproven.

        previous_boots: each board's boot number before the fault.
        wiped: if true, each board must also report that its journal is gone.
        """
        evidence: dict[str, Any] = {}
        boots = self.run_concurrently(lambda board: self.wait_for_boot(board, previous_boots.get(board)), list(boards))
        for board, (event, rivals) in boots.items():
            powered = {POWERED_NS: self.started_boards_ns[board]} if board in self.started_boards_ns else {}
            if event is None:
                evidence[board] = {"booted": False, **powered} | ({"held_by": rivals} if rivals else {})
                if not rivals:
                    timeout_s = self.shared.watch.boot_limit_s(board)
                    problem = f"no boot event within {timeout_s:.0f} s of power on"
                    self.record_stage(FaultStage.UNPROVEN, {board: problem})
                continue
            evidence[board] = {"boot": event.boot, "reset_cause": event.fields["reset_cause"], **powered}
            if wiped:
                evidence[board]["journal"] = event.fields["journal"]
                if event.fields["journal"] == schema.JOURNAL_VALID:
                    self.record_stage(
                        FaultStage.UNPROVEN, {board: "the journal was wiped, but the board still found one"}
                    )
        return evidence
