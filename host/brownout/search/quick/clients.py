"""The clients of a lean cluster. They record what execution/steps/clients.py would for the same steps."""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from random import Random
from typing import NamedTuple

from brownout_node.core import schema

from ...execution.load.outcomes import decide_outcome, learn_values, note_refusal
from ...execution.load.wire import STATUS_NAMES
from ...history.types import Operation, Outcome
from ...protocols.operations import ClientOperation, OperationContext

STRANGER_STRIDE = 600  # far from the other clients, and a multiple of each number of boards


class Request(NamedTuple):
    """One request, as it reaches one board. number: among those of its client."""

    board: int
    client: int
    number: int
    operation: str
    key: str
    value: str | None
    expected: str | None


class Clients:
    """All clients of one run, with their operations.

    operations: all so far; one that has ended does not change any more.
    latest: by client, the index of its last operation, and the values that it has seen. waiting: those still to end.
    """

    def __init__(self, specs: Mapping[str, ClientOperation]) -> None:
        self.specs = specs
        self.operations: list[Operation] = []
        self.latest: dict[int, tuple[int, Mapping[str, str | None]]] = {}
        self.waiting: dict[int, Operation] = {}

    def copy(self) -> Clients:
        other = Clients(self.specs)
        other.operations, other.latest = self.operations.copy(), self.latest.copy()
        for client, operation in self.waiting.items():
            other.waiting[client] = other.operations[self.latest[client][0]] = copy(operation)
        return other

    def find_last_operation(self, client: int) -> Operation:
        return self.operations[self.latest[client][0]]

    def draw_request(
        self, name: str, board: int, board_count: int, key_count: int, random: Random, key: str | None = None
    ) -> Request:
        """The next request of a client that is free to make it. key: instead of a generated one."""
        spec = self.specs[name]
        # Some data types promise something only to a client that always asks the same board.
        first, stride = (board - 1, board_count) if spec.stays else (0, 1)
        client, number = self._find_free_client(schema.FIRST_CLIENT + first, stride)
        seen = self.latest.get(client, (0, {}))[1]
        if spec.after and spec.after not in seen:
            spec = self.specs[spec.after]
        count = sum(operation.operation == spec.name for operation in self.operations)
        context = OperationContext(random, client, number, key_count, seen, count)
        key = key or spec.key(context)
        value, expected = (None if draw is None else draw(context, key) for draw in (spec.value, spec.expected))
        return Request(board, client, number, spec.name, key, value, expected)

    def renumber(self, request: Request) -> Request:
        """The same request as the next of its client, or of a new one if that is not free."""
        client, number = self._find_free_client(request.client, STRANGER_STRIDE)
        return request._replace(client=client, number=number)

    def _find_free_client(self, client: int, stride: int) -> tuple[int, int]:
        """Also returns the number of its next request. A client that got no certain answer makes no further one."""
        while client in self.latest:
            last = self.find_last_operation(client)
            if last.outcome is not Outcome.INFO and last.status != "expired":
                return client, last.request + 1
            client += stride
        return client, 1

    def repeat(self, operation: Operation, board: int) -> Request | None:
        """That operation's request once more, if possible to that board; None if its client would not send it."""
        spec = self.specs[operation.operation]
        if not spec.again or (operation.outcome is Outcome.FAIL and operation.status != "mismatch"):
            return None
        board = board if spec.elsewhere and not spec.stays else int(operation.board[1:])
        fields = operation.operation, operation.key, operation.value, operation.expected
        return Request(board, operation.client, operation.request, *fields)

    def find_operation(self, client: int, number: int) -> Operation:
        return next(one for one in reversed(self.operations) if (one.client, one.request) == (client, number))

    def count_newer_twins(self, request: Request) -> int:
        """How many later requests of its client look just like it."""
        later = (one for one in self.operations if one.client == request.client and one.request > request.number)
        return sum((one.operation, one.key, one.value, one.expected) == request[3:] for one in later)

    def note_request(self, request: Request, at_ns: int) -> None:
        board, client, number, name, key, value, expected = request
        if client in self.latest and self.find_last_operation(client).request >= number:
            if client in self.waiting and self.waiting[client].request == number:
                self.waiting[client].repeated = [(at_ns, f"b{board}")]
            return
        self.waiting[client] = Operation(client, client, number, name, key, value, expected, f"b{board}", at_ns)
        self.latest[client] = len(self.operations), self.latest.get(client, (0, {}))[1]
        self.operations.append(self.waiting[client])

    def note_reply(self, board: int, fields: tuple[int, int, int, str | None, int], at_ns: int) -> None:
        client, number, status_code, value, height = fields
        operation, status = self.waiting.get(client), STATUS_NAMES.get(status_code, "")
        if operation is None or operation.request != number:
            return
        if (outcome := decide_outcome(operation, status, height, send_count=1)) is None:
            note_refusal(operation, f"b{board}")
            return
        del self.waiting[client]
        operation.outcome, operation.status, operation.result, operation.height = outcome, status, value, height
        operation.answered, operation.finished_ns = f"b{board}", None if outcome is Outcome.INFO else at_ns

        index, seen = self.latest[client]
        self.latest[client] = index, {**seen, **learn_values(operation, self.specs[operation.operation])}
