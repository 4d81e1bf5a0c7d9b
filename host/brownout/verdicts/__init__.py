"""Puts the results of the checks and the run's metrics together as verdict.json.

This is the only package that asks both `checkers` and `measuring`. `streaming/` does the same in pieces, for long runs.
"""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module
from pathlib import Path
from typing import Any

from ..checkers import check_to_json, overall_verdict, run_checks
from ..checkers.analysis.run.first_violation import describe_first_violation
from ..checkers.analysis.run.run import Run
from ..checkers.analysis.run.verdict_part import VerdictPart
from ..checkers.analysis.timeline.delays import describe_marks
from ..checkers.analysis.timeline.timebase import TimeConverter
from ..history.documents import read_verdict
from ..history.folder import VERDICT, RunFolder, load_history
from ..history.gc_tuning import disable_gc
from ..history.stored_plan import StoredPlan
from ..history.types import Check, History
from ..history.upgrade import upgrade_verdict_times
from ..history.verdict import CAMPAIGN_CLOCK, VerdictDocument
from ..measuring.metrics.figures import RunFigures
from ..measuring.verdict_metrics import compute_coverage, compute_metrics
from ..protocols.code_ban import ban_check_files
from .degradation import check_degradation, is_degradation_checked

MAX_NAMED_FAULTS = 3


@disable_gc()
def check_history(history: History) -> VerdictDocument:
    """Checks a history and returns the contents of verdict.json."""
    run = Run(history)
    return VerdictPart.of(run.subject).judge(run) or build_verdict(history, run_checks(history, run), run)


@disable_gc()
def build_verdict(history: History, checks: list[Check], run: Run | None = None) -> VerdictDocument:
    """Builds the contents of verdict.json from the results of `run_checks`."""
    indexed_run = run or Run(history)
    manifest = indexed_run.manifest
    time_converter = indexed_run.times
    subject = VerdictPart.of(indexed_run.subject)
    run_metrics = build_metrics(RunFigures(indexed_run))
    if is_degradation_checked(indexed_run):
        checks = [*checks, check_degradation(run_metrics.get("costs"), run_metrics["faults"], map(vars, checks))]
    check_documents = time_converter.convert_times(
        [check_to_json(check, include_findings=subject.lists_every_finding) for check in checks]
    )
    document: VerdictDocument = {
        "verdict": str(overall_verdict(checks)),
        "campaign": manifest.campaign,
        "seed": manifest.seed,
        "rung": manifest.rung,  # the kind of rig: sim, chip, virtual or bench
        "checks": check_documents,
        "first": describe_first_violation(lambda: indexed_run, check_documents),
        "metrics": run_metrics,
        "coverage": compute_coverage(history),
        "clock": CAMPAIGN_CLOCK,
    }
    # How much was judged concerns the whole run, so it stands beside the verdict and not among one check's metrics.
    for check_document in check_documents:
        metrics = check_document["metrics"] if check_document["name"] == "faults" else {}
        if "judged" in metrics:
            document["judged"] = metrics.pop("judged")
        if "mishaps" in metrics:
            document["mishaps"] = metrics.pop("mishaps")
    add_warnings(document, checks)
    if not indexed_run.timeline.delays.is_empty and (note := describe_marks(document["metrics"])):
        document["notes"] = [*document.get("notes", ()), note]
    subject.add_to_verdict(document, indexed_run, checks)
    if note := _describe_changed_faults(indexed_run.plan):
        document["notes"] = [*document.get("notes", ()), note]
    if manifest.short_of_memory:
        note = f"{', '.join(manifest.short_of_memory)}: too little memory for the worst case, flashed by --force"
        document["notes"] = [*document.get("notes", ()), note]
    if manifest.filling_requests:
        note = f"about {manifest.filling_requests:,} requests would fill a journal, so the run has added fewer faults"
        document["notes"] = [*document.get("notes", ()), f"{note} and requests of its own"]
    if manifest.untested_edit:
        document["notes"] = [*document.get("notes", ()), f"warning: {manifest.untested_edit}"]
    if manifest.trace_hash is not None:
        document["trace_hash"] = manifest.trace_hash
    return document


def _describe_changed_faults(plan: StoredPlan) -> str:
    """One line on the campaign's faults that the run had in another form, or not at all."""
    parts = list(plan.substituted)
    if plan.left_out:
        other_count = len(plan.left_out) - MAX_NAMED_FAULTS
        others = f", and {other_count} more" if other_count > 0 else ""
        parts.append(f"left out: {', '.join(plan.left_out[:MAX_NAMED_FAULTS])}{others}")
    return f"faults changed: {'; '.join(parts)}" if parts else ""


def add_warnings(document: VerdictDocument, checks: Iterable[Check]) -> None:
    for check in checks:
        for warning in check.warnings:
            document.setdefault("notes", []).append(f"warning: {warning}")


def build_metrics(figures: RunFigures) -> dict[str, Any]:
    """The `metrics` of verdict.json."""
    metrics: dict[str, Any] = figures.run.times.convert_times(compute_metrics(figures.run.history, figures))
    return metrics


def load_verdict(folder: Path) -> VerdictDocument:
    """Reads a run's verdict.json, or judges the run if there is none. Executes nothing from the folder."""
    if not (folder / VERDICT).exists():
        with ban_check_files():
            return _judge_folder(folder)
    return upgrade_verdict_times(
        read_verdict(folder), lambda document: TimeConverter(load_history(folder)).convert_times(document)
    )


def check_run_folder(folder: Path) -> VerdictDocument:
    """Loads a run's folder, judges it, and writes its verdict.json."""
    document = _judge_folder(folder)
    RunFolder(folder).write_verdict(document)
    return document


def _judge_folder(folder: Path) -> VerdictDocument:
    document: VerdictDocument = import_module(f"{__name__}.streaming.stored").judge_folder(folder)
    return document
