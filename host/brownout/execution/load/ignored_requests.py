"""Has clients ask a board again for a kind of operation that it has ignored, although it serves other kinds.

Under a light load, each board gets each kind only about twice a minute, and often during a fault. That is too seldom to
tell a board that ignores one kind from one that has lost a request. So the next operation of that kind goes to that
board first. This adds no load. It must not know about faults, and must not draw random numbers.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...history.types import Operation
from ...protocols.registry import custom_protocols

MIN_ELAPSED_S = 60.0  # in a shorter run, the closing examination soon asks every board for every kind


class IgnoredRequests:
    """Shared by all clients of a run.

    Only the built-in protocols promise that every board serves every kind. In a user's code, a follower may rightly
    ignore writes, and asking it again would only make clients wait.
    """

    def __init__(self, protocols: Sequence[str]) -> None:
        self._is_active = not custom_protocols(protocols)
        # (operation, board) -> whether the board has served anything since it ignored such a request.
        self._has_served_since: dict[tuple[str, str], bool] = {}

    def note_end(self, operation: Operation) -> None:
        if not self._is_active:
            return
        first_board = operation.tried[0] if operation.tried else operation.board
        if operation.answered != first_board and (operation.status == "timeout" or len(operation.tried) > 1):
            self._has_served_since[operation.operation, first_board] = False
        elif operation.answered == first_board:
            self._has_served_since.pop((operation.operation, first_board), None)
            for name, board in self._has_served_since:
                self._has_served_since[name, board] |= board == first_board

    def choose_board(self, name: str, elapsed_s: float) -> str | None:
        """The board that is to get this operation first, if any. It is chosen again once it has served another."""
        for (ignored_name, board), has_served in self._has_served_since.items():
            if ignored_name == name and has_served and elapsed_s >= MIN_ELAPSED_S:
                self._has_served_since[name, board] = False
                return board
        return None
