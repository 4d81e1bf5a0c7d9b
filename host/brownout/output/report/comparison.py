"""Draws a comparison of groups of runs: per metric, each run's median, both groups' medians, and the shift.
For two nights, it draws the distributions of their figures together.

`brownout compare --out` writes it as a page, and the live page uses the same drawings. Takes the document from
`analysis.compare`; must not compute statistics, and must not judge.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.own_metrics import HIGHER
from ...errors import UsageError
from ...measuring.comparing.compare import format_verdict_summary as summarize_verdicts
from ...measuring.comparing.compare import is_tested, read_sides
from ...measuring.comparing.compare_nights import FAULTS, find_sample_key
from ...measuring.comparing.run_summary import metric_sort_key
from ...measuring.metrics.kind_metrics import NIGHT_METRICS, list_kind_metrics
from ...util.atomic_write import write_text
from ...util.plurals import format_count
from . import curves, svg, templates
from .chart_files import LINE, Chart
from .comparison_text import (
    describe_no_change,
    find_unit,
    format_change,
    format_side,
    list_changes,
    list_difference_lines,
    name_row,
    name_row_in_words,
)
from .convergence import NO_VALUE, Table, format_figure, format_marks, format_number
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale

GROUP_SIDES = (("before", "first"), ("after", "second"))  # (key in the document, CSS class)
MAX_NAME_LENGTH = 17  # of a group's name, to the left of a drawing
ROW_HEIGHT = 34.0
NIGHTS_NOTE = "the intervals cover these two nights, and not what differs from night to night"


def write_comparison(comparison: Mapping[str, Any], path: Path) -> Path:
    """Writes a single page that opens offline."""
    template = templates.create_environment().get_template("comparison.html")
    html = template.render(document=comparison, **comparison_context(comparison))
    try:
        write_text(path, html)
    except OSError as error:
        raise UsageError(
            f"{path}: cannot be written ({error.strerror}); give --out a file in an existing folder"
        ) from error
    return path


def summarize_comparison(comparison: Mapping[str, Any]) -> str:
    """Summarises the verdicts, and says so if no metric has changed."""
    no_change = "" if list_changes(comparison) else f" {describe_no_change(comparison).capitalize()}."
    notes = "".join(f" Note: {note}." for note in comparison.get("notes", ()))
    return f"{summarize_verdicts(comparison)}.{no_change}{notes}"


def describe_method(comparison: Mapping[str, Any]) -> list[str]:
    """What a reader must know of a comparison with few runs."""
    if comparison.get("nights"):
        return [NIGHTS_NOTE]
    return [comparison["too_few"]] if comparison["too_few"] else []


def _list_night_rows(comparison: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """The rows that are compared over faults, by group and by kind, and after them those compared over stretches."""

    def find_place(row: Mapping[str, Any]) -> tuple[Any, ...]:
        group_index = list(comparison["groups"]).index(row["group"])
        if FAULTS not in row:
            return group_index, True, not row["metric"].endswith("_ms"), metric_sort_key(row["metric"])
        metric, kind = list_kind_metrics()[row["metric"]]
        return group_index, False, kind, NIGHT_METRICS.index(metric)

    return sorted(filter(find_sample_key, comparison["metrics"]), key=find_place)


def comparison_tables(comparison: Mapping[str, Any]) -> list[Table]:
    """One table for each cell and each group after the first; the page and the terminal share them."""
    return [*_list_night_tables(comparison), *_list_run_tables(comparison)]


def _list_night_tables(comparison: Mapping[str, Any]) -> list[Table]:
    first_group, tables = next(iter(comparison["groups"])), []
    for (group, key), rows in groupby(_list_night_rows(comparison), lambda row: (row["group"], find_sample_key(row))):
        header = [f"median of the {key}", first_group, group, "shift", "in %", "95 % interval", key]
        header.append("result" if "result" in comparison else "significant")
        tables.append(Table(header, [_format_night_row(comparison, row) for row in rows]))
    return tables


def _format_night_row(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> list[str]:
    sides = read_sides(row)
    return [
        name_row_in_words(comparison, row),
        *(format_side(row, side) if side else NO_VALUE for side in sides),
        NO_VALUE if row["shift"] is None else f"{format_change(row, row['shift'])} {find_unit(row)}",
        NO_VALUE if row["percent"] is None else f"{round(row['percent']):+}",
        NO_VALUE if row["low"] is None else f"{format_change(row, row['low'])} .. {format_change(row, row['high'])}",
        " and ".join(str(side["count"] if side else 0) for side in sides),
        row.get("result") or _format_significance(row),
    ]


def _list_run_tables(comparison: Mapping[str, Any]) -> list[Table]:
    first_group, tables = next(iter(comparison["groups"])), []
    run_rows = [row for row in comparison["metrics"] if not find_sample_key(row)]
    for (group, cell), grouped in groupby(run_rows, itemgetter("group", "cell")):
        rows = list(grouped)
        names = [name if cell else f"{name} ({comparison['groups'][name]})" for name in (first_group, group)]
        header = [cell or "metric", *names, "shift", "in %"]
        if any(map(is_tested, rows)):
            header += ["95 % interval", "p-value", "significant"]
        tables.append(Table(header, [_format_row(row)[: len(header)] for row in rows]))
    return tables


def _format_row(row: Mapping[str, Any]) -> list[str]:
    sides = read_sides(row)
    return [
        ", ".join(filter(None, [row["metric"], row["unit"], "higher is better" * (row["better"] == HIGHER)])),
        *(format_figure(side, "median") if side else NO_VALUE for side in sides),
        format_number(row["shift"]),
        NO_VALUE if row["percent"] is None else f"{round(row['percent']):+}",
        NO_VALUE if row["low"] is None else f"{format_number(row['low'])} .. {format_number(row['high'])}",
        format_number(row["chance"], 2),
        _format_significance(row),
    ]


def _format_significance(row: Mapping[str, Any]) -> str:
    if not is_tested(row):
        return NO_VALUE
    return "yes" if row["moved"] else "within error" if row["within_error"] else "no"


def comparison_context(comparison: Mapping[str, Any]) -> dict[str, Any]:
    """What comparison_parts.html shows."""
    return {
        "changes": list_changes(comparison),
        "differences": list_difference_lines(comparison),
        "fault_tables": _list_night_tables(comparison),
        "tables": _list_run_tables(comparison),
        "drawings": metric_charts(comparison),
        "rows_by_name": {name_row(comparison, row): row for row in comparison["metrics"]},
        "distributions": [
            _draw_distributions(comparison, row) for row in _list_night_rows(comparison) if any(read_sides(row))
        ],
        "method": describe_method(comparison) if comparison.get("nights") else [],
        "summary": summarize_comparison(comparison),
    }


def _draw_distributions(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> Chart:
    """The cumulative distributions of both nights' samples in one chart, with a legend that gives their medians."""
    name, groups = name_row_in_words(comparison, row), (next(iter(comparison["groups"])), row["group"])
    samples = {}
    for group, side in zip(groups, read_sides(row), strict=True):
        if side:
            count_text = format_count(side["count"], *(("fault",) if FAULTS in row else ("stretch", "stretches")))
            samples[f"{group}: {count_text}, median {format_side(row, side)}"] = sorted(side["values"])
    drawing = curves.cdf_chart(samples, f"{name}: the distributions of both nights", fitted_unit=find_unit(row))
    assert drawing is not None
    legend = [(LINE.format(style), label) for style, label in curves.legend_entries(samples)]
    return Chart(name[0].upper() + name[1:], drawing, legend)


