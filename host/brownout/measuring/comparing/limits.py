"""Holds one row of a comparison against the limit: it is no worse, worse, or cannot be told.

Some metrics scatter so much that no affordable number of runs can tell a fifth, however sound the firmware is. So one
that cannot be told stands in the way of a pass only if there is a reason to doubt it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER
from ...checkers.analysis.stats.confidence import CONFIDENCE, MIN_VALUES
from ..metrics.metric_table import EXTREME, FAULT, RUN, STRIKING_RATIO, Metric, name_statistic, split_kind_metric

DEFAULT_LIMIT_PERCENT = 20.0  # what the output shows without `--fail-above`
FALSE_ALARM_CHANCE = 1 - CONFIDENCE
NO_WORSE, WORSE, CANNOT_BE_TOLD = "no worse", "worse", "cannot be told"
# Why a row that cannot be told stands in the way of a pass, with the gravest reason first.
DOUBTS = ("looks worse", "more cases", "unfinished", "not measured", "may have doubled")
LOOKS_WORSE, MORE_CASES, UNFINISHED, NOT_MEASURED, MAY_HAVE_DOUBLED = DOUBTS
MAX_UNFINISHED_SHARE = 1 / 3  # of one side's values, beyond the other side's share
MIN_NEW_CASES, MIN_CASE_RATIO = 10, 3
Row = Mapping[str, Any]


def hold_against_limit(row: Row, metric: Metric, limit_percent: float, is_on_boards: bool) -> dict[str, Any]:
    """The row's `result`, its `doubt`, and the worsening that is `allowed`, in the metric's unit."""
    if not metric.better:
        return {"result": CANNOT_BE_TOLD, "doubt": None, "allowed": None}
    if row["shift"] is None:
        return {"result": CANNOT_BE_TOLD, "doubt": _doubt_cases(row, metric), "allowed": None}
    allowed = max(limit_percent / 100 * abs(row["before"]["typical"]), metric.find_tolerance(is_on_boards))
    is_beyond = find_worsening(row) > allowed
    if is_beyond and row["moved"]:
        return {"result": WORSE, "doubt": None, "allowed": allowed}
    doubt = (
        LOOKS_WORSE
        if is_beyond and not _may_be_luck(row, metric, allowed, limit_percent)
        else _doubt_cases(row, metric)
    )
    if not doubt and _may_have_doubled(row, metric, allowed):
        doubt = MAY_HAVE_DOUBLED
    is_within = is_unchanged(row) or _bound_worsening(row)[1] <= allowed
    return {"result": NO_WORSE if is_within and not doubt else CANNOT_BE_TOLD, "doubt": doubt, "allowed": allowed}


def is_significant(row: Row) -> bool:
    return row["chance"] is not None and row["chance"] <= FALSE_ALARM_CHANCE


def is_within_error(row: Row) -> bool:
    """Whether the errors of the two measurements could make up the whole change."""
    return bool(sum(row[side].get("error_ms") or 0.0 for side in ("before", "after")) >= abs(row["shift"]))


def is_cut_short(row: Row, side: str) -> bool:
    """Whether this side has far more lower bounds than the other, and so is lower than it should be."""
    shares = {name: row[name]["unfinished"] / row[name]["count"] for name in ("before", "after")}
    return bool(shares[side] - min(shares.values()) > MAX_UNFINISHED_SHARE)


def is_unchanged(row: Row) -> bool:
    """Whether the candidate has repeated each value of the baseline."""
    return bool(row["paired"] and row["values"]["before"] == row["values"]["after"])


def find_worsening(row: Row, key: str = "shift") -> float:
    return float(-row[key] if row["better"] == HIGHER else row[key])


def _bound_worsening(row: Row) -> tuple[float, float]:
    """The least and the most by which the row may have got worse."""
    if row["low"] is None:
        return -math.inf, math.inf
    least, most = sorted(find_worsening(row, key) for key in ("low", "high"))
    return least, most


def _find_worsening_at(row: Row, ratio: float) -> float:
    """That of a candidate which is so many times as bad as the baseline."""
    return float(abs(row["before"]["typical"]) * (1 - 1 / ratio if row["better"] == HIGHER else ratio - 1))


def _may_be_luck(row: Row, metric: Metric, allowed: float, limit_percent: float) -> bool:
    """For a row that is beyond the limit: whether that is known to be within the usual scatter."""
    least, has_interval = _bound_worsening(row)[0], row["low"] is not None
    if is_significant(row) or least > allowed:
        return False

    # A few slow cases can move a tail, the metric of one kind of fault, or one that few runs have.
    if (metric.part_of or (row["is_rare"] and not has_interval)) and _are_most_pairs_within(row, limit_percent):
        return True
    if metric.sampled == EXTREME:
        if not has_interval and not row["paired"]:
            return True  # the longest times of different faults cannot be compared; their tail is tested instead
    elif not has_interval or (row["over"] != RUN and row["metric"] == name_statistic(metric.part_of)):
        return False  # too few samples show no scatter, and a single run has few of its tails
    return find_worsening(row) < _find_worsening_at(row, STRIKING_RATIO if least > 0 else metric.luck_ratio)


def _are_most_pairs_within(row: Row, limit_percent: float) -> bool:
    """Of the pairs of runs. Those with equal values do not count, since the change may not have reached them."""
    if row["over"] != RUN or not row["paired"]:
        return False
    sign = -1 if row["better"] == HIGHER else 1
    pairs = [(old, new) for old, new in zip(*row["values"].values(), strict=True) if old != new]
    return 2 * sum(sign * (new - old) <= limit_percent / 100 * abs(old) for old, new in pairs) > len(pairs)


def _doubt_cases(row: Row, metric: Metric) -> str | None:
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
    return UNFINISHED if old_count and metric.sampled != EXTREME and is_cut_short(row, "after") else None


def _may_have_doubled(row: Row, metric: Metric, allowed: float) -> bool:
    """Between single runs with different faults, luck can hide a doubling. A pass has to rule that out."""
    has_too_few_samples = split_kind_metric(row["metric"]) or (metric.part_of and row["low"] is None)
    if row["over"] == RUN or row["paired"] or has_too_few_samples:
        return False
    return _bound_worsening(row)[1] > max(allowed, _find_worsening_at(row, metric.doubled_ratio))


def is_beyond_limit(row: Row) -> bool:
    """Whether the row got worse by more than is allowed, by chance or not."""
    return row["allowed"] is not None and find_worsening(row) > row["allowed"]


def blocks_pass(row: Row) -> bool:
    return bool(row["doubt"] or row["result"] == WORSE)


def rank_row(row: Row) -> tuple[int, float]:
    """Sorts the regressions first, then the doubts, and within each sort by how much a row got worse."""
    grades = [WORSE, *DOUBTS]
    grade = row["doubt"] or row["result"]
    if row["shift"] is None or not row["better"]:
        return (grades.index(grade) if grade in grades else len(grades) + 1), 0.0
    share = find_worsening(row) / (abs(row["before"]["typical"]) or row["allowed"] or 1e-9)
    return (grades.index(grade) if grade in grades else len(grades)), -share
