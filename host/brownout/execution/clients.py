"""The clients of a run. They send a mix of operations, and gossip writes ("rumours"), to random boards and record them.

The semantics are Jepsen's: a process has one operation at a time and ends with its first `info`; its slot continues as
a new process with a new client id. Client ids increase and are never reused. The seed alone decides what a slot does
next (operation, key, order of boards); the timing depends on how the boards answer, and boards that have stopped
answering are asked last (silent_boards.py). While a slot is stuck, spare clients send the operations that were planned
for it (spare_clients.py). Must not judge anything.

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
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import NamedTuple

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError

from ..config.campaign.workload import PlannedOperation, WorkloadPlan
from ..consistency.protocols.steps import Step
from ..consistency.workloads import operation_definition, operation_id, planned_final_reads, supported_operations
from ..errors import RigError
from ..hardware.transport.mqtt import BrokerConnection, Connector
from ..history.types import CLOSING, WITNESS, Operation, Outcome
from ..protocols.operations import (
    GOSSIP_KEY_COUNT,
    LOG_OPERATIONS,
    ClientOperation,
    OperationContext,
    numbered_keys,
    random_gossip_key,
)
from ..protocols.programs.protocol import PROGRAM
from ..protocols.registry import DEFAULT_PROTOCOLS
from ..util.clock import Clock, Inbox, Task, WallClock
from . import edge_cases, kept_keys
from .closing_requests import iter_closing_requests
from .load_pattern import LoadPattern
from .silent_boards import SilentBoards
from .spare_clients import Patience

ATTEMPT_TIMEOUT_S = 1.5  # how long to wait for one board before asking another
FINAL_READ_TIMEOUT_S = 10.0
FINAL_READ_RETRY_S = 0.05
IDLE_POLL_INTERVAL_S = 0.5  # the polling interval when nothing is due
MIN_RECORDED_DELAY_S = 1e-4  # an operation that starts later than planned by less than this is on time
WITNESS_PROBABILITY = 0.5  # the share of gossip writes after which some board is asked for that key
MAX_WITNESS_DELAY_S = 0.4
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


class Workload:
    """Runs the clients of one run. Both callbacks are called in the workload's task.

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
        self.final_read_purpose = ""
        self.on_scripted_start: Callable[[PlannedOperation, PendingOperation], None] = lambda _entry, _pending: None
        self.times_own_script = True  # False: each scripted request waits for `queue_request`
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
        self._idle_gossip_slots: list[ClientSlot] = []
        self._idle_spare_slots: list[ClientSlot] = []
        self._spare_slot_count = 0
        self._overdue_slots: list[ClientSlot] = []  # their next operation is due, and waits for a free client
        self._patience = Patience(attempt_timeout_s)
        # finished requests that may be replayed
        self._replayable_operations: deque[PendingOperation] = deque(maxlen=edge_cases.MAX_REPLAYABLE_REQUESTS)
        self._slot_by_client = {number: self._create_slot(f"client {number}") for number in self._client_numbers()}
        self._slots = list(self._slot_by_client.values())
        self._rumour_random = random.Random(f"{seed} rumours")
        self._witness_random = random.Random(f"{seed} witnesses")
        self._idle_witness_slots: list[ClientSlot] = []
        self._load_pattern = LoadPattern(plan, seed)
        self._silent_boards = SilentBoards(attempt_timeout_s)
        self._operation_spec = cache(lambda name: operation_definition(plan.model, name, self._protocols))
        self._operation_number = cache(lambda name: operation_id(name, self._protocols))
        self._start_counts: Counter[str] = Counter()  # operation -> how many times it was started
        self._gossip_slot_count = 0
        self._is_draining = False
        self._started_s = 0.0
        self._closed = self._clock.signal()
        self._drained = self._clock.signal()
        self._connection: BrokerConnection | None = None
        self._task: Task | None = None

    # The interface for the session.

    def start(self, connect: Connector) -> None:
        """Connects to the broker and starts the load. Raises RigError if the broker is unreachable."""
        self._connection = connect(
            [(f"{self.topic_prefix}/re/+", 1)], lambda topic, data: self._inbox.put((topic, data))
        )
        self._started_s = now_s = self._now_s()
        if self.plan.operations:
            self._start_client_scripts(now_s)
        elif self.plan.operations_per_s > 0 and self.plan.mix:
            for slot in self._slots:
                slot.due_s = now_s
                self._schedule_next_operation(slot)
        if self.plan.rumours_per_s > 0 and not self.plan.operations:
            self._schedule_next_rumour(now_s)
        for script in kept_keys.plan_scripts(self.plan, self._protocols):
            self._schedule_at(now_s + kept_keys.FIRST_AT_S, partial(self._keep_keys, script, None, None))
        self._task = self._clock.start(self._run_event_loop, "workload")

    def stop(self) -> list[Operation]:
        """Stops starting operations, waits for those in progress to end, and returns all operations."""
        if self._task is not None and self._task.is_alive():
            self._inbox.put(self._start_draining)
            self._drained.wait(self.plan.operation_timeout_s + 2 * self._attempt_timeout_s)
        return list(self.operations)

    def go_on_after_script(self) -> None:
        """Makes new requests like the scripted ones, each as a new client, until `stop` is called."""
        requests = iter_closing_requests(self.plan, self._boards, self._seed)
        self.call_later(0.0, partial(self._start_closing_request, requests))

    def take_ended_operations(self) -> list[Operation]:
        """Removes the oldest of `operations`, up to the first that is in progress. The task only ever appends."""
        ended = list(itertools.takewhile(lambda entry: entry.finished_ns or entry.gave_up_ns, self.operations))
        del self.operations[: len(ended)]
        return ended

    def restrict_to_boards(self, boards: Sequence[str]) -> None:
        """From now on, clients ask only these boards."""
        self._boards = sorted(boards)

    def run_final_reads(
        self,
        boards: Sequence[str] | None = None,
        timeout_s: float = FINAL_READ_TIMEOUT_S,
        *,
        from_each_board: bool = False,
    ) -> list[Operation]:
        """After `stop`, reads each key through whichever of `boards` answers. The reads are added to `operations`.

        from_each_board: read through every one of the boards instead.
        """
        results = self._clock.inbox()
        target_boards = sorted(boards or self._boards)
        board_groups = [[board] for board in target_boards] if from_each_board else [target_boards]
        reads = [
            (name, key, value, group)
            for name, key in self.final_read_keys()
            for value in self._operation_spec(name).begins(self.operations)
            for group in board_groups
        ]
        self._inbox.put(lambda: self._start_final_reads(reads, timeout_s, results))
        return [results.get(timeout=timeout_s + 2 * self._attempt_timeout_s) for _read in reads]

    def close(self) -> None:
        """Ends the task and closes the connection. Operations still in progress are left as `info`."""
        self._closed.set()
        if self._task is not None and self._task.is_alive():
            self._inbox.put(lambda: None)
            self._task.join(5.0)
        if self._connection is not None:
            self._connection.close()

    def final_read_keys(self) -> list[tuple[str, str]]:
        """Returns (operation, key) for each final read, covering the keys that clients use."""
        plan = self.plan
        if not plan.operations and not plan.mix and PROGRAM in self._protocols:
            return []
        if not plan.operations:
            return planned_final_reads(plan.model, self._protocols, numbered_keys(plan.keys))
        names = supported_operations(plan.model, self._protocols) if plan.model else LOG_OPERATIONS
        keys = sorted({entry.key for entry in plan.operations if entry.operation in names})
        return [(name, key) for name in names if self._operation_spec(name).closing for key in keys]

    # The interface for the closing examination.

    def now_ns(self) -> int:
        return self._now_ns()

    def call_later(self, delay_s: float, action: Callable[[], None]) -> None:
        """Calls `action` in the workload's task. `new_examiner` and `ask_board` must be called there."""
        self._inbox.put(lambda: self._schedule_at(self._now_s() + delay_s, action))

    def may_leave_to_leader(self, operation: str) -> bool:
        """Whether it is enough that one board serves this kind of operation."""
        return True

    def new_examiner(self) -> ClientSlot:
        slot = self._create_slot("examination")
        slot.random.seed(f"{self._seed} examination {slot.client}")
        slot.purpose = CLOSING
        return slot

    def ask_board(self, slot: ClientSlot, step: Step, timeout_s: float, on_done: Callable[[Operation], None]) -> None:
        """Sends a request to that board alone. A refusal ends it. One that cannot be repeated is given up sooner."""
        spec, key, value, expected = self._operation_spec(step.operation), step.key, step.value, step.expected
        if step.is_generated:
            if spec.after not in ("", *slot.last_values):
                spec = self._operation_spec(spec.after)
            context = self._operation_context(slot, spec.name, self.plan.keys)
            key = key or spec.key(context)
            value, expected = (None if make is None else make(context, key) for make in (spec.value, spec.expected))
        if step.is_generated or not self._can_retry(spec):
            timeout_s = min(timeout_s, max(self.plan.operation_timeout_s, self._attempt_timeout_s))
        if step.is_from_new_client:
            self._assign_new_client_id(slot)
        if (old := step.follows_copy_of) is not None and self._connection is not None:
            copy = self._encode_request(old.client, old.request, old.operation, old.key, old.value, old.expected)
            self._connection.publish(f"{self.topic_prefix}/cmd/{step.board}", copy, qos=0)
        pending = self._start_operation(slot, (spec.name, key, value, expected), [step.board], timeout_s)
        pending.on_done = lambda: on_done(pending.operation)
        pending.ignores_next_reply = step.loses_first_answer

        def send_again() -> None:
            if not pending.has_ended and pending.send_count and self._connection is not None:
                self._connection.publish(f"{self.topic_prefix}/cmd/{step.board}", pending.message, qos=0)

        if step.is_doubled:
            self.call_later(0.0, send_again)

    def wait_for(self, inbox: Inbox) -> None:
        """Waits until the workload's task puts something there. Raises RigError if the task has ended."""
        while self._task is not None and self._task.is_alive():
            with suppress(queue.Empty):
                inbox.get(timeout=FINAL_READ_TIMEOUT_S)
                return
        raise RigError("the clients have stopped before the closing examination was over")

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

    # The task.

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

    # Choosing the next operation.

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

    def _schedule_next_operation(self, slot: ClientSlot, has_expired: bool = False) -> None:
        """Schedules the slot's next operation.

        With spare clients the schedule stands, and late operations are made up for, unless they are a whole timeout
        late. Without them it starts anew after each operation.

        has_expired: the slot's session has expired. During the trickle its new client then asks at once, because many
            expired sessions would otherwise look like a stall.
        """
        pause_s = slot.random.expovariate(
            self._load_pattern.request_rate(self.plan.operations_per_s, self._elapsed_s()) / max(1, self.plan.clients)
        )
        if has_expired and not self._load_pattern.is_full_load(self._elapsed_s()):
            pause_s = 0.0
        earliest_s = self._now_s() - (self.plan.operation_timeout_s if self.plan.spare_clients else 0.0)
        slot.due_s = self._load_pattern.align_to_beat(max(slot.due_s + pause_s, earliest_s))
        slot.due_s += self._load_pattern.quiet_delay_s(slot.due_s - self._started_s)
        self._schedule_at(slot.due_s, lambda: self._on_operation_due(slot))

    def _on_operation_due(self, slot: ClientSlot) -> None:
        if self.plan.spare_clients:
            self._overdue_slots.append(slot)
            self._try_overdue_operation(slot)
        elif not self._is_draining:
            self._start_next_operation(slot, None)

    def _try_overdue_operation(self, slot: ClientSlot) -> None:
        """Starts the slot's next operation if its last one has ended or is stuck, and a client is free."""
        if self._is_draining or slot not in self._overdue_slots:
            return
        if slot.latest is not None and not slot.latest.has_ended:
            stuck_from_s = self._patience.stuck_from_s(slot.latest.sent_s)
            if self._now_s() < stuck_from_s:
                self._schedule_at(stuck_from_s, lambda: self._try_overdue_operation(slot), slot.latest)
                return
            slot.latest.was_stuck = True
        client = self._take_spare_slot(slot) if slot.is_busy else slot
        if client is not None:
            self._overdue_slots.remove(slot)
            slot.latest = self._start_next_operation(client, slot.due_s)
            self._patience.record_request(self._now_s())
            self._schedule_next_operation(slot)

    def _take_spare_slot(self, slot: ClientSlot) -> ClientSlot | None:
        """A spare client that goes on with the slot's random stream; None if all are in use."""
        if not self._idle_spare_slots and self._spare_slot_count < self.plan.spare_clients:
            self._spare_slot_count += 1
            self._idle_spare_slots.append(self._create_slot("spare"))
        if not self._idle_spare_slots:
            return None
        spare = self._idle_spare_slots.pop()
        spare.random, spare.stands_in_for = slot.random, slot
        return spare

    def _release_client(self, pending: PendingOperation) -> None:
        """Lets overdue operations start, now that this one has ended."""
        operation = pending.operation
        if operation.outcome is Outcome.OK or operation.status == "mismatch":
            self._patience.record_answer(None if pending.was_stuck else self._now_s() - pending.sent_s)
        if pending.slot.stands_in_for is not None:
            self._idle_spare_slots.append(pending.slot)
        for slot in list(self._overdue_slots):
            if slot.latest is None or slot.latest.was_stuck or slot.latest.has_ended:
                self._try_overdue_operation(slot)

    def _start_next_operation(self, slot: ClientSlot, planned_s: float | None) -> PendingOperation:
        """Draws an operation and sends it. The order of the draws is part of what a seed means."""
        elapsed_s = self._elapsed_s()
        name = self._choose_operation(slot, elapsed_s)
        spec, edge_case = self._operation_spec(name), self._choose_edge_case(slot, elapsed_s)
        if edge_case == edge_cases.NEW_CLIENT:
            self._assign_new_client_id(slot)
        context = self._operation_context(slot, name, self._load_pattern.choose_key_count(slot.random, self.plan.keys))
        key = spec.key(context)
        value = self._choose_value(spec, context, key, edge_case, elapsed_s)
        expected = None if spec.expected is None else spec.expected(context, key)
        boards = self._choose_boards(slot, spec)
        if edge_case in (edge_cases.REPLAY, edge_cases.OVERSIZED):
            self._send_invalid_request(edge_case, slot, name, key, boards[0])
        can_ask_others = self._can_retry(spec) and spec.elsewhere
        fanout = edge_cases.FAN_OUT_BOARD_COUNT if edge_case == edge_cases.FAN_OUT and can_ask_others else 1
        boards, probed_board = self._silent_boards.choose_boards(boards, self._now_s(), can_ask_others)
        pending = self._start_operation(
            slot, (name, key, value, expected), boards, self.plan.operation_timeout_s, fanout, planned_s
        )
        if probed_board is not None and probed_board not in boards[:fanout]:
            self._probe_silent_board(pending, probed_board)
        return pending

    def _choose_operation(self, slot: ClientSlot, elapsed_s: float) -> str:
        """An operation of the mix, or the one that has to come before it if this client has not yet made that."""
        name = self._load_pattern.choose_operation(slot.random, elapsed_s)
        earlier_name = self._operation_spec(name).after
        return earlier_name if earlier_name and earlier_name not in slot.last_values else name

    def _choose_edge_case(self, slot: ClientSlot, elapsed_s: float) -> str:
        """Empty for an ordinary request."""
        if self.plan.odd and self._load_pattern.is_full_load(elapsed_s):
            return edge_cases.choose_edge_case(slot.random, self.plan.odd)
        return ""

    def _choose_value(
        self, spec: ClientOperation, context: OperationContext, key: str, edge_case: str, elapsed_s: float
    ) -> str | None:
        """The operation's usual value, or one at the edge of what is allowed, a null, or a long one."""
        value = None if spec.value is None else spec.value(context, key)
        if spec.form:
            return value
        if spec.value is not None and (edge_case == edge_cases.EDGE_VALUE or (edge_case and spec.edges)):
            return edge_cases.choose_edge_value(spec, context, key)
        if spec.edges:
            return value
        if not spec.takes and self._load_pattern.should_write_null(context.random, elapsed_s):
            return None
        return edge_cases.pad_value(value) if value and self.plan.long_values else value

    def _choose_boards(self, slot: ClientSlot, spec: ClientOperation) -> list[str]:
        """The boards in the order in which the client asks them."""
        boards = slot.random.sample(self._boards, len(self._boards))
        return [self._boards[slot.client % len(self._boards)]] if spec.stays else boards

    def _probe_silent_board(self, pending: PendingOperation, board: str) -> None:
        """Sends a copy of the request to a board that has stopped answering, to find out whether it is back."""
        operation = pending.operation
        self._silent_boards.mark_awaiting_reply(board, (operation.client, operation.request), self._now_s())
        self._resend_request(pending, board)

    def _operation_context(self, slot: ClientSlot, name: str, key_count: int) -> OperationContext:
        return OperationContext(
            slot.random, slot.client, slot.request_count + 1, key_count, slot.last_values, self._start_counts[name]
        )

    def _send_invalid_request(self, edge_case: str, slot: ClientSlot, name: str, key: str, board: str) -> None:
        """Sends a replayed or oversized request. It must change nothing, so it is not recorded as an operation."""
        if edge_case == edge_cases.REPLAY and self._replayable_operations:
            self._resend_request(slot.random.choice(self._replayable_operations), board)
        elif (
            edge_case == edge_cases.OVERSIZED
            and self._operation_spec(name).value is not None
            and self._connection is not None
        ):
            client, operation_number = next(self._client_ids), self._operation_number(name)
            message = edge_cases.build_oversized_request(
                self._cluster, client, next(self._sequence_numbers), operation_number, key
            )
            self._connection.publish(f"{self.topic_prefix}/cmd/{board}", message, qos=0)

    def _resend_request(self, pending: PendingOperation, board: str) -> None:
        """Sends the same request again, whatever its outcome was."""
        if self._connection is not None and self._connection.publish(
            f"{self.topic_prefix}/cmd/{board}", pending.message, qos=0
        ):
            pending.operation.repeated.append((self._now_ns(), board))

    def _client_numbers(self) -> list[int]:
        if self.plan.operations:
            return sorted({entry.client for entry in self.plan.operations})
        return list(range(self.plan.clients))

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

    def _schedule_next_rumour(self, after_s: float) -> None:
        due_s = after_s + self._rumour_random.expovariate(
            self._load_pattern.request_rate(self.plan.rumours_per_s, self._elapsed_s())
        )
        due_s += self._load_pattern.quiet_delay_s(due_s - self._started_s)
        self._schedule_at(due_s, lambda: self._start_rumour(due_s))

    def _start_rumour(self, due_s: float) -> None:
        if self._is_draining:
            return
        self._schedule_next_rumour(due_s)
        name = "delete" if self._rumour_random.random() < self.plan.deletes else "write"
        key_count = self._load_pattern.choose_key_count(self._rumour_random, GOSSIP_KEY_COUNT)
        key = f"g{self._rumour_random.randrange(key_count)}"
        board = self._rumour_random.choice(self._boards)
        if self._idle_gossip_slots:
            slot = self._idle_gossip_slots.pop(0)
        else:
            self._gossip_slot_count += 1
            slot = self._create_slot(f"rumours {self._gossip_slot_count}", is_gossip=True)
        value = f"r{slot.client}-{slot.request_count + 1}" if name == "write" else None
        if value is not None and self.plan.odd and self._rumour_random.random() < self.plan.odd:
            value = edge_cases.pad_value(value)
        self._start_operation(slot, (name, key, value, None), [board], self.plan.operation_timeout_s, planned_s=due_s)
        has_witnesses = not self.plan.is_brief and self._operation_spec("read").key is random_gossip_key
        if has_witnesses and self._witness_random.random() < WITNESS_PROBABILITY:
            read_s = self._now_s() + self._witness_random.uniform(0.0, MAX_WITNESS_DELAY_S)
            self._schedule_at(read_s, partial(self._read_as_witness, key, self._witness_random.choice(self._boards)))

    def _read_as_witness(self, key: str, board: str) -> None:
        """Reads a gossip key while its last write spreads."""
        if self._is_draining:
            return
        slot = self._idle_witness_slots.pop() if self._idle_witness_slots else self._create_slot("witness", True)
        slot.purpose = WITNESS
        pending = self._start_operation(slot, ("read", key, None, None), [board], self._attempt_timeout_s)
        pending.on_done = lambda: self._idle_witness_slots.append(slot)

    def _keep_keys(self, script: kept_keys.Script, slot: ClientSlot | None, last: Operation | None) -> None:
        """Makes the next request of a client that writes keys, leaves them alone, and reads them much later."""
        if self._is_draining:
            return
        slot = slot or self._create_slot("kept keys", is_gossip=True)
        name, key, value = next(script) if last is None else script.send(last)
        boards = slot.random.sample(self._boards, len(self._boards))
        pending = self._start_operation(slot, (name, key, value, None), boards, self.plan.operation_timeout_s)
        go_on = partial(self._keep_keys, script, slot, pending.operation)
        pending.on_done = lambda: self._schedule_at(self._now_s() + kept_keys.INTERVAL_S, go_on)

    def _start_final_reads(
        self, reads: Sequence[tuple[str, str, str | None, list[str]]], timeout_s: float, results: Inbox
    ) -> None:
        """reads: (operation, key, the first value if the model names one, the boards that may be asked)."""
        deadline_s = self._now_s() + timeout_s

        def continue_read(
            slot: ClientSlot,
            name: str,
            key: str,
            boards: list[str],
            last_read: Operation | None,
            first_value: str | None = None,
        ) -> None:
            """Reads a key, or continues after the last reply if one reply cannot hold everything."""
            get_next_value, remaining_s = self._operation_spec(name).further, deadline_s - self._now_s()
            value = first_value or (None if get_next_value is None else get_next_value(last_read))
            if last_read is not None and (value is None or remaining_s <= 0):
                results.put(last_read)
                return
            pending = self._start_operation(slot, (name, key, value, None), boards, remaining_s)
            pending.on_done = lambda: continue_read(slot, name, key, boards, pending.operation)

        for name, key, first_value, boards in reads:
            slot = self._create_slot(f"final {key}")
            slot.purpose, slot.insists = self.final_read_purpose, True
            continue_read(slot, name, key, slot.random.sample(boards, len(boards)), None, first_value)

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
        if self.plan.odd and outcome is not Outcome.FAIL and spec.again and spec.elsewhere:
            # not after a failure: a refused request could succeed when replayed
            self._replayable_operations.append(pending)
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
        elif slot.script is not None:
            self._schedule_scripted_operation(slot)
        elif slot.is_gossip:
            self._idle_gossip_slots.append(slot)
        elif self.plan.spare_clients:
            self._release_client(pending)
        elif not self._is_draining:
            self._schedule_next_operation(slot, reply.status == "expired")
