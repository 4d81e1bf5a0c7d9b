"""Says in words when the boards served no client, for the page and for the terminal. Must not measure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ...checkers.analysis.service.waiting import DOWNTIME_OF, LOG, NOTABLE_OUTAGE_NS
from ...measuring.metrics.fault_summary import (
    DOWNTIME_FIGURES,
    NOT_JUDGED,
    DurationJson,
    FaultRow,
    list_own_faults,
    read_figure,
    read_state,
)
from ...util.plurals import format_count
from .convergence import add_part_columns, format_time, is_within_error
from .recovery_text import name_fault


def list_outage_sentences(metrics: Mapping[str, Any]) -> list[str]:
    sentences = _describe_outages_of_faults(metrics.get("faults", ())), describe_outages_without_fault(metrics)
    return list(filter(None, sentences))


def list_shown_downtimes(
    rows: Sequence[FaultRow], columns: Sequence[str] = DOWNTIME_FIGURES
) -> list[tuple[FaultRow, DurationJson]]:
    """The judged downtimes in the table of these faults, except for those that it shows as upper bounds."""
    return [
        (row, downtime)
        for figure in add_part_columns(columns, rows)
        for row in rows
        if (downtime := read_figure(row, figure)) and read_state(row, figure) != NOT_JUDGED
        if downtime["more_than"] or not is_within_error(downtime["ms"], downtime)
    ]


def _describe_outages_of_faults(rows: Sequence[FaultRow]) -> str:
    """A sentence on the faults that surely caused more than an ordinary wait; empty if none did."""
    downtimes = list_shown_downtimes(rows)
    notable_rows = {
        row["fault"]: row
        for row, downtime in downtimes
        if (downtime["ms"] - downtime.get("error_ms", 0.0)) * 1e6 >= NOTABLE_OUTAGE_NS
    }
    if not notable_rows:
        return ""
    own_count = len(list_own_faults(notable_rows.values()))
    counts = [f"{own_count} of {format_count(len(list_own_faults(rows)), 'fault')}"] if own_count else []
    if further_count := len(notable_rows) - own_count:
        counts.append(f"{further_count} of the further round")
    row, longest = max(downtimes, key=lambda entry: entry[1]["ms"])
    return (
        f"Clients met an outage during or after {', and '.join(counts)}."
        f" The longest downtime was {format_time(longest)}, for {name_fault(row)}."
    )


def describe_outages_without_fault(metrics: Mapping[str, Any]) -> str:
    """Empty if there were none."""
    outages = metrics.get("outages_without_fault", ())
    if not outages:
        return ""
    longest = max(outages, key=lambda outage: outage["ms"])
    requests = "request" if longest["of"] == LOG else f"{longest['of'].removeprefix(DOWNTIME_OF)} request"
    return (
        f"{format_count(len(outages), 'outage')} followed no fault{'. In the longest,' if len(outages) > 1 else ':'}"
        f" no {requests} was served for {format_time(longest)}, from {longest['began_s']:.1f} s."
    )
