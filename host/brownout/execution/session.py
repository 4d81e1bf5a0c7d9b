"""Carries out a run of replicas: boards that serve Brownout's clients, and report their state as events.

base_session.py has the order of a run. This adds the clients, the watch for mishaps, the waits of ending/, and the
closing examination.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from functools import cached_property
from itertools import islice
from typing import Any

from brownout_node.core import schema

from ..config.campaign.further_round import FurtherHeal
from ..config.campaign.planner import Plan
from ..config.campaign.record_size import is_long_plan
from ..config.campaign.workload import WorkloadPlan
from ..config.faults.planned import PlannedFault
from ..config.rig.file import Rig
from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Circumstances
from ..consistency.workloads import MODELS
from ..consistency.workloads.groups import group_operations, list_own_operations
from ..contracts import Progress
from ..errors import RigError
from ..hardware.flashing.memory_limits import MEMORY_LIMITS_KEY, find_shared_limits, list_unmet_needs
from ..hardware.transport.telemetry import MAX_EVENTS_IN_MEMORY
from ..history.absences import BOOT_LIMITS_KEY
from ..history.examination import split_off_examination
from ..history.held_versions import find_height_fields
from ..history.manifest_rules import RunPhase
from ..history.reopening import iter_operations
from ..history.types import (
    CLOSING,
    CONVERGING_KEY,
    DIGEST_CHANGES_KEY,
    EXAMINATION_KEY,
    FaultRecord,
    FaultStage,
    History,
    Operation,
)
from ..protocols.check_file import CHECK, read_check_file
from ..protocols.registry import (
    custom_protocols,
    filter_protocols,
    protocols_reporting_digests,
    single_board_config,
)
from ..subject_table import SubjectPart
from .base_session import WearingBoards
from .clients import Workload
from .ending.answer_log import AnswerLog
from .ending.growth import BoardSizes, WeighableBoards, watch_growth
from .ending.journal_room import JournalRoom
from .ending.waits import ClosingWaits, find_agreement_limit_s, has_log, read_digest_period_ms
from .examination import BoardRoles, ClosingExamination, describe_cluster, describe_deletion_test, is_examination_due
from .faults.injector import FaultInjector
from .load.wire import WireFormat
from .quiet.agreement import Agreement, ReportedAgreement
from .quiet.further_round import run_further_round
from .quiet.heals import HealWatch
from .quiet.service_watch import ServiceWatch
from .replica_testbed import ReplicaTestbed
from .resumption import Resumption
from .ruled_session import RuledSession
from .run_record import RunRecord, RunRecorder
from .script.client_script import ClientScriptInjector
from .steps.clients import LedWorkload
from .steps.injector import StepInjector
from .survivors import LOST_BOARDS_KEY, NO_QUORUM_KEY, doubt_lost_answers, find_survivors, has_quorum

RECALL_BATCH_SIZE = 1000
EXAMINING = "final reads"  # the phase that `progress` is told of
FURTHER_ROUND = "further round"
LAST_FAULT_PART_S = 5.0
FURTHER_LOAD_LENGTHS = 6  # a heal of that round and the end of the run take about so many times as long as its fault
FINAL_READ_INTERVAL_S = 0.5  # the pause between two rounds of final reads


def cluster_id_for_seed(seed: int) -> int:
    """The cluster number of a run. It is in every message, so that boards can reject those of another run."""
    return seed % 0x7FFFFFFF + 1


def _promises_to_keep_updates(plan: Plan) -> bool:
    """The events of `holds` name no protocol, so one protocol that forgets exempts all."""
    reporting = filter_protocols(lambda row: row.source and "holds" in row.source, plan.protocols)
    return bool(reporting) and not filter_protocols(lambda row: row.forgets, reporting)


class ClientsPart(SubjectPart):
    """What a RunSession asks of a subject."""

    file = "run"

    def choose_wire_format(self) -> type[WireFormat]:
        """How its clients' requests and replies look."""
        return WireFormat

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        """Those of a plan's protocols whose boards report each change of their digest."""
        return protocols_reporting_digests(protocols)


