"""Checks that each board serves its clients in every stretch in which it is connected to a quorum.

- It must not leave half of the requests of one kind unserved for `progress_within_s`. That is the rule for our own
  replicas (checkers/service.py); here an error or a refusal counts like silence. If only one board took writes before
  the campaign, as a leader does, then writes are owed by the quorum as a whole.
- It must not return a value that was replaced `converge_within_s` earlier, at a board with which it was connected.
- While no fault touches any board, single requests must not hang again and again, as others are answered at once.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from itertools import permutations
from typing import NamedTuple

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.stretches import overlaps_of
from ...checkers.evidence import Findings, deadline
from ...checkers.majority_stalls import MIN_STALLED_WRITES
from ...checkers.quorums import QuorumTimeline
from ...checkers.service import ATTEMPT_NS, DROPS_WINDOW_NS, MIN_UNANSWERED, MIN_WAIT_NS, Silence
from ...consistency.workloads.model import end_time_ns, ok_operations
from ...history.examination import all_operations
from ...history.finding_kinds import FindingKind
from ...history.piece import STATE_PREFIX
from ...history.types import CLOSING, Check, Operation
from ...protocols.registry import MAJORITY
from ...util.plurals import format_count
from .campaign import WEAK_LEVELS
from .manifest_keys import SHARES_WRITES_KEY
from .replaced_values import ReplacedValues, answering_board

WRONG = (
    "although a server was connected to a quorum, it left half of the requests of one kind unserved for "
    "`progress_within_s`, or returned a value that had been replaced `converge_within_s` earlier. Or requests hung "
    "again and again without a fault"
)
STATE_KEY = f"{STATE_PREFIX}servers.service"
SERVED_STATUSES, HOSTS_OWN_STATUSES = ("ok", "mismatch"), ("busy", "unsent")
HUNG_SHARE = 0.9  # of a request's timeout; a client's own socket gives up at about the same time as the run does
STEP_NS = 100_000_000  # times are rounded outwards to this, so that many requests share one look at the timeline
QUORUM = ""  # in place of a board


class Duties:
    """Says which boards owed service."""

    def __init__(self, run: Run, *, across_standstills: bool = False) -> None:
        self._run = run
        self._stretches = run.stretches.across_standstills if across_standstills else run.stretches
        needs = run.limits.progress_needs or MAJORITY
        self._quorums = QuorumTimeline(run, needs, across_standstills=across_standstills)
        self._find_in_steps = cache(self._find)

    def find_owing_boards(self, from_ns: int, until_ns: int) -> frozenset[str]:
        """The boards that worked for that whole time, and had untouched links to each member of a quorum."""
        return self._find_in_steps(from_ns - from_ns % STEP_NS, until_ns + -until_ns % STEP_NS)

    def _find(self, from_ns: int, until_ns: int) -> frozenset[str]:
        run = self._run
        from_ns, until_ns = max(from_ns, run.zero_ns), min(until_ns, run.ended_ns)
        members = self._quorums.members(from_ns, until_ns) if from_ns < until_ns else frozenset[str]()

        def were_untouched(boards: frozenset[str]) -> bool:
            return self._stretches.were_untouched(boards, set(permutations(boards, 2)), from_ns, until_ns)

        if not members or not were_untouched(members):
            return frozenset()
        return members | {board for board in run.boards if board not in members and were_untouched(members | {board})}


class WatchState(NamedTuple):
    """What one piece of a run passes on to the next."""

    silences: dict[tuple[str, str], Silence]  # by (board or QUORUM, kind of request)
    hung_requests: list[Operation]  # the latest ones
    slow_answers_ns: list[int]  # when the latest answer came that took half of the timeout


class ServiceWatch:
    """Follows the requests in the order of their ends."""

    def __init__(self, run: Run, duties: Duties, findings: Findings, operations: Sequence[Operation]) -> None:
        silences, hung_requests, slow_answers_ns = run.piece.earlier_totals.get(STATE_KEY, ({}, [], []))
        self.state = WatchState(dict(silences), list(hung_requests), list(slow_answers_ns))
        self.owed_count = 0
        self._run, self._duties, self._findings = run, duties, findings
        self._lasting_duties = Duties(run, across_standstills=True)
        self._shares_writes = run.history.manifest[SHARES_WRITES_KEY]
        self._timeout_ns = round(run.plan.workload.operation_timeout_s * 1e9)
        self._reported_boards: set[str] = set()
        self._has_reported_hangs = False
        # (board, whether they write) -> the requests that it served, in the order of their starts
        self._served: dict[tuple[str, bool], list[Operation]] = defaultdict(list)
        for operation in operations:
            if operation.status in SERVED_STATUSES:
                self._served[answering_board(operation), operation.value is not None].append(operation)

    def follow(self, operation: Operation, ended_ns: int) -> None:
        is_served, waited_ns = operation.status in SERVED_STATUSES, ended_ns - operation.invoked_ns
        slow_answers_ns, has_hung = self.state.slow_answers_ns, waited_ns >= HUNG_SHARE * self._timeout_ns
        if is_served and 2 * waited_ns > self._timeout_ns:
            slow_answers_ns[:] = [ended_ns]
        # If an answer has lately taken half as long as a client waits, the boards may only be overloaded.
        was_slow_lately = any(operation.invoked_ns - at_ns <= self._run.progress_ns for at_ns in slow_answers_ns)
        if has_hung and not is_served and was_slow_lately:
            return
        # A read that its first board leaves unanswered goes on to others.
        board = operation.tried[0] if operation.tried and not is_served else answering_board(operation)
        if board not in self._find_owing_boards(operation, operation):
            return
        self.owed_count += 1
        is_left_to_leader = operation.value is not None and not self._shares_writes
        group = (QUORUM, "write") if is_left_to_leader else (board, operation.operation)
        if not is_served:
            self._note_silence(group, board, operation, ended_ns)
            if has_hung and waited_ns >= MIN_WAIT_NS:
                self._note_hang(board, operation, ended_ns)
        elif is_left_to_leader:
            if operation.status == "ok":  # any board can tell that a `cas` does not match
                self.state.silences.pop(group, None)
        elif (silence := self.state.silences.pop(group, None)) and (longer_silence := silence.after_answer(operation)):
            self.state.silences[group] = longer_silence

    def _find_owing_boards(self, first: Operation, last: Operation) -> frozenset[str]:
        """The boards that owed all requests from one to the other. They get some time to recover before the first."""
        duties = self._duties if first is last else self._lasting_duties  # a mishap in between ends no duty
        return duties.find_owing_boards(
            first.invoked_ns - self._run.progress_ns // 2,
            min(last.finished_ns or last.gave_up_ns or 0, last.invoked_ns + ATTEMPT_NS),
        )

    def _note_silence(self, group: tuple[str, str], board: str, operation: Operation, ended_ns: int) -> None:
        run, (debtor, kind) = self._run, group
        silence = self.state.silences.get(group, Silence(()))
        if silence.examples and board not in self._find_owing_boards(silence.examples[0], operation):
            silence = Silence(())  # a fault has come in between, and the time limit begins again
        silence = self.state.silences[group] = silence.after_silence(operation)
        from_ns = silence.examples[0].invoked_ns
        end_ns = run.timeline.find_deadline_ns(from_ns, run.progress_ns, ())
        if operation.invoked_ns < end_ns - min(ATTEMPT_NS, run.progress_ns // 2):
            return
        if silence.unanswered_count < (MIN_STALLED_WRITES if debtor == QUORUM else MIN_UNANSWERED):
            return
        if debtor in self._reported_boards:
            return
        self._reported_boards.add(debtor)
        members = ", ".join(sorted(self._find_owing_boards(silence.examples[0], operation)))
        reason = "they were a connected quorum" if debtor == QUORUM else "it was connected to a quorum"
        self._findings.wrong(
            f"{debtor or members} did not serve {silence.unanswered_count} of {silence.request_count} {kind} requests"
            f" from {run.moment(from_ns)} to {run.moment(ended_ns)}, although {reason}; the limit is"
            f" {run.progress_ns / 1e9:g} s",
            *silence.examples,
            causes=[deadline(end_ns - run.progress_ns, run.progress_ns)],
            kind=FindingKind.REFUSAL,
        )

    def _note_hang(self, board: str, operation: Operation, ended_ns: int) -> None:
        """A change of leader may lose several requests at once. So those count as one, unless an answer parts them."""
        run, hung_requests = self._run, self.state.hung_requests
        calm_from_ns = max(run.zero_ns, operation.invoked_ns - run.progress_ns // 2)
        calm_until_ns = min(run.ended_ns, ended_ns)
        if not overlaps_of(run.stretches.of_cluster, calm_from_ns, calm_until_ns, calm_until_ns - calm_from_ns):
            return
        served = self._served[board, operation.value is not None]
        index = bisect_right(served, operation.invoked_ns, key=lambda request: request.invoked_ns)
        if index == len(served) or end_time_ns(served[index]) - operation.invoked_ns > MIN_WAIT_NS:
            return  # the board stood still, which is for the first rule to judge
        if hung_requests and not (index and served[index - 1].invoked_ns > hung_requests[-1].invoked_ns):
            return
        recent = [request for request in hung_requests if ended_ns - request.invoked_ns < DROPS_WINDOW_NS]
        hung_requests[:] = [*recent[1 - MIN_UNANSWERED :], operation]
        if len(hung_requests) == MIN_UNANSWERED and not self._has_reported_hangs:
            self._has_reported_hangs = True
            self._findings.wrong(
                f"{board} left {operation.operation} of {operation.key!r} unanswered for {self._timeout_ns / 1e9:g} s"
                " while no fault touched any board or link, and answered later requests at once;"
                f" {format_count(MIN_UNANSWERED - 1, 'earlier request')} fared the same",
                *hung_requests,
                kind=FindingKind.REFUSAL,
            )


def report_stale_boards(run: Run, duties: Duties, findings: Findings, operations: Sequence[Operation]) -> None:
    """Reports each board's first answer with a value that it should have replaced by then."""
    replaced_values, reads = ReplacedValues(operations), ok_operations(operations, "get")
    reported_boards = set()
    for read in reads:
        board, due_ns = answering_board(read), read.invoked_ns - run.converge_ns
        if board in reported_boards or not run.piece.has(read.invoked_ns):
            continue
        writes = [write for write in replaced_values.list_replacing_writes(read) if end_time_ns(write) <= due_ns]
        owing_boards = duties.find_owing_boards(due_ns, end_time_ns(read)) if writes else frozenset[str]()
        writes = [write for write in writes if {board, answering_board(write)} <= owing_boards]
        if not writes:
            continue
        reported_boards.add(board)
        write, stale_answer = min(writes, key=end_time_ns), (board, read.key, read.result)
        last_read = [one for one in reads if (answering_board(one), one.key, one.result) == stale_answer][-1]
        findings.wrong(
            f"{board} was behind for {(last_read.invoked_ns - end_time_ns(write)) / 1e9:.1f} s, although it was"
            f" connected to a quorum: it still answered {read.result!r} for {read.key!r}, which a write at"
            f" {answering_board(write)} had replaced at {run.moment(end_time_ns(write))}; the limit is"
            f" {run.converge_ns / 1e9:g} s",
            write,
            read,
            causes=[deadline(due_ns, run.converge_ns)],
            kind=FindingKind.STALE,
        )


def check(run: Run) -> Check:
    findings, duties = Findings("service", run.piece), Duties(run)
    operations = [operation for operation in all_operations(run.history) if operation.purpose != CLOSING]
    watch = ServiceWatch(run, duties, findings, operations)
    ends = ((operation.finished_ns or operation.gave_up_ns or 0, operation) for operation in operations)
    for ended_ns, operation in sorted(ends, key=lambda end: end[0]):
        if ended_ns and run.piece.has(ended_ns) and operation.status not in HOSTS_OWN_STATUSES:
            watch.follow(operation, ended_ns)
    if not run.piece.is_last:
        run.piece.totals.setdefault(STATE_KEY, watch.state)
    # Under a stronger promise, any stale answer fails `linearizability`.
    if may_be_stale := run.plan.workload.consistency in WEAK_LEVELS:
        report_stale_boards(run, duties, findings, operations)
    if not (owed_count := findings.count("requests_owed", watch.owed_count)):
        return findings.not_tested(f"no quorum stayed connected for {run.progress_ns / 2e9:g} s")
    return findings.check(
        f"of {format_count(owed_count, 'request')} to boards that were connected to a quorum, none shows a lasting"
        f" silence{' or a stale board' if may_be_stale else ''}"
    )
