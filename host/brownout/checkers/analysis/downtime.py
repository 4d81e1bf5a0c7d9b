"""Works out when the cluster is known not to have served, whatever its clients happened to do.

    boards      | quorum |              no quorum              |    quorum
    requests       x          x - - - - - - - - - - - - - - - - - ok      x ok
    known down           |=====================================|==|
    unknown        |-----|                                        |------|

There are two sorts of evidence. The timeline shows that no board could have answered. Or a request waited at a board
that could have. A request that went to a dead board, or to one on the small side of a split, shows nothing. The time
between two answers for which there is no evidence is the error of a downtime (waiting.py). Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from .client_request import Request
from .interval_index import Span
from .link_faults import CUT, DOUBTFUL, HOST
from .timeline import Period, Timeline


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
    """A time without service. It continues an earlier one that ended at most `max_gap_ns` before it."""

    from_ns: int
    until_ns: int
    max_gap_ns: int


class ServiceReach:
    """The view of the timeline that one class of requests has.

    weights: each board's vote, if an answer may need other boards; None if any board answers by itself.
    needs_majority: no answer is possible without more than half of the weight.
    notice_ns: how long a board may take to notice that others have returned.
    """

    def __init__(
        self,
        timeline: Timeline,
        end_ns: int,
        weights: Mapping[str, int] | None = None,
        *,
        needs_majority: bool = False,
        notice_ns: int = 0,
    ) -> None:
        self.notice_ns = notice_ns
        self._timeline = timeline
        self._end_ns = end_ns
        self._weights = weights
        self._needs_majority = needs_majority
        self._reach_by_start: dict[int, Reach] = {}

    def find_outages(self, requests: Sequence[Request], served_ns: Sequence[int]) -> list[Span]:
        """The periods without service, in order. served_ns: the times of all answers, in order."""
        evidence = [piece for request in requests for piece in self._iter_waits(request, served_ns)]
        evidence += self._iter_dark_periods(served_ns) if requests else ()
        outages: list[Span] = []
        for from_ns, until_ns, max_gap_ns in sorted(evidence):
            if outages:
                start_ns, end_ns = outages[-1]
                was_served_between = bisect_right(served_ns, from_ns) > bisect_right(served_ns, start_ns)
                if from_ns - end_ns <= max_gap_ns and not was_served_between:
                    outages[-1] = start_ns, max(end_ns, until_ns)
                    continue
            outages.append((from_ns, until_ns))
        return outages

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
                yield Evidence(sent_ns, until_ns, unserved_until_ns - sent_ns)

    def _iter_dark_periods(self, served_ns: Sequence[int]) -> Iterator[Evidence]:
        for period in self._timeline.periods_between(0, self._end_ns):
            if not self._find_reach(period).is_dark:
                continue
            from_ns, until_ns = max(0, period.from_ns), min(self._end_ns, period.until_ns)

            # A stop is dated to the earliest possible moment, so answers may still come just after it. But a late
            # answer shows that the boards have a way which the timeline does not know, such as a cable.
            answers_ns = served_ns[bisect_left(served_ns, from_ns) : bisect_left(served_ns, until_ns)]
            dark_from_ns = max([from_ns, *answers_ns])
            if 2 * dark_from_ns < from_ns + until_ns:
                yield Evidence(dark_from_ns, until_ns, 0)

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
        if self._weights is None:
            return Reach(reachable - unreliable, not reachable)

        weights, total_weight = self._weights, sum(self._weights.values())
        group_weights = {group: sum(weights.get(name, 0) for name in group) for group in {*period.contacts.values()}}
        in_majority = frozenset(
            board for board in reachable if 2 * group_weights[period.contacts[board]] > total_weight
        )
        is_dark = not in_majority if self._needs_majority else not period.running
        return Reach((in_majority or reachable) - unreliable, is_dark)
