"""The clients that draw their operations from the campaign's mix.

The seed alone decides what a slot does next (operation, key, order of boards). The timing depends on how the boards
answer, and boards that have stopped answering are asked last (silent_boards.py). While a slot is stuck, spare clients
send the operations that were planned for it (spare_clients.py).
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from functools import partial

from ...history.types import Outcome
from ...protocols.operations import ClientOperation, OperationContext
from .. import edge_cases
from ..load_pattern import LoadPattern
from ..spare_clients import Patience
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource


@dataclass(eq=False)
class ClientSchedule:
    """The series of operations of one of the campaign's clients."""

    slot: ClientSlot
    due_s: float
    latest: PendingOperation | None = None  # the last operation of the series, whichever client sent it


class RandomClients(RequestSource):
    """The source of the random load."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self._plan = loop.plan
        self._load_pattern = LoadPattern(loop.plan, loop.pool.seed)
        self._idle_spare_slots: list[ClientSlot] = []
        self._spare_slot_count = 0
        self._overdue_schedules: list[ClientSchedule] = []  # their next operation is due, and waits for a free client
        self._patience = Patience(loop.attempt_timeout_s)
        self._replayable_operations: deque[PendingOperation] = deque(maxlen=edge_cases.MAX_REPLAYABLE_REQUESTS)
        # Operation -> the boards that have refused it since the last heal, and since it was last served.
        self._refusing_boards: dict[str, set[str]] = {}
        loop.end_listeners.append(self._note_refusal)
        if loop.plan.odd:
            loop.end_listeners.append(self._keep_for_replay)

    def start(self, now_s: float) -> None:
        if self._plan.operations or self._plan.operations_per_s <= 0 or not self._plan.mix:
            return
        for slot in self._loop.pool.campaign_slots.values():
            self._schedule_next_operation(ClientSchedule(slot, now_s))

    def start_beside_script(self, now_s: float) -> None:
        if self._plan.operations_per_s <= 0 or not self._plan.mix:
            return
        for number in range(self._plan.clients):
            self._schedule_next_operation(ClientSchedule(self._loop.pool.create_slot(f"load {number}"), now_s))

    # When the next operation begins.

    def _schedule_next_operation(self, schedule: ClientSchedule, has_expired: bool = False) -> None:
        """Sets the time of the next operation.

        With spare clients the schedule stands, and late operations are made up for, unless they are a whole timeout
        late. Without them it starts anew after each operation.

        has_expired: the slot's session has expired. During the trickle its new client then asks at once, because many
            expired sessions would otherwise look like a stall.
        """
        loop, plan, pattern = self._loop, self._plan, self._load_pattern
        rate_per_s = pattern.request_rate(plan.operations_per_s, loop.elapsed_s()) / max(1, plan.clients)
        pause_s = schedule.slot.random.expovariate(rate_per_s)
        if has_expired and not pattern.is_full_load(loop.elapsed_s()):
            pause_s = 0.0
        earliest_s = loop.task.now_s() - (plan.operation_timeout_s if plan.spare_clients else 0.0)
        schedule.due_s = pattern.align_to_beat(max(schedule.due_s + pause_s, earliest_s))
        schedule.due_s += pattern.quiet_delay_s(schedule.due_s - loop.zero_s)
        loop.task.call_at(schedule.due_s - loop.lead_s, partial(self._on_operation_due, schedule))

    def _on_operation_due(self, schedule: ClientSchedule) -> None:
        if self._loop.should_pause() and not self._loop.is_draining:
            self._schedule_next_operation(schedule)
        elif self._plan.spare_clients:
            self._overdue_schedules.append(schedule)
            self._try_overdue_operation(schedule)
        elif not self._loop.is_draining:
            pending = self._start_next_operation(schedule.slot, schedule.due_s)
            pending.on_done = partial(self._go_on_after, schedule, pending)

    def _go_on_after(self, schedule: ClientSchedule, pending: PendingOperation) -> None:
        if not self._loop.is_draining:
            self._schedule_next_operation(schedule, pending.operation.status == "expired")

    def _try_overdue_operation(self, schedule: ClientSchedule) -> None:
        """Starts the next operation if the last one has ended or is stuck, and a client is free."""
        task, latest = self._loop.task, schedule.latest
        if self._loop.is_draining or schedule not in self._overdue_schedules:
            return
        if self._loop.is_silent or self._loop.is_between_loads:
            self._overdue_schedules.remove(schedule)
            self._schedule_next_operation(schedule)
            return
        if latest is not None and not latest.has_ended:
            if latest.is_held:
                return  # It is tried again when that is released.
            stuck_from_s = self._patience.stuck_from_s(latest.sent_s)
            if task.now_s() < stuck_from_s:
                task.call_at(stuck_from_s, partial(self._try_overdue_operation, schedule), latest)
                return
            latest.was_stuck = True
        slot = self._take_spare_slot(schedule) if schedule.slot.is_busy else schedule.slot
        if slot is None:
            return
        self._overdue_schedules.remove(schedule)
        pending = schedule.latest = self._start_next_operation(slot, schedule.due_s)
        pending.on_done = partial(self._release_client, pending, is_spare=slot is not schedule.slot)
        self._loop.once_released(pending, partial(self._on_released, schedule, pending))
        self._schedule_next_operation(schedule)

    def _on_released(self, schedule: ClientSchedule, pending: PendingOperation) -> None:
        self._patience.record_request(self._loop.task.now_s())
        # What the disk has cost is not made up for. Later operations would be overdue, and count that as latency.
        schedule.due_s += pending.disk_wait_s
        self._try_overdue_operation(schedule)

    def _take_spare_slot(self, schedule: ClientSchedule) -> ClientSlot | None:
        """A spare client that goes on with the schedule's random stream; None if all are in use."""
        if not self._idle_spare_slots and self._spare_slot_count < self._plan.spare_clients:
            self._spare_slot_count += 1
            self._idle_spare_slots.append(self._loop.pool.create_slot("spare"))
        if not self._idle_spare_slots:
            return None
        spare = self._idle_spare_slots.pop()
        spare.random = schedule.slot.random
        return spare

    def _release_client(self, pending: PendingOperation, *, is_spare: bool) -> None:
        """Lets overdue operations start, now that this one has ended."""
        operation = pending.operation
        if operation.outcome is Outcome.OK or operation.status == "mismatch":
            self._patience.record_answer(None if pending.was_stuck else self._loop.task.now_s() - pending.sent_s)
        if is_spare:
            self._idle_spare_slots.append(pending.slot)
        for schedule in list(self._overdue_schedules):
            if schedule.latest is None or schedule.latest.was_stuck or schedule.latest.has_ended:
                self._try_overdue_operation(schedule)

    # What it is.

    def _start_next_operation(self, slot: ClientSlot, due_s: float) -> PendingOperation:
        """Draws an operation and sends it. The order of the draws is part of what a seed means."""
        elapsed_s = self._loop.elapsed_s()
        name = self._choose_operation(slot, elapsed_s)
        spec, edge_case = self._loop.operation_spec(name), self._choose_edge_case(slot, elapsed_s)
        if edge_case == edge_cases.NEW_CLIENT:
            self._loop.pool.assign_new_client_id(slot)
        key_count = self._load_pattern.choose_key_count(slot.random, self._plan.keys)
        context = self._loop.pool.describe_next_operation(slot, name, key_count)
        key = spec.key(context)
        value = self._choose_value(spec, context, key, edge_case, elapsed_s)
        expected = None if spec.expected is None else spec.expected(context, key)
        boards = self._choose_boards(slot, spec)
        if edge_case in (edge_cases.REPLAY, edge_cases.OVERSIZED):
            self._send_invalid_request(edge_case, slot, name, key, boards[0])
        can_ask_others = self._loop.wire.can_retry(spec) and spec.elsewhere
        fanout = edge_cases.FAN_OUT_BOARD_COUNT if edge_case == edge_cases.FAN_OUT and can_ask_others else 1
        boards, probed_board = self._loop.silent_boards.choose_boards(boards, self._loop.task.now_s(), can_ask_others)
        if can_ask_others and (ignoring_board := self._loop.ignored_requests.choose_board(name, elapsed_s)):
            boards, probed_board = sorted(boards, key=lambda board: board != ignoring_board), None
        boards = sorted(boards, key=self._refusing_boards.get(name, set()).__contains__)
        if (preferred_board := self._loop.preferred_board) in boards:
            boards, probed_board = sorted(boards, key=lambda board: board != preferred_board), None
        pending = self._loop.start_operation(
            slot,
            (name, key, value, expected),
            boards,
            self._plan.operation_timeout_s,
            fanout,
            planned_s=due_s if self._plan.spare_clients else None,
            not_before_s=due_s,
        )
        if probed_board is not None and probed_board not in boards[:fanout]:
            self._probe_silent_board(pending, probed_board)
        return pending

    def _choose_operation(self, slot: ClientSlot, elapsed_s: float) -> str:
        """An operation of the mix, or the one that has to come before it if this client has not yet made that."""
        name = self._load_pattern.choose_operation(slot.random, elapsed_s)
        earlier_name = self._loop.operation_spec(name).after
        return earlier_name if earlier_name and earlier_name not in slot.last_values else name

    def _choose_edge_case(self, slot: ClientSlot, elapsed_s: float) -> str:
        """Empty for an ordinary request."""
        if self._plan.odd and self._load_pattern.is_full_load(elapsed_s):
            return edge_cases.choose_edge_case(slot.random, self._plan.odd)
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
        return edge_cases.pad_value(value) if value and self._plan.long_values else value

    def _choose_boards(self, slot: ClientSlot, spec: ClientOperation) -> list[str]:
        """The boards in the order in which the client asks them."""
        boards = slot.random.sample(self._loop.boards, len(self._loop.boards))
        return [self._loop.boards[slot.client % len(self._loop.boards)]] if spec.stays else boards

    def _note_refusal(self, pending: PendingOperation) -> None:
        """After the last heal a deadline runs, and only one board may serve. So those that refuse are asked last."""
        operation = pending.operation
        if not self._loop.is_healed or operation.answered is None:
            return
        refusing_boards = self._refusing_boards.setdefault(operation.operation, set())
        refusing_boards.add(operation.answered)
        if operation.status != "refused" or refusing_boards.issuperset(self._loop.boards):
            refusing_boards.clear()

    def _probe_silent_board(self, pending: PendingOperation, board: str) -> None:
        """Sends a copy of the request to a board that has stopped answering, to find out whether it is back."""
        operation = pending.operation
        self._loop.silent_boards.mark_awaiting_reply(
            board, (operation.client, operation.request), self._loop.task.now_s()
        )
        self._loop.repeat_request(pending, board)

    def _send_invalid_request(self, edge_case: str, slot: ClientSlot, name: str, key: str, board: str) -> None:
        """Sends a replayed or oversized request. It must change nothing, so it is not recorded as an operation."""
        loop = self._loop
        if not loop.wire.takes_invalid_requests:
            return
        if edge_case == edge_cases.REPLAY and self._replayable_operations:
            loop.repeat_request(slot.random.choice(self._replayable_operations), board)
        elif edge_case == edge_cases.OVERSIZED and loop.operation_spec(name).value is not None:
            loop.publish(board, loop.wire.encode_oversized_request(loop.pool.take_client_id(), name, key))

    def _keep_for_replay(self, pending: PendingOperation) -> None:
        """A request that has failed is not kept, since it could succeed when it is replayed."""
        spec = self._loop.operation_spec(pending.operation.operation)
        if pending.operation.outcome is not Outcome.FAIL and spec.again and spec.elsewhere:
            self._replayable_operations.append(pending)
