"""The clients that draw their operations from the campaign's mix.

The seed alone decides what a slot does next (operation, key, order of boards). The timing depends on how the boards
answer, and boards that have stopped answering are asked last (silent_boards.py). While a slot is stuck, spare clients
send the operations that were planned for it (spare_clients.py).
"""

from __future__ import annotations

from collections import deque

from ...history.types import Outcome
from ...protocols.operations import (
    ClientOperation,
    OperationContext,
)
from .. import edge_cases
from ..spare_clients import Patience
from .requests import ClientReply, ClientSlot, PendingOperation, RequestLoop


class RandomClients(RequestLoop):
    """The part of a Workload that makes the random load."""

    def _set_up_part(self) -> None:
        super()._set_up_part()
        self._idle_spare_slots: list[ClientSlot] = []
        self._spare_slot_count = 0
        self._overdue_slots: list[ClientSlot] = []  # their next operation is due, and waits for a free client
        self._patience = Patience(self._attempt_timeout_s)
        # finished requests that may be replayed
        self._replayable_operations: deque[PendingOperation] = deque(maxlen=edge_cases.MAX_REPLAYABLE_REQUESTS)

    def _start_random_clients(self, now_s: float) -> None:
        for slot in self._slots:
            slot.due_s = now_s
            self._schedule_next_operation(slot)

    # When the next operation begins.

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

    # What it is.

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

    def _finish_operation(self, pending: PendingOperation, outcome: Outcome, reply: ClientReply) -> None:
        spec = self._operation_spec(pending.operation.operation)
        if self.plan.odd and outcome is not Outcome.FAIL and spec.again and spec.elsewhere:
            # not after a failure: a refused request could succeed when replayed
            self._replayable_operations.append(pending)
        super()._finish_operation(pending, outcome, reply)
