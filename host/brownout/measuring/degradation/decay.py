"""Finds the costs that are higher at the end of a night, or of a long boot, than they were before. Gives no verdicts.

Each series of cost_series.py is held against a few shapes: a steady rise or a sudden one, from each of several
beginnings. The best of them counts by the rule of rank_test.py. A rise that has gone again by the end is no decay.

    steady, from the start     steady, from later on      sudden
              ..''                          .'                  .......
        ..''                             .'
    ''                         ........'                  ......
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import NormalDist, fmean
from typing import NamedTuple

from ...checkers.analysis.stats.rank_test import MAX_CHANCE, MIN_GROUP_SIZE, MIN_RATIO, score_association
from ..metrics.metric_table import ERASES, JOURNAL, LATENCY, MEMORY, MESSAGES, SPREAD, SUSPICIONS, TRAFFIC
from .cost_series import SIZES, CostSeries, Point, count_items
from .cost_table import TIME

# The least rise that is worth a remark. Times and memory vary more on boards than in the simulator.
MIN_RISES = {MESSAGES: 1.0, ERASES: 60.0, JOURNAL: 1024.0, MEMORY: 4096.0, LATENCY: 10.0, SPREAD: 10.0}
MIN_RISES |= {TRAFFIC: 30.0, SUSPICIONS: 2.0}
MIN_SIMULATED_RISES = MIN_RISES | {MEMORY: 2048.0, LATENCY: 1.5, SPREAD: 1.5}
MIN_SIZE_RATIO = 1.03  # sizes hardly scatter, and a heap's large fixed part would hide a leak behind MIN_RATIO
# Sound messages get longer, as their counters and times need more bytes and the stores fill. That comes on top of a
# rise in their number which is too small for a remark.
SOUND_LENGTHENING = 1.4
MIN_TRAFFIC_RATIO = MIN_RATIO * SOUND_LENGTHENING
BYTES_PER_KEY = {JOURNAL: 120, MEMORY: 400}  # what a new key may rightly add
BEGINNING_SHARES = (0.125, 0.25, 0.375, 0.5, 0.625, 0.75, 0.85, 0.92)  # of a series
EARLY_BEGINNINGS = (4, 6, 9)  # a cost may rise for good at the first fault
SHAPE_COUNT = 5  # the shapes overlap so much that all of them count as this many tests
MIN_LATE_SHARE = 0.15  # a cost is still rising if so much of its rise came in the second half of its decay
MIN_UPTIME_ADVANTAGE = 1.2  # the uptime is named only if it explains a rise better than the time of night does


class Decay(NamedTuple):
    """A cost that has risen from `before` to `after`. rise_per_s: 0 if it has stopped rising."""

    series: CostSeries
    before: Sequence[Point]
    after: Sequence[Point]
    score: float
    rise_per_s: float

    @property
    def values(self) -> tuple[float, float]:
        return self.series.measure(self.before), self.series.measure(self.after)


class Split(NamedTuple):
    """The index at which a rise begins, and how many of the first and of the last points show its size."""

    beginning: int
    before_count: int
    after_count: int


def find_decays(all_series: Sequence[CostSeries], is_simulated: bool, max_chance: float = MAX_CHANCE) -> list[Decay]:
    """At most one for each figure and board. One of all boards together stands for those of each."""
    testable = [series for series in all_series if len(series.points) >= 2 * MIN_GROUP_SIZE]

    # The series of one board's figure hold largely the same values, on two axes and for each operation.
    # So they count as one test.
    test_count = len({(series.key.figure, series.key.board) for series in testable})
    min_score = find_min_score(max_chance, test_count)
    min_rises = MIN_SIMULATED_RISES if is_simulated else MIN_RISES
    decays = []
    for series in testable:
        candidates = _iter_large_rises(series, min_rises[series.key.figure])
        if (best := max(candidates, key=lambda decay: decay.score, default=None)) and best.score >= min_score:
            decays.append(best)

    named = []
    for figure in dict.fromkeys(decay.series.key.figure for decay in decays):
        # A slow tail is news only if the median has not risen too.
        own_decays = [decay for decay in decays if decay.series.key.figure == figure]
        of_medians = [decay for decay in own_decays if not decay.series.key.is_tail]
        named += _choose_boards(of_medians or own_decays, all_series)
    return named


def find_min_score(max_chance: float, series_count: int) -> float:
    """The score that chance alone exceeds so rarely, in any of that many series."""
    return -NormalDist().inv_cdf(max_chance / (SHAPE_COUNT * max(1, series_count)))


def iter_splits(count: int) -> Iterator[Split]:
    """The places at which a rise may begin in a series of so many points."""
    beginnings = {0, *EARLY_BEGINNINGS, *(round(share * count) for share in BEGINNING_SHARES), count - MIN_GROUP_SIZE}
    for beginning in sorted(beginnings):
        before_count = beginning or max(MIN_GROUP_SIZE, count // 5)
        after_count = max(MIN_GROUP_SIZE, (count - beginning) // 4)
        if before_count >= MIN_GROUP_SIZE and before_count + after_count <= count:
            yield Split(beginning, before_count, after_count)


def score_shapes(values: Sequence[float], beginning: int) -> float:
    """How clearly the series follows one of the shapes with that beginning."""
    # A leak that is there from the start may become large only once the stores have filled.
    count = len(values)
    shapes = [list(range(count))]
    if beginning:
        shapes.append([max(0, index - beginning + 1) for index in range(count)])
        shapes.append([int(index >= beginning) for index in range(count)])
    return max(score_association(shape, values, are_in_order=True) for shape in shapes)


def _iter_large_rises(series: CostSeries, min_rise: float) -> Iterator[Decay]:
    points, values = series.points, series.list_values()
    for split in iter_splits(len(points)) if len(set(values)) > 1 else ():
        # A size carries its past with it, so only its latest values say where a rise began.
        first = split.before_count - MIN_GROUP_SIZE if series.key.figure in SIZES else 0
        before, after = points[first : split.before_count], points[-split.after_count :]
        if _is_large(series, before, after, min_rise):
            rise_per_s = _measure_late_rise(series, before, points[split.beginning :])
            yield Decay(series, before, after, score_shapes(values, split.beginning), rise_per_s)


def _is_large(series: CostSeries, before: Sequence[Point], after: Sequence[Point], min_rise: float) -> bool:
    figure, earlier, later = series.key.figure, series.measure(before), series.measure(after)
    if figure not in SIZES:
        min_ratio = MIN_TRAFFIC_RATIO if figure == TRAFFIC else MIN_RATIO
        return later >= max(min_ratio * earlier, earlier + min_rise)
    filling_bytes = BYTES_PER_KEY[figure] * max(0.0, count_items(after) - count_items(before))
    return later - filling_bytes >= max(MIN_SIZE_RATIO * earlier, earlier + min_rise)


def _measure_late_rise(series: CostSeries, before: Sequence[Point], decayed: Sequence[Point]) -> float:
    """How fast the figure rose in the second half of its decay, per second; 0 if it had nearly stopped."""
    halfway_s = (decayed[0].at_s + decayed[-1].at_s) / 2
    late = [point for point in decayed if point.at_s >= halfway_s]
    earlier, later = late[: len(late) // 2], late[len(late) // 2 :]
    if not earlier:
        return 0.0
    rise = series.measure(later) - series.measure(earlier)
    if rise <= MIN_LATE_SHARE * (series.measure(later) - series.measure(before)):
        return 0.0
    return rise / (find_middle_s(later) - find_middle_s(earlier))


def find_middle_s(points: Sequence[Point]) -> float:
    return fmean(point.at_s for point in points)


def _choose_boards(decays: Sequence[Decay], all_series: Sequence[CostSeries]) -> list[Decay]:
    """Of one figure's decays, the clearest of each board; or only that of all boards, if most have a part in it."""

    def weigh(decay: Decay) -> float:
        return decay.score * (MIN_UPTIME_ADVANTAGE if decay.series.axis == TIME else 1.0)

    clearest = {decay.series.key.board: decay for decay in sorted(decays, key=weigh)}
    if (common := clearest.pop("", None)) is not None:
        # Long uptimes come from few boards, and one board can move the median of all. So each board must show it.
        own_series = [series for series in all_series if _is_part_of(series, common.series)]
        parts = [part for series in own_series if (part := _find_part(common, series))]
        if 2 * len(parts) > len(own_series) or not (parts or clearest):
            return [common]
        clearest = clearest or {part.series.key.board: part for part in parts}
    return [clearest[board] for board in sorted(clearest)]


def _is_part_of(series: CostSeries, whole: CostSeries) -> bool:
    return bool(series.key.board) and series.key._replace(board="") == whole.key and series.axis == whole.axis


def _find_part(common: Decay, series: CostSeries) -> Decay | None:
    """One board's rise between the same two times, if it is at least half of that of all boards."""
    before = [point for point in series.points if point.at_s <= common.before[-1].at_s]
    after = [point for point in series.points if point.at_s >= common.after[0].at_s]
    earlier, later = common.values
    if min(len(before), len(after)) < 2 or series.measure(after) - series.measure(before) < (later - earlier) / 2:
        return None
    return common._replace(series=series, before=before, after=after)
