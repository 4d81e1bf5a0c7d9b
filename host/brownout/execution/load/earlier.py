"""Reads what the boards owe from before a break, since the load would soon overwrite what they have lost."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from ...history.types import WITNESS, Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS
from .background import has_witnesses
from .requests import RequestLoop
from .slots import ClientSlot


class EarlierKeyReader:
    """The client that reads each key once, before the load of a resumed run begins."""

    def __init__(self, loop: RequestLoop) -> None:
        self._loop = loop
        self._owed_reads: set[tuple[str, str]] = set()  # (operation, key) for each key that the load has written

    def recall(self, operation: Operation) -> None:
        if operation.outcome is not Outcome.OK or operation.purpose or self._loop.plan.model:
            return
        if operation.operation in ("put", "cas"):
            self._owed_reads.add(("get", operation.key))
        elif operation.operation in GOSSIP_OPERATIONS and has_witnesses(self._loop):
            self._owed_reads.add(("read", operation.key))

    def read_keys(self, then: Callable[[], None]) -> None:
        if not self._owed_reads:
            then()
            return
        slot = self._loop.pool.create_slot("earlier keys", is_gossip=True)
        self._read_next_key(slot, iter(sorted(self._owed_reads)), then)

    def _read_next_key(self, slot: ClientSlot, reads: Iterator[tuple[str, str]], then: Callable[[], None]) -> None:
        if self._loop.is_draining or (read := next(reads, None)) is None:
            then()
            return
        # A `get` may go through the log, and whatever is in the log has to belong to the load.
        slot.purpose, slot.insists = "" if read[0] == "get" else WITNESS, True
        boards = slot.random.sample(self._loop.boards, len(self._loop.boards))
        pending = self._loop.start_operation(slot, (*read, None, None), boards, self._loop.plan.operation_timeout_s)
        read_next = partial(self._read_next_key, slot, reads, then)
        # Boards that do not answer must not keep the load away, which would show that.
        pending.on_done = lambda: read_next() if pending.operation.finished_ns else then()
