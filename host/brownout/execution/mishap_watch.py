"""Watches a run for mishaps, so that it can go on in spite of them.

It notices boards that are absent (board_watch.py), gateways that are out of reach, and a broker or host that stands
still. Faults then wait or go to other boards, and the closing phases give the boards their time again. What it has seen
goes into the manifest with the equipment's errors, and the checks' timeline reads it from there. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import asdict
from typing import Any

from ..config.faults import kinds
from ..config.faults.planned import PlannedFault
from ..config.rig.lock import BenchInUseError
from ..errors import RigError
from ..history.absences import (
    ABSENCES_KEY,
    EQUIPMENT_FAILURES_KEY,
    GATEWAY_AWAY,
    GONE,
    LAB_FAILURE_KEY,
    MIN_GATEWAY_SETTLING_NS,
    NO_PORT,
    NOT_BOOTED,
    POWERED_NS,
    BoardAbsence,
    list_overdue_boards,
)
from ..history.types import FaultRecord, FaultStage, InfrastructureFailure
from ..util.clock import Task
from .board_rescue import BoardRescue
from .board_watch import POLL_INTERVAL_S, BoardWatch
from .equipment_log import EquipmentLog
from .faults.testbed import FaultTestbed

MIN_GONE_AFTER_S = 3.0  # a board without a port that has been silent for this long has gone
MIN_PATIENCE_S, MAX_PATIENCE_S = 120.0, 600.0  # for a gateway or broker; between them, as long as the campaign lasts
BROKER_SLACK_NS = 3_000_000_000  # boards and host need this long to reconnect once their broker is back
BROKER_RESTART_AFTER_NS = 10_000_000_000  # until then, its service manager or its owner may start it again
MAX_GATEWAY_SETTLING_NS = 10_000_000_000  # for the events that waited on its boards
# Under any other kind of fault, a board may lose its port or restart.
PORT_SPARING_KINDS = kinds.kinds_where(
    lambda kind: kind.group in ("link", "broker", "message") and not kind.power_effect
)
BROKER_KINDS = kinds.kinds_where(lambda kind: kind.stops_broker)


class MishapWatch:
    """Until `start` is called, it reports that all is calm. Thread-safe."""

    def __init__(self, testbed: FaultTestbed) -> None:
        self._testbed = testbed
        self.boot_limits_s: Mapping[str, float] = {}  # by board; the rig's limit applies to the others
        self.on_absence_change: Callable[[], None] = lambda: None
        self.on_stall: Callable[[int], None] = lambda _duration_ns: None  # gets each further part of a stall
        self.accepts_returns = True  # once the campaign is over, a board that is absent stays lost
        self.equipment_log = EquipmentLog(testbed.now_ns)
        self._boards = BoardWatch(testbed, self.boot_limit_s)
        self.has_real_boards = testbed.rig.place.is_wired  # they may come back, by themselves or after a power cycle
        self._rescue = BoardRescue(testbed, self._boards, self.equipment_log, self.boot_limit_s)
        self.obstacle = ""  # what keeps the next fault from beginning, as a clause for people
        self.error: RigError | None = None  # why the run cannot go on
        self._lock = testbed.clock.condition()
        self._stop = testbed.clock.signal()
        self._task: Task | None = None
        self._watches_only_gateways = False
        self._patience_ns = self._started_ns = 0
        self._last_stall_ns = 0  # when Brownout was last unable to hear the boards
        self._pending_repairs: dict[str, int] = {}  # failed fault -> since when the run has tried to undo it
        self._abandoned_gateways: set[str] = set()  # the run has gone on without them
        self._gateway_outages: list[InfrastructureFailure] = []  # those that are over
        self._gateways_away_ns: dict[str, int] = {}  # gateway -> since when
        self._gateway_seen_away_ns = 0
        self._broker_away_since_ns: int | None = None
        self._lab_failure: dict[str, Any] = {}
        # What the faults' records have shown.
        self._active_faults: dict[str, FaultRecord] = {}
        self._broker_fault_ended_ns = -BROKER_SLACK_NS

    def start(self, campaign_s: float, heartbeat_s: float) -> None:
        """heartbeat_s: how often a running board reports through its broker."""
        min_patience_s = MIN_PATIENCE_S * self._testbed.rig.pace[1]  # a gateway that is slow also boots slowly
        self._patience_ns = int(min(MAX_PATIENCE_S, max(min_patience_s, campaign_s)) * 1e9)
        self._boards.gone_after_ns = int(max(MIN_GONE_AFTER_S, 1.5 * heartbeat_s) * 1e9)
        self._started_ns = self._boards.started_ns = self._testbed.now_ns()
        self._task = self._testbed.clock.start(self._keep_looking, "watches for mishaps")

    def start_for_gateways(self, campaign_s: float) -> None:
        """For boards that may be silent or without a port as they please. Nothing but the gateways is watched."""
        self._watches_only_gateways = True
        self.start(campaign_s, 0.0)

    def note_missing_boards(self, boards: Collection[str]) -> None:
        """For the boards without which a run is resumed."""
        for board in sorted(boards):
            self._boards.add_absence(BoardAbsence(board, GONE, self._testbed.now_ns(), self._testbed.now_ns()))
            self.on_absence_change()

    def stop(self) -> None:
        self._stop.set()
        self._rescue.close()

    def _keep_looking(self) -> None:
        while not self._stop.wait(POLL_INTERVAL_S):
            self.look()

    def boot_limit_s(self, board: str) -> float:
        """The time that a board is allowed from power-on until its boot event, and again until it has joined."""
        return self.boot_limits_s.get(board) or self._testbed.rig.boots_within_s(board)

    @property
    def _watches_boards(self) -> bool:
        return self._task is not None and not self._watches_only_gateways

    # What the run asks.

    @property
    def absent_boards(self) -> frozenset[str]:
        return self._boards.absent_boards

    @property
    def is_calm(self) -> bool:
        return not self.obstacle and not self._boards.is_port_missing

    @property
    def is_gateway_away(self) -> bool:
        return bool(self._gateways_away_ns)

    def calm_since_ns(self) -> int:
        """When the latest mishap ended, or now if one lasts. A deadline begins no earlier."""
        if self._task is None:
            return 0
        self.look()
        return max(self._last_stall_ns, self._boards.last_change_ns) if self.is_calm else self._testbed.now_ns()

    def is_calm_overdue(self, due_ns: int) -> bool:
        """Whether mishaps have put off a deadline for too long. Each may be short, and yet they may never end."""
        # One mishap may use up the patience, and the run may then go on without that gateway. So this waits twice.
        return self._task is not None and self._has_waited_enough(due_ns + self._patience_ns)

    def last_stall_ns(self) -> int:
        """When Brownout was last unable to hear the boards; now, if it still is."""
        self.look()
        return self._last_stall_ns

    def survey_lab(self) -> None:
        """Also asks the lab about its own stalls. That takes a command on a gateway, so `look` does not."""
        if not self._watches_boards or self._gateways_away_ns:
            return
        facts = self._testbed.describe_surroundings()
        failures = [InfrastructureFailure(**entry) for entry in facts.get("surroundings", ())]
        lags = facts.get("host_lag", {}).get("late_ns", ())
        with self._lock:
            self._note_failures(failures)
            self._note_failures(InfrastructureFailure("broker", "late", *period) for period in lags)

    def is_any_boot_awaited(self) -> bool:
        return self._watches_boards and (self._rescue.is_at_work or self._boards.is_any_boot_awaited())

    def look_after_failed_healing(self) -> None:
        """A run that does not watch its boards learns only now that some have no port."""
        if not self._watches_boards:
            self._boards.note_missing_ports()

    def add_to_facts(self, facts: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the testbed's entries for the manifest, together with what only the watch has seen."""
        self._look_at_lock()
        entries = {**self._lab_failure, **facts}
        if failures := self.equipment_log.failures:
            entries[EQUIPMENT_FAILURES_KEY] = [asdict(failure) for failure in failures]
        if self._task is not None:
            entries["surroundings"] = [*facts.get("surroundings", ()), *map(asdict, self._list_gateway_outages())]
        if self._task is not None or self._boards.absences:
            entries[ABSENCES_KEY] = [asdict(absence) for absence in self._boards.absences]
        return entries

    # What the faults tell it.

    def on_fault_record(self, record: FaultRecord) -> None:
        if record.stage is FaultStage.PLANNED:
            self._active_faults[record.id] = record
        for board in list_overdue_boards(record) if record.stage is FaultStage.HEALED else ():
            self._boards.overdue_since_ns.setdefault(board, record.evidence[board].get(POWERED_NS, record.at_ns))

    def on_fault_ended(self, fault_id: str) -> None:
        """Not to be called for a fault that stays in place for good."""
        record, now_ns = self._active_faults.get(fault_id), self._testbed.now_ns()
        if record is not None and record.kind in BROKER_KINDS:
            self._broker_fault_ended_ns = now_ns
        elif record is not None and record.kind not in PORT_SPARING_KINDS:
            self._boards.released_ns |= dict.fromkeys(record.boards, now_ns)
        self._active_faults.pop(fault_id, None)

    def set_aside(self, fault: PlannedFault, boards: Collection[str], *, can_be_freed: bool) -> None:
        """Says on which boards the equipment has not undone a fault so far. can_be_freed: more attempts will follow."""
        with self._lock:
            absent_before = self.absent_boards
            self._boards.set_aside(fault, boards)
            since_ns = self._pending_repairs.pop(fault.id, self._testbed.now_ns())
            if can_be_freed:
                self._pending_repairs[fault.id] = since_ns
            if not self._watches_boards:
                self._boards.take_back_freed_boards()
        if self.absent_boards != absent_before:
            self.on_absence_change()
        self.look()

    # Looking.

    def look(self) -> None:
        """Brings everything up to date."""
        if self._task is None:
            return
        with self._lock:
            self._look_at_lock()
            if self._watches_only_gateways:
                self.obstacle = self._look_at_gateways()
                return
            absent_before = self.absent_boards
            gateway_obstacle, broker_obstacle = self._look_at_gateways(), self._look_at_broker()
            # While either is away, a silent board proves nothing.
            self.obstacle = gateway_obstacle or broker_obstacle or self._look_at_boards()
            self._look_for_foreign_board()
        if self.absent_boards != absent_before:
            self.on_absence_change()

    def _look_at_lock(self) -> None:
        """What the boards do in somebody else's hands proves nothing, even if the run still hears them."""
        testbed, use = self._testbed, self._testbed.rig.use
        if self._lab_failure or use is None or use.loss is None:
            return
        from_ns = testbed.now_ns() - (testbed.clock.now_ns() - use.loss.held_until_ns)
        what = "the bench went to somebody else"
        self._lab_failure = {LAB_FAILURE_KEY: {"from_ns": max(from_ns, self._started_ns), "what": what}}
        self.error = BenchInUseError(use.loss.message)

    def _look_at_gateways(self) -> str:
        testbed = self._testbed
        try:
            unreachable, now_ns = testbed.unreachable_gateways(), testbed.now_ns()
        except BenchInUseError as error:
            self.error = error
            return "the bench has gone to somebody else"
        self._abandoned_gateways &= unreachable.keys()
        unreachable = {name: since_ns for name, since_ns in unreachable.items() if name not in self._abandoned_gateways}
        if unreachable:
            self._gateways_away_ns = unreachable | self._gateways_away_ns
            self._gateway_seen_away_ns = now_ns
        if not self._gateways_away_ns:
            return ""
        self._note_stall(min(self._gateways_away_ns.values()), now_ns)
        back_for_ns = now_ns - self._gateway_seen_away_ns
        if back_for_ns >= (MIN_GATEWAY_SETTLING_NS if testbed.telemetry.is_complete() else MAX_GATEWAY_SETTLING_NS):
            self._gateway_outages, self._gateways_away_ns = self._list_gateway_outages(), {}
            return ""
        obstacle = f"gateway {', '.join(self._gateways_away_ns)} is out of reach"
        since_ns = min(self._gateways_away_ns.values())
        if self._has_waited_enough(since_ns) and 2 * sum(map(testbed.has_port, testbed.names)) > len(testbed.names):
            self._abandoned_gateways.update(unreachable)  # its boards will count as absent, and the others go on
        else:
            self._give_up_if_too_long(obstacle, since_ns)
        return obstacle

    def _list_gateway_outages(self) -> list[InfrastructureFailure]:
        now_ns, away = self._testbed.now_ns(), list(self._gateways_away_ns.items())
        lasting = [InfrastructureFailure(f"gateway {name}", GATEWAY_AWAY, since_ns, now_ns) for name, since_ns in away]
        return [*self._gateway_outages, *lasting]

    def _look_at_broker(self) -> str:
        """Also notes the stalls of the host, which are over by the time that anybody can look."""
        failures = self._note_failures(self._testbed.host_failures())
        outage = next((failure for failure in reversed(failures) if failure.what == "broker"), None)
        now_ns = self._testbed.now_ns()
        if outage is None or now_ns - outage.until_ns >= BROKER_SLACK_NS:
            self._broker_away_since_ns = None
            return ""
        # An outage that begins before the boards have had time to reconnect continues the one before.
        if self._broker_away_since_ns is None:
            self._broker_away_since_ns = outage.from_ns
        self._note_stall(outage.from_ns, now_ns)
        brokers = self._testbed.groups.brokers
        if brokers and outage.until_ns - outage.from_ns >= BROKER_RESTART_AFTER_NS and not self._gateways_away_ns:
            try:
                brokers.broker.start()  # the next look shows whether it has worked
            except Exception:
                # A broker that is not ours to start may come back by itself. A virtual lab that has ended does not.
                if not self.has_real_boards and not any(map(self._testbed.has_port, self._testbed.names)):
                    problem = "the broker and all boards ended in mid-run; is the rig still up?"
                    self.error = RigError(problem, definite=False)
        self._give_up_if_too_long("the broker does not answer", self._broker_away_since_ns)
        return "the broker does not answer"

    def _note_failures(self, failures: Iterable[InfrastructureFailure]) -> list[InfrastructureFailure]:
        """Returns those that concern this campaign, and that no fault explains."""
        has_broker_fault = any(record.kind in BROKER_KINDS for record in list(self._active_faults.values()))
        explained_until_ns = self._broker_fault_ended_ns + BROKER_SLACK_NS
        unplanned = [
            failure
            for failure in failures
            if failure.what != "recorder" and failure.until_ns > self._started_ns
            if failure.what != "broker" or (not has_broker_fault and failure.until_ns > explained_until_ns)
        ]
        for failure in unplanned:
            self._note_stall(failure.from_ns, failure.until_ns)
        return unplanned

    def _note_stall(self, from_ns: int, until_ns: int) -> None:
        if until_ns > self._last_stall_ns:
            self.on_stall(until_ns - max(from_ns, self._last_stall_ns, self._started_ns))
            self._last_stall_ns = until_ns

    def _has_waited_enough(self, since_ns: int) -> bool:
        """The time in which the host stood still does not count, since it has tried nothing then."""
        waited_ns = self._testbed.now_ns() - since_ns
        for failure in self._testbed.host_failures():
            if failure.what == "host" and failure.until_ns > since_ns:
                waited_ns -= failure.until_ns - max(failure.from_ns, since_ns)
        return waited_ns > self._patience_ns

    def _give_up_if_too_long(self, obstacle: str, since_ns: int) -> None:
        if self._has_waited_enough(since_ns):
            advice = "check it with `brownout rig doctor`"
            waited_text = f"the run has waited for {self._patience_ns / 60e9:.0f} min"
            self.error = RigError(f"{obstacle}, and {waited_text}; {advice}", definite=False)

    def _look_at_boards(self) -> str:
        """Returns an obstacle if no board is left, or if a majority is only waiting for its equipment to work again."""
        names, now_ns = self._testbed.names, self._testbed.now_ns()
        faults = (record for record in list(self._active_faults.values()) if record.kind not in PORT_SPARING_KINDS)
        held_boards = {board for record in faults for board in record.boards}
        # A board that returns just as its power cycle begins is about to go again.
        accepts_returns = self.accepts_returns and not self._rescue.is_at_work
        self._boards.look(held_boards, self._last_stall_ns, accepts_returns=accepts_returns)
        if self.has_real_boards and self.accepts_returns:
            self._rescue.look(held_boards)
        since_ns = max(self._pending_repairs.values(), default=None)
        if (
            since_ns is not None
            and now_ns - since_ns <= self._patience_ns
            and 2 * len(self.absent_boards) >= len(names)
        ):
            self._note_stall(since_ns, now_ns)
            return f"the equipment has not undone {', '.join(self._pending_repairs)}"
        return self._wait_for_any_board() if self.absent_boards.issuperset(names) else ""

    def _wait_for_any_board(self) -> str:
        since_ns = self._boards.last_change_ns
        if self.has_real_boards and self.accepts_returns and not self._has_waited_enough(since_ns):
            self._note_stall(since_ns, self._testbed.now_ns())
            return "no board is left"
        if not self.is_any_boot_awaited():
            self.error = RigError(self._explain_loss_of_all_boards(), definite=False)
        return ""

    def _explain_loss_of_all_boards(self) -> str:
        """Says only what was seen."""
        if failures := self.equipment_log.failures:
            return f"no board is left; the last error was in {failures[-1].step}: {failures[-1].error}"
        causes = {absence.cause for absence in self._boards.absences if absence.until_ns is None}
        if NO_PORT in causes:
            return "the boards' serial ports have gone, although boards are still heard; try `brownout rig doctor`"
        if NOT_BOOTED in causes:
            return "no board is left, and some have not finished their boot; see their logs in serial/"
        return "all boards have gone: they have no serial ports, and are silent; try `brownout rig doctor`"

    def _look_for_foreign_board(self) -> None:
        """A board that wakes with another run's files has lost all that it stored in this one, through no bug."""
        if self._lab_failure or (foreign := self._testbed.cluster_state.find_foreign_board(self._started_ns)) is None:
            return
        board, booted_ns = foreign
        what = f"{board} woke up with the files of another run"
        self._lab_failure = {LAB_FAILURE_KEY: {"from_ns": booted_ns, "what": what}}
        self.error = RigError(
            f"{what}, so its disk does not keep what is written to it. On a Raspberry Pi, switch off the overlay file"
            " system: sudo raspi-config nonint disable_overlayfs"
        )
