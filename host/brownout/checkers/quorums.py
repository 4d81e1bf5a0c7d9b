"""Says which voters could have made progress together for a whole span of time. It reads the timeline.

Gives no verdicts. Where the record leaves a doubt, a board or a link does not count.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from functools import cache
from itertools import permutations

from ..protocols.operations import NEEDS_NONE
from ..protocols.registry import ALL_VOTERS, HUB
from .analysis.run.run import Run, implied_next_height
from .analysis.stats.interval_index import IntervalIndex
from .analysis.timeline.boots import Boot
from .analysis.timeline.excuses import RETURNING
from .analysis.timeline.link_faults import HOST, Link
from .analysis.timeline.stretches import overlaps_of

Neighbours = Mapping[str, frozenset[str]]  # board -> itself, and those with which it has a link in both directions


class QuorumTimeline:
    """needs: one of PROGRESS_NEEDS, or NEEDS_NONE. across_standstills: a standstill of the rig ends no quorum."""

    def __init__(self, run: Run, needs: str, *, across_standstills: bool = False) -> None:
        self._run, self._needs = run, needs
        self._stretches = run.stretches.across_standstills if across_standstills else run.stretches
        lapses = [(board, *lapse) for board in run.voters for lapse in _find_voting_lapses(run, board)]
        absences = [*run.stretches.list_impairments(), *run.stretches.list_impairments((RETURNING,)), *lapses]
        self._absences = IntervalIndex(absences, lambda absence: absence[1:])
        period_starts_ns = (period.from_ns for period in run.timeline.periods)
        self._changes_ns = sorted({*period_starts_ns, *(until_ns for _, _, until_ns in absences)})
        self._poor_links = frozenset(filter(run.stretches.is_link_poor, permutations(run.voters, 2)))
        self.members = cache(self._list_members)  # faults that overlap ask for the same spans
        self._find_members = cache(self._find_members_uncached)

    def changes_between(self, from_ns: int, until_ns: int) -> list[int]:
        """The times in that span at which a quorum may have formed."""
        return self._changes_ns[bisect_left(self._changes_ns, from_ns) : bisect_right(self._changes_ns, until_ns)]

    def _list_members(self, from_ns: int, until_ns: int) -> frozenset[str]:
        """The voters that belonged to a quorum that lasted for this whole span; empty if there was none."""
        run = self._run
        weights = run.weights_at(max(1, run.highest(from_ns)))
        if weights is None:
            return frozenset()
        periods = run.timeline.periods_between(from_ns, until_ns - 1)
        absent = {board for board, *span in self._absences.iter_overlapping(from_ns, until_ns - 1) if span[1] > from_ns}
        boards = frozenset(weights).intersection(*(period.running for period in periods)) - absent
        members = self._find_members(boards, self._faulty_links(from_ns, until_ns), tuple(weights.items()))
        # Boards that gained their weight while they were cut off cannot know that they are a quorum.
        is_aware = any(run.weights_at(max(1, run.reached(board, from_ns))) == weights for board in members)
        return members if is_aware else frozenset()

    def peers(self, board: str, from_ns: int, until_ns: int) -> list[str]:
        """The members with which a member, or an untouched learner, had a link in both directions for this span."""
        run = self._run
        members, faulty_links = self.members(from_ns, until_ns), self._faulty_links(from_ns, until_ns)
        if board not in run.voters:
            return [
                other
                for other in members
                if overlaps_of(self._stretches.of_boards(board, other), from_ns, until_ns, until_ns - from_ns)
            ]
        others = members - {board} if board in members else ()
        return [other for other in others if faulty_links.isdisjoint(((board, other), (other, board)))]

    def boot_during(self, board: str, from_ns: int, until_ns: int) -> Boot | None:
        """The boot that ran for this whole span, if there is one."""
        uptimes = self._run.timeline.uptimes[board]
        return next((up.boot for up in uptimes if up.from_ns <= from_ns and until_ns <= up.until_ns), None)

    def can_serve_clients(self, board: str, from_ns: int, until_ns: int) -> bool:
        return self._faulty_links(from_ns, until_ns).isdisjoint(((HOST, board), (board, HOST)))

    def _faulty_links(self, from_ns: int, until_ns: int) -> frozenset[Link]:
        periods = self._run.timeline.periods_between(from_ns, until_ns - 1)
        return self._poor_links.union(*(self._stretches.links_impaired_by(one.link_faults) for one in periods))

    def _find_members_uncached(
        self, boards: frozenset[str], faulty_links: frozenset[Link], weight_rows: tuple[tuple[str, int], ...]
    ) -> frozenset[str]:
        neighbours = {
            board: frozenset(other for other in boards if faulty_links.isdisjoint(((board, other), (other, board))))
            for board in boards
        }
        return find_quorum_members(neighbours, dict(weight_rows), self._needs)


def find_quorum_members(neighbours: Neighbours, weights: Mapping[str, int], needs: str) -> frozenset[str]:
    """The boards that belong to any quorum of this graph."""
    if needs == NEEDS_NONE:
        return frozenset(neighbours)
    total_weight = sum(weights.values())
    min_weight = total_weight if needs == ALL_VOTERS else total_weight // 2 + 1

    def has_weight(boards: frozenset[str]) -> bool:
        return sum(weights[board] for board in boards) >= min_weight

    def find_clique(boards: frozenset[str]) -> frozenset[str]:
        # Either the board with the fewest links is in it, which rules out all that it lacks a link to, or it is not.
        while has_weight(boards):
            loneliest = min(sorted(boards), key=lambda board: len(neighbours[board] & boards))
            if boards <= neighbours[loneliest]:
                return boards
            if clique := find_clique(neighbours[loneliest] & boards):
                return clique
            boards -= {loneliest}
        return frozenset()

    if needs == HUB:
        return frozenset().union(*filter(has_weight, neighbours.values()))
    members: frozenset[str] = frozenset()
    for board, near in neighbours.items():
        if board not in members and (clique := find_clique(near)):
            members |= clique | {board}
    return members


def _find_voting_lapses(run: Run, board: str) -> list[tuple[int, int]]:
    """The times (from, until) in which this voter could not vote.

    Each begins with its last event before it lost its journal. It ends when the voter reaches the height that its
    admission names, or boots with the right to vote. Of other protocols it is unknown when they trust such a board.
    """
    if not run.has_log:
        boots = run.boots.get(board, ())
        return [(boot.began_ns, run.ended_ns) for boot in boots if boot.lost_journal and boot.order][:1]
    lapses = []
    lapse_start_ns: int | None = None
    last_received_ns = 0
    for boot in run.boots.get(board, ()):
        may_vote = boot.start is not None and bool(boot.start.fields["may_vote"])
        if not may_vote and (boot.start is not None or boot.lost_journal):
            lapse_start_ns = last_received_ns if lapse_start_ns is None else lapse_start_ns
        elif may_vote and lapse_start_ns is not None:
            lapses.append((lapse_start_ns, boot.events[0].received_ns))
            lapse_start_ns = None
        from_height: int | None = None
        for event in boot.events:
            last_received_ns = max(last_received_ns, event.received_ns)
            if event.kind == "admitted" and run.is_own_admission(event):
                from_height = event.fields["height"]
            if lapse_start_ns is not None and from_height is not None and implied_next_height(event) >= from_height:
                lapses.append((lapse_start_ns, event.received_ns))
                lapse_start_ns = None
    return lapses if lapse_start_ns is None else [*lapses, (lapse_start_ns, run.ended_ns)]
