"""Combines the distributions and series of a cell's runs into one curve for each metric. Each run weighs the same."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from math import isfinite
from statistics import median
from typing import Any

from ...checkers.analysis.run.own_metrics import pick_quantiles
from ...checkers.analysis.stats.confidence import median_interval
from ...checkers.analysis.stats.distribution import Figure, percentile
from ...history.study_folder import RunRow

DISTRIBUTION, SERIES = "distribution", "series"
MAX_SERIES_POINTS = 500
Point = tuple[float, float]


def combine_curves(rows: Sequence[RunRow]) -> dict[str, dict[str, Any]]:
    """Metric -> the `kind` of its curve, its `points` and, for a series, its `band`."""
    curves = {}
    for name in dict.fromkeys(name for row in rows for name in row.details):
        details = [row.details[name] for row in rows if name in row.details]
        if series := [entry["points"] for entry in details if "points" in entry]:
            curves[name] = {"kind": SERIES, "points": combine_series(series), "band": list_series_band(series)}
        elif quantiles := [entry["quantiles"] for entry in details if "quantiles" in entry]:
            curves[name] = {"kind": DISTRIBUTION, "points": combine_distributions(quantiles)}
    return curves


def combine_distributions(quantiles_by_run: Sequence[Sequence[float | None]]) -> list[Point]:
    """(value, the share of cases up to it). It ends below 1 if cases did not finish."""
    weights: dict[float, float] = defaultdict(float)
    for quantiles in quantiles_by_run:
        for value in quantiles:
            if value is not None:
                weights[value] += 1 / len(quantiles) / len(quantiles_by_run)
    points, share = [], 0.0
    for value in sorted(weights):
        share += weights[value]
        points.append((value, round(share, 6)))
    return sorted({*points[:1], *pick_quantiles(points)})


def summarise_spread(figures: Sequence[Figure]) -> dict[str, Any]:
    """How one metric varies over the runs: two percentiles, and the `points` of its cumulative distribution."""
    ordered = sorted(figure.value for figure in figures)
    points = combine_distributions([[None if figure.is_lower_bound else figure.value for figure in figures]])
    return {"p10": percentile(ordered, 10), "p90": percentile(ordered, 90), "points": points}


def combine_series(series_by_run: Sequence[Sequence[Point]]) -> list[Point]:
    """(x, the median over the runs)."""
    return [(x, median(values)) for x, values in _iter_values_by_x(series_by_run)]


def list_series_band(series_by_run: Sequence[Sequence[Point]]) -> list[tuple[float, float, float]]:
    """(x, low, high) of the 95 % interval of that median; empty if there are too few runs."""
    intervals = ((x, median_interval(values)) for x, values in _iter_values_by_x(series_by_run))
    return [(x, interval.low, interval.high) for x, interval in intervals if interval and isfinite(interval.low)]


def _iter_values_by_x(series_by_run: Sequence[Sequence[Point]]) -> Iterator[tuple[float, list[float]]]:
    """Begins at the x at which all runs have begun. A run keeps its value until its next point."""
    first_x = max(series[0][0] for series in series_by_run)
    xs = sorted({x for series in series_by_run for x, _ in series if x >= first_x})
    for x in sorted({*xs[:: -(-len(xs) // MAX_SERIES_POINTS)], xs[-1]}):
        yield x, [series[bisect_right(series, x, key=lambda point: point[0]) - 1][1] for series in series_by_run]
