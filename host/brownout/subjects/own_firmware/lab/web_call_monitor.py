"""Lets a run wait until boards call their web server again after an outage, and notes those that do not.

A board's sign of work may go on although the task that sends its requests has died. Must not judge.
"""

from __future__ import annotations

import threading
from typing import Any

from ..checks.world_faults import MissedCall

LOOK_INTERVAL_NS = 500_000_000


class WebCallMonitor:
    """Watches the boards of `calls_every_s`."""

    def __init__(self, testbed: Any) -> None:
        self.missed_calls: list[MissedCall] = []
        self._testbed = testbed
        self._intervals_s = testbed.under_test.calls_every_s
        self._world = testbed.groups.world if self._intervals_s else None
        self._owed_counts: dict[str, int] = {}  # board -> how many requests it had sent when the outage ended
        self._fault_id = ""
        self._healed_ns = self._next_look_ns = 0
        self._lock = threading.Lock()

    def expect_calls(self, fault_id: str) -> None:
        """Call it when a fault has ended. Of faults that overlap, the last one counts."""
        counts = self._count_requests()
        with self._lock:
            self._owed_counts, self._fault_id, self._healed_ns = counts, fault_id, self._testbed.now_ns()

    def is_undecided(self) -> bool:
        """Call it only while no fault is active."""
        now_ns = self._testbed.now_ns()
        if self._world is None or not self._owed_counts or now_ns < self._next_look_ns:
            return bool(self._owed_counts)
        self._next_look_ns = now_ns + LOOK_INTERVAL_NS
        counts = self._count_requests()
        with self._lock:
            for board, earlier_count in list(self._owed_counts.items()):
                allowed_s = self._world.patience_s + 2 * self._intervals_s[board]
                if counts[board] > earlier_count:
                    del self._owed_counts[board]
                elif now_ns > self._healed_ns + allowed_s * 1e9:
                    del self._owed_counts[board]
                    missed = MissedCall(board=board, fault=self._fault_id, from_ns=self._healed_ns, until_ns=now_ns)
                    self.missed_calls.append(missed)
            return bool(self._owed_counts)

    def _count_requests(self) -> dict[str, int]:
        if self._world is None:
            return {}
        boards = [board for board in self._testbed.names if board in self._intervals_s]
        return {board: self._world.read_state(board)["requests"] for board in boards}
