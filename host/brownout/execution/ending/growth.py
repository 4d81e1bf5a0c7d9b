"""Watches, at the end of a simulated run, whether memory or journals go on growing while the clients are silent.

A buffer that is still filling looks like a leak for a while. So nothing is extrapolated: the watch goes on, in periods
that double, until the growth stops, outgrows a board, or has lasted twenty minutes. Must not judge.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol, runtime_checkable

from ...history.manifest import Leak
from ...util.clock import Clock

MEMORY, JOURNAL = "memory", "journal"
MIN_GROWTH_BYTES = 2048  # during the run
FIRST_PERIOD_S = 10.0
MAX_SILENCE_S = 1200.0
MAX_CALLS = 200_000  # of the simulator, which is about ten seconds of work
MAX_MEMORY_BYTES = 256 * 1024  # more than an ESP32 or a Pico W has
MAX_JOURNAL_SHARE = 0.75  # the watch ends before the journal is full


class BoardSizes(NamedTuple):
    """What one board's data takes. memory_parts: by the attribute or variable that holds it."""

    memory_parts: Mapping[str, int]
    journal_bytes: int
    journal_capacity: int

    def read(self, what: str) -> int:
        return self.journal_bytes if what == JOURNAL else sum(self.memory_parts.values())

    def is_at_limit(self, what: str) -> bool:
        return self.read(what) >= (MAX_JOURNAL_SHARE * self.journal_capacity if what == JOURNAL else MAX_MEMORY_BYTES)


@runtime_checkable
class WeighableBoards(Protocol):
    """A testbed that can look into its boards."""

    clock: Clock

    def weigh_boards(self) -> dict[str, BoardSizes]:
        """The sizes of each running board."""

    def count_calls(self) -> int:
        """The work that the simulation has taken so far."""


def watch_growth(boards: WeighableBoards, first_sizes: Mapping[str, BoardSizes]) -> Leak | None:
    """Returns the growth that has not stopped, if there is one. first_sizes: those before the campaign."""
    silent_sizes = sizes = boards.weigh_boards()
    growing = [
        (board, what)
        for board in sizes
        for what in (MEMORY, JOURNAL)
        if board in first_sizes and sizes[board].read(what) - first_sizes[board].read(what) >= MIN_GROWTH_BYTES
    ]
    last_growths = dict.fromkeys(growing, 1)
    silent_s, last_call = 0.0, boards.count_calls() + MAX_CALLS
    while last_growths:
        period_s = min(max(FIRST_PERIOD_S, silent_s), MAX_SILENCE_S - silent_s)
        boards.clock.sleep(period_s)
        silent_s += period_s
        earlier_sizes, sizes = sizes, boards.weigh_boards()

        # No period is much shorter than the one before it, so a leak adds at least half as much as it did then.
        growths = {
            (board, what): sizes[board].read(what) - earlier_sizes[board].read(what)
            for board, what in last_growths
            if board in sizes
        }
        last_growths = {place: growth for place, growth in growths.items() if 2 * growth >= last_growths[place]}
        is_over = silent_s >= MAX_SILENCE_S or boards.count_calls() >= last_call
        for board, what in last_growths:
            has_grown = sizes[board].read(what) - silent_sizes[board].read(what) >= MIN_GROWTH_BYTES
            if has_grown and (is_over or sizes[board].is_at_limit(what)):
                history = first_sizes[board], silent_sizes[board], sizes[board]
                return _describe_leak(board, what, history, silent_s)
        if is_over:
            break
    return None


def _describe_leak(board: str, what: str, history: tuple[BoardSizes, ...], silent_s: float) -> Leak:
    before, after = history[-2].memory_parts, history[-1].memory_parts
    part = max(after, key=lambda name: after[name] - before.get(name, 0)) if what == MEMORY else ""
    return Leak(board=board, what=what, part=part, bytes=[sizes.read(what) for sizes in history], silent_s=silent_s)
