"""Runs the checks a second time where the timeline shows that their first result may mislead.

- Checks skip the cases in which boards were starved of processor time, and those may include a violation. So a check
  that passed on a busy machine is repeated as if it had been idle. If it fails then, it is `unknown`.
- A slow gateway excuses missed deadlines in the same way, so those checks are repeated as if it had been quick. What
  passes then has passed. What fails only then is `unknown`, so firmware that floods its gateway gains nothing by that.
  Lost data stays `invalid`, and so does a contradiction, since no check excuses one that holds at any speed.
- What a board does after the lab has changed its files proves nothing. So a check stays `invalid` only if it is also
  invalid on the part of the history that came before.
- The same holds once a board has used a boot number twice, since the events of those two boots cannot be told apart.
- It also holds after a resume has restarted a user's code that its campaign never restarts, and that may store nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ..history.absences import LAB_FAILURE_KEY
from ..history.finding_kinds import FindingKind, Remedy
from ..history.in_progress import list_operations_until
from ..history.path_delays import PATH_DELAYS_KEY
from ..history.types import EXAMINATION_KEY, Check, History, Verdict
from .analysis.mishaps import convert_slow_path
from .analysis.run import Run
from .crashes import describe_repeated_boot

RunChecks = Callable[[Run], list[Check]]
MISHAP_LISTING_CHECK = "faults"


def run_excusing_surroundings(run: Run, run_checks: RunChecks) -> list[Check]:
    """Runs checks so that a busy machine improves no verdict, and a failure of the lab is blamed on no board."""
    checks = _run_excusing_gateway(run, run_checks) if run.slow_paths else _run_excusing_load(run, run_checks)
    if any(check.verdict is Verdict.INVALID for check in checks) and (doubt := _find_first_doubt(run)):
        checks = _doubt_violations_after(run, checks, run_checks, *doubt)
    return checks


def _run_excusing_load(run: Run, run_checks: RunChecks) -> list[Check]:
    checks = run_checks(run)
    if not run.timeline.starved_ns:
        return checks
    idle_run = Run(replace(run.history, manifest={**run.history.manifest, "processor": {"spells": []}}))
    failed_idle_checks = {check.name: check for check in run_checks(idle_run) if check.verdict is not Verdict.VALID}
    return [
        _downgrade_to_unknown(check, failed_idle_checks[check.name])
        if check.verdict is Verdict.VALID and check.name in failed_idle_checks
        else check
        for check in checks
    ]


def _downgrade_to_unknown(check: Check, idle_check: Check) -> Check:
    detail = f"the host was too slow, so the boards may not be at fault: {idle_check.detail}"
    return replace(
        check, verdict=Verdict.UNKNOWN, detail=detail, evidence=idle_check.evidence, remedy=Remedy.FREE_THE_HOST
    )


def _run_excusing_gateway(run: Run, run_checks: RunChecks) -> list[Check]:
    strict_piece = replace(run.piece, totals={})
    strict_run = Run(replace(run.history, manifest={**run.history.manifest, PATH_DELAYS_KEY: []}, piece=strict_piece))
    strict_checks = {check.name: check for check in _run_excusing_load(strict_run, run_checks)}

    # If the boards have needed no excuse, later pieces must not inherit the doubts that the excuse would raise.
    if all(check.verdict is Verdict.VALID for check in strict_checks.values()):
        for name, total in strict_piece.totals.items():
            if not name.startswith(f"{MISHAP_LISTING_CHECK}."):
                run.piece.totals.setdefault(name, total)
    checks = _run_excusing_load(run, run_checks)
    return [_choose_result(run, check, strict_checks.get(check.name, check)) for check in checks]


def _choose_result(run: Run, excused: Check, strict: Check) -> Check:
    """excused, strict: the results of one check with the slow gateway on the timeline, and without."""
    if strict.verdict is Verdict.VALID:
        return excused if excused.name == MISHAP_LISTING_CHECK else strict
    # Boards that number their reports show a loss whenever those arrive. Of others, a report may only be overtaken.
    if run.subject.reports_state and _has_lost_data(strict) and not _has_lost_data(excused):
        return strict
    if excused.verdict is Verdict.INVALID or excused.verdict is strict.verdict:
        return excused
    detail = f"{_describe_slow_gateway(run, strict)}, which may explain this: {strict.detail}"
    doubt = replace(excused, verdict=Verdict.UNKNOWN, tested=True, remedy=Remedy.RELIEVE_GATEWAY)
    return replace(doubt, detail=detail, evidence=strict.evidence)


def _has_lost_data(check: Check) -> bool:
    return check.verdict is Verdict.INVALID and FindingKind.LOST in (check.kind, *check.kinds)


def _describe_slow_gateway(run: Run, check: Check) -> str:
    """Names the last slow period that began before the check's first finding."""
    found_s = (check.first or {}).get("at_s")
    periods = sorted(run.slow_paths, key=lambda period: period.from_ns)
    earlier = [period for period in periods if found_s is None or period.from_ns <= found_s * 1e9]
    return convert_slow_path(run, earlier[-1] if earlier else periods[0]).detail


def _find_first_doubt(run: Run) -> tuple[int, str] | None:
    """From when the record may mislead the checks, and why."""
    # The repetition itself still counts, so the doubt begins just after it.
    repeats = [repeat for repeat in run.manifest.repeated_boots if repeat["at_ns"] <= run.ended_ns]
    doubts = [(repeat["at_ns"] + 1, describe_repeated_boot(run, repeat)) for repeat in repeats]
    if (failure := run.timeline.lab_failure) is not None:
        doubts.append((failure.from_ns, failure.detail))
    if run.manifest.may_not_survive_restart:
        cause = "the boards were restarted to resume the run, although no fault of the campaign restarts any"
        breaks_ns = (resume["from_ns"] for resume in run.manifest.resumes)
        doubts += [(at_ns, cause) for at_ns in breaks_ns if at_ns <= run.whole.ended_ns]
    return min(doubts, default=None)


def _doubt_violations_after(
    run: Run, checks: list[Check], run_checks: RunChecks, from_ns: int, cause: str
) -> list[Check]:
    earlier_checks = run_checks(Run(_history_until(run.history, from_ns)))
    violations = {check.name: check for check in earlier_checks if check.verdict is Verdict.INVALID}
    reason = f"{cause}, which may explain this"
    return [
        violations.get(check.name) or replace(check, verdict=Verdict.UNKNOWN, detail=f"{reason}: {check.detail}")
        if check.verdict is Verdict.INVALID
        else check
        for check in checks
    ]


def _history_until(history: History, until_ns: int) -> History:
    crashes = [crash for crash in history.manifest.get("crashes", ()) if crash["at_ns"] < until_ns]
    repeats = [repeat for repeat in history.manifest.get("repeated_boots", ()) if repeat["at_ns"] < until_ns]
    manifest = {key: value for key, value in history.manifest.items() if key not in (EXAMINATION_KEY, LAB_FAILURE_KEY)}
    end_fields = {"healed_ns": until_ns, "ended_ns": until_ns, "finished": False}
    return replace(
        history,
        examination=None,
        operations=list_operations_until(history.operations, until_ns),
        events=[event for event in history.events if event.received_ns < until_ns],
        faults=[record for record in history.faults if record.at_ns < until_ns],
        manifest={**manifest, **end_fields, "crashes": crashes, "repeated_boots": repeats},
    )
