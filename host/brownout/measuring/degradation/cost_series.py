"""Turns the bins of a table of costs into series of values: a median time, a rate at the usual load, or a mean size.

Gives no verdicts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import accumulate, groupby
from typing import NamedTuple

from ..metrics.metric_table import ERASES, JOURNAL, LATENCY, MEMORY, MESSAGES, SPREAD, SUSPICIONS, TRAFFIC
from .cost_table import BYTES, COUNT, ITEMS, PROGRAMS, READINGS, REQUESTS, SECONDS, Bin, CostTable, SeriesKey, join_bins

TIMES, SIZES = (LATENCY, SPREAD), (JOURNAL, MEMORY)
SECONDS_PER_UNIT = {MESSAGES: 1, TRAFFIC: 1, SUSPICIONS: 60, ERASES: 3600}  # for each rate
MIN_EXPECTED_COUNT = 1.5  # a bin in which fewer erases are due is joined with the next
MIN_EXPECTED_PROGRAMS = 8  # so is one with fewer writes, where those stand in for the erases
MIN_TAIL_COUNT = 8  # and one with fewer times, for their slow tail


class Point(NamedTuple):
    """One bin of a series. at_s: its middle, on the series' axis."""

    at_s: float
    contents: Bin


class LoadModel(NamedTuple):
    """How many messages or erases a board spends in a second without requests, and how many more for each request."""

    per_second: float = 0.0
    per_request: float = 0.0

    def expect(self, contents: Bin) -> float:
        return self.per_second * contents[SECONDS] + self.per_request * contents[REQUESTS]


class CostSeries:
    """The values of one figure along one axis."""

    def __init__(self, key: SeriesKey, axis: str, points: Sequence[Point]) -> None:
        self.key, self.axis, self.points = key, axis, points
        self._whole = join_bins(point.contents for point in points)
        if key.figure in SECONDS_PER_UNIT:
            self._load = _fit_load([point.contents for point in points])
        if key.figure in SECONDS_PER_UNIT or key.is_tail:
            self.points = self._join_sparse_points()

    def measure(self, points: Iterable[Point]) -> float:
        """The figure over these points together."""
        contents = join_bins(point.contents for point in points)
        if self.key.figure in TIMES:
            return _find_percentile(contents, 0.9 if self.key.is_tail else 0.5)
        if self.key.figure in SIZES:
            return contents[BYTES] / contents[READINGS]

        # Clients ask more often around faults. So a rate is given as it would be at the night's mean load.
        mean_rate = self._whole[COUNT] / self._whole[SECONDS] * SECONDS_PER_UNIT[self.key.figure]
        expected_count = self._load.expect(contents)
        return mean_rate * contents[COUNT] / expected_count if expected_count else 0.0

    def list_values(self) -> list[float]:
        return [self.measure([point]) for point in self.points]

    def list_stretch_values(self, stretch_s: float) -> list[float]:
        """The figure in each stretch of that length that has one.

        A size is given only for the second half of the night, since the stores are still filling at first.
        """
        from_s = self.points[-1].at_s / 2 if self.key.figure in SIZES else 0.0
        stretches = groupby(
            (point for point in self.points if point.at_s >= from_s), lambda point: point.at_s // stretch_s
        )
        return [self.measure(points) for _index, points in stretches]

    def _is_sparse(self, points: Sequence[Point]) -> bool:
        if self.key.is_tail:
            return sum(sum(point.contents.values()) for point in points) < MIN_TAIL_COUNT
        expected_count = sum(self._load.expect(point.contents) for point in points)
        if self.key.detail == PROGRAMS:
            return expected_count * self._whole[PROGRAMS] / self._whole[COUNT] < MIN_EXPECTED_PROGRAMS
        return expected_count < MIN_EXPECTED_COUNT

    def _join_sparse_points(self) -> list[Point]:
        groups: list[list[Point]] = [[]]
        for point in self.points:
            if not self._is_sparse(groups[-1]):
                groups.append([])
            groups[-1].append(point)
        if len(groups) > 1 and self._is_sparse(groups[-1]):
            groups[-2:] = [groups[-2] + groups[-1]]
        return [
            Point((group[0].at_s + group[-1].at_s) / 2, join_bins(point.contents for point in group))
            for group in groups
        ]


def count_items(points: Iterable[Point]) -> float:
    """The keys, clients and log entries that the run had used when these sizes were read, counted as keys."""
    contents = join_bins(point.contents for point in points)
    return contents[ITEMS] / contents[READINGS]


def list_cost_series(table: CostTable) -> list[CostSeries]:
    """Each board's series on both axes, and for times and rates also those of all boards together."""
    bins: dict[tuple[SeriesKey, str], dict[int, list[Bin]]] = defaultdict(lambda: defaultdict(list))
    for (key, axis, index), contents in table.bins.items():
        bins[key, axis][index].append(contents)
        if key.board and key.figure not in SIZES:
            bins[key._replace(board=""), axis][index].append(contents)

    edges_s = [*table.edges_s, table.edges_s[-1]]  # the last bin has no end
    all_series = []
    for (key, axis), bins_by_index in sorted(bins.items()):
        points = [
            Point((edges_s[index] + edges_s[index + 1]) / 2, join_bins(contents))
            for index, contents in sorted(bins_by_index.items())
        ]
        all_series.append(CostSeries(key, axis, points))
        if key.figure in TIMES and not key.board:
            all_series.append(CostSeries(key._replace(is_tail=True), axis, points))
        if key.figure == ERASES and (estimates := _estimate_erases(points)):
            all_series.append(CostSeries(key._replace(detail=PROGRAMS), axis, estimates))
    return all_series


def _estimate_erases(points: Sequence[Point]) -> list[Point]:
    """Shares the erases out by the writes that lead to them. A few minutes have too few erases to show a rise."""
    whole = join_bins(point.contents for point in points)
    if not whole[COUNT] or not whole.get(PROGRAMS):
        return []
    erases_per_program = whole[COUNT] / whole[PROGRAMS]
    return [
        Point(point.at_s, {**point.contents, COUNT: point.contents[PROGRAMS] * erases_per_program}) for point in points
    ]


def _find_percentile(counts_by_value: Bin, share: float) -> float:
    values = sorted(counts_by_value)
    totals = list(accumulate(counts_by_value[value] for value in values))
    lower = next(value for value, total in zip(values, totals, strict=True) if total >= share * totals[-1])
    upper = next(value for value, total in zip(values, totals, strict=True) if total > share * totals[-1])
    return float(lower + upper) / 2


def _fit_load(bins: Sequence[Bin]) -> LoadModel:
    """Fits the counts by least squares, with each bin weighted by its length. Neither part may be negative."""
    whole = join_bins(bins)
    mean_load, mean_rate = whole[REQUESTS] / whole[SECONDS], whole[COUNT] / whole[SECONDS]

    # Erases are too rare to show how they depend on the load, so the writes that lead to them stand in.
    name = PROGRAMS if whole.get(PROGRAMS) else COUNT
    scale = whole[COUNT] / whole[name] if whole[name] else 0.0
    variance = covariance = 0.0
    for contents in bins:
        load_offset = contents[REQUESTS] / contents[SECONDS] - mean_load
        variance += contents[SECONDS] * load_offset**2
        covariance += load_offset * (scale * contents[name] - mean_rate * contents[SECONDS])
    if variance < 1e-9:
        return LoadModel(mean_rate)

    # Some part is always left to the time, so that a bin without requests still has something to be held against.
    per_request = min(max(0.0, covariance / variance), 0.9 * mean_rate / mean_load)
    return LoadModel(mean_rate - per_request * mean_load, per_request)
