"""Draws the report's curves: the spread of updates, latencies, current and traffic.

Each function takes results of the analysis and returns SVG, or None if there is no data. The page has the same numbers
in a table. Must not judge, and must not repeat the analysis.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import pairwise
from statistics import median
from types import MappingProxyType
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.latency import VOTE_DELAY_NAMES
from ...checkers.analysis.stats.distribution import percentile
from ...measuring.metrics.energy import PowerSample
from ...measuring.metrics.figures import RunFigures
from . import svg
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale
from .timelines import draw_fault_shading, run_time_scale

PREFERRED_OPERATIONS = ("put", "get", "cas", "write", "delete", "read")  # then other operations, while styles last
CURVE_STYLES = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh")
CURVE_POINT_COUNT = 120
MAX_CURVE_UPDATES = 5000  # of a longer run, evenly spaced ones are drawn
MAX_MESSAGE_KINDS = 12
GAP_FACTOR = 5  # an interval this many times the usual one means that samples are missing


def electric_current_chart(run: Run, samples_by_board: Mapping[str, Sequence[PowerSample]]) -> Markup | None:
    """Draws each board's current in its own row: the mean per pixel as a line, and the peak as an area behind it."""
    if not samples_by_board:
        return None
    scale = run_time_scale(run)
    peak_ma = max(1e3 * sample.amperes for samples in samples_by_board.values() for sample in samples)
    row_height, top = 46.0, 18.0
    bottom = top + row_height * len(samples_by_board)
    parts = [draw_fault_shading(run, scale, top, bottom), svg.time_axis(scale, top, bottom)]
    for index, (board, samples) in enumerate(samples_by_board.items()):
        baseline = top + row_height * (index + 1)
        y_scale = AxisScale(0, max(peak_ma, 1e-3), baseline - 1, baseline - row_height + 6)
        for segment in _split_at_gaps(samples):
            milliamps_by_column: dict[int, list[float]] = {}
            for sample in segment:
                milliamps_by_column.setdefault(round(scale(sample.at_s)), []).append(1e3 * sample.amperes)
            peaks = [(float(x), y_scale(max(values))) for x, values in sorted(milliamps_by_column.items())]
            parts.append(svg.filled_area(peaks, baseline - 1))
            means = [
                (float(x), y_scale(sum(values) / len(values))) for x, values in sorted(milliamps_by_column.items())
            ]
            parts.append(svg.polyline(means, "curve first", f"{board}: {len(samples)} samples"))
        parts.append(svg.line(LEFT_GUTTER, baseline, CHART_WIDTH - RIGHT_MARGIN, baseline, "rule"))
        parts.append(svg.text(LEFT_GUTTER - 10, baseline - 8, board, "name", "end"))
        parts.append(svg.text(LEFT_GUTTER - 8, baseline - row_height + 14, f"{peak_ma:.3g} mA", "tick", "end"))
    return svg.chart(bottom + 24, "Current drawn by each board over time, faults shaded", parts)


def _split_at_gaps(samples: Sequence[PowerSample]) -> list[list[PowerSample]]:
    """Splits the samples at gaps. A pause after a sample of 0 A is not a gap, because no current flows."""
    median_interval_s = median([after.at_s - before.at_s for before, after in pairwise(samples)] or [0.0])
    segments = [[samples[0]]]
    for before, after in pairwise(samples):
        if before.amperes and after.at_s - before.at_s > max(0.5, GAP_FACTOR * median_interval_s):
            segments.append([])
        segments[-1].append(after)
    return segments


