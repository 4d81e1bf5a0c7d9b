"""Finds boards whose changing states may have met only by chance. Gives no verdicts.

These two never differ for long, yet nothing shows that they share anything:

    b1     ___-_______-____-_________-___
    b2     ______-__-_________-__-_______

A board *leads* when it changes to a value that it has not taken from the other. Unless the other takes it
promptly, the lead has *strayed*. Where leads keep straying, the boards owe some other proof that they belong together,
since a sound board may lag or skip values too.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import combinations, pairwise
from statistics import fmean, pstdev
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import Span
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from .company import Company
from .differences import MAX_LAG_SHARE, MIN_SEQUENCE_LENGTH, PairComparison, Showing, list_showings, start_ns
from .shown_states import ShownStates

MIN_STRAYS, MIN_STRAY_SHARE = 3, 0.2  # fewer, or a smaller share of all leads, are put down to lost messages
MIN_TAKEN_SHARE = 0.9  # of a follower's changes, so many are to a value of the other board
MAX_CHANCE = 0.01  # that a board which does not listen seems to follow
LAG_PENALTY = 10  # the best of many lags fits by chance about so many times more often than a given one
REST_FACTOR = 3  # boards rest on a value if they keep it for so many times the longest stray
GRID_SIZE = 500  # the moments at which two boards are compared
NEAR_SHIFT_COUNT = 4  # shifts this small may only undo the boards' lag
MIN_DEVIATIONS = 4  # by so many standard deviations, an agreement has to exceed those by chance
SAMPLE_COUNT = 100  # of lags, moments and changes; it bounds the work in a long run


class Coincidence(NamedTuple):
    boards: tuple[str, str]
    from_ns: int


def iter_coincidences(run: Run, states: ShownStates, company: Company) -> Iterator[Coincidence]:
    for key in states.keys:
        showings = {board: list_showings(states.series(board, key)) for board in states.showing_boards}
        groups = {board: {board} for board in showings}
        doubts = []
        for pair in combinations(showings, 2):
            evidence = PairEvidence(run, states, {board: showings[board] for board in pair}, company.stretches(*pair))
            if (from_ns := evidence.find_doubt_ns()) is not None:
                doubts.append(Coincidence(pair, from_ns))
            elif len(evidence.leads) >= MIN_STRAYS:
                group = groups[pair[0]] | groups[pair[1]]
                groups |= dict.fromkeys(group, group)
        # Two boards that follow a third may each skip other values of it.
        yield from (doubt for doubt in doubts if doubt.boards[1] not in groups[doubt.boards[0]])


class PairEvidence:
    """showings: of one key, for each of two boards. stretches: in which those were connected."""

    def __init__(
        self, run: Run, states: ShownStates, showings: dict[str, list[Showing]], stretches: Sequence[Span]
    ) -> None:
        self._states, self._showings, self._stretches = states, showings, stretches
        self._limit_ns = run.converge_ns + states.error_ns
        self._other = dict(zip(showings, reversed(showings), strict=True))
        self._comparison = PairComparison(run, states, showings)
        self._meetings: list[Span] = []
        self._changes: list[Showing] = []
        self.leads: list[Showing] = []
        # What a board shows first after its boot is no change.
        changed = {b for series in showings.values() for a, b in pairwise(series) if a.report.boot == b.report.boot}
        for stretch in stretches:
            meetings = self._comparison.find_meetings(stretch)
            self._meetings += meetings
            # Until they first meet, they are still catching up.
            from_ns = meetings[0][0] if meetings else stretch[0]
            for board in showings:
                changes = [one for one in self._comparison.list_changes(board, from_ns, stretch[1]) if one in changed]
                self._changes += changes
                self.leads += [
                    one for one in changes if one.until_ns < stretch[1] and not self._is_offered(one, start_ns(one))
                ]

    def find_doubt_ns(self) -> int | None:
        """From when on nothing shows that the boards share their state; None if there is no such time."""
        strays = [lead for lead in self.leads if self._find_echo_ns(lead) - start_ns(lead) > self._grace_ns(lead)]
        if len(strays) < MIN_STRAYS:
            return None
        longest_stray_ns = max(min(one.until_ns, self._find_echo_ns(one)) - start_ns(one) for one in strays)
        moved_ns = self._find_last_joint_move_ns(longest_stray_ns)
        # All stretches count together, however short. The last also counts alone: a fault may have made a board deaf.
        for from_ns in sorted({moved_ns, max(moved_ns, self._stretches[-1][0])}):
            strays_ns = [at_ns for at_ns in map(start_ns, strays) if at_ns >= from_ns]
            leads = [lead for lead in self.leads if start_ns(lead) >= from_ns]
            if len(strays_ns) < max(MIN_STRAYS, MIN_STRAY_SHARE * len(leads)) or self._shares_unique_values(from_ns):
                continue
            if not self._moves_together(from_ns) and not any(self._is_follower(one, from_ns) for one in self._showings):
                return min(strays_ns)
        return None

    def _grace_ns(self, showing: Showing) -> int:
        """A delay that is short beside the time after which this value recurs."""
        return int(min(self._limit_ns, MAX_LAG_SHARE * showing.cycle_ns + self._states.error_ns))

    def _is_shown(self, change: Showing, at_ns: int) -> bool:
        """Whether the other board showed this value then."""
        others = self._showings[self._other[change.report.board]]
        index = bisect_right(others, at_ns, key=start_ns)
        return index > 0 and self._states.agree(others[index - 1].report, change.report)

    def _is_offered(self, change: Showing, at_ns: int) -> bool:
        """Whether the other board showed this value then, or just before."""
        others = self._showings[self._other[change.report.board]]
        first = bisect_left(others, at_ns - self._grace_ns(change), key=lambda showing: showing.until_ns)
        recent = others[first : bisect_right(others, at_ns + self._states.error_ns, key=start_ns)]
        return any(self._states.agree(one.report, change.report) for one in reversed(recent))

    def _find_echo_ns(self, lead: Showing) -> int:
        """When the other board took that value, if it did so within the limit."""
        other, at_ns = self._other[lead.report.board], start_ns(lead)
        changes = self._comparison.list_changes(other, at_ns, at_ns + self._limit_ns)
        return next((start_ns(one) for one in changes if self._states.agree(one.report, lead.report)), NEVER_NS)

    def _find_last_joint_move_ns(self, longest_stray_ns: int) -> int:
        """When both last came to rest on another value than before. A return to the same idle value proves nothing."""
        rest_ns = min(self._limit_ns, REST_FACTOR * longest_stray_ns)
        series = next(iter(self._showings.values()))
        moved_ns, last = 0, None
        for from_ns, until_ns in self._meetings:
            index = bisect_right(series, from_ns, key=start_ns)
            if index and (last is None or until_ns - from_ns >= rest_ns):
                report = series[index - 1].report
                moved_ns = from_ns if last and not self._states.agree(last, report) else moved_ns
                last = report
        return moved_ns

    def _shares_unique_values(self, from_ns: int) -> bool:
        """Whether they took several values from each other that never recur, such as those of a counter."""
        counts = Counter((one.report.board, one.report.text) for series in self._showings.values() for one in series)
        recent = (one for one in self._changes if start_ns(one) >= from_ns)
        unique = (one for one in recent if all(counts[board, one.report.text] <= 1 for board in self._showings))
        return sum(self._is_offered(one, start_ns(one)) for one in unique) >= MIN_SEQUENCE_LENGTH

    def _moves_together(self, from_ns: int) -> bool:
        """Whether they show the same value far more often than they would if one of them were shifted in time.

        This is the proof for boards that all lead in turn, and tell each other only now and then.
        """
        stretches = [stretch for stretch in self._stretches if stretch[1] > from_ns]
        step_ns = 1 + sum(end - start for start, end in stretches) // GRID_SIZE
        moments_ns = [at_ns for stretch in stretches for at_ns in range(*stretch, step_ns)]
        one, other = (
            [series[max(0, bisect_right(series, at_ns, key=start_ns) - 1)].report for at_ns in moments_ns if series]
            for series in self._showings.values()
        )
        shifts = (len(other) * step // SAMPLE_COUNT for step in range(SAMPLE_COUNT))
        counts = [sum(map(self._states.agree, one, other[shift:] + other[:shift])) for shift in shifts]
        by_chance = counts[NEAR_SHIFT_COUNT:-NEAR_SHIFT_COUNT]
        return counts[0] > max(*by_chance, fmean(by_chance) + MIN_DEVIATIONS * pstdev(by_chance))

    def _is_follower(self, board: str, from_ns: int) -> bool:
        """Whether the board changes to what the other showed a steady lag earlier, too often for that to be chance."""
        changes = [one for one in self._changes if one.report.board == board][-SAMPLE_COUNT:]
        recent = [one for one in changes if start_ns(one) >= from_ns]
        for step in range(SAMPLE_COUNT if recent else 0):
            lag_ns = self._limit_ns * step // SAMPLE_COUNT
            if sum(self._is_offered(one, start_ns(one) - lag_ns) for one in recent) >= MIN_TAKEN_SHARE * len(recent):
                # Just after a toggle both of its values are offered, so only the one that it shows is evidence.
                taken = [one for one in changes if self._is_shown(one, start_ns(one) - lag_ns)]
                chance = math.comb(len(changes), len(taken)) * math.prod(map(self._measure_chance, taken))
                if chance * (LAG_PENALTY if lag_ns else 1) <= MAX_CHANCE:
                    return True
        return False

    def _measure_chance(self, change: Showing) -> float:
        """The share of all moments at which this change would have looked like following."""
        return (1 + sum(self._is_shown(change, at_ns) for at_ns in self._moments_ns)) / (1 + SAMPLE_COUNT)

    @cached_property
    def _moments_ns(self) -> list[int]:
        """Steps by the golden ratio spread evenly, and fall in with no period of the state."""
        first_ns, last_ns = min(map(start_ns, self._changes)), max(map(start_ns, self._changes))
        return [
            int(first_ns + step * (math.sqrt(5) - 1) / 2 % 1 * (last_ns - first_ns)) for step in range(SAMPLE_COUNT)
        ]
