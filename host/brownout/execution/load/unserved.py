"""Asks for each of a user's operations that has not been served since the last fault, so that none dies unnoticed.

The load may end before it has drawn a rare operation again, or before the deadline of one that fails. So one board is
asked for it, and if that does not serve it, all boards are, until the deadline has passed. Must not judge:
checkers/dead_operations.py reads the record.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial

from ...config.faults.planned import PlannedFault
from ...history.types import FaultRecord, FaultStage, Operation
from ...protocols.operations import DATA_ANSWERS
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource

ROUND_PAUSE_S = 0.5
MAX_ANSWERED_ROUNDS = 3  # the first asks one board, and in the second each client may only learn the current value


@dataclass
class Inquiry:
    """The asking for one operation. It is over once a request that was sent at `since_ns` or later is served."""

    name: str
    key: str | None
    since_ns: int
    deadline_s: float
    answered_rounds: int = 0
    is_over: bool = False
    slots: dict[str, ClientSlot] = field(default_factory=dict)  # by board


class UnservedOperations(RequestSource):
    """The source of those requests. dead_names: the operations that got no answer until their deadline."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self.dead_names: set[str] = set()
        self._last_served: dict[str, Operation] = {}
        self._last_failed_ns: dict[str, int] = {}
        self._last_fault_ns = 0
        self._inquiries: list[Inquiry] = []
        loop.end_listeners.append(lambda pending: self.recall(pending.operation))

    def recall(self, operation: Operation) -> None:
        name = operation.operation
        if operation.status == "ok":
            earlier = self._last_served.get(name, operation)
            self._last_served[name] = max(operation, earlier, key=lambda served: served.invoked_ns)
        elif operation.status not in DATA_ANSWERS:
            self._last_failed_ns[name] = max(operation.invoked_ns, self._last_failed_ns.get(name, 0))

    def on_fault_record(self, _fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task."""
        if record.stage in (FaultStage.APPLIED, FaultStage.HEALED):
            self._last_fault_ns = record.at_ns

    def ask(self, names: Iterable[str], keys: Mapping[str, str], limit_s: float) -> None:
        """Begins to ask for those of these operations that are in doubt. May be called from any task.

        keys: operation -> the key to use; one is generated for the others.
        """
        loop, inquiries = self._loop, []
        owed_names = (name for name in names if name in self._last_served or loop.operation_spec(name).needs)
        for name in (name for name in owed_names if name not in self.dead_names):
            # A search makes thousands of brief runs, so there only a request that has failed raises a doubt.
            since_ns = max(self._last_failed_ns.get(name, 0), 0 if loop.plan.is_brief else self._last_fault_ns)
            inquiry = Inquiry(name, keys.get(name), since_ns, loop.task.now_s() + limit_s)
            inquiries += [inquiry] if since_ns and not self._is_served(inquiry) else []
        self._inquiries = inquiries
        for inquiry in inquiries:
            loop.task.call_soon(partial(self._ask_round, inquiry))

    @property
    def is_asking(self) -> bool:
        return self._loop.task.is_alive and not all(map(self._is_over, self._inquiries))

    def _is_over(self, inquiry: Inquiry) -> bool:
        return inquiry.is_over or self._is_served(inquiry)

    def _is_served(self, inquiry: Inquiry) -> bool:
        return inquiry.name in self._last_served and self._last_served[inquiry.name].invoked_ns >= inquiry.since_ns

    def _ask_round(self, inquiry: Inquiry) -> None:
        loop = self._loop
        if self._is_over(inquiry) or loop.is_draining:
            inquiry.is_over = True
            return
        last_server = self._last_served[inquiry.name].answered if inquiry.name in self._last_served else None
        boards = sorted(loop.boards, key=lambda board: board != last_server)
        is_last_round = bool(inquiry.slots) and loop.task.now_s() >= inquiry.deadline_s
        requests = [self._ask_board(inquiry, board) for board in (boards if inquiry.slots else boards[:1])]

        def go_on_if_all_have_ended() -> None:
            if not all(request.has_ended for request in requests):
                return
            is_answered = any(request.operation.status in ("ok", *DATA_ANSWERS) for request in requests)
            inquiry.answered_rounds += is_answered
            inquiry.is_over = is_last_round or inquiry.answered_rounds >= MAX_ANSWERED_ROUNDS
            if is_last_round and not inquiry.answered_rounds and not self._is_served(inquiry):
                self.dead_names.add(inquiry.name)
            loop.task.call_later(0.0 if is_answered else ROUND_PAUSE_S, partial(self._ask_round, inquiry))

        for request in requests:
            request.on_done = go_on_if_all_have_ended

    def _ask_board(self, inquiry: Inquiry, board: str) -> PendingOperation:
        loop = self._loop
        if board not in inquiry.slots:
            inquiry.slots[board] = loop.pool.create_slot(f"unserved {inquiry.name} at {board}")
            inquiry.slots[board].is_probe = True
        slot = inquiry.slots[board]
        request_fields = loop.generate_request(slot, inquiry.name, key=inquiry.key)
        inquiry.key = request_fields[1]
        return loop.start_operation(slot, request_fields, [board], loop.plan.operation_timeout_s)
