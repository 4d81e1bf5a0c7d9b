"""Runs the checks a second time where the timeline shows that their first result may mislead.

- A deadline counts only the time in which the boards could have worked (analysis/timeline/). But some excuses are
  doubtful (doubtful_excuses.py), so the checks are repeated without them. What fails only then is `unknown`,
  and firmware that overloads its surroundings gains nothing by that. Lost data stays `invalid`, and so does a
  contradiction, since no check excuses one that holds at any speed.
- What a board does after the lab has changed its files proves nothing. So a check stays `invalid` only if it is also
  invalid on the part of the history that came before.
- The same holds once a board has used a boot number twice, since the events of those two boots cannot be told apart.
- It also holds after a resume has restarted a user's code that its campaign never restarts, and that may store nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from ..history.absences import LAB_FAILURE_KEY
from ..history.finding_kinds import FindingKind
from ..history.in_progress import list_operations_until
from ..history.types import EXAMINATION_KEY, Check, History, Verdict
from .analysis.run.doubtful_excuses import DoubtfulExcuse, list_doubtful_excuses
from .analysis.run.run import Run
from .analysis.timeline.board_lives import NEVER_NS
from .crashes import describe_repeated_boot

RunChecks = Callable[[Run], list[Check]]
MISHAP_LISTING_CHECK = "faults"


def run_excusing_surroundings(run: Run, run_checks: RunChecks) -> list[Check]:
    """Runs checks so that a busy machine improves no verdict, and a failure of the lab is blamed on no board."""
    checks = _run_with_and_without(run, list_doubtful_excuses(run), run_checks)
    if any(check.verdict is Verdict.INVALID for check in checks) and (doubt := _find_first_doubt(run)):
        checks = _doubt_violations_after(run, checks, run_checks, *doubt)
    return checks


def _run_with_and_without(run: Run, excuses: Sequence[DoubtfulExcuse], run_checks: RunChecks) -> list[Check]:
    """Compares the results with the first of these excuses on the timeline, and without it."""
    if not excuses:
        return run_checks(run)
    excuse, *others = excuses
    strict_piece = replace(run.piece, totals={})
    strict_run = Run(replace(run.history, manifest=excuse.remove(run.history.manifest), piece=strict_piece))
    strict_checks = {check.name: check for check in _run_with_and_without(strict_run, others, run_checks)}

    # If the boards have needed no excuse, later pieces must not inherit the doubts that the excuse would raise.
    if excuse.is_record_sound and all(check.verdict is Verdict.VALID for check in strict_checks.values()):
        for name, total in strict_piece.totals.items():
            if not name.startswith(f"{MISHAP_LISTING_CHECK}."):
                run.piece.totals.setdefault(name, total)
    checks = _run_with_and_without(run, others, run_checks)
    return [_choose_result(run, excuse, check, strict_checks.get(check.name, check)) for check in checks]


def _choose_result(run: Run, excuse: DoubtfulExcuse, excused: Check, strict: Check) -> Check:
    """excused, strict: the results of one check with the excuse on the timeline, and without."""
    if strict.verdict is Verdict.VALID:
        return strict if excuse.is_record_sound and excused.name != MISHAP_LISTING_CHECK else excused
    # Boards that number their reports show a loss whenever those arrive. Of others, a report may only be overtaken.
    if excuse.is_record_sound and run.subject.reports_state and _has_lost_data(strict) and not _has_lost_data(excused):
        return strict
    if excused.verdict is Verdict.INVALID or excused.verdict is strict.verdict:
        return excused
    if excused.verdict is Verdict.UNKNOWN and not excuse.is_record_sound:
        return excused
    found_s = (strict.first or {}).get("at_s")
    detail = f"{excuse.explain(NEVER_NS if found_s is None else round(found_s * 1e9))}: {strict.detail}"
    doubt = replace(excused, verdict=Verdict.UNKNOWN, tested=True, remedy=excuse.remedy)
    return replace(doubt, detail=detail, evidence=strict.evidence)


def _has_lost_data(check: Check) -> bool:
    return check.verdict is Verdict.INVALID and FindingKind.LOST in (check.kind, *check.kinds)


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
