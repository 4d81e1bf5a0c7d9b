"""Checks that honest boards' answers under byzantine.py match what was applied, and respect real-time order.

The answers are linearizable if heights follow real-time order and each read returns the preceding put in the log. An
answer is attributed to the sender that it names. Clients have no keys, so a malicious board could use another board's
name, but Brownout's adversary never does. The check must not judge malicious boards, or the order of the commands that
they brought into the log: such a board may have forged a request before the client sent it.
"""

from collections.abc import Iterator
from typing import Any

from brownout import OPERATIONS, STATUS_NAMES, AppliedByHeight, BoardEvent, Findings, Operation, Outcome, Run

OPERATION_NAMES = ("bput", "bget")


def check_answers(run: Run, honest_boards: list[str], applied_commands: AppliedByHeight, findings: Findings) -> None:
    """`applied_commands` holds only those of honest boards, by height and boot."""
    by_request: dict[tuple[int, int], dict[str | None, BoardEvent]] = {}  # (client, request) -> origin -> event
    for height in sorted(applied_commands):
        for _boot, events in applied_commands[height]:
            for applied_event in events:
                origins = by_request.setdefault((applied_event.fields["client"], applied_event.fields["request"]), {})
                origins.setdefault(run.names.get(applied_event.fields["origin"]), applied_event)
    operation_heights = []
    compared_count = 0
    for operation in run.history.operations:
        board = operation.answered or operation.board  # if the responder was not recorded, use the board that was asked
        if (
            operation.operation not in OPERATION_NAMES
            or operation.outcome is not Outcome.OK
            or operation.finished_ns is None
        ):
            continue
        if board not in honest_boards or (operation.answered is None and len(honest_boards) < len(run.boards)):
            continue
        compared_count += 1
        by_origin = by_request.get((operation.client, operation.request))
        if by_origin is None:
            _check_answer_without_command(operation, board, applied_commands, findings)
            continue
        # Boards can share a session (byzantine_pool.py), so the answer may be the result of another board's command.
        events = [by_origin[board]] if board in by_origin else list(by_origin.values())
        event = next(
            (event for event in events if _client_answer(operation) == _applied_answer(operation, event)), events[0]
        )
        _check_answer_matches_command(operation, board, event, findings)
        if run.names.get(event.fields["origin"]) in honest_boards:
            operation_heights.append((operation, int(event.fields["height"])))
    _check_real_time_order(operation_heights, findings)
    _check_reads_match_puts(run, honest_boards, applied_commands, findings)
    findings.metrics |= {"answers_compared": compared_count, "answers_in_order": len(operation_heights)}


def _client_answer(operation: Operation) -> tuple[Any, ...]:
    """Returns the answer that the client got: (status, value read, height)."""
    return operation.status, operation.result if operation.operation == "bget" else None, operation.height


def _applied_answer(operation: Operation, event: BoardEvent) -> tuple[Any, ...]:
    """Returns the same fields as _client_answer, from the event of the board that applied the command."""
    fields = event.fields
    return (
        STATUS_NAMES.get(fields["status"]),
        fields["result"] if operation.operation == "bget" else None,
        fields["height"],
    )


def _check_answer_matches_command(operation: Operation, board: str, event: BoardEvent, findings: Findings) -> None:
    requested = (operation.operation, operation.key, operation.value)
    if requested != (OPERATIONS.get(event.fields["operation"]), event.fields["key"], event.fields["value"]):
        mismatch = f"{event.board} applied a different command under that number"
        findings.wrong(f"{_describe_answer(operation, board)} as done, but {mismatch}", operation, event)
    elif _client_answer(operation) != _applied_answer(operation, event):
        mismatch = f"{event.board} applied it with a different result"
        findings.wrong(
            f"{_describe_answer(operation, board)} with {_client_answer(operation)}, but {mismatch}", operation, event
        )


def _describe_answer(operation: Operation, board: str) -> str:
    return f"{board} answered client {operation.client}'s request {operation.request}"


def _check_answer_without_command(
    operation: Operation, board: str, applied_commands: AppliedByHeight, findings: Findings
) -> None:
    """Handles an answer for which no board applied a command. It is a violation if a boot reported its whole height."""
    for boot, events in applied_commands.get(operation.height or 0, ()):
        if boot.whole_after(events[-1].sequence):
            location = f"at height {operation.height}, where {boot.board} applied no such command"
            findings.wrong(f"{_describe_answer(operation, board)} as done {location}", operation, *events)
            return


def _check_real_time_order(operation_heights: list[tuple[Operation, int]], findings: Findings) -> None:
    """Checks that an operation that began after another one ended is not at a lower height."""
    by_end = sorted(operation_heights, key=lambda row: row[0].finished_ns or 0)
    index, highest = 0, None
    for operation, height in sorted(operation_heights, key=lambda row: row[0].invoked_ns):
        while index < len(by_end) and (by_end[index][0].finished_ns or 0) < operation.invoked_ns:
            if highest is None or by_end[index][1] > highest[1]:
                highest = by_end[index]
            index += 1
        if highest is not None and height < highest[1]:
            earlier = f"one that ended before it began is at height {highest[1]}"
            findings.wrong(f"an operation was applied at height {height}, though {earlier}", highest[0], operation)
            return


def _check_reads_match_puts(
    run: Run, honest_boards: list[str], applied_commands: AppliedByHeight, findings: Findings
) -> None:
    """Checks that each applied read returns the last value put under its key in the log."""
    latest_puts: dict[str, BoardEvent] = {}  # key -> its latest put
    is_log_complete = True  # whether a key missing from `latest_puts` is known never to have been put
    compared_count = 0
    for events in _rebuild_log(run, honest_boards, applied_commands):
        if events is None:
            latest_puts.clear()  # the effects of this height were not recorded
            is_log_complete = False
            continue
        for event in events:
            fields = event.fields
            if STATUS_NAMES.get(fields["status"]) != "ok":
                continue
            if OPERATIONS.get(fields["operation"]) == "bput":
                latest_puts[fields["key"]] = event
                continue
            last_put = latest_puts.get(fields["key"])
            if last_put is None and not is_log_complete:
                continue
            compared_count += 1
            if (None if last_put is None else last_put.fields["value"]) != fields["result"]:
                put_description = (
                    "nothing had been put" if last_put is None else f"{last_put.fields['value']!r} had been put last"
                )
                location = f"at height {fields['height']}, where {put_description}"
                findings.wrong(
                    f"{event.board} read {fields['result']!r} from {fields['key']!r} {location}", last_put, event
                )
    findings.metrics["reads_compared"] = compared_count


def _rebuild_log(
    run: Run, honest_boards: list[str], applied_commands: AppliedByHeight
) -> Iterator[list[BoardEvent] | None]:
    """Yields the commands applied at each height, or None if no boot reported that height completely."""
    decided_heights: dict[int, list[BoardEvent]] = {}
    for board in honest_boards:
        for boot in run.boots.get(board, ()):
            for event in boot.events:
                if event.kind == "byzantine_decided" and boot.whole_after(event.sequence):
                    decided_heights.setdefault(event.fields["height"], [])
    commands_by_height: dict[int, Any] = {}
    for height, reports in applied_commands.items():
        complete_reports = [events for boot, events in reports if boot.whole_after(events[-1].sequence)]
        commands_by_height[height] = max(complete_reports, key=len) if complete_reports else None
    log = {**decided_heights, **commands_by_height}
    for height in range(1, max(log, default=0) + 1):
        yield log.get(height)
