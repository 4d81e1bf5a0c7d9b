"""The figures of a run's last screen: how long recovery and downtime took, in one table.

The parts of a recovery and the legend come only with --all-checks; the report always has them. Must not measure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from ..checkers.analysis.service.waiting import DOWNTIME_OF
from ..history.verdict import CheckDocument, VerdictDocument
from ..measuring.metrics.fault_summary import (
    ONSET_DOWNTIME,
    FaultRow,
    is_part_figure,
    keeps_log,
    list_part_figures,
    list_slowest,
    select_samples,
)
from ..output.report import convergence, incidents, outage_text, recovery_text, remarks
from ..output.story.clock import RunClock
from ..util.plurals import format_count
from .printing import align_columns
from .screen import Layout, Line

MAX_FAULTS_SHOWN = 10
MAX_FOLDED_KINDS_SHOWN = 5
MAX_MEASURED_LINES = 3
# How much is shown: in a terminal, in a pipe, and with --all-checks.
FOLDED, PLAIN, FULL = range(3)


def describe_figures(
    document: VerdictDocument, layout: Layout, clock: RunClock, detail: int, max_lines: int | None = None
) -> list[Line]:
    """max_lines: if there would be more, what stands out among many faults is left to the report."""
    metrics = document.get("metrics", {})
    lines = _describe_own_metrics(document["checks"], layout)
    lines += _describe_node_metrics(metrics["nodes"], layout) if metrics.get("nodes") else []
    if times := incidents.list_headline_times(document["checks"], metrics.get("faults", ())):
        lines += layout.wrap("times      ", ", ".join(f"{label} {text}" for label, text in times))
    if "faults" not in metrics or ("provisions" in document and not times):
        return lines

    faults = metrics["faults"]
    has_many = convergence.has_many_faults(faults)
    table = _tabulate_kinds(faults, layout, detail) if has_many else _tabulate_faults(faults, layout, detail)
    if detail != FOLDED or not table:
        lines += _describe_spread(metrics, layout, detail)
    if outages_text := outage_text.describe_outages_without_fault(metrics):
        lines += layout.wrap("downtime   ", clock.restate_moments(outages_text), "yellow")
    lines += table
    if reason := recovery_text.explain_untested_recovery(faults):
        lines += layout.wrap("recovery   ", f"not measured: {reason}", "yellow")
    if has_many:
        used_count = len(lines) + len(_explain(lines, layout, detail))
        lines += _describe_cases(faults, layout, clock, None if max_lines is None else max_lines - used_count)
    if has_many and detail == FULL:
        lines += _tabulate_slowest(faults, layout)
    return lines + _explain(lines, layout, detail)


def _describe_spread(metrics: Mapping[str, Any], layout: Layout, detail: int) -> list[Line]:
    lines: list[Line] = []
    if summary := convergence.describe_convergence(metrics["overall"], with_divergence=detail != FOLDED):
        lines += layout.wrap("spread     ", summary)
    if kinds_text := convergence.describe_kind_spreads(metrics):
        lines += layout.wrap(" " * 11, kinds_text)
    return lines


def _explain(lines: Sequence[Line], layout: Layout, detail: int) -> list[Line]:
    """What the marks in these lines mean, and in full also their headings."""
    texts = [text for text, _style in lines]
    notes = convergence.explain_cells(texts) if detail == FULL else []
    notes.append(convergence.explain_marks(texts))
    return [line for note in notes if note for line in layout.wrap("", note, "dim")]


def _tabulate_faults(faults: Sequence[FaultRow], layout: Layout, detail: int) -> list[Line]:
    """A row for each fault. The details get a second table, so that neither is too wide."""
    if detail != FULL:
        return _format_table(convergence.fault_table(_list_telling_faults(faults), _choose_columns(faults)), layout)
    lines: list[Line] = []
    for columns in (convergence.MAIN_COLUMNS, convergence.DETAIL_COLUMNS):
        header, rows = convergence.fault_table(faults, columns)
        shown_rows = rows[:MAX_FAULTS_SHOWN] if convergence.has_many_faults(faults) else rows
        lines += _format_table(convergence.Table(header, shown_rows), layout)
    return lines


def _choose_columns(faults: Sequence[FaultRow]) -> list[str]:
    """A user's own operations need only one downtime each."""
    has_parts = bool(list_part_figures(faults, DOWNTIME_OF)) and not keeps_log(faults)
    return [name for name in convergence.MAIN_COLUMNS if not (has_parts and name == ONSET_DOWNTIME)]


