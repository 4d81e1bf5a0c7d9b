"""Finds the stalls in which progress was due, for the check `majority`. majority.py has the rule."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from hashlib import sha256
from itertools import pairwise

from brownout_node.core import codec, schema

from ..history.finding_kinds import FindingKind, Remedy
from ..history.piece import STATE_PREFIX
from ..history.types import Check, Operation, Outcome
from ..protocols.operations import LOG_OPERATIONS, NEEDS_ALL
from ..protocols.registry import HUB, MAJORITY
from ..util.plurals import format_count, join_names
from .analysis.run.run import Run
from .analysis.service.waiting import LOG, REFUSALS, find_last_failure_ns
from .analysis.timeline.mishaps import STALL_KINDS
from .evidence import Findings, deadline
from .lagging import report_lagging_voters
from .liveness import SINGLE_BOARD_OPERATIONS, select_writes
from .missing_votes import report_missing_votes
from .quorums import QuorumTimeline

EMPTY_BATCH_ID = sha256(codec.pack(schema.BATCH, ([],))).digest()[:8].hex()
MIN_REPORTED_STALL_NS = 1_000_000_000
MAX_EVIDENCE_OPERATIONS = 4
MIN_STALLED_WRITES = 20  # fewer may all have gone to boards that leave writes to a leader


@dataclass(frozen=True)
class Request:
    """An operation that was waiting at a board from this time on. is_pooled: the board said that it had taken it."""

    at_ns: int
    board: str
    operation: Operation
    is_pooled: bool

    def is_answered_by(self, at_ns: int) -> bool:
        return self.operation.finished_ns is not None and self.operation.finished_ns < at_ns


class ProgressChecker:
    """Judges the stalls of one class of requests. needs: by default what the protocol promises as a whole."""

    def __init__(self, run: Run, counts_only_writes: bool = False, needs: str = "") -> None:
        self._run, self._counts_only_writes = run, counts_only_writes
        self._needs = needs or run.limits.progress_needs or MAJORITY  # in earlier releases
        self._has_takers = run.piece.add_up(f"{STATE_PREFIX}majority.has_takers", bool(run.takers), max)

    @cached_property
    def _quorums(self) -> QuorumTimeline:
        return QuorumTimeline(self._run, self._needs)

    @cached_property
    def _lasting_quorums(self) -> QuorumTimeline:
        if self._run.stretches.across_standstills is self._run.stretches:
            return self._quorums
        return QuorumTimeline(self._run, self._needs, across_standstills=True)

    def judge_stalls(self, findings: Findings) -> int:
        """Returns the number of those that only delays outside the boards excuse."""
        return sum(
            self._judge_stall(from_ns, until_ns, findings)
            for from_ns, until_ns in self._find_stalls()
            if until_ns - from_ns >= self._run.progress_ns
        )

    def check(self, findings: Findings, group_checkers: Iterable[ProgressChecker] = ()) -> Check:
        """group_checkers: their stalls are reported in the same check."""
        run = self._run
        unseen_count = sum(checker.judge_stalls(findings) for checker in (*group_checkers, self))
        if run.has_log:
            report_lagging_voters(run, self._lasting_quorums, findings)
        if run.has_log and run.has_examination:
            report_missing_votes(run, self._quorums, findings)
        tested_count, unseen_fault_count = self._count_tested_faults()
        tested_count = findings.count("outages_of_a_minority_checked", tested_count)
        downtime_ns = max(map(run.add_up_longest_downtime_ns, (LOG, *run.group_waits)))
        findings.metrics |= {
            "progress_needs": self._needs,
            "longest_stall_s": round(downtime_ns / 1e9, 3) if self._requests or downtime_ns else None,
        }
        # What a mishap has voided is counted by the check `faults`, and leaves no doubt here.
        doubtful_count = max(unseen_count, unseen_fault_count) if run.timeline.has_doubts else 0
        findings.unseen(doubtful_count, tested_count, "enough voters were connected to test their progress")
        if not tested_count:
            return findings.not_tested(
                f"this check needs a fault that lasts {self._bound_text} while a quorum stays connected"
            )
        summary = f"the cluster kept working during {format_count(tested_count, 'fault')}"
        if downtime_ns >= MIN_REPORTED_STALL_NS:
            summary += f"; the run's longest downtime was {downtime_ns / 1e9:.1f} s"
        return findings.check(summary)

    @property
    def _bound_text(self) -> str:
        return f"{self._run.progress_ns / 1e9:g} s"

    def _describe_span(self, from_ns: int, until_ns: int) -> str:
        return f"{(until_ns - from_ns) / 1e9:.1f} s, from {self._run.moment(from_ns)}"

    @property
    def _stall_words(self) -> str:
        if self._counts_only_writes:
            return "no write succeeded for"
        return "nothing was decided for" if self._uses_log else "no operation succeeded for"

    # What was asked, and what was done.

    @cached_property
    def _uses_log(self) -> bool:
        return self._run.has_log and any(entry.operation in LOG_OPERATIONS for entry in self._run.history.operations)

    @cached_property
    def _requests(self) -> list[Request]:
        return sorted(self._find_requests(), key=lambda request: request.at_ns)

    @cached_property
    def _request_times_ns(self) -> list[int]:
        return [request.at_ns for request in self._requests]

    @cached_property
    def _operations(self) -> list[Operation]:
        """The operations that no board can answer by itself."""
        operations = self._run.history.operations
        if self._uses_log:
            return [operation for operation in operations if operation.operation in LOG_OPERATIONS]
        ignored = [] if self._run.plan.workload.model else list(SINGLE_BOARD_OPERATIONS)
        for group in self._run.manifest.operation_groups:
            ignored += group["operations"] if group["needs"] == NEEDS_ALL else ()
        operations = [operation for operation in operations if operation.operation not in ignored]
        return select_writes(self._run, operations) if self._counts_only_writes else operations

    def _find_requests(self) -> Iterator[Request]:
        """A log's boards say when they have taken an operation. Of others only the client's side is known."""
        run = self._run
        for operation in filter(run.was_taken, self._operations):
            is_unserved = operation.finished_ns is None or operation.status in REFUSALS
            if not self._uses_log or (is_unserved and (operation.client, operation.request) not in run.takers):
                # a record without any such events has only the clients' word for it
                yield Request(operation.invoked_ns, operation.board, operation, self._uses_log and not self._has_takers)
        operations = {(operation.client, operation.request): operation for operation in self._operations}
        for event in run.of("submitted") if self._uses_log else ():
            if submitted := operations.get((event.fields["client"], event.fields["request"])):
                yield Request(run.times.happened_ns(event), event.board, submitted, True)

    @cached_property
    def _progress_times_ns(self) -> list[int]:
        run = self._run
        times_ns: list[int] = []
        if self._uses_log:
            decided_ns: dict[int, int] = {}
            for event in run.of("decided"):
                if event.fields["value_id"] != EMPTY_BATCH_ID:
                    height, at_ns = event.fields["height"], run.times.happened_ns(event)
                    decided_ns[height] = min(at_ns, decided_ns.get(height, at_ns))
            times_ns += decided_ns.values()
        if not self._uses_log or run.gapped or run.manifest.is_in_progress:
            times_ns += [
                operation.finished_ns
                for operation in self._operations
                if operation.finished_ns and (operation.outcome is Outcome.OK or operation.status == "mismatch")
            ]
        return sorted(times_ns)

    def _requests_between(self, from_ns: int, until_ns: int) -> Sequence[Request]:
        times_ns = self._request_times_ns
        return self._requests[bisect_left(times_ns, from_ns) : bisect_right(times_ns, until_ns)]

    def _find_stalls(self) -> Iterator[tuple[int, int]]:
        """Yields each time (from, until) from a request of the campaign to the next progress.

        If none ever comes, the time ends with the campaign, and liveness.py judges the rest.
        """
        run = self._run
        end_ns = max(run.healed_ns, *(run.undone_ns(outage) for outage in run.outages), 0)
        if storm := run.manifest.storm:  # it may have ended the campaign before any heal was recorded
            end_ns = max(end_ns, min(storm["until_ns"], run.zero_ns + int(run.history.plan["duration_s"] * 1e9)))
        progress_ns = [at_ns for at_ns in self._progress_times_ns if run.zero_ns < at_ns < end_ns]
        last_ns = next((at_ns for at_ns in self._progress_times_ns if at_ns >= end_ns), end_ns)
        for from_ns, until_ns in pairwise([run.zero_ns, *progress_ns, last_ns]):
            requests = self._requests_between(from_ns, min(until_ns, end_ns))
            if first := next((request for request in requests if not self._was_decided(request, from_ns)), None):
                yield first.at_ns, until_ns

    def _was_decided(self, request: Request, by_ns: int) -> bool:
        """Whether the board was only behind when it took the request: others had applied it already."""
        applied_ns = self._applied_ns.get((request.operation.client, request.operation.request))
        return applied_ns is not None and applied_ns <= by_ns + self._run.progress_ns // 100

    @cached_property
    def _applied_ns(self) -> Mapping[tuple[int, int], int]:
        applied_ns: dict[tuple[int, int], int] = {}
        for event in self._run.of("applied") if self._run.has_log else ():
            key, at_ns = (event.fields["client"], event.fields["request"]), self._run.times.happened_ns(event)
            applied_ns[key] = min(at_ns, applied_ns.get(key, at_ns))
        return applied_ns

    # Judging.

    def _judge_stall(self, from_ns: int, until_ns: int, findings: Findings) -> bool:
        """Reports the stall if progress was due in it. Returns whether only delays outside the boards excuse it."""
        run, is_unseen, doubt = self._run, False, None
        requests = [
            request for request in self._requests_between(from_ns, until_ns) if not self._was_decided(request, from_ns)
        ]
        starts_ns = {*(request.at_ns for request in requests), *self._quorums.changes_between(from_ns, until_ns)}
        starts_ns.add(until_ns - run.seen_ns(from_ns, until_ns))
        for start_ns in sorted(starts_ns):
            if start_ns + run.progress_ns > until_ns:
                break
            end_ns = run.timeline.find_deadline_ns(start_ns, run.progress_ns, ())
            is_excused = end_ns > until_ns
            if is_excused and (is_unseen or run.timeline.is_deadline_void(start_ns, until_ns, run.progress_ns)):
                continue
            end_ns = min(end_ns, until_ns)
            if not run.piece.has(end_ns) or not (waiting := self._find_waiting(requests, start_ns, end_ns, until_ns)):
                continue
            detail = self._describe_stall(from_ns, until_ns, start_ns, end_ns)
            if is_excused:
                is_unseen = True
                if run.timeline.measure_settling_ns(start_ns, until_ns):
                    doubt = f"{detail}, in which the gateway may have been back", ""
            elif self._may_have_ended_by(waiting, end_ns, until_ns):
                doubt = doubt or (f"{detail}, but no client asked just when it had passed", Remedy.MORE_LOAD)
            else:
                operations = {id(request.operation): request.operation for request in waiting}.values()
                findings.wrong(
                    detail,
                    *(outage.applied for outage in run.outages_in(start_ns, end_ns)),
                    *list(operations)[:MAX_EVIDENCE_OPERATIONS],
                    causes=[deadline(end_ns - run.progress_ns, run.progress_ns)],
                    kind=FindingKind.REFUSAL,
                    remedy=self._suggest_weaker_promise(start_ns, end_ns, until_ns),
                )
                return False
        if doubt is not None:
            self._report_doubt(findings, *doubt)
        return is_unseen

    def _report_doubt(self, findings: Findings, detail: str, remedy: str) -> None:
        findings.open(detail, remedy=remedy)

    def _describe_stall(self, from_ns: int, until_ns: int, start_ns: int, end_ns: int) -> str:
        """start_ns, end_ns: of the time in which progress was due."""
        run, members = self._run, self._lasting_quorums.members(start_ns, end_ns)
        excused_s = (end_ns - start_ns - run.timeline.unhindered_ns(start_ns, end_ns, ())) / 1e9
        return (
            f"{self._stall_words} {self._describe_span(from_ns, until_ns)}, although"
            f" {self._describe_quorum(members)} from {run.moment(start_ns)}; the limit is {self._bound_text}"
            + (f", not counting {excused_s:.1f} s of infrastructure failures" if excused_s else "")
        )

    def _may_have_ended_by(self, waiting: Sequence[Request], end_ns: int, until_ns: int) -> bool:
        """Whether the boards may have worked again by the deadline, and only the next request came later."""
        if self._uses_log or until_ns not in self._progress_times_ns:
            return False
        late = [request for request in waiting if find_last_failure_ns(request.operation) >= end_ns]
        # Refusals show nothing while another board, which may have become the leader, is not asked.
        is_refused = all(request.operation.status in REFUSALS for request in late)
        return is_refused and {request.board for request in late} < {request.board for request in waiting}

    def _suggest_weaker_promise(self, start_ns: int, end_ns: int, until_ns: int) -> str:
        """For a stall of a user's code that ended once the absent voters were back.

        start_ns, end_ns: of the time in which progress was due. until_ns: when the stall ended.
        """
        run, members = self._run, self._lasting_quorums.members(start_ns, end_ns)
        absent = [board for board in run.voters if board not in members]
        outages = [outage for outage in run.outages_in(start_ns, end_ns) if not outage.boards.isdisjoint(absent)]
        if run.has_log or not outages or until_ns not in self._progress_times_ns:
            return ""

        # Work that resumed without those boards did not need them. If it resumed too long after their return, the
        # weaker promise would be broken as well.
        returned_ns = max(run.date_end(outage).earliest_ns for outage in outages)
        if not returned_ns <= until_ns < returned_ns + run.progress_ns:
            return ""
        return f"the boards worked again with {join_names(absent)} back; {self._weaker_promise}"

    @property
    def _weaker_promise(self) -> str:
        return 'if they need not work without a board, set progress_needs = "all" in [checks]'

    def _find_waiting(self, requests: Sequence[Request], start_ns: int, end_ns: int, until_ns: int) -> list[Request]:
        """The requests which show that a quorum had work to do from `start_ns` to `end_ns`, if any do."""
        members = self._lasting_quorums.members(start_ns, end_ns)
        requests = [request for request in requests if request.board in members]
        pooled = [  # a board keeps these until they are decided, or until it restarts
            request
            for request in requests
            if request.is_pooled
            and request.at_ns <= start_ns
            and (not request.is_answered_by(end_ns) or request.operation.status in REFUSALS)
            and self._quorums.boot_during(request.board, request.at_ns, end_ns)
        ]
        if pooled:
            return pooled
        # Any other request may be dropped, or refused on all boards but a leader. So clients must have gone on asking,
        # and either got no answer or been refused everywhere.
        requests = [
            request
            for request in requests
            if request.at_ns >= start_ns and self._lasting_quorums.can_serve_clients(request.board, start_ns, end_ns)
        ]
        # A request that came after the bound and was served does not show that anybody had asked within it.
        requests = [one for one in requests if one.at_ns <= end_ns or one.operation.outcome is not Outcome.OK]
        # Nor does one that came after the quorum had broken up.
        requests = requests[: bisect_left(requests, True, key=lambda one: self._has_broken_up(start_ns, end_ns, one))]
        middle_ns = (start_ns + end_ns) // 2
        if not requests or requests[0].at_ns > start_ns or requests[-1].at_ns < middle_ns:
            return []
        return requests if self._are_enough(requests, members, middle_ns, until_ns) else []

    def _has_broken_up(self, start_ns: int, end_ns: int, request: Request) -> bool:
        members = self._lasting_quorums.members
        return request.at_ns > end_ns and members(start_ns, request.at_ns) != members(start_ns, end_ns)

    def _are_enough(self, requests: Sequence[Request], members: frozenset[str], middle_ns: int, until_ns: int) -> bool:
        if self._counts_only_writes and len(requests) < MIN_STALLED_WRITES:
            return False
        unanswered = (request for request in requests if not request.is_answered_by(until_ns))
        is_unanswered = any(not self._run.timeline.was_hindered(one.at_ns, one.at_ns, ()) for one in unanswered)
        return is_unanswered or {request.board for request in requests if request.at_ns >= middle_ns} == members

    def _describe_quorum(self, members: frozenset[str]) -> str:
        names = ", ".join(board for board in self._run.voters if board in members)
        through = ", directly or through one of them," if self._needs == HUB else ""
        return f"{names} were up and could reach each other{through}"

    def _count_tested_faults(self) -> tuple[int, int]:
        """Counts the faults during which progress was due for a whole bound: (observed, hidden by a mishap)."""
        run, tested_count, unseen_count = self._run, 0, 0
        for outage in run.outages_in_piece:
            last_start_ns = run.undone_ns(outage) - run.progress_ns
            if last_start_ns < outage.from_ns:
                continue
            starts_ns = (outage.from_ns, *self._quorums.changes_between(outage.from_ns, last_start_ns), last_start_ns)
            due_starts_ns = (start_ns for start_ns in starts_ns if self._was_progress_due(start_ns))
            is_due = False
            for start_ns in due_starts_ns:
                is_due = True
                if self._is_testable(start_ns, start_ns + run.progress_ns):
                    tested_count += outage.fault in run.effective
                    break
            else:
                unseen_count += is_due
        return tested_count, unseen_count

    def _is_testable(self, from_ns: int, until_ns: int) -> bool:
        """Starvation alone hides nothing: progress in spite of it counts, and a stall during it is judged by itself."""
        run, members = self._run, self._quorums.members(from_ns, until_ns)
        if run.seen_ns(from_ns, until_ns, *members) == until_ns - from_ns:
            return True
        mishaps = run.timeline.mishaps_between(from_ns, until_ns)
        has_mishap = any(mishap.kind in STALL_KINDS or not members.isdisjoint(mishap.boards) for mishap in mishaps)
        return bool(run.timeline.starved_ns) and not has_mishap

    def _was_progress_due(self, start_ns: int) -> bool:
        end_ns = start_ns + self._run.progress_ns
        members = self._quorums.members(start_ns, end_ns)
        return any(request.board in members for request in self._requests_between(start_ns, end_ns))