def metric_charts(comparison: Mapping[str, Any]) -> dict[str, Markup]:
    """Maps each metric for which any run has a value to its drawing. Two nights get their distributions instead."""
    groups = comparison["groups"]
    first_group = next(iter(groups.items()))
    charts = {
        name_row(comparison, row): metric_chart(row, [first_group, (row["group"], groups[row["group"]])])
        for row in comparison["metrics"]
        if row["moved"] and not find_sample_key(row) or not comparison.get("nights")
    }
    return {name: chart for name, chart in charts.items() if chart is not None}


def metric_chart(metric: Mapping[str, Any], groups: Sequence[tuple[str, int]]) -> Markup | None:
    """Draws one row per group (a dot per run, a line for the median, a bar for its interval), then the shift."""
    all_values = [value for side, _ in GROUP_SIDES for value in metric["values"][side]]
    all_values += [bound for side, _ in GROUP_SIDES for bound in _interval_bounds(metric[side])]
    if not all_values:
        return None
    top, row_gap = 8.0, 26.0
    bottom = top + 2 * ROW_HEIGHT
    x_scale = _padded_scale(all_values)
    parts = [svg.vertical_grid(x_scale, top, bottom, max_ticks=9)]
    for index, ((side, style), (name, _)) in enumerate(zip(GROUP_SIDES, groups, strict=True)):
        parts.append(_draw_group_row(metric, side, style, name, x_scale, top + ROW_HEIGHT * index))
    height = bottom + 24
    if metric["shift"] is not None:
        shift_top = bottom + row_gap
        parts += _draw_shift_row(metric, shift_top)
        height = shift_top + ROW_HEIGHT + 24
    return svg.chart(height, f"{metric['metric']}: both groups and the shift between them", parts)


