"""Draws a comparison: one chart with each family's change against the limit, and the distributions behind it.

`brownout compare` writes it as a page, and the live page uses the same drawings. Takes the document from
measuring/comparing/compare.py; must not compute statistics, and must not judge.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.own_metrics import HIGHER
from ...errors import UsageError
from ...measuring.comparing.findings import BETTER, list_findings, list_undecided, pick_family_rows
from ...measuring.comparing.limits import WORSE, Row
from ...util.atomic_write import write_text
from . import curves, svg, templates
from .chart_files import BOX, LINE, Chart
from .comparison_text import (
    IN_DOUBT,
    SAMPLE_NOUNS,
    describe_change,
    find_unit,
    format_side,
    format_sides,
    has_percentage,
    list_answer_lines,
    list_distinct_rows,
    list_method_lines,
    name_family,
    name_result,
    name_row_in_words,
    tabulate,
)
from .convergence import MARKS_NOTE
from .svg import CHART_WIDTH, LEFT_GUTTER, AxisScale

MAX_DISTRIBUTIONS = 8
AXIS_HEIGHT, LINE_HEIGHT = 24.0, 40.0  # a line has its name above its bar, so that a narrow page keeps its width
AXIS_LEFT, AXIS_RIGHT = LEFT_GUTTER + 70, CHART_WIDTH - 70
# The axis has the candidate as a multiple of the baseline. Whatever lies further out gets an arrow at its end.
MIN_RATIO, MAX_RATIO = 1 / 4, 8.0
TICK_RATIOS = (0.25, 0.5, 1.0, 2.0, 4.0, 8.0)
STYLE_BY_RESULT = {WORSE: "worse", IN_DOUBT: "doubted", BETTER: "moved"}
STYLE_NAMES = {"worse": WORSE, "doubted": IN_DOUBT, "moved": BETTER, "still": "any other"}
ARROW = Markup('<path class="beyond" d="M{} {}l{} -6v12z"/>')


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


def comparison_context(comparison: Mapping[str, Any]) -> dict[str, Any]:
    """What comparison_body.html shows."""
    rows = [row for row in _pick_shown_rows(comparison) if row["shift"] is not None]
    drawable = [row for row in rows if row["low"] is not None and min(map(min, row["values"].values())) >= 0]
    distinct_rows = list_distinct_rows(comparison)
    table = tabulate(comparison, distinct_rows)
    return {
        "answer": list_answer_lines(comparison),
        "overview": _draw_overview(comparison, rows) if rows else None,
        "remarks": [*list_method_lines(comparison), *comparison["notes"], *comparison.get("caveats", ())],
        "table": table,
        "marks_note": MARKS_NOTE,
        "distributions": [_draw_distributions(comparison, row) for row in drawable[:MAX_DISTRIBUTIONS]],
    }


def _pick_shown_rows(comparison: Mapping[str, Any]) -> list[Row]:
    """The row of each finding, and one for each other family."""
    all_rows = comparison["metrics"]
    rows = [finding.row for finding in list_findings(all_rows)]
    rows += list_undecided(all_rows, bool(comparison["differences"]))
    shown = {(row["group"], row["family"]) for row in rows}
    other_rows = (row for row in all_rows if row["shift"] is not None and (row["group"], row["family"]) not in shown)
    return rows + pick_family_rows(other_rows)


def _draw_overview(comparison: Mapping[str, Any], rows: Sequence[Row]) -> Chart:
    """A line for each row, with its change, its interval and its limit."""
    title = "The change in each family of metrics"
    scale = AxisScale(MIN_RATIO, MAX_RATIO, AXIS_LEFT, AXIS_RIGHT, is_logarithmic=True)
    bottom = AXIS_HEIGHT + LINE_HEIGHT * len(rows)
    parts = []
    for ratio in TICK_RATIOS:
        label = f"{100 * (ratio - 1):+.0f} %" if ratio != 1 else "0"
        parts.append(svg.text(scale(ratio), AXIS_HEIGHT - 8, label, "tick", "middle"))
        parts.append(svg.line(scale(ratio), AXIS_HEIGHT, scale(ratio), bottom, "drop" if ratio == 1 else "grid"))
    for index, row in enumerate(rows):
        parts += _draw_line(comparison, row, scale, AXIS_HEIGHT + LINE_HEIGHT * index)
    legend = [(BOX.format(f"interval {style}"), name) for style, name in STYLE_NAMES.items()]
    limit_mark = Markup('<line class="break" x1="11" x2="11" y2="12"/>')
    legend += [(limit_mark, f"limit of {comparison['limit_percent']:g} %"), (ARROW.format(16, 6, -10), "off the scale")]
    note = "The stroke is the change, and the bar its 95 % interval. A bound has neither."
    return Chart(title, svg.chart(bottom + 4, title, parts), legend, note)


def _draw_line(comparison: Mapping[str, Any], row: Row, scale: AxisScale, top: float) -> list[Markup]:
    def find_ratio(change: float) -> float:
        return float(1 + change / abs(row["before"]["typical"]))

    def place(change: float) -> float:
        return scale(min(MAX_RATIO, max(MIN_RATIO, find_ratio(change))))

    # A narrow page leaves out what has the class `id`. The values need the metric's name, and not that of its family.
    name = name_row_in_words(comparison, row)
    aside = "".join(row["words"].partition(", ")[1:])
    head, _aside, tail = name.partition(aside) if aside else (name, "", "")
    label = Markup('<tspan class="id">{}: </tspan>{}<tspan class="id">{}</tspan>{}, {}').format(
        name_family(comparison, row), head, aside, tail, format_sides(row)
    )
    parts = [svg.text(LEFT_GUTTER, top + 14, label, "name backed")]
    if not has_percentage(row):
        return parts
    middle, style = top + 25, STYLE_BY_RESULT.get(name_result(row), "still")
    low, high = (row["shift"], row["shift"]) if row["low"] is None else (row["low"], row["high"])
    left, right, tooltip = place(low), place(high), describe_change(comparison, row)
    parts.append(svg.rectangle(left - 3, middle - 5, right - left + 6, 10, f"interval {style}", tooltip, 2))
    if MIN_RATIO <= find_ratio(row["shift"]) <= MAX_RATIO:
        parts.append(svg.line(place(row["shift"]), middle - 6, place(row["shift"]), middle + 6, "rule strong"))
    parts += [ARROW.format(AXIS_LEFT - 50, middle, 10)] if find_ratio(low) < MIN_RATIO else []
    parts += [ARROW.format(AXIS_RIGHT + 50, middle, -10)] if find_ratio(high) > MAX_RATIO else []
    if row["allowed"] is not None:
        limit_x = place(-row["allowed"] if row["better"] == HIGHER else row["allowed"])
        parts.append(svg.line(limit_x, middle - 7, limit_x, middle + 7, "break"))
    return parts


def _draw_distributions(comparison: Mapping[str, Any], row: Row) -> Chart:
    """The cumulative distributions of both sides in one chart."""
    name, unit, samples = name_row_in_words(comparison, row), find_unit(row), {}
    for role, side in (("baseline", "before"), ("candidate", "after")):
        values = sorted(row["values"][side])
        samples[f"{role}: {len(values)} {SAMPLE_NOUNS[row['over']]}s, typically {format_side(row, side)}"] = values
    drawing = curves.cdf_chart(samples, f"{name}: the distributions of both sides", fitted_unit=unit or " ")
    assert drawing is not None
    legend = [(LINE.format(style), label) for style, label in curves.legend_entries(samples)]
    return Chart(name[0].upper() + name[1:], drawing, legend)
