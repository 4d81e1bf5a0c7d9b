"""Carries out one run: starts the boards, applies the load and the faults, heals them, and collects the boards' events.

A run ends in a fixed order: all faults are healed, the load continues for a while (liveness means progress after the
last heal), clients read every key, the boards' last events are collected, and clients examine each board. The same code
runs in real and in simulated time, because it waits only through the testbed's clock. Checkers give the verdict.
"""

from __future__ import annotations

import importlib.metadata
import os
import queue
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from datetime import datetime, timedelta
from functools import cache, partial
from typing import Any, Protocol, Self

from brownout_node.core import schema

from ..config.campaign.planner import Plan
from ..config.campaign.record_size import is_long_plan
from ..config.campaign.slow_boots import with_boot_pauses
from ..config.campaign.workload import WorkloadPlan
from ..config.rig.file import Rig
from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Circumstances
from ..consistency.workloads import MODELS
from ..contracts import Progress
from ..errors import HealError, RigError, UsageError, join_with_cleanup_error
from ..hardware.transport.mqtt import Connector
from ..history.absences import BEGAN_AT_KEY, BOOT_LIMITS_KEY
from ..history.types import (
    CLOSING,
    CONVERGING_KEY,
    DIGEST_CHANGES_KEY,
    EXAMINATION_KEY,
    BoardEvent,
    FaultRecord,
    Gap,
    Operation,
    Outcome,
)
from ..subjects.programs.command import MAELSTROM
from ..subjects.protocols.operations import GOSSIP_OPERATIONS
from ..subjects.protocols.registry import (
    filter_protocols,
    operation_definition,
    protocols_reporting_digests,
    single_board_config,
)
from ..util.durations import format_duration
from .clients import Workload
from .cluster_state import DIGEST_PERIOD_MS, PROBE_PERIOD_MS, probe_periods
from .examination import BoardRoles, ClosingExamination, describe_cluster, is_examination_due
from .faults.campaign_clock import CampaignClock
from .faults.injector import FaultInjector
from .faults.testbed import FaultTestbed
from .mishap_watch import MishapWatch
from .program_clients import ChunkedReplyWorkload, JsonWorkload
from .survivors import LOST_BOARDS_KEY, NO_QUORUM_KEY, doubt_lost_answers, find_survivors, has_quorum

POST_HEAL_LOAD_S = 2.5  # how long the load goes on after the last heal
POST_HEAL_TRICKLE_S = 0.5  # a shorter wait, for workloads that slow to a trickle after `full_s` seconds
FAULT_END_TIMEOUT_S = 60.0  # how long faults may outlast the campaign, for boards that come back slowly
COLLECT_TIMEOUT_S = 6.0  # a board sends an unacknowledged event again after 3 s
POLL_INTERVAL_S = 0.05
TICK_S = 0.2  # how often a long wait looks after the live judging
MAX_PHASE_ATTEMPTS = 3  # a closing phase that a mishap has disturbed begins again
MIN_ANNOUNCED_S = 60.0  # a run says when it will end, unless that is sooner than this
EXAMINING = "examining"  # the phase that `progress` is told of
FINAL_READ_INTERVAL_S = 0.5  # the pause between two rounds of final reads


@cache
def brownout_version() -> str:
    return importlib.metadata.version("brownout")


def cluster_id_for_seed(seed: int) -> int:
    """The cluster number of a run. It is in every message, so that boards can reject those of another run."""
    return seed % 0x7FFFFFFF + 1


class RunStoppedError(Exception):
    """Ends a run early, for a reason that is no failure of the rig. What was recorded until then is judged."""


class RunRecorder(Protocol):
    """Where a run is recorded: history.folder.RunFolder, or the in-memory one of labs.simulated.runs."""

    def write_plan(self, plan: Mapping[str, Any]) -> Any: ...

    def write_manifest(self, manifest: Mapping[str, Any]) -> Any: ...

    def append_events(self, events: Sequence[BoardEvent]) -> None: ...

    def append_fault(self, record: FaultRecord) -> None: ...

    def append_operation_invoke(self, operation: Operation) -> Any: ...

    def append_operation_complete(self, operation: Operation) -> None: ...

    def confirm(self) -> None:
        """Raises OSError if something that was appended could not be written."""

    def finish(self, manifest: Mapping[str, Any], gaps: Iterable[Gap] = ()) -> None: ...


