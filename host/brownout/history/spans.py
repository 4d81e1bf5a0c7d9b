"""Sets of integers, stored as sorted ranges (first, last) that neither overlap nor touch.

A board may send any number, however large, so ranges are never expanded. Must not depend on what the numbers mean.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

Span = tuple[int, int]


def merged(spans: Iterable[Span]) -> list[Span]:
    """Joins ranges that overlap or touch."""
    found: list[Span] = []
    for first, last in sorted(spans):
        if found and first <= found[-1][1] + 1:
            found[-1] = (found[-1][0], max(found[-1][1], last))
        elif first <= last:
            found.append((first, last))
    return found


def between(numbers: Iterable[int], after: int) -> list[Span]:
    """The missing ranges between `after` and the highest of the numbers."""
    found: list[Span] = []
    for number in sorted(numbers):
        if number > after + 1:
            found.append((after + 1, number - 1))
        after = max(after, number)
    return found


def common(one: Sequence[Span], other: Sequence[Span]) -> list[Span]:
    """The numbers in both."""
    found: list[Span] = []
    here = there = 0
    while here < len(one) and there < len(other):
        first, last = max(one[here][0], other[there][0]), min(one[here][1], other[there][1])
        if first <= last:
            found.append((first, last))
        if one[here][1] < other[there][1]:
            here += 1
        else:
            there += 1
    return found


def without(one: Sequence[Span], other: Sequence[Span]) -> list[Span]:
    """The numbers in the first that are not in the other."""
    found: list[Span] = []
    there = 0
    for first, last in one:
        while there < len(other) and other[there][1] < first:
            there += 1
        at = there
        while at < len(other) and other[at][0] <= last:
            if other[at][0] > first:
                found.append((first, other[at][0] - 1))
            first = other[at][1] + 1
            at += 1
        if first <= last:
            found.append((first, last))
    return found


def below(spans: Sequence[Span], end: int) -> list[Span]:
    """The numbers less than `end`."""
    return common(spans, [(0, end - 1)]) if end > 0 else []
