"""Says in words when the boards served no client, for the page and for the terminal. Must not measure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...checkers.analysis.service.waiting import DOWNTIME_OF, LOG, NOTABLE_OUTAGE_NS
from ...checkers.analysis.stats.distribution import duration_to_json
from ...measuring.metrics.fault_figures import DOWNTIMES
from ...measuring.metrics.fault_summary import list_part_figures, read_sample
from ...util.plurals import format_count
from .convergence import format_time
from .recovery_text import name_fault


def list_outage_sentences(metrics: Mapping[str, Any]) -> list[str]:
    return list(filter(None, (_describe_outages_of_faults(metrics), describe_outages_without_fault(metrics))))


def _describe_outages_of_faults(metrics: Mapping[str, Any]) -> str:
    """A sentence on the faults that surely caused more than an ordinary wait; empty if none did."""
    rows, outages = metrics.get("faults", ()), []
    for row in rows:
        figures = *DOWNTIMES.values(), *list_part_figures([row], DOWNTIME_OF)
        samples = filter(None, (read_sample(row, figure) for figure in figures))
        notable = [sample for sample in samples if (sample.ms - sample.error_ms) * 1e6 >= NOTABLE_OUTAGE_NS]
        outages += [(max(notable), row)] if notable else []
    if not outages:
        return ""
    longest, row = max(outages, key=lambda outage: outage[0].ms)
    return (
        f"Clients met an outage during or after {len(outages)} of {format_count(len(rows), 'fault')}."
        f" The longest downtime was {format_time(duration_to_json(longest))}, for {name_fault(row)}."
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
