"""The one rule by which a reply ends an operation, and what its client learns from that. Pure."""

from __future__ import annotations

from ...history.types import Operation, Outcome
from ...protocols.operations import LOG_OPERATIONS, ClientOperation

# These replies prove that nothing happened, but only if the request was sent once: an earlier try may have worked.
REJECTION_STATUSES = ("busy", "expired", "full", "refused")


def decide_outcome(operation: Operation, status: str, height: int | None, send_count: int) -> Outcome | None:
    """None if the client waits on, since another copy of its request may still take effect."""
    if status == "ok":
        return Outcome.OK
    is_only_copy = send_count == 1 and not operation.repeated
    is_decided = status == "full" and bool(height)  # in the log, so it is the request's only outcome
    # Only reads get `stale`, and they change nothing.
    if status in ("mismatch", "stale") or is_decided or (status in REJECTION_STATUSES and is_only_copy):
        return Outcome.FAIL
    return None if status in ("busy", "refused") else Outcome.INFO


def note_refusal(operation: Operation, board: str | None) -> None:
    """For a reply that has not ended the operation. The record must show that this board did answer."""
    if board is not None and len(operation.tried) <= 1:
        operation.refused_by += (board,)


def learn_values(operation: Operation, spec: ClientOperation) -> dict[str, str | None]:
    """By key, the values that the client of an ended operation now knows."""
    values: dict[str, str | None] = {}
    if operation.status in ("ok", "mismatch"):
        if operation.operation in LOG_OPERATIONS:
            was_written = operation.status == "ok" and operation.operation != "get"
            values[operation.key] = operation.value if was_written else operation.result
        elif operation.result and spec.amounts:
            values[operation.key] = operation.result.partition(" ")[0]
    if operation.outcome is Outcome.OK and spec.learns is not None:
        values.update(spec.learns(operation))
    return values
