"""How long clients waited for each operation, and for how long the cluster served none. See also downtime.py.

A latency counts from an operation's planned start. An operation that timed out or was refused was never served, so
it counts as having taken more than its timeout. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable
from functools import cached_property
from itertools import accumulate, pairwise
from statistics import median_low

from ...consistency.workloads.model import STRONG
from ...history.fault_dates import Dated
from ...history.types import Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS
from .client_request import Request
from .delays import Delays
from .distribution import Duration
from .downtime import ServiceReach
from .interval_index import IntervalIndex, Span
from .judged_time import JudgedTime
from .run_index import RunIndex
from .timeline import Timeline

LOG, GOSSIP = "log", "gossip"  # one board answers a gossip operation by itself; all others count as the log's
REFUSALS = frozenset(("busy", "refused", "stale", "unsent"))
ATTEMPT_NS = 1_500_000_000  # after this time, a client asks another board
AFTERMATH_NS = 2_000_000_000  # waiting that begins this soon after a fault's end may be due to the fault


def find_requests(run: RunIndex, timeline: Timeline, *, may_read_alone: bool = False) -> dict[str, list[Request]]:
    """LOG and GOSSIP -> the run's operations of that class, in order of their planned start.

    may_read_alone: a board may answer reads while no write can succeed, so only writes show that there is service.
    """
    timeout_ns = round(run.plan.workload.operation_timeout_s * 1e9)
    has_gossip = "gossip" in run.manifest.protocols
    gossip_names = (*GOSSIP_OPERATIONS, *LOCAL_READ_OPERATIONS) if has_gossip else ()
    requests: dict[str, list[Request]] = {LOG: [], GOSSIP: []}
    read_names = _find_read_names(run, gossip_names) if may_read_alone else ()
    # Where reads may be stale, a board can also tell by itself that a `cas` does not match.
    may_mismatch_alone = may_read_alone and run.plan.workload.consistency not in (None, STRONG)
    for operation in run.history.operations:
        request = _read_request(operation, min(operation.invoked_ns + timeout_ns, run.ended_ns), timeline)
        if operation.operation in read_names or (may_mismatch_alone and operation.status == "mismatch"):
            request = request._replace(shows_service=False)
        if not timeline.delays.is_empty:
            request = request._replace(touched_by=timeline.delays.mark(request.latency, request.planned_ns).touched_by)
        requests[GOSSIP if operation.operation in gossip_names else LOG].append(request)
    return {name: sorted(class_requests, key=lambda request: request[:5]) for name, class_requests in requests.items()}


def _find_read_names(run: RunIndex, gossip_names: Container[str]) -> set[str]:
    """The operations that carry no value. Empty if the load has no others, since reads are then all the service."""
    operations = [operation for operation in run.history.operations if operation.operation not in gossip_names]
    write_names = {operation.operation for operation in operations if operation.value is not None}
    return {operation.operation for operation in operations} - write_names if write_names else set()


def _is_refused(operation: Operation, timeline: Timeline) -> bool:
    """`full` is the result of an operation on a full store, but also how a board with failed flash refuses any."""
    if operation.status == "full" and operation.finished_ns is not None:
        return (operation.answered or operation.board) not in timeline.period_at(operation.finished_ns).running
    return operation.outcome is Outcome.FAIL and operation.status in REFUSALS


def _read_request(operation: Operation, timed_out_ns: int, timeline: Timeline) -> Request:
    planned_ns = operation.invoked_ns if operation.planned_ns is None else operation.planned_ns
    is_refused = _is_refused(operation, timeline)
    boards = operation.tried or [operation.board]
    tries = tuple((operation.invoked_ns + index * ATTEMPT_NS, board) for index, board in enumerate(boards))
    if operation.finished_ns is not None and not is_refused:
        # Any board can tell by itself that it has forgotten a client.
        shows_service = operation.status != "expired"
        return Request(planned_ns, operation.finished_ns, True, False, operation.operation, shows_service, tries)
    # An error may come at once, as from a server that is still starting. Its client would have waited longer.
    gave_up_ns = None if operation.status == "error" else operation.gave_up_ns
    until_ns = max(operation.invoked_ns, gave_up_ns or timed_out_ns)
    turned_down_ns = operation.gave_up_ns if operation.status == "error" else operation.finished_ns
    return Request(planned_ns, until_ns, False, is_refused, operation.operation, True, tries, turned_down_ns)


class Waits:
    """The requests of one class.

    reach: says which boards could answer. Without it, an outage is any time in which some request waited and none was
        served, as earlier releases defined it.
    """

    def __init__(
        self,
        requests: list[Request],
        delays: Delays | None = None,
        *,
        reach: ServiceReach | None = None,
        judged_time: JudgedTime | None = None,
    ) -> None:
        self._reach, self._judged_time = reach, judged_time or JudgedTime()
        self.requests = requests
        self._delays = delays or Delays(())
        self._planned_ns = [request.planned_ns for request in requests]
        self._telling_requests = [request for request in requests if request.shows_service]
        self.served_ns = sorted(request.until_ns for request in self._telling_requests if request.is_served)
        served = [request for request in self._telling_requests if request.is_served]
        self._served_planned_ns = [request.planned_ns for request in served]
        # For each of those, the earliest answer to it or to a later one.
        self._earliest_answers_ns = list(accumulate((request.until_ns for request in reversed(served)), min))[::-1]
        self._periods_ns = self._merge_waits()

    @cached_property
    def outages_ns(self) -> list[Span]:
        """(from, until) for each judged time without service, in order."""
        if self._reach is None:
            return list(self._split_at_answers(self._periods_ns))
        return self._judged_time.restrict(self._reach.find_outages(self._telling_requests, self.served_ns))

    @cached_property
    def _outages(self) -> IntervalIndex[Span]:
        return IntervalIndex(self.outages_ns, lambda outage: outage)

    def planned_between(self, from_ns: int, until_ns: int) -> list[Request]:
        return self.requests[bisect_left(self._planned_ns, from_ns) : bisect_left(self._planned_ns, until_ns)]

    def longest_outage(self, from_ns: int, until_ns: int) -> Duration | None:
        """The longest part of an outage in that period; None if it has none."""
        parts = [
            (min(until_ns, end_ns) - max(from_ns, start_ns), end_ns)
            for start_ns, end_ns in self._outages.iter_overlapping(from_ns, until_ns)
        ]
        if not parts:
            return None
        length_ns, end_ns = max(parts)
        is_never_served = not self.served_ns or self.served_ns[-1] < end_ns
        outage = Duration(length_ns / 1e6, is_never_served and end_ns <= until_ns)
        return self._delays.mark(outage, min(until_ns, end_ns) - length_ns)

    def measure_fault_downtime(self, beginning: Dated, end: Dated) -> Duration | None:
        """`measure_downtime` with its error. None if nothing is known, since nobody asked in all that time."""
        from_ns, until_ns = beginning.at_ns, max(beginning.at_ns, end.at_ns)
        return_ns = self.find_return_ns(until_ns)
        downtime = self.measure_downtime(from_ns, until_ns)
        if downtime is None and not self.planned_between(from_ns, return_ns):
            return None
        downtime = downtime or Duration(0.0)

        # At best the fault was as short as its dates allow, and the wait for the last answer was just the usual one.
        shortest = self.measure_downtime(beginning.latest_ns, max(beginning.latest_ns, end.earliest_ns))
        shortest_ms = min(downtime.ms, shortest.ms if shortest else 0.0) - self._usual_latency_ms(from_ns, return_ns)
        if self._reach is not None and (dark_end_ns := self._reach.find_dark_end_ns(from_ns, until_ns)):
            # The timeline lets boards return at the latest possible moment. And they may have been able to answer at
            # once, while requests waited at a board that had not noticed them yet.
            outages = self._outages.iter_overlapping(dark_end_ns, dark_end_ns)
            after_dark_ns = max((end_ns - dark_end_ns for _, end_ns in outages), default=0)
            unnoticed_ns = min(self._reach.notice_ns, after_dark_ns)
            shortest_ms -= (end.latest_ns - end.earliest_ns + unnoticed_ns) / 1e6

        # At worst there was no service in all the time between two answers. It has surely returned only at the first
        # answer to a request that came after the fault.
        latest_end_ns = max(beginning.latest_ns, end.latest_ns)
        sure_return_ns = self._find_first_answer_ns(latest_end_ns) or self.find_return_ns(latest_end_ns)
        first, last = bisect_right(self.served_ns, beginning.earliest_ns), bisect_left(self.served_ns, sure_return_ns)
        moments_ns = [beginning.earliest_ns, *self.served_ns[first:last], sure_return_ns]
        longest_ms = max(later_ns - earlier_ns for earlier_ns, later_ns in pairwise(moments_ns)) / 1e6
        return downtime.with_bounds(shortest_ms, longest_ms)

    def _usual_latency_ms(self, from_ns: int, until_ns: int) -> float:
        requests = self.planned_between(from_ns - AFTERMATH_NS, until_ns)
        return median_low([request.latency.ms for request in requests if request.is_served] or [0.0])

    def measure_downtime(self, from_ns: int, until_ns: int) -> Duration | None:
        """The longest outage that a fault of that period may have caused: from its start until service has returned.

        If there were requests after the fault's end and none was served, the figure is only a lower bound, even if the
        longest outage so far has ended.
        """
        longest = self.longest_outage(from_ns, self.find_return_ns(until_ns))
        was_asked_later = bool(self._telling_requests) and self._telling_requests[-1].planned_ns >= until_ns
        if longest is not None and was_asked_later and self._find_first_answer_ns(until_ns) is None:
            return longest._replace(is_unfinished=True)
        return longest

    def find_return_ns(self, healed_ns: int) -> int:
        """Until when an outage counts for a fault that ended then: until a request is served that came later."""
        # Under a sparse load, the next request may come much later, and wait for a reason of its own. So after a short
        # time, only waiting that is already going on counts.
        last_ns = healed_ns + AFTERMATH_NS
        if count := bisect_right(self._periods_ns, last_ns, key=lambda period: period[0]):
            last_ns = max(last_ns, self._periods_ns[count - 1][1])
        return min(last_ns, self._find_first_answer_ns(healed_ns) or last_ns)

    def _find_first_answer_ns(self, planned_from_ns: int) -> int | None:
        index = bisect_left(self._served_planned_ns, planned_from_ns)
        return self._earliest_answers_ns[index] if index < len(self._served_planned_ns) else None

    def _merge_waits(self) -> list[list[int]]:
        """The periods in which at least one request waited.

        One that is never served counts only until any other is. Otherwise a write that went to a dead board would turn
        every pause in the load into an outage, for as long as its client waits.
        """
        periods_ns: list[list[int]] = []
        for planned_ns, until_ns, is_served, *_ in self._telling_requests:
            if not is_served and (index := bisect_right(self.served_ns, planned_ns)) < len(self.served_ns):
                until_ns = min(until_ns, self.served_ns[index])
            if periods_ns and planned_ns <= periods_ns[-1][1]:
                periods_ns[-1][1] = max(periods_ns[-1][1], until_ns)
            else:
                periods_ns.append([planned_ns, until_ns])
        return periods_ns

    def _split_at_answers(self, periods_ns: list[list[int]]) -> Iterable[tuple[int, int]]:
        for from_ns, until_ns in periods_ns:
            answers_ns = self.served_ns[bisect_right(self.served_ns, from_ns) : bisect_left(self.served_ns, until_ns)]
            yield from zip([from_ns, *answers_ns], [*answers_ns, until_ns], strict=True)
