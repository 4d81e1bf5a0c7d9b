"""Follows every metric of faults over a run, and finds those that grow. Gives no verdicts.

recovery_patterns.py tests a few figures in many ways. This tests all figures of the table of metrics in one way:
against the logarithm of the time, so that a rise shows even if it soon meets a timeout.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from statistics import NormalDist

from ...checkers.analysis.stats.rank_test import MIN_GROUP_SIZE, MIN_RATIO, score_correlation
from ..metrics.fault_summary import FaultRow, group_by_kind, list_part_figures
from ..metrics.metric_table import FAULT, METRICS
from .fault_series import Series, list_cases, merge_kinds
from .recovery_patterns import DRIFT, Pattern, find_median, lies_above

FOLLOWED_FIGURES = tuple(dict.fromkeys(metric.figure for metric in METRICS.values() if metric.sampled == FAULT))
MAX_CHANCE = 0.01  # that a plain run shows any growth
MIN_RISE_MS = 20.0
MIN_INNER_SCORE = 2.0  # without the first and the last fault, since one odd fault there can make a correlation
MAX_NAMED = 2  # figures that grow together mostly have one cause
LEAD_SHARE = 0.05  # of the run; it is added to each time, or the logarithm would set the first faults too far apart


def find_growths(rows: Sequence[FaultRow], patterns: Sequence[Pattern]) -> list[Pattern]:
    """patterns: those of recovery_patterns.py. If one of them is a growth, that one stands for all."""
    if any(map(is_growth, patterns)):
        return []
    candidates = list(_iter_candidates(sorted(rows, key=lambda row: row["began_s"])))
    min_score = -NormalDist().inv_cdf(MAX_CHANCE / max(1, len(candidates)))
    scores = [(_score(pattern.series), pattern) for pattern in candidates if _is_large(pattern)]
    scores.sort(key=lambda entry: -entry[0])
    return [pattern for score, pattern in scores[:MAX_NAMED] if score >= min_score]


def is_growth(pattern: Pattern) -> bool:
    return pattern.factor == DRIFT and find_median(pattern.own).ms > find_median(pattern.others).ms


def _iter_candidates(rows: Sequence[FaultRow]) -> Iterator[Pattern]:
    """Faults that hit some boards and those that hit all test different parts of a protocol, so they stay apart."""
    board_count = len({board for row in rows for board in row["boards"]})
    rows_by_scope: dict[bool, list[FaultRow]] = {}
    for row in rows:
        rows_by_scope.setdefault(0 < len(row["boards"]) < board_count, []).append(row)
    for figure in (*FOLLOWED_FIGURES, *list_part_figures(rows)):
        for own_rows in rows_by_scope.values():
            kinds = [Series(figure, kind, list_cases(own, figure)) for kind, own in group_by_kind(own_rows).items()]
            series = kinds[0] if len(kinds) == 1 else merge_kinds(kinds)
            times_ms, third = [case.duration.ms for case in series.cases], len(series.cases) // 3
            if third >= MIN_GROUP_SIZE and max(times_ms) - min(times_ms) >= MIN_RISE_MS:
                yield Pattern(series, DRIFT, series.cases[-third:], series.cases[:third])


def _is_large(pattern: Pattern) -> bool:
    later, earlier = find_median(pattern.own), find_median(pattern.others)
    return later.ms >= MIN_RATIO * earlier.ms and lies_above(later, earlier, MIN_RISE_MS)


def _score(series: Series) -> float:
    lead_s = max(1.0, LEAD_SHARE * series.cases[-1].row["began_s"])
    times = [math.log(lead_s + max(0.0, case.row["began_s"])) for case in series.cases]
    values = [math.log1p(case.duration.ms) for case in series.cases]
    if len(set(times[1:-1])) == 1 or len(set(values[1:-1])) == 1:
        return 0.0
    if score_correlation(times[1:-1], values[1:-1], are_in_order=False) < MIN_INNER_SCORE:
        return 0.0
    return score_correlation(times, values, are_in_order=True)
