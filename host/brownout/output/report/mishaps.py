"""Puts into words how much of a run was judged, and its mishaps, from verdict.json. Must not compute either."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...history.verdict import VerdictDocument
from ...util.durations import format_duration
from ...util.plurals import inflect
from .convergence import Table


def describe_judged_share(document: VerdictDocument) -> str:
    """`7 h 58 min of 8 h, and 1,847 of 1,850 faults; b5 was lost at 02:14:09`. Empty if nothing is missing."""
    judged, mishaps = document.get("judged"), document.get("mishaps", ())
    if judged is None or not (mishaps or judged["unjudged_faults"]):
        return ""
    text = f"{format_duration(judged['seconds'])} of {format_duration(judged['of_seconds'])}"
    if judged["of_faults"]:
        text += f", and {judged['faults']:,} of {judged['of_faults']:,} {inflect(judged['of_faults'], 'fault')}"
    losses = [row for row in mishaps if row["subject"] in judged["lost_boards"] and row["until_s"] is None]
    cycled_boards = sorted({*judged["lost_boards"]} - {row["subject"] for row in losses})
    text += "".join(f"; {row['subject']} was lost at {_format_start(row)}" for row in losses)
    text += "".join(f"; {board} was lost until a power cycle" for board in cycled_boards)
    if other_count := len(mishaps) - len(losses) - len(cycled_boards):
        text += (
            f"; {other_count}{' other' * bool(judged['lost_boards'])} {inflect(other_count, 'infrastructure failure')}"
        )
        # A mishap near the run's end comes too late for the lines that are printed while it goes on.
        others = [row for row in mishaps if row["subject"] not in judged["lost_boards"]]
        if last := max(others, key=lambda row: row["from_s"], default=None):
            text += f"{', the last' * (other_count > 1)} at {_format_start(last)}: {last['text']}"
    return text


def mishap_table(document: VerdictDocument) -> Table:
    """One row for each mishap, in the order of time."""
    mishaps = sorted(document.get("mishaps", ()), key=lambda row: row["from_s"])
    rows = [[_format_start(row), row["text"], ", ".join(row["unjudged_faults"]) or "none"] for row in mishaps]
    return Table(["time", "infrastructure failure", "faults not judged"], rows)


def _format_start(mishap: Mapping[str, Any]) -> str:
    return str(mishap["time_of_day"] or f"{mishap['from_s']:z.1f} s")
