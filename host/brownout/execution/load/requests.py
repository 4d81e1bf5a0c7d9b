"""Sends one request of a client, repeats it where that is safe, and records how it ends.

The semantics are Jepsen's: a process has one operation at a time and ends with its first `info`; its slot continues as
a new process with a new client id. Client ids increase and are never reused.

Commands are sent at QoS 0. If a broker duplicated one, a board could execute a request that it had just refused, and
the recorded `fail` would be wrong. Retrying through another board covers losses; boards apply each request only once.

Everything happens in a single task, `_run_event_loop`, when a timer is due or a reply arrives.
"""

from __future__ import annotations

import heapq
import itertools
import queue
import random
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import NamedTuple

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ...config.campaign.workload import PlannedOperation, WorkloadPlan
from ...consistency.workloads import operation_definition, operation_id
from ...errors import RigError
from ...hardware.transport.mqtt import BrokerConnection
from ...history.types import Operation, Outcome
from ...protocols.operations import (
    LOG_OPERATIONS,
    ClientOperation,
    OperationContext,
)
from ...protocols.registry import DEFAULT_PROTOCOLS
from ...util.clock import Clock, Inbox, Task, WallClock
from ..load_pattern import LoadPattern
from ..silent_boards import SilentBoards

ATTEMPT_TIMEOUT_S = 1.5  # how long to wait for one board before asking another
FINAL_READ_TIMEOUT_S = 10.0
FINAL_READ_RETRY_S = 0.05
IDLE_POLL_INTERVAL_S = 0.5  # the polling interval when nothing is due
MIN_RECORDED_DELAY_S = 1e-4  # an operation that starts later than planned by less than this is on time
STATUS_NAMES = dict(schema.STATUSES)
# These replies prove that nothing happened, but only if the request was sent once: an earlier try may have worked.
REJECTION_STATUSES = ("busy", "expired", "full", "refused")
RequestFields = tuple[str, str, str | None, str | None]  # operation, key, value, expected


class ClientReply(NamedTuple):
    """A reply or a timeout that ends an operation. board: the board that replied, if any."""

    client: int
    request: int
    status: str
    value: str | None = None
    height: int | None = None
    board: str | None = None


@dataclass(eq=False)
class ClientSlot:
    """One concurrent client: a series of processes that run one after another."""

    random: random.Random
    process: int
    client: int
    is_gossip: bool = False
    request_count: int = 0
    last_values: dict[str, str | None] = field(default_factory=dict)  # key -> last value that this client saw
    due_s: float = 0.0
    script: deque[PlannedOperation] | None = None  # the remaining operations, if the campaign lists them
    has_ended_script: bool = False
    is_busy: bool = False
    latest: PendingOperation | None = None  # the last operation of its schedule, whichever client sent it
    stands_in_for: ClientSlot | None = None  # set for a spare client
    purpose: str = ""  # of its operations
    insists: bool = False  # it asks again if it is refused, as a final read does


@dataclass
class PendingOperation:
    """An operation in progress."""

    slot: ClientSlot
    operation: Operation
    message: bytes
    deadline_s: float
    boards: list[str]  # the boards to ask, in round-robin order
    send_count: int = 0
    on_done: Callable[[], None] | None = None
    fanout: int = 1  # how many boards each try asks
    sent_s: float = 0.0
    retry_number: int = 0  # of the one retry that is to come
    ignores_next_reply: bool = False
    has_ended: bool = False
    names_one_board: bool = False  # in its script
    was_stuck: bool = False  # a spare client stepped in while it was pending


