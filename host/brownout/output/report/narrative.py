"""Summarises a run in one sentence: its boards, its faults and the results. Must not judge."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from ...checkers.analysis.run.run import Run
from ...history.types import Outcome
from ...util.plurals import format_count
from .time_format import format_duration

MAX_NAMED_KINDS = 4


def describe_run(
    run: Run, faults: Sequence[Mapping[str, Any]], decided_height_count: int, coverage: Mapping[str, Any]
) -> str:
    """faults: the result of `timelines.fault_rows`. coverage: that of the verdict."""
    own_faults = (fault for fault in faults if fault["applied_ns"] is not None and not fault["is_further"])
    applied_kinds = [fault["kind"].replace("_", " ") for fault in own_faults]
    subject = format_count(len(run.boards), "board") if len(run.boards) != 1 else "One board"
    opening = (
        f"{subject} went through {_describe_fault_kinds(applied_kinds)}"
        if applied_kinds
        else f"{subject} ran without a fault"
    )
    outcomes = sum(map(Counter, coverage.get("operations", {}).values()), Counter[str]())
    answered_count = outcomes.total() - outcomes[Outcome.INFO]
    parts = [f"{opening} in {format_duration(round(run.since_s(run.ended_ns)))}"]
    if pace := run.manifest.pace:
        parts.append(f"the campaign was {pace}")
    if dead_boards := run.manifest.dead_boards:
        parts.append(dead_boards)
    results = []
    if outcomes:
        results.append(f"clients got an answer to {answered_count} of {format_count(outcomes.total(), 'operation')}")
    if decided_height_count:
        results.append(
            f"{format_count(decided_height_count, 'log position (height) was', 'log positions (heights) were')} decided"
        )
    if results:
        parts.append(", and ".join(results))
    return "; ".join(parts) + "."


def describe_further_round(faults: Sequence[Mapping[str, Any]]) -> str:
    """Says which faults are not the campaign's, and why they came. Empty if the run had no further round."""
    ids = [fault["id"] for fault in faults if fault["is_further"]]
    if not ids:
        return ""
    subject = f"{ids[0]} is" if len(ids) == 1 else f"The faults from {ids[0]} on are"
    return (
        f"{subject} not the campaign's, and not counted among its faults. In this further round, Brownout repeats each"
        " kind of fault at the end, to see it healed both with busy clients, which shows the downtime, and with silent"
        " ones, which shows the recovery. It skips a repetition that is not needed, and repeats a long fault at its"
        " full length if a short one did not show its downtime. Charts draw these faults with a dashed outline."
    )


def _describe_fault_kinds(kinds: Sequence[str]) -> str:
    """Lists the kinds, most frequent first and not too many: `5 faults (split 4 times, cut)`."""
    counts = Counter(kinds).most_common()
    labels = [kind if count == 1 else f"{kind} {count} times" for kind, count in counts]
    if len(counts) > MAX_NAMED_KINDS + 1:
        labels[MAX_NAMED_KINDS:] = [f"{len(counts) - MAX_NAMED_KINDS} other kinds"]
    count_text = "one fault" if len(kinds) == 1 else f"{len(kinds)} faults"
    return f"{count_text} ({', '.join(labels)})"
