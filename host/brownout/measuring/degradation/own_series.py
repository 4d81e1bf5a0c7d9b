"""Follows the metrics of a user's check over a run, and finds those that get worse. Gives no verdicts.

Only a series over time can be followed: a single number, or a list of samples, does not say when it was measured.
A series is held against the same shapes as the costs in decay.py.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from statistics import fmean, median
from typing import NamedTuple

from ...checkers.analysis.run.own_metrics import HIGHER, TIME_LABEL, Measure
from ...checkers.analysis.stats.rank_test import MIN_GROUP_SIZE, MIN_RATIO
from .decay import find_min_score, iter_splits, score_shapes

MAX_CHANCE = 0.01  # that a sound run shows any of them
BIN_COUNT = 48


class Level(NamedTuple):
    """The value of a series at about that time."""

    at_s: float
    value: float


class OwnDegradation(NamedTuple):
    name: str
    unit: str
    before: Level
    after: Level


def find_own_degradations(measures: Mapping[str, Measure]) -> list[OwnDegradation]:
    """measures: those of all checks of a run, by their names."""
    followed = {name: levels for name, measure in measures.items() if (levels := _list_levels(measure))}
    min_score = find_min_score(MAX_CHANCE, len(followed))
    degradations = []
    for name, levels in followed.items():
        worsenings = list(_iter_large_worsenings(levels, measures[name]["better"]))
        if worsenings:
            score, before, after = max(worsenings)
            if score >= min_score:
                degradations.append(OwnDegradation(name, measures[name].get("unit", ""), before, after))
    return degradations


def list_unfollowed(measures: Mapping[str, Measure]) -> list[str]:
    """The metrics that could have got worse unnoticed."""
    return [name for name, measure in measures.items() if measure.get("better") and not _list_levels(measure)]


def _list_levels(measure: Measure) -> list[Level]:
    """The mean of the series in each equal part of its time that has a point. Empty if it cannot be followed."""
    points = measure.get("points", ())
    if len(points) < 2 * MIN_GROUP_SIZE or measure["x_label"] != TIME_LABEL or not measure["better"]:
        return []
    first_s, last_s = points[0][0], points[-1][0]
    bin_s = (last_s - first_s) / BIN_COUNT
    levels = []
    for _index, own_points in groupby(points, lambda point: (point[0] - first_s) // bin_s):
        times_s, values = zip(*own_points, strict=True)
        levels.append(Level(fmean(times_s), fmean(values)))
    return levels if len(levels) >= 2 * MIN_GROUP_SIZE else []


def _iter_large_worsenings(levels: Sequence[Level], better: str) -> Iterator[tuple[float, Level, Level]]:
    """Yields (score, before, after) for each beginning after which the series ends clearly worse than it was."""
    values = [level.value for level in levels]
    for split in iter_splits(len(levels)):
        before, after = _summarise(levels[: split.before_count]), _summarise(levels[-split.after_count :])
        lower, higher = (after.value, before.value) if better == HIGHER else (before.value, after.value)
        if higher - lower > (MIN_RATIO - 1) * abs(lower):
            yield score_shapes(values, split.beginning), before, after


def _summarise(levels: Sequence[Level]) -> Level:
    return Level(fmean(level.at_s for level in levels), median(level.value for level in levels))
