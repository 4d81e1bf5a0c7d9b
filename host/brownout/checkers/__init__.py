"""Runs every check on a history and combines the results: `invalid` outranks `unknown`, which outranks `valid`.

Each check is a module, and has a row in config/campaign/check_table.py. It reads only the History, through the index
`Run`, and has no side effects.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from importlib import import_module
from operator import or_
from types import ModuleType
from typing import cast

from ..config.campaign.check_table import RUN_HEALTH_CHECKS, CheckRow, Needs, select_rows
from ..history.evidence_types import with_types
from ..history.finding_kinds import FindingKind, Remedy
from ..history.gc_tuning import disable_gc
from ..history.types import Check, History, Verdict
from ..history.verdict import CheckDocument, FirstFinding
from . import crashes, telemetry, workload
from .analysis.run.run import Run
from .analysis.run.verdict_part import VerdictPart
from .analysis.timeline.mishaps import suggest_remedy_for
from .asked_for import require_what_was_asked_for
from .evidence import summarise_check
from .order import drop_doubts_beside_violation
from .second_opinion import run_excusing_surroundings

REMEDIES_FOR_TOO_LITTLE = (Remedy.MORE_LOAD, Remedy.MORE_OPERATIONS, Remedy.LET_FAULTS_COME, Remedy.ADD_A_CHECK)
NOTHING_TESTED = (
    "no check had anything to test: give the campaign operations that the boards answer, or a check of your own"
)
BOARDS_IDLE = (
    "no board did anything: none sent a message, answered a client, reported an event or changed its observation"
)


def _import_module_of(row: CheckRow) -> ModuleType:
    """Checks load on demand."""
    if row.is_of_protocol:
        return import_module(f"{__name__}.of_protocols.check_{row.name}")
    return import_module(row.module if row.module.startswith("brownout.") else f"{__name__}.{row.module or row.name}")


def _sort_rows(rows: Sequence[CheckRow]) -> list[CheckRow]:
    """Puts the checks in the protocols' own folders into the order of their PLACE. The others stay where they are."""
    protocol_rows = (row for row in rows if row.is_of_protocol)
    in_place = iter(sorted(protocol_rows, key=lambda row: _import_module_of(row).PLACE))
    return [next(in_place) if row.is_of_protocol else row for row in rows]


def find_rows(run: Run) -> list[CheckRow]:
    """The rows of the table of checks that apply to this run."""
    history = run.history
    operation_names = run.piece.add_up("operation names", {one.operation for one in history.operations}, or_)
    rows = select_rows(history.plan, history.manifest, operation_names)
    # `register` is a data model too, but its check is `linearizability`.
    return _sort_rows([row for row in rows if row.name != "workload" or workload.checkable_model(history) is not None])


def run_rows(rows: Iterable[CheckRow], run: Run) -> list[Check]:
    """Runs the checks of these rows."""
    checks = []
    for row in rows:
        check = _import_module_of(row).check
        is_users_check = row.module == "custom"
        checks.append(check(run, row.name, run.plan.sources[row.name]) if is_users_check else check(run))
    return checks


@disable_gc()  # pauses Python's garbage collector, for speed
def run_checks(history: History, run: Run | None = None) -> list[Check]:
    """Runs every check. If the run never began, reports only that fact and any crashes.

    run: the history's index, if the caller needs it too.
    """
    run = run or Run(history)
    if run.never_began:
        return [*([crashes.check(run)] if run.manifest.crashes else []), telemetry.check(run)]
    review = partial(VerdictPart.of(run.subject).review_check, run)
    checks = [_add_remedy(run, review(check)) for check in run_excusing_surroundings(run, _run_applicable_checks)]
    return require_tests(run, checks) if run.piece.is_whole else checks


def is_check_violated(history: History, name: str) -> bool:
    return find_violated_check(history, name) is not None


@disable_gc()
def find_violated_check(history: History, name: str) -> Check | None:
    """That check, if `run_checks` would find it invalid. It skips the others, which can cost more than the run."""
    run = Run(history)

    def run_candidates(run: Run) -> list[Check]:
        # The user's check and that of the workload choose their own names.
        rows = (row for row in find_rows(run) if row.name in (name, "workload") or row.module == "custom")
        return run_rows(rows, run)

    review = partial(VerdictPart.of(run.subject).review_check, run)
    checks = [] if run.never_began else list(map(review, run_excusing_surroundings(run, run_candidates)))
    if all(check.name != name for check in checks):  # its row may have another name
        checks = run_checks(history)
    return next((check for check in checks if check.name == name and check.verdict is Verdict.INVALID), None)


