"""Looks in a run's table of faults for what a median hides: a slow board, a drift, an outlier. Gives no verdicts.

Each rule asks for a large difference, so that a sound night shows none.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from statistics import NormalDist, correlation, median
from typing import NamedTuple

from .confidence import median_interval
from .fault_summary import MEASURED, RECOVERY, FaultRow, group_by_kind, list_samples, list_slowest, read_state

MIN_GROUP_SIZE = 6  # fewer values give no interval for their median
MIN_RATIO, MIN_DIFFERENCE_MS = 1.5, 100.0
MIN_COMMON_RATIO, MAX_CHANCE = 1.3, 0.005
MIN_OUTLIER_RATIO, MIN_OUTLIER_GROUP_SIZE = 3.0, 10


class SlowBoard(NamedTuple):
    """The median of a part of the recovery, after the faults that restarted this board, and after the others."""

    board: str
    part: str
    own_ms: float
    others_ms: float


class Drift(NamedTuple):
    """The median recovery of a kind, among the first and among the last third of its faults."""

    kind: str
    first_ms: float
    last_ms: float


class Outlier(NamedTuple):
    """A fault whose recovery took far longer than any other of its kind."""

    row: FaultRow
    next_ms: float


def _is_clearly_longer(longer_ms: Sequence[float], shorter_ms: Sequence[float]) -> bool:
    """Whether the medians lie far apart, and their 95 % intervals do not overlap."""
    if min(len(longer_ms), len(shorter_ms)) < MIN_GROUP_SIZE:
        return False
    longer, shorter = median_interval(longer_ms), median_interval(shorter_ms)
    assert longer is not None and shorter is not None
    is_far = longer.median >= max(MIN_RATIO * shorter.median, shorter.median + MIN_DIFFERENCE_MS)
    return is_far and longer.low > shorter.high


def _select_measured(rows: Sequence[FaultRow]) -> list[FaultRow]:
    measured = [row for row in rows if read_state(row, RECOVERY) == MEASURED]
    return sorted(measured, key=lambda row: row["began_s"])


def iter_slow_boards(rows: Sequence[FaultRow]) -> Iterator[SlowBoard]:
    """For booting and for connecting, the board that stands out most, if any does."""
    for part, figure in (("booting_ms", "boot"), ("connecting_ms", "join")):
        restarts = [row for row in rows if read_state(row, figure) == MEASURED]
        slow_boards = []
        for board in sorted({board for row in restarts for board in row["boards"]}):
            own_ms = [row[figure]["ms"] for row in restarts if board in row["boards"]]
            others_ms = [row[figure]["ms"] for row in restarts if board not in row["boards"]]
            if _is_clearly_longer(own_ms, others_ms):
                slow_boards.append(SlowBoard(board, part, median(own_ms), median(others_ms)))
        if slow_boards:
            yield max(slow_boards, key=lambda slow: slow.own_ms - slow.others_ms)


def iter_drifts(rows: Sequence[FaultRow]) -> Iterator[Drift]:
    for kind, kind_rows in group_by_kind(_select_measured(rows)).items():
        times_ms = [row[RECOVERY]["ms"] for row in kind_rows]
        third = len(times_ms) // 3
        first_ms, last_ms = times_ms[:third], times_ms[len(times_ms) - third :]
        if _is_clearly_longer(last_ms, first_ms) or _is_clearly_longer(first_ms, last_ms):
            yield Drift(kind, median(first_ms), median(last_ms))


def find_common_drift(rows: Sequence[FaultRow]) -> float | None:
    """The factor by which all recoveries together have changed from the first third to the last, if that is clear.

    It shows a drift for which each kind alone has too few faults. Each time counts relative to its kind's median.
    """
    measured = _select_measured(rows)
    medians_ms = {kind: median(row[RECOVERY]["ms"] for row in own) for kind, own in group_by_kind(measured).items()}
    shares = [row[RECOVERY]["ms"] / max(1.0, medians_ms[row["kind"]]) for row in measured]
    third = len(shares) // 3
    if third < MIN_GROUP_SIZE:
        return None
    first, last = shares[:third], shares[-third:]
    if not median(first) or not median(last):
        return None
    factor = median(last) / median(first)
    if max(factor, 1 / factor) < MIN_COMMON_RATIO:
        return None

    # Spearman's test uses the order of all faults, and so needs fewer of them than a comparison of the two thirds.
    indexes_by_rank = sorted(range(len(shares)), key=shares.__getitem__)
    deviations = abs(correlation(range(len(shares)), indexes_by_rank)) * math.sqrt(len(shares) - 1)
    return factor if 2 * NormalDist().cdf(-deviations) < MAX_CHANCE else None


def iter_outliers(rows: Sequence[FaultRow]) -> Iterator[Outlier]:
    """The slowest case is also the most likely to be cut short, so its lower bound counts."""
    for kind_rows in group_by_kind(rows).values():
        times_ms = sorted(sample.ms for sample in list_samples(kind_rows, RECOVERY))
        if len(times_ms) < MIN_OUTLIER_GROUP_SIZE:
            continue
        if times_ms[-1] >= MIN_OUTLIER_RATIO * max(MIN_DIFFERENCE_MS, times_ms[-2]):
            yield Outlier(list_slowest(kind_rows)[0], times_ms[-2])
