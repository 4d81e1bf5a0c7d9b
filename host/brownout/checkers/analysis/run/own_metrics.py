"""The numbers that a user's check reports, in the form that verdict.json and studies keep. Gives no verdicts.

A measure is a table with its `value`, and with any of: `unit`; `better`, the direction; `quantiles` and
`sample_count`, if it was a list of samples; `points` and `x_label`, if it was a series; `combine`, if that is not
WORST.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from numbers import Real
from typing import Any

from ..stats.distribution import percentile

LOWER, HIGHER = DIRECTIONS = ("lower", "higher")
WORST, SUM, MEAN = COMBINATIONS = ("worst", "sum", "mean")  # how the values of several trials become one
SAMPLE_COUNT = "sample_count"
TIME_LABEL = "time, s"  # the `x_label` of a series over the run's time
MAX_QUANTILES = 100
MAX_POINTS = 10_000
Measure = dict[str, Any]


def is_number(value: object) -> bool:
    return isinstance(value, Real) and math.isfinite(value)


def make_measure(value: Any, unit: str, better: str | None, combine: str = WORST) -> Measure:
    """value: a number, or samples, of which the median counts. None and NaN mean that it is unknown."""
    if better not in (None, *DIRECTIONS):
        raise ValueError(f'better = {better!r}; allowed: "{LOWER}", "{HIGHER}" or None')
    if combine not in COMBINATIONS:
        raise ValueError(f'combine = {combine!r}; allowed: "{WORST}", "{SUM}" or "{MEAN}"')
    has_samples = isinstance(value, Iterable) and not isinstance(value, str | Mapping)
    samples = sorted(number for number in map(_read_number, value if has_samples else [value]) if number is not None)
    measure: Measure = {"value": percentile(samples, 50) if samples else None, "unit": str(unit), "better": better}
    if combine != WORST:
        measure["combine"] = combine
    if has_samples and samples:
        measure |= {"quantiles": pick_quantiles(samples), SAMPLE_COUNT: len(samples)}
    return measure


def make_series(points: Any, unit: str, better: str | None, x_label: str) -> Measure:
    """points: x -> y, or pairs. The last y is the value."""
    pairs = [(_read_number(x), _read_number(y)) for x, y in (points.items() if hasattr(points, "items") else points)]
    known = sorted({x: y for x, y in pairs if x is not None and y is not None}.items())
    if len(known) > MAX_POINTS:
        raise ValueError(f"the series has {len(known):,} points; allowed: up to {MAX_POINTS:,}")
    return {**make_measure(known[-1][1] if known else None, unit, better), "points": known, "x_label": str(x_label)}


def gather_measures(checks: Iterable[Mapping[str, Any]]) -> dict[str, Measure]:
    """Those of all checks of a verdict, by their names."""
    return {name: measure for check in checks for name, measure in check.get("measures", {}).items()}


def find_common_value(values: Sequence[Any]) -> Any:
    """The value that all have; None if they differ."""
    return values[0] if all(value == values[0] for value in values) else None


def combine_measures(measures: Sequence[Measure]) -> Measure:
    """The measure of a run, from those of its trials."""
    known = [measure for measure in measures if measure["value"] is not None]
    if len(known) <= 1:
        return (known or measures)[0]
    values = [measure["value"] for measure in known]
    description: Measure = {key: known[0][key] for key in ("unit", "better", "combine") if key in known[0]}
    if description.get("combine") == SUM:
        return {"value": sum(values), **description}
    if description.get("combine") == MEAN:
        return {"value": sum(values) / len(values), **description}
    # Up to that number, the quantiles are the samples themselves, and so give the true median of all.
    if all(0 < len(measure.get("quantiles", ())) < MAX_QUANTILES for measure in known):
        return make_measure([sample for measure in known for sample in measure["quantiles"]], **description)
    if description.get("better") is None:
        return {"value": find_common_value(values), **description}
    return known[values.index(max(values) if description["better"] == LOWER else min(values))]


def _read_number(value: Any) -> float | None:
    if value is not None and not isinstance(value, Real):
        raise TypeError(f"a metric must be a number, not {type(value).__name__}")
    return float(value) if value is not None and is_number(value) else None


def pick_quantiles(ordered: Sequence[Any]) -> list[Any]:
    """All values or, of many, those at equal steps up to the last."""
    count = min(len(ordered), MAX_QUANTILES)
    return [ordered[-(-step * len(ordered) // count) - 1] for step in range(1, count + 1)]
