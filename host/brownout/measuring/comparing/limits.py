"""Holds one row of a comparison against the limit: it is no worse, worse, or cannot be told.

Some metrics scatter so much that no affordable number of runs can tell a fifth, however sound the firmware is. So one
that cannot be told stands in the way of a pass only if there is a reason to doubt it. What is tolerated in a
metric stands in its row of metric_table.py; no rule here may single one out.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER
from ...checkers.analysis.stats.confidence import CONFIDENCE, MIN_VALUES
from ..metrics.metric_table import FAULT, RUN, STRIKING_RATIO, Luck, Metric

DEFAULT_LIMIT_PERCENT = 20.0  # what the output shows without `--fail-above`
FALSE_ALARM_CHANCE = 1 - CONFIDENCE
NO_WORSE, WORSE, CANNOT_BE_TOLD = "no worse", "worse", "cannot be told"
# Why a row that cannot be told stands in the way of a pass, with the gravest reason first.
DOUBTS = ("looks worse", "more cases", "unfinished", "not measured", "may have doubled")
LOOKS_WORSE, MORE_CASES, UNFINISHED, NOT_MEASURED, MAY_HAVE_DOUBLED = DOUBTS
MAX_UNFINISHED_SHARE = 1 / 3  # of one side's values, beyond the other side's share
MIN_NEW_CASES, MIN_CASE_RATIO = 10, 3
MIN_TAIL_SAMPLES = 10  # a tail of fewer samples can be clearly worse, but raises no doubt
MIN_SAMPLES_FOR_FAR_TAIL = 400  # of its whole metric; ten times as many as a slow tail needs
MAX_FAR_TAIL_RATIO = 5
MIN_FAULTS_FOR_TREND = 3  # fewer often get worse all together by chance
OUTLIER_RATIO = 3  # to the baseline's slowest fault of any kind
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
    if _is_thin_tail(row, metric):
        doubt: str | None = None
    elif is_beyond and not _may_be_luck(row, metric.luck, allowed):
        doubt = LOOKS_WORSE
    else:
        doubt = _doubt_cases(row, metric) or _doubt_doubling(row, metric, allowed)

    # Above a lower bound, the candidate may be any amount worse, even if the baseline has the very same bound.
    is_within = not row["after"]["more_than"] and (is_unchanged(row) or _bound_worsening(row)[1] <= allowed)
    return {"result": NO_WORSE if is_within and not doubt else CANNOT_BE_TOLD, "doubt": doubt, "allowed": allowed}


def _is_thin_tail(row: Row, metric: Metric) -> bool:
    """The tail of a whole single run is no such case: it is one value, but rests on all of that run's."""
    is_of_single_runs = row["over"] == RUN and row["low"] is None
    sample_count = min(row["before"]["count"], row["after"]["count"])
    return metric.is_tail and not is_of_single_runs and sample_count < MIN_TAIL_SAMPLES


def may_be_luck_of_few_cases(row: Row, metric: Metric, whole: Row) -> bool:
    """For a part of a metric that looks worse, but has too few cases for a test. whole: that metric's tested row."""
    if row["doubt"] != LOOKS_WORSE or row["low"] is not None:
        return False
    if metric.is_far_tail:
        return _may_be_luck_of_far_tail(row, whole)
    if not row["paired"]:
        return False
    if row["over"] == FAULT:
        return _may_be_luck_of_few_faults(row, whole)
    return row["over"] == RUN and whole["over"] == RUN and _may_be_luck_of_few_runs(row, metric)


def _may_be_luck_of_far_tail(row: Row, whole: Row) -> bool:
    """The 99th percentile of a short run rests on a few cases, and may be four times as high in the next."""
    sample_count = min(whole["before"]["count"], whole["after"]["count"])
    if whole["over"] == RUN or sample_count >= MIN_SAMPLES_FOR_FAR_TAIL:
        return False
    return find_worsening(row) < _find_worsening_at(row, MAX_FAR_TAIL_RATIO)


def _may_be_luck_of_few_runs(row: Row, metric: Metric) -> bool:
    """A kind of fault that few runs have drawn gets the luck that it would have with enough, unless each got worse."""
    pairs = zip(row["values"]["before"], row["values"]["after"], strict=True)
    is_any_no_worse = any(new >= old if row["better"] == HIGHER else new <= old for old, new in pairs)
    return is_any_no_worse and find_worsening(row) < _find_worsening_at(row, metric.luck.over_runs)


