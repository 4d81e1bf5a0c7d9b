"""Tells the host when a board joins or loses the router, hears another board, or calls a web server. Must not judge."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from ...projects.activity import CALLED_WEB, HEARD, JOINED_WIFI, LOST_WIFI

# A station works out its state only when its program asks. One that is still trying after this time has joined.
MAX_JOIN_S = 3.5
MIN_STAY_S = 3.0  # a board that has been on the network for less may have come only to set its clock


class Witness:
    def __init__(self) -> None:
        self.record: Callable[[str, str, dict[str, Any]], None] = lambda _board, _kind, _fields: None
        self._arrived_s: dict[str, float] = {}  # for the boards that are at the router, or on their way
        self._join_timers: dict[str, asyncio.TimerHandle] = {}
        self._residents: set[str] = set()  # those that have stayed, and have not left by themselves since
        self._heard_second: dict[tuple[str, str], int] = {}
        self._called_tenth = 0
        self._recent_callers: set[tuple[str, str]] = set()  # in that tenth of a second
        self._stream_senders: dict[tuple[str, str], str] = {}  # by receiver, and the address that it sees

    def note_arrival(self, board: str) -> None:
        if board not in self._arrived_s:
            loop = asyncio.get_running_loop()
            self._arrived_s[board] = loop.time()
            self._join_timers[board] = loop.call_later(MAX_JOIN_S, self.confirm_join, board)

    def confirm_join(self, board: str) -> None:
        if timer := self._join_timers.pop(board, None):
            timer.cancel()
            self.record(board, JOINED_WIFI, {})

    def note_departure(self, board: str, *, is_loss: bool) -> None:
        """is_loss: the board needs the router, and has not left it by itself."""
        if (arrived_s := self._arrived_s.pop(board, None)) is None:
            return
        if timer := self._join_timers.pop(board, None):
            timer.cancel()
        if not is_loss:
            self._residents.discard(board)
        elif board in self._residents or asyncio.get_running_loop().time() - arrived_s >= MIN_STAY_S:
            self._residents.add(board)
            self.record(board, LOST_WIFI, {})

    def note_stream_data(self, receiver: str, address: str, sender: str) -> None:
        self._stream_senders[receiver, address] = sender

    def note_stream_read(self, receiver: str, address: str) -> None:
        if sender := self._stream_senders.get((receiver, address)):
            self.note_heard(receiver, sender)

    def note_heard(self, receiver: str, sender: str) -> None:
        """Records at most one message a second for each pair."""
        second = int(asyncio.get_running_loop().time())
        if receiver != sender and self._heard_second.get((receiver, sender)) != second:
            self._heard_second[receiver, sender] = second
            self.record(receiver, HEARD, {"sender": sender})

    def note_web_call(self, board: str, tasks: str) -> None:
        """Records at most one call of a task in each tenth of a second."""
        tenth = int(10 * asyncio.get_running_loop().time())
        if self._called_tenth != tenth:
            self._called_tenth, self._recent_callers = tenth, set()
        if (board, tasks) not in self._recent_callers:
            self._recent_callers.add((board, tasks))
            self.record(board, CALLED_WEB, {"tasks": tasks.split()})