def _add_remedy(run: Run, check: Check) -> Check:
    """A check that names no remedy is most likely unknown because of what has happened to the run."""
    if check.verdict is not Verdict.UNKNOWN or check.remedy:
        return check
    if run.timeline.starved_ns or Remedy.FREE_THE_HOST in map(suggest_remedy_for, run.timeline.mishaps):
        return replace(check, remedy=Remedy.FREE_THE_HOST)
    if run.timeline.mishaps:
        return replace(check, remedy=suggest_remedy_for(run.timeline.mishaps[-1]))
    return replace(check, remedy=Remedy.CONNECT_CABLES) if run.history.gaps else check


def require_tests(run: Run, checks: list[Check]) -> list[Check]:
    """Keeps a whole run from being `valid` unless all that its campaign asks for was tested, and anything at all."""
    if overall_verdict(checks) is Verdict.INVALID or not run.finished:
        checks = drop_doubts_beside_violation(checks)
    elif run.led_until_ns:  # its steps are what it tests, and they may be too few for some of the checks
        return [_fit_remedy(run, check) for check in checks]
    else:
        required = require_what_was_asked_for(run, checks)
        # A study that only measures has nothing that its faults could have tested.
        if any(check.tested and check.name not in RUN_HEALTH_CHECKS for check in required):
            checks = required
    # Python code that drives the boards without any fault may only want to assert what they show.
    if run.plan.faults or not run.plan.is_driven:
        checks = downgrade_if_nothing_tested(checks)
    if overall_verdict(checks) is Verdict.VALID and VerdictPart.of(run.subject).were_boards_idle(run):
        checks = _doubt_whole_run(checks, BOARDS_IDLE, Remedy.START_THE_PROTOCOL)
    return [_fit_remedy(run, check) for check in checks]


def _fit_remedy(run: Run, check: Check) -> Check:
    """Replaces a remedy that names a key which this campaign cannot have, or that an interrupted run does not need."""
    replacements = dict(VerdictPart.of(run.subject).remedies)
    if run.plan.workload.operations:
        replacements[Remedy.MORE_LOAD] = Remedy.MORE_OPERATIONS
    if not run.finished:  # what is missing was still to come, so neither the rig nor the campaign needs mending
        remedy = Remedy.WAIT if run.manifest.is_in_progress else Remedy.RUN_TO_END
        replacements |= dict.fromkeys(REMEDIES_FOR_TOO_LITTLE, remedy)
    return replace(check, remedy=replacements[check.remedy]) if check.remedy in replacements else check


def downgrade_if_nothing_tested(checks: list[Check]) -> list[Check]:
    """Makes `telemetry`, and so the run, `unknown` if no check of the system under test had anything to test."""
    if overall_verdict(checks) is not Verdict.VALID or any(
        check.tested and check.name not in RUN_HEALTH_CHECKS for check in checks
    ):
        return checks
    return _doubt_whole_run(checks, NOTHING_TESTED, Remedy.ADD_A_CHECK)


def _doubt_whole_run(checks: list[Check], detail: str, remedy: str) -> list[Check]:
    doubt = partial(replace, verdict=Verdict.UNKNOWN, detail=detail, remedy=remedy)
    return [doubt(check) if check.name == "telemetry" else check for check in checks]


def _run_applicable_checks(run: Run) -> list[Check]:
    return run_rows((row for row in find_rows(run) if run.piece.is_whole or row.needs is Needs.PIECE), run)


def check_to_json(check: Check, *, include_findings: bool = False) -> CheckDocument:
    """One check, in the form that it has in verdict.json.

    include_findings: in an outage test each finding is a separate incident; elsewhere later findings usually follow
        from the first.
    """
    document: CheckDocument = {
        "name": check.name,
        "verdict": str(check.verdict),
        "tested": check.tested,
        "detail": check.detail,
        "evidence": with_types(check.evidence),
        "metrics": dict(check.metrics),
    }
    if check.measures:
        document["measures"] = dict(check.measures)
    if check.verdict is Verdict.INVALID:
        document["kind"] = str(check.kind or FindingKind.CONTRADICTION)
        document["kinds"] = sorted({document["kind"], *check.kinds})
        document["finding_count"] = max(1, check.finding_count)
        document["earliest"] = summarise_check(check).to_fields()
    elif check.verdict is Verdict.UNKNOWN and check.remedy:
        document["remedy"] = str(check.remedy)
    if check.rules_out_loss:
        document["rules_out_loss"] = True
    if check.warnings:
        document["warnings"] = list(check.warnings)
    if check.demands:
        document["demands"] = dict(check.demands)
    if check.first is not None:
        document["first"] = cast("FirstFinding", dict(check.first))
        if "proof" in check.first:
            document["first"]["proof"] = with_types(check.first["proof"])
    if include_findings and check.findings:
        document["findings"] = list(check.findings)
    return document


def overall_verdict(checks: list[Check]) -> Verdict:
    """The worst verdict. Any word that is no verdict counts as unknown."""
    verdicts = [check.verdict for check in checks]
    if Verdict.INVALID in verdicts:
        return Verdict.INVALID
    return Verdict.VALID if all(verdict == Verdict.VALID for verdict in verdicts) else Verdict.UNKNOWN
