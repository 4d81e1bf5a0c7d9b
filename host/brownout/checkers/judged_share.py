"""The part of the check `faults` that says how much of a run was judged, and whether that is enough for `valid`.

A mishap voids only the faults and the time that it touches. The campaign says how many faults and boards may be
missing: none, unless it sets `unjudged_faults_percent` or `lost_boards_at_most`. Likewise no board may restart or
freeze without an explanation, unless it sets `unexplained_at_most`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from operator import or_
from typing import Any

from ..history.piece import STATE_PREFIX
from ..history.types import Check
from ..util.plurals import format_count, inflect
from .analysis.run.run import Run
from .analysis.stats.interval_index import duration_excluding_ns
from .analysis.timeline.board_lives import NEVER_NS
from .analysis.timeline.mishaps import (
    SET_ASIDE_KINDS,
    STALL_KINDS,
    UNEXPLAINED_KINDS,
    Mishap,
    MishapKind,
    suggest_remedy_for,
)
from .evidence import Finding, Findings

PLANNED_FAULT_COUNT_KEY = "fault_count"  # in the plan of a piece, which lists only the faults of its own time
MAX_LISTED_MISHAPS = 1000
MINORITY = "minority"
# The board's port stayed, or the run would have listed it as absent.
SUSPICIONS = {
    MishapKind.SILENCE: ", although its port was there; its firmware may have hung",
    MishapKind.RESTART: ", although it had its power; its firmware may have crashed",
    MishapKind.POWER_LOSS: ", and no fault explains that",
    MishapKind.NO_NETWORK: "; its firmware or its access point may have dropped the connection",
}


@dataclass(frozen=True)
class UnjudgedFault:
    """A fault that was not proven, or that a mishap touched."""

    id: str
    kind: str
    reasons: Sequence[Finding]


def allowed_unjudged_count(run: Run) -> int:
    """How many of the run's faults may stay unjudged."""
    planned_count = run.history.plan.get(PLANNED_FAULT_COUNT_KEY, len(run.planned_faults))
    return int(unjudged_percent(run) * planned_count // 100)


def unjudged_percent(run: Run) -> float:
    return float(run.limits.unjudged_faults_percent)


def allowed_lost_count(run: Run) -> int:
    limit = run.limits.lost_boards_at_most
    return (len(run.boards) - 1) // 2 if limit == MINORITY else int(limit)


def find_lost_boards(run: Run) -> list[Mishap]:
    """The mishaps by which boards have gone or were set aside, and did not come back by themselves."""
    absences = [mishap for mishap in run.timeline.mishaps if mishap.kind in (MishapKind.BOARD_GONE, *SET_ASIDE_KINDS)]
    cycled = {mishap.subject: mishap for mishap in absences if mishap.needed_power_cycle}
    lasting = {mishap.subject: mishap for mishap in absences if mishap.until_ns == NEVER_NS}
    return list((run.piece.add_up(f"{STATE_PREFIX}faults.cycled", cycled, or_) | lasting).values())


def report_judged_share(
    run: Run, findings: Findings, unjudged: Sequence[UnjudgedFault], judged_kinds: Sequence[str]
) -> None:
    """Sets the metrics `judged` and `mishaps`, and leaves the check open if too much is missing.

    unjudged, judged_kinds: of the faults that end in the run's piece; the latter has an entry for each of the others.
    """
    piece = run.piece
    all_unjudged = piece.add_up(f"{STATE_PREFIX}faults.unjudged", list(unjudged))
    judged_count = piece.add_up("faults.judged", len(judged_kinds))
    all_judged_kinds = piece.add_up("faults.judged_kinds", set(judged_kinds), or_)
    mishaps = list_mishaps_in_piece(run)
    rows = piece.add_up("faults.mishaps", [mishap_to_json(run, mishap) for mishap in mishaps], _join_bounded)
    from_ns, until_ns = max(run.zero_ns, piece.from_ns), min(run.ended_ns, piece.until_ns)
    judged_ns = duration_excluding_ns(from_ns, max(from_ns, until_ns), run.timeline.void_periods_ns)
    judged_ns, total_ns = piece.add_up("faults.judged_ns", judged_ns), max(0, run.ended_ns - run.zero_ns)

    for mishap in mishaps:
        if (reason := explain_if_never_allowed(run, mishap)) is not None:
            findings.open(reason, mishap_evidence(mishap), remedy=suggest_remedy_for(mishap))
    unexplained = piece.add_up(f"{STATE_PREFIX}faults.unexplained", list_unexplained(run, mishaps), _join_bounded)
    shortfalls = _find_shortfalls(run, all_unjudged)
    findings.metrics["mishaps"] = rows
    findings.metrics["judged"] = {
        "seconds": round(judged_ns / 1e9, 3),
        "of_seconds": round(total_ns / 1e9, 3),
        "faults": judged_count,
        "of_faults": judged_count + len(all_unjudged),
        "unjudged_faults": [fault.id for fault in all_unjudged],
        "lost_boards": [mishap.subject for mishap in find_lost_boards(run)],
        "too_much_missing": shortfalls[0].detail if shortfalls else None,
    }
    # Until the last piece, a lost board may come back, and a kind of fault may get another turn.
    if not piece.is_last:
        return
    for question in shortfalls + (unexplained if len(unexplained) > run.limits.unexplained_at_most else []):
        findings.open(question.detail, *question.evidence, remedy=question.remedy)
    for kind in () if shortfalls else sorted({fault.kind for fault in all_unjudged} - all_judged_kinds):
        findings.open(f"no fault of the kind {kind} was judged")
    # A run makes up for a stall, but not for a host that lags all the time.
    if 2 * judged_ns < min(total_ns, run.plan.duration_s * 1e9 or total_ns):
        cause = next((f", since {mishap.detail}" for mishap in mishaps if mishap.kind in STALL_KINDS), "")
        findings.open(f"only {judged_ns / 1e9:.1f} s of {total_ns / 1e9:.1f} s could be judged{cause}")


def describe_shortfall(checks: Sequence[Check]) -> str | None:
    """Why more faults or boards are missing than the campaign allows, by these results; None if not."""
    shares = (check.metrics["judged"] for check in checks if check.name == "faults" and "judged" in check.metrics)
    return next((share["too_much_missing"] for share in shares), None)


def list_mishaps_in_piece(run: Run) -> list[Mishap]:
    """A mishap belongs to the piece in which it ends."""
    return [mishap for mishap in run.timeline.mishaps if run.piece.has(min(mishap.until_ns, run.ended_ns))]


def _join_bounded(earlier: list[Any], later: list[Any]) -> list[Any]:
    return (earlier + later)[:MAX_LISTED_MISHAPS]


def _find_shortfalls(run: Run, unjudged: Sequence[UnjudgedFault]) -> list[Finding]:
    """The reasons for the missing faults and boards, if there are more than the campaign allows."""
    shortfalls: list[Finding] = []
    allowed_count = allowed_unjudged_count(run)
    if len(unjudged) > allowed_count:
        shortfalls += (reason for fault in unjudged for reason in fault.reasons)
        if unjudged_percent(run):
            excess = f"the campaign allows {format_count(allowed_count, 'unjudged fault')},"
            excess += f" and there {inflect(len(unjudged), 'is', 'are')} {len(unjudged)}"
            shortfalls[0] = shortfalls[0]._replace(detail=f"{excess}: {shortfalls[0].detail}")
    lost_boards = find_lost_boards(run)
    is_allowed = len(lost_boards) <= allowed_lost_count(run)
    if lost_boards and (not is_allowed or run.lacks_quorum):
        limit_text = f"the campaign allows the loss of {allowed_lost_count(run) or 'none'} (`lost_boards_at_most`)"
        limit_text = "the others are no quorum" if is_allowed else limit_text
        shortfalls += (_ask_about(mishap, f"; {limit_text}") for mishap in lost_boards)
    return shortfalls


def explain_if_never_allowed(run: Run, mishap: Mishap) -> str | None:
    """Says why no run with this mishap is valid; None if a campaign can do without what it touches."""
    if mishap.kind is MishapKind.LAB_FAULTY:
        return mishap.detail
    if mishap.kind is MishapKind.BOARD_NOT_BOOTED:
        return f"{mishap.detail}; its firmware hangs, or it needs a longer `boots_within_s` in the rig file"
    return None


def list_unexplained(run: Run, mishaps: Iterable[Mishap]) -> list[Finding]:
    """A sentence and the evidence for each restart, freeze or lost connection among these that nothing explains."""
    unexplained = (mishap for mishap in mishaps if mishap.kind in UNEXPLAINED_KINDS and run.watches_boards)
    return [_ask_about(mishap, SUSPICIONS[mishap.kind]) for mishap in unexplained]


def _ask_about(mishap: Mishap, ending: str) -> Finding:
    return Finding(mishap.detail + ending, [mishap_evidence(mishap)], suggest_remedy_for(mishap))


def mishap_evidence(mishap: Mishap) -> dict[str, Any]:
    until_ns = None if mishap.until_ns == NEVER_NS else mishap.until_ns
    return {"said": mishap.detail, "from_ns": mishap.from_ns, "until_ns": until_ns}


def mishap_to_json(run: Run, mishap: Mishap) -> Mapping[str, Any]:
    """An entry of `mishaps` in verdict.json. Its times count from the campaign's start."""
    return {
        "kind": str(mishap.kind),
        "subject": mishap.subject,
        "from_s": round(run.since_s(mishap.from_ns), 3),
        "until_s": None if mishap.until_ns == NEVER_NS else round(run.since_s(mishap.until_ns), 3),
        "time_of_day": run.time_of_day(mishap.from_ns),
        "text": mishap.text,
        "unjudged_faults": run.timeline.faults_touched_by(mishap),
    }
