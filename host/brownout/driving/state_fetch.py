"""Fetches all that a board's `observe` returns, on rigs where the host cannot look into its boards.

The board copies its state at one instant, and sends a page of that copy for each request. The firmware's state_pages.py
has the format. Must not wait, and must not guess anything that has not arrived.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any

from ..errors import PortClosedError, UsageError
from ..history.observation_reports import LeftOutError
from ..history.types import BoardEvent
from ..protocols.hooks import STATE_PAGE_EVENT

RESEND_NS = 500_000_000  # a request may be lost on the cable, or meet a board that is starting
COPY_IS_GONE, NO_MEMORY = b"", b"memory"  # in an answer without pages; any other text is a complaint about `observe`
CONTAINER_READERS: dict[bytes, Callable[[list[Any]], Any]] = {
    b"t": tuple,
    b"l": list,
    b"e": set,
    b"z": frozenset,
    b"d": lambda items: dict(zip(items[::2], items[1::2], strict=True)),
}
SCALAR_READERS: dict[bytes, Callable[[bytes], Any]] = {
    b"n": lambda _data: None,
    b"o": bool,
    b"i": int,
    b"f": lambda data: struct.unpack(">d", data)[0],
    b"s": bytes.decode,
    b"b": bytes,
}


def decode_state(pages: Sequence[bytes]) -> Any:
    return _read_value(io.BytesIO(b"".join(pages)))


def _read_value(stream: io.BytesIO) -> Any:
    letter, digits = stream.read(1), b""
    while (character := stream.read(1)).isdigit():
        digits += character
    if letter in CONTAINER_READERS:
        return CONTAINER_READERS[letter]([_read_value(stream) for _ in range(int(digits))])
    return SCALAR_READERS[letter](stream.read(int(digits)))


class StateFetcher:
    """Fetches one state at a time. request_page: sends a board the numbers of a copy and of a page.

    pages: those that have arrived.
    """

    def __init__(self, request_page: Callable[[str, int, int], None], now_ns: Callable[[], int]) -> None:
        self._request_page, self._now_ns = request_page, now_ns
        self._copy_numbers = count(1)
        self._board, self._copy = "", 0
        self._answers: dict[tuple[str, int, int], BoardEvent] = {}
        self._request_due_ns = 0
        self.pages: list[bytes] = []

    def on_events(self, events: Sequence[BoardEvent]) -> None:
        """May be called in any thread."""
        for event in events:
            if event.kind == STATE_PAGE_EVENT:
                self._answers[event.board, event.fields["copy"], event.fields["page"]] = event

    def begin(self, board: str) -> None:
        self._board, self._copy = board, next(self._copy_numbers)
        self._answers, self.pages, self._request_due_ns = {}, [], 0

    def poll(self) -> dict[str, Any] | None:
        """Asks for the next page when that is due. Returns the state once it is whole."""
        answer = self._answers.get((self._board, self._copy, len(self.pages)))
        if answer is not None and not answer.fields["pages"]:
            self._handle_refusal(bytes.fromhex(answer.fields["data"]))
        elif answer is not None:
            self.pages.append(bytes.fromhex(answer.fields["data"]))
            self._request_due_ns = 0
            if len(self.pages) == answer.fields["pages"]:
                state: dict[str, Any] = decode_state(self.pages)
                return state
        if self._now_ns() >= self._request_due_ns:
            self._request_due_ns = self._now_ns() + RESEND_NS
            with suppress(PortClosedError):
                self._request_page(self._board, self._copy, len(self.pages))
        return None

    def _handle_refusal(self, reason: bytes) -> None:
        if reason == NO_MEMORY:
            raise LeftOutError(f"{self._board} has too little memory for a copy of its state; let observe return less")
        if reason != COPY_IS_GONE:
            raise UsageError(f"on {self._board}, observe {reason.decode(errors='replace')}")
        self.begin(self._board)  # the board has restarted
