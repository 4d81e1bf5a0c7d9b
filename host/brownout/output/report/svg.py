"""SVG building blocks: axes, marks and lines. Knows about pixels and text, but not about boards or faults.

Colours come from the page's style sheet, by class, so that one drawing works in the light and the dark theme.
Markup.format escapes external text.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace

from markupsafe import Markup

from ..story.clock import RunClock

CHART_WIDTH = 1040  # of every chart, in user units; the page scales it
LEFT_GUTTER = 132  # on the left, for names
RIGHT_MARGIN = 16
TIME_AXIS_GROUP = Markup('<g class="time-axis">{}</g>')  # fit.js lines up all drawings that have one
# for a time axis: name, seconds, and the span above which it is used
TIME_UNITS = (("h", 3600, 14_400), ("min", 60, 600))
CLOCK_STEPS_S = (
    1,
    2,
    5,
    10,
    30,
    60,
    120,
    300,
    600,
    1800,
    3600,
    7200,
    21_600,
    43_200,
)  # between ticks of the time of day


def nice_tick_step(value_span: float, max_ticks: int) -> float:
    """The smallest of 1, 2 or 5 times a power of ten that divides `value_span` into at most `max_ticks` parts."""
    if value_span <= 0:
        return 1.0
    exact_step = value_span / max(1, max_ticks)
    power = 10.0 ** math.floor(math.log10(exact_step))
    for factor in (1, 2, 5, 10):
        if factor * power >= exact_step * 0.999999:
            return float(factor * power)
    return 10 * power


@dataclass(frozen=True)
class AxisScale:
    """Maps values to pixels, linearly or logarithmically (base 10).

    zero: the value that `time_axis` labels 0. skipped: (from, until), in order, for ranges that get no room.
    """

    low: float
    high: float
    start_px: float
    end_px: float
    is_logarithmic: bool = False
    zero: float = 0.0
    clock: RunClock = field(default_factory=RunClock)  # how `time_axis` names its ticks
    skipped: tuple[tuple[float, float], ...] = ()

    @property
    def shown_span(self) -> float:
        return self._close_gaps(self.high) - self._close_gaps(self.low)

    def _close_gaps(self, value: float) -> float:
        return value - sum(min(value, until) - start for start, until in self.skipped if start < value)

    def name_moment(self, value: float) -> str:
        """A value of a time axis, by the clock that names its ticks."""
        return self.clock.format(value - self.zero, 2)

    def is_skipped(self, value: float) -> bool:
        return any(start < value < until for start, until in self.skipped)

    def value_at(self, px: float) -> float:
        """The value at a pixel of a linear axis."""
        value = self._close_gaps(self.low) + self.shown_span * (px - self.start_px) / (self.end_px - self.start_px)
        for start, until in self.skipped:
            if value > start:
                value += until - start
        return value

    def convert(self, offset: float, unit: float = 1.0) -> AxisScale:
        """The same axis for values from which `offset` is taken, and which are then counted in this unit."""
        low, high, zero = ((value - offset) / unit for value in (self.low, self.high, self.zero))
        skipped = tuple(((start - offset) / unit, (until - offset) / unit) for start, until in self.skipped)
        return replace(self, low=low, high=high, zero=zero, skipped=skipped)

    def between(self, low: float, high: float) -> AxisScale:
        """The same axis, for a part of its values."""
        return replace(self, low=low, high=max(high, low + 0.001))

    def __call__(self, value: float) -> float:
        low, high = self.low, self.high
        if self.skipped:
            value, low, high = map(self._close_gaps, (value, low, high))
        if self.is_logarithmic:
            value, low, high = (math.log10(max(part, 1e-9)) for part in (value, low, high))
        fraction = (value - low) / (high - low) if high > low else 0.0
        return round(self.start_px + min(1.0, max(0.0, fraction)) * (self.end_px - self.start_px), 1)

    def ticks(self, at_most: int = 10) -> list[float]:
        if self.is_logarithmic:
            first, last = math.floor(math.log10(self.low)), math.ceil(math.log10(self.high))
            factors = (1,) if last - first > 3 else (1, 2, 5)
            values = [factor * 10.0**power for power in range(first, last + 1) for factor in factors]
            return [value for value in values if self.low * 0.999 <= value <= self.high * 1.001]
        step = nice_tick_step(self.shown_span, at_most)
        first_tick = math.ceil(self.low / step - 1e-9)
        ticks = (number * step for number in range(first_tick, math.floor(self.high / step + 1e-9) + 1))
        return [tick for tick in ticks if not self.is_skipped(tick)]


def time_scale(ended_ns: int, first_ns: int = 0, zero_ns: int = 0) -> AxisScale:
    """Maps the record's seconds to the width right of the gutter. All charts share it, so that they line up.

    zero_ns: the time that an axis labels 0.
    """
    first_s = first_ns / 1e9
    return AxisScale(
        first_s, max(ended_ns / 1e9, first_s + 0.001), LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN, zero=zero_ns / 1e9
    )


def format_tick(value: float) -> str:
    """A tick's label: no needless decimals."""
    return f"{round(value, 9):g}"