class RequestLoop:
    """The task in which all clients run. Both callbacks are called there.

    now_ns: returns the time since the run began.
    boards: the boards that clients may ask.
    on_invoke, on_complete: called with each operation, before it is sent and when it ends.
    """

    def __init__(
        self,
        plan: WorkloadPlan,
        topic_prefix: str,
        cluster: int,
        boards: Sequence[str],
        seed: int,
        *,
        clock: Clock | None = None,
        now_ns: Callable[[], int] | None = None,
        first_client: int = schema.FIRST_CLIENT,
        on_invoke: Callable[[Operation], object] | None = None,
        on_complete: Callable[[Operation], object] | None = None,
        attempt_timeout_s: float = ATTEMPT_TIMEOUT_S,
        protocols: Sequence[str] = DEFAULT_PROTOCOLS,
        names_by_number: Mapping[int, str] | None = None,
    ) -> None:
        self.plan = plan
        self.topic_prefix = topic_prefix
        self.operations: list[Operation] = []  # in order of invocation; owned by the task until `stop` returns
        self.defers_retries = False  # while it is true, a scripted request that names one board is not sent again
        self._cluster = cluster
        self._boards = sorted(boards)
        self._seed = seed
        self._clock: Clock = clock or WallClock()
        self._now_ns = now_ns or self._clock.now_ns
        self._on_invoke = on_invoke
        self._on_complete = on_complete
        self._attempt_timeout_s = attempt_timeout_s
        self._protocols = tuple(protocols)
        self._names_by_number = dict(names_by_number or {})
        self._client_ids = itertools.count(first_client)
        self._process_ids = itertools.count()
        self._sequence_numbers = itertools.count(1)
        self._timer_order = itertools.count()  # breaks ties in the heap
        # None: not tied to an operation
        self._timers: list[tuple[float, int, Callable[[], None], PendingOperation | None]] = []
        self._inbox = self._clock.inbox()  # holds (topic, payload) pairs and functions to call
        self._pending_operations: dict[tuple[int, int], PendingOperation] = {}
        self._slot_by_client = {number: self._create_slot(f"client {number}") for number in self._client_numbers()}
        self._slots = list(self._slot_by_client.values())
        self._load_pattern = LoadPattern(plan, seed)
        self._silent_boards = SilentBoards(attempt_timeout_s)
        self._operation_spec = cache(lambda name: operation_definition(plan.model, name, self._protocols))
        self._operation_number = cache(lambda name: operation_id(name, self._protocols))
        self._start_counts: Counter[str] = Counter()  # operation -> how many times it was started
        self._is_draining = False
        self._started_s = 0.0
        self._closed = self._clock.signal()
        self._drained = self._clock.signal()
        self._connection: BrokerConnection | None = None
        self._task: Task | None = None
        self._set_up_part()

    def _set_up_part(self) -> None:
        """Each part of a Workload extends this with its own state."""

    # The task.

    def now_ns(self) -> int:
        return self._now_ns()

    def call_later(self, delay_s: float, action: Callable[[], None]) -> None:
        """Calls `action` in the workload's task. `new_examiner` and `ask_board` must be called there."""
        self._inbox.put(lambda: self._schedule_at(self._now_s() + delay_s, action))

    def wait_for(self, inbox: Inbox) -> None:
        """Waits until the workload's task puts something there. Raises RigError if the task has ended."""
        while self._task is not None and self._task.is_alive():
            with suppress(queue.Empty):
                inbox.get(timeout=FINAL_READ_TIMEOUT_S)
                return
        raise RigError("the clients have stopped before the closing examination was over")

    def _now_s(self) -> float:
        return self._clock.now_ns() / 1e9

    def _elapsed_s(self) -> float:
        return self._now_s() - self._started_s

    def _run_event_loop(self) -> None:
        while not self._closed.is_set():
            self._run_due_timers()
            if self._is_draining and not self._pending_operations:
                self._drained.set()
            wait_s = self._timers[0][0] - self._now_s() if self._timers else IDLE_POLL_INTERVAL_S
            try:
                item = self._inbox.get(timeout=max(0.0, min(wait_s, IDLE_POLL_INTERVAL_S)))
            except queue.Empty:
                continue
            if callable(item):
                item()
            else:
                self._on_reply_message(*item)

    def _run_due_timers(self) -> None:
        """A timer whose operation has ended does nothing, so it is not waited for."""
        timers, now_s = self._timers, self._now_s()
        while timers:
            due_s, _order, action, pending = timers[0]
            if due_s > now_s and (pending is None or not pending.has_ended):
                return
            heapq.heappop(timers)
            action()

    def _schedule_at(self, due_s: float, action: Callable[[], None], pending: PendingOperation | None = None) -> None:
        heapq.heappush(self._timers, (due_s, next(self._timer_order), action, pending))

    def _start_draining(self) -> None:
        self._is_draining = True

    # Clients.

    def _client_numbers(self) -> list[int]:
        if self.plan.operations:
            return sorted({entry.client for entry in self.plan.operations})
        return list(range(self.plan.clients))

    def _create_slot(self, name: str, is_gossip: bool = False) -> ClientSlot:
        return ClientSlot(
            random.Random(f"{self._seed} {name}"), next(self._process_ids), next(self._client_ids), is_gossip
        )

    def _assign_new_process(self, slot: ClientSlot) -> None:
        slot.process = next(self._process_ids)
        self._assign_new_client_id(slot)

    def _assign_new_client_id(self, slot: ClientSlot) -> None:
        slot.client = next(self._client_ids)
        slot.request_count = 0
        slot.last_values = {}

    def _operation_context(self, slot: ClientSlot, name: str, key_count: int) -> OperationContext:
        return OperationContext(
            slot.random, slot.client, slot.request_count + 1, key_count, slot.last_values, self._start_counts[name]
        )

    # One operation.

    def _start_operation(
        self,
        slot: ClientSlot,
        request_fields: RequestFields,
        boards: list[str],
        timeout_s: float,
        fanout: int = 1,
        planned_s: float | None = None,
    ) -> PendingOperation:
        slot.is_busy = True
        slot.request_count += 1
        self._start_counts[request_fields[0]] += 1
        message = self._encode_request(slot.client, slot.request_count, *request_fields)
        operation = Operation(slot.process, slot.client, slot.request_count, *request_fields, boards[0], self._now_ns())
        operation.purpose = slot.purpose
        now_s = self._now_s()
        if planned_s is not None and now_s - planned_s >= MIN_RECORDED_DELAY_S:
            operation.planned_ns = operation.invoked_ns - round((now_s - planned_s) * 1e9)
        self.operations.append(operation)
        if self._on_invoke is not None:
            self._on_invoke(operation)
        pending = PendingOperation(slot, operation, message, now_s + timeout_s, boards, fanout=fanout, sent_s=now_s)
        self._pending_operations[slot.client, slot.request_count] = pending
        self._schedule_at(pending.deadline_s, lambda: self._on_operation_timeout(pending), pending)
        self._send_request(pending)
        return pending

    def _send_request(self, pending: PendingOperation) -> None:
        """Sends a request to a board. If it is safe to repeat, retries on that board or another after a timeout."""
        if pending.has_ended:
            return
        assert self._connection is not None
        spec = self._operation_spec(pending.operation.operation)
        if pending.send_count and not self._can_retry(spec):
            return
        for copy_index in range(min(pending.fanout, len(pending.boards))):
            board = pending.boards[pending.send_count % len(pending.boards) if spec.elsewhere else 0]
            if self._connection.publish(f"{self.topic_prefix}/cmd/{board}", pending.message, qos=0):
                pending.send_count += 1
                pending.operation.board = board
                if copy_index:
                    pending.operation.repeated.append((self._now_ns(), board))
                else:
                    pending.operation.tried.append(board)
        self._schedule_retry(pending, self._attempt_timeout_s, self._on_attempt_timeout)

    def _resend_request(self, pending: PendingOperation, board: str) -> None:
        """Sends the same request again, whatever its outcome was."""
        if self._connection is not None and self._connection.publish(
            f"{self.topic_prefix}/cmd/{board}", pending.message, qos=0
        ):
            pending.operation.repeated.append((self._now_ns(), board))

    def _schedule_retry(
        self, pending: PendingOperation, delay_s: float, retry: Callable[[PendingOperation], None]
    ) -> None:
        """Replaces the retry that was scheduled before. Otherwise each refusal would start one more series of them."""
        number = pending.retry_number = pending.retry_number + 1
        self._schedule_at(
            self._now_s() + delay_s, lambda: retry(pending) if pending.retry_number == number else None, pending
        )

    def _on_attempt_timeout(self, pending: PendingOperation) -> None:
        """Records that the board did not answer in time, and retries."""
        if self.defers_retries and pending.names_one_board and pending.send_count and not pending.has_ended:
            self._schedule_retry(pending, self._attempt_timeout_s, self._on_attempt_timeout)
            return
        operation = pending.operation
        if not pending.has_ended and operation.tried and not pending.slot.is_gossip:
            self._silent_boards.mark_awaiting_reply(
                operation.tried[-1], (operation.client, operation.request), self._now_s()
            )
        self._send_request(pending)

    @staticmethod
    def _can_retry(spec: ClientOperation) -> bool:
        return spec.again

    def _on_operation_timeout(self, pending: PendingOperation) -> None:
        if not pending.has_ended:
            outcome, status = (Outcome.INFO, "timeout") if pending.send_count else (Outcome.FAIL, "unsent")
            self._finish_operation(
                pending, outcome, ClientReply(pending.operation.client, pending.operation.request, status)
            )

    def _on_reply_message(self, topic: str, data: bytes) -> None:
        """Handles a reply. One that matches no pending operation is late or a duplicate, and ends none."""
        reply = self._decode_reply(data)
        if reply is None or topic.rpartition("/")[2] != str(reply.client):
            return
        pending = self._pending_operations.get(reply[:2])
        # A board that is cut off from the others still accepts gossip writes, and still says that it is busy.
        if reply.board is not None and reply.status not in ("busy", "refused", "stale"):
            self._silent_boards.record_reply(reply.board, reply[:2], pending is not None and not pending.slot.is_gossip)
        if pending is not None and pending.ignores_next_reply and self._connection is not None:
            pending.ignores_next_reply = False
            self._connection.publish(f"{self.topic_prefix}/cmd/{pending.operation.board}", pending.message, qos=0)
        elif pending is not None:
            self._handle_reply(pending, reply)

    # The wire format.

    def _encode_request(
        self, client: int, request: int, name: str, key: str, value: str | None, expected: str | None
    ) -> bytes:
        """Encodes a request for the boards."""
        fields = (request, self._operation_number(name), key, value, expected)
        return codec.encode_message(self._cluster, client, 0, next(self._sequence_numbers), schema.COMMAND, fields)

    def _decode_reply(self, data: bytes) -> ClientReply | None:
        """Decodes a board's reply. Returns None if the data is not a reply from this run."""
        try:
            cluster, source, _boot, _sequence, kind, fields = codec.decode_message(data)
        except MessageError:
            return None
        if kind != schema.REPLY or cluster != self._cluster:
            return None
        client, request, status, value, height = fields
        return ClientReply(
            client, request, STATUS_NAMES.get(status, str(status)), value, height, self._names_by_number.get(source)
        )

    # How an operation ends.

    def _handle_reply(self, pending: PendingOperation, reply: ClientReply) -> None:
        status = reply.status
        if status in ("ok", "mismatch"):
            self._update_last_value(pending, reply)
            self._finish_operation(pending, Outcome.OK if status == "ok" else Outcome.FAIL, reply)
        elif status in ("busy", "refused", "stale") and pending.slot.insists:
            self._schedule_retry(pending, FINAL_READ_RETRY_S, self._send_request)  # until it gets a result
        elif (
            status == "stale"  # only reads get this, and they change nothing
            or (status == "full" and reply.height)  # decided in the log, so it is the request's only outcome
            or (status in REJECTION_STATUSES and pending.send_count == 1 and not pending.operation.repeated)
        ):
            self._finish_operation(pending, Outcome.FAIL, reply)
        elif status not in ("busy", "refused"):
            self._finish_operation(pending, Outcome.INFO, reply)

    def _update_last_value(self, pending: PendingOperation, reply: ClientReply) -> None:
        operation = pending.operation
        if operation.operation in LOG_OPERATIONS:
            was_written = reply.status == "ok" and operation.operation != "get"
            pending.slot.last_values[operation.key] = operation.value if was_written else reply.value
        elif reply.value and self._operation_spec(operation.operation).amounts:
            pending.slot.last_values[operation.key] = reply.value.partition(" ")[0]

    def _finish_operation(self, pending: PendingOperation, outcome: Outcome, reply: ClientReply) -> None:
        slot, operation = pending.slot, pending.operation
        spec = self._operation_spec(operation.operation)
        del self._pending_operations[operation.client, operation.request]
        pending.has_ended, slot.is_busy = True, False
        operation.outcome = outcome
        operation.status = reply.status
        operation.result = reply.value
        operation.height = reply.height
        operation.answered = reply.board
        operation.finished_ns = None if outcome is Outcome.INFO else self._now_ns()
        operation.gave_up_ns = self._now_ns() if outcome is Outcome.INFO else None
        if outcome is Outcome.OK and spec.learns is not None:
            slot.last_values.update(spec.learns(operation))
        if self._on_complete is not None:
            self._on_complete(operation)
        if outcome is Outcome.INFO:
            self._assign_new_process(slot)
        elif reply.status == "expired":
            self._assign_new_client_id(slot)
        if pending.on_done is not None:
            pending.on_done()
        else:
            self._go_on_after(pending)

    def _go_on_after(self, pending: PendingOperation) -> None:
        """Gives the client of an operation that has ended its next one."""
        raise NotImplementedError