def _may_be_luck_of_few_faults(row: Row, whole: Row) -> bool:
    """The same fault often takes five times as long in another run, since it ends at another moment of a timer.

    So a kind with a few faults is in doubt only if all of them got worse, or if one is far beyond the baseline's range.
    """
    old_values, new_values = row["values"]["before"], row["values"]["after"]
    if row["after"]["unfinished"] or max(new_values) >= OUTLIER_RATIO * max(whole["values"]["before"]):
        return False
    changes = [new - old for old, new in zip(old_values, new_values, strict=True)]
    return len(changes) < MIN_FAULTS_FOR_TREND or min(changes) <= row["allowed"]


def is_significant(row: Row) -> bool:
    return row["chance"] is not None and row["chance"] <= FALSE_ALARM_CHANCE


def is_within_error(row: Row) -> bool:
    """Whether the errors of the two measurements could make up the whole change."""
    return bool(sum(row[side].get("error_ms") or 0.0 for side in ("before", "after")) >= abs(row["shift"]))


def is_below_error(side: Mapping[str, Any]) -> bool:
    """Whether one side's value may as well be zero, so that its ratio to another says nothing."""
    return bool(side.get("error_ms")) and side["error_ms"] >= abs(side["typical"])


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
    if ratio == math.inf:  # even for a baseline of 0
        return math.inf
    return float(abs(row["before"]["typical"]) * (1 - 1 / ratio if row["better"] == HIGHER else ratio - 1))


def _may_be_luck(row: Row, luck: Luck, allowed: float) -> bool:
    """For a row that is beyond the limit: whether that is within the usual scatter of its metric."""
    least = _bound_worsening(row)[0]
    if is_significant(row) or least > allowed:
        return False
    if row["low"] is None:
        ratio = luck.few_pairs if row["paired"] else luck.few_unpaired
    else:
        ratio = luck.over_runs if row["over"] == RUN else luck.within_run
    if least > 0:  # the whole interval says that it got worse
        ratio = min(ratio, STRIKING_RATIO)
    return find_worsening(row) < _find_worsening_at(row, ratio)


def _doubt_cases(row: Row, metric: Metric) -> str | None:
    """Whether the two sides have such different cases that their values say too little."""
    old_count, new_count = (len(row["values"][side]) for side in ("before", "after"))
    if metric.must_finish and new_count and row["after"]["unfinished"] > MAX_UNFINISHED_SHARE * new_count:
        return UNFINISHED
    if row["over"] == FAULT:
        # The boards are left behind far more often, and there is nothing to compare their times with.
        if old_count < MIN_VALUES and new_count >= max(MIN_NEW_CASES, MIN_CASE_RATIO * old_count):
            return MORE_CASES
    elif metric.is_detail:
        return None  # other seeds may draw other cases, and the whole metric has them all
    elif not new_count and (old_count >= MIN_VALUES or not metric.figure):  # a check reports its metrics in every run
        return NOT_MEASURED
    return UNFINISHED if old_count and new_count and is_cut_short(row, "after") else None


def _doubt_doubling(row: Row, metric: Metric, allowed: float) -> str | None:
    """Between single runs with different faults, luck can hide a doubling. A pass has to rule that out."""
    if row["over"] == RUN or row["paired"] or (metric.is_detail and row["low"] is None):
        return None
    is_possible = _bound_worsening(row)[1] > max(allowed, _find_worsening_at(row, metric.luck.hidden))
    return MAY_HAVE_DOUBLED if is_possible else None


def is_beyond_limit(row: Row) -> bool:
    """Whether the row got worse by more than is allowed, by chance or not."""
    return row["allowed"] is not None and find_worsening(row) > row["allowed"]


def rank_row(row: Row) -> tuple[int, float]:
    """Sorts the regressions first, then the doubts, and within each sort by how much a row got worse."""
    grades = [WORSE, *DOUBTS]
    grade = row["doubt"] or row["result"]
    if row["shift"] is None or not row["better"]:
        return (grades.index(grade) if grade in grades else len(grades) + 1), 0.0
    share = find_worsening(row) / (abs(row["before"]["typical"]) or row["allowed"] or 1e-9)
    return (grades.index(grade) if grade in grades else len(grades)), -share
