"""The first and the last moment at which each board is known to have run, on the run's clock.

They narrow the interval in which its power changed. An event is dated by the board's clock and the quickest delivery
of that boot, so that a slow cable or a busy host does not make a dead board look alive.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ..history.types import BoardEvent

DELIVERY_SLACK_NS = 20_000_000  # what even the quickest delivery may have taken: a USB adapter may hold bytes for 16 ms


class Life(NamedTuple):
    """One boot. began_ns: when its clock began, at the latest. last_ms: its clock at its newest event."""

    boot: int
    began_ns: int
    last_ms: int


class SignsOfLife:
    def __init__(self) -> None:
        self._lives: dict[str, Life] = {}

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        for event in events:
            began_ns, life = event.received_ns - event.now_ms * 1_000_000, self._lives.get(event.board)
            if life is not None and life.boot == event.boot:
                self._lives[event.board] = Life(
                    life.boot, min(life.began_ns, began_ns), max(life.last_ms, event.now_ms)
                )
            elif life is None or event.kind == "boot":  # otherwise a late event of an earlier boot
                self._lives[event.board] = Life(event.boot, began_ns, event.now_ms)

    def first_ns(self, board: str) -> int | None:
        """When its latest boot had begun."""
        life = self._lives.get(board)
        return None if life is None else life.began_ns

    def last_ns(self, board: str, running_at_ns: int) -> int | None:
        """When the boot that ran at that time was last known to run; None if a later one has replaced it."""
        life = self._lives.get(board)
        if life is None or life.began_ns > running_at_ns:
            return None
        return life.began_ns + life.last_ms * 1_000_000 - DELIVERY_SLACK_NS
