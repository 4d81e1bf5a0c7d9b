"""Lets the clients of a resumed run go on where those before its break have stopped."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from ...history.types import WITNESS, Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS
from .. import kept_keys
from .background import BackgroundClients
from .requests import ClientSlot


class ResumedClients(BackgroundClients):
    """The part of a Workload that knows the operations of earlier processes."""

    def _set_up_part(self) -> None:
        super()._set_up_part()
        self._first_s = 0.0  # where on the campaign's clock the load begins
        self._has_load = True
        self._last_client = self._last_process = 0
        self._kept_key_writes: list[Operation] = []
        self._owed_reads: set[tuple[str, str]] = set()  # (operation, key) for each key that the load has written

    def recall(self, operations: Iterable[Operation]) -> None:
        """Takes the next of the earlier operations."""
        for operation in operations:
            name, key = operation.operation, operation.key
            self.operations.append(operation)
            self._start_counts[name] += 1
            self._last_client = max(self._last_client, operation.client)
            self._last_process = max(self._last_process, operation.process)
            if key in kept_keys.KEYS and self._operation_spec(name).is_write:
                self._kept_key_writes.append(operation)
            if operation.outcome is Outcome.OK and not (operation.purpose or self.plan.model):
                if name in ("put", "cas"):
                    self._owed_reads.add(("get", key))
                elif name in GOSSIP_OPERATIONS and self._has_witnesses:
                    self._owed_reads.add(("read", key))

    def continue_at(self, first_s: float, *, has_load: bool) -> None:
        """Call it after `recall`. Clients get new ids, since boards remember the old ones, and new random numbers."""
        self._first_s, self._has_load = first_s, has_load
        self._client_ids = itertools.count(max(self._last_client + 1, next(self._client_ids)))
        self._process_ids = itertools.count(self._last_process + 1)
        for slot in self._slots:
            self._assign_new_process(slot)
            slot.random.seed(f"{self._seed} client {slot.client}")
        self._rumour_random.seed(f"{self._seed} rumours after {self._last_client}")

    def _read_earlier_keys(self, then: Callable[[], None]) -> None:
        """Reads what the boards owe from before the break, since the load would soon overwrite what they have lost."""
        self._read_next_key(self._create_slot("earlier keys", is_gossip=True), iter(sorted(self._owed_reads)), then)

    def _read_next_key(self, slot: ClientSlot, reads: Iterator[tuple[str, str]], then: Callable[[], None]) -> None:
        if self._is_draining or (read := next(reads, None)) is None:
            then()
            return
        # A `get` may go through the log, and whatever is in the log has to belong to the load.
        slot.purpose, slot.insists = "" if read[0] == "get" else WITNESS, True
        boards = slot.random.sample(self._boards, len(self._boards))
        pending = self._start_operation(slot, (*read, None, None), boards, self.plan.operation_timeout_s)
        read_next = partial(self._read_next_key, slot, reads, then)
        # Boards that do not answer must not keep the load away, which would show that.
        pending.on_done = lambda: read_next() if pending.operation.finished_ns else then()
