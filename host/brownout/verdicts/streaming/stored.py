"""Judges what a run's folder holds: a short run as one piece, and a long one in as many as it takes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, cast

from ...checkers import check_to_json, find_rows, overall_verdict, require_tests, run_rows
from ...checkers.analysis.run.first_violation import describe_first_violation
from ...checkers.analysis.run.run import Run
from ...checkers.merging import check_from_json
from ...checkers.second_opinion import run_excusing_surroundings
from ...config.campaign.check_table import Needs
from ...config.campaign.record_size import WINDOW_EVENTS, WINDOW_FAULTS, can_judge_in_pieces
from ...contracts import Progress, quiet
from ...history.documents import read_verdict
from ...history.folder import (
    count_events,
    count_lines,
    load_history,
    load_unmasked_history,
    read_gaps,
    read_manifest_and_plan,
    require_complete_run,
)
from ...history.gc_tuning import raise_gc_threshold
from ...history.in_progress import is_run_in_progress, read_progress
from ...history.integrity import OPERATIONS, VERDICT
from ...history.on_demand import open_history
from ...history.piece import FOREVER_NS
from ...history.reader import RecordReader
from ...history.stand_ins import StandIns
from ...history.types import DEGRADATION_CHECK, IN_PROGRESS_KEY
from ...history.verdict import VerdictDocument
from ...measuring.metrics.node_traffic import node_metrics
from ...protocols.code_ban import ban_check_files
from .. import add_warnings, check_history, load_verdict
from ..degradation import check_degradation, is_degradation_checked
from ..search_check import add_search_check
from .judge import Judge, choose_first, is_piece_full
from .window import RunWindow

LOCKED_NOTE = "this is the stored verdict: the checks give another without the run's secrets, which are not at hand"
STEP_NS = 2_000_000_000  # how much of the record is read between two chances to cut it


def is_long_run(folder: Path) -> bool:
    """Whether the run is judged in pieces, and gets the report of a long run."""
    manifest, plan = read_manifest_and_plan(folder)
    if "began_ns" not in manifest or not can_judge_in_pieces(plan):
        return False
    has_many_faults = bool(manifest.get("finished")) and len(plan.get("faults", ())) >= WINDOW_FAULTS
    if has_many_faults or count_events(folder) >= WINDOW_EVENTS:
        return True
    return count_lines(folder / OPERATIONS) >= 2 * WINDOW_EVENTS  # an operation has two lines


def judge_folder(folder: Path, progress: Progress = quiet) -> VerdictDocument:
    """Returns the contents of verdict.json; for a run that is still going, what holds so far."""
    stand_ins = StandIns.read(folder)
    document = (
        judge_in_pieces(folder, progress) if is_long_run(folder) else check_history(load_unmasked_history(folder))
    )
    document = add_search_check(document, folder)
    if stand_ins.is_locked and (folder / VERDICT).exists():
        # A check may have looked into a secret, which it cannot do with a stand-in.
        stored = load_verdict(folder)
        if [check["verdict"] for check in stored["checks"]] != [check["verdict"] for check in document["checks"]]:
            stored["notes"] = [*dict.fromkeys([*stored.get("notes", ()), LOCKED_NOTE])]
            return stored
    return stand_ins.mask(document)


def load_current_verdict(folder: Path) -> VerdictDocument:
    """Of a long run: the stored verdict, unless it has none, or one of an earlier release with other figures."""
    document = read_verdict(folder) if (folder / VERDICT).exists() else None
    if document and "pieces" in document and all("states" in row for row in document["metrics"]["faults"]):
        return document
    with ban_check_files():
        current = judge_in_pieces(folder)
    _manifest, plan = read_manifest_and_plan(folder)
    if document and plan.get("checker"):  # only the stored verdict knows what the check file has found
        stored = load_verdict(folder)
        current |= {"verdict": stored["verdict"], "checks": stored["checks"], "first": stored.get("first")}
    return current


@raise_gc_threshold()
def judge_in_pieces(
    folder: Path, progress: Progress = quiet, should_cut: Callable[[RunWindow, float], bool] = is_piece_full
) -> VerdictDocument:
    manifest, plan = read_manifest_and_plan(folder)
    is_in_progress, now_ns, end_ns = is_run_in_progress(manifest), manifest["began_ns"], FOREVER_NS
    reader = RecordReader(folder, now_ns, is_growing=is_in_progress)
    judge = Judge(manifest, plan, read_gaps(folder, reader.damage), should_cut)
    if (so_far := read_progress(folder)) is not None and "ended_ns" not in manifest:
        judge.manifest, judge.gaps = manifest | so_far.facts, so_far.gaps
        end_ns = so_far.recorded_ns if is_in_progress else end_ns
    while now_ns < end_ns:
        now_ns = min(now_ns + STEP_NS, end_ns)
        judge.window.add(reader.read_until(now_ns))
        if not (reader.has_later_events or reader.has_later_operations):
            break
        if judge.advance_to(now_ns):
            progress("judging", now_ns // STEP_NS, manifest.get("ended_ns", 0) // STEP_NS)
    if is_in_progress:
        judge.manifest = {**judge.manifest, IN_PROGRESS_KEY: True}
    return finish_judging(folder, plan, judge, reader)


def finish_judging(folder: Path, plan: Mapping[str, Any], judge: Judge, reader: RecordReader) -> VerdictDocument:
    """Judges the last piece, and then runs the checks that need the whole run."""
    if not judge.manifest.get(IN_PROGRESS_KEY):
        judge.window.add(reader.read_until(FOREVER_NS))
    if judge.manifest.get("finished"):
        require_complete_run(folder, judge.manifest, reader.operation_count)
    if reader.damage:
        judge.manifest = {**judge.manifest, "damage": [*judge.manifest.get("damage", ()), *reader.damage]}
    last_run = judge.finish()
    document = cast("VerdictDocument", judge.document | {"pieces": judge.piece_count})
    if last_run.piece.is_whole:
        return document
    manifest = {"ended_ns": last_run.ended_ns, **judge.manifest}
    run = Run(open_history(folder, manifest, plan, list(judge.gaps), list(document["coverage"]["events"])))
    checks, rows = [], find_rows(last_run)
    operation_rows = [row for row in rows if row.needs is Needs.OPERATIONS]
    if operation_rows or run.subject.counts_messages_of_load:
        with_operations = load_history(folder, kinds=("boot",))
        checks += run_excusing_surroundings(Run(with_operations), partial(run_rows, operation_rows))
        document["metrics"] |= node_metrics(with_operations)
    if folder_rows := [row for row in rows if row.needs is Needs.FOLDER]:
        checks += run_excusing_surroundings(run, partial(run_rows, folder_rows))
    if is_degradation_checked(last_run):  # only now are the metrics of the user's check known
        document["checks"] = [check for check in document["checks"] if check["name"] != DEGRADATION_CHECK]
        other_checks: list[Mapping[str, Any]] = [*document["checks"], *map(vars, checks)]
        checks.append(check_degradation(document["metrics"].get("costs"), document["metrics"]["faults"], other_checks))
    entries = last_run.times.convert_times(list(map(check_to_json, checks)))
    first = choose_first(document["first"], describe_first_violation(lambda: run, entries))
    entries = [*document["checks"], *entries]
    outcomes = require_tests(run, list(map(check_from_json, entries)))
    entries = list(map(check_to_json, outcomes))
    add_warnings(document, outcomes)
    return document | {"verdict": str(overall_verdict(outcomes)), "checks": entries, "first": first}
