"""Confidence intervals for medians and means, and tests of whether two groups differ. All are deterministic.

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
from itertools import accumulate, combinations_with_replacement
from operator import add
from statistics import median

CONFIDENCE = 0.95
# work limit for exact p-values, in bytes added (0.5 s); then a normal approximation
MAX_EXACT_WORK_BYTES = 1_000_000_000
MAX_EXACT_PAIRS = 100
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


# Two groups.


@dataclass(frozen=True)
class MedianDifference:
    """How much greater b is than a (Hodges and Lehmann's estimate), its interval, and the two-sided p-value."""

    shift: float
    low: float
    high: float
    chance: float
    is_exact: bool  # the p-value comes from all permutations, not from an approximation

    @property
    def moved(self) -> bool:
        return self.chance <= 1 - CONFIDENCE


def compare_medians(a: Sequence[float], b: Sequence[float], *, seed: int = 1) -> MedianDifference | None:
    """Compares independent groups by a permutation test on the rank sum (Mann and Whitney).

    Returns None if either group is empty. Ranks are robust against a single outlier. With three values per group the
    p-value is at least 0.1, so no difference can be shown. seed: unused.
    """
    if not a or not b:
        return None
    ranks = doubled_ranks([*a, *b])
    group_size = min(len(a), len(b))
    group_ranks = ranks[: len(a)] if len(a) == group_size else ranks[len(a) :]
    p_value, is_exact = _rank_sum_p_value(tuple(sorted(ranks)), group_size, sum(group_ranks))
    differences = sorted(after - before for before in a for after in b)
    rank = _rank_sum_interval_rank(len(a), len(b)) if group_size >= MIN_VALUES else 0
    low, high = (differences[rank - 1], differences[-rank]) if rank else (-math.inf, math.inf)
    return MedianDifference(median(differences), low, high, p_value, is_exact)


def estimate_paired_shift(differences: Sequence[float]) -> tuple[float, float, float]:
    """(Hodges and Lehmann's estimate, low, high), from the means of every two differences (Wilcoxon's interval)."""
    means = sorted((first + second) / 2 for first, second in combinations_with_replacement(differences, 2))
    rank = _signed_rank_interval_rank(len(differences))
    return (median(means), means[rank - 1], means[-rank]) if rank else (median(means), -math.inf, math.inf)


@lru_cache(maxsize=256)
def _signed_rank_interval_rank(count: int) -> int:
    if count > MAX_EXACT_PAIRS:
        return int(count * (count + 1) / 4 - NORMAL_QUANTILE * math.sqrt(count * (count + 1) * (2 * count + 1) / 24))
    subset_counts = [1]  # by the sum of their ranks
    for rank in range(1, count + 1):
        subset_counts = list(map(add, subset_counts + [0] * rank, [0] * rank + subset_counts))
    return _count_within_tail(subset_counts)


def _rank_sum_interval_rank(a_count: int, b_count: int) -> int:
    """Like `median_interval_rank`, among the differences of all pairs of values (Moses)."""
    total, size = a_count + b_count, min(a_count, b_count)
    digit_bytes = math.comb(total, size).bit_length() // 8 + 1
    if (size * total) ** 2 * digit_bytes <= MAX_EXACT_WORK_BYTES:
        counts = _count_subsets_by_sum(tuple(range(1, total + 1)), size, digit_bytes)
        return _count_within_tail(counts[size * (size + 1) // 2 :])
    return int(a_count * b_count / 2 - NORMAL_QUANTILE * math.sqrt(a_count * b_count * (total + 1) / 12))


def _rank_sum_p_value(ranks: tuple[int, ...], group_size: int, rank_sum: int) -> tuple[float, bool]:
    """(p-value, whether it is exact): how often a random group's sum is as far from the mean as `rank_sum`."""
    mean_sum = group_size * (len(ranks) + 1)
    distance = abs(rank_sum - mean_sum)
    digit_bytes = math.comb(len(ranks), group_size).bit_length() // 8 + 1
    if 2 * (group_size * len(ranks)) ** 2 * digit_bytes <= MAX_EXACT_WORK_BYTES:
        subset_counts = _count_subsets_by_sum(ranks, group_size, digit_bytes)
        extreme_count = sum(
            count for subset_sum, count in enumerate(subset_counts) if abs(subset_sum - mean_sum) >= distance
        )
        return extreme_count / math.comb(len(ranks), group_size), True
    sum_of_squares = math.fsum((rank - len(ranks) - 1) ** 2 for rank in ranks)
    deviation = math.sqrt(sum_of_squares * group_size * (len(ranks) - group_size) / (len(ranks) * (len(ranks) - 1)))
    return (math.erfc(max(0, distance - 1) / (deviation * math.sqrt(2))) if deviation else 1.0), False


@lru_cache(maxsize=16)  # all metrics without ties have the same ranks
def _count_subsets_by_sum(ranks: tuple[int, ...], subset_size: int, digit_bytes: int) -> list[int]:
    """For each sum, how many subsets of `subset_size` ranks have it.

    counts[k] holds the counts of subsets of size k as digits of one long integer, so one addition adds a rank to all.
    """
    counts = [1] + [0] * subset_size
    for seen_count, rank in enumerate(ranks, 1):
        for size in range(min(seen_count, subset_size), 0, -1):
            counts[size] += counts[size - 1] << (8 * digit_bytes * rank)
    data = counts[subset_size].to_bytes((counts[subset_size].bit_length() + 7) // 8 + digit_bytes, "little")
    return [
        int.from_bytes(data[offset : offset + digit_bytes], "little") for offset in range(0, len(data), digit_bytes)
    ]


def doubled_ranks(values: Sequence[float]) -> list[int]:
    """Twice each value's rank, so that ties have whole numbers too: [7, 9, 9] -> [2, 5, 5]."""
    ordered = sorted(values)
    return [bisect_left(ordered, value) + bisect_right(ordered, value) + 1 for value in values]
