"""Looks in a run's table of faults for what a median hides. Gives no verdicts.

Each part of the recovery, and the downtime, is tested in the same way: by board, by the time of night, by the fault's
length, and for a few slow cases. A difference counts if it is large, exceeds the errors of the measurement, and is
unlikely to be chance among all that were looked for. So a plain night shows none.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from statistics import NormalDist, median
from typing import NamedTuple

from ...checkers.analysis.stats.distribution import UNKNOWN_ERROR, Duration, duration_percentile
from ...checkers.analysis.stats.rank_test import MAX_CHANCE, MIN_GROUP_SIZE, MIN_RATIO, score_association
from ..metrics.fault_summary import FaultRow
from .fault_series import Case, Series, list_series, merge_kinds

BOARD, DRIFT, STRETCH, LENGTH = "board", "drift", "stretch", "length"  # what a figure can depend on
MIN_DIFFERENCE_MS = 100.0
MIN_STRETCH_RATIO = 2.0  # for a part of the night; the figures of any night rise and fall a little
STRETCH_SHARES = (1 / 3, 1 / 4, 1 / 6, 1 / 8)  # of a night's faults
# A figure may grow or fall with the time and with the length. Stretches overlap so much that several count as one.
TESTS_PER_CANDIDATE = {BOARD: 1, DRIFT: 2, LENGTH: 2, STRETCH: 1 / 4}
MIN_OUTLIER_RATIO, MAX_OUTLIER_CHANCE = 3.0, 0.01
MIN_USUAL_CASES, FEW_CASES, FEW_SHARE = 9, 3, 0.1


class Pattern(NamedTuple):
    """A figure differs between two groups of faults.

    factor: BOARD, DRIFT, STRETCH or LENGTH.
    own, others: the faults that hit the board, the last third, those of the stretch, or the longest third; and those
    that they are compared with. If the series has several kinds, only the ratio of their times means something.
    """

    series: Series
    factor: str
    own: Sequence[Case]
    others: Sequence[Case]
    board: str = ""


class Outliers(NamedTuple):
    """A few faults of one kind, the slowest first, whose figure lies far above that of any other, `next_ms`."""

    series: Series
    cases: Sequence[Case]
    next_ms: float


class _Candidate(NamedTuple):
    """A pattern that is to be tested. positions: for each case, the value with which its figure would rise."""

    pattern: Pattern
    positions: Sequence[float]


def find_median(cases: Sequence[Case]) -> Duration:
    middle = duration_percentile((case.duration for case in cases), 50)
    assert middle is not None
    return middle


def find_patterns(rows: Sequence[FaultRow]) -> tuple[list[Pattern], list[Outliers]]:
    # A figure that hardly varies can show nothing, and so does not count among those that are tested.
    series_by_figure: dict[str, list[Series]] = {}
    for series in list_series(rows):
        times_ms = [case.duration.ms for case in series.cases]
        if max(times_ms) - min(times_ms) >= MIN_DIFFERENCE_MS:
            series_by_figure.setdefault(series.figure, []).append(series)

    # Each figure is tested in three ways, for each kind of fault and for its kinds together.
    series_count = sum(len(kinds) + (len(kinds) > 1) for kinds in series_by_figure.values())
    max_chance = MAX_CHANCE / (3 * max(1, series_count))
    patterns: list[Pattern] = []
    outliers: list[Outliers] = []
    for kinds in series_by_figure.values():
        # A slow board's faults are set aside, so that they hide no other pattern and are not named twice.
        while slow_boards := _test_kinds(kinds, _divide_by_board, max_chance):
            patterns += slow_boards
            kinds = [_set_aside(series, slow_boards) for series in kinds]
        by_time = _test_kinds(kinds, _divide_into_thirds_of_night, max_chance / 2)
        by_time = by_time or _test_kinds(kinds, _divide_into_stretches, max_chance / 2)
        patterns += by_time + _test_kinds(kinds, _divide_by_length, max_chance)
        outliers += filter(None, map(_find_outliers, kinds))
    return patterns, outliers


def _set_aside(series: Series, patterns: Sequence[Pattern]) -> Series:
    """The series without the faults that these patterns explain."""
    explained = {case.row["fault"] for pattern in patterns for case in pattern.own}
    return series._replace(cases=[case for case in series.cases if case.row["fault"] not in explained])


# The ways to divide the faults.


def _divide_by_board(series: Series) -> Iterator[_Candidate]:
    for board in sorted({board for case in series.cases for board in case.row["boards"]}):
        yield _divide_in_two(series, BOARD, [board in case.row["boards"] for case in series.cases], board)


def _divide_into_stretches(series: Series) -> Iterator[_Candidate]:
    count = len(series.cases)
    for length in (round(count * share) for share in STRETCH_SHARES):
        for start in range(0, count - length + 1, max(1, length // 6)):
            yield _divide_in_two(series, STRETCH, [start <= index < start + length for index in range(count)])


def _divide_in_two(series: Series, factor: str, is_own: Sequence[bool], board: str = "") -> _Candidate:
    own = [case for case, belongs in zip(series.cases, is_own, strict=True) if belongs]
    others = [case for case, belongs in zip(series.cases, is_own, strict=True) if not belongs]
    return _Candidate(Pattern(series, factor, own, others, board), is_own)


def _divide_into_thirds_of_night(series: Series) -> Iterator[_Candidate]:
    yield _divide_into_thirds(series, DRIFT, "began_s")


def _divide_by_length(series: Series) -> Iterator[_Candidate]:
    candidate = _divide_into_thirds(series, LENGTH, "lasted_ms")
    longest, shortest = candidate.pattern.own, candidate.pattern.others
    # Faults that were planned to be equally long still differ a little, as a slow boot makes a power cut longer.
    if shortest and find_median_length_ms(longest) >= MIN_RATIO * find_median_length_ms(shortest):
        yield candidate


def find_median_length_ms(cases: Sequence[Case]) -> float:
    return float(median(case.row["lasted_ms"] for case in cases))


def _divide_into_thirds(series: Series, factor: str, key: str) -> _Candidate:
    ordered, third = sorted(series.cases, key=lambda case: case.row[key]), len(series.cases) // 3
    pattern = Pattern(series, factor, ordered[len(ordered) - third :], ordered[:third])
    return _Candidate(pattern, [case.row[key] for case in series.cases])


# The test.


def _test_kinds(
    kinds: Sequence[Series], divide: Callable[[Series], Iterator[_Candidate]], max_chance: float
) -> list[Pattern]:
    """The clearest pattern of each kind. If none has one, the kinds together may have enough faults to show it."""
    patterns = [pattern for series in kinds if (pattern := _find_clearest(list(divide(series)), max_chance))]
    if not patterns and len(kinds) > 1 and (pattern := _find_clearest(list(divide(merge_kinds(kinds))), max_chance)):
        return [pattern]
    return patterns


def _find_clearest(candidates: Sequence[_Candidate], max_chance: float) -> Pattern | None:
    scores = [(_score(candidate), candidate.pattern) for candidate in candidates if _is_large(candidate.pattern)]
    if not scores:
        return None
    score, pattern = max(scores, key=lambda entry: entry[0])
    test_count = TESTS_PER_CANDIDATE[pattern.factor] * len(candidates)
    return pattern if NormalDist().cdf(-score) * test_count <= max_chance else None


def _is_large(pattern: Pattern) -> bool:
    if min(len(pattern.own), len(pattern.others)) < MIN_GROUP_SIZE:
        return False
    min_ratio = MIN_STRETCH_RATIO if pattern.factor == STRETCH else MIN_RATIO
    longer, shorter = pattern.own, pattern.others
    longer_ms, shorter_ms = (median(case.duration.ms for case in cases) for cases in (longer, shorter))
    if pattern.factor in (DRIFT, LENGTH) and longer_ms < shorter_ms:  # these may fall as well as grow
        longer, shorter, longer_ms, shorter_ms = shorter, longer, shorter_ms, longer_ms

    # The errors of the medians take long to work out, and most candidates fail without them.
    return longer_ms >= min_ratio * shorter_ms and lies_above(find_median(longer), find_median(shorter))


def lies_above(longer: Duration, shorter: Duration, min_difference_ms: float = MIN_DIFFERENCE_MS) -> bool:
    """Whether the difference is worth a remark, and more than the errors could make up."""
    errors_ms = sum(time.error_ms for time in (longer, shorter) if time.error_ms != UNKNOWN_ERROR)
    return longer.ms - shorter.ms >= max(min_difference_ms, errors_ms)


def _score(candidate: _Candidate) -> float:
    pattern = candidate.pattern
    times_ms = [case.duration.ms for case in pattern.series.cases]
    return score_association(candidate.positions, times_ms, are_in_order=pattern.factor in (DRIFT, STRETCH))


# A few slow cases.


def _find_outliers(series: Series) -> Outliers | None:
    """The most cases that are still few, and that a wide gap separates from all others."""
    ordered = sorted(series.cases, key=lambda case: -case.duration.ms)
    logs = [math.log(max(MIN_DIFFERENCE_MS, case.duration.ms)) for case in ordered]
    most = min(max(FEW_CASES, int(FEW_SHARE * len(ordered))), len(ordered) - MIN_USUAL_CASES)
    for count in range(most, 0, -1):
        next_ms = max(_find_greatest_ms(case.duration) for case in ordered[count:])
        is_wide = ordered[count - 1].duration.ms >= MIN_OUTLIER_RATIO * max(MIN_DIFFERENCE_MS, next_ms)
        is_beyond_errors = lies_above(ordered[count - 1].duration, ordered[count].duration)
        if is_wide and is_beyond_errors and _estimate_chance_of_gap(logs, count) <= MAX_OUTLIER_CHANCE:
            return Outliers(series, ordered[:count], next_ms)
    return None


def _find_greatest_ms(time: Duration) -> float:
    """The time with its error. Under a sparse load, a short downtime may hide one that is many times as long."""
    return time.ms if time.error_ms == UNKNOWN_ERROR else time.ms + time.error_ms


def _estimate_chance_of_gap(logs: Sequence[float], count: int) -> float:
    """How often a long tail leaves such a gap below its `count` greatest values. logs: in falling order.

    In a tail, each gap times its rank has the same exponential distribution (Rényi). The next gaps give its mean.
    """
    next_count = max(MIN_USUAL_CASES - 1, (len(logs) - count) // 4)
    gap, *next_gaps = (rank * (logs[rank - 1] - logs[rank]) for rank in range(count, count + next_count + 1))
    return (1 + gap / sum(next_gaps)) ** -next_count if sum(next_gaps) else 0.0
