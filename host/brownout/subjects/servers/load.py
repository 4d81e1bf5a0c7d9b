"""The load on servers: the usual one, and a few further keys by which each board is judged. Must not judge."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Mapping
from functools import partial

from ...execution.load.requests import FINAL_READ_RETRY_S, RequestLoop
from ...execution.load.slots import ClientSlot
from ...execution.load.source import RequestSource
from ...execution.load.wire import ClientReply, JsonWireFormat, RequestFields
from ...history.types import WITNESS, Operation
from .caller import ERROR, REFUSED
from .catch_up import MARKER_INTERVAL_S, MARKER_KEY

# One of these is written with each marker, so each keeps its value for five seconds.
KEPT_KEYS = tuple(f"brownout-kept-{number}" for number in range(25))
OWN_PUT_PREFIX = "brownout-put-"
OWN_CAS_PREFIX = "brownout-cas-"  # with a board's name: a key that only `cas` writes, and only at that board
NEVER_WRITTEN = "never written"
# It yields requests for one board, and gets each back once it has ended.
Script = Generator[RequestFields, Operation, None]


class ServerWireFormat(JsonWireFormat):
    """The format of the program that calls the user's client for a server."""

    mismatch_shows_value = False
    passing_statuses = (*JsonWireFormat.passing_statuses, ERROR)

    def decode_reply(self, data: bytes) -> ClientReply | None:
        """An exception is no answer of a board. Its text is in the clients' log."""
        reply = super().decode_reply(data)
        if reply is not None and reply.status in (ERROR, REFUSED):
            return reply._replace(value=None, board=None)
        return reply


class ServerWitnesses(RequestSource):
    """The source of the requests by which each server is judged.

    has_marker: the client can write and read the marker.
    keeps_keys: it also writes KEPT_KEYS. After a cut, the requests that have waited overwrite all other keys at once,
    and would hide what the cut has lost.
    """

    def __init__(self, loop: RequestLoop, *, has_marker: bool, keeps_keys: bool) -> None:
        super().__init__(loop)
        self.keeps_keys = keeps_keys
        self._has_marker = has_marker
        self._marker_numbers = itertools.count(1)
        self._idle_slots_by_board: dict[str, list[ClientSlot]] = {board: [] for board in loop.boards}
        self._own_keys: list[str] = []
        self._kept_keys_in_use: set[str] = set()

    def start(self, now_s: float) -> None:
        if self._has_marker:
            self._loop.task.call_at(now_s, self._write_and_read_marker)

    def recall(self, operation: Operation) -> None:
        if (operation.operation, operation.key) == ("put", MARKER_KEY):
            self._marker_numbers = itertools.count(int(operation.value or 0) + 1)
        elif operation.key.startswith((OWN_PUT_PREFIX, OWN_CAS_PREFIX)) and operation.key not in self._own_keys:
            self._own_keys.append(operation.key)

    def write_through_each_board(self, limit_s: float) -> None:
        """After the load, has each board write keys that nobody else does. The final reads then cover those too.

        The load's keys are overwritten so often that a board could drop all its writes, and leave no trace.
        limit_s: for how long a `cas` may fail to match, since a board need not show its own writes at once.
        """
        if not self._own_keys:
            self._run_scripts({board: self._write_own_keys(board, limit_s) for board in self._loop.boards})

    def _write_own_keys(self, board: str, limit_s: float) -> Script:
        if "put" in self._loop.plan.mix:
            self._own_keys.append(key := OWN_PUT_PREFIX + board)
            yield "put", key, board, None
        if "cas" not in self._loop.plan.mix:
            return
        self._own_keys.append(key := OWN_CAS_PREFIX + board)
        values = (f"{board}-{number}" for number in itertools.count(1))
        # Nobody else writes this key, so `cas` has to match its absence, then that first value, and nothing else.
        expected = None
        for _match in range(2):
            cas = yield "cas", key, next(values), expected
            deadline_s = self._loop.task.now_s() + limit_s
            while cas.status == "mismatch" and self._loop.task.now_s() < deadline_s:
                cas = yield "cas", key, next(values), expected
            if cas.status != "ok":
                return
            expected = cas.value
        yield "cas", key, next(values), NEVER_WRITTEN

    def read_kept_keys(self) -> None:
        """After the load. The boards share the keys among them."""

        def read_share(index: int) -> Script:
            for key in KEPT_KEYS[index :: len(self._loop.boards)]:
                yield "get", key, None, None

        self._run_scripts({board: read_share(index) for index, board in enumerate(self._loop.boards)})

    def _run_scripts(self, scripts: Mapping[str, Script]) -> None:
        """Asks one request after the other at each board, since a small server accepts few connections at once."""
        ended = self._loop.clock.inbox()

        def ask_next(board: str, last: Operation | None = None) -> None:
            try:
                request_fields = next(scripts[board]) if last is None else scripts[board].send(last)
            except StopIteration:
                ended.put(None)
            else:
                self._ask_as_witness(request_fields, board, partial(go_on, board))

        def go_on(board: str, last: Operation) -> None:
            if last.finished_ns:
                self._loop.task.call_later(
                    FINAL_READ_RETRY_S if last.status == "mismatch" else 0, partial(ask_next, board, last)
                )
            else:
                ended.put(None)  # a silent board would hold up the run

        for board in scripts:
            self._loop.task.call_later(0.0, partial(ask_next, board))
        for _board in scripts:
            self._loop.task.wait_for(ended)

    def list_final_reads(self) -> list[tuple[str, str]]:
        return [("get", key) for key in self._own_keys]

    def _write_and_read_marker(self) -> None:
        """Writes the next number through one board after the other, and reads the marker from every board."""
        if self._loop.is_draining:
            return
        self._loop.task.call_at(self._loop.task.now_s() + MARKER_INTERVAL_S, self._write_and_read_marker)
        for board in self._loop.boards:
            self._ask_as_witness(("get", MARKER_KEY, None, None), board)
        if self._loop.is_silent:
            return
        number = next(self._marker_numbers)
        writer = self._loop.boards[number % len(self._loop.boards)]
        self._ask_as_witness(("put", MARKER_KEY, str(number), None), writer)
        if self.keeps_keys:
            self._renew_kept_key(KEPT_KEYS[number % len(KEPT_KEYS)], str(number), writer)

    def _renew_kept_key(self, key: str, value: str, board: str) -> None:
        """Overwrites the key only once a read has shown what it held."""

        def write(read: Operation) -> None:
            if read.succeeded_ns and not (self._loop.is_draining or self._loop.is_silent):
                self._ask_as_witness(("put", key, value, None), board, lambda _: self._kept_keys_in_use.remove(key))
            else:
                self._kept_keys_in_use.remove(key)

        if key not in self._kept_keys_in_use:
            self._kept_keys_in_use.add(key)
            self._ask_as_witness(("get", key, None, None), board, write)

    def _ask_as_witness(
        self, request_fields: RequestFields, board: str, then: Callable[[Operation], None] = lambda _operation: None
    ) -> None:
        """Asks that board, and only once. Such a client stays with its board, as its session does."""
        idle_slots = self._idle_slots_by_board[board]
        slot = idle_slots.pop() if idle_slots else self._loop.pool.create_slot("marker", is_gossip=True)
        slot.purpose, slot.asks_once = WITNESS, True
        pending = self._loop.start_operation(slot, request_fields, [board], self._loop.plan.operation_timeout_s)

        def on_done() -> None:
            idle_slots.append(slot)
            then(pending.operation)

        pending.on_done = on_done
