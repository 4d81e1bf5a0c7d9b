"""Delta debugging: finds a minimal subset of a list that still fails (Zeller and Hildebrandt, TSE 2002).

Pure. Must not know what the elements are.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

Element = TypeVar("Element")


def minimal_failing_subset(
    elements: Sequence[Element], fails: Callable[[list[Element]], bool], should_stop: Callable[[], bool] = lambda: False
) -> list[Element]:
    """Returns a failing subset of `elements` from which no single element can be removed. The whole list must fail.

    should_stop: returns True to stop early with the smallest subset so far; trying thousands of elements takes minutes.
    """
    subset = list(elements)
    if subset and fails([]):
        return []
    chunk_size = len(subset)
    while len(subset) >= 2:
        chunk_size = -(-chunk_size // 2)
        # One pass tries to remove each chunk. It goes on after a success, since the chunks before it were needed.
        size_before, start = len(subset), 0
        while start < len(subset):
            if should_stop():
                return subset
            rest = subset[:start] + subset[start + chunk_size :]
            if rest and fails(rest):
                subset = rest
            else:
                start += chunk_size
        if chunk_size == 1 and len(subset) == size_before:
            break
    return subset
