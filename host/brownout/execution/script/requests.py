"""Hands a script's requests to the clients when their moments come, and knows how far each has got."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...config.campaign.workload import PlannedOperation
from ...history.types import Operation
from ..clients import Workload
from ..load.requests import PendingOperation


class ScriptedRequests:
    """Create it before the workload starts. on_change: called in the workload's task when a request has been sent."""

    def __init__(self, workload: Workload, on_change: Callable[[], None]) -> None:
        self._workload = workload
        self._on_change = on_change
        self.operations: Sequence[PlannedOperation] = workload.plan.operations
        self.unsent: list[int] = []  # these are due, but their clients are still busy with earlier requests
        self._sent: dict[int, PendingOperation] = {}
        self._awaited: list[int] = []  # those that have come due since the last wait for answers
        self._early_repeats: list[tuple[int, str]] = []  # these came due before their request was sent
        workload.scripted.times_own_script = False
        workload.scripted.on_start = self._on_sent

    def send(self, index: int) -> None:
        self.unsent.append(index)
        self._awaited.append(index)
        self._workload.queue_request(self.operations[index])

    def repeat(self, index: int, board: str) -> None:
        def repeat_once_sent() -> None:
            if index in self._sent:
                self._workload.repeat_request(self._sent[index], board, 0.0)
            else:
                self._early_repeats.append((index, board))

        self._workload.call_later(0.0, repeat_once_sent)

    def _on_sent(self, operation: PlannedOperation, pending: PendingOperation) -> None:
        index = next((index for index in self.unsent if self.operations[index] is operation), None)
        if index is None:  # the requests that follow the script have no place in it
            return
        self._sent[index] = pending
        self.unsent.remove(index)
        for repeated_index, board in self._early_repeats:
            if repeated_index == index:
                self._workload.repeat_request(pending, board, 0.0)
        self._on_change()

    def are_answered(self) -> bool:
        """Whether a board has answered each request since the last call of `forget_awaited`. A refusal counts."""
        return all(index in self._sent and self._has_answer(self._sent[index]) for index in self._awaited)

    def find_ended(self, index: int) -> Operation | None:
        """That request, once it has an answer or has timed out."""
        pending = self._sent.get(index)
        return pending.operation if pending is not None and pending.has_ended else None

    def count_pending(self) -> int:
        """How many have been sent, and have not ended."""
        return sum(not pending.has_ended for pending in list(self._sent.values()))

    def forget_awaited(self) -> None:
        self._awaited.clear()

    @staticmethod
    def _has_answer(pending: PendingOperation) -> bool:
        return pending.has_ended and pending.operation.status not in ("timeout", "unsent")

    def describe(self, index: int) -> str:
        operation = self.operations[index]
        return f"the {operation.operation} of client {operation.client} at {operation.at_s:g} s"
