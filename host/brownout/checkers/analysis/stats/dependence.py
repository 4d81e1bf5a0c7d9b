"""Statistics of values that depend on their neighbours, as the figures of a night's faults do.

A slow access point or a warm room slows down many faults in a row, so they say less than as many independent ones.
Resampling whole blocks of neighbours shows how much less (Politis and Romano's circular block bootstrap, 1992). For a
mean, the variance over all such resamples has a closed form, so nothing here is drawn at random.
This module must not know where the values come from.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import accumulate
from statistics import NormalDist, fmean, median, variance
from typing import NamedTuple

from .confidence import doubled_ranks, student_quantile

MAX_PAIRED_VALUES = 300  # of each side; more are thinned out evenly before all pairs are formed
CLEAR_DEPENDENCE = 1.4  # the ratio of a margin from blocks to that for independent values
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
    # Each series is ranked by itself, so that one which scatters far more than the other does not pass for dependent.
    dependent_margin = _estimate_margin(_rank_as_shares(before), _rank_as_shares(after), normal_quantile)

    margin = max(independent_margin, dependent_margin)
    index = max(0, math.floor((0.5 - margin) * len(differences)) - 1)
    return Shift(estimate, differences[index], differences[-1 - index])


def leads_at_the_ends(lower: Sequence[float], higher: Sequence[float], max_chance: float) -> bool:
    """Whether `higher` lies further above `lower` than chance explains, by a test of ranks that stresses both ends.

    Downtimes range from the gap between two probes to a timeout. Two such samples overlap widely even if one is twice
    the other, and it is their least and their greatest values that tell them apart.
    """
    scores = _score_ends([*lower, *higher])
    lead = fmean(scores[len(lower) :]) - fmean(scores[: len(lower)])
    normal_quantile = NormalDist().inv_cdf(1 - max_chance)
    margin = normal_quantile * math.sqrt(variance(scores) * (1 / len(lower) + 1 / len(higher)))

    # The margin from blocks is rough, so it counts only if it clearly shows that neighbours depend on each other.
    dependent_margin = _estimate_margin(_score_ends(lower), _score_ends(higher), normal_quantile)
    return lead > (dependent_margin if dependent_margin > CLEAR_DEPENDENCE * margin else margin)


def _score_ends(values: Sequence[float]) -> list[float]:
    """From -1 for the least value to 1 for the greatest, and near 0 for the middle half."""
    return [(2 * share - 1) ** 3 for share in _rank_as_shares(values)]


def _estimate_margin(first: Sequence[float], second: Sequence[float], normal_quantile: float) -> float:
    """How far the difference between the means of these two series can stray by chance."""
    variances = [estimate_variance_of_mean(series) for series in (first, second)]
    if not any(variances):
        return 0.0

    # Few blocks give a rough variance. Student's t allows for that, with Satterthwaite's degrees of freedom.
    degrees = [DEGREES_PER_BLOCK * len(series) / choose_block_length(len(series)) for series in (first, second)]
    roughness = sum(part**2 / count for part, count in zip(variances, degrees, strict=True))
    return student_quantile(sum(variances) ** 2 / roughness, normal_quantile) * math.sqrt(sum(variances))


def _rank_as_shares(values: Sequence[float]) -> list[float]:
    """For each value, the share of all values that lie below it. Equal ones count half."""
    return [(rank - 1) / 2 / len(values) for rank in doubled_ranks(values)]


def _thin_out(values: Sequence[float]) -> list[float]:
    ordered, count = sorted(values), min(len(values), MAX_PAIRED_VALUES)
    return [ordered[int((index + 0.5) * len(ordered) / count)] for index in range(count)]
