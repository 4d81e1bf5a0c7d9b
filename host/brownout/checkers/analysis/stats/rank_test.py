"""The rule by which a night gets a remark: a difference is large, and too clear for chance in a test of ranks.

recovery_patterns.py applies it to the figures of faults, and decay.py to those between them. This module must not know
where the values come from.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from statistics import correlation, linear_regression

from .confidence import doubled_ranks

MIN_RATIO = 1.3
MIN_GROUP_SIZE = 4
MAX_CHANCE = 0.02  # that a plain night shows any pattern
SPEARMAN_VARIANCE = 1.06  # of a rank correlation after Fisher's transformation, times the count (Fieller, 1957)


def score_association(positions: Sequence[float], values: Sequence[float], *, are_in_order: bool) -> float:
    """By how many standard deviations the values rise or fall with their positions. Neither may be constant.

    are_in_order: the values follow each other in time, so that neighbours may resemble each other.
    """
    return score_correlation(doubled_ranks(positions), doubled_ranks(values), are_in_order=are_in_order)


def score_correlation(position_ranks: Sequence[float], ranks: Sequence[float], *, are_in_order: bool) -> float:
    """The same for ranks, or for other scores without far outliers."""
    strength = min(0.999, abs(correlation(position_ranks, ranks)))
    score = math.atanh(strength) * math.sqrt((len(ranks) - 3) / SPEARMAN_VARIANCE)
    if not are_in_order:
        return score

    # Neighbours that resemble each other can look like a pattern in time. What the pattern leaves unexplained shows how
    # much they do, and so how many independent values they are worth.
    slope, intercept = linear_regression(position_ranks, ranks)
    residuals = [rank - slope * position - intercept for position, rank in zip(position_ranks, ranks, strict=True)]
    resemblance = sum(first * second for first, second in pairwise(residuals)) / (math.hypot(*residuals) ** 2 or 1.0)
    return score * math.sqrt(min(1.0, (1 - resemblance) / (1 + resemblance)))
