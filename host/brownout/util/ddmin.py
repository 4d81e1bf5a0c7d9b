"""Delta debugging: finds a minimal subset of a list that still fails (Zeller and Hildebrandt, TSE 2002).

Pure. Must not know what the elements are.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

Element = TypeVar("Element")


def minimal_failing_subset(
    elements: Sequence[Element],
    fails: Callable[[list[Element]], bool],
    should_stop: Callable[[], bool] = lambda: False,
    *,
    passes: int = 1,
) -> list[Element]:
    """Returns a failing subset of `elements` from which no single element can be removed. The whole list must fail.

    should_stop: returns True to stop early with the smallest subset so far; trying thousands of elements takes minutes.
    passes: for a failure that comes only sometimes, how often chunks of one size are tried before smaller ones.
    """
    subset = list(elements)
    if subset and not should_stop() and fails([]):
        return []
    chunk_size = len(subset)
    while len(subset) >= 2:
        chunk_size = -(-chunk_size // 2)
        size_before = len(subset)
        for _pass in range(passes):
            subset = _remove_chunks(subset, chunk_size, fails, should_stop)
            if len(subset) < size_before:
                break
        if should_stop() or (chunk_size == 1 and len(subset) == size_before):
            break
    return subset


def _remove_chunks(
    subset: list[Element], chunk_size: int, fails: Callable[[list[Element]], bool], should_stop: Callable[[], bool]
) -> list[Element]:
    """Tries to remove each chunk once. It goes on after a success, since the chunks before it were needed."""
    start = 0
    while start < len(subset) and not should_stop():
        rest = subset[:start] + subset[start + chunk_size :]
        if rest and fails(rest):
            subset = rest
        else:
            start += chunk_size
    return subset
