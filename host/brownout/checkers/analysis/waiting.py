"""How long clients waited: the latency of each operation, and the outages in which none was served.

Both count from an operation's planned start. An operation that timed out or was refused was never served, so it counts
as having taken more than its timeout. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable
from itertools import accumulate
from typing import NamedTuple

from ...consistency.workloads.model import STRONG
from ...history.fault_dates import Dated
from ...history.types import Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS
from .delays import Delays
from .distribution import Duration
from .interval_index import IntervalIndex
from .run_index import RunIndex
from .timeline import Timeline

LOG, GOSSIP = "log", "gossip"  # one board answers a gossip operation by itself; all others count as the log's
REFUSALS = frozenset(("busy", "refused", "stale", "unsent"))
AFTERMATH_NS = 2_000_000_000  # waiting that begins this soon after a fault's end may be due to the fault


class Request(NamedTuple):
    """until_ns: when it was served, or else how long its client would have waited."""

    planned_ns: int
    until_ns: int
    is_served: bool
    is_refused: bool
    name: str
    shows_service: bool = True  # false for a read that a board may answer alone: it neither begins nor ends an outage
    touched_by: tuple[str, ...] = ()  # as in Duration

    @property
    def latency(self) -> Duration:
        return Duration((self.until_ns - self.planned_ns) / 1e6, not self.is_served).mark_touched_by(self.touched_by)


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
    return {name: sorted(class_requests) for name, class_requests in requests.items()}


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
    if operation.finished_ns is not None and not is_refused:
        return Request(planned_ns, operation.finished_ns, True, False, operation.operation)
    # An error may come at once, as from a server that is still starting. Its client would have waited longer.
    gave_up_ns = None if operation.status == "error" else operation.gave_up_ns
    until_ns = max(operation.invoked_ns, gave_up_ns or timed_out_ns)
    return Request(planned_ns, until_ns, False, is_refused, operation.operation)


class Waits:
    """The requests of one class. outages_ns: (from, until) for each time in which some waited and none was served."""

    def __init__(self, requests: list[Request], delays: Delays | None = None) -> None:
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
        self.outages_ns = list(self._split_at_answers(self._periods_ns))
        self._outages = IntervalIndex(self.outages_ns, lambda outage: outage)

    def planned_between(self, from_ns: int, until_ns: int) -> list[Request]:
        return self.requests[bisect_left(self._planned_ns, from_ns) : bisect_left(self._planned_ns, until_ns)]

    def longest_outage(self, from_ns: int, until_ns: int) -> Duration | None:
        """The longest part of an outage in that period; None if no request waited in it."""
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
        """`measure_downtime` with its error. Clients time their own requests, so only the fault's dates are inexact."""
        downtime = self.measure_downtime(beginning.at_ns, max(beginning.at_ns, end.at_ns))
        if downtime is None:
            return None
        shortest = self.measure_downtime(beginning.latest_ns, max(beginning.latest_ns, end.earliest_ns))
        longest = self.measure_downtime(beginning.earliest_ns, max(beginning.latest_ns, end.latest_ns))
        return downtime.with_bounds(shortest.ms if shortest else 0.0, (longest or downtime).ms)

    def measure_downtime(self, from_ns: int, until_ns: int) -> Duration | None:
        """The longest outage that a fault of that period may have caused: from its start until service has returned.

        It has returned once a request is served that was planned after the fault's end. If there were such requests
        and none was, the figure is only a lower bound, even if the longest outage so far has ended.
        """
        # Under a sparse load, the next request may come much later, and wait for a reason of its own. So after a short
        # time, only waiting that is already going on counts.
        last_ns = until_ns + AFTERMATH_NS
        if count := bisect_right(self._periods_ns, last_ns, key=lambda period: period[0]):
            last_ns = max(last_ns, self._periods_ns[count - 1][1])
        index = bisect_left(self._served_planned_ns, until_ns)
        if index < len(self._served_planned_ns):
            return self.longest_outage(from_ns, min(last_ns, self._earliest_answers_ns[index]))
        longest = self.longest_outage(from_ns, last_ns)
        was_asked_later = bool(self._telling_requests) and self._telling_requests[-1].planned_ns >= until_ns
        return longest._replace(is_unfinished=True) if longest is not None and was_asked_later else longest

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
