"""Estimates how much a quantity has changed between two series of values, by Student's test on a damped scale.

Times have long tails, which would rule a plain mean, and a median does not see the slower half at all. So values are
averaged on a scale that is logarithmic for large ones and linear near zero (asinh). The result, the *typical* value, is
close to the geometric mean, but allows zero and less. This module must not know where the values come from.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import accumulate
from statistics import fmean, median
from typing import NamedTuple

from .confidence import MIN_VALUES, student_quantile

LINEAR_SHARE = 0.25  # of the series' medians; the scale is linear below it
CLEAR_DEPENDENCE = 1.2  # the ratio of a variance from blocks to that for independent values


class Change(NamedTuple):
    """The typical values of both series, the interval of 95 % of their difference, and its two-sided p-value.

    With fewer than MIN_VALUES in a series, the last three are None.
    """

    before: float
    after: float
    low: float | None = None
    high: float | None = None
    chance: float | None = None


def estimate_change(
    before: Sequence[float],
    after: Sequence[float],
    *,
    is_paired: bool,
    is_in_order: bool,
    linear_share: float = LINEAR_SHARE,
) -> Change:
    """Neither series may be empty. is_in_order: they follow each other in time, so neighbours may be alike."""
    # Both series have the same say in the scale, so that each keeps its typical value if they are swapped.
    sizes = [median(abs(value) for value in series if value) for series in (before, after) if any(series)]
    scale = linear_share * math.sqrt(sizes[0] * sizes[-1]) if sizes else 1.0
    old, new = ([math.asinh(value / scale) for value in series] for series in (before, after))
    typical_before, typical_after = (scale * math.sinh(fmean(series)) for series in (old, new))
    if min(len(old), len(new)) < MIN_VALUES:
        return Change(typical_before, typical_after)

    parts = [[later - earlier for earlier, later in zip(old, new, strict=True)]] if is_paired else [old, new]
    estimates = [_estimate_variance(part, is_in_order) for part in parts]
    variance, distance = sum(part for part, _degrees in estimates), abs(fmean(new) - fmean(old))
    margin, chance = 0.0, float(distance < 1e-12)
    if variance > 1e-24:
        degrees = variance**2 / sum(part**2 / count for part, count in estimates)  # by Satterthwaite
        margin = student_quantile(degrees) * math.sqrt(variance)
        chance = find_student_chance(distance / math.sqrt(variance), round(degrees))
    low, high = (scale * math.sinh(fmean(new) + sign * margin) for sign in (-1, 1))
    if min(after) >= 0:
        low = max(0.0, low)
    return Change(typical_before, typical_after, low - typical_before, high - typical_before, chance)


def _estimate_variance(values: Sequence[float], is_in_order: bool) -> tuple[float, float]:
    """The variance of the mean of these values, and its degrees of freedom."""
    count, mean = len(values), fmean(values)
    variance = math.fsum((value - mean) ** 2 for value in values) / (count - 1) / count

    # The variance from blocks is rough, so it counts only if it clearly shows that neighbours depend on each other.
    if is_in_order and (of_blocks := estimate_block_variance(values)) > CLEAR_DEPENDENCE * variance:
        return of_blocks, count / choose_block_length(count) - 1
    return variance, count - 1


def choose_block_length(count: int) -> int:
    return max(1, round(math.sqrt(count)))


def estimate_block_variance(values: Sequence[float]) -> float:
    """The variance of the mean of these values, if they are resampled in blocks of neighbours.

    A slow access point or a warm room slows down many faults in a row, so they say less than as many independent ones.
    This is the closed form of Politis and Romano's circular block bootstrap (1992), so nothing is drawn at random.
    """
    count, length, mean = len(values), choose_block_length(len(values)), fmean(values)

    # A block may begin at any value, and continues at the first one if it passes the last.
    totals = list(accumulate((value - mean for value in (*values, *values[:length])), initial=0.0))
    block_sums = [totals[start + length] - totals[start] for start in range(count)]

    # The deviations from the values' own mean are too small by the share that a block has of all values.
    return fmean(block_sum**2 for block_sum in block_sums) / length / (count - length)


def find_student_chance(score: float, degrees: int) -> float:
    """How often Student's t lies further from zero than `score` (Abramowitz and Stegun, 26.7.3 and 26.7.4)."""
    angle, is_odd = math.atan(score / math.sqrt(degrees)), degrees % 2
    term, total = math.cos(angle) ** is_odd, 0.0
    for power in range(is_odd, degrees - 1, 2):
        total += term
        term *= math.cos(angle) ** 2 * (power + 1) / (power + 2)
    inside = 2 / math.pi * (angle + math.sin(angle) * total) if is_odd else math.sin(angle) * total
    return max(0.0, 1 - inside)
