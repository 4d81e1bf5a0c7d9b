"""Saves a board's voted state on the host, as the pages of core/catchup.py, and restores it to a board.

Like a client, it sends commands and gets replies through the broker, so it works on any rig. A board serves the same
pages as it would to a board that is behind, and decides for itself whether to accept a state (protocols/recovery). Must
not touch files, and must not decide whose state is worth keeping.
"""

from __future__ import annotations

import queue
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from hashlib import sha256
from typing import Any, Self

from brownout_node.core import codec, recovery, schema
from brownout_node.core.errors import MessageError
from brownout_node.core.register import PAGE

from ..hardware.transport.mqtt import Connector
from ..protocols.registry import PROTOCOLS
from ..util.clock import Clock

HOST_CLIENT_ID = 999_998  # the host's client id for saving and restoring
RESEND_INTERVAL_S = 0.25  # how long to wait for a page before requesting it again
MAX_PAGES = 1000
SNAPSHOT_EXPIRY_S = 5.5  # a board keeps a snapshot for 5 s after serving its last page (core/catchup.py)
HEIGHT_TIMEOUT_S = 2.0  # how long a board may take to report its height
Reply = tuple[Any, ...]  # the fields of a board's message


@dataclass(frozen=True)
class SavedState:
    """A board's state after applying every height below `height`. pages: in their wire format."""

    height: int
    pages: tuple[bytes, ...]

    @cached_property
    def decoded_content(self) -> tuple[int, list[tuple[Any, ...]], list[tuple[Any, ...]]]:
        """(floor, registers, sessions). Raises MessageError if the pages are malformed."""
        floor, registers, sessions = 0, [], []
        for page in self.pages:
            floor, page_registers, page_sessions = codec.unpack(PAGE, page)
            registers += page_registers
            sessions += page_sessions
        return floor, registers, sessions

    @property
    def registers(self) -> dict[str, str]:
        return {key: value for key, value in self.decoded_content[1] if value is not None}

    @property
    def digest(self) -> bytes:
        """The digest as a board computes it (core/register.py): equal exactly if height and state are equal."""
        floor, registers, sessions = self.decoded_content
        hasher = sha256(codec.pack("uu", (self.height, floor)))
        for row in registers:
            hasher.update(codec.pack("kv", row))
        for row in sessions:
            hasher.update(codec.pack("uuuvu", row))
        return hasher.digest()[:8]

    @property
    def checksum(self) -> bytes:
        """The checksum that a board verifies before it accepts the pages."""
        return sha256(b"".join(self.pages)).digest()[:8]

    @property
    def recovery_options(self) -> dict[str, int]:
        """The options of `recovery` that make a cluster start from this state."""
        return {"from_height": self.height, "from_check": recovery.check_number(self.checksum)}


@dataclass(frozen=True)
class RestoreResult:
    """The result of a restore. next_height: as the board last reported it. reason: why it failed, or None."""

    complete: bool
    next_height: int
    reason: str | None = None


