"""Works out when the cluster is known not to have served, whatever its clients happened to do.

    boards      | quorum |              no quorum              |    quorum
    requests       x          x - - - - - - - - - - - - - - - - - ok      x ok
    known down           |=====================================|==|
    unknown        |-----|                                        |------|

There are two sorts of evidence. The timeline shows that no board could have answered. Or a request waited at a board
that could have. A request that went to a dead board, or to one on the small side of a split, shows nothing.

A downtime is at most the time between two answers, and at least its sure part (waiting.py makes an error of these). A
board may drop a request, so a try that is never served is sure only for the moment in which it was sent. And unless
the boards keep one log, each board that could have answered must have been tried. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from ....protocols.operations import NEEDS_ALL
from ..stats.interval_index import Span
from ..timeline.link_faults import CUT, DOUBTFUL, HOST
from ..timeline.timeline import Period, Timeline
from .client_request import Request

# A refusal shows only one moment. But the time until the next request belongs to the outage, if it is this short.
MAX_BRIDGED_NS = 600_000_000
ENOUGH_BOARDS = 7  # if so many have failed, they stand for all


class Reach(NamedTuple):
    """Who could serve during one period.

    useful_boards: those at which a request has the best chance that any has.
    is_dark: no board could have answered.
    """

    useful_boards: frozenset[str]
    is_dark: bool

    def is_better_than(self, other: Reach) -> bool:
        return (other.is_dark and not self.is_dark) or not self.useful_boards <= other.useful_boards


class Evidence(NamedTuple):
    """A time without service. It continues an earlier one that ended at most `max_gap_ns` before it.

    board: the one that was tried; None if the timeline is the evidence.
    served_after_ns: how long the try took; None if it was never served.
    """

    from_ns: int
    until_ns: int
    max_gap_ns: int
    board: str | None = None
    served_after_ns: int | None = None


class ServiceReach:
    """The view of the timeline that one class of requests has.

    weights: each board's vote, if an answer may need other boards; None if any board answers by itself.
    needs: NEEDS_MAJORITY or NEEDS_ALL, if no answer is possible without that much of the weight.
    has_one_log: a request that waits at one board would have waited at any other.
    notice_ns: how long a board may take to notice that others have returned.
    earliest_ends_ns: fault -> the earliest moment at which it may have ended.
    """

    def __init__(
        self,
        timeline: Timeline,
        end_ns: int,
        weights: Mapping[str, int] | None = None,
        *,
        needs: str = "",
        has_one_log: bool = False,
        notice_ns: int = 0,
        earliest_ends_ns: Mapping[str, int] | None = None,
    ) -> None:
        self._earliest_ends_ns = earliest_ends_ns or {}
        self.notice_ns = notice_ns
        self._timeline = timeline
        self._end_ns = end_ns
        self._weights = weights
        self._needs = needs
        self._has_one_log = has_one_log
        self._reach_by_start: dict[int, Reach] = {}

    def list_evidence(self, requests: Sequence[Request], served_ns: Sequence[int]) -> list[Evidence]:
        """In order. served_ns: the times of all answers, in order."""
        evidence = [piece for request in requests for piece in self._iter_waits(request, served_ns)]
        evidence += self._iter_dark_periods(served_ns) if requests else ()
        return sorted(evidence, key=lambda piece: piece[:3])

    def find_sure_part(self, evidence: Sequence[Evidence], usual_latency_ns: int) -> Span | None:
        """The part of an outage in which there surely was no service. evidence: that of the outage, in order."""
        failures: list[Evidence] = []
        for piece in evidence:
            if piece.served_after_ns is not None and piece.served_after_ns <= 2 * usual_latency_ns:
                continue
            is_lost = piece.board is not None and piece.served_after_ns is None
            failures.append(piece._replace(until_ns=piece.from_ns) if is_lost else piece)
        if not failures:
            return None
        from_ns, until_ns = failures[0].from_ns, max(piece.until_ns for piece in failures)
        tried_boards = {piece.board for piece in failures} - {None}
        reaches = map(self._find_reach, self._timeline.periods_between(from_ns, until_ns))
        useful_boards = frozenset.intersection(*(reach.useful_boards for reach in reaches))
        if self._has_one_log or useful_boards <= tried_boards or len(tried_boards) >= ENOUGH_BOARDS:
            return from_ns, until_ns

        # Where no board could have answered, none has to be tried.
        dark_periods = [piece for piece in failures if piece.board is None]
        return max(join_evidence(dark_periods, ()), key=lambda span: span[1] - span[0], default=None)

    def _iter_waits(self, request: Request, served_ns: Sequence[int]) -> Iterator[Evidence]:
        """Each try counts until any request is served, or until its board is no longer a useful one.

        It also ends when boards return. It may then wait for a timer, while a new request would be served at once.
        """
        for sent_ns, board in request.tries:
            index = bisect_right(served_ns, sent_ns)
            unserved_until_ns = min([request.until_ns, *served_ns[index : index + 1]])
            waited_until_ns = min(unserved_until_ns, request.turned_down_ns or unserved_until_ns)
            until_ns, earlier_reach = None, None
            for period in self._timeline.periods_between(sent_ns, waited_until_ns):
                reach = self._find_reach(period)
                if board not in reach.useful_boards or (earlier_reach and reach.is_better_than(earlier_reach)):
                    break
                until_ns, earlier_reach = min(period.until_ns, waited_until_ns), reach

            # A long wait suggests that there was no service just before it either. A prompt answer suggests nothing.
            if until_ns is not None and until_ns >= sent_ns:
                served_after_ns = request.until_ns - sent_ns if sent_ns == request.served_try_ns else None
                max_gap_ns = max(unserved_until_ns - sent_ns, 0 if request.is_served else MAX_BRIDGED_NS)
                yield Evidence(sent_ns, until_ns, max_gap_ns, board, served_after_ns)

    def _iter_dark_periods(self, served_ns: Sequence[int]) -> Iterator[Evidence]:
        for period in self._timeline.periods_between(0, self._end_ns):
            if not self._find_reach(period).is_dark:
                continue
            from_ns, until_ns = max(0, period.from_ns), min(self._end_ns, period.until_ns)

            # A heal is dated to the latest possible moment. An answer since the earliest one shows when it came.
            ends_ns = (self._earliest_ends_ns.get(fault.fault, until_ns) for fault in period.link_faults)
            index = bisect_left(served_ns, min((end_ns for end_ns in ends_ns if end_ns > from_ns), default=until_ns))
            until_ns = min([until_ns, *served_ns[index : index + 1]])

            # A stop is dated to the earliest possible moment, so answers may still come just after it. But a late
            # answer shows that the boards have a way which the timeline does not know, such as a cable.
            answers_ns = served_ns[bisect_left(served_ns, from_ns) : bisect_left(served_ns, until_ns)]
            dark_from_ns = max([from_ns, *answers_ns])
            if 2 * dark_from_ns < from_ns + until_ns:
                yield Evidence(dark_from_ns, until_ns, 0)

    def can_answer(self, at_ns: int, board: str) -> bool:
        """Whether that board could have served a request then."""
        reach = self._find_reach(self._timeline.period_at(at_ns))
        return board in reach.useful_boards and not reach.is_dark

    def is_mostly_dark(self, from_ns: int, until_ns: int) -> bool:
        """Whether no board could have answered for more than half of that period."""
        periods = self._timeline.periods_between(from_ns, until_ns)
        dark_periods = (period for period in periods if self._find_reach(period).is_dark)
        dark_ns = sum(min(until_ns, period.until_ns) - max(from_ns, period.from_ns) for period in dark_periods)
        return 2 * dark_ns > until_ns - from_ns

    def find_dark_end_ns(self, from_ns: int, until_ns: int) -> int | None:
        """When the last time in that period ended in which no board could have answered; None if there was none."""
        periods = self._timeline.periods_between(from_ns, until_ns)
        return max((period.until_ns for period in periods if self._find_reach(period).is_dark), default=None)

    def _find_reach(self, period: Period) -> Reach:
        if period.from_ns not in self._reach_by_start:
            self._reach_by_start[period.from_ns] = self._work_out_reach(period)
        return self._reach_by_start[period.from_ns]

    def _work_out_reach(self, period: Period) -> Reach:
        cut_off: set[str] = set()
        unreliable: set[str] = set()  # a request to one of them, or its answer, may be lost
        for fault in period.link_faults:
            boards = {board for board in period.running if {(HOST, board), (board, HOST)} & fault.links}
            if fault.effect == CUT:
                cut_off |= boards
            elif fault.effect == DOUBTFUL or fault.loss:
                unreliable |= boards
        reachable = period.running - cut_off
        if not reachable:  # a paused board keeps its requests, so their wait shows the pause
            return Reach(period.frozen - unreliable, True)
        if self._weights is None:
            return Reach(reachable - unreliable, False)

        weights, total_weight = self._weights, sum(self._weights.values())
        group_weights = {group: sum(weights.get(name, 0) for name in group) for group in {*period.contacts.values()}}
        in_majority = frozenset(
            board for board in reachable if 2 * group_weights[period.contacts[board]] > total_weight
        )
        has_all = any(group_weights[period.contacts[board]] == total_weight for board in reachable)
        is_dark = bool(self._needs) and not (has_all if self._needs == NEEDS_ALL else in_majority)
        return Reach((in_majority or reachable) - unreliable, is_dark)


def join_evidence(evidence: Sequence[Evidence], served_ns: Sequence[int]) -> list[Span]:
    """The periods without service, in order."""
    outages: list[Span] = []
    for from_ns, until_ns, max_gap_ns, *_ in evidence:
        if outages:
            start_ns, end_ns = outages[-1]
            was_served_between = bisect_right(served_ns, from_ns) > bisect_right(served_ns, start_ns)
            # After a long outage, even a prompt answer says more about its end than the last refusal does.
            max_gap_ns = max(max_gap_ns, min(end_ns - start_ns, MAX_BRIDGED_NS))
            if from_ns - end_ns <= max_gap_ns and not was_served_between:
                outages[-1] = start_ns, max(end_ns, until_ns)
                continue
        outages.append((from_ns, until_ns))
    return outages