def _interval_bounds(interval: Mapping[str, Any] | None) -> list[float]:
    return [interval[name] for name in ("low", "high") if interval[name] is not None] if interval else []


def _padded_scale(values: Sequence[float]) -> AxisScale:
    """Returns a scale with a margin at both ends."""
    low, high = min(values), max(values)
    margin = (high - low) * 0.05 or abs(high) * 0.05 or 1.0
    return AxisScale(low - margin, high + margin, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)


def _draw_group_row(
    metric: Mapping[str, Any], side: str, style: str, name: str, x_scale: AxisScale, y: float
) -> Markup:
    middle_y = y + ROW_HEIGHT / 2
    label = name if len(name) <= MAX_NAME_LENGTH else name[: MAX_NAME_LENGTH - 1] + "…"
    parts = [svg.text(LEFT_GUTTER - 10, middle_y + 4, label, "name", "end")]
    interval = metric[side]
    bounds = _interval_bounds(interval)
    if len(bounds) == 2:
        parts.append(
            _draw_interval_bar(x_scale, bounds, middle_y, f"of-{style}", f"{name}: median {interval['median']:.4g}")
        )
    for value in metric["values"][side]:
        dot = Markup('<circle cx="{}" cy="{}" r="4" class="run of-{}"><title>{}</title></circle>')
        parts.append(dot.format(x_scale(value), middle_y, style, f"{name}: a run with {value:.4g}"))
    if interval is not None:
        x = x_scale(interval["median"])
        parts.append(svg.line(x, middle_y - 12, x, middle_y + 12, f"curve {style}"))
        parts += [svg.text(x + 5, middle_y - 7, marks)] if (marks := format_marks(interval, "median")) else []
    return Markup("").join(parts)


def _draw_interval_bar(x_scale: AxisScale, bounds: Sequence[float], middle_y: float, style: str, label: str) -> Markup:
    start, end = map(x_scale, bounds)
    tooltip = f"{label}, interval {bounds[0]:.4g} to {bounds[1]:.4g}"
    return svg.rectangle(start, middle_y - 6, end - start, 12, f"interval {style}", tooltip, 2)


def _draw_shift_row(metric: Mapping[str, Any], top: float) -> list[Markup]:
    """Draws the shift on its own axis, with a line at zero."""
    bounds = [metric[name] for name in ("low", "high") if metric[name] is not None]
    x_scale = _padded_scale([0.0, metric["shift"], *bounds])
    bottom, middle = top + ROW_HEIGHT, top + ROW_HEIGHT / 2
    parts = [
        svg.vertical_grid(x_scale, top, bottom, max_ticks=9),
        svg.text(LEFT_GUTTER - 10, middle + 4, "shift", "name", "end"),
    ]
    parts.append(svg.line(x_scale(0.0), top, x_scale(0.0), bottom, "drop"))
    if len(bounds) == 2:
        style = "moved" if metric["moved"] else "still"
        parts.append(_draw_interval_bar(x_scale, bounds, middle, style, f"shift {metric['shift']:.4g}"))
    x = x_scale(metric["shift"])
    parts.append(svg.line(x, middle - 12, x, middle + 12, "rule strong"))
    return parts