def text(x: float, y: float, content: object, style: str = "", anchor: str = "start") -> Markup:
    return Markup('<text x="{}" y="{}" class="{}" text-anchor="{}">{}</text>').format(x, y, style, anchor, content)


def line(x1: float, y1: float, x2: float, y2: float, style: str) -> Markup:
    return Markup('<line x1="{}" y1="{}" x2="{}" y2="{}" class="{}"/>').format(x1, y1, x2, y2, style)


def rectangle(
    x: float, y: float, width: float, height: float, style: str, title: str = "", radius: float = 0
) -> Markup:
    """A rectangle, with a tooltip if it has a title; never thinner than a pixel."""
    tooltip = Markup("<title>{}</title>").format(title) if title else Markup("")
    return Markup('<rect x="{}" y="{}" width="{}" height="{}" rx="{}" class="{}">{}</rect>').format(
        round(x, 1), y, round(max(1.0, width), 1), height, radius, style, tooltip
    )


def link_to_fault(fault_id: str, part: Markup) -> Markup:
    """Makes a part of a drawing lead to the fault's section. The keyboard gets there through the tables."""
    return Markup('<a href="#fault-{}" tabindex="-1">{}</a>').format(fault_id, part)


def vertical_marks(positions: Iterable[float], top: float, height: float, style: str) -> Markup:
    """Many vertical marks as one path. They snap to whole pixels, which looks the same and keeps the file small."""
    columns = sorted({round(position) for position in positions})
    if not columns:
        return Markup("")
    path = "".join(f"M{column} {top:g}v{height:g}" for column in columns)
    return Markup('<path d="{}" class="{}"/>').format(path, style)


def dot_row(positions: Iterable[float], y: float, radius: float, style: str) -> Markup:
    """Many round marks as one path of zero-length strokes with round caps, at most one per pixel."""
    return scatter([(position, y) for position in positions], radius, 1, style)


def scatter(points: Iterable[tuple[float, float]], radius: float, cell_size: int, style: str) -> Markup:
    """Round marks as one path, at most one per square of `cell_size` pixels, which bounds the size of the file."""
    squares = sorted({(round(x / cell_size) * cell_size, round(y / cell_size) * cell_size) for x, y in points})
    if not squares:
        return Markup("")
    path = "".join(f"M{x} {y}h0" for x, y in squares)
    return Markup('<path d="{}" class="{}" stroke-width="{}" stroke-linecap="round"/>').format(path, style, 2 * radius)


def filled_area(points: Sequence[tuple[float, float]], baseline: float) -> Markup:
    """The area between a curve and the baseline."""
    path = " ".join(f"{x:g},{y:g}" for x, y in [(points[0][0], baseline), *points, (points[-1][0], baseline)])
    return Markup('<polygon points="{}" class="area"/>').format(path)


