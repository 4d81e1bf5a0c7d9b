"""Runs every check on a history and combines the results: `invalid` outranks `unknown`, which outranks `valid`.

Each check is a module. It reads only the History, through the index `Run`, and has no side effects.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import cache
from importlib import import_module
from operator import or_
from pathlib import Path
from types import ModuleType
from typing import Any

from ..history.folder import TRIALS_KEY, VERDICT, RunFolder, load_history
from ..history.gc_tuning import disable_gc
from ..history.integrity import read_verdict
from ..history.types import EXAMINATION_KEY, Check, History, Verdict
from ..subjects.protocols.operations import LOG_OPERATIONS
from ..subjects.protocols.registry import PROTOCOLS
from ..util import resources
from . import crashes, telemetry, workload
from .analysis import compute_coverage, compute_metrics
from .analysis.figures import RunFigures
from .analysis.first_violation import describe_first_violation
from .analysis.run import Run
from .analysis.timebase import CAMPAIGN_CLOCK, CLOCK_KEY, TimeConverter
from .second_opinion import run_excusing_surroundings

# The check modules, in the order in which the verdict lists them. Each runs if the boards have loaded one of the
# protocols, or served one of the operations, listed with it; if none is listed it always runs. They load on demand.
LEADING_CHECKS = {
    "agreement": ("vote",),
    "promises": ("vote", "membership"),
    "voting": ("vote",),
    "validity": ("vote", "gossip"),
    "durability": ("vote", "gossip", *LOG_OPERATIONS),
    "register": ("vote", *LOG_OPERATIONS),
    "gossip": ("gossip",),
    "membership": ("membership",),
}
# The checks in protocols' own folders (check_NAME.py) come between these two tables, sorted by their PLACE.
TRAILING_CHECKS = {
    "liveness": (),
    "majority": ("vote",),
    "recovery": ("vote",),
    "crashes": (),
    "faults": (),
    "telemetry": (),
}
# These watch the run itself. That they pass says nothing yet about the system under test.
RUN_HEALTH_CHECKS = ("crashes", "faults", "telemetry")
# Outage tests run these checks instead of all those above.
OUTAGE_CHECKS = (
    *RUN_HEALTH_CHECKS,
    *("outage.comes_back", "outage.remembers", "outage.reconnects", "outage.works_alone", "outage.reset_reasons"),
    *("outage.still_listens", "outage.presence", "outage.retained_commands"),
)


def select_checks(protocols: Iterable[str], operation_names: Iterable[str] = ()) -> list[Callable[[Run], Check]]:
    """The checks for boards that have loaded these protocols, in the order in which verdict.json lists them.

    operation_names: the names of the operations that clients issued.
    """
    protocol_names = tuple(protocols)
    protocols_and_operations = {
        *protocol_names,
        *(PROTOCOLS[name].acts_as for name in protocol_names if name in PROTOCOLS),
    }
    # Only the log's operations count: another could have a protocol's name, and wrongly enable its checks.
    protocols_and_operations |= set(operation_names).intersection(LOG_OPERATIONS)
    leading_modules, trailing_modules = (
        [
            _import_check_module(name)
            for name, requirements in table.items()
            if not requirements or protocols_and_operations.intersection(requirements)
        ]
        for table in (LEADING_CHECKS, TRAILING_CHECKS)
    )
    protocol_modules = [
        import_module(f"..subjects.protocols.check_{name}", __name__)
        for name in sorted(protocols_and_operations & _protocols_with_checks())
    ]
    return [
        module.check
        for module in (*leading_modules, *sorted(protocol_modules, key=lambda module: module.PLACE), *trailing_modules)
    ]


def _import_check_module(name: str) -> ModuleType:
    return import_module(f"{__name__}.{name}")


@cache
def _protocols_with_checks() -> set[str]:
    """The protocols that have a check in their folder."""
    return {folder.name for folder in resources.protocol_folders() if (folder / f"check_{folder.name}.py").exists()}


def _run_protocol_or_outage_checks(history: History, run: Run) -> list[Check]:
    """Runs the checks of the boards' protocols, or those of an outage test."""
    if history.plan.get("under_test"):
        search_checks = ["outage.power_cuts"] if history.plan["under_test"].get("search_s") else []
        return [_import_check_module(name).check(run) for name in (*OUTAGE_CHECKS, *search_checks)]
    # crashes were not monitored, so we cannot claim that there were none
    crashes_unmonitored = "crashes" not in history.manifest
    operation_names = run.piece.add_up(
        "operation names", {operation.operation for operation in history.operations}, or_
    )
    return [
        check(run)
        for check in select_checks(run.protocols, operation_names)
        if not (crashes_unmonitored and check is crashes.check)
        and (run.piece.is_whole or check.__module__.startswith(__name__))  # those in protocols' folders need it all
    ]


