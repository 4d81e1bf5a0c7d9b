"""Sends one request of a client, repeats it where that is safe, and records how it ends.

Commands are sent at QoS 0. If a broker duplicated one, a board could execute a request that it had just refused, and
the recorded `fail` would be wrong. Retrying through another board covers losses; boards apply each request only once.

Must not choose requests: that is the job of the sources (source.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial

from ...config.campaign.workload import WorkloadPlan
from ...consistency.workloads import operation_definition
from ...consistency.workloads.groups import group_operations, list_own_operations
from ...hardware.transport.mqtt import BrokerConnection, Connector
from ...history.types import Operation, Outcome
from ...util.clock import Clock
from ..request_gate import RequestGate
from ..silent_boards import SilentBoards
from .ignored_requests import IgnoredRequests
from .outcomes import decide_outcome, learn_values, note_refusal
from .slots import ClientPool, ClientSlot
from .task import ClientTask
from .wire import ClientReply, RequestFields, WireFormat

ATTEMPT_TIMEOUT_S = 1.5  # how long to wait for one board before asking another
FINAL_READ_TIMEOUT_S = 10.0
FINAL_READ_RETRY_S = 0.05
MIN_RECORDED_DELAY_S = 1e-4  # an operation that starts later than planned by less than this is on time
OperationListener = Callable[[Operation], object]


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
    has_missed_retry: bool = False  # because of a quiet heal
    is_held: bool = False  # it is recorded, and waits for the disk or for its time, which is `sent_s`
    disk_wait_s: float = 0.0  # by how much the disk has made it late
    when_released: list[Callable[[], None]] = field(default_factory=list)


class RequestLoop:
    """The carrier of all requests of a run. Its methods and listeners run in `task`, unless they say otherwise.

    boards: the boards that clients may ask.
    now_ns: returns the time since the run began, which operations are stamped with.
    """

    def __init__(
        self,
        plan: WorkloadPlan,
        protocols: Sequence[str],
        boards: Sequence[str],
        *,
        topic_prefix: str,
        wire: WireFormat,
        pool: ClientPool,
        clock: Clock,
        now_ns: Callable[[], int],
        attempt_timeout_s: float,
        gate: RequestGate | None,
    ) -> None:
        self.plan = plan
        self.protocols = tuple(protocols)
        self.boards = sorted(boards)
        self.topic_prefix = topic_prefix
        self.wire = wire
        self.pool = pool
        self.clock = clock
        self.now_ns = now_ns
        self.attempt_timeout_s = attempt_timeout_s
        self.task = ClientTask(clock, self._signal_if_drained)
        self.silent_boards = SilentBoards(attempt_timeout_s)
        self.ignored_requests = IgnoredRequests(self.protocols)
        self.operation_spec = cache(lambda name: operation_definition(plan.model, name, self.protocols))
        self.groups = group_operations(list_own_operations(plan.model, self.protocols, plan.mix))
        self.connection: BrokerConnection | None = None
        self.operations: list[Operation] = []  # in order of invocation; owned by the task until `drain` returns
        self.on_invoke: OperationListener | None = None  # is called before an operation is sent
        self.on_complete: OperationListener | None = None
        self.start_listeners: list[Callable[[PendingOperation], None]] = []  # for sources that watch all operations
        self.end_listeners: list[Callable[[PendingOperation], None]] = []
        self.defers_retries = False  # while it is true, a scripted request that names one board is not sent again
        self.is_draining = False  # the load is over, and sources start no more operations
        self.is_rig_away: Callable[[], bool] = lambda: False
        self.is_silent = False  # a quiet heal is under way
        self.is_between_loads = False  # a script has turned the random load off
        self.is_healed = False  # no further fault will come
        self.preferred_board: str | None = None
        self.zero_s = 0.0  # the campaign's time zero, by the task's clock
        self._pending_operations: dict[tuple[int, int], PendingOperation] = {}
        self._drained = clock.signal()
        self._gate = gate
        self._held_operations: deque[tuple[int, PendingOperation]] = deque()  # each with its ticket for the gate
        if gate is not None:
            gate.on_change = partial(self.task.call_soon, self._release_held_operations)

    # The life of the loop. These are called from outside its task.

    def connect(self, connect: Connector) -> None:
        """Raises RigError if the broker is unreachable."""
        self.connection = connect(
            [(f"{self.topic_prefix}/re/+", 1)],
            lambda topic, data: self.task.call_soon(partial(self.take_reply, topic, data)),
        )

    def drain(self) -> None:
        """Ends the load, and waits for the operations in progress."""
        if self.task.is_alive:
            self.task.call_soon(self._start_draining)
            self._drained.wait(self.plan.operation_timeout_s + 2 * self.attempt_timeout_s + self.lead_s)

    def close(self) -> None:
        self.task.close()
        if self.connection is not None:
            self.connection.close()

    def _start_draining(self) -> None:
        self.is_draining = True

    def _signal_if_drained(self) -> None:
        if self.is_draining and not self._pending_operations:
            self._drained.set()

    # Pauses.

    def should_pause(self) -> bool:
        """While it is true, the random load skips its turns."""
        return self.is_silent or self.is_between_loads or self.is_rig_away()

    def begin_silence(self) -> None:
        """From now on no request is sent again, and sources start none that makes boards talk."""
        self.is_silent = True

    def end_silence(self) -> None:
        """Readers of the record count on tries at even intervals, so a request that has missed one is given up."""
        self.is_silent = False
        for pending in list(self._pending_operations.values()):
            if pending.has_missed_retry:
                self.give_up(pending)

    # Sending.

    def generate_request(
        self, slot: ClientSlot, name: str, key_count: int | None = None, key: str | None = None
    ) -> RequestFields:
        """An ordinary request of that kind, as this client's next. key_count: instead of the workload's `keys`."""
        spec = self.operation_spec(name)
        context = self.pool.describe_next_operation(slot, name, key_count or self.plan.keys)
        key = key or spec.key(context)
        value = None if spec.value is None else spec.value(context, key)
        expected = None if spec.expected is None else spec.expected(context, key)
        return name, key, value, expected

    @property
    def pending_count(self) -> int:
        """How many operations are in progress. It may be read from any task."""
        return len(self._pending_operations)

    def elapsed_s(self) -> float:
        return self.task.now_s() - self.zero_s

    @property
    def lead_s(self) -> float:
        """How long before its time a source should start an operation, so that the disk does not make it late."""
        return 0.0 if self._gate is None else self._gate.lead_s

    def start_operation(
        self,
        slot: ClientSlot,
        request_fields: RequestFields,
        boards: list[str],
        timeout_s: float,
        fanout: int = 1,
        *,
        planned_s: float | None = None,
        not_before_s: float = 0.0,
    ) -> PendingOperation:
        """Records a request, and sends it as soon as that is safe. The caller then sets `on_done` of the result.

        planned_s: when it was due. If that is past, the delay counts as part of its latency.
        not_before_s: when it is due, if it is started `lead_s` ahead.
        """
        request_fields, boards = self.wire.address(request_fields, boards)
        slot.is_busy = True
        slot.request_count += 1
        self.pool.start_counts[request_fields[0]] += 1
        message = self.wire.encode_request(slot.client, slot.request_count, request_fields)
        operation = Operation(slot.process, slot.client, slot.request_count, *request_fields, boards[0], self.now_ns())
        operation.purpose, operation.is_probe = slot.purpose, slot.is_probe
        now_s = self.task.now_s()
        if planned_s is not None and now_s - planned_s >= MIN_RECORDED_DELAY_S:
            operation.planned_ns = operation.invoked_ns - round((now_s - planned_s) * 1e9)
        self.operations.append(operation)
        if self.on_invoke is not None:
            self.on_invoke(operation)
        due_s = max(now_s, not_before_s)
        pending = PendingOperation(slot, operation, message, due_s + timeout_s, boards, fanout=fanout, sent_s=due_s)
        self._pending_operations[slot.client, slot.request_count] = pending
        ticket = 0 if self._gate is None else self._gate.take_ticket()
        if due_s == now_s and not self._held_operations and (self._gate is None or self._gate.is_safe(ticket)):
            self._send_first_try(pending)
        else:
            pending.is_held = True
            self._held_operations.append((ticket, pending))
            self.task.call_at(due_s, self._release_held_operations)
        return pending

    def once_released(self, pending: PendingOperation, action: Callable[[], None]) -> None:
        """Calls `action` at once, or when the request is no longer held."""
        if pending.is_held:
            pending.when_released.append(action)
        else:
            action()

    def _release_held_operations(self) -> None:
        """Requests leave in the order of their lines, since readers of the record count on that."""
        while self._held_operations:
            ticket, pending = self._held_operations[0]
            if pending.sent_s > self.task.now_s() or (self._gate is not None and not self._gate.is_safe(ticket)):
                return
            self._held_operations.popleft()
            self._restart_clock(pending)
            pending.is_held = False
            self._send_first_try(pending)
            for action in pending.when_released:
                action()

    def _restart_clock(self, pending: PendingOperation) -> None:
        """The time for which a request was held is not the boards', so its latency and its timeout begin only now."""
        operation, now_ns = pending.operation, self.now_ns()
        pending.disk_wait_s = self.task.now_s() - pending.sent_s
        pending.sent_s += pending.disk_wait_s
        pending.deadline_s += pending.disk_wait_s
        if operation.planned_ns is not None:
            operation.planned_ns += now_ns - operation.invoked_ns
        operation.invoked_ns = now_ns
        if self._gate is not None:
            self._gate.note_wait(now_ns - round(pending.disk_wait_s * 1e9), now_ns)

    def _send_first_try(self, pending: PendingOperation) -> None:
        self.task.call_at(pending.deadline_s, partial(self.give_up, pending), pending)
        for listener in self.start_listeners:
            listener(pending)
        self._send_request(pending)

    def publish(self, board: str, message: bytes) -> bool:
        """Sends a recorded request, or a message that changes nothing. Once the record has a hole, it sends nothing."""
        if self.connection is None or (self._gate is not None and self._gate.has_failed):
            return False
        return self.connection.publish(f"{self.topic_prefix}/cmd/{board}", message, qos=0)

    def repeat_request(self, pending: PendingOperation, board: str) -> None:
        """Sends the same request again, whatever its outcome was."""
        if pending.is_held:
            self.once_released(pending, partial(self.repeat_request, pending, board))
        elif self.publish(board, pending.message):
            pending.operation.repeated.append((self.now_ns(), board))

    def _send_request(self, pending: PendingOperation) -> None:
        """Sends a request to a board. If it is safe to repeat, retries on that board or another after a timeout."""
        if pending.has_ended:
            return
        spec = self.operation_spec(pending.operation.operation)
        if pending.send_count and not self.wire.can_retry(spec):
            return
        if pending.send_count and self.is_silent:
            pending.has_missed_retry = True
            return
        for copy_index in range(min(pending.fanout, len(pending.boards))):
            board = pending.boards[pending.send_count % len(pending.boards) if spec.elsewhere else 0]
            if self.publish(board, pending.message):
                pending.send_count += 1
                pending.operation.board = board
                if copy_index:
                    pending.operation.repeated.append((self.now_ns(), board))
                else:
                    pending.operation.tried.append(board)
        self._schedule_retry(pending, self.attempt_timeout_s, self._on_attempt_timeout)

    def _schedule_retry(
        self, pending: PendingOperation, delay_s: float, retry: Callable[[PendingOperation], None]
    ) -> None:
        """Replaces the retry that was scheduled before. Otherwise each refusal would start one more series of them."""
        number = pending.retry_number = pending.retry_number + 1
        self.task.call_at(
            self.task.now_s() + delay_s, lambda: retry(pending) if pending.retry_number == number else None, pending
        )

    def _on_attempt_timeout(self, pending: PendingOperation) -> None:
        """Records that the board did not answer in time, and retries."""
        if pending.slot.asks_once:
            return
        if self.defers_retries and pending.names_one_board and pending.send_count and not pending.has_ended:
            self._schedule_retry(pending, self.attempt_timeout_s, self._on_attempt_timeout)
            return
        operation = pending.operation
        if not pending.has_ended and operation.tried and not pending.slot.is_gossip and not self._is_back(pending):
            self.silent_boards.mark_awaiting_reply(
                operation.tried[-1], (operation.client, operation.request), self.task.now_s()
            )
        self._send_request(pending)

    def _is_back(self, pending: PendingOperation) -> bool:
        """Whether the only board that may get this request has served another since, and so has merely lost this one.

        No copy can probe such a board. Clients would avoid it for long, even if all others were dead.
        """
        spec, board = self.operation_spec(pending.operation.operation), pending.operation.tried[-1]
        return not self.wire.can_retry(spec) and self.silent_boards.has_served_since(board, pending.sent_s)

    # How an operation ends.

    def give_up(self, pending: PendingOperation) -> None:
        """Ends an operation without a reply, unless it has ended."""
        if not pending.has_ended:
            outcome, status = (Outcome.INFO, "timeout") if pending.send_count else (Outcome.FAIL, "unsent")
            self._finish_operation(
                pending, outcome, ClientReply(pending.operation.client, pending.operation.request, status)
            )

    def take_reply(self, topic: str, data: bytes) -> None:
        """Handles a reply. One that matches no pending operation is late or a duplicate, and ends none."""
        reply = self.wire.decode_reply(data)
        if reply is None or topic.rpartition("/")[2] != str(reply.client):
            return
        pending = self._pending_operations.get(reply[:2])
        # A board that is cut off from the others still accepts gossip writes, and still says that it is busy.
        if reply.board is not None and reply.status not in ("busy", "refused", "stale"):
            is_awaited = pending is not None and not pending.slot.is_gossip
            self.silent_boards.record_reply(reply.board, reply[:2], is_awaited)
            if is_awaited:
                self.silent_boards.note_service(reply.board, self.task.now_s())
        if pending is not None and pending.ignores_next_reply:
            pending.ignores_next_reply = False
            self.publish(pending.operation.board, pending.message)
        elif pending is not None:
            self._handle_reply(pending, reply)

    def _handle_reply(self, pending: PendingOperation, reply: ClientReply) -> None:
        status = reply.status
        if status in self.wire.passing_statuses and pending.slot.insists:
            self._schedule_retry(pending, FINAL_READ_RETRY_S, self._send_request)  # until it gets a result
        elif (outcome := decide_outcome(pending.operation, status, reply.height, pending.send_count)) is not None:
            self._finish_operation(pending, outcome, reply)
        else:
            note_refusal(pending.operation, reply.board)

    def _finish_operation(self, pending: PendingOperation, outcome: Outcome, reply: ClientReply) -> None:
        slot, operation = pending.slot, pending.operation
        spec = self.operation_spec(operation.operation)
        del self._pending_operations[operation.client, operation.request]
        pending.has_ended, slot.is_busy = True, False
        operation.outcome = outcome
        operation.status = reply.status
        operation.result = reply.value
        operation.height = reply.height
        operation.answered = reply.board
        operation.finished_ns = None if outcome is Outcome.INFO else self.now_ns()
        operation.gave_up_ns = self.now_ns() if outcome is Outcome.INFO else None
        if reply.status != "mismatch" or self.wire.mismatch_shows_value:
            slot.last_values.update(learn_values(operation, spec))
        if self.on_complete is not None:
            self.on_complete(operation)
        self.ignored_requests.note_end(operation)
        for listener in self.end_listeners:
            listener(pending)
        if outcome is Outcome.INFO:
            self.pool.assign_new_process(slot)
        elif reply.status == "expired":
            self.pool.assign_new_client_id(slot)
        if pending.on_done is not None:
            pending.on_done()