def convergence_chart(figures: RunFigures) -> Markup | None:
    """The mean share of the running boards that have an update, by time since it was written."""
    store, count = figures.run.store, len(figures.spreads)
    if store is None or not figures.judged_spreads:
        return None
    last_ms = max(1.0, figures.overall["spread_ms"]["p99"])
    times_ms = [last_ms * point / CURVE_POINT_COUNT for point in range(CURVE_POINT_COUNT + 1)]
    stale_shares = store.stale_shares(range(0, count, math.ceil(count / MAX_CURVE_UPDATES)), times_ms)
    curve = [(at_ms, 1 - share) for at_ms, share in zip(times_ms, stale_shares, strict=True) if share is not None]
    if not curve:
        return None
    height, top, bottom = 260.0, 12.0, 224.0
    x_scale = AxisScale(0, max(curve[-1][0], 1e-3), LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)
    y_scale = AxisScale(0, 1, bottom, top)
    parts = _draw_percent_axes(x_scale, y_scale, top, bottom, "ms")
    points = [(x_scale(at_ms), y_scale(fraction)) for at_ms, fraction in curve]
    parts += [svg.filled_area(points, bottom), svg.polyline(points, "curve first")]
    return svg.chart(height, "Mean share of boards that have an update, by time since it was written", parts)


def _draw_percent_axes(
    x_scale: AxisScale, y_scale: AxisScale, top: float, bottom: float, unit: str, max_ticks: int = 10
) -> list[Markup]:
    """Draws percentages on the y axis, and at most `max_ticks` ticks on the x axis."""
    return [
        svg.vertical_grid(x_scale, top, bottom, unit, max_ticks),
        svg.horizontal_grid(y_scale, (0.0, 0.25, 0.5, 0.75, 1.0), "{:.0%}".format),
    ]


def latency_samples(figures: RunFigures) -> dict[str, list[float]]:
    """Maps each name to its sorted latencies in ms, for the latency curves. Names with one value are left out."""
    latencies = {name: [time.ms for time in times] for name, times in figures.latencies_by_operation().items()}
    decisions_ms = [timing.proposer_ms for timing in figures.decisions if timing.proposer_ms is not None]
    names = dict.fromkeys((*PREFERRED_OPERATIONS, *sorted(latencies)))
    samples = {"decision": decisions_ms, **{name: latencies.get(name, ()) for name in names}}
    return dict([(name, sorted(values)) for name, values in samples.items() if len(values) > 1][: len(CURVE_STYLES)])


def cdf_chart(
    samples: Mapping[str, Sequence[float]],
    title: str,
    expected_ms: Mapping[str, float] = MappingProxyType({}),
    fitted_unit: str = "",
) -> Markup | None:
    """Draws the cumulative distribution of each sample (sorted milliseconds), on a logarithmic axis.

    expected_ms: name -> expected milliseconds; each gets a vertical line.
    fitted_unit: if it is given, the values are in that unit, and the axis covers little more than they do.
    """
    if not samples:
        return None
    height, top, bottom = 280.0, 12.0, 244.0
    lowest = max(0.1, min(*(values[0] for values in samples.values()), *expected_ms.values(), math.inf))
    highest = max(*(values[-1] for values in samples.values()), *expected_ms.values(), lowest * 10)
    x_scale = AxisScale(_round_down_to_nice_number(lowest), highest, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN, True)
    if fitted_unit:
        x_scale = _fit_axis([value for values in samples.values() for value in values])
    y_scale, unit = AxisScale(0, 1, bottom, top), fitted_unit or "ms"
    parts = _draw_percent_axes(x_scale, y_scale, top, bottom, unit, 7 if fitted_unit else 10)
    for index, (name, values) in enumerate(samples.items()):
        plotted = values if len(values) <= 200 else [percentile(values, rank / 2) for rank in range(1, 201)]
        points = [(x_scale(plotted[0]), y_scale(0.0))]
        for rank, value in enumerate(plotted, start=1):
            points.append((x_scale(value), points[-1][1]))
            points.append((x_scale(value), y_scale(rank / len(plotted))))
        tooltip = f"{name}: half within {percentile(values, 50):.1f} {unit}"
        if len(values) >= 100:
            tooltip += f", 99 of 100 within {percentile(values, 99):.1f} {unit}"
        parts.append(svg.polyline(points, f"curve {CURVE_STYLES[index]}", tooltip))
    for name, value in expected_ms.items():
        parts.append(svg.line(x_scale(value), top, x_scale(value), bottom, "drop"))
        parts.append(svg.point_label(x_scale(value), top + 12, f"{name}: {value:.0f} ms", "label", CHART_WIDTH * 0.6))
    return svg.chart(height, title, parts)


