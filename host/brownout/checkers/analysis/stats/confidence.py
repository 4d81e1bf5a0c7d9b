"""Confidence intervals for medians and means. All are deterministic.

They assume that the values are independent, as those of different runs are. Except for the mean's, they assume nothing
about their distribution: the intervals lie between values that were measured (order statistics), and hold the truth in
at least 95 % of cases. That takes six values. This module must not know where the values come from.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import accumulate
from statistics import median

CONFIDENCE = 0.95
MIN_VALUES = 6  # with fewer, even the smallest and the largest miss the median too often
MIN_VALUES_FOR_MEAN = 10  # fewer do not show how skewed they are
SKEWNESS_FACTOR = 1.3  # a sample is less skewed than its source, since it mostly misses the far tail
NORMAL_QUANTILE = 1.959964


@dataclass(frozen=True)
class MedianInterval:
    """A median with the bounds of its interval."""

    median: float
    low: float
    high: float
    count: int

    def to_json(self) -> dict[str, float | int | None]:
        return {
            "median": round_significant(self.median),
            "low": round_significant(self.low),
            "high": round_significant(self.high),
            "count": self.count,
        }


def round_significant(value: float) -> float | None:
    """Rounds to six digits; None for infinity, which JSON cannot express."""
    return float(f"{value:.6g}") if math.isfinite(value) else None


def median_interval(values: Sequence[float], confidence: float = CONFIDENCE) -> MedianInterval | None:
    """Returns None if there are no values. If there are too few for an interval, low and high are -inf and inf."""
    ordered = sorted(values)
    if not ordered:
        return None
    rank = median_interval_rank(len(ordered), confidence)
    low, high = (ordered[rank - 1], ordered[-rank]) if rank else (-math.inf, math.inf)
    return MedianInterval(median(ordered), low, high, len(ordered))


@lru_cache(maxsize=256)
def median_interval_rank(count: int, confidence: float = CONFIDENCE) -> int:
    """The interval reaches from the value of this rank to the one as far from the other end; 0 if there is none."""
    return _count_within_tail([math.comb(count, below) for below in range(count + 1)], confidence)


def _count_within_tail(frequencies: Sequence[int], confidence: float = CONFIDENCE) -> int:
    """How many of a symmetric distribution's lowest outcomes together are no likelier than one tail may be."""
    total, tail_per_million = sum(frequencies), round((1 - confidence) / 2 * 1e6)
    return sum(cumulative * 1_000_000 <= total * tail_per_million for cumulative in accumulate(frequencies))


def mean_interval(values: Sequence[float]) -> tuple[float, float, float]:
    """(the mean, low, high). With too few values, low and high are -inf and inf.

    Student's interval misses too often if the values have a long tail, as times do. So on the side of the tail it is
    widened by Hall's transformation ("On the removal of skewness by transformation", 1992).
    """
    count = len(values)
    mean = math.fsum(value / count for value in values)
    if count < MIN_VALUES_FOR_MEAN:
        return mean, -math.inf, math.inf
    if set(values) == {0, 1}:
        return mean, *_share_interval(mean, count)
    deviation = math.hypot(*(value - mean for value in values)) / math.sqrt(count - 1)
    if min(values) == max(values) or not deviation:
        return values[0], values[0], values[0]
    skewness = math.fsum(((value - mean) / deviation) ** 3 for value in values) * count / (count - 1) / (count - 2)
    quantile, bend = student_quantile(count - 1), SKEWNESS_FACTOR * skewness / 6 / math.sqrt(count)
    factors = [-quantile, quantile]
    if abs(bend) > 1e-9:
        factors += [(math.cbrt(1 + 6 * bend * (factor - bend)) - 1) / (2 * bend) for factor in factors]
    bounds = [mean - factor * deviation / math.sqrt(count) for factor in factors]
    return mean, min(bounds), max(bounds)


def _share_interval(share: float, count: int) -> tuple[float, float]:
    """Wilson's interval, for values that are either 0 or 1."""
    weight = NORMAL_QUANTILE**2 / count
    half_width = math.sqrt(weight * share * (1 - share) + weight**2 / 4)
    return (share + weight / 2 - half_width) / (1 + weight), (share + weight / 2 + half_width) / (1 + weight)


def student_quantile(degrees: float, normal_quantile: float = NORMAL_QUANTILE) -> float:
    """Of Student's t. For 95 %, this series (Cornish and Fisher) gives three digits from nine degrees on."""
    z = normal_quantile
    terms = (z, (z**3 + z) / 4, (5 * z**5 + 16 * z**3 + 3 * z) / 96, (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / 384)
    return sum(term / degrees**power for power, term in enumerate(terms))


def doubled_ranks(values: Sequence[float]) -> list[int]:
    """Twice each value's rank, so that ties have whole numbers too: [7, 9, 9] -> [2, 5, 5]."""
    ordered = sorted(values)
    return [bisect_left(ordered, value) + bisect_right(ordered, value) + 1 for value in values]
