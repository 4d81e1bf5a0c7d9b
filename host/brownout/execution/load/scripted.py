"""The clients whose operations a campaign lists, or an adversary chooses while the run goes on."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from ...config.campaign.workload import ANY_CLIENT, PlannedOperation
from ...protocols.operations import OperationContext
from ..closing_requests import iter_closing_requests
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource


@dataclass(eq=False)
class ClientScript:
    """A client with the operations that it has yet to make."""

    slot: ClientSlot
    operations: deque[PlannedOperation] = field(default_factory=deque)
    has_ended: bool = False


class ScriptedClients(RequestSource):
    """The source of the requests that a script lists. Its public methods may be called from any task."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self.on_start: Callable[[PlannedOperation, PendingOperation], None] = lambda _entry, _pending: None
        self.times_own_script = True  # False: each scripted request waits for `queue_request`
        self._script_by_client = {number: ClientScript(slot) for number, slot in loop.pool.campaign_slots.items()}
        self._scripts = list(self._script_by_client.values())
        self._spare_scripts: list[ClientScript] = []  # for the operations of ANY_CLIENT
        self._start_s = 0.0

    def start(self, now_s: float) -> None:
        if not self._loop.plan.operations:
            return
        self._start_s = now_s
        timed_operations = self._loop.plan.operations if self.times_own_script else ()
        for number, script in self._script_by_client.items():
            client_operations = [entry for entry in timed_operations if entry.client == number]
            script.operations = deque(sorted(client_operations, key=lambda entry: entry.at_s))
            self._schedule_next_operation(script)
        for entry in timed_operations:
            if entry.client == ANY_CLIENT:
                self._loop.task.call_at(now_s + entry.at_s, partial(self._start_with_spare_client, entry))

    def go_on_after_script(self) -> None:
        """Makes new requests like the scripted ones, each as a new client, until the load is stopped."""
        loop = self._loop
        requests = iter_closing_requests(loop.plan, loop.boards, loop.pool.seed)
        loop.task.call_later(0.0, partial(self._start_closing_request, requests))

    # The interface for those who write or time the script while it runs. For an adversary, client n is the nth.

    def list_idle_clients(self) -> list[int]:
        """The scripted clients that have finished all their operations."""
        return [number for number, script in enumerate(self._scripts, 1) if script.has_ended]

    def describe_client(self, client: int, random: random.Random, operation: str) -> OperationContext:
        """What the key of the client's next operation depends on."""
        slot = self._scripts[client - 1].slot
        return replace(self._loop.pool.describe_next_operation(slot, operation, self._loop.plan.keys), random=random)

    def extend_script(self, entry: PlannedOperation) -> None:
        """Gives an idle client one more operation."""
        script = self._scripts[entry.client - 1]
        script.operations, script.has_ended = deque([entry]), False
        self._loop.task.call_soon(partial(self._schedule_next_operation, script))

    def repeat_request(self, pending: PendingOperation, board: str, delay_s: float) -> None:
        """Does what `again` in its script would have done."""
        task, repeat = self._loop.task, partial(self._loop.repeat_request, pending, board)
        task.call_soon(lambda: task.call_at(pending.sent_s + delay_s, repeat))

    def queue_request(self, entry: PlannedOperation) -> None:
        """Has a scripted request sent as soon as its client is free."""

        def append_to_script() -> None:
            if entry.client == ANY_CLIENT:
                self._start_with_spare_client(entry)
                return
            script = self._script_by_client[entry.client]
            script.operations.append(entry)
            if script.has_ended:
                self._schedule_next_operation(script)

        self._loop.task.call_soon(append_to_script)

    # In the task.

    def _schedule_next_operation(self, script: ClientScript) -> None:
        script.has_ended = not script.operations
        if script.operations:
            entry, task = script.operations.popleft(), self._loop.task
            due_s = self._start_s + entry.at_s if self.times_own_script else 0.0
            task.call_at(max(due_s, task.now_s()), partial(self._start_operation, script, entry))

    def _start_with_spare_client(self, entry: PlannedOperation) -> None:
        """Spare clients are made only when needed, so a script's length does not change the ids of its clients."""
        script = next((script for script in self._spare_scripts if not script.slot.is_busy), None)
        if script is None:
            script = ClientScript(self._loop.pool.create_slot(f"scripted spare {len(self._spare_scripts)}"))
            self._spare_scripts.append(script)
        self._start_operation(script, entry)

    def _start_operation(self, script: ClientScript, entry: PlannedOperation) -> None:
        loop, slot = self._loop, script.slot
        if loop.is_draining:
            return
        shuffled_boards = slot.random.sample(loop.boards, len(loop.boards))
        other_boards = [] if entry.only and entry.boards else shuffled_boards
        boards = [*entry.boards, *(board for board in other_boards if board not in entry.boards)]
        value, expected = entry.value, entry.expected
        spec = loop.operation_spec(entry.operation)
        context = loop.pool.describe_next_operation(slot, entry.operation, loop.plan.keys)
        if value is None and spec.value is not None and not entry.null:
            value = spec.value(context, entry.key)
        if expected is None and spec.expected is not None:
            expected = spec.expected(context, entry.key)
        request_fields = entry.operation, entry.key, value, expected
        pending = loop.start_operation(slot, request_fields, boards, loop.plan.operation_timeout_s)
        pending.on_done = partial(self._schedule_next_operation, script)
        pending.names_one_board = len(entry.boards) == 1
        for board, delay_s in entry.again.items() if self.times_own_script else ():
            loop.task.call_at(loop.task.now_s() + delay_s, partial(loop.repeat_request, pending, board))
        self.on_start(entry, pending)

    def _start_closing_request(self, requests: Iterator[PlannedOperation]) -> None:
        loop = self._loop
        if loop.is_draining or (request := next(requests, None)) is None:
            return
        slot = loop.pool.create_slot(f"closing {len(loop.operations)}")
        self._start_operation(ClientScript(slot), request)
        loop.task.call_at(loop.task.now_s() + request.at_s, partial(self._start_closing_request, requests))
