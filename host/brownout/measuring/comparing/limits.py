"""Holds one row of a comparison against the limit: it is no worse, worse, or cannot be told.

Some metrics scatter so much that no affordable number of runs can tell a fifth, however sound the firmware is. So one
that cannot be told stands in the way of a pass only if there is a reason to doubt it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER
from ...checkers.analysis.stats.confidence import MIN_VALUES
from ..metrics.metric_table import (
    ERASES,
    EXTREME,
    FAULT,
    NEGLIGIBLE_CHANGES,
    RUN,
    Metric,
    name_statistic,
    split_kind_metric,
)
from .groups import Groups

DEFAULT_LIMIT_PERCENT = 20.0  # what the output shows without `--fail-above`
NO_WORSE, WORSE, CANNOT_BE_TOLD = "no worse", "worse", "cannot be told"
# Why a row that cannot be told stands in the way of a pass, with the gravest reason first.
DOUBTS = ("looks worse", "more cases", "unfinished", "not measured", "may have doubled")
LOOKS_WORSE, MORE_CASES, UNFINISHED, NOT_MEASURED, MAY_HAVE_DOUBLED = DOUBTS
STRIKING_RATIO = 1.5  # a metric that is so much worse looks worse even if chance could explain it
DOUBLED_RATIO = 2.0
MAX_UNFINISHED_SHARE = 1 / 3  # of the candidate's values, beyond the baseline's share
MIN_NEW_CASES, MIN_CASE_RATIO = 10, 3
NEGLIGIBLE_ON_BOARDS_MS = 5.0  # two nights on boards differ by that much whatever they run


def hold_against_limit(row: Mapping[str, Any], metric: Metric, groups: Groups, limit_percent: float) -> dict[str, Any]:
    """The row's `result`, its `doubt`, and the worsening that is `allowed`, in the metric's unit."""
    if not metric.better:
        return {"result": CANNOT_BE_TOLD, "doubt": None, "allowed": None}
    if row["shift"] is None:
        return {"result": CANNOT_BE_TOLD, "doubt": _doubt_cases(row, metric), "allowed": None}
    negligible = NEGLIGIBLE_CHANGES.get(metric.unit, 0.0) if metric.figure else 0.0
    if metric.figure and metric.unit == "ms" and groups.are_nights_on_boards:
        negligible = NEGLIGIBLE_ON_BOARDS_MS
    allowed = max(limit_percent / 100 * abs(row["before"]["typical"]), negligible)
    if row["moved"] and _find_worsening(row, "shift") > allowed:
        return {"result": WORSE, "doubt": None, "allowed": allowed}
    doubt = LOOKS_WORSE if _looks_worse(row, metric, allowed) else _doubt_cases(row, metric)
    if not doubt and _may_have_doubled(row, metric, allowed):
        doubt = MAY_HAVE_DOUBLED
    is_within = is_unchanged(row) or _bound_worsening(row)[1] <= allowed
    return {"result": NO_WORSE if is_within and not doubt else CANNOT_BE_TOLD, "doubt": doubt, "allowed": allowed}


def is_unchanged(row: Mapping[str, Any]) -> bool:
    """Whether the candidate has repeated each value of the baseline."""
    return bool(row["paired"] and row["values"]["before"] == row["values"]["after"])


def _find_worsening(row: Mapping[str, Any], key: str) -> float:
    return float(-row[key] if row["better"] == HIGHER else row[key])


def _bound_worsening(row: Mapping[str, Any]) -> tuple[float, float]:
    """The least and the most by which the row may have got worse."""
    if row["low"] is None:
        return -math.inf, math.inf
    least, most = sorted(_find_worsening(row, key) for key in ("low", "high"))
    return least, most


def _find_worsening_at(row: Mapping[str, Any], ratio: float) -> float:
    """That of a candidate which is so many times as bad as the baseline."""
    return float(abs(row["before"]["typical"]) * (1 - 1 / ratio if row["better"] == HIGHER else ratio - 1))


def _looks_worse(row: Mapping[str, Any], metric: Metric, allowed: float) -> bool:
    """Whether the row is beyond the limit, unless that is known to be within the usual scatter."""
    worsening = _find_worsening(row, "shift")
    if worsening <= allowed:
        return False
    if metric.sampled == EXTREME and row["low"] is None and not row["paired"]:
        return False  # the longest times of different faults cannot be compared; the slow tail is tested instead
    if row["within_error"] or _bound_worsening(row)[0] > allowed:
        return True
    return worsening >= _find_worsening_at(row, _choose_doubted_ratio(row, metric))


def _choose_doubted_ratio(row: Mapping[str, Any], metric: Metric) -> float:
    """How many times as bad a row must be to look worse, if chance could also explain that it is beyond the limit."""
    if metric.sampled == EXTREME:
        return STRIKING_RATIO
    if row["over"] != RUN and row["metric"] == name_statistic(metric.part_of):
        # A single run has few samples of its tails, and with other faults they scatter widely.
        return 1.0 if row["paired"] else STRIKING_RATIO
    if row["low"] is None:
        return 1.0

    # One of the dozens of rows for single kinds of fault is often half as bad again by luck. Its faults also count in
    # the row of all kinds.
    could_be_luck = split_kind_metric(row["metric"]) is not None and _bound_worsening(row)[0] <= 0
    return DOUBLED_RATIO if could_be_luck else STRIKING_RATIO


def _doubt_cases(row: Mapping[str, Any], metric: Metric) -> str | None:
    """Whether the two sides have such different cases that their values say too little."""
    old_count, new_count = (len(row["values"][side]) for side in ("before", "after"))
    # Other seeds may draw other kinds of fault, and earlier releases lack some tails.
    if metric.part_of and row["over"] != FAULT:
        return None
    if not new_count:
        is_expected = old_count >= MIN_VALUES or not metric.figure  # a check reports its metrics in every run
        return NOT_MEASURED if is_expected and row["over"] != FAULT else None

    # The boards are left behind far more often, and there is nothing to compare their times with.
    if row["over"] == FAULT and old_count < MIN_VALUES and new_count >= max(MIN_NEW_CASES, MIN_CASE_RATIO * old_count):
        return MORE_CASES
    if old_count and metric.sampled != EXTREME:
        rise = row["after"]["unfinished"] / new_count - row["before"]["unfinished"] / old_count
        return UNFINISHED if rise > MAX_UNFINISHED_SHARE else None
    return None


def _may_have_doubled(row: Mapping[str, Any], metric: Metric, allowed: float) -> bool:
    """Between nights with different faults, luck can hide a doubling. A pass has to rule that out."""
    is_tail = row["metric"] == name_statistic(metric.part_of) and row["low"] is not None
    if row["over"] == RUN or row["paired"] or (metric.part_of and not is_tail):
        return False
    # Not every sample of a tail lies in the slowest quarter, so the tail rises by less if that doubles.
    # That of the rare flash erases scatters too much to rule this out in an hour, so it must also be beyond the limit.
    is_tail_in_doubt = is_tail and (metric.figure != ERASES or _find_worsening(row, "shift") > allowed)
    ratio = STRIKING_RATIO if is_tail_in_doubt else DOUBLED_RATIO
    return _bound_worsening(row)[1] > max(allowed, _find_worsening_at(row, ratio))


def is_beyond_limit(row: Mapping[str, Any]) -> bool:
    """Whether the row got worse by more than is allowed, by chance or not."""
    return row["allowed"] is not None and _find_worsening(row, "shift") > row["allowed"]


def blocks_pass(row: Mapping[str, Any]) -> bool:
    return bool(row["doubt"] or row["result"] == WORSE)


def rank_row(row: Mapping[str, Any]) -> tuple[int, float]:
    """Sorts the regressions first, then the doubts, and within each sort by how much a row got worse."""
    grades = [WORSE, *DOUBTS]
    grade = row["doubt"] or row["result"]
    if row["shift"] is None or not row["better"]:
        return (grades.index(grade) if grade in grades else len(grades) + 1), 0.0
    share = _find_worsening(row, "shift") / (abs(row["before"]["typical"]) or row["allowed"] or 1e-9)
    return (grades.index(grade) if grade in grades else len(grades)), -share
