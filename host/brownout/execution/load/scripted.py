"""The clients whose operations a campaign lists, or an adversary chooses while the run goes on."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from ...config.campaign.workload import PlannedOperation
from ...protocols.operations import (
    OperationContext,
)
from ..closing_requests import iter_closing_requests
from .requests import ClientSlot, PendingOperation, RequestLoop


class ScriptedClients(RequestLoop):
    """The part of a Workload that follows a script."""

    def _set_up_part(self) -> None:
        super()._set_up_part()
        self.on_scripted_start: Callable[[PlannedOperation, PendingOperation], None] = lambda _entry, _pending: None
        self.times_own_script = True  # False: each scripted request waits for `queue_request`

    def go_on_after_script(self) -> None:
        """Makes new requests like the scripted ones, each as a new client, until `stop` is called."""
        requests = iter_closing_requests(self.plan, self._boards, self._seed)
        self.call_later(0.0, partial(self._start_closing_request, requests))

    # The interface for those who write or time the script while it runs. For an adversary, client n is the nth.

    def list_idle_clients(self) -> list[int]:
        """The scripted clients that have finished all their operations."""
        return [number for number, slot in enumerate(self._slots, 1) if slot.has_ended_script]

    def describe_client(self, client: int, random: random.Random, operation: str) -> OperationContext:
        """What the key of the client's next operation depends on."""
        return replace(self._operation_context(self._slots[client - 1], operation, self.plan.keys), random=random)

    def extend_script(self, entry: PlannedOperation) -> None:
        """Gives an idle client one more operation."""
        slot = self._slots[entry.client - 1]
        slot.script, slot.has_ended_script = deque([entry]), False
        self._inbox.put(partial(self._schedule_scripted_operation, slot))

    def repeat_request(self, pending: PendingOperation, board: str, delay_s: float) -> None:
        """Does what `again` in its script would have done."""
        resend = partial(self._resend_request, pending, board)
        self._inbox.put(lambda: self._schedule_at(pending.sent_s + delay_s, resend))

    def queue_request(self, entry: PlannedOperation) -> None:
        """Has a scripted request sent as soon as its client is free."""

        def append_to_script() -> None:
            slot = self._slot_by_client[entry.client]
            assert slot.script is not None, "a workload with a script gives one to each client"
            slot.script.append(entry)
            if slot.has_ended_script:
                self._schedule_scripted_operation(slot)

        self._inbox.put(append_to_script)

    # In the task.

    def _start_client_scripts(self, start_s: float) -> None:
        timed_operations = self.plan.operations if self.times_own_script else ()
        for number, slot in self._slot_by_client.items():
            client_operations = [entry for entry in timed_operations if entry.client == number]
            slot.script = deque(sorted(client_operations, key=lambda entry: entry.at_s))
            slot.due_s = start_s
            self._schedule_scripted_operation(slot)

    def _schedule_scripted_operation(self, slot: ClientSlot) -> None:
        """Schedules the next scripted operation. In a scripted slot, `due_s` stays at the start of the run."""
        slot.has_ended_script = not slot.script
        if slot.script:
            planned_operation = slot.script.popleft()
            due_s = slot.due_s + planned_operation.at_s if self.times_own_script else 0.0
            start = partial(self._start_scripted_operation, slot, planned_operation)
            self._schedule_at(max(due_s, self._now_s()), start)

    def _start_scripted_operation(self, slot: ClientSlot, planned_operation: PlannedOperation) -> None:
        if self._is_draining:
            return
        shuffled_boards = slot.random.sample(self._boards, len(self._boards))
        boards = [
            *planned_operation.boards,
            *(board for board in shuffled_boards if board not in planned_operation.boards),
        ]
        value, expected = planned_operation.value, planned_operation.expected
        spec = self._operation_spec(planned_operation.operation)
        context = self._operation_context(slot, planned_operation.operation, self.plan.keys)
        if value is None and spec.value is not None and not planned_operation.null:
            value = spec.value(context, planned_operation.key)
        if expected is None and spec.expected is not None:
            expected = spec.expected(context, planned_operation.key)
        request_fields = planned_operation.operation, planned_operation.key, value, expected
        pending = self._start_operation(slot, request_fields, boards, self.plan.operation_timeout_s)
        pending.names_one_board = len(planned_operation.boards) == 1
        for board, delay_s in planned_operation.again.items() if self.times_own_script else ():
            self._schedule_at(self._now_s() + delay_s, partial(self._resend_request, pending, board))
        self.on_scripted_start(planned_operation, pending)

    def _start_closing_request(self, requests: Iterator[PlannedOperation]) -> None:
        if self._is_draining or (request := next(requests, None)) is None:
            return
        slot = self._create_slot(f"closing {len(self.operations)}")
        slot.script = deque()
        self._start_scripted_operation(slot, request)
        self._schedule_at(self._now_s() + request.at_s, partial(self._start_closing_request, requests))
