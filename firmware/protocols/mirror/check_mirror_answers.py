"""Holds what a board of mirror.py answered during the run to what its own events say that it held then.

Clients alone cannot tell a stale count from one whose increments are still spreading, nor a lost `remove` from one that
a concurrent `add` has beaten. This is part of check_mirror.py.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise

from brownout import CLOCK_ERROR_NS, BoardEvent, Boot, Findings, Operation, Outcome, Run, parse_integer, step

COUNTER = 0  # the field `type` of the event `mirrored`
CHANGE_KINDS = frozenset(("incremented", "mirrored"))


def check_answers(run: Run, findings: Findings) -> None:
    # A board that has lost its journal may bring removed elements back, and fetches its counters in another way.
    if not run.has_examination or any(boot.lost_journal for boots in run.boots.values() for boot in boots):
        return
    reads_by_board: dict[str, list[Operation]] = defaultdict(list)
    for read in run.acknowledged(("count",)):
        reads_by_board[read.answered or read.board].append(read)
    for board, reads in reads_by_board.items():
        for boot in run.boots.get(board, ()):
            _check_counts(run, boot, reads, findings)
    _check_removals(run, findings)


def _check_counts(run: Run, boot: Boot, reads: list[Operation], findings: Findings) -> None:
    """A count is the sum of each writer's latest share, at some moment between the request and the answer."""
    changes_by_key: dict[str, list[BoardEvent]] = defaultdict(list)
    totals_by_key: dict[str, list[int | None]] = defaultdict(lambda: [0 if boot.number == 1 else None])
    shares_by_key: dict[str, dict[int, int]] = defaultdict(dict)
    for event in boot.of(CHANGE_KINDS):
        fields = event.fields
        if fields.get("type", COUNTER) == COUNTER:
            shares = shares_by_key[fields["key"]]
            added, taken = (fields["a"], fields["b"]) if "type" in fields else (fields["added"], fields["taken"])
            shares[fields["line"]] = added - taken
            # A power cut may have swallowed events, so after a restart only a share from every board gives the sum.
            is_known = boot.number == 1 or len(shares) == len(run.boards)
            changes_by_key[fields["key"]].append(event)
            totals_by_key[fields["key"]].append(sum(shares.values()) if is_known else None)
    from_ns = boot.events[0].received_ns
    for read in reads:
        changes, answered_ns = changes_by_key[read.key], (read.finished_ns or 0) + CLOCK_ERROR_NS
        if read.invoked_ns < from_ns or not _is_recorded(run, boot, read):
            continue
        first = last = bisect_left(changes, read.invoked_ns, key=lambda change: change.received_ns)
        while last < len(changes) and run.times.happened_ns(changes[last]) <= answered_ns:
            last += 1
        totals = totals_by_key[read.key][first : last + 1]
        is_explained = None in totals or parse_integer(read.result) in totals
        if is_explained or run.is_time_unsure_between(from_ns, answered_ns, boot.board):
            continue
        detail = f"{boot.board} answered count of {read.key!r} with {read.result}, but its events say {totals[0]}"
        findings.wrong(detail, step(changes[first - 1], "its last change") if first else None, read)
        return


def _check_removals(run: Run, findings: Findings) -> None:
    """A board that holds a row of an element, which no other request can have dropped, must drop it for a `remove`."""
    adds = {_request_of(event): _dot_of(event) for event in run.of("added")}
    arrivals = {(event.board, _dot_of(event)): event for event in run.of("added", "mirrored")}
    removers = set(map(_request_of, run.of("removed")))
    for add, remove in _iter_undisturbed_removals(run):
        arrival = arrivals.get((remove.answered or "", adds.get((add.client, add.request), (0, 0))))
        if arrival is None or (remove.client, remove.request) in removers:
            continue
        if arrival.received_ns <= remove.invoked_ns and _is_recorded(run, run.life_of(arrival), remove):
            detail = f"{arrival.board} acknowledged remove of {remove.value!r} from {remove.key!r}, but kept it"
            findings.wrong(detail, step(arrival, "it holds this row"), remove)
            return


def _iter_undisturbed_removals(run: Run) -> Iterator[tuple[Operation, Operation]]:
    """Yields each `remove` with the write before it, if no other write of that element overlaps the two."""
    for writes in _group_writes_by_element(run):
        if any(write.repeated or write.finished_ns is None for write in writes):
            continue  # such a request may take effect at any time
        for index, (add, remove) in enumerate(pairwise(writes)):
            have_earlier_ended = all((other.finished_ns or 0) < add.invoked_ns for other in writes[:index])
            do_later_wait = all(other.invoked_ns > (remove.finished_ns or 0) for other in writes[index + 2 :])
            if remove.operation == "remove" and have_earlier_ended and do_later_wait:
                yield add, remove


def _group_writes_by_element(run: Run) -> Iterable[list[Operation]]:
    writes: dict[tuple[str, str | None], list[Operation]] = defaultdict(list)
    for write in run.history.operations:
        if write.operation in ("add", "remove") and write.outcome is not Outcome.FAIL:
            writes[write.key, write.value].append(write)
    return writes.values()


def _is_recorded(run: Run, boot: Boot, operation: Operation) -> bool:
    """Whether this boot has reported all that it did until it answered."""
    has_gone_on = run.times.happened_ns(boot.events[-1]) > (operation.finished_ns or 0) + CLOCK_ERROR_NS
    return has_gone_on and boot.is_whole and not boot.left_out


def _request_of(event: BoardEvent) -> tuple[int, int]:
    return event.fields["client"], event.fields["request"]


def _dot_of(event: BoardEvent) -> tuple[int, int]:
    return event.fields["line"], event.fields["number"]
