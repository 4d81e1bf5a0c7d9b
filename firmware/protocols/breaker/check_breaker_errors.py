"""Checks that a closed breaker opens when the requests that its board has taken stay unanswered.

A board cannot answer a request for the log while it learns of no decision. So only such stalls are judged, by the
board's own events and on its own clock.
"""

import math
from collections.abc import Mapping

from brownout import BoardEvent, Boot, FindingKind, Findings, Operation, Run

CLOSED = 0
STALL_ENDING_KINDS = ("decided", "caught_up", "breaker")
MAX_DELAY_MS = 1500  # for a late tick, or a late duplicate of a request, which restarts its time


def check_opens_for_errors(run: Run, findings: Findings) -> None:
    if not run.has_examination:  # stored runs of earlier releases keep their verdict
        return
    operations = {(operation.client, operation.request): operation for operation in run.history.operations}
    for board in run.boards:
        for boot in run.boots.get(board, ()):
            _check_boot(run, boot, operations, findings)


def _check_boot(run: Run, boot: Boot, operations: Mapping[tuple[int, int], Operation], findings: Findings) -> None:
    window, answer_ms = run.option("breaker", "window"), run.option("breaker", "answer_ms")
    # Answers to requests that were decided earlier count as successes, and leave no event. Twice as many failures as
    # the breaker needs outweigh them.
    needed_count = max(window, math.ceil(2 * window * run.option("breaker", "errors_percent") / 100))
    is_closed = True
    unanswered: list[BoardEvent] = []
    for event in boot.events:
        if event.sequence > boot.whole_until:
            return
        if event.kind == "breaker":
            is_closed = event.fields["state"] == CLOSED
        if event.kind in STALL_ENDING_KINDS:
            unanswered = []
        elif len(unanswered) >= needed_count:
            last = unanswered[-1]
            is_overdue = event.now_ms > last.now_ms + answer_ms + MAX_DELAY_MS
            if is_overdue and not run.is_time_unsure_for(last, event):
                detail = f"{boot.board} kept its breaker closed, although {needed_count} operations in a row"
                findings.wrong(
                    f"{detail} had no answer within {answer_ms} ms", unanswered[0], last, event, kind=FindingKind.LATE
                )
                return
        elif event.kind == "submitted" and is_closed:
            operation = operations.get((event.fields["client"], event.fields["request"]))
            if operation is not None and _was_sent_once(operation, boot.board):
                unanswered.append(event)


def _was_sent_once(operation: Operation, board: str) -> bool:
    """A retry at the same board restarts the time after which the request counts as failed."""
    boards = [*(operation.tried or (operation.board,)), *(other for _at_ns, other in operation.repeated)]
    return boards.count(board) == 1
