"""Tests many metrics at once for a difference between two groups of runs (Westfall and Young's step-down test, 1993).

If the groups do not differ, it does not matter which run belongs to which. So the runs are dealt out anew, many times,
and a metric's p-value is the share of deals in which any metric differs as clearly as this one does. Metrics that
move together, or never, thus cost no power, as they would if each p-value were multiplied by the number of metrics.

Paired runs are only swapped within their pair. The result is deterministic.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Mapping, Sequence
from itertools import combinations, compress, product
from random import Random
from statistics import fmean
from typing import TypeVar

MAX_DEALS = 4096  # if there are more, as many are drawn
ZERO_OFFSET = 0.01  # times a metric's mean; added to its values, since zero has no logarithm
Name = TypeVar("Name", bound=Hashable)


def compute_p_values(
    before: Sequence[Mapping[Name, float]], after: Sequence[Mapping[Name, float]], *, is_paired: bool
) -> dict[Name, float]:
    """Two-sided p-values, adjusted for all metrics. Each mapping is one run; pairs have the same index.

    A run may lack a metric. A metric that one group lacks altogether has no p-value.
    """
    after_names = {name for run in after for name in run}
    names = dict.fromkeys(name for run in before for name in run if name in after_names)
    scores = {name: _score_runs([run.get(name) for run in (*before, *after)], is_paired) for name in names}
    deals = _list_deals(len(before), len(after), is_paired)
    observed = {name: abs(sum(compress(scores[name], deals[0]))) for name in names}
    p_values, greatest = {}, [0.0] * len(deals)
    for name in sorted(names, key=observed.__getitem__):  # each competes only with those that differ less
        if any(scores[name]):
            greatest = list(map(max, greatest, (abs(sum(compress(scores[name], deal))) for deal in deals)))
        p_values[name] = sum(distance >= observed[name] - 1e-9 for distance in greatest) / len(deals)
    floor = 0.0
    for name in reversed(p_values):
        floor = p_values[name] = max(floor, p_values[name])
    return p_values


def _score_runs(values: Sequence[float | None], is_paired: bool) -> list[float]:
    """Each run's distance from the mean of its pair, or of all, on a logarithmic scale; the squares add up to 1.

    The sum of one group's scores then orders the deals as Student's t does.
    """
    offset = ZERO_OFFSET * fmean(abs(value) for value in values if value is not None) or 1.0
    logs = [None if value is None else math.log(max(value, 0.0) + offset) for value in values]
    centre, half = fmean(value for value in logs if value is not None), len(logs) // 2
    others = [*logs[half:], *logs[:half]] if is_paired else [centre] * len(logs)
    distances = [0.0 if own is None or other is None else own - other for own, other in zip(logs, others, strict=True)]
    length = math.hypot(*distances)
    return [distance / length if length > 1e-9 else 0.0 for distance in distances]


def _list_deals(before_count: int, after_count: int, is_paired: bool) -> list[bytes]:
    """For each deal, which runs go to the first group. The first deal is the real one."""
    random, count = Random(0), before_count + after_count
    real = bytes([1] * before_count + [0] * after_count)
    if is_paired:
        if 2**before_count <= MAX_DEALS:
            halves = list(map(bytes, product((1, 0), repeat=before_count)))
        else:
            halves = [real[:before_count], *(bytes(random.choices((0, 1), k=before_count)) for _ in range(MAX_DEALS))]
        return [half + bytes(1 - is_first for is_first in half) for half in halves]
    if math.comb(count, before_count) <= MAX_DEALS:
        return [bytes(run in group for run in range(count)) for group in combinations(range(count), before_count)]
    return [real, *(bytes(random.sample(real, count)) for _ in range(MAX_DEALS))]
