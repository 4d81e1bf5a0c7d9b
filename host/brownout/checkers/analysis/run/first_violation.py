"""Finds which check failed first in a run, when, and under which fault. It must not judge: only the checks do that.

{"check": "voting", "kind": "contradiction", "at_s": 0.065, "when": "before the first fault", "faults": [],
 "detail": "b1 decided ..."}
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, cast

from ....history.fault_dates import date_end
from ....history.finding_kinds import FindingKind
from ....history.verdict import FirstViolation
from .run import Run

MAX_LISTED_BOARDS = 8  # longer lists of boards are shown as a count


def describe_first_violation(
    build_index: Callable[[], Run], checks: Iterable[Mapping[str, Any]]
) -> FirstViolation | None:
    """Describes the earliest failure, or returns None if no check is invalid.

    build_index: builds the run's index. That is slow, so it is called only if a check failed.
    checks: as in verdict.json, with times since the campaign began.
    """
    invalid_checks = [check for check in checks if check["verdict"] == "invalid"]
    if not invalid_checks:
        return None
    check = min(invalid_checks, key=rank_violation)
    first_finding = check.get("first") or {"detail": check["detail"]}
    at_s = first_finding.get("at_s")
    violation = {"check": check["name"], "at_s": at_s, "detail": first_finding["detail"], "when": "", "faults": []}
    violation["kind"] = check.get("kind", "")
    if at_s is not None:
        violation |= _describe_fault_context(build_index(), at_s)
    return cast("FirstViolation", violation)


def rank_violation(check: Mapping[str, Any]) -> tuple[float, int]:
    """Orders the failed checks of verdict.json: by time, and at the same time by their kind."""
    return violation_time_s(check), list(FindingKind).index(check.get("kind") or FindingKind.CONTRADICTION)


def violation_time_s(check: Mapping[str, Any]) -> float:
    """When a check of verdict.json first failed; infinity if that is unknown, so that it sorts last."""
    at_s = (check.get("first") or {}).get("at_s")
    return float("inf") if at_s is None else float(at_s)


def _describe_fault_context(run: Run, at_s: float) -> dict[str, Any]:
    """Describes the faults in effect at a time or, if there were none, how long ago the last one was healed."""
    at_ns = run.zero_ns + round(at_s * 1e9)

    # A fault of a link is recorded as healed only after a wait for its boards. It ends as in the steps of the story.
    ends = {outage.fault: date_end(run.fault_records[outage.fault]) for outage in run.outages}
    ends_ns = {fault: end.at_ns for fault, end in ends.items() if end is not None and end.at_ns < at_ns}
    active_outages = [one for one in run.outages if one.overlaps(at_ns, at_ns) and one.fault not in ends_ns]
    planned_faults = run.history.planned_faults()
    labels = {
        outage.fault: f"{outage.kind.replace('_', ' ')} {_format_fault_targets(planned_faults, outage, run)}".strip()
        for outage in active_outages
    }
    if labels:
        return {"when": f"under {', '.join(labels.values())}", "faults": list(labels)}
    healed_outages = [outage for outage in run.outages if outage.fault in ends_ns]
    if not healed_outages:
        return {
            "when": "before the first fault" if run.outages or run.piece.has_faults_to_come else "without any fault"
        }
    last_outage = max(healed_outages, key=lambda outage: ends_ns[outage.fault])
    since_s = (at_ns - ends_ns[last_outage.fault]) / 1e9
    label = f"{last_outage.kind.replace('_', ' ')} {_format_fault_targets(planned_faults, last_outage, run)}".strip()
    return {
        "when": f"{since_s:.1f} s after {label} was healed",
        "faults": [last_outage.fault],
    }


def _format_fault_targets(planned_faults: Mapping[str, Mapping[str, Any]], outage: Any, run: Run) -> str:
    # A fault may cut links of all boards, although it is aimed at a few.
    boards = sorted(outage.applied.boards or outage.boards)
    targets = describe_affected_boards(planned_faults.get(outage.fault, {}), boards, len(run.boards))
    return f"({targets})" if targets else ""


def describe_affected_boards(fault: Mapping[str, Any], boards: Sequence[str], board_count: int) -> str:
    """Describes the sides of a partition (`b1 b2 b3 / b4 b5`, `b1 -> b2 b3`), or the boards that another fault hit.

    fault: as in plan.json. boards: the boards that it affected. board_count: of the whole run.
    """
    parameters = fault.get("parameters") or {}
    if groups := parameters.get("groups"):
        return " / ".join(" ".join(group) for group in groups)
    if parameters.get("from") and parameters.get("to"):
        return f"{' '.join(parameters['from'])} -> {' '.join(parameters['to'])}"
    if bridge := parameters.get("bridge"):
        side_labels = {" ".join(side) for cut in parameters["cuts"] for side in cut}
        return f"{' / '.join(sorted(side_labels))}, both reach {bridge}"
    if parameters.get("shape") == "ring":
        return f"{len(boards)} boards into a ring"
    if len(boards) == board_count > 1:
        return f"all {board_count} boards"
    return " ".join(boards) if len(boards) <= MAX_LISTED_BOARDS else f"{len(boards)} boards"
