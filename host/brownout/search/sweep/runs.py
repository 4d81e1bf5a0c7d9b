"""Carries out the runs that a study still lacks, and stores each result as it arrives.

Simulated runs stay in memory and share all cores; one that is not valid is repeated into a folder. Runs on other rigs
take turns, and all keep their folders. Must not print.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from brownout_node.core import schema
from brownout_node.core.node import Node

from ... import checkers, runner
from ...checkers.analysis.holdings.state_part import StatePart
from ...checkers.analysis.run.first_violation import rank_violation
from ...checkers.analysis.run.run import Run
from ...checkers.asked_for import collect_demands, list_missing_tests
from ...checkers.expected_violations import CheckResults, find_expected_violations, list_surprises
from ...config.campaign.planner import Plan
from ...config.campaign.portability import require_portable_protocols
from ...config.rig.file import Rig
from ...errors import HealError, RigError, UsageError
from ...execution.session import EXAMINING
from ...history.documents import read_manifest
from ...history.finding_kinds import Remedy
from ...history.folder import MANIFEST
from ...history.gc_tuning import raise_gc_threshold
from ...history.study_folder import FAILED, RUNS, SLOWDOWN, ResultStore, RunRow
from ...history.types import History
from ...labs.run_part import RunPart
from ...labs.simulated.factories import BoardFactories
from ...labs.simulated.runs import simulate
from ...measuring.comparing.earlier_summaries import summarise_as_earlier
from ...measuring.comparing.run_summary import (
    LowerMedians,
    add_own_lower_medians,
    add_own_tails,
    list_distributions,
    list_lower_medians,
    list_tails,
    read_own_metrics,
    round_figure,
    summarise_run,
)
from ...measuring.degradation import costs
from ...measuring.metrics.figures import RunFigures
from ...measuring.metrics.kind_metrics import summarise_scheduled_downtimes
from ...measuring.metrics.run_database import RunDatabase
from ...measuring.metrics.traffic import MessageTally, measure_costs, measure_traffic
from ...output.report.fault_csv import list_fault_lines
from ...protocols.programs.journal_store import STORE_ADDRESS
from ...protocols.registry import single_board_config
from ...util.operating_system import count_usable_cores
from ...verdicts.degradation import check_degradation, is_degradation_checked
from ..dask_workers import DaskWorkers
from ..workers import start_workers
from .grid import Cell, Study, hash_files, list_firmware_files
from .read_files import FileChanges, watch_read_files

MAX_FAILURES_IN_A_ROW = 3  # then the rig is taken to be broken
# For the share of a study's time that each run takes.
AFTER_CAMPAIGN_S = 4.0
START_BOARD_S = 0.6
SIMULATED_STEP_S = 8e-6
INTERPRETER_SHARE = 0.005  # CPU seconds for a second of a MicroPython project; see `brownout benchmark own-firmware`
STEPS_PER_MESSAGE = 12
GC_OBJECTS_PER_BOARD = 2000  # between two collections; each of them visits the objects of all boards


class StudyRun(NamedTuple):
    cell: Cell
    seed: int

    @property
    def folder_name(self) -> str:
        return f"{self.cell.campaign.name}-{self.cell.fingerprint}-{self.seed}"


class Measurement(NamedTuple):
    """What Brownout itself measures of one run."""

    metrics: Mapping[str, Any] = {}
    distributions: Mapping[str, Any] = {}
    lower_medians: LowerMedians = {}
    faults: Sequence[Mapping[str, Any]] = ()
    earlier_summaries: Mapping[str, Any] = {}
    slow_tails: Mapping[str, float] = {}
    scheduled_downtimes: Mapping[str, Any] = {}


def list_missing_runs(study: Study, store: ResultStore) -> list[StudyRun]:
    """Seed by seed, each with the cells in a shuffled order, so that boards that drift favour no cell.

    First it forgets the results for which the check or the program has read a file that has changed since.
    """
    cells, changes = list({cell.fingerprint: cell for cell in study.cells}.values()), FileChanges()
    for cell in (cell for cell in cells if cell.campaign.checker or cell.campaign.program):
        for row in store.read_rows(cell.fingerprint, study.seeds):
            if changes.has_any_changed(row.read_files):
                store.remove_row(cell.fingerprint, row.seed)
    done_seeds = {
        cell.fingerprint: {row.seed for row in store.read_rows(cell.fingerprint, study.seeds) if row.verdict != FAILED}
        for cell in cells
    }
    return [
        StudyRun(cell, seed)
        for seed in study.seeds
        for cell in Random(seed).sample(cells, len(cells))
        if seed not in done_seeds[cell.fingerprint]
    ]


def require_rigs_ready(study: Study, runs: Sequence[StudyRun]) -> None:
    """Raises UsageError or RigError if a rig cannot do a cell, or if its wear budgets do not cover all these runs."""
    for cell, seed in {run.cell.fingerprint: run for run in runs}.values():
        if not cell.is_simulated:
            require_portable_protocols(cell.campaign)
        RunPart.of(cell.campaign.subject).validate_plan(
            cell.plan_run(seed), cell.rig, trust_switches=study.trust_switches
        )
    for name, rig in {run.cell.rig_name: run.cell.rig for run in runs if run.cell.rig.safety}.items():
        from ...labs.bench.budgets import require_study_budget

        require_study_budget((cell.plan_run(seed) for cell, seed in runs if cell.rig_name == name), rig)


def estimate_run_s(cell: Cell, jobs: int | None) -> float:
    """Roughly how much one run adds to the time of a study."""
    plan = cell.plan_run(0)
    duration_s, board_count = plan.duration_s + AFTER_CAMPAIGN_S, len(plan.boards)
    if not cell.is_simulated:
        return duration_s + board_count * START_BOARD_S
    board_share = INTERPRETER_SHARE if plan.under_test else _estimate_steps_per_s(plan) * SIMULATED_STEP_S
    return duration_s * board_count * board_share / (jobs or count_usable_cores())


def _estimate_steps_per_s(plan: Plan) -> float:
    workload = plan.workload
    operations_per_s = len(workload.get("operations", ())) / plan.duration_s or workload["operations_per_s"]
    peer_count = min(len(plan.boards), 5) if plan.sources and "vote" not in plan.protocols else len(plan.boards)
    votes_per_s = operations_per_s * peer_count if workload["mix"] else 0
    messages_per_s = 5 + 3 * plan.workload["rumours_per_s"] + votes_per_s
    return float(1000 / single_board_config(plan.timing).tick_ms + STEPS_PER_MESSAGE * messages_per_s)


def execute_runs(
    study: Study,
    runs: Sequence[StudyRun],
    store: ResultStore,
    jobs: int | None = None,
    dask_address: str | None = None,
    report_wait: Callable[[str], object] = lambda _line: None,
) -> Generator[tuple[str, RunRow]]:
    """Yields (its cell's fingerprint, the result) for each run, once it is stored. report_wait: told of outages."""
    results = _iter_results(study, runs, store.folder, jobs, dask_address, report_wait)
    with closing(results):
        for fingerprint, row in results:
            store.add_row(fingerprint, row)
            yield fingerprint, row


def _iter_results(
    study: Study,
    runs: Sequence[StudyRun],
    folder: Path,
    jobs: int | None,
    dask_address: str | None,
    report_wait: Callable[[str], object],
) -> Generator[tuple[str, RunRow]]:
    cells = {run.cell.fingerprint: run.cell for run in runs}
    for firmware, first_cell in {cell.firmware: cell for cell in cells.values() if cell.is_simulated}.items():
        first_cell.require_unchanged_files()
        tasks = (run for run in runs if run.cell.is_simulated and run.cell.firmware == firmware)
        job = partial(
            simulate_run, None if dask_address else folder, firmware, hash_files(list_firmware_files(firmware))
        )
        inputs = ((cell.campaign, cell.rig) for cell in cells.values() if cell.is_simulated)
        workers = DaskWorkers(job, dask_address, inputs) if dask_address else start_workers(job, jobs, firmware)
        with closing(workers):
            for fingerprint, row in workers.results(tasks, in_order=False):  # so an interrupt loses no finished run
                if dask_address and not row.is_expected:  # the folder belongs on this machine
                    row = record_run(StudyRun(cells[fingerprint], row.seed), folder)
                elif not cells[fingerprint].campaign.subject.runs_in_this_process:  # every run reads its files anew
                    cells[fingerprint].require_unchanged_files()
                yield fingerprint, row
    failure_count = 0
    for index, run in enumerate(run for run in runs if not run.cell.is_simulated):
        from ...labs.gateway_outage import retry_after_outage  # late, because simulated studies need no SSH

        attempt = partial(_run_into_folder, run, folder, force=study.force, trust_switches=study.trust_switches)
        row = _row_or_failure(
            run, partial(retry_after_outage, run.cell.rig, attempt, report_wait, waits_for_lock=index > 0)
        )
        run.cell.require_unchanged_files()
        yield run.cell.fingerprint, row
        failure_count = failure_count + 1 if row.verdict == FAILED else 0
        if failure_count == MAX_FAILURES_IN_A_ROW:
            raise RigError(f"{failure_count} runs in a row failed; the last: {row.found}")


class CountingNode(Node):
    """Lists the messages that it sends, and those that it gets from other boards. That costs less than a recording."""

    def __init__(self, tally: MessageTally, *arguments: Any) -> None:
        self._log_message, self._sent = tally.new_received.append, tally.new_sent
        super().__init__(*arguments)

    def receive(self, source: int, data: bytes, now_ms: int) -> None:
        if source != schema.HOST and data:  # an empty one only says that the link has come up
            self._log_message(data)
        Node.receive(self, source, data, now_ms)

    def take_ready(self) -> Any:
        ready = Node.take_ready(self)
        if ready is not None:
            self._sent += [data for to, data in ready[1] if to != STORE_ADDRESS]
        return ready


@cache
def _require_firmware_hash(firmware: Path | None, expected_hash: str) -> None:
    """Checks once in each process, since it imports the firmware only once."""
    if hash_files(list_firmware_files(firmware)) != expected_hash:
        raise UsageError("a worker has other firmware than this machine had when the study began")


@raise_gc_threshold()
def simulate_run(folder: Path | None, firmware: Path | None, firmware_hash: str, run: StudyRun) -> tuple[str, RunRow]:
    """Runs in a worker. folder: the study's, or None on another machine."""
    _require_firmware_hash(firmware, firmware_hash)
    with (
        raise_gc_threshold(GC_OBJECTS_PER_BOARD * run.cell.campaign.boards),
        watch_read_files(run.cell.campaign, folder) as read_files,
    ):
        try:
            history, tally = simulate_and_count(run.cell.plan_run(run.seed), run.cell.rig)
        except RigError as error:
            return run.cell.fingerprint, RunRow(run.seed, FAILED, found=str(error))
        index = Run(history)  # checks and figures share its timelines
        checks, figures = checkers.run_checks(history, index), RunFigures(index)
        if is_degradation_checked(index):
            checks.append(check_degradation(costs.measure_costs(index), figures.study_fault_rows, map(vars, checks)))
        is_counted = run.cell.campaign.under_test is None  # users' own firmware sends no messages of Brownout's
        traffic = measure_costs(index, tally.received, tally.sent_by_kind) if is_counted else None
        measurement = _measure_run(figures, traffic) if _has_figures(run.cell) else Measurement()
        verdict = str(checkers.overall_verdict(checks))
        row = _make_row(run, verdict, list(map(vars, checks)), measurement)
    found = row.found and RunPart.of(run.cell.campaign.subject).find_secrets().mask(row.found)
    row = replace(row, read_files=read_files, found=found)
    return run.cell.fingerprint, row if row.is_expected or folder is None else record_run(run, folder)


def _measure_run(figures: RunFigures, traffic: Mapping[str, Any] | None) -> Measurement:
    faults = list_fault_lines(figures.run, figures.study_fault_rows)
    metrics, distributions = summarise_run(figures, traffic), list_distributions(figures)
    earlier_summaries = {name: figure[:4] for name, figure in summarise_as_earlier(figures).items()}
    scheduled = summarise_scheduled_downtimes(figures.study_fault_rows, figures.main_downtime)
    return Measurement(
        metrics,
        distributions,
        list_lower_medians(figures),
        faults,
        earlier_summaries,
        list_tails(figures),
        {name: {"ms": round_figure(figure).value, **figure.marks} for name, figure in scheduled.items()},
    )


def _has_figures(cell: Cell) -> bool:
    return cell.campaign.subject.has_clients or StatePart.of(cell.campaign.subject).has_figures()


def simulate_and_count(plan: Plan, rig: Rig) -> tuple[History, MessageTally]:
    """Counts the messages until the closing examination."""
    tally, is_examining = MessageTally(board.name for board in plan.boards), False

    def count_messages(what: str = "", done: int = 0, total: int = 0) -> None:
        nonlocal is_examining
        if not is_examining:
            tally.count()
        is_examining |= what == EXAMINING

    factories = BoardFactories(node=partial(CountingNode, tally))
    history = simulate(
        plan, rig, parts=lambda _: factories, traced=False, progress=count_messages, checked=False
    ).history
    count_messages()
    return history, tally


def record_run(run: StudyRun, folder: Path) -> RunRow:
    return _row_or_failure(run, partial(_run_into_folder, run, folder, force=True, trust_switches=False))


def _row_or_failure(run: StudyRun, attempt: Callable[[], RunRow]) -> RunRow:
    try:
        return attempt()
    except HealError:
        raise
    except RigError as error:
        return RunRow(run.seed, FAILED, found=str(error))


def _run_into_folder(run: StudyRun, folder: Path, *, force: bool, trust_switches: bool) -> RunRow:
    """Runs into a folder of the study. An attempt that was killed is healed first, and replaced."""
    cell, run_folder = run.cell, folder / RUNS / run.folder_name
    if (run_folder / MANIFEST).exists() and not cell.is_simulated:
        runner.heal_killed_runs(run_folder)
    shutil.rmtree(run_folder, ignore_errors=True)
    with watch_read_files(cell.campaign, folder) as read_files:
        result = runner.run(
            cell.campaign, cell.rig, run.seed, run_folder.parent, name=run.folder_name, firmware=cell.firmware,
            force=force, trust_switches=trust_switches,
        )  # fmt: skip
    measurement = Measurement()
    if _has_figures(cell):
        with RunDatabase(result.folder) as database:
            measurement = _measure_run(database.figures, measure_traffic(database))
    row = _make_row(run, result.verdict, result.document["checks"], measurement, f"{RUNS}/{result.folder.name}")
    return replace(row, slowdown=read_manifest(result.folder).get(SLOWDOWN, 1.0), read_files=read_files)


def _make_row(run: StudyRun, verdict: str, checks: CheckResults, measurement: Measurement, folder: str = "") -> RunRow:
    expects = run.cell.campaign.expects
    surprises = list_surprises(expects, verdict, checks)
    findings = surprises or list_surprises((), verdict, checks)
    if not expects and [finding.get("remedy") for finding in findings] in (
        [Remedy.ADD_A_CHECK],
        [Remedy.ADD_AN_OUTAGE],
        [Remedy.LET_FAULTS_COME],
    ):
        surprises = findings = []  # the study only measures; its summary says so once
    first = min(findings, key=rank_violation, default=None)
    found = f"{first['name']}: {first['detail']}" if first else ""
    own_values, own_details = read_own_metrics(checks)
    return RunRow(
        run.seed,
        verdict,
        is_expected=not surprises,
        found=found,
        metrics={**measurement.metrics, **own_values},
        folder=folder,
        expected=find_expected_violations(expects, checks),
        details={**measurement.distributions, **own_details},
        slowdown=1.0,
        demands=collect_demands(checks),
        missing_tests=list_missing_tests(checks),
        faults=measurement.faults,
        earlier_summaries=measurement.earlier_summaries,
        scheduled_downtimes=measurement.scheduled_downtimes,
        lower_medians=add_own_lower_medians(measurement.lower_medians, own_values, own_details),
        slow_tails=add_own_tails(measurement.slow_tails, own_details),
    )
