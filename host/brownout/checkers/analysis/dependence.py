"""Statistics of values that depend on their neighbours, as the figures of a night's faults do.

A slow access point or a warm room slows down many faults in a row, so they say less than as many independent ones.
Resampling whole blocks of neighbours shows how much less (Politis and Romano's circular block bootstrap, 1992). For a
mean, the variance over all such resamples has a closed form, so nothing here is drawn at random.
This module must not know where the values come from.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from statistics import NormalDist, fmean
from typing import NamedTuple

from .confidence import median, student_quantile

MAX_PAIRED_VALUES = 300  # of each side; more are thinned out evenly before all pairs are formed
DEGREES_PER_BLOCK = 1.5  # overlapping blocks say half as much again as separate ones


class Shift(NamedTuple):
    """How much greater the later values are (Hodges and Lehmann's estimate). Too few values leave infinite bounds."""

    estimate: float
    low: float
    high: float


def choose_block_length(count: int) -> int:
    return max(1, round(math.sqrt(count)))


def estimate_variance_of_mean(values: Sequence[float]) -> float:
    """The variance of the mean of these values, in their order, if they are resampled in blocks."""
    count, length = len(values), choose_block_length(len(values))
    if count <= length:
        return 0.0
    mean = fmean(values)

    # A block may begin at any value, and continues at the first one if it passes the last.
    totals = list(accumulate((value - mean for value in (*values, *values[:length])), initial=0.0))
    block_sums = [totals[start + length] - totals[start] for start in range(count)]

    # The deviations from the values' own mean are too small by the share that a block has of all values.
    return fmean(block_sum**2 for block_sum in block_sums) / length / (count - length)


def estimate_shift(before: Sequence[float], after: Sequence[float], confidence: float) -> Shift:
    """Compares two series, each in the order of its values. Neither may be empty.

    The interval is that of the rank-sum test: it reaches between two of the differences of all pairs of values. It is
    widened as far as the dependence between neighbours requires.
    """
    differences = sorted(later - earlier for earlier in _thin_out(before) for later in _thin_out(after))
    estimate = median(differences)

    # A margin is a share of all pairs, on either side of the middle one.
    normal_quantile = NormalDist().inv_cdf((1 + confidence) / 2)
    pair_count = len(before) * len(after)
    independent_margin = normal_quantile * math.sqrt((len(before) + len(after) + 1) / (12 * pair_count))
    if independent_margin >= 0.5:
        return Shift(estimate, -math.inf, math.inf)
    dependent_margin = _estimate_margin(before, after, normal_quantile)

    margin = max(independent_margin, dependent_margin)
    index = max(0, math.floor((0.5 - margin) * len(differences)) - 1)
    return Shift(estimate, differences[index], differences[-1 - index])


def estimate_chance_of_lead(lower: Sequence[float], higher: Sequence[float]) -> float:
    """How often chance puts one sample so far ahead of another at any one value (Smirnov's one-sided test).

    It sees more than a test of ranks if the values gather at a few levels. It takes them to be independent.
    """
    first, second = sorted(lower), sorted(higher)
    lead = max(bisect_right(first, value) / len(first) - bisect_right(second, value) / len(second) for value in first)
    return math.exp(-2 * max(0.0, lead) ** 2 * len(first) * len(second) / (len(first) + len(second)))


def _estimate_margin(first: Sequence[float], second: Sequence[float], normal_quantile: float) -> float:
    """How far the share of pairs in which `second` is greater can stray, if both series had the same distribution.

    Each series is ranked by itself, so that one which scatters far more than the other does not pass for dependent.
    """
    variances = [estimate_variance_of_mean(_rank_as_shares(series)) for series in (first, second)]
    if not any(variances):
        return 0.0

    # Few blocks give a rough variance. Student's t allows for that, with Satterthwaite's degrees of freedom.
    degrees = [DEGREES_PER_BLOCK * len(series) / choose_block_length(len(series)) for series in (first, second)]
    roughness = sum(variance**2 / count for variance, count in zip(variances, degrees, strict=True))
    return student_quantile(sum(variances) ** 2 / roughness, normal_quantile) * math.sqrt(sum(variances))


def _rank_as_shares(values: Sequence[float]) -> list[float]:
    """For each value, the share of all values that lie below it. Equal ones count half."""
    ordered = sorted(values)
    return [(bisect_left(ordered, value) + bisect_right(ordered, value)) / 2 / len(ordered) for value in values]


def _thin_out(values: Sequence[float]) -> list[float]:
    ordered, count = sorted(values), min(len(values), MAX_PAIRED_VALUES)
    return [ordered[int((index + 0.5) * len(ordered) / count)] for index in range(count)]
