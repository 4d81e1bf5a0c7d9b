"""The requests after the load: the final reads, and those of the closing examination."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...consistency.protocols.steps import Step
from ...consistency.workloads import planned_final_reads, supported_operations
from ...history.types import CLOSING, Operation
from ...protocols.operations import (
    LOG_OPERATIONS,
    numbered_keys,
)
from ...protocols.programs.protocol import PROGRAM
from ...util.clock import Inbox
from .requests import FINAL_READ_TIMEOUT_S, ClientSlot, RequestLoop


class ClosingClients(RequestLoop):
    """The part of a Workload that asks the boards what they hold."""

    final_read_purpose = ""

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

    # The interface for the closing examination.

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
