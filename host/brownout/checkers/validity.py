"""Checks that boards apply only what clients asked for, unchanged and once, and tell clients the true result.

For gossip, a merged update must be what its writer wrote. Admissions come from boards, so no client has to ask for
them.
"""

from __future__ import annotations

from typing import Any

from brownout_node.core import schema

from ..history.types import BoardEvent, Check, Operation, Outcome
from ..protocols.registry import OPERATIONS
from ..util.plurals import format_count
from .analysis.holdings.store_holdings import LINEAGE_SHIFT
from .analysis.run.run import STATUS_NAMES, Run
from .evidence import Findings
from .sessions import report_expired_clients_served

WRONG = (
    "a board applied a command in the name of a client that never sent it, applied a command twice or for a client "
    "that the boards had already dropped from their table of clients, or gave a client the wrong result"
)


def check(run: Run) -> Check:
    findings = Findings("validity", run.piece).in_piece
    operations = (*run.past.operations, *run.history.operations)
    requests = {(operation.client, operation.request): operation for operation in operations}
    applied_count = _check_commands_were_requested(run, requests, findings)
    _check_applied_once(run, findings)
    report_expired_clients_served(run, findings)
    _check_client_answers(run, requests, findings)
    merged_count = _check_merges_match_writes(run, findings)
    applied_count = findings.count("commands_applied", applied_count)
    merged_count = findings.count("items_merged", merged_count)
    if not (applied_count or merged_count):
        return findings.not_tested("no command was applied, and no item merged")
    return findings.check(
        f"{format_count(applied_count, 'applied command')} and {format_count(merged_count, 'merged item')} match what"
        " clients sent"
    )


def _check_commands_were_requested(run: Run, requests: dict[tuple[int, int], Operation], findings: Findings) -> int:
    checked_commands: set[tuple[Any, ...]] = set()
    applied_count = 0
    for event in run.piece.select(run.of("applied")):
        fields = event.fields
        operation_name = OPERATIONS.get(fields["operation"], str(fields["operation"]))
        if operation_name == "admit" or schema.FIRST_OWN <= fields["client"] <= schema.LAST_OWN:
            continue  # commands of the boards themselves; `commit` checks its own
        applied_count += 1
        command_fields = (
            fields["client"],
            fields["request"],
            operation_name,
            fields["key"],
            fields["value"],
            fields["expected"],
        )
        if command_fields in checked_commands:
            continue
        checked_commands.add(command_fields)
        operation = requests.get((fields["client"], fields["request"]))
        if operation is None and fields["request"] <= run.past.last_requests.get(fields["client"], -1):
            # It was answered long ago. That is right only for a board that catches up, and for a read.
            is_news = fields["height"] >= run.past.next_height and not _may_bypass_log(run, operation_name)
            if is_news and STATUS_NAMES.get(fields["status"]) != "expired":
                detail = f"{event.board} applied client {fields['client']}'s request {fields['request']}"
                findings.wrong(f"{detail} at height {fields['height']}, long after it was answered", event)
        elif operation is None:
            findings.wrong(
                f"{event.board} applied a {operation_name} at height {fields['height']} that no client asked for", event
            )
        elif command_fields[2:] != (operation.operation, operation.key, operation.value, operation.expected):
            detail = (
                f"{event.board} applied client {operation.client}'s request"
                f" {operation.request} at height {fields['height']}"
            )
            findings.wrong(f"{detail} with content that differs from the request", operation, event, board=event.board)
    return applied_count


def _may_bypass_log(run: Run, operation_name: str) -> bool:
    """One board may answer a read by itself while another puts a copy of it into the log, with another result."""
    return operation_name == "get" and run.manifest.has_short_vote


def _check_applied_once(run: Run, findings: Findings) -> None:
    """A resent request may be in the log twice, but each board applies it only once, across all of its boots."""
    first_applied: dict[tuple[str, int, int], BoardEvent] = {}
    for event in run.of("applied"):
        fields = event.fields
        if STATUS_NAMES.get(fields["status"]) == "expired":
            continue
        earlier = first_applied.setdefault((event.board, fields["client"], fields["request"]), event)
        is_duplicate = earlier is not event and (
            earlier.fields["height"] != fields["height"] or earlier.boot == event.boot
        )
        if is_duplicate:
            detail = f"{event.board} applied client {fields['client']}'s request {fields['request']}"
            heights_text = f"at height {earlier.fields['height']} and again at {fields['height']}"
            findings.wrong(f"{detail} {heights_text}", earlier, event)


def _check_client_answers(run: Run, requests: dict[tuple[int, int], Operation], findings: Findings) -> None:
    reported_requests: set[tuple[int, int]] = set()
    for event in run.of("applied"):
        fields = event.fields
        request_id = (fields["client"], fields["request"])
        operation = requests.get(request_id)
        if (
            operation is None
            or request_id in reported_requests
            or operation.status is None
            or operation.outcome is Outcome.INFO
        ):
            continue
        if _may_bypass_log(run, operation.operation) and operation.height != fields["height"]:
            continue
        status = STATUS_NAMES.get(fields["status"])
        definite_statuses = {"ok", "mismatch"}
        is_answer_wrong = (
            operation.status in definite_statuses and status in definite_statuses and operation.status != status
        )
        if operation.operation == "get" and operation.status == status == "ok":
            is_answer_wrong = operation.result != fields["result"]
        if is_answer_wrong:
            reported_requests.add(request_id)
            detail = (
                f"client {operation.client} was told {_describe_answer(operation.status, operation.result)}"
                f" for request {operation.request},"
            )
            findings.wrong(
                f"{detail} but {event.board} applied it with {_describe_answer(status, fields['result'])}",
                operation,
                event,
            )


def _describe_answer(status: str | None, result: str | None) -> str:
    return f"{status} and {'no value' if result is None else repr(result)}"


def _check_merges_match_writes(run: Run, findings: Findings) -> int:
    """A writer's stamp identifies one key and value on every board. Returns the number of merges.

    A writer that has lost its journal may use a stamp again, but numbers its updates in a new range.
    """

    def identify_update(writer: str, event: BoardEvent) -> tuple[str, int, int]:
        return writer, event.fields["number"] >> LINEAGE_SHIFT, event.fields["stamp"]

    first_by_update: dict[tuple[str, int, int], BoardEvent] = {}
    for event in run.of("written"):
        first_by_update.setdefault(identify_update(event.board, event), event)
    merged_count = 0
    for event in run.of("merged"):
        merged_count += run.piece.has(event.received_ns)
        fields = event.fields
        writer = run.names.get(fields["writer"])
        if writer is None:
            findings.wrong(f"{event.board} merged an item of board {fields['writer']}, which is not in the rig", event)
            continue
        original = first_by_update.setdefault(identify_update(writer, event), event)
        if (original.fields["key"], original.fields["value"]) != (fields["key"], fields["value"]):
            detail = (
                f"{event.board} merged {fields['key']!r} of {writer} with content that differs from {original.board}'s"
            )
            findings.wrong(detail, original, event)
    return merged_count
