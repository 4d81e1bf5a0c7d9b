"""Says when a probe of the built-in log has to be a write. Must not send anything: around_faults.py does that.

A read needs no proposer, so reads alone cannot show how long the log waits for one that a fault has taken away. Voters
take turns to propose. So after such a fault has acted, probes are writes until an absent board must have had its turn.
The others stay reads, since each write wears the flash.
"""

from __future__ import annotations

import math

from .fault_edges import BEGINNING, EdgeName
from .onset_pace import Edge
from .requests import PendingOperation, RequestLoop

WRITES = ("put", "cas")
MAX_TURNS = 7  # a larger cluster mostly consists of learners


class OnsetWrites:
    def __init__(self, loop: RequestLoop) -> None:
        self._board_count = len(loop.boards)
        self._write = next((name for name in WRITES if name in loop.plan.mix), None)
        self._from_s, self._turns_left = math.inf, 0
        self._open_write: PendingOperation | None = None
        loop.start_listeners.append(self._on_operation_start)
        loop.end_listeners.append(self._on_operation_end)

    def note_edge(self, name: EdgeName, edge: Edge) -> None:
        """Replaces what was known or expected of the latest fault."""
        if name[1] == BEGINNING and edge.avoided_boards:
            self._from_s = edge.acts_s
            self._turns_left = min(MAX_TURNS, self._board_count - len(edge.avoided_boards) + 1)

    def choose_write(self, send_s: float) -> str | None:
        """One at a time, since writes that wait together would share a turn."""
        return self._write if send_s >= self._from_s and self._turns_left > 0 and self._open_write is None else None

    def _on_operation_start(self, pending: PendingOperation) -> None:
        if pending.operation.operation in WRITES and self.choose_write(pending.sent_s):
            self._open_write = pending
            self._turns_left -= 1

    def _on_operation_end(self, pending: PendingOperation) -> None:
        if pending is self._open_write:
            self._open_write = None
