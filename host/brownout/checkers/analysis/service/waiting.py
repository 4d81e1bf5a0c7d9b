"""How long clients waited for each operation, and for how long the cluster served none. See also downtime.py.

A latency counts from an operation's planned start. An operation that timed out or was refused was never served, so
it counts as having taken more than its timeout. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import accumulate, pairwise
from operator import itemgetter
from statistics import median_low

from ....config.campaign.workload import ONSET_ANSWER_COUNT, ONSET_LEAD_S, ONSET_S
from ....consistency.workloads.model import STRONG
from ....history.fault_dates import Dated
from ....history.types import Operation, Outcome
from ....protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS, OperationGroup
from ..stats.distribution import Duration
from ..stats.interval_index import IntervalIndex, Span, subtract_spans
from ..timeline.board_lives import NEVER_NS
from ..timeline.delays import Delays
from ..timeline.judged_time import JudgedTime
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .client_request import Request
from .downtime import Evidence, ServiceReach, join_evidence

LOG, GOSSIP = "log", "gossip"  # one board answers a gossip operation by itself; all others count as the log's
DOWNTIME_OF = "downtime of "  # and the name of a group of operations
REFUSALS = frozenset(("busy", "refused", "stale", "unsent"))
ATTEMPT_NS = 1_500_000_000  # after this time, a client asks another board
RETURN_NS = 2_000_000_000  # waiting that begins this soon after a fault's end may show that service has not returned
RECENT_ANSWER_NS = 50_000_000
MIN_HEAL_OUTAGE_NS = 30_000_000  # more than the time between two dense probes
NOTABLE_OUTAGE_NS = 500_000_000  # a shorter one may be an ordinary wait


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
        request = request._replace(
            is_write=operation.value is not None, is_probe=operation.is_probe, status=operation.status or ""
        )
        if operation.operation in read_names or (may_mismatch_alone and operation.status == "mismatch"):
            request = request._replace(shows_service=False)
        if not timeline.delays.is_empty:
            request = request._replace(touched_by=timeline.delays.mark(request.latency, request.planned_ns).touched_by)
        requests[GOSSIP if operation.operation in gossip_names else LOG].append(request)
    return {name: sorted(class_requests, key=lambda request: request[:5]) for name, class_requests in requests.items()}


def select_group(requests: Iterable[Request], group: OperationGroup) -> list[Request]:
    """Its requests among those of LOG. `refused` is about the data here, so it neither begins nor ends an outage."""
    own_requests = [request for request in requests if request.name in group["operations"]]
    counts_reads = bool(group["needs"]) or not any(request.is_write for request in own_requests)
    return [
        request._replace(shows_service=(counts_reads or request.shows_service) and request.status != "refused")
        for request in own_requests
    ]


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


def list_tries(operation: Operation) -> tuple[tuple[int, str], ...]:
    """When it was sent to which board."""
    boards = operation.tried or [operation.board]
    return tuple((operation.invoked_ns + index * ATTEMPT_NS, board) for index, board in enumerate(boards))


def find_served_try_ns(operation: Operation) -> int:
    """When the try was sent that got the answer. If its board was asked several times, that is taken to be the last."""
    tries = list_tries(operation)
    return max((sent_ns for sent_ns, board in tries if board == operation.answered), default=tries[-1][0])


def find_last_failure_ns(operation: Operation) -> int:
    """The last moment for which a request shows that its board did not serve. A board may have dropped any try."""
    tries_ns = [sent_ns for sent_ns, _board in list_tries(operation)]
    if operation.finished_ns is None or operation.status in REFUSALS:
        return tries_ns[-1]
    served_try_ns = find_served_try_ns(operation)
    if operation.finished_ns - served_try_ns >= NOTABLE_OUTAGE_NS:
        return operation.finished_ns
    return max((sent_ns for sent_ns in tries_ns if sent_ns != served_try_ns), default=0)


def _read_request(operation: Operation, timed_out_ns: int, timeline: Timeline) -> Request:
    planned_ns = operation.invoked_ns if operation.planned_ns is None else operation.planned_ns
    is_refused = _is_refused(operation, timeline)
    tries = list_tries(operation)
    if operation.finished_ns is not None and not is_refused:
        # Any board can tell by itself that it has forgotten a client.
        shows_service = operation.status != "expired"
        request = Request(planned_ns, operation.finished_ns, True, False, operation.operation, shows_service, tries)
        return request._replace(served_try_ns=find_served_try_ns(operation))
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
        return self._judged_time.restrict(self._whole_outages_ns)

    @cached_property
    def _whole_outages_ns(self) -> list[Span]:
        return join_evidence(self._evidence, self.served_ns)

    @cached_property
    def _evidence(self) -> list[Evidence]:
        return [] if self._reach is None else self._reach.list_evidence(self._telling_requests, self.served_ns)

    @cached_property
    def _outages(self) -> IntervalIndex[Span]:
        return IntervalIndex(self.outages_ns, lambda outage: outage)

    def planned_between(self, from_ns: int, until_ns: int) -> list[Request]:
        return self.requests[bisect_left(self._planned_ns, from_ns) : bisect_left(self._planned_ns, until_ns)]

    def list_writes(self, from_ns: int, until_ns: int) -> list[Request]:
        """The writes that were due in that period, and went to a board that could answer.

        The wait at a dead board, or on the small side of a split, shows only how patient the client is. And a
        period such as a blackout has none, since the few writes at its edges would not stand for it. Nor would the
        dense probes, which come just when the boards stall.
        """
        if self._reach is not None and self._reach.is_mostly_dark(from_ns, until_ns):
            return []
        requests = self.planned_between(from_ns, until_ns)
        writes = [request for request in requests if request.is_write and not request.is_probe]
        return [write for write in writes if self._reach is None or self._reach.can_answer(*write.tries[0])]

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

    def find_aftermath_end_ns(self, healed_ns: int, until_ns: int) -> int:
        """Until when outages count for a fault that ended at `healed_ns`, if those that begin by `until_ns` do."""
        if self._telling_requests:  # after the load, nothing is known
            last = self._telling_requests[-1]
            until_ns = min(until_ns, last.until_ns if last.is_served else last.planned_ns)
        for from_ns, end_ns in self._outages.iter_overlapping(until_ns, until_ns):
            # A request that has only just been sent may come to wait for a later cause.
            if until_ns - from_ns >= NOTABLE_OUTAGE_NS:
                return max(end_ns, self.find_return_ns(healed_ns))
        return max(until_ns, self.find_return_ns(healed_ns))

    def find_silence_ns(self, quiet_from_ns: int, healed_ns: int) -> Span | None:
        """From the last answer before a quiet heal until the next request. None if service was not there before it.

        The last write is sent as the silence begins, so an answer between then and the heal shows service.
        """
        served_count = bisect_right(self.served_ns, healed_ns)
        if not served_count or self.served_ns[served_count - 1] < quiet_from_ns - RECENT_ANSWER_NS:
            return None
        index = bisect_left(self._planned_ns, healed_ns)
        return self.served_ns[served_count - 1], self._planned_ns[index] if index < len(self.requests) else NEVER_NS

    def measure_fault_downtime(
        self, beginning: Dated, end: Dated, aftermath_end_ns: int, quiet_from_ns: int | None = None
    ) -> Duration | None:
        """The longest outage until the end of the fault's aftermath, with its error. None if nobody has asked.

        quiet_from_ns: when the clients fell silent for its heal, if they did.
        """
        from_ns, until_ns = beginning.at_ns, max(beginning.at_ns, end.at_ns)
        downtime = self.measure_downtime(from_ns, until_ns, aftermath_end_ns)
        if downtime is None and not self.planned_between(from_ns, aftermath_end_ns):
            return None
        downtime = downtime or Duration(0.0)

        # At best the fault began as late as its dates allow, and the outage was no longer than its sure part.
        shortest_ms = min(downtime.ms, self._measure_sure_ms(beginning.latest_ns, aftermath_end_ns, end))

        # At worst there was no service in all the time between two answers. It has surely returned only at the first
        # answer to a request that came after the fault.
        latest_end_ns = max(beginning.latest_ns, end.latest_ns)
        sure_return_ns = self._find_first_answer_ns(latest_end_ns) or self.find_return_ns(latest_end_ns)
        span_ns = beginning.earliest_ns, max(sure_return_ns, aftermath_end_ns)
        asked_ns = [span_ns]
        # In a silence no client wanted service. It counts only if an outage follows, which may have begun in it.
        silence_ns = None if quiet_from_ns is None else self.find_silence_ns(quiet_from_ns, end.latest_ns)
        has_outage_in_silence = quiet_from_ns is not None
        if silence_ns and not self._is_down_at(silence_ns[1]):
            asked_ns, has_outage_in_silence = subtract_spans(asked_ns, [silence_ns]), False
        longest_ms = max((self._measure_longest_gap_ms(*part_ns) for part_ns in asked_ns), default=0.0)

        # A load may end with requests to boards that never serve, such as followers. If service had returned before,
        # that does not show that it has gone again, and so gives no lower bound.
        has_returned = self._find_first_answer_ns(latest_end_ns) is not None
        if downtime.is_unfinished and has_returned and self._is_last_outage_in_doubt():
            downtime = downtime._replace(is_unfinished=False)
        downtime = downtime.with_bounds(shortest_ms, longest_ms)

        # A long silence makes the error larger than the time. That must not hide an outage which clients have met.
        if has_outage_in_silence and downtime.error_ms >= downtime.ms and shortest_ms * 1e6 > RECENT_ANSWER_NS:
            least_ms = max(shortest_ms, min(downtime.ms, self._measure_dark_ms(beginning.latest_ns, end.earliest_ns)))
            return downtime._replace(ms=least_ms, is_unfinished=True, error_ms=0.0)
        return downtime

    def _measure_dark_ms(self, from_ns: int, until_ns: int) -> float:
        """The longest time in that period in which no board could have answered. It needs no allowance for latency."""
        lengths_ns = (min(until_ns, end_ns) - max(from_ns, start_ns) for start_ns, end_ns in self._dark_spans)
        return max(lengths_ns, default=0) / 1e6

    @cached_property
    def _dark_spans(self) -> list[Span]:
        return join_evidence([piece for piece in self._evidence if piece.board is None], self.served_ns)

    def does_outage_meet_heal(self, end: Dated, aftermath_end_ns: int, quiet_from_ns: int | None) -> bool:
        """Whether an outage lasted until the end of a fault, or followed it. In a quiet heal, whether one may have."""
        if quiet_from_ns is not None:
            silence_ns = self.find_silence_ns(quiet_from_ns, end.latest_ns)
            return silence_ns is None or self._is_down_at(silence_ns[1])
        return self._measure_sure_ms(end.earliest_ns - RECENT_ANSWER_NS, aftermath_end_ns) * 1e6 > MIN_HEAL_OUTAGE_NS

    def _is_down_at(self, at_ns: int) -> bool:
        """Whether the requests from then on met an outage before any of them was served."""
        served_ns = self._find_first_answer_ns(at_ns) or NEVER_NS
        return self._measure_sure_ms(at_ns, served_ns) * 1e6 > RECENT_ANSWER_NS

    def list_onset_gaps(self, edge: Dated, beginning: Dated) -> list[Span]:
        """The times between two answers that lie where the probes are dense, in order.

        edge: the beginning or the end of the fault that has this `beginning`. If service never returns, the last gap
            ends when the last client gives up.
        """
        served_ns = self.served_ns
        first = bisect_right(served_ns, edge.earliest_ns)
        last_by_time = bisect_left(served_ns, edge.latest_ns + round(ONSET_S * 1e9))
        last = max(last_by_time, bisect_right(served_ns, edge.latest_ns) + ONSET_ANSWER_COUNT - 1)
        ends_ns = served_ns[first : last + 1]
        if last >= len(served_ns) and self._periods_ns:
            given_up_ns = self._periods_ns[-1][1]
            ends_ns += [given_up_ns] if given_up_ns > max([edge.latest_ns, *ends_ns]) else []

        # The first gap may reach back to where the probes were sparse. That part counts only if this fault's outage is
        # known to have been going on there.
        start_ns = served_ns[first - 1] if first else 0
        dense_from_ns = edge.earliest_ns - round(ONSET_LEAD_S * 1e9)
        if start_ns < dense_from_ns:
            start_ns = max(start_ns, beginning.earliest_ns)
            for later_start_ns in (dense_from_ns, edge.earliest_ns):
                if start_ns < later_start_ns and not self._measure_sure_ms(start_ns, later_start_ns):
                    start_ns = later_start_ns
        return list(pairwise([start_ns, *ends_ns]))

    def measure_longest_of_gaps(self, gaps_ns: Sequence[Span], beginning: Dated, end: Dated) -> Duration:
        """The longest outage within these gaps of a fault. It lies between the longest sure part and the longest gap.

        The probes' phase is random, so the outage is as likely to be near the one as near the other.
        """
        shortest_ms = 0.0
        for start_ns, end_ns in gaps_ns:
            # The timeline lets boards stop at the earliest possible moment.
            is_dark = self._reach is not None and self._reach.find_dark_end_ns(start_ns, end_ns) is not None
            sure_from_ns = max(start_ns, beginning.latest_ns) if is_dark else start_ns
            shortest_ms = max(shortest_ms, self._measure_sure_ms(sure_from_ns, end_ns, end))
        start_ns, end_ns = max(gaps_ns, key=lambda gap_ns: gap_ns[1] - gap_ns[0])
        longest_ms = (end_ns - start_ns) / 1e6
        if not self.served_ns or self.served_ns[-1] < end_ns:
            return self._delays.mark(Duration(shortest_ms, is_unfinished=True), start_ns)
        outage = Duration((shortest_ms + longest_ms) / 2).with_bounds(shortest_ms, longest_ms)
        return self._delays.mark(outage, start_ns)

    def _is_last_outage_in_doubt(self) -> bool:
        """Whether a board might have served during all of the last outage."""
        if self._reach is None:
            return False
        start_ns, end_ns = self._whole_outages_ns[-1]
        evidence = self._evidence[bisect_left(self._evidence, start_ns, key=itemgetter(0)) :]
        return self._reach.find_sure_part(evidence, self._find_usual_latency_ns(start_ns, end_ns)) is None

    def iter_notable_outages(self, from_ns: int, until_ns: int) -> Iterator[tuple[int, Duration]]:
        """(its beginning, its length) for each outage that began in that period, and surely was no ordinary wait.

        Of one that a mishap overlaps, only the judged time counts, as a lower bound.
        """
        for start_ns, end_ns in self._whole_outages_ns:
            if not from_ns <= start_ns < until_ns or end_ns - start_ns < NOTABLE_OUTAGE_NS:
                continue
            parts_ns = self._judged_time.list_stretches(start_ns, end_ns)
            sure_ms = sum(self._measure_sure_ms(*part_ns) for part_ns in parts_ns)
            if sure_ms * 1e6 < max(NOTABLE_OUTAGE_NS, 4 * self._find_usual_latency_ns(start_ns, end_ns)):
                continue
            earlier_count = bisect_right(self.served_ns, start_ns)
            if parts_ns != [(start_ns, end_ns)] or earlier_count == len(self.served_ns):
                outage = Duration(sure_ms, is_unfinished=True)
            else:
                last_answer_ns = self.served_ns[earlier_count - 1] if earlier_count else start_ns
                longest_ms = (self.served_ns[earlier_count] - last_answer_ns) / 1e6
                outage = Duration((end_ns - start_ns) / 1e6).with_bounds(sure_ms, longest_ms)
            yield start_ns, self._delays.mark(outage, start_ns)

    def _measure_longest_gap_ms(self, from_ns: int, until_ns: int) -> float:
        first, last = bisect_right(self.served_ns, from_ns), bisect_left(self.served_ns, until_ns)
        moments_ns = [from_ns, *self.served_ns[first:last], until_ns]
        return max(later_ns - earlier_ns for earlier_ns, later_ns in pairwise(moments_ns)) / 1e6

    def _measure_sure_ms(self, from_ns: int, until_ns: int, fault_end: Dated | None = None) -> float:
        """The longest time in that period in which there surely was no service."""
        reach, longest_ns = self._reach, 0
        for start_ns, end_ns in self._outages.iter_overlapping(from_ns, until_ns):
            if reach is None or end_ns - start_ns <= longest_ns:
                continue
            first, last = (bisect_left(self._evidence, at_ns, key=itemgetter(0)) for at_ns in (start_ns, end_ns))
            usual_ns = self._find_usual_latency_ns(start_ns, end_ns)
            if (sure_part := reach.find_sure_part(self._evidence[first:last], usual_ns)) is None:
                continue
            sure_until_ns = min(sure_part[1], end_ns, until_ns)
            sure_ns = sure_until_ns - max(sure_part[0], from_ns) - usual_ns
            if fault_end is not None and (dark_end_ns := reach.find_dark_end_ns(start_ns, end_ns)):
                # The timeline lets boards return at the latest possible moment. And they may have been able to answer
                # at once, while requests waited at a board that had not noticed them yet.
                unnoticed_ns = min(reach.notice_ns, max(0, sure_until_ns - dark_end_ns))
                sure_ns -= fault_end.latest_ns - fault_end.earliest_ns + unnoticed_ns
            longest_ns = max(longest_ns, sure_ns)
        return longest_ns / 1e6

    def _find_usual_latency_ns(self, from_ns: int, until_ns: int) -> int:
        """That of the requests just before and after an outage."""
        before = self.planned_between(from_ns - RETURN_NS, from_ns)
        after = self.planned_between(until_ns, until_ns + RETURN_NS)
        served = (request for request in (*before, *after) if request.is_served and len(request.tries) <= 1)
        return median_low([request.until_ns - request.planned_ns for request in served] or [0])

    def measure_downtime(self, from_ns: int, until_ns: int, aftermath_end_ns: int = 0) -> Duration | None:
        """The longest outage that a fault of that period may have caused: from its start until service has returned.

        If there were requests after the fault's end and none was served, the figure is only a lower bound, even if the
        longest outage so far has ended.
        """
        longest = self.longest_outage(from_ns, max(aftermath_end_ns, self.find_return_ns(until_ns)))
        was_asked_later = bool(self._telling_requests) and self._telling_requests[-1].planned_ns >= until_ns
        if longest is not None and was_asked_later and self._find_first_answer_ns(until_ns) is None:
            return longest._replace(is_unfinished=True)
        return longest

    def find_return_ns(self, healed_ns: int) -> int:
        """Until when an outage counts for a fault that ended then: until a request is served that came later."""
        # Under a sparse load, the next request may come much later, and wait for a reason of its own. So after a short
        # time, only waiting that is already going on counts.
        last_ns = healed_ns + RETURN_NS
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
