"""Which values an operation hands to a board, and which values an answer shows, in each model that names its values.

Both functions give a value in the same form, so that an answer can be traced to its writes. Must not judge.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterable

from ...history.types import Operation
from .kafka import KAFKA, parse_poll_result
from .lists import LISTS, REGISTERS
from .log import LOG, parse_entries
from .set import SET, count_element_occurrences


def list_written_values(model: str, operation: Operation) -> Iterable[Hashable]:
    """model: the name of a WorkloadModel."""
    name = operation.operation
    if model in (LISTS.name, REGISTERS.name):
        return _list_transaction_values(operation.value, is_read=False)
    if name in ("put", "cas", "send"):
        # The value that a compare-and-set expects is a client's own way of telling it to a board.
        return [(operation.key, value) for value in (operation.value, operation.expected) if value]
    return [operation.value] if name in ("add", "append") else []


def list_seen_values(model: str, operation: Operation) -> Iterable[Hashable]:
    """The values in the answer to a successful operation; none if the answer is malformed."""
    name = operation.operation
    if model in (LISTS.name, REGISTERS.name):
        return _list_transaction_values(operation.result, is_read=True)
    if model == KAFKA.name and name == "poll":
        return [(key, message) for key, pairs in (parse_poll_result(operation) or {}).items() for _, message in pairs]
    if model == SET.name and name == "read":
        return map(str, count_element_occurrences(operation))
    if model == LOG.name and name == "read":
        return parse_entries(operation).values()
    return [(operation.key, operation.result)] if name == "get" else []


def _list_transaction_values(text: str | None, *, is_read: bool) -> list[tuple[str, str]]:
    """(key, value) for each value in the reading steps of a transaction, or in its writing steps."""
    try:
        steps = [(key, value) for function, key, value in json.loads(text or "[]") if (function == "r") == is_read]
    except (TypeError, ValueError):
        return []
    return [(str(key), str(item)) for key, value in steps for item in (value if isinstance(value, list) else [value])]
