"""Holds each figure of two nights against the limit of `--fail-above`: it is no worse, worse, or cannot be told.

Some figures scatter so much that even an hour cannot tell a fifth, however sound the firmware is. So one that cannot be
told stands in the way of a pass only if it looks worse than the limit, or if it is a main figure and might have
doubled.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ...checkers.analysis.run.own_metrics import HIGHER
from ...checkers.analysis.stats.dependence import Shift, estimate_shift, leads_at_the_ends
from ..metrics.kind_metrics import list_kind_metrics
from .compare_nights import FAULTS, NEGLIGIBLE_MS, RISEN_MEAN, STRETCHES, find_sample_key

NO_WORSE, WORSE, CANNOT_BE_TOLD = "no worse", "worse", "cannot be told"
LOOKS_WORSE, TOO_FEW, NOT_MEASURED = "looks worse", "too few", "not measured"  # why a figure stands in the way
# The end of a metric's name -> a change that is too small to matter, whatever its percentage.
NEGLIGIBLE_CHANGES = {"_ms": NEGLIGIBLE_MS, "_per_s": 0.5, "_per_hour": 30.0, "_bytes": 256.0}
MIN_MAIN_SHARE = 0.5  # a figure is a main one if at least this share of the faults of its kind has it
ENOUGH_SAMPLES = 12  # about so many on each side give an interval
# A pass needs every figure to pass, so more figures do not make a false pass likelier, and each is tested by itself.
CONFIDENCE_ALONE, MAX_CHANCE_OF_LEAD = 0.98, 0.05
STRIKING_PERCENT = 50.0  # a rise beyond this and the limit looks worse even if chance could explain it
MIN_GROWTH, MAX_GROWTH, GROWTH_RESERVE = 2.0, 50.0, 2.0


class Doubt(NamedTuple):
    """A figure that stands in the way of a pass. growth: how many times as long the nights would have to be."""

    row: Mapping[str, Any]
    reason: str
    growth: float | None = None


def find_negligible_change(metric: str) -> float:
    return next((change for ending, change in NEGLIGIBLE_CHANGES.items() if metric.endswith(ending)), 0.0)


def find_allowed_change(row: Mapping[str, Any], above_percent: float) -> float:
    """How much a row that is compared over faults or stretches may rise. The first night must have the figure."""
    before = row[find_sample_key(row)]["before"]
    return max(above_percent / 100 * abs(before["median"]), find_negligible_change(row["metric"]))


def is_mean_worse(row: Mapping[str, Any], above_percent: float) -> bool:
    """Whether the faults have clearly got slower, and on average by more than the limit."""
    if not (times_ms := row.get(RISEN_MEAN)):
        return False
    allowed_change = max(above_percent / 100 * times_ms["before"], find_negligible_change(row["metric"]))
    return bool(times_ms["after"] - times_ms["before"] > allowed_change)


def hold_against_limit(row: Mapping[str, Any], above_percent: float) -> str:
    if not find_sample_key(row) or row["low"] is None or row["high"] is None:
        return CANNOT_BE_TOLD
    allowed_change = find_allowed_change(row, above_percent)
    if (row["moved"] and row["shift"] > allowed_change) or is_mean_worse(row, above_percent):
        return WORSE
    return NO_WORSE if row["high"] <= allowed_change else CANNOT_BE_TOLD


def list_doubts(document: Mapping[str, Any], above_percent: float) -> list[Doubt]:
    """The figures that keep these nights from passing, though none is worse for sure. The gravest come first."""
    rows = [row for row in document["metrics"] if hold_against_limit(row, above_percent) == CANNOT_BE_TOLD]
    doubts = [doubt for row in rows if (doubt := _find_doubt(document, row, above_percent))]
    return sorted(doubts, key=lambda doubt: (LOOKS_WORSE, NOT_MEASURED, TOO_FEW).index(doubt.reason))


def _find_doubt(document: Mapping[str, Any], row: Mapping[str, Any], above_percent: float) -> Doubt | None:
    if not (key := find_sample_key(row)):
        return Doubt(row, LOOKS_WORSE) if _does_own_metric_look_worse(document, row, above_percent) else None
    before, after = row[key]["before"], row[key]["after"]
    is_main = _is_main(document, row)
    if not before or not after:
        # What only the later night has cannot have got worse, as when the earlier one is of an earlier release.
        if not is_main or (after and key == STRETCHES and not row["before"]):
            return None
        return Doubt(row, NOT_MEASURED) if key == STRETCHES else Doubt(row, TOO_FEW, ENOUGH_SAMPLES)

    # The margin of a few samples is that of their extremes, so it does not say how many more are needed.
    count = min(before["count"], after["count"])
    growth = 2 * ENOUGH_SAMPLES / count if count < ENOUGH_SAMPLES else MIN_GROWTH
    if _looks_worse(row, above_percent, count):
        return Doubt(row, LOOKS_WORSE, GROWTH_RESERVE * growth)
    if not is_main and count < ENOUGH_SAMPLES:
        return None

    # The figure has not doubled if it lies clearly below the first night's doubled samples.
    doubled = _raise_values(row, max(100.0, above_percent))
    excess = estimate_shift(doubled, after["values"], CONFIDENCE_ALONE)
    if excess.high < 0 or (count >= ENOUGH_SAMPLES and leads_at_the_ends(after["values"], doubled, MAX_CHANCE_OF_LEAD)):
        return None

    # An interval narrows with the root of the number of samples.
    if count >= ENOUGH_SAMPLES and excess.estimate < 0:
        growth = min(MAX_GROWTH, ((excess.high - excess.estimate) / excess.estimate) ** 2)
    return Doubt(row, TOO_FEW, GROWTH_RESERVE * growth)


def _raise_values(row: Mapping[str, Any], percent: float) -> list[float]:
    """The first night's samples, as they would be if each were worse by so much, and by more than a trifle."""
    negligible_change = find_negligible_change(row["metric"])
    values = row[find_sample_key(row)]["before"]["values"]
    return [value + max(percent / 100 * value, negligible_change) for value in values]


