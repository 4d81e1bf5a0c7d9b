"""Adds up figures over the pieces of a run, in a bounded state. In a run of one piece each function changes nothing."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from ....history.piece import Piece
from .distribution import UNKNOWN_ERROR, Duration

MAX_RECENT_HEIGHTS = 1024  # a board that is further behind gets a snapshot, and reports none of the heights in it


def gather_durations(piece: Piece, name: str, durations: Iterable[Duration]) -> list[Duration]:
    """In the last piece, the durations of all pieces; before that, none.

    If there are several pieces, each is rounded to the three digits that outputs show, so that equal ones are counted.
    """
    if piece.is_whole:
        return list(durations)
    counts = piece.add_up(name, Counter(map(_round_duration, durations)))
    return list(Counter(dict(sorted(counts.items()))).elements()) if piece.is_last else []


def _round_duration(duration: Duration) -> Duration:
    """The error is rounded up to whole milliseconds."""
    error_ms = duration.error_ms if duration.error_ms == UNKNOWN_ERROR else math.ceil(duration.error_ms)
    return duration._replace(ms=float(f"{duration.ms:.3g}"), error_ms=error_ms)


def count_heights(piece: Piece, name: str, heights: Iterable[int]) -> int:
    """How many different heights the run has had so far, given those of this piece."""
    recent = piece.earlier_totals.get(f"{name}.recent", set())
    new_heights = set(heights) - recent
    if not piece.is_last:
        piece.totals.setdefault(f"{name}.recent", set(sorted(recent | new_heights)[-MAX_RECENT_HEIGHTS:]))
    return piece.add_up(name, len(new_heights))


class Stretches(NamedTuple):
    """Sums up periods that may go on from one piece to the next. open_ns: the length of one that has not ended."""

    total_ns: int = 0
    longest_ns: int = 0
    open_ns: int = 0


def add_up_stretches(
    piece: Piece, name: str, periods_ns: Iterable[tuple[int, int]], from_ns: int, until_ns: int
) -> Stretches:
    """periods_ns: (from, until), in order. Only their parts between from_ns and until_ns count."""
    earlier = piece.earlier_totals.get(name, Stretches())
    total_ns, longest_ns, open_ns = earlier.total_ns, earlier.longest_ns, 0
    for start_ns, end_ns in periods_ns:
        if (length_ns := min(end_ns, until_ns) - max(start_ns, from_ns)) > 0:
            total_ns += length_ns
            length_ns += earlier.open_ns if start_ns < from_ns else 0
            longest_ns, open_ns = max(longest_ns, length_ns), length_ns if end_ns > until_ns else 0
    return piece.add_up(name, Stretches(total_ns, longest_ns, open_ns), lambda _earlier, later: later)
