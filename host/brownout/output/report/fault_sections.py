"""Gives each fault of a run its section on the page, and links every mention of the fault to it.

The metrics are those of the run's table of faults, which `faults.csv` also has. Must not measure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from markupsafe import Markup, escape

from ...checkers.analysis.run.run import Run
from ...measuring.metrics.fault_summary import RECOVERY, FaultRow, read_sample
from . import timelines
from .convergence import FAULT_COLUMNS, NO_VALUE, add_part_columns, choose_formatter
from .recovery_text import describe_longest_part

VIEW_MARGIN = 0.05  # of the time that the diagram shows of a fault, on either side


def list_fault_sections(run: Run, metric_rows: Sequence[FaultRow]) -> list[dict[str, Any]]:
    """For fault_sections.html: each fault's times and proof, with its metrics if it has any."""
    rows_by_fault = {row["fault"]: row for row in metric_rows}
    sections = []
    for fault in timelines.fault_rows(run):
        section = {**fault, "metrics": {}, "slowest": ""}
        recovery_s = 0.0
        if row := rows_by_fault.get(fault["id"]):
            texts = {name: choose_formatter(name)(row) for name in add_part_columns(FAULT_COLUMNS, [row])}
            section["metrics"] = {name: text for name, text in texts.items() if text != NO_VALUE}
            if recovery := read_sample(row, RECOVERY):
                section["slowest"] = describe_longest_part(row)
                recovery_s = recovery.ms / 1000
        if fault["applied_ns"] is not None:
            section["view_s"] = _choose_view_s(run, fault, recovery_s)
        sections.append(section)
    return sections


def _choose_view_s(run: Run, fault: Mapping[str, Any], recovery_s: float) -> tuple[float, float]:
    """The seconds of the campaign from just before the fault until just after the boards agreed again."""
    from_s = run.since_s(fault["applied_ns"])
    until_s = run.since_s(fault["healed_ns"] or run.ended_ns) + recovery_s
    margin_s = VIEW_MARGIN * (until_s - from_s)
    return round(from_s - margin_s, 3), round(until_s + margin_s, 3)


def create_fault_linker(fault_ids: Iterable[str]) -> Callable[[str], Markup]:
    """Returns a filter that escapes a text, and links each word that is the id of one of these faults."""
    known_ids = set(fault_ids)

    def link_faults(text: str) -> Markup:
        link = Markup('<a href="#fault-{0}">{0}</a>')
        words = re.split(r"(\W+)", text)
        return Markup("").join(link.format(word) if word in known_ids else escape(word) for word in words)

    return link_faults