@disable_gc()  # pauses Python's garbage collector, for speed
def run_checks(history: History, run: Run | None = None) -> list[Check]:
    """Runs every check. If the run never began, reports only that fact and any crashes.

    run: the history's index, if the caller needs it too.
    """
    run = run or Run(history)
    if run.never_began:
        return [*([crashes.check(run)] if history.manifest.get("crashes") else []), telemetry.check(run)]
    checks = run_excusing_surroundings(run, _run_applicable_checks)
    return downgrade_if_nothing_tested(checks) if run.piece.is_whole else checks


def downgrade_if_nothing_tested(checks: list[Check]) -> list[Check]:
    """Makes `telemetry`, and so the run, `unknown` if no check of the system under test had anything to test."""
    if overall_verdict(checks) is not Verdict.VALID or any(
        check.tested and check.name not in RUN_HEALTH_CHECKS for check in checks
    ):
        return checks
    detail = (
        "no check had anything to test: give the campaign operations that the boards answer, or a check of your own"
    )
    return [
        replace(check, verdict=Verdict.UNKNOWN, detail=detail) if check.name == "telemetry" else check
        for check in checks
    ]


def _run_applicable_checks(run: Run) -> list[Check]:
    history = run.history
    checks = _run_protocol_or_outage_checks(history, run)
    if (examination := history.manifest.get(EXAMINATION_KEY)) is not None:
        names = ["answers"] * bool(examination["cluster"]["models"]) + ["examination"] * examination["is_due"]
        position = next((index for index, check in enumerate(checks) if check.name == "liveness"), len(checks))
        checks[position:position] = [_import_check_module(name).check(run) for name in names]
    if history.manifest.get("checks", {}).get("progress_needs") and not run.has_log:
        checks.append(_import_check_module("majority").check(run))
    if history.plan.get("sites") and run.piece.is_whole:
        from . import sites

        checks.append(sites.check(run))
    if history.manifest.get("digests"):
        from . import digests

        checks.append(digests.check(run))
    return [*checks, *run_operation_checks(run), *run_own_check(run)] if run.piece.is_whole else checks


def run_operation_checks(run: Run) -> list[Check]:
    """The checks that need all operations of the run at once, but none of its events."""
    history, checks = run.history, []
    if workload.checkable_model(history) is not None:
        checks.append(workload.check(run))
    if history.plan.get("workload", {}).get("availability"):
        from . import availability

        checks.append(availability.check(run))
    return checks


def run_own_check(run: Run) -> list[Check]:
    """The campaign's own check, if it has one. It gets the whole run."""
    if (checker_file := run.history.plan.get("checker")) is None:
        return []
    from . import custom

    return [custom.check(run, checker_file, run.history.plan["sources"][checker_file])]


@disable_gc()
def check_history(history: History) -> dict[str, Any]:
    """Checks a history and returns the contents of verdict.json."""
    run = Run(history)
    if TRIALS_KEY in history.manifest:
        return _check_trials(history, run)
    return build_verdict(history, run_checks(history, run), run)


def _check_trials(history: History, run: Run) -> dict[str, Any]:
    """For an outage test whose kinds of outage were runs of their own."""
    from .outage import power_cuts, provisions, trial_verdicts

    trials = trial_verdicts.TrialVerdicts(history, check_history)
    checks = trials.checks + ([power_cuts.check(run)] if history.plan["under_test"]["search_s"] else [])
    document = build_verdict(history, checks, run)
    return document | {
        "first": trials.first or document["first"],
        "outages": trials.rows,
        "provisions": provisions.build_provision_rows(checks, trials.rows),
    }