class SessionTestbed(FaultTestbed, Protocol):
    """What a session needs from the boards and their surroundings, in addition to what faults need."""

    described: dict[str, dict[str, str]]  # board -> firmware file -> its hash, as the board reported it
    lost_boards: frozenset[str]  # `heal` does not wait for these

    def drive(self, function: Callable[[], None]) -> None:
        """Calls `function` in a context in which it may wait: directly, or as a task of the simulator."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *exception: object) -> None: ...

    def now_ns(self) -> int: ...

    @property
    def connect(self) -> Connector: ...

    def facts(self) -> dict[str, Any]:
        """Entries for the manifest, once the boards are up."""

    def last_facts(self) -> dict[str, Any]:
        """Entries for the manifest, at the end of the run."""

    def custom_protocol_digests(self) -> dict[str, dict[str, str]]:
        """For users' own protocols: protocol -> board -> the last digest of its state that the board reported."""

    def check_standing(self) -> None:
        """Raises RigError if something that the boards need, such as the broker, has died unexpectedly."""

    def heal(self) -> list[str]: ...


class RunSession:
    """The state of one run while it lasts."""

    injector_class: type[FaultInjector] = FaultInjector  # the class that carries out the run's faults
    _campaign_clock: CampaignClock  # once the faults have started
    _injector: FaultInjector
    _workload: Workload

    def __init__(
        self,
        plan: Plan,
        rig: Rig,
        record: RunRecorder,
        testbed: SessionTestbed,
        progress: Progress = lambda *_arguments: None,
    ) -> None:
        self.plan = plan
        self.rig = rig
        self.record = record
        self.progress = progress
        self.testbed = testbed
        self.watch = MishapWatch(testbed)
        self.manifest: dict[str, Any] = self._initial_manifest()
        self._lost_boards: list[str] = []  # filled in place, since the models hold the cluster too
        self._cluster = replace(describe_cluster(plan), lost_boards=self._lost_boards)
        self._roles = BoardRoles(self._cluster)
        self.on_tick: Callable[[RunSession], None] = lambda _session: None  # called now and then during the campaign
        # They tell the closing examination which keys there are.
        self._models = ProtocolModels(self._cluster, Circumstances(), lambda _problem: None)
        self._awaited_writes: set[str] = set()  # without an examination, one of these has to show progress
        self._has_converged = False  # by the boards' own digests
        if plan.under_test is None:
            is_due = is_examination_due(plan, self._cluster)
            self.manifest[EXAMINATION_KEY] = {"cluster": asdict(self._cluster), "is_due": is_due}
            if not is_due and not plan.workload.get("operations"):
                self._awaited_writes = {name for name in plan.workload["mix"] if operation_definition(name).is_write}
        self.gaps: list[Gap] = []
        self._survivors = tuple(board.name for board in plan.boards)  # the boards that no fault has taken for good
        self._ok_count = 0  # operations that were answered with ok
        self._last_gossip_writes: dict[str, Operation] = {}  # board -> its last successful gossip operation

    def _initial_manifest(self) -> dict[str, Any]:
        plan = self.plan
        has_program_digests = plan.program is not None and plan.program.same is not False
        digest_protocols = plan.protocols if has_program_digests else protocols_reporting_digests(plan.protocols)
        converging = list(filter_protocols(lambda row: row.same, digest_protocols))
        return {
            "campaign": plan.campaign,
            "seed": plan.seed,
            "rung": plan.rung,  # the kind of rig: sim, chip, virtual or bench
            "rig": plan.rig,
            "rig_file": self.rig.source,
            "started_utc": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "brownout_version": brownout_version(),
            "host_pid": os.getpid(),
            "roster": [[board.board, board.name, board.weight] for board in plan.boards],
            "timing": dict(plan.timing),
            "protocols": list(plan.protocols),
            "checks": dict(plan.checks),
            **({DIGEST_CHANGES_KEY: list(digest_protocols)} if digest_protocols else {}),
            **({CONVERGING_KEY: converging} if converging else {}),
            "finished": False,
        }

    def run(self) -> None:
        """Carries out the run, and completes its record.

        RigError, KeyboardInterrupt and OSError (the record could not be written) are noted in the record and raised
        again. One case is not: after a firmware crash, a RigError is the firmware's doing, so the run is judged as it
        is, unless the rig could not be healed.
        """
        try:
            self.testbed.drive(self._run_phases)
        except (RigError, OSError) as error:
            if isinstance(error, HealError):
                self.manifest["unhealed"] = str(error)
            self.manifest["crashes"] = self._crashes_to_json()
            self._finish_record(finished=False, reason=str(error))
            if isinstance(error, (OSError, HealError)) or not self.testbed.crashes:
                raise
        except RunStoppedError as error:
            self._finish_record(finished=False, reason=str(error))
        except KeyboardInterrupt:
            self._finish_record(finished=False, reason="interrupted")
            raise
        except UsageError as error:
            self._finish_record(finished=False, reason=str(error))
            raise
        else:
            self._finish_record(finished=True)

    def _run_phases(self) -> None:
        self.record.write_manifest(self.manifest)
        with self.testbed as testbed:
            self.manifest |= self._initial_metadata()
            self._add_boot_pauses()
            self.record.write_manifest(self.manifest)
            stop_recording = testbed.telemetry.subscribe(self.record.append_events)
            self.record.append_events(testbed.telemetry.events())  # earlier ones; readers drop duplicates
            if EXAMINATION_KEY in self.manifest:
                testbed.telemetry.subscribe(self._roles.on_events)
                self._roles.on_events(testbed.telemetry.events())
            workload = self._create_workload()
            start_ns = self._begin_campaign()
            injector = self.injector_class(testbed, self.plan.faults, self.record.append_fault, start_ns)
            injector.network = self.plan.network or injector.network
            injector.is_brief = bool(self.plan.workload.get("is_brief"))
            injector.watch = self.watch
            self._campaign_clock, self._injector, self._workload = injector.campaign_clock, injector, workload
            try:
                workload.start(testbed.connect)
                self._start_watch()
                injector.start()
                self.record.write_manifest(self.manifest)  # the live page needs `began_ns`
                self._wait_for_campaign_duration(start_ns)
                self._end_faults(injector)
                self._outlast_mishaps(self._wait_for_progress)
                self._outlast_mishaps(testbed.check_standing)  # so that clients do not wait for a broker that has died
                workload.stop()
                self._raise_background_error()
                try:
                    self._outlast_mishaps(partial(self._run_final_reads, workload))
                    self._outlast_mishaps(self._collect_final_events)
                    for _fault, confirm in injector.lasting:
                        confirm()
                    if self.manifest.get(EXAMINATION_KEY, {}).get("is_due") and not self.manifest.get(NO_QUORUM_KEY):
                        self._examine_boards(workload)
                except queue.Empty:
                    raise RunStoppedError("the host was too slow: its clients stalled in the final reads") from None
                self.manifest["finished"] = True
            except BaseException as error:
                injector.abort()
                injector.join(FAULT_END_TIMEOUT_S)
                self._heal_after_error(error)
                raise
            finally:
                self.watch.stop()
                workload.close()
                self.gaps = testbed.telemetry.gaps()
                self.manifest |= self._final_metadata()
            if (injector.lasting or self.plan.network) and not self.rig.place.creates_boards:
                stop_recording()
                testbed.heal()  # what lasted for the run must not outlast it

    def _begin_campaign(self) -> int:
        """Notes the campaign's time zero, and returns it. A long run in real time also says when it will end."""
        start_ns: int = self.testbed.now_ns()
        self.manifest["began_ns"] = start_ns
        self.manifest["time_origin"] = "stored times count from before flashing; subtract began_ns for printed ones"
        if self.plan.rung in ("virtual", "bench"):
            now, duration_s = datetime.now().astimezone(), self.plan.duration_s
            self.manifest[BEGAN_AT_KEY] = now.isoformat(timespec="milliseconds")
            if duration_s >= MIN_ANNOUNCED_S and self.plan.under_test is None:
                end = now + timedelta(seconds=duration_s)
                end_text = f"{end:%H:%M}" if end.date() == now.date() else f"{end:%H:%M on %A}"
                self.progress(f"the campaign takes {format_duration(duration_s)}, and ends at about {end_text}", 1, 1)
        return start_ns

    # Mishaps.

    def _start_watch(self) -> None:
        if self.plan.under_test is not None:  # such firmware may sleep, and has no port that must stay
            return
        measured_s = self.manifest.get("boot_s", 0.0)
        boot_limits_s = {board: self.rig.boots_within_s(board, measured_s) for board in self.testbed.names}
        self.watch.boot_limits_s = self.manifest[BOOT_LIMITS_KEY] = boot_limits_s
        self.watch.on_stall = self._campaign_clock.set_back  # so that the campaign gets all its time
        self.watch.on_absence_change = self._keep_to_survivors
        self.watch.start(self.plan.duration_s, single_board_config(self.plan.timing).metrics_period_ms / 1e3)

    def _keep_to_survivors(self) -> None:
        """Stops asking boards that are absent. Once the campaign is over, it also gives up those that faults took."""
        absent_boards, names = self.watch.absent_boards, self.testbed.names
        self.testbed.lost_boards = absent_boards
        if self.watch.accepts_returns:
            self._workload.restrict_to_boards([name for name in names if name not in absent_boards] or names)
            return
        lasting_faults = (replace(active.fault, boards=active.boards) for active, _confirm in self._injector.lasting)
        survivors = self._survivors = find_survivors(self.plan, lasting_faults, absent_boards)
        # A voter that has lost its journal is admitted again only by a quorum of the others.
        learners = self._roles.waiting_voters() if absent_boards else ()
        self.manifest[LOST_BOARDS_KEY] = self._lost_boards[:] = [name for name in names if name not in survivors]
        self.manifest[NO_QUORUM_KEY] = not has_quorum(self.plan, {*survivors} - {*learners})
        self._workload.restrict_to_boards(survivors or names)

    def _wait_while(self, condition: Callable[[], object]) -> None:
        """Keeps the live judging and the errors of other threads in view meanwhile."""
        while condition():
            self._tick()
            self.testbed.clock.sleep(POLL_INTERVAL_S)

    def _tick(self) -> None:
        self._raise_background_error()
        if "healed_ns" not in self.manifest:
            self.on_tick(self)

    def _outlast_mishaps(self, phase: Callable[[], object]) -> None:
        """Runs a closing phase while all is calm. If a mishap disturbs it, the boards get their whole time again."""
        for attempt in range(1, MAX_PHASE_ATTEMPTS + 1):
            self.watch.look()
            if obstacle := self.watch.obstacle:
                self.progress(f"waiting, since {obstacle}", 1, 1)
            self._wait_while(lambda: not self.watch.is_calm)
            started_ns, error = self.testbed.now_ns(), None
            try:
                phase()
            except (RigError, queue.Empty) as raised:  # the latter: clients that a stall has held up
                error = raised
            self.watch.survey_lab()
            if self.watch.calm_since_ns() <= started_ns or attempt == MAX_PHASE_ATTEMPTS:
                if error is not None:
                    raise error
                return

    def _add_boot_pauses(self) -> None:
        """If switches or boots are slow, adds a pause to the plan after each fault that restarts boards."""
        if "boot_s" not in self.manifest:
            return
        boot_s = self.manifest["boot_s"]
        paused_plan = with_boot_pauses(self.plan, boot_s, self.manifest.get("switch_times", {}))
        if paused_plan is not self.plan:
            extra_s = self.manifest["paused_s"] = round(paused_plan.duration_s - self.plan.duration_s, 3)
            self.progress(f"{extra_s:g} s of pauses for switches, and for boots of {boot_s:g} s", 1, 1)
            self.plan = paused_plan
            self.record.write_plan(paused_plan.to_document())

    def _finish_record(self, *, finished: bool, reason: str | None = None) -> None:
        """Writes the final manifest, which completes the record."""
        if not finished:
            self.manifest["finished"] = False
            self.manifest["reason"] = reason
        self.record.finish(self.manifest, self.gaps)

    def _run_final_reads(self, workload: Workload) -> None:
        """Makes the final reads. With eventual consistency it reads from every board, until they agree."""
        clock, checks = self.testbed.clock, self.plan.checks
        timeout_s = float(checks["progress_within_s"])
        model = MODELS[workload.plan.model] if workload.plan.model else None
        if model is None or model.check is None or not model.converges:
            workload.run_final_reads(timeout_s=timeout_s)
            return
        deadline_ns = clock.now_ns() + int(float(checks["converge_within_s"]) * 1e9)
        while True:
            is_last = clock.now_ns() >= deadline_ns  # checked first, so that the last reads begin after the deadline
            workload.run_final_reads(timeout_s=timeout_s, from_each_board=True)
            operations = doubt_lost_answers(workload.operations, self._cluster.lost_boards)
            if is_last or not any(problem.may_resolve for problem in model.check(operations)):
                return
            clock.sleep(FINAL_READ_INTERVAL_S)

    def _examine_boards(self, workload: Workload) -> None:
        self.progress(EXAMINING, 0, 1)
        record = self.manifest[EXAMINATION_KEY] = {**self.manifest[EXAMINATION_KEY], "from_ns": self.testbed.now_ns()}
        if self.plan.program is not None and self.plan.program.speaks == MAELSTROM:
            record["load_facts"] = self.testbed.last_facts()  # its count of messages is a figure of the load
        self.record.write_manifest(self.manifest)
        examination = ClosingExamination(
            self.plan, self._cluster, workload, self._roles, self.watch, self.testbed.clock
        )
        if examination.examine_data_model() and MODELS[workload.plan.model or "register"].converges:
            workload.final_read_purpose = CLOSING
            self._run_final_reads(workload)
        examination.examine_protocols(self._models, self._has_converged)
        self._outlast_mishaps(self._wait_for_missing_events)
        self.manifest[EXAMINATION_KEY] = record | examination.to_json()
        self.progress(EXAMINING, 1, 1)

    def _create_workload(self) -> Workload:
        program = self.plan.program
        workload_class = (
            Workload if program is None else JsonWorkload if program.speaks == MAELSTROM else ChunkedReplyWorkload
        )
        return workload_class(
            WorkloadPlan.from_json(self.plan.workload),
            self.rig.bed,
            cluster_id_for_seed(self.plan.seed),
            self.testbed.names,
            self.plan.seed,
            clock=self.testbed.clock,
            now_ns=self.testbed.now_ns,
            protocols=self.plan.protocols,
            first_client=max(schema.FIRST_CLIENT, len(self.plan.boards) + 1),
            names_by_number={board.board: board.name for board in self.plan.boards},
            on_invoke=self.record.append_operation_invoke,
            on_complete=self._on_operation_complete,
        )

    def _on_operation_complete(self, operation: Operation) -> None:
        is_progress = not operation.purpose and (
            not self._awaited_writes or operation.operation in self._awaited_writes
        )
        self._ok_count += operation.outcome is Outcome.OK and is_progress
        if operation.outcome is Outcome.OK and operation.operation in GOSSIP_OPERATIONS:
            self._last_gossip_writes[operation.board] = operation
        self.record.append_operation_complete(operation)

    # The phases of a run.

    def _wait_for_campaign_duration(self, start_ns: int) -> None:
        """Waits for the campaign's duration, and reports progress."""
        duration_s = self.plan.duration_s
        may_forget = is_long_plan(self.plan) and not self.plan.workload.get("model")  # whose final reads need them all
        while (elapsed_s := self._measure_elapsed_s(start_ns)) < duration_s:
            self.progress(f"campaign {self.plan.campaign}", int(elapsed_s * 10), int(duration_s * 10))
            self._tick()
            if may_forget:
                self._models.consume(self._workload.take_ended_operations())
            self.testbed.clock.sleep(min(TICK_S, duration_s - elapsed_s))
        self.progress(f"campaign {self.plan.campaign}", int(duration_s * 10), int(duration_s * 10))

    def _measure_elapsed_s(self, start_ns: int) -> float:
        """By the campaign's clock. Before it counts as over, the watch may set that back for a stall."""
        if self.testbed.now_ns() - start_ns - self._campaign_clock.paused_ns >= self.plan.duration_s * 1e9:
            self.watch.look()
        return (self.testbed.now_ns() - start_ns - self._campaign_clock.paused_ns) / 1e9

    def _raise_background_error(self) -> None:
        """Raises an error that another thread has met, if the run cannot go on after it."""
        self.record.confirm()
        if self.watch.error is not None:
            raise self.watch.error

    def _end_faults(self, injector: FaultInjector) -> None:
        self.progress("healing", 0, 1)
        self._wait_for_last_faults(injector)
        # A board is back once it has booted and joined, and the deadlines begin only then.
        self.watch.look()
        self._wait_while(lambda: self.watch.is_any_boot_awaited() or injector.list_joining_boards())
        self._wait_while(lambda: not self.watch.is_calm)
        if injector.errors:
            raise injector.errors[0]
        if self.rig.place.is_wired:
            self.manifest["waited_s"] = round(injector.campaign_clock.paused_ns / 1e9, 1)
        if not (injector.lasting or self.plan.network):  # it would undo those too
            self._outlast_mishaps(self.testbed.heal)
        self.watch.accepts_returns = False
        if injector.lasting or self.watch.absent_boards:
            self._keep_to_survivors()
        self.manifest["healed_ns"] = self.testbed.now_ns()
        self.progress("healing", 1, 1)

    def _wait_for_last_faults(self, injector: FaultInjector) -> None:
        """Gives the faults time to end, and their boards time to boot. That time begins again after a stall."""
        from_ns = self.testbed.now_ns()
        limit_ns = (FAULT_END_TIMEOUT_S + max(self.watch.boot_limits_s.values(), default=0.0)) * 1e9
        while not injector.join(TICK_S):
            self._tick()
            if self.testbed.now_ns() - max(from_ns, self.watch.last_stall_ns()) > limit_ns:
                injector.abort()
                injector.join(FAULT_END_TIMEOUT_S)
                return

    def _heal_after_error(self, error: BaseException) -> None:
        """Heals the rig after an error. If healing fails too, the message names both failures."""
        if isinstance(error, HealError):
            return
        try:
            self.testbed.heal()
        except RigError as heal_error:
            if isinstance(heal_error, HealError):
                self.manifest["unhealed"] = str(heal_error)
            if isinstance(error, RigError) and str(heal_error) != str(error):
                raise RigError(join_with_cleanup_error(error, heal_error), definite=False) from error

    def _wait_for_progress(self) -> None:
        """Waits for progress after the last heal, for up to `progress_within_s`, then lets the load run on."""
        timeout_s = float(self.plan.checks["progress_within_s"])
        cluster_state = self.testbed.cluster_state
        self.progress("waiting for progress", 0, 1)
        if filter_protocols(lambda row: row.acts_as == "vote", self.plan.protocols):
            height = cluster_state.decided_height
            cluster_state.wait_until(lambda: cluster_state.decided_height > height, timeout_s)
        elif WorkloadPlan.from_json(self.plan.workload).has_load:
            initial_ok_count, deadline_ns = self._ok_count, self.testbed.now_ns() + int(timeout_s * 1e9)
            while self._ok_count == initial_ok_count and self.testbed.now_ns() < deadline_ns:
                self.testbed.clock.sleep(POLL_INTERVAL_S)
        has_trickle = self.plan.workload.get("full_s") and not filter_protocols(
            lambda row: row.slow, self.plan.protocols
        )
        self.testbed.clock.sleep(POST_HEAL_TRICKLE_S if has_trickle else POST_HEAL_LOAD_S)
        self.progress("waiting for progress", 1, 1)

    def _collect_final_events(self) -> None:
        """Waits until all boards have caught up and converged, and no missing event can still arrive."""
        testbed, cluster_state = self.testbed, self.testbed.cluster_state
        timeout_s = float(self.plan.checks["converge_within_s"])
        self.progress("collecting", 0, 3)
        cluster_state.wait_for_height(self._survivors, cluster_state.decided_height, timeout_s)
        self.progress("collecting", 1, 3)
        period_ms = int(self.plan.timing.get("digest_period_ms", DIGEST_PERIOD_MS))
        self._has_converged = cluster_state.wait_for_equal_digests(
            self._survivors,
            timeout_s + period_ms / 1e3,
            period_ms=period_ms,
            writes=[write for board, write in self._last_gossip_writes.items() if board in self._survivors],
        )
        # A board that was wrongly declared dead is cleared by its next probe.
        period_count = probe_periods(len(testbed.names) + 1, bool(self.plan.timing.get("random_order")))
        probe_rounds_s = period_count * int(self.plan.timing.get("probe_period_ms", PROBE_PERIOD_MS)) / 1000
        lost_numbers = {self._cluster.numbers[board] for board in self._cluster.lost_boards}
        cluster_state.wait_for_all_alive(self._survivors, max(timeout_s, probe_rounds_s), lost_numbers)
        # Some protocols report board-local state after each boot; wait for those reports.
        if filter_protocols(lambda row: row.holds, self.plan.protocols):
            cluster_state.wait_for_account_reports(self._survivors, timeout_s)
        self._wait_for_equal_custom_digests(timeout_s)
        self.progress("collecting", 2, 3)
        self._wait_for_missing_events()
        self.progress("collecting", 3, 3)

    def _wait_for_missing_events(self) -> None:
        testbed = self.testbed
        testbed.clock.sleep(POLL_INTERVAL_S)  # the events of the last operation are still on their way
        deadline_ns = testbed.now_ns() + int(COLLECT_TIMEOUT_S * 1e9)
        while not testbed.telemetry.is_complete() and testbed.now_ns() < deadline_ns:
            testbed.clock.sleep(POLL_INTERVAL_S)
        testbed.check_standing()

    def _wait_for_equal_custom_digests(self, timeout_s: float) -> None:
        """Waits for equal digests in protocols that promise to converge, and records the digests."""
        testbed, deadline_ns = self.testbed, self.testbed.now_ns() + int(timeout_s * 1e9)
        converging_protocols = filter_protocols(lambda row: row.same, self.plan.protocols)
        digests = self._read_survivors_digests()
        while (
            any(len({*digests.get(name, {}).values()}) > 1 for name in converging_protocols)
            and testbed.now_ns() < deadline_ns
        ):
            testbed.clock.sleep(POLL_INTERVAL_S)
            digests = self._read_survivors_digests()
        if digests:
            self.manifest["digests"] = {
                name: {"same": name in converging_protocols, "boards": board_digests}
                for name, board_digests in digests.items()
            }

    def _read_survivors_digests(self) -> dict[str, dict[str, str]]:
        lost_boards = set(self._cluster.lost_boards)
        return {
            name: {board: digest for board, digest in digests.items() if board not in lost_boards}
            for name, digests in self.testbed.custom_protocol_digests().items()
        }

    # The manifest.

    def _initial_metadata(self) -> dict[str, Any]:
        """The boards' versions and firmware files, and the testbed's own entries."""
        boards = []
        for board in self.plan.boards:
            boot_event = self.testbed.cluster_state.last_boot_event(board.name)
            assert boot_event is not None, "the testbed is up, so every board has booted"
            identity = {"name": board.name, "board": board.board, "weight": board.weight, "mesh": board.mesh}
            reported_versions = {name: boot_event.fields[name] for name in ("implementation", "version", "firmware")}
            boards.append({**identity, **reported_versions, "files": self.testbed.described[board.name]})
        return {"boards": boards, **self.testbed.facts()}

    def _final_metadata(self) -> dict[str, Any]:
        metadata = {"ended_ns": self.testbed.now_ns(), "crashes": self._crashes_to_json(), "surroundings": []}
        facts = self.watch.add_to_facts(self.testbed.last_facts())
        return {**metadata, **facts, **self.testbed.telemetry.malformed_summary()}

    def _crashes_to_json(self) -> list[dict[str, Any]]:
        return [asdict(crash) for crash in self.testbed.crashes]
