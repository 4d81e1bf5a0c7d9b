"""Summarises an outage run's checks for the report and the live page: key figures, and groups of similar findings.

Takes checks in the format of verdict.json. Must not judge.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ...checkers.evidence import MAX_LISTED_FINDINGS
from ...history.stored_sentences import read_finding
from ...history.types import NOT_TESTED, check_status
from ...measuring.metrics.fault_summary import FaultRow
from .convergence import format_time
from .outage_text import list_shown_downtimes

NUMBER_PATTERN = re.compile(r"0x[0-9a-f]+|\d+(?:\.\d+)?", re.IGNORECASE)

LONGEST_DOWNTIME_KEY = "liveness", "longest_downtime"
# (check, metric) -> its words, for boards that share a state or have a leader
TIME_LABELS = {
    LONGEST_DOWNTIME_KEY: "longest downtime",
    ("agreement", "longest_spread"): "longest spread",
    ("agreement", "longest_catch_up"): "longest catch-up",
    ("agreement", "longest_difference"): "longest difference",
    ("one leader", "longest_failover"): "longest fail-over",
}

SURVIVED_LABEL = "outages survived"
CheckJson = Mapping[str, Any]


def headline_metrics(checks: Sequence[CheckJson], faults: Sequence[FaultRow] = ()) -> list[dict[str, str]]:
    """Returns the `value`, `words` and `style` of each figure that these checks provide."""
    checks_by_name = {check["name"]: check for check in checks}
    recovery_metrics, durability_metrics = (
        checks_by_name.get(name, {}).get("metrics", {}) for name in ("comes back", "remembers")
    )
    headlines = []
    for metrics, passed_key, total_key, label in (
        (recovery_metrics, "survived", "outages", SURVIVED_LABEL),
        (durability_metrics, "kept", "looked_at", "acknowledged values kept across a restart"),
    ):
        if passed_key in metrics and metrics[total_key]:
            headlines.append(
                (f"{metrics[passed_key]} of {metrics[total_key]}", label, metrics[passed_key] < metrics[total_key])
            )
    if "crashes" in checks_by_name and check_status(checks_by_name["crashes"]) != NOT_TESTED:
        count = len(list_findings(checks_by_name["crashes"]))
        headlines.append((format_finding_count(count), "crash" if count == 1 else "crashes", count > 0))
    headlines += [(text, label, text.startswith(">")) for label, text in list_headline_times(checks, faults)]
    return [{"value": value, "words": label, "style": "alarm" if is_bad else ""} for value, label, is_bad in headlines]


def list_headline_times(checks: Sequence[CheckJson], faults: Sequence[FaultRow] = ()) -> list[tuple[str, str]]:
    """Returns (words, value) for each of TIME_LABELS that was measured. faults: the rows of the table beneath."""
    metrics = {(check["name"], name): value for check in checks for name, value in check.get("metrics", {}).items()}
    if LONGEST_DOWNTIME_KEY in metrics:  # the check leaves out the further round
        downtimes = [downtime for _row, downtime in list_shown_downtimes(faults, ["log downtime"])]
        metrics[LONGEST_DOWNTIME_KEY] = max([*downtimes, metrics[LONGEST_DOWNTIME_KEY]], key=lambda time: time["ms"])
    return [(label, format_time(metrics[key])) for key, label in TIME_LABELS.items() if key in metrics]


def format_finding_count(count: int) -> str:
    """Formats a number of findings, with a + if the verdict's limit on listed findings was reached."""
    return f"{count}+" if count >= MAX_LISTED_FINDINGS else str(count)


def list_findings(check: CheckJson) -> list[dict[str, Any]]:
    """Returns a check's findings, earliest first: their fields, and the `times_s` of their board's evidence.

    Verdicts from earlier releases have no list of findings, only the first one.
    """
    if check["verdict"] == "valid":
        return []
    findings = []
    for finding in check.get("findings") or [{"detail": check["detail"], "evidence": check.get("evidence", ())[:1]}]:
        board = finding.get("board") or next(
            (entry["board"] for entry in finding["evidence"] if "board" in entry), None
        )
        board_times_s = [entry.get("at_s") for entry in finding["evidence"] if entry.get("board") == board]
        times_s = sorted(at_s for at_s in board_times_s if isinstance(at_s, int | float))
        findings.append({**finding, "board": board, "times_s": times_s})
    return sorted(findings, key=lambda finding: finding["times_s"][-1:] or [float("inf")])


def group_similar_findings(findings: Iterable[Mapping[str, Any]], boards: Sequence[str]) -> list[dict[str, Any]]:
    """Groups findings with the same rule, kind, cause and remedy, and the same `last_words` if any, numbers aside.

    Returns the `findings` and the `boards` of each group.
    """
    # A board's own last words, or its error, may have its name.
    board_pattern = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, sorted(boards, key=len, reverse=True)))})(?!\w)")
    groups: dict[str, list[Mapping[str, Any]]] = {}
    involved: dict[str, set[str]] = {}
    for finding in findings:
        fields = finding if "rule" in finding else {**finding, **read_finding(finding["detail"], (), boards)}
        text = "|".join(fields.get(name, "") for name in ("rule", "kind", "cause", "remedy", "last_words"))
        key = NUMBER_PATTERN.sub("", board_pattern.sub("", text))
        groups.setdefault(key, []).append(finding)
        involved.setdefault(key, set()).update((fields["board"], *fields["peers"]))
    return [
        {"findings": group, "boards": [board for board in boards if board in involved[key]]}
        for key, group in groups.items()
    ]
