"""Sorted indexes that find the intervals that overlap a time, and the highest value reached by a time.

They keep one query per fault cheap, since long runs have many faults. This module must know nothing about runs.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from typing import Generic, TypeVar

Item = TypeVar("Item")
Span = tuple[int, int]  # from, until


class IntervalIndex(Generic[Item]):
    """span: item -> (start, end), both inclusive; an end of None is open."""

    def __init__(self, items: Iterable[Item], span: Callable[[Item], tuple[int, int | None]]) -> None:
        self._items = sorted(items, key=lambda item: span(item)[0])
        spans = list(map(span, self._items))
        self._starts = [start for start, _ in spans]
        self._ends = [math.inf if end is None else end for _, end in spans]
        # The running maximum of the ends. Once it is before a time, no earlier interval overlaps that time.
        self._max_ends = list(accumulate(self._ends, max))

    def iter_overlapping(self, from_ns: int, until_ns: float) -> Iterator[Item]:
        """The items that overlap from..until, the last to begin first."""
        index = bisect_right(self._starts, until_ns) - 1
        while index >= 0 and self._max_ends[index] >= from_ns:
            if self._ends[index] >= from_ns:
                yield self._items[index]
            index -= 1

    def has_overlap(self, from_ns: int, until_ns: float) -> bool:
        return next(self.iter_overlapping(from_ns, until_ns), None) is not None


class RunningMaximum:
    """Finds the highest value up to a time. samples: (time, value)."""

    def __init__(self, samples: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(samples)
        self._times_ns = [at_ns for at_ns, _ in ordered]
        self._maxima = list(accumulate((value for _, value in ordered), max))

    def highest_until(self, until_ns: int | None) -> int:
        """The highest value up to that time (None: at any time), or 0 if there is no value."""
        index = len(self._times_ns) if until_ns is None else bisect_right(self._times_ns, until_ns)
        return self._maxima[index - 1] if index else 0


def merge_spans(spans: Iterable[Span]) -> list[Span]:
    """The same time, as spans that are in order and do not touch."""
    merged: list[Span] = []
    for from_ns, until_ns in sorted(spans):
        if merged and from_ns <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], until_ns)
        else:
            merged.append((from_ns, until_ns))
    return merged


def subtract_spans(spans: Iterable[Span], excluded: Iterable[Span]) -> list[Span]:
    """What remains of these spans outside the excluded ones, which may overlap. One of no length still divides."""
    ordered, remaining = sorted(excluded), []
    for from_ns, until_ns in spans:
        for start_ns, end_ns in ordered:
            if start_ns >= until_ns:
                break
            if start_ns > from_ns:
                remaining.append((from_ns, start_ns))
            from_ns = max(from_ns, end_ns)
        if from_ns < until_ns:
            remaining.append((from_ns, until_ns))
    return remaining


def find_end_excluding_ns(from_ns: int, length_ns: int, excluded: Iterable[Span]) -> int:
    """When a period that begins then has reached that length without the periods in `excluded`, which may overlap."""
    for start_ns, end_ns in sorted(excluded):
        if start_ns >= from_ns + length_ns:
            break
        length_ns -= max(0, start_ns - from_ns)
        from_ns = max(from_ns, end_ns)
    return from_ns + length_ns


def duration_excluding_ns(from_ns: int, until_ns: int, excluded: Iterable[Span]) -> int:
    """The length of from..until without the periods in `excluded`, which may overlap."""
    if until_ns < from_ns:
        return until_ns - from_ns
    return sum(end_ns - start_ns for start_ns, end_ns in subtract_spans([(from_ns, until_ns)], excluded))
