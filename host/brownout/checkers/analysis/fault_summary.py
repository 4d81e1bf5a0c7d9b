"""Ranks and summarises the rows of `RunFigures.fault_rows`, for runs with too many faults to read one by one."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .distribution import Duration, summarise_durations

FaultRow = Mapping[str, Any]
# Figure -> its value in a row, as `Duration.to_json` gives it; None if the fault has no case of it.
MAIN_FIGURES: Mapping[str, Callable[[FaultRow], Mapping[str, Any] | None]] = {
    "log downtime": lambda row: row["during"]["outage"]["log"],
    "gossip downtime": lambda row: row["during"]["outage"]["gossip"],
    "store catch-up": lambda row: row["catch_up"]["store"],
    "log catch-up": lambda row: row["catch_up"]["log"],
    "boot": lambda row: row.get("boot"),  # the verdicts of earlier releases lack these two
    "join": lambda row: row.get("join"),
}


def pick_headline_figures(row: FaultRow) -> dict[str, Any]:
    """What a line about one fault shows: how long clients were not served, the spread, and the recovery."""
    outages = row["during"]["outage"]
    return {
        "outage": outages["log"] or outages["gossip"],
        "spread_ms": row["during"]["spread_ms"],
        "boot": row.get("boot"),
        "join": row.get("join"),
        "catch_up": max(filter(None, row["catch_up"].values()), key=lambda catch_up: catch_up["ms"], default=None),
    }


def rank_worst_first(rows: Sequence[FaultRow]) -> list[FaultRow]:
    """Orders by the time for which clients were not served, and then by the longest catch-up."""

    def measure_harm(row: FaultRow) -> tuple[float, float]:
        catch_ups_ms = [catch_up["ms"] for catch_up in row["catch_up"].values() if catch_up]
        return row["unavailable_ms"] or 0.0, max(catch_ups_ms, default=0.0)

    return sorted(rows, key=measure_harm, reverse=True)


def summarise_by_kind(rows: Sequence[FaultRow]) -> dict[str, dict[str, Any]]:
    """Kind -> its `count`, and the distribution of each of MAIN_FIGURES over the faults that have it."""
    rows_by_kind: dict[str, list[FaultRow]] = defaultdict(list)
    for row in rows:
        rows_by_kind[row["kind"]].append(row)
    return {
        kind: {"count": len(kind_rows)}
        | {
            name: summarise_durations(Duration.from_json(value) for value in map(read, kind_rows) if value)
            for name, read in MAIN_FIGURES.items()
        }
        for kind, kind_rows in sorted(rows_by_kind.items())
    }
