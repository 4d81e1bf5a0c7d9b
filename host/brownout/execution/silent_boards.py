"""Tracks which boards have stopped answering the clients, so that operations go to the others first.

A board is silent from the moment that it lets a try time out until it answers again. To find out when it does, it gets
a copy of an operation now and then (a probe) while another board serves that operation, so no client waits for it. The
probes also keep testing a board that is cut off, which must not answer. Only the clients' own experience counts: this
must not know about faults or telemetry, and must not draw random numbers.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

RequestId = tuple[int, int]  # client, request
MAX_AWAITED_REQUESTS = 8  # per board: the latest requests whose late replies count
# The time between probes of one board, in multiples of the time for one try.
COPY_PROBE_TRIES = 0.5
SOLE_PROBE_TRIES = 4.0  # an operation that only one board may get: its client has to wait for the silent board


@dataclass
class BoardSilence:
    last_probe_s: float = 0.0  # when the board last timed out or was probed
    awaited_requests: deque[RequestId] = field(default_factory=lambda: deque(maxlen=MAX_AWAITED_REQUESTS))


class SilentBoards:
    """Shared by all clients of a run."""

    def __init__(self, attempt_timeout_s: float) -> None:
        self._attempt_timeout_s = attempt_timeout_s
        self._silences: dict[str, BoardSilence] = {}
        self._served_s: dict[str, float] = {}  # when each board last served a request for which its client waited

    def choose_boards(self, boards: list[str], now_s: float, may_copy: bool) -> tuple[list[str], str | None]:
        """Returns `boards` with the silent ones last, and the board to probe with a copy of the operation, if any.

        may_copy: whether the operation may go to several boards.
        """
        silence = self._silences.get(boards[0])
        ordered = sorted(boards, key=self._silences.__contains__)
        if silence is None or ordered[0] == boards[0]:
            return ordered, None
        if now_s - silence.last_probe_s < self._attempt_timeout_s * (
            COPY_PROBE_TRIES if may_copy else SOLE_PROBE_TRIES
        ):
            return ordered, None
        silence.last_probe_s = now_s
        return (ordered, boards[0]) if may_copy else (boards, None)

    def note_service(self, board: str, now_s: float) -> None:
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