def _fit_axis(values: Sequence[float]) -> AxisScale:
    """Logarithmic only if the values span more than a factor of ten. One of zero then lies at its left end."""
    positive_values = [value for value in values if value > 0]
    lowest, highest = min(positive_values, default=0.0), max(values)
    if highest > 10 * lowest > 0:
        return AxisScale(lowest / 1.1, highest * 1.1, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN, True)
    margin = 0.05 * (highest - min(values)) or 0.05 * highest or 1.0
    return AxisScale(max(0.0, min(values) - margin), highest + margin, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)


def _round_down_to_nice_number(value: float) -> float:
    """Rounds down to 1, 2 or 5 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(value))
    return max(factor * power for factor in (1, 2, 5) if factor * power <= value * 1.000001)


def legend_entries(samples: Mapping[str, Sequence[float]]) -> list[tuple[str, str]]:
    """(style, name) in the order of the curves."""
    return list(zip(CURVE_STYLES, samples, strict=False))


def message_delay_samples(samples: Mapping[str, Sequence[float]]) -> dict[str, list[float]]:
    """Maps the name of each message delay in a decision, in protocol order, to its sorted values."""
    delays = {name: samples.get(name, ()) for name in VOTE_DELAY_NAMES}
    return {
        name.removesuffix("_ms").replace("_", " "): sorted(values) for name, values in delays.items() if len(values) > 1
    }


def gossip_rounds_chart(rumours: Mapping[str, Any]) -> Markup | None:
    """The share of boards that have an update, by rounds of gossip, beside the expected share if there is one."""
    curve = rumours["curve"]
    if not curve:
        return None
    height, top, bottom = 240.0, 12.0, 204.0
    last_round = max(1, curve[-1]["round"])
    x_scale = AxisScale(0, last_round, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)
    y_scale = AxisScale(0, 1, bottom, top)
    parts = _draw_percent_axes(x_scale, y_scale, top, bottom, "", min(12, last_round))
    for key, style, name in (("expected", "theory", "expected"), ("share", "first", "measured")):
        points = [(x_scale(point["round"]), y_scale(point[key])) for point in curve if point[key] is not None]
        parts += [svg.polyline(points, f"curve {style}", name)] if points else []
    return svg.chart(height, "Share of boards that have an update, by gossip round, compared with theory", parts)


def failure_detection_chart(first_suspicion_ms: Sequence[float], expected_ms: float | None) -> Markup | None:
    """The share of faults detected within a given time, next to the mean that SWIM predicts."""
    if len(first_suspicion_ms) < 2:
        return None
    marks = {} if expected_ms is None else {"SWIM's expected mean": expected_ms}
    samples = {"first suspicion": sorted(first_suspicion_ms)}
    return cdf_chart(samples, "Cumulative distribution of the time to the first suspicion", marks)


def traffic_chart(traffic: Mapping[str, Any] | None) -> Markup | None:
    """Bytes that boards received, by kind of message."""
    kinds = [row for row in traffic["kinds"] if row["heard_bytes"]][:MAX_MESSAGE_KINDS] if traffic else []
    if not kinds:
        return None
    row_height, top = 22.0, 6.0
    bottom = top + row_height * len(kinds)
    x_scale = AxisScale(0, max(row["heard_bytes"] for row in kinds) / 1000, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)
    parts = [svg.vertical_grid(x_scale, top, bottom, "kB", 8)]
    for index, row in enumerate(kinds):
        y = top + row_height * index
        tooltip = f"{row['kind']}: {row['heard']} messages, {row['heard_bytes']} bytes in total"
        parts.append(svg.text(LEFT_GUTTER - 10, y + 15, row["kind"], "name", "end"))
        parts.append(
            svg.rectangle(
                LEFT_GUTTER, y + 4, x_scale(row["heard_bytes"] / 1000) - LEFT_GUTTER, 14, "amount", tooltip, 2
            )
        )
    return svg.chart(bottom + 24, "Bytes received, by kind of message", parts)