class RunSession(RuledSession):
    testbed: ReplicaTestbed
    workload: Workload
    _journal_room: JournalRoom  # once the boards are up

    def __init__(
        self,
        plan: Plan,
        rig: Rig,
        record: RunRecord | RunRecorder,
        testbed: ReplicaTestbed,
        progress: Progress = lambda *_arguments: None,
    ) -> None:
        super().__init__(plan, rig, record, testbed, progress)
        self._lost_boards: list[str] = []  # filled in place, since the models hold the cluster too
        self._cluster = replace(describe_cluster(plan), lost_boards=self._lost_boards)
        self._roles = BoardRoles(self._cluster)
        # They tell the closing examination which keys there are.
        self._models = ProtocolModels(self._cluster, Circumstances(), lambda _problem: None)
        self._has_converged = False  # by the boards' own digests
        self._survivors = tuple(board.name for board in plan.boards)  # the boards that no fault has taken for good
        self._heal_watch: HealWatch | None = None
        self._service_watch: ServiceWatch  # comes with that
        self.answers = AnswerLog()
        self._first_sizes: dict[str, BoardSizes] = {}  # before the campaign; only if the run is to watch for leaks
        self.prepare_closing()

    def prepare_closing(self) -> None:
        """Decides from the plan how the run will end. A session that writes its plan as it goes calls it again."""
        plan = self.plan
        is_due = plan.subject.has_clients and is_examination_due(plan, self._cluster)
        self.manifest[EXAMINATION_KEY] = {"cluster": asdict(self._cluster), "is_due": is_due}
        self.manifest[EXAMINATION_KEY] |= describe_deletion_test(plan, self._cluster)
        self._declare_own_operations()
        self.answers.expect(plan, has_examination=bool(is_due))

    def _declare_own_operations(self) -> None:
        """Stores what a user's operations say about themselves, since a stored run is judged without their code."""
        plan, load = self.plan, self.plan.workload
        used_names = {entry["operation"] for entry in load.get("operations", ())}.union(load.get("mix", ()))
        operations = list_own_operations(load.get("model"), plan.protocols, used_names)
        if watched_names := [operation.name for operation in operations if not operation.may_stay_busy]:
            self.manifest["watched_operations"] = watched_names
        if groups := group_operations(operations):
            self.manifest["operation_groups"] = groups

    def initial_manifest(self) -> dict[str, Any]:
        digest_protocols = ClientsPart.of(self.plan.subject).list_digest_protocols(self.plan.protocols)
        converging = list(filter_protocols(lambda row: row.same, digest_protocols))
        return {
            **super().initial_manifest(),
            **({DIGEST_CHANGES_KEY: list(digest_protocols)} if digest_protocols else {}),
            **({CONVERGING_KEY: converging} if converging else {}),
            **({"runs_as_written": True} if self.plan.workload.get("operations") else {}),
            **({"keeps_updates": True} if _promises_to_keep_updates(self.plan) else {}),
            **({"has_short_vote": True} if has_log(self.plan) else {}),
        }

    def on_boards_up(self) -> None:
        if self.resumption is not None:
            self._adopt_lowered_limits(self.manifest)
        self.testbed.telemetry.subscribe(self._roles.on_events)
        self._roles.on_events(self.testbed.telemetry.events())
        self._journal_room = JournalRoom(self.plan, self.testbed)
        if self._should_watch_growth and isinstance(self.testbed, WeighableBoards):
            self._first_sizes = self.testbed.weigh_boards()

    @property
    def _should_watch_growth(self) -> bool:
        """A search or a shrink has cut a brief run too short to show any."""
        plan = self.plan
        has_own_protocol = plan.program is None and bool(custom_protocols(plan.protocols))
        is_whole = not (plan.workload.get("is_brief") or plan.steps)
        return has_own_protocol and is_whole and "allow_degradation" not in plan.checks

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        super().wait_for_campaign_duration(start_ns)
        self._start_and_end.end()

    @cached_property
    def _may_forget_operations(self) -> bool:
        return is_long_plan(self.plan) and not self.plan.workload.get("model")  # whose final reads need them all

    def on_campaign_tick(self) -> None:
        super().on_campaign_tick()
        if self._may_forget_operations:
            self._models.consume(self.workload.take_ended_operations())

    def start_watch(self) -> None:
        # Simulated boards are not measured: they take the time that their settings give them.
        simulated_ms = self.manifest.get("sim", {}).get("boot_ms", 0.0)
        measured_s = self.manifest.get("boot_s", simulated_ms / 1e3)
        boot_limits_s = {board: self.rig.boots_within_s(board, measured_s) for board in self.testbed.names}
        self.watch.boot_limits_s = self.manifest[BOOT_LIMITS_KEY] = boot_limits_s
        self.watch.on_stall = self._campaign_clock.set_back  # so that the campaign gets all its time
        self.workload.loop.is_rig_away = lambda: self.watch.is_gateway_away  # it needs its time to recover
        self.watch.on_absence_change = self.keep_to_survivors
        self.watch.note_missing_boards(self.testbed.lost_boards)
        self.watch.start(self.plan.duration_s, single_board_config(self.plan.timing).metrics_period_ms / 1e3)

    def keep_to_survivors(self) -> None:
        """Stops asking boards that are absent. Once the campaign is over, it also gives up those that faults took."""
        absent_boards, names = self.watch.absent_boards, self.testbed.names
        self.testbed.lost_boards = absent_boards
        if self.watch.accepts_returns:
            self.workload.restrict_to_boards([name for name in names if name not in absent_boards] or names)
            return
        survivors = self._survivors = find_survivors(self.plan, self.injector.list_lasting_faults(), absent_boards)
        # A voter that has lost its journal is admitted again only by a quorum of the others.
        learners = self._roles.waiting_voters() if absent_boards else ()
        self.manifest[LOST_BOARDS_KEY] = self._lost_boards[:] = [name for name in names if name not in survivors]
        self.manifest[NO_QUORUM_KEY] = not has_quorum(self.plan, {*survivors} - {*learners})
        self.workload.restrict_to_boards(survivors or names)

    def _list_survivors(self) -> Sequence[str]:
        """The boards that are not gone for good so far."""
        lasting_faults, absent_boards = self.injector.list_lasting_faults(), self.watch.absent_boards
        has_all = not (lasting_faults or absent_boards)
        return self.testbed.names if has_all else find_survivors(self.plan, lasting_faults, absent_boards)

    def run_final_reads(self, workload: Workload) -> None:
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

    def examine_boards(self, workload: Workload) -> None:
        self._make_closing_examination(workload)
        if self._first_sizes and isinstance(self.testbed, WeighableBoards):
            self._watch_for_leak(self.testbed)

    def _watch_for_leak(self, boards: WeighableBoards) -> None:
        """The watch is a part of the closing examination, so that its time is in none of the run's metrics."""
        from_ns = self.testbed.now_ns()
        if leak := watch_growth(boards, self._first_sizes):
            self.manifest["leak"] = leak
        if self.testbed.now_ns() > from_ns:
            self.manifest[EXAMINATION_KEY].setdefault("from_ns", from_ns)
            self._waits.wait_for_missing_events()

    def _make_closing_examination(self, workload: Workload) -> None:
        if not self.manifest[EXAMINATION_KEY]["is_due"] or self.manifest.get(NO_QUORUM_KEY):
            return
        self.progress(EXAMINING, 0, 1)
        record = self.manifest[EXAMINATION_KEY] = {"from_ns": self.testbed.now_ns(), **self.manifest[EXAMINATION_KEY]}
        if self.plan.subject.counts_messages_of_load:
            record["load_facts"] = self.testbed.last_facts()
        self.record.begin_examination(self.manifest)
        examination = ClosingExamination(
            self.plan, self._cluster, workload, self._roles, self.watch, self.testbed.clock
        )
        if examination.examine_data_model() and MODELS[workload.plan.model or "register"].converges:
            workload.final_read_purpose = CLOSING
            self.run_final_reads(workload)
        examination.examine_protocols(self._models, self._has_converged)
        self.outlast_mishaps(self._waits.wait_for_missing_events)
        self.manifest[EXAMINATION_KEY] = record | examination.to_json()
        self.progress(EXAMINING, 1, 1)

    def create_workload(self) -> Workload:
        workload_class = LedWorkload if self.plan.steps else Workload
        self.survey.gate = self.record.create_gate(self.testbed)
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
            wire_format=ClientsPart.of(self.plan.subject).choose_wire_format(),
            gate=self.survey.gate,
        )

    def recall_load(self, resumption: Resumption) -> None:
        operations = (operation for _index, operation in iter_operations(resumption.folder))
        while batch := list(islice(operations, RECALL_BATCH_SIZE)):
            self.workload.recall(batch)
            if self._may_forget_operations:
                self._models.consume(self.workload.take_ended_operations())
        self.workload.continue_at(self.first_s, has_load=not self.only_examines)

    @property
    def has_slow_steps(self) -> bool:
        """Whether a step may come later than planned. In simulated time, each comes at its very instant."""
        return self.plan.rung in ("virtual", "bench")

    @property
    def runs_step_by_step(self) -> bool:
        needs_order = bool(self.plan.waits or self.plan.steps or self.plan.workload.get("loads"))
        has_script = bool(self.plan.workload.get("operations") and self.plan.faults)
        return needs_order or (has_script and self.has_slow_steps)

    def create_injector(self, workload: Workload, start_ns: int) -> FaultInjector:
        if isinstance(workload, LedWorkload):
            return self.create_step_injector(workload, start_ns)
        if not self.runs_step_by_step:
            return self._prepare_measuring(super().create_injector(workload, start_ns), workload)
        plan, record_fault = self.plan, self.record.append_fault
        injector = ClientScriptInjector(
            self.testbed, plan.faults, record_fault, start_ns, workload, plan.waits, plan.duration_s
        )
        self.manifest["script"] = injector.script_record
        return self._prepare_measuring(injector, workload)

    def _prepare_measuring(self, injector: FaultInjector, workload: Workload) -> FaultInjector:
        """Lets clients ask around the faults, and fall silent for the quiet heals."""
        injector.stage_listeners += workload.around_faults.on_fault_record, workload.unserved.on_fault_record
        if workload.plan.onset_per_s:
            injector.on_fault_coming = workload.around_faults.on_fault_coming
        coming_faults = {fault.id for fault in self.plan.faults}

        def note_heal(fault: PlannedFault, record: FaultRecord) -> None:
            if record.stage is FaultStage.HEALED:
                coming_faults.discard(fault.id)
                if not coming_faults:
                    workload.note_last_heal()

        injector.stage_listeners.append(note_heal)
        if self.plan.random_faults and self.has_slow_steps:
            injector.patient_faults = frozenset(self.plan.random_faults)
        quiet_heals = self.plan.quiet_heals
        if (quiet_heals or self.plan.further_round) and not self.runs_step_by_step:
            limit_s, missed_heals = find_agreement_limit_s(self.plan), self.manifest.setdefault("missed_heals", [])
            self._heal_watch = HealWatch(
                workload.loop, injector, self.watch_agreement(), limit_s, self._list_survivors, missed_heals
            )
            for heal in quiet_heals:
                self._heal_watch.expect(heal, is_quiet=True)
            self._service_watch = ServiceWatch(workload.loop, injector, self.plan.checks["progress_within_s"])
        return injector

    def run_further_round(self, injector: FaultInjector) -> None:
        heal_watch, begun_ids = self._heal_watch, self.resumption.faults if self.resumption else ()
        heals = [heal for heal in self.plan.further_round if heal.faults[0].id not in begun_ids]
        if not heals or heal_watch is None or injector.stop.is_set() or self.record.phase >= RunPhase.HEALED:
            return
        if injector.errors:
            return  # equipment that has failed is healed first, and left alone
        # Where the boards show no state, no heal was quiet, and nothing would show when they have caught up.
        if not heal_watch.agreement.can_watch() or heal_watch.missed_heals or len(self._list_survivors()) < 2:
            return

        # The schedule gets its whole aftermath first, so that the round changes none of its metrics.
        if injector.lasting:
            self._close_roster()
        if not self.outlast_mishaps(self._waits.wait_for_any_progress):
            return
        self.manifest.setdefault("further_from_ns", self.testbed.now_ns())
        self.record.write_manifest(self.manifest)
        self.outlast_mishaps(self._waits.wait_for_each_operation)
        if self.workload.unserved.dead_names or not self.outlast_mishaps(self._waits.wait_for_busy_boards):
            return

        def wait_for_boards(fault_end_s: float) -> None:
            # The next wait allows only for the end of a fault, so the most of a long one has to pass before it.
            clock = injector.campaign_clock
            self._wait_while(lambda: clock.elapsed_s() < fault_end_s - LAST_FAULT_PART_S and not injector.join(0))
            self._wait_for_boards(injector)
            self._service_watch.wait_for_service(self._wait_while)

        needed_heals = self._iter_needed(heals, begun_ids)
        run_further_round(self._iter_affordable(needed_heals), injector, heal_watch, wait_for_boards)
        self.progress(FURTHER_ROUND, len(heals), len(heals))

    def _iter_needed(self, short_heals: Sequence[FurtherHeal], begun_ids: Container[str]) -> Iterator[FurtherHeal]:
        """Only when the short heals are over is it known which downtimes need a fault of the full length."""
        for index, heal in enumerate(short_heals):
            self.progress(FURTHER_ROUND, index, len(short_heals))
            yield heal
        for heal in self.plan.full_length_heals:
            if heal.faults[0].id not in begun_ids and self._service_watch.is_downtime_open(heal.faults[0]):
                yield heal

    def _iter_affordable(self, heals: Iterable[FurtherHeal]) -> Iterator[FurtherHeal]:
        """The campaign has not asked for these faults, so a budget of power cuts leaves one out, and refuses no run.

        Nor has it asked for their load, so the round ends before that can fill a journal.
        """
        for heal in heals:
            if not self._waits.has_journal_room_for(FURTHER_LOAD_LENGTHS * max(1.0, heal.faults[0].for_s)):
                return
            testbed = self.testbed
            if self.rig.safety is None or not isinstance(testbed, WearingBoards) or testbed.can_afford(heal.faults):
                yield heal

    def watch_agreement(self) -> Agreement:
        return self._reported_agreement

    @cached_property
    def _reported_agreement(self) -> ReportedAgreement:
        return self.watch_reports()

    def watch_reports(self) -> ReportedAgreement:
        board_ids = {board.name: board.board for board in self.plan.boards}
        height_fields, converging = find_height_fields(vars(self.plan)), self.manifest.get(CONVERGING_KEY, ())
        period_ms = read_digest_period_ms(self.plan)
        agreement = ReportedAgreement(self.testbed.cluster_state, board_ids, height_fields, converging, period_ms)
        self.testbed.telemetry.subscribe(agreement.on_events, with_earlier=True)
        return agreement

    def create_step_injector(self, workload: LedWorkload, start_ns: int) -> StepInjector:
        cluster = cluster_id_for_seed(self.plan.seed)
        injector = StepInjector(self.testbed, self.plan, self.record.append_fault, start_ns, cluster, workload)
        injector.on_step = lambda index: self.progress("steps", index, len(self.plan.steps))
        self.manifest["steps"] = injector.steps_record
        return injector

    def _on_operation_complete(self, operation: Operation) -> None:
        self.answers.add(operation)
        self.record.append_operation_complete(operation)

    @property
    def _waits(self) -> ClosingWaits:
        """Made anew each time, since a session that writes its plan as it goes replaces plan and cluster."""
        return ClosingWaits(
            self.plan,
            self.testbed,
            self.workload,
            self._cluster,
            self.answers,
            self._journal_room,
            self.manifest,
            self.progress,
            list_survivors=lambda: self._survivors,
            get_agreement=lambda: self._reported_agreement,
            has_slow_steps=self.has_slow_steps,
        )

    def wait_for_progress(self) -> None:
        self._waits.wait_for_any_progress()
        self._waits.wait_for_each_operation()
        self._waits.wait_for_busy_boards()

    def collect_final_events(self) -> None:
        """Waits until all boards have caught up and converged, and no missing event can still arrive."""
        silent_from_ns = self.testbed.now_ns()
        self._has_converged = self._waits.wait_for_convergence(self._start_and_end.closing_calm_s)
        self._waits.wait_for_missing_events()
        self._let_boards_settle(silent_from_ns)
        self.progress("collecting", 3, 3)

    def _let_boards_settle(self, silent_from_ns: int) -> None:
        """If the user's check would fail the boards now, they get the whole of `converge_within_s` in quiet."""
        file = self.plan.checker
        contents = read_check_file(file, self.plan.sources[file]) if file else None
        if contents is None or CHECK not in contents.parts or contents.holds_at_once:
            return
        history = self._recall_history()
        self.is_in_own_check = True
        is_passing = history is not None and not self.fails_own_check(history)
        self.is_in_own_check = False
        if is_passing:
            return
        until_ns = max(self.testbed.now_ns(), silent_from_ns + round(self.plan.checks["converge_within_s"] * 1e9))
        if history is not None:
            self.manifest["settling_ns"] = [silent_from_ns, until_ns]
        self._waits.wait_until(until_ns)
        self._waits.wait_for_missing_events()

    def _recall_history(self) -> History | None:
        """The record as it would be if the run ended now. None if it is too long for this process to have all of it."""
        events = self.testbed.telemetry.events()
        if len(events) >= MAX_EVENTS_IN_MEMORY or self._may_forget_operations or self.resumption is not None:
            return None
        ending = {"ended_ns": self.testbed.now_ns(), "finished": True}
        manifest = self.manifest | self.survey.describe_so_far() | ending
        operations, faults = list(self.workload.operations), list(self.record.faults)
        history = History(operations, events, faults, self.survey.list_gaps(), manifest, self.plan.to_document())
        return split_off_examination(history)

    def describe_boards(self) -> dict[str, Any]:
        """The boards' versions and firmware files, and the testbed's own entries."""
        boards = []
        for board in self.plan.boards:
            boot_event = self.testbed.cluster_state.last_boot_event(board.name)
            assert boot_event is not None, "the testbed is up, so every board has booted"
            identity = {"name": board.name, "board": board.board, "weight": board.weight, "mesh": board.mesh}
            reported_versions = {name: boot_event.fields[name] for name in ("implementation", "version", "firmware")}
            boards.append({**identity, **reported_versions, "files": self.testbed.described[board.name]})
        facts = self.testbed.facts()
        self._adopt_lowered_limits(facts)
        return {"boards": boards, **facts}

    def _adopt_lowered_limits(self, facts: Mapping[str, Any]) -> None:
        """Judges the boards by the limits with which they were flashed, and warns if the campaign needs more."""
        shared_limits = find_shared_limits(facts.get(MEMORY_LIMITS_KEY, {}).values())
        if not shared_limits:
            return
        settings = {name: limit for name, limit in shared_limits.items() if name in self._cluster.settings}
        self._cluster = replace(self._cluster, settings={**self._cluster.settings, **settings})
        self._models = ProtocolModels(self._cluster, Circumstances(), lambda _problem: None)
        self.manifest[EXAMINATION_KEY]["cluster"]["settings"].update(settings)
        workload = self.plan.workload
        scripted_keys = {entry.get("key") for entry in workload.get("operations", ())}
        key_count = len(scripted_keys) or workload["keys"]
        client_count = workload["clients"] + workload.get("spare_clients", 0)
        if unmet_settings := list_unmet_needs(shared_limits, self.plan.timing, key_count=0, client_count=0):
            if not self.rig.is_forced:
                raise RigError(
                    f"the campaign needs more memory than the boards have: {'; '.join(unmet_settings)}; lower that, or"
                    " pass --force"
                )
            self.manifest["short_of_memory"] = sorted(facts[MEMORY_LIMITS_KEY])
        if needs := list_unmet_needs(shared_limits, self.plan.timing, key_count, client_count):
            self.progress(f"warning: the campaign needs more memory than the boards have: {'; '.join(needs)}", 1, 1)