def _list_telling_faults(faults: Sequence[FaultRow]) -> list[FaultRow]:
    """The campaign's faults, and those of the further round that supply a recovery or a downtime which they lack."""
    figures = convergence.add_part_columns(_choose_columns(faults), faults)
    telling_ids = {sample.row["fault"] for figure in figures for sample in select_samples(faults, figure)}
    return [row for row in faults if not row.get("is_further") or row["fault"] in telling_ids]


def _tabulate_kinds(faults: Sequence[FaultRow], layout: Layout, detail: int) -> list[Line]:
    """The medians of each kind of fault."""
    names = recovery_text.MEDIAN_FIGURES if detail == FULL else _choose_columns(faults)
    header, rows = recovery_text.median_table(faults, names)
    shown_rows = rows[:MAX_FOLDED_KINDS_SHOWN] if detail == FOLDED else rows
    lines = _format_table(convergence.Table(header, shown_rows), layout)
    if len(shown_rows) < len(rows):
        lines += layout.wrap("", f"the report has {format_count(len(rows) - len(shown_rows), 'more kind')} of fault")
    return lines


def _describe_cases(faults: Sequence[FaultRow], layout: Layout, clock: RunClock, max_lines: int | None) -> list[Line]:
    """The slowest recovery and what stands out, as far as there is room."""
    format_moment = partial(clock.format, digits=0)
    slowest: list[Line] = []
    for row in list_slowest(faults)[:1]:
        slowest += layout.wrap("slowest    ", recovery_text.describe_case(row, format_moment))
    sentences = remarks.list_remarks(faults, format_moment)
    observed = [line for sentence in sentences for line in layout.wrap("observed   ", sentence, "yellow")]
    pointer_text = f"the report has {format_count(len(sentences), 'remark')} on these faults"
    pointer = layout.wrap("observed   ", pointer_text, "yellow") if sentences else []
    for lines in (slowest + observed, observed, slowest + pointer):
        if max_lines is None or len(lines) <= max_lines:
            return lines
    return pointer


def _tabulate_slowest(faults: Sequence[FaultRow], layout: Layout) -> list[Line]:
    lines = _tabulate_faults(faults, layout, FULL)
    if lines:
        lines += layout.wrap("", "these are the slowest faults; all are in faults.csv, beside the report")
    return lines


def _format_table(table: convergence.Table, layout: Layout) -> list[Line]:
    header, rows = convergence.drop_gaps_between_requests(table)
    return [(line, "") for line in _fit_table([header, *rows], layout.width)] if rows else []


def _fit_table(rows: Sequence[Sequence[str]], width: int | None) -> list[str]:
    """Leaves out the last columns until the table fits; the report has them all.

    Those of the parts of a user's protocol go into a further table.
    """
    header, count = rows[0], len(rows[0])
    while width is not None and count > 2 and max(map(len, align_columns([row[:count] for row in rows]))) > width:
        count -= 1
    lines = align_columns([row[:count] for row in rows])
    if places := [place for place in range(count, len(header)) if is_part_figure(header[place])]:
        lines += _fit_table([[row[0], *(row[place] for place in places)] for row in rows], width)
    return lines


def _describe_own_metrics(checks: Sequence[CheckDocument], layout: Layout) -> list[Line]:
    """What the campaign's own check has measured: `consensus 3.25 s, hops 2 (median)`."""
    texts = []
    for name, measure in (entry for check in checks for entry in check.get("measures", {}).items()):
        remark = "(last)" if "points" in measure else "(median)" if "quantiles" in measure else ""
        texts.append(
            " ".join(filter(None, [name, convergence.format_number(measure["value"], 3), measure.get("unit"), remark]))
        )
    return layout.wrap("measured   ", ", ".join(texts), max_lines=MAX_MEASURED_LINES) if texts else []


def _describe_node_metrics(metrics: Mapping[str, Any], layout: Layout) -> list[Line]:
    """The metrics by which Maelstrom nodes are compared."""
    per_operation = metrics["messages_per_operation"]
    lines = layout.wrap("messages   ", f"{per_operation:g} per operation, between nodes and with services")
    if (latency := metrics.get("stable_latency_ms", {})).get("count"):
        text = f"median {latency['p50']:.0f} ms, maximum {latency['max']:.0f} ms until all nodes have a value"
        lines += layout.wrap("latency    ", text)
        if metrics["starved"]:
            lines += layout.wrap(" " * 11, "nodes had to wait for a processor, so both metrics may be too high")
    return lines
