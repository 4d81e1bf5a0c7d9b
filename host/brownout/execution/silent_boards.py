"""Tracks which boards have stopped answering the clients, so that operations go to the others first.

A board is silent from the moment that it lets a try time out until it answers again. To find out when it does, it gets
a copy of an operation now and then (a probe) while another board serves that operation, so no client waits for it. The
probes also keep testing a board that is cut off, which must not answer. Only the clients' own experience counts: this
must not know about faults or telemetry, and must not draw random numbers.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass, field

RequestId = tuple[int, int]  # client, request
MAX_AWAITED_REQUESTS = 8  # per board: the latest requests whose late replies count
# The time between probes of one board, in multiples of the time for one try.
COPY_PROBE_TRIES = 0.5
SOLE_PROBE_TRIES = 4.0  # an operation that only one board may get: its client has to wait for the silent board
# If so many of those are unserved, the first for this share of a try, a silent board may be the only one that serves.
OUTAGE_REQUEST_COUNT, OUTAGE_TRIES = 3, 0.15


@dataclass
class BoardSilence:
    last_probe_s: float = 0.0  # when the board last timed out or was probed
    outage_probe_s: float = -math.inf  # when it was last asked because no other board served
    awaited_requests: deque[RequestId] = field(default_factory=lambda: deque(maxlen=MAX_AWAITED_REQUESTS))


class SilentBoards:
    """Shared by all clients of a run."""

    def __init__(self, attempt_timeout_s: float) -> None:
        self._attempt_timeout_s = attempt_timeout_s
        self._silences: dict[str, BoardSilence] = {}
        self._served_s: dict[str, float] = {}  # when each board last served a request for which its client waited
        self._unserved_s: list[float] = []  # when the first few operations for one board were sent since any was served

    def choose_boards(self, boards: list[str], now_s: float, may_copy: bool) -> tuple[list[str], str | None]:
        """Returns `boards` with the silent ones last, and the board to probe with a copy of the operation, if any.

        may_copy: whether the operation may go to several boards.
        """
        silence = self._silences.get(boards[0])
        ordered = sorted(boards, key=self._silences.__contains__)
        if not may_copy and (last_hope := self._choose_board_in_outage(ordered, now_s)):
            return sorted(ordered, key=lambda board: board != last_hope), None
        if silence is None or ordered[0] == boards[0]:
            return ordered, None
        if now_s - silence.last_probe_s < self._attempt_timeout_s * (
            COPY_PROBE_TRIES if may_copy else SOLE_PROBE_TRIES
        ):
            return ordered, None
        silence.last_probe_s = now_s
        return (ordered, boards[0]) if may_copy else (boards, None)

    def _choose_board_in_outage(self, ordered: list[str], now_s: float) -> str | None:
        """While nothing is served, each silent board is asked once. Only that shows that no board serves."""
        if len(self._unserved_s) < OUTAGE_REQUEST_COUNT:
            self._unserved_s.append(now_s)
            return None
        if ordered[0] in self._silences or now_s - self._unserved_s[0] < OUTAGE_TRIES * self._attempt_timeout_s:
            return None
        # Slow boards often look like an outage, so these probes are rare too.
        asked_by_s = min(self._unserved_s[0], now_s - self._attempt_timeout_s)
        for board in filter(self._silences.__contains__, ordered):
            if self._silences[board].outage_probe_s < asked_by_s:
                self._silences[board].outage_probe_s = now_s
                return board
        return None

    def note_service(self, board: str, now_s: float) -> None:
        self._unserved_s.clear()
        self._served_s[board] = now_s

    def has_served_since(self, board: str, since_s: float) -> bool:
        return self._served_s.get(board, since_s) > since_s

    def mark_awaiting_reply(self, board: str, request: RequestId, now_s: float) -> None:
        """Counts the board as silent until it answers, after a try has timed out or a probe was sent."""
        silence = self._silences.setdefault(board, BoardSilence())
        silence.last_probe_s = now_s
        if request not in silence.awaited_requests:
            silence.awaited_requests.append(request)

    def record_reply(self, board: str, request: RequestId, is_pending: bool) -> None:
        """Ends the board's silence if it served a request that a client is waiting for, or one that it owed."""
        silence = self._silences.get(board)
        if silence is not None and (is_pending or request in silence.awaited_requests):
            del self._silences[board]