@disable_gc()
def build_verdict(history: History, checks: list[Check], run: Run | None = None) -> dict[str, Any]:
    """Builds the contents of verdict.json from the results of `run_checks`."""
    manifest = history.manifest
    indexed_run = run or Run(history)
    time_converter = indexed_run.times
    is_outage_test = bool(history.plan.get("under_test"))
    check_documents = time_converter.convert_times(
        [check_to_json(check, include_findings=is_outage_test) for check in checks]
    )
    document: dict[str, Any] = {
        "verdict": str(overall_verdict(checks)),
        "campaign": manifest.get("campaign"),
        "seed": manifest.get("seed"),
        "rung": manifest.get("rung"),  # the kind of rig: sim, chip, virtual or bench
        "checks": check_documents,
        "first": describe_first_violation(lambda: indexed_run, check_documents),
        "metrics": build_metrics(RunFigures(indexed_run)),
        "coverage": compute_coverage(history),
        CLOCK_KEY: CAMPAIGN_CLOCK,
    }
    # How much was judged concerns the whole run, so it stands beside the verdict and not among one check's metrics.
    for check_document in check_documents:
        if check_document["name"] == "faults":
            metrics = check_document["metrics"]
            document |= {name: metrics.pop(name) for name in ("judged", "mishaps") if name in metrics}
    if is_outage_test:
        from .outage import kind_results, provisions

        document["outages"] = kind_results.summarise_outages(indexed_run, checks)
        document["provisions"] = provisions.build_provision_rows(checks, document["outages"])
    if manifest.get("trace_hash") is not None:
        document["trace_hash"] = manifest["trace_hash"]
    return document


def build_metrics(figures: RunFigures) -> dict[str, Any]:
    """The `metrics` of verdict.json."""
    metrics: dict[str, Any] = figures.run.times.convert_times(compute_metrics(figures.run.history, figures))
    return metrics


def check_to_json(check: Check, *, include_findings: bool = False) -> dict[str, Any]:
    """One check, in the form that it has in verdict.json.

    include_findings: in an outage test each finding is a separate incident; elsewhere later findings usually follow
        from the first.
    """
    return {
        "name": check.name,
        "verdict": str(check.verdict),
        "tested": check.tested,
        "detail": check.detail,
        "evidence": [dict(entry) for entry in check.evidence],
        "metrics": dict(check.metrics),
        **({"measures": dict(check.measures)} if check.measures else {}),
        **({} if check.first is None else {"first": dict(check.first)}),
        **({"findings": list(check.findings)} if include_findings and check.findings else {}),
    }


def overall_verdict(checks: list[Check]) -> Verdict:
    """The worst verdict. Any word that is no verdict counts as unknown."""
    verdicts = [check.verdict for check in checks]
    if Verdict.INVALID in verdicts:
        return Verdict.INVALID
    return Verdict.VALID if all(verdict == Verdict.VALID for verdict in verdicts) else Verdict.UNKNOWN


def load_verdict(folder: Path) -> dict[str, Any]:
    """Reads a run's verdict.json, or judges the run if there is none.

    Earlier releases counted times from the start of the record; these are converted to the campaign's clock.
    """
    if not (folder / VERDICT).exists():
        return _judge_folder(folder)
    document = read_verdict(folder)
    return (
        document
        if CLOCK_KEY in document
        else {**TimeConverter(load_history(folder)).convert_times(document), CLOCK_KEY: CAMPAIGN_CLOCK}
    )


def check_run_folder(folder: Path) -> dict[str, Any]:
    """Loads a run's folder, judges it, and writes its verdict.json."""
    document = _judge_folder(folder)
    RunFolder(folder).write_verdict(document)
    return document


def _judge_folder(folder: Path) -> dict[str, Any]:
    document: dict[str, Any] = _import_check_module("streaming.stored").judge_folder(folder)
    return document