def point_label(x: float, y: float, content: str, style: str, flip_x: float, gap: float = 6) -> Markup:
    """A label to the right of a point, or to its left if there is no room."""
    return text(x - gap, y, content, style, "end") if x > flip_x else text(x + gap, y, content, style)


def polyline(points: Sequence[tuple[float, float]], style: str, title: str = "") -> Markup:
    path = " ".join(f"{x:g},{y:g}" for x, y in points)
    tooltip = Markup("<title>{}</title>").format(title) if title else Markup("")
    return Markup('<polyline points="{}" class="{}">{}</polyline>').format(path, style, tooltip)


def vertical_grid(scale: AxisScale, top: float, bottom: float, unit: str = "", max_ticks: int = 10) -> Markup:
    """Faint vertical lines at round values, with labels below."""
    parts = []
    for tick in scale.convert(scale.zero).ticks(max_ticks):
        x = scale(tick + scale.zero)
        parts.append(line(x, top, x, bottom, "grid"))
        parts.append(text(x, bottom + 16, f"{format_tick(tick)} {unit}".rstrip(), "tick", "middle"))
    return Markup("").join(parts)


def horizontal_grid(y_scale: AxisScale, ticks: Iterable[float], format_label: Callable[[float], str]) -> Markup:
    """Faint horizontal lines at these values, with labels on the left."""
    parts = []
    for tick in ticks:
        parts.append(line(LEFT_GUTTER, y_scale(tick), CHART_WIDTH - RIGHT_MARGIN, y_scale(tick), "grid"))
        parts.append(text(LEFT_GUTTER - 8, y_scale(tick) + 4, format_label(tick), "tick", "end"))
    return Markup("").join(parts)


def time_axis(scale: AxisScale, top: float, bottom: float) -> Markup:
    """A time axis with the time of day, if the scale's clock has one; otherwise in seconds, minutes or hours."""
    gaps = Markup("")
    for x in (scale(start) for start, until in scale.skipped if scale.low < start and until < scale.high):
        gaps += line(x, top, x, bottom, "drop") + text(x + 4, top + 10, "break", "small")
    if scale.clock.zero_unix_s is not None:
        return _time_of_day_axis(scale, scale.clock.zero_unix_s - scale.zero, top, bottom) + gaps
    unit, unit_s = next(
        ((unit, unit_s) for unit, unit_s, min_span_s in TIME_UNITS if scale.shown_span > min_span_s), ("s", 1)
    )
    return TIME_AXIS_GROUP.format(vertical_grid(scale.convert(0, unit_s), top, bottom, unit, 12)) + gaps


def _time_of_day_axis(scale: AxisScale, offset_s: float, top: float, bottom: float) -> Markup:
    """offset_s: turns the scale's values into Unix time."""
    step_s = next((step_s for step_s in CLOCK_STEPS_S if scale.shown_span / step_s <= 12), CLOCK_STEPS_S[-1])
    parts = []
    for count in range(math.ceil((scale.low + offset_s) / step_s), math.floor((scale.high + offset_s) / step_s) + 1):
        value = count * step_s - offset_s
        if scale.is_skipped(value):
            continue
        label = scale.clock.format(value - scale.zero, 0)
        parts.append(line(scale(value), top, scale(value), bottom, "grid"))
        parts.append(text(scale(value), bottom + 16, label if step_s < 60 else label[:-3], "tick", "middle"))
    return TIME_AXIS_GROUP.format(Markup("").join(parts))


def chart(height: float, title: str, parts: Iterable[Markup], role: str = "img") -> Markup:
    """One drawing. Screen readers announce its title. role: `group` if it has links."""
    return Markup(
        '<svg viewBox="0 0 {} {}" role="{}" aria-label="{}" xmlns="http://www.w3.org/2000/svg">{}</svg>'
    ).format(CHART_WIDTH, round(height), role, title, Markup("").join(parts))
