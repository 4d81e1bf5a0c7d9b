"""Draws a comparison: one chart with each metric's change against the limit, and the distributions of the worst.

`brownout compare` writes it as a page, and the live page uses the same drawings. Takes the document from
measuring/comparing/compare.py; must not compute statistics, and must not judge.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.own_metrics import HIGHER
from ...errors import UsageError
from ...measuring.comparing.compare import format_verdict_summary
from ...measuring.comparing.limits import NO_WORSE, WORSE
from ...util.atomic_write import write_text
from . import curves, svg, templates
from .chart_files import BOX, LINE, Chart
from .comparison_text import (
    describe_change,
    describe_no_change,
    find_unit,
    format_side,
    list_changes,
    list_method_lines,
    list_sides,
    name_row,
    name_row_in_words,
    tabulate,
)
from .svg import CHART_WIDTH, AxisScale

MAX_LINES, MAX_DISTRIBUTIONS = 200, 8
NAME_GUTTER, MAX_NAME_LENGTH, AXIS_HEIGHT, LINE_HEIGHT = 330, 50, 24.0, 17.0
# The axis has the candidate as a multiple of the baseline. Whatever lies further out is drawn at its end.
MIN_RATIO, MAX_RATIO = 1 / 4, 8.0
TICK_RATIOS = (0.25, 0.5, 1.0, 1.5, 2.0, 4.0, 8.0)
STYLE_NAMES = {"worse": "worse", "doubted": "in the way of a pass", "still": "cannot be told", "moved": "no worse"}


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
    return f"{format_verdict_summary(comparison)}.{no_change}{notes}"


def comparison_context(comparison: Mapping[str, Any]) -> dict[str, Any]:
    """What comparison_body.html shows."""
    compared = [row for row in comparison["metrics"] if row["shift"] is not None]
    drawable = [row for row in compared if row["low"] is not None and min(map(min, row["values"].values())) >= 0]
    return {
        "sides": list_sides(comparison),
        "overview": _draw_overview(comparison, compared) if compared else None,
        "changes": list_changes(comparison),
        "summary": summarize_comparison(comparison),
        "method": list_method_lines(comparison),
        "table": tabulate(comparison, comparison["metrics"]),
        "distributions": [_draw_distributions(comparison, row) for row in drawable[:MAX_DISTRIBUTIONS]],
    }


def _draw_overview(comparison: Mapping[str, Any], rows: Sequence[Mapping[str, Any]]) -> Chart:
    """A line for each row, with its change, its interval and its limit."""
    title, shown = "The change of each metric, with the worst first", rows[:MAX_LINES]
    scale = AxisScale(MIN_RATIO, MAX_RATIO, NAME_GUTTER, CHART_WIDTH - 40, is_logarithmic=True)
    bottom = AXIS_HEIGHT + LINE_HEIGHT * len(shown)
    parts = []
    for ratio in TICK_RATIOS:
        label = f"{100 * (ratio - 1):+.0f} %" if ratio != 1 else "baseline"
        parts.append(svg.text(scale(ratio), AXIS_HEIGHT - 8, label, "tick", "middle"))
        parts.append(svg.line(scale(ratio), AXIS_HEIGHT, scale(ratio), bottom, "drop" if ratio == 1 else "grid"))
    for index, row in enumerate(shown):
        parts += _draw_line(comparison, row, scale, AXIS_HEIGHT + LINE_HEIGHT * index)
    legend = [(BOX.format(f"interval {style}"), name) for style, name in STYLE_NAMES.items()]
    legend.append(
        (Markup('<line class="break" x1="11" x2="11" y2="12"/>'), f"limit of {comparison['limit_percent']:g} %")
    )
    note = "The stroke is the change, and the bar its 95 % interval."
    if len(rows) > len(shown):
        note += f" The table has {len(rows) - len(shown)} more."
    return Chart(title, svg.chart(bottom + 4, title, parts), legend, note)


def _draw_line(comparison: Mapping[str, Any], row: Mapping[str, Any], scale: AxisScale, top: float) -> list[Markup]:
    def place(change: float) -> float:
        baseline = abs(row["before"]["typical"])
        share = change / baseline if baseline else math.copysign(MAX_RATIO, change) * bool(change)
        return scale(min(MAX_RATIO, max(MIN_RATIO, 1 + share)))

    name, middle = name_row(comparison, row), top + LINE_HEIGHT / 2
    label = name if len(name) <= MAX_NAME_LENGTH else name[: MAX_NAME_LENGTH - 1] + "…"
    style = "doubted" if row["doubt"] else {WORSE: "worse", NO_WORSE: "moved"}.get(row["result"], "still")
    x = place(row["shift"])
    left, right = (x, x) if row["low"] is None else (place(row["low"]), place(row["high"]))
    tooltip = describe_change(comparison, row)
    parts = [
        svg.text(NAME_GUTTER - 14, middle + 4, label, "name", "end"),
        svg.rectangle(left - 3, middle - 5, right - left + 6, 10, f"interval {style}", tooltip, 2),
        svg.line(x, middle - 6, x, middle + 6, "rule strong"),
    ]
    if row["allowed"] is not None:
        limit_x = place(-row["allowed"] if row["better"] == HIGHER else row["allowed"])
        parts.append(svg.line(limit_x, top, limit_x, top + LINE_HEIGHT, "break"))
    return parts


def _draw_distributions(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> Chart:
    """The cumulative distributions of both sides in one chart."""
    name, unit, samples = name_row_in_words(comparison, row), find_unit(row), {}
    for role, side in (("baseline", "before"), ("candidate", "after")):
        values = sorted(row["values"][side])
        samples[f"{role}: {len(values)} {row['over']}, typically {format_side(row[side], unit)}"] = values
    drawing = curves.cdf_chart(samples, f"{name}: the distributions of both sides", fitted_unit=unit or " ")
    assert drawing is not None
    legend = [(LINE.format(style), label) for style, label in curves.legend_entries(samples)]
    return Chart(name[0].upper() + name[1:], drawing, legend)
