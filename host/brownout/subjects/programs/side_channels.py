"""The part of the check `faults` that finds programs whose boards share state behind Brownout's back.

Link faults act only on the messages that Brownout carries. Nodes that talk over sockets or files of their own are not
cut off by them. Clients can see that: a board answers with a value that was written at another board, although no chain
of messages can have led from there to here. Nodes that share nothing, as in `echo` and `unique-ids`, never do so.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import cache

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.link_faults import CUT, Link
from ...checkers.analysis.timeline.timeline import Period
from ...checkers.evidence import Findings
from ...config.faults.kinds import PAIR_CUT_KINDS
from ...consistency.workloads import MODELS
from ...consistency.workloads.counter import COUNTER, parse_counter_value
from ...consistency.workloads.data_flow import list_seen_values, list_written_values
from ...history.types import Operation

SLACK_NS = 50_000_000  # a fault is recorded as healed a moment after its rules were removed


def report_side_channel(run: Run, findings: Findings) -> list[str]:
    """Reports the first value that went from board to board without a message. Returns the faults that this voids."""
    link_faults = [fault for fault in run.timeline.link_faults if not fault.frozen]
    fault_ids = [
        outage.fault for outage in run.outages_in_piece if any(fault.fault == outage.fault for fault in link_faults)
    ]
    flow = next(_find_unexplained_flows(run), None) if fault_ids else None
    if flow is None:
        return []
    write, read = flow
    findings.open(
        f"{'fault' if len(fault_ids) == 1 else 'faults'} {', '.join(fault_ids)} could not be proven:"
        f" {read.answered or read.board} answered with what was written at {write.board}, although no message can have"
        " passed from one to the other. The programs share state over sockets or files of their own, which Brownout"
        " does not cut; send their messages through standard output",
        write,
        read,
    )
    return fault_ids


class _MessagePaths:
    """Says whether the messages that Brownout carried can have brought a write to a read."""

    def __init__(self, run: Run) -> None:
        self._run = run
        carried = run.manifest.carried
        self._senders = frozenset(carried.get("senders", run.boards))
        # Maelstrom's services lead from each of their users to each other. Earlier releases did not name the users.
        may_use_services = run.plan.program.get("speaks") == "maelstrom"
        self._service_users = frozenset(carried.get("service_users", run.boards if may_use_services else ()))
        # A late copy crosses any cut.
        self._links_with_late_copies = {
            (source, target)
            for parameters in (entry.get("parameters", {}) for entry in run.planned_faults.values())
            if "late_ms" in parameters
            for source in parameters.get("from", run.boards)
            for target in parameters.get("to", run.boards)
        }
        self._cut_links: Callable[[Period], frozenset[Link]] = cache(self._find_cut_links)
        self._reach: Callable[[str, frozenset[Link]], set[str]] = cache(self._find_reachable_boards)

    def is_restricted_at(self, read: Operation) -> bool:
        """Whether anything can be unexplained at this read: some board never sends, or some link is cut."""
        has_silent_board = len(self._senders | self._service_users) < len(self._run.boards)
        return has_silent_board or bool(self._cut_links(self._run.timeline.period_at(read.invoked_ns)))

    def period_start_ns(self, read: Operation) -> int:
        """The start of the period of the timeline in which a read has surely ended."""
        return self._run.timeline.period_at((read.finished_ns or 0) + SLACK_NS).from_ns

    def can_explain(self, write: Operation, read: Operation) -> bool:
        assert read.finished_ns is not None
        if write.invoked_ns > read.finished_ns:
            return False
        # Only a link that was cut for the whole time between the two cannot have carried the value.
        first, *others = self._run.timeline.periods_between(write.invoked_ns, read.finished_ns + SLACK_NS)
        cut_links = self._cut_links(first)
        for period in others:
            if not (cut_links := cut_links & self._cut_links(period)):
                break
        asked_boards = {write.board, *write.tried, *(board for _, board in write.repeated)}
        return any((read.answered or read.board) in self._reach(board, cut_links) for board in asked_boards)

    def _find_cut_links(self, period: Period) -> frozenset[Link]:
        """Only cuts between pairs count. Other faults are recorded as healed some time after messages flow again."""
        # A board that is joining its network after an unplanned boot is cut off too, but by no fault.
        cuts = [fault for fault in period.link_faults if fault.effect == CUT and fault.fault]
        cut_links = frozenset[Link]().union(
            *(fault.links for fault in cuts if self._run.fault_records[fault.fault][0].kind in PAIR_CUT_KINDS)
        )
        return cut_links - self._links_with_late_copies

    def _find_reachable_boards(self, start: str, cut_links: frozenset[Link]) -> set[str]:
        reached, stack = {start}, [start]
        while stack:
            board = stack.pop()
            targets = set(self._service_users if board in self._service_users else ())
            if board in self._senders:
                targets.update(other for other in self._run.boards if (board, other) not in cut_links)
            stack += targets - reached
            reached |= targets
        return reached


def _find_unexplained_flows(run: Run) -> Iterator[tuple[Operation, Operation]]:
    """Yields (write, read) where the read shows the write, and no message explains that."""
    paths, operations = _MessagePaths(run), run.history.operations
    reads = [read for read in operations if read.succeeded_ns is not None and paths.is_restricted_at(read)]
    model = MODELS[run.plan.workload.model or "register"].name
    if model != COUNTER.name:
        yield from _find_unexplained_values(model, operations, reads, paths)
    elif run.piece.is_whole:  # a total is explained by all additions since the start
        yield from _find_unexplained_totals(operations, reads, paths)


def _find_unexplained_values(
    model: str, operations: Iterable[Operation], reads: Sequence[Operation], paths: _MessagePaths
) -> Iterator[tuple[Operation, Operation]]:
    writes_by_value: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in operations if reads else ():
        for value in list_written_values(model, operation):
            writes_by_value[value].append(operation)
    known_by_board: dict[str, set[Hashable]] = defaultdict(set)
    for read in reads:
        known = known_by_board[read.answered or read.board]
        # Once a board may know a value, it may know it for good.
        for value in [value for value in list_seen_values(model, read) if value not in known]:
            known.add(value)
            # A value that nobody had written is a wrong answer, and the workload's own check reports it.
            writes = [write for write in writes_by_value.get(value, ()) if write.invoked_ns <= (read.finished_ns or 0)]
            if writes and not any(paths.can_explain(write, read) for write in writes):
                yield writes[0], read


def _find_unexplained_totals(
    operations: Sequence[Operation], reads: Sequence[Operation], paths: _MessagePaths
) -> Iterator[tuple[Operation, Operation]]:
    """A counter shows a foreign addition if it is beyond the sum of all those that can have reached its board."""
    additions = [operation for operation in operations if operation.operation == "add"]
    # The foreign additions pile up while a cut lasts, so each board's last read in it shows the most.
    totals = [read for read in reads if read.operation == "read" and parse_counter_value(read) is not None]
    last_reads = {(read.board, paths.period_start_ns(read)): read for read in totals}
    for read in last_reads.values():
        earlier = [addition for addition in additions if addition.invoked_ns <= (read.finished_ns or 0)]
        foreign = [addition for addition in earlier if not paths.can_explain(addition, read)]
        foreign_ids = set(map(id, foreign))
        amounts = [int(str(addition.value)) for addition in earlier if id(addition) not in foreign_ids]
        lowest, highest = sum(min(0, amount) for amount in amounts), sum(max(0, amount) for amount in amounts)
        if foreign and not lowest <= (parse_counter_value(read) or 0) <= highest:
            yield foreign[0], read
