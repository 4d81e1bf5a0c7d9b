"""Compares what a board's gossip reads return with what its events say that it holds.

The figures of convergence come from those events, so the reads are their witness. A power cut can lose the events of a
board's last changes, so after a reboot only the keys that have changed since are compared.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence

from brownout_node.core.schema import JOURNAL_MISSING

from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent, Operation, Outcome
from .analysis.run.run import Run
from .analysis.timeline.boots import Boot
from .evidence import Findings, step
from .gossip_store import UPDATE_KINDS

CLOCK_ERROR_NS = 500_000_000  # how far the time of an event, by its board's clock, may be from the host's


def compare_reads_with_events(run: Run, operations: Iterable[Operation], findings: Findings) -> int:
    """Returns the number of reads that could be compared."""
    reads_by_board: dict[str, list[Operation]] = defaultdict(list)
    for read in operations:
        if read.operation == "read" and read.outcome is Outcome.OK:
            reads_by_board[read.answered or read.board].append(read)
    return sum(
        _compare_reads_of_boot(run, boot, reads, findings)
        for board, reads in reads_by_board.items()
        for boot in run.boots.get(board, ())
    )


def _compare_reads_of_boot(run: Run, boot: Boot, reads: Sequence[Operation], findings: Findings) -> int:
    """Takes the reads that this boot has surely answered, while all its events until then have arrived."""
    is_last = boot is run.boots[boot.board][-1] and run.finished
    from_ns = boot.events[0].received_ns
    until_ns = None if is_last else boot.began_ns + boot.events[-1].now_ms * 1_000_000
    if not run.piece.is_last and boot is run.boots[boot.board][-1]:  # its latest events may still be on their way
        whole_events = (event for event in reversed(boot.events) if event.sequence <= boot.whole_until)
        until_ns = next((run.times.happened_ns(event) - CLOCK_ERROR_NS for event in whole_events), 0)
        reads = [read for read in reads if not run.was_late(read.invoked_ns, until_ns, boot.board)]
    elif not boot.is_whole or (not is_last and run.is_time_unsure_between(from_ns, until_ns or from_ns, boot.board)):
        return 0
    changes_by_key: dict[str, list[BoardEvent]] = defaultdict(list)
    for event in boot.of(UPDATE_KINDS):
        changes_by_key[event.fields["key"]].append(event)
    begins_empty = boot.number == 1 or (boot.start is not None and boot.start.fields["journal"] == JOURNAL_MISSING)
    compared_count = 0
    for read in reads:
        if read.invoked_ns < from_ns or (until_ns is not None and (read.finished_ns or 0) > until_ns):
            continue
        changes = changes_by_key[read.key]
        known_count = bisect_left(changes, read.invoked_ns, key=lambda event: event.received_ns)
        claim = changes[known_count - 1] if known_count else None
        if claim is None and not begins_empty:
            continue
        compared_count += 1
        possible = [None if claim is None else claim.fields.get("value")]
        possible += [event.fields.get("value") for event in changes[known_count:] if _may_precede(run, event, read)]
        if read.result not in possible:
            claimed = f"its events say that it held {possible[0]!r}"
            detail = f"{boot.board} answered read of {read.key!r} with {read.result!r}, but {claimed}"
            findings.wrong(
                detail, None if claim is None else step(claim, "what it reported"), read, kind=FindingKind.STALE
            )
    return compared_count


def _may_precede(run: Run, event: BoardEvent, read: Operation) -> bool:
    """Whether a change whose report came after the request may have happened before the answer."""
    is_time_unsure = run.is_time_unsure_between(read.invoked_ns, event.received_ns, event.board)
    return is_time_unsure or run.life_of(event).done_ns(event) <= (read.finished_ns or 0) + CLOCK_ERROR_NS
