"""Tells from the answers to one operation whether several boards serve it side by side, and which of them do.

Then no board is a mere follower, and each has to go on serving. A run waits for that (execution/ending/waits.py), and
checkers/busy_boards.py judges it. Both read the answers here.
"""

from __future__ import annotations

from typing import NamedTuple

from .types import Operation

BUSY = "busy"
# A streak is a row of requests that were served at the first try. Leaders that take turns, or a token that goes round,
# make short streaks by chance. So a streak shows side-by-side service only if it is long beside the refusals so far.
MIN_STREAK_LENGTH = 4
STREAK_LENGTH_PER_REFUSAL = 4
MIN_BOARD_CHANGES = 2  # within the streak; one change may be a new leader


class SharedService(NamedTuple):
    """What the answers to one operation have shown so far. Once `is_shared` is true, it stays true."""

    servers: frozenset[str] = frozenset()
    is_shared: bool = False
    refusal_count: int = 0
    streak_length: int = 0
    board_changes: int = 0
    last_server: str | None = None

    def after(self, request: Operation) -> SharedService:
        """Returns the same with one more request, which has ended."""
        if list_busy_boards(request):
            return SharedService(self.servers, self.is_shared, self.refusal_count + 1)
        if request.status != "ok" or request.answered is None:
            return self
        servers = self.servers | {request.answered}
        if len(request.tried) > 1:
            return SharedService(servers, self.is_shared, self.refusal_count)

        length = self.streak_length + 1
        changes = self.board_changes + (self.last_server not in (None, request.answered))
        is_long = length >= MIN_STREAK_LENGTH + STREAK_LENGTH_PER_REFUSAL * self.refusal_count
        is_shared = self.is_shared or (is_long and changes >= MIN_BOARD_CHANGES)
        return SharedService(servers, is_shared, self.refusal_count, length, changes, request.answered)


def list_busy_boards(request: Operation) -> list[str]:
    """The boards that have answered this request with `busy`."""
    boards = list(request.refused_by)
    if request.status == BUSY and request.answered is not None:
        boards.append(request.answered)
    return boards