class StateClient:
    """Fetches and restores boards' states. numbers: maps board name to number. Use it as a context manager."""

    def __init__(
        self, connect: Connector, topic_prefix: str, cluster: int, clock: Clock, numbers: Mapping[str, int]
    ) -> None:
        self._connect = connect
        self._topic_prefix = topic_prefix
        self._cluster = cluster
        self._clock = clock
        self._board_numbers = numbers
        self._inbox = clock.inbox()
        self._sequence = 0
        PROTOCOLS["recovery"]  # loads the protocol, which registers its messages with the codec

    def __enter__(self) -> Self:
        self._connection = self._connect([(f"{self._topic_prefix}/re/{HOST_CLIENT_ID}", 0)], self._on_message)
        return self

    def __exit__(self, *_exception: object) -> None:
        self._connection.close()

    def _on_message(self, topic: str, payload: bytes) -> None:
        if topic == f"{self._topic_prefix}/re/{HOST_CLIENT_ID}":
            self._inbox.put(payload)

    def fetch(self, name: str, within_s: float) -> SavedState | None:
        """Fetches a board's state. Returns None on a timeout."""
        deadline_ns = self._clock.now_ns() + int(within_s * 1e9)
        height = 0
        pages: list[bytes] = []

        def is_wanted_page(reply: Reply) -> bool:
            # A request that was sent twice gets two replies, and the second comes when the next page is wanted.
            return bool(reply[1] == (len(pages) if reply[0] == height else 0))

        while reply := self._send_and_await_reply(
            name, schema.STATE_FETCH, (height, len(pages)), schema.STATE_PAGE, deadline_ns, is_wanted_page
        ):
            snapshot_height, _page, page_count, data = reply
            if snapshot_height != height:
                height, pages = snapshot_height, []  # the board's snapshot is gone: start again with its current one
            pages.append(bytes(data))
            if len(pages) >= min(page_count, MAX_PAGES):
                return SavedState(height, tuple(pages))
        return None

    def fetch_latest(self, board: str, timeout_s: float) -> SavedState | None:
        """Like `fetch`, but never returns an outdated snapshot that the board had taken for another requester.

        Also returns None if the board does not report its height, since the caller may be about to discard newer data.
        """
        for pause_s in (0.0, SNAPSHOT_EXPIRY_S):
            self._clock.sleep(pause_s)
            min_height = self._query_next_height(board)
            state = self.fetch(board, timeout_s)
            if state is None or (state.height == 1 if min_height is None else state.height >= min_height):
                return state
        return None

    def _query_next_height(self, board: str) -> int | None:
        """Returns a board's next undecided height, or None if it is silent, as it is before its first decision."""
        deadline_ns = self._clock.now_ns() + int(HEIGHT_TIMEOUT_S * 1e9)
        reply = self._send_and_await_reply(board, schema.FETCH, (1,), schema.ENTRIES, deadline_ns)
        return None if reply is None else int(reply[1])

    def send_state(self, board: str, state: SavedState, timeout_s: float, checksum: bytes = b"") -> RestoreResult:
        """Sends a state to a non-voting board. The result is complete once the board reaches that height in any way."""
        deadline_ns = self._clock.now_ns() + int(timeout_s * 1e9)
        page, next_height = 0, 0
        while True:
            fields = (state.height, page, len(state.pages), checksum or state.checksum, state.pages[page])
            reply = self._send_and_await_reply(board, recovery.RESTORE, fields, recovery.RESTORE_ANSWER, deadline_ns)
            if reply is None:
                return RestoreResult(False, next_height, f"no answer within {timeout_s:.0f} s")
            next_height, page, is_refused, reason = reply
            if next_height >= state.height:  # even if it refused: it may have caught up from the others
                return RestoreResult(True, next_height)
            if is_refused:
                return RestoreResult(False, next_height, reason)
            page = min(page, len(state.pages) - 1)

    def offer_damaged_copy(self, board: str, state: SavedState, timeout_s: float) -> None:
        """Sends the state with one number changed, but with its true checksum. A board has to refuse that."""
        floor, registers, sessions = codec.unpack(PAGE, state.pages[-1])
        pages = (*state.pages[:-1], codec.pack(PAGE, (floor + 1, registers, sessions)))
        self.send_state(board, SavedState(state.height, pages), timeout_s, state.checksum)

    def probe_quorum(self, board: str, timeout_s: float) -> int | None:
        """Has the log decide a `cas` that changes nothing. Returns its height, or None on a timeout."""
        deadline_ns = self._clock.now_ns() + int(timeout_s * 1e9)
        request = int(time.time() * 1000)  # must exceed earlier processes' requests, which the state remembers
        fields = (request, schema.CAS, "recovery", None, None)
        answers = ((request, schema.OK), (request, schema.MISMATCH))
        reply = self._send_and_await_reply(
            board, schema.COMMAND, fields, schema.REPLY, deadline_ns, lambda one: one[1:3] in answers
        )
        return None if reply is None else int(reply[4])

    def _send_and_await_reply(
        self,
        board: str,
        kind: int,
        fields: Sequence[Any],
        reply_kind: int,
        deadline_ns: int,
        is_wanted: Callable[[Reply], bool] = lambda _reply: True,
    ) -> Reply | None:
        """Resends a message until the board sends a wanted reply of `reply_kind`. Returns it, or None on a timeout."""
        while self._clock.now_ns() < deadline_ns:
            self._sequence += 1
            message = codec.encode_message(self._cluster, HOST_CLIENT_ID, 0, self._sequence, kind, fields)
            self._connection.publish(f"{self._topic_prefix}/cmd/{board}", message)
            resend_at_ns = min(deadline_ns, self._clock.now_ns() + int(RESEND_INTERVAL_S * 1e9))
            while (remaining_ns := resend_at_ns - self._clock.now_ns()) > 0:
                try:
                    _, source, _, _, received_kind, reply = codec.decode_message(
                        self._inbox.get(timeout=remaining_ns / 1e9)
                    )
                except (queue.Empty, MessageError):
                    continue
                if source == self._board_numbers[board] and received_kind == reply_kind and is_wanted(tuple(reply)):
                    return tuple(reply)
        return None