def _looks_worse(row: Mapping[str, Any], above_percent: float, count: int) -> bool:
    """Whether the figure has risen beyond the limit, unless many samples show that such a rise is common scatter."""

    def measure_excess(values: Sequence[float]) -> Shift:
        return estimate_shift(values, row[find_sample_key(row)]["after"]["values"], CONFIDENCE_ALONE)

    if measure_excess(_raise_values(row, above_percent)).estimate <= 0:
        return False
    is_striking = measure_excess(_raise_values(row, max(above_percent, STRIKING_PERCENT))).estimate > 0
    return (
        is_striking or count < ENOUGH_SAMPLES or measure_excess(row[find_sample_key(row)]["before"]["values"]).low > 0
    )


def _is_main(document: Mapping[str, Any], row: Mapping[str, Any]) -> bool:
    """A catch-up after a loss of messages is none, for example, since such a fault seldom leaves a board behind."""
    if STRETCHES in row:
        return True
    _metric, kind = list_kind_metrics()[row["metric"]]
    groups = (next(iter(document["groups"])), row["group"])
    sample_count = sum(side["count"] for side in row[FAULTS].values() if side)
    fault_count = sum(document["nights"]["faults"][group].get(kind, 0) for group in groups)
    return bool(sample_count >= MIN_MAIN_SHARE * fault_count)


def _does_own_metric_look_worse(document: Mapping[str, Any], row: Mapping[str, Any], above_percent: float) -> bool:
    """A metric of the user's check has one value in a night, so it can look worse, but never be worse for sure."""
    if row["metric"] not in document["nights"]["own_metrics"] or not row["better"] or row["shift"] is None:
        return False
    worsening = -row["shift"] if row["better"] == HIGHER else row["shift"]
    return bool(worsening > above_percent / 100 * abs(row["before"]["median"]))
