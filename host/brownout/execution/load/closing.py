"""The requests after the load: the final reads, and those of the closing examination."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...consistency.protocols.steps import Step
from ...consistency.workloads import planned_final_reads, supported_operations
from ...history.types import CLOSING, Operation
from ...protocols.operations import LOG_OPERATIONS, numbered_keys
from ...protocols.programs.protocol import PROGRAM
from ...util.clock import Inbox
from .requests import RequestLoop
from .slots import ClientSlot


class ClosingClients:
    """The clients that ask the boards what they hold, once the load has stopped."""

    def __init__(self, loop: RequestLoop) -> None:
        self._loop = loop

    def read_keys(
        self, keys: Sequence[tuple[str, str]], board_groups: Sequence[list[str]], timeout_s: float, purpose: str
    ) -> list[Operation]:
        """Reads each (operation, key) through each group of boards, and waits for the results."""
        results = self._loop.clock.inbox()
        reads = [
            (name, key, value, group)
            for name, key in keys
            for value in self._loop.operation_spec(name).begins(self._loop.operations)
            for group in board_groups
        ]
        self._loop.task.call_soon(lambda: self._start_final_reads(reads, timeout_s, purpose, results))
        return [results.get(timeout=timeout_s + 2 * self._loop.attempt_timeout_s) for _read in reads]

    def list_final_reads(self) -> list[tuple[str, str]]:
        """Returns (operation, key) for each final read, covering the keys of the campaign's clients."""
        plan = self._loop.plan
        if not plan.operations and not plan.mix and PROGRAM in self._loop.protocols:
            return []
        if not plan.operations:
            return planned_final_reads(plan.model, self._loop.protocols, numbered_keys(plan.keys))
        names = supported_operations(plan.model, self._loop.protocols) if plan.model else LOG_OPERATIONS
        keys = sorted({entry.key for entry in plan.operations if entry.operation in names})
        reads = [(name, key) for name in names if self._loop.operation_spec(name).closing for key in keys]
        if plan.loads and plan.mix:
            reads += planned_final_reads(plan.model, self._loop.protocols, numbered_keys(plan.keys))
        return list(dict.fromkeys(reads))

    def _start_final_reads(
        self, reads: Sequence[tuple[str, str, str | None, list[str]]], timeout_s: float, purpose: str, results: Inbox
    ) -> None:
        """reads: (operation, key, the first value if the model names one, the boards that may be asked)."""
        deadline_s = self._loop.task.now_s() + timeout_s

        def continue_read(
            slot: ClientSlot,
            name: str,
            key: str,
            boards: list[str],
            last_read: Operation | None,
            first_value: str | None = None,
        ) -> None:
            """Reads a key, or continues after the last reply if one reply cannot hold everything."""
            get_next_value, remaining_s = self._loop.operation_spec(name).further, deadline_s - self._loop.task.now_s()
            value = first_value or (None if get_next_value is None else get_next_value(last_read))
            if last_read is not None and (value is None or remaining_s <= 0):
                results.put(last_read)
                return
            pending = self._loop.start_operation(slot, (name, key, value, None), boards, remaining_s)
            pending.on_done = lambda: continue_read(slot, name, key, boards, pending.operation)

        for name, key, first_value, boards in reads:
            slot = self._loop.pool.create_slot(f"final {key}")
            slot.purpose, slot.insists = purpose, True
            continue_read(slot, name, key, slot.random.sample(boards, len(boards)), None, first_value)

    # The interface for the closing examination.

    def new_examiner(self) -> ClientSlot:
        slot = self._loop.pool.create_slot("examination")
        slot.random.seed(f"{self._loop.pool.seed} examination {slot.client}")
        slot.purpose = CLOSING
        return slot

    def ask_board(self, slot: ClientSlot, step: Step, timeout_s: float, on_done: Callable[[Operation], None]) -> None:
        """Sends a request to that board alone. A refusal ends it. One that cannot be repeated is given up sooner."""
        spec, key, value, expected = self._loop.operation_spec(step.operation), step.key, step.value, step.expected
        if step.is_generated:
            if spec.after not in ("", *slot.last_values):
                spec = self._loop.operation_spec(spec.after)
            context = self._loop.pool.describe_next_operation(slot, spec.name, self._loop.plan.keys)
            key = key or spec.key(context)
            value, expected = (None if make is None else make(context, key) for make in (spec.value, spec.expected))
        if step.is_generated or not self._loop.wire.can_retry(spec):
            timeout_s = min(timeout_s, max(self._loop.plan.operation_timeout_s, self._loop.attempt_timeout_s))
        if step.is_from_new_client:
            self._loop.pool.assign_new_client_id(slot)
        if (old := step.follows_copy_of) is not None:
            old_fields = old.operation, old.key, old.value, old.expected
            self._loop.publish(step.board, self._loop.wire.encode_request(old.client, old.request, old_fields))
        pending = self._loop.start_operation(slot, (spec.name, key, value, expected), [step.board], timeout_s)
        pending.on_done = lambda: on_done(pending.operation)
        pending.ignores_next_reply = step.loses_first_answer

        def send_again() -> None:
            if not pending.has_ended and pending.send_count:
                self._loop.publish(step.board, pending.message)

        if step.is_doubled:
            self._loop.once_released(pending, lambda: self._loop.task.call_later(0.0, send_again))
