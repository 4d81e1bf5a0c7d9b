"""Draws one metric of a study against one key: medians or means, their intervals, and the theory.

A chart carries its own style and legend, so that it also works as a file. It stays readable in one column of a paper,
and in grey: its text is large, and each line has its own marker. Must not know what the numbers mean.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from math import ceil
from textwrap import wrap
from typing import Any, NamedTuple

from markupsafe import Markup

from . import svg
from .convergence import format_number
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale

COLOURS = ("#0b6b6b", "#c0632b", "#5b57a6", "#8a8f3c", "#a23b72", "#4b7fb0")
MARKERS = (  # paths around a point: circle, square, triangle, diamond, inverted triangle, cross
    "m-8 0a8 8 0 1 0 16 0a8 8 0 1 0-16 0", "m-7-7h14v14h-14z", "m0-9l9 16h-18z", "m0-10l9 10l-9 10l-9-10z",
    "m0 9l9-16h-18z", "m-9-9l18 18m0-18l-18 18",
)  # fmt: skip
BOUND_ARROWS = {"≤": "m-9 13l9 9l9-9", ">": "m-9-13l9-9l9 9"}  # they point to where the true value may be
MAX_LINES = len(MARKERS)
STYLE = Markup(
    "<style>.plot text{{font:24px Helvetica,Arial,sans-serif;fill:#1d1f22}} .plot .sheet{{fill:#fff}}"
    " .plot .grid{{stroke:#ddd}} .plot .axis{{stroke:#1d1f22;stroke-width:1.5}} {}"
    " .plot .method{{font-size:21px;opacity:.75}} .plot .tick{{transform:translate(-4px,4px)}}"
    " .plot .band{{stroke:none;fill-opacity:.18}}"
    " .plot .trace{{fill:none}} .plot .model{{fill:none;stroke-dasharray:9 8;stroke-width:2}}</style>"
).format(" ".join(f".plot .s{index}{{stroke:{rgb};fill:{rgb};stroke-width:3}}" for index, rgb in enumerate(COLOURS)))
TOP, BOTTOM, RIGHT = 92.0, 470.0, CHART_WIDTH - RIGHT_MARGIN
X_INSET, LETTER_WIDTH, LEGEND_ROW_HEIGHT, DODGE = 50, 13, 36, 6
LABEL_GAP, LABEL_HEIGHT, MAX_LABEL_ROWS = 28, 28, 3
ERROR_NAME = "error of the measurement"
MARKERS_PER_CURVE, MAX_TICK_LENGTH, MAX_Y_TICKS = 5, 7, 14
# An axis is logarithmic if the values of each line span this factor.
LOGARITHMIC_X_FROM, LOGARITHMIC_Y_FROM = 4, 50
LOGARITHMIC_NOTE = " (log scale)"
MAX_LEGEND_LETTERS = int(CHART_WIDTH - LEFT_GUTTER - 54) // LETTER_WIDTH  # in one row


class ChartPoint(NamedTuple):
    """x: a number, or the name of a category. With `low` but no `high`, the interval has no upper end.

    error: how far the measurement of `y` may be off. It is drawn as a pale bar.
    """

    x: Any
    y: float
    low: float | None = None
    high: float | None = None
    marks: str = ""
    error: float = 0.0


class ChartLine(NamedTuple):
    name: str
    points: list[ChartPoint]
    theory: list[ChartPoint]
    theory_name: str = "theory"


def draw_study_chart(
    lines: Sequence[ChartLine], x_label: str, y_label: str, method: str = "", neighbours: Sequence[ChartLine] = ()
) -> Markup:
    """method: what a point is, for the title's second line. neighbours: other charts' lines, for the same y axis."""
    points = [point for line in lines for point in (*line.points, *line.theory)]
    place_x, x_ticks = _choose_x_axis([point.x for point in points])
    if isinstance(place_x, AxisScale) and place_x.is_logarithmic:
        x_label += LOGARITHMIC_NOTE
    y_scale = _choose_shared_y_scale(lines, neighbours)
    parts = []
    for index, line in enumerate(lines):
        parts += _draw_theory(lines, index, place_x, y_scale)
        dodge = DODGE * (index - (len(lines) - 1) / 2)  # so that intervals do not hide each other
        parts += _draw_line(line, index, [place_x(point.x) + dodge for point in line.points], y_scale)
    marked_points = [point for line in lines for point in line.points if point.marks]
    parts += _draw_labels([(place_x(point.x), y_scale(point.y), point.marks) for point in marked_points])
    return _frame_chart(lines, parts, [(place_x(tick), tick) for tick in x_ticks], y_scale, x_label, y_label, method)


def _choose_shared_y_scale(lines: Sequence[ChartLine], neighbours: Sequence[ChartLine]) -> AxisScale:
    points = [point for line in lines for point in (*line.points, *line.theory)]
    is_steep = all(map(_is_steep, (*lines, *neighbours))) and all(point.y > 0 for point in points)  # a formula may be 0
    return _choose_y_scale([*points, *(point for line in neighbours for point in line.points)], is_steep)


def _draw_theory(
    lines: Sequence[ChartLine], index: int, place_x: Callable[[Any], float], y_scale: AxisScale
) -> list[Markup]:
    """That of one line, unless an earlier line has the same."""
    theory = lines[index].theory
    if not theory or theory in (earlier.theory for earlier in lines[:index]):
        return []
    curve = sorted((place_x(point.x), y_scale(point.y)) for point in theory)
    pieces = [curve]

    # Categories have nothing between them, so each gets a short line of its own.
    has_categories = any(isinstance(point.x, str) for line in lines for point in (*line.points, *line.theory))
    if has_categories or len(curve) == 1:
        pieces = [[(x - X_INSET, y), (x + X_INSET, y)] for x, y in curve]
    return [svg.polyline(piece, f"s{index} model", "theory") for piece in pieces]


def _is_steep(line: ChartLine) -> bool:
    ys = [point.y for point in line.points]
    is_above_zero = all(
        point.error < point.y for point in line.points
    )  # a logarithmic axis has no room for such errors
    return is_above_zero and 0 < min(ys) * LOGARITHMIC_Y_FROM <= max(ys)


def draw_curve_chart(lines: Sequence[ChartLine], x_label: str, y_label: str, *, is_cumulative: bool = False) -> Markup:
    """Draws lines of many points, with a few markers: series with bands, or cumulative distributions as steps."""
    points = [point for line in lines for point in line.points]
    xs, ys = [point.x for point in points], [point.y for point in points]
    low_x = min(0, *xs) if is_cumulative else min(xs)
    x_scale = AxisScale(low_x, max(xs) if max(xs) > low_x else low_x + 1, LEFT_GUTTER, RIGHT - X_INSET)
    ys += [point.low for point in points if point.low is not None]
    is_steep = 0 < min(ys) * LOGARITHMIC_Y_FROM <= max(ys)
    y_scale = AxisScale(0, 1, BOTTOM, TOP) if is_cumulative else _choose_y_scale(points, is_steep)
    parts: list[Markup] = []
    for index, line in enumerate(lines):
        curve = [(x_scale(point.x), y_scale(point.y)) for point in line.points]
        if band := [point for point in line.points if point.low is not None and point.high is not None]:
            edge = [*((point.x, point.low) for point in band), *((point.x, point.high) for point in reversed(band))]
            parts.insert(0, svg.polyline([(x_scale(x), y_scale(y or 0)) for x, y in edge], f"s{index} band"))
        spacing = ceil(len(curve) / MARKERS_PER_CURVE)
        parts += [_draw_marker(index, *point) for point in curve[spacing * (index + 1) // (len(lines) + 1) :: spacing]]
        if is_cumulative:
            curve = [step for (_, below), (x, y) in pairwise([(0, BOTTOM), *curve]) for step in ((x, below), (x, y))]
        parts.append(svg.polyline(curve, f"s{index} trace", line.name))
    return _frame_chart(lines, parts, [(x_scale(tick), tick) for tick in x_scale.ticks(8)], y_scale, x_label, y_label)


def _format_tick(value: float) -> str:
    text = format_number(value)
    return text if len(text) <= MAX_TICK_LENGTH else f"{value:.3g}"


def _frame_chart(
    lines: Sequence[ChartLine], drawn_lines: Sequence[Markup], x_ticks: Sequence[tuple[float, Any]], y_scale: AxisScale,
    x_label: str, y_label: str, method: str = "",
) -> Markup:  # fmt: skip
    """Adds the axes and the legend. x_ticks: (pixel, value)."""
    y_ticks = list(y_scale.ticks(6))
    y_label += LOGARITHMIC_NOTE if y_scale.is_logarithmic else ""
    parts = [
        svg.horizontal_grid(y_scale, y_ticks[:: 1 + len(y_ticks) // MAX_Y_TICKS], _format_tick),
        svg.polyline([(LEFT_GUTTER, TOP), (LEFT_GUTTER, BOTTOM), (RIGHT, BOTTOM)], "axis trace"),
        svg.text(24, 32, y_label),
        svg.text((LEFT_GUTTER + RIGHT) / 2, BOTTOM + 70, x_label, anchor="middle"),
    ]
    if method:
        parts.append(svg.text(24, 62, method, "method"))
        y_label += f", {method}"
    free_from_x = 0.0
    for x, tick in x_ticks:
        label = tick if isinstance(tick, str) else _format_tick(tick)
        parts.append(svg.line(x, BOTTOM, x, BOTTOM + 8, "axis"))
        if x - len(label) * LETTER_WIDTH / 2 >= free_from_x:
            parts.append(svg.text(x, BOTTOM + 34, label, anchor="middle"))
            free_from_x = x + (len(label) + 1) * LETTER_WIDTH / 2
    parts += drawn_lines
    legend, height = _draw_legend(lines, BOTTOM + 112)
    sheet = svg.rectangle(0, 0, CHART_WIDTH, height, "sheet")
    plot = Markup('<g class="plot">{}</g>').format(Markup("").join([sheet, *parts, *legend]))
    return svg.chart(height, f"{y_label}, against {x_label}", [STYLE, plot])


def _choose_x_axis(values: Sequence[Any]) -> tuple[Callable[[Any], float], list[Any]]:
    """Returns a function from value to pixel, and the ticks."""
    ticks = list(dict.fromkeys(values))
    if len(ticks) == 1 or any(isinstance(value, str) for value in ticks):
        slots = AxisScale(-0.5, len(ticks) - 0.5, LEFT_GUTTER, RIGHT)
        return lambda value: slots(ticks.index(value)), ticks
    ticks.sort()
    grows_by_factors = len(ticks) > 2 and ticks[-1] - ticks[-2] >= 2 * (ticks[1] - ticks[0])
    are_round = all(float(f"{tick:.3g}") == tick for tick in ticks)  # settings are, and measurements are not
    is_logarithmic = are_round and grows_by_factors and 0 < ticks[0] * LOGARITHMIC_X_FROM <= ticks[-1]
    scale = AxisScale(ticks[0], ticks[-1], LEFT_GUTTER + X_INSET, RIGHT - X_INSET, is_logarithmic)
    return scale, ticks if are_round else scale.ticks(8)


def _choose_y_scale(points: Sequence[ChartPoint], is_logarithmic: bool) -> AxisScale:
    values = [
        value for point in points for value in (point.y, point.y + point.error, point.low, point.high) if value
    ] or [1.0]
    if is_logarithmic and min(values) > 0:
        return AxisScale(min(values) / 1.5, max(values) * 1.5, BOTTOM, TOP, is_logarithmic=True)
    step = svg.nice_tick_step(max(0, *values) - min(0, *values), 6)
    return AxisScale(min(0, *values), ceil(max(0, *values) / step) * step, BOTTOM, TOP)


def _draw_line(line: ChartLine, index: int, positions: Sequence[float], y_scale: AxisScale) -> list[Markup]:
    placed, style = sorted(zip(positions, line.points, strict=True), key=lambda pair: pair[0]), f"s{index}"
    has_categories = any(isinstance(point.x, str) for point in line.points)
    curve = [(x, y_scale(point.y)) for x, point in placed]
    parts = [] if has_categories else [svg.polyline(curve, f"{style} trace", line.name)]
    for x, point in placed:
        if point.error:
            top_y, bottom_y = y_scale(point.y + point.error), y_scale(max(0.0, point.y - point.error))
            parts.append(svg.rectangle(x - 12, top_y, 24, bottom_y - top_y, f"{style} band", ERROR_NAME))
        if point.low is not None:
            # A mean's interval may reach down to 0, which a logarithmic axis lacks.
            low_y = BOTTOM if y_scale.is_logarithmic and point.low <= 0 else y_scale(point.low)
            ends_y = [low_y] if point.high is None else [low_y, y_scale(point.high)]
            parts.append(svg.line(x, ends_y[0], x, TOP if point.high is None else ends_y[1], f"{style} range"))
            parts += [svg.line(x - 8, y, x + 8, y, style) for y in ends_y]
        if arrow := BOUND_ARROWS.get(point.marks[:1]):  # a crowded chart may have no room for its label
            parts.append(Markup('<path d="M{:g} {:g}{}" class="{} trace"/>').format(x, y_scale(point.y), arrow, style))
        parts.append(_draw_marker(index, x, y_scale(point.y)))
    return parts


def _draw_labels(labels: Sequence[tuple[float, float, str]]) -> list[Markup]:
    """labels: a point, and its text. One that would cover another moves up, or is left to the table."""
    parts, taken = [], list[tuple[float, float, float]]()
    for x, point_y, text in sorted(set(labels), key=lambda label: (label[0], -label[1], label[2])):
        width = LETTER_WIDTH * len(text)
        left = x - LABEL_GAP - width if x + LABEL_GAP + width > CHART_WIDTH else x + LABEL_GAP
        used_ys = [y for from_x, until_x, y in taken if from_x < left + width and left < until_x]
        places = (point_y - 10 - LABEL_HEIGHT * row for row in range(MAX_LABEL_ROWS))
        free_ys = [y for y in places if y >= TOP - 10 and all(abs(y - used_y) >= LABEL_HEIGHT for used_y in used_ys)]
        if free_ys:
            taken.append((left, left + width, free_ys[0]))
            parts.append(svg.text(left, free_ys[0], text, "mark"))
    return parts


def _draw_marker(index: int, x: float, y: float) -> Markup:
    return Markup('<path d="M{:g} {:g}{}" class="s{}"/>').format(x, y, MARKERS[index], index)


def _draw_legend(lines: Sequence[ChartLine], y: float) -> tuple[list[Markup], float]:
    """Returns its parts, and where the chart ends."""
    parts: list[Markup] = []
    x = LEFT_GUTTER
    theory_names = [line.theory_name for line in lines if line.theory][:1]
    error_names = [ERROR_NAME] if any(point.error for line in lines for point in line.points) else []
    for index, name in enumerate([line.name for line in lines] + theory_names + error_names):
        width = 84 + len(name) * LETTER_WIDTH
        if x > LEFT_GUTTER and x + width > CHART_WIDTH:
            x, y = LEFT_GUTTER, y + LEGEND_ROW_HEIGHT
        if index < len(lines) + len(theory_names):
            parts.append(svg.line(x, y - 8, x + 44, y - 8, f"s{index}" if index < len(lines) else "axis model"))
        else:
            parts.append(svg.rectangle(x + 10, y - 22, 24, 28, "s0 band"))
        parts += [_draw_marker(index, x + 22, y - 8)] if index < len(lines) else []
        for row, text in enumerate(wrap(name, MAX_LEGEND_LETTERS)):
            y += LEGEND_ROW_HEIGHT if row else 0
            parts.append(svg.text(x + 54, y, text))
        x += width
    return parts, y + 20
