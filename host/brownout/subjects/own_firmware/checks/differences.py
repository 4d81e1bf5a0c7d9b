"""Finds the times in which two connected boards differed on a key. The verdict and its figures both come from these.

Boards agree while they show the same value. A state may also change all the time, so that sound boards never show the
same value at once. One that takes a value which the other has just left is then only behind:

    b1     1   2   3   4   5   6   7
    b2       1   2   3   4   4   4   4       it follows late, and then gets stuck
                           |----------       they differ

But values that recur can coincide by chance, so neither of these is an agreement:

    b1     A   B   C   D   A   B             b1     on  off on  off on  off
    b2     C   D   A   B   C   D             b2     on  on  on  on  on  on

Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import combinations, pairwise
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import Span
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from .company import Company
from .shown_states import Report, ShownStates, parse_number

MAX_LAG_SHARE = 1 / 8  # of the time after which a value recurs; a longer lag may be another place in the same cycle
BRIEF_LAG_NS, BRIEF_LAG_SHARE = 300_000_000, 0.4  # a message and a turn of a loop may take this much of a quick cycle
MIN_MEETING_SHARE = 1 / 4  # of the differences before and after it; in a shorter meeting, two toggles only crossed
USUAL_LAG_FACTOR = 1.25  # a lag that the boards are known to have may vary by this much
MIN_SEQUENCE_LENGTH = 3  # so many values in common show that one board follows the other
MIN_IGNORED_CHANGES = 3  # a board that lets so many changes of the other pass, one after the other, is stuck


class Difference(NamedTuple):
    key: str
    boards: tuple[str, str]
    from_ns: int
    until_ns: int
    stretch: Span


class Showing(NamedTuple):
    """A board showed one value from `report` until then. cycle_ns: the time since it last began to show it."""

    report: Report
    until_ns: int
    cycle_ns: int


def find_boot(run: Run, board: str, at_ns: int) -> int:
    return next((uptime.boot.number for uptime in run.timeline.uptimes[board] if uptime.until_ns > at_ns), 0)


def find_shown(states: ShownStates, board: str, boot: int, key: str, at_ns: int) -> Report | None:
    """The board's last report by that time, if it is of that boot."""
    series = states.series(board, key)
    index = bisect_right(series, at_ns, key=lambda report: report.at_ns)
    return series[index - 1] if index and series[index - 1].boot == boot else None


def find_differences(run: Run, states: ShownStates, company: Company) -> list[Difference]:
    """Of all boards that ever showed a state, in the order in which they began. Those of one pair may overlap."""
    showings_of = cache(lambda board, key: list_showings(states.series(board, key)))
    differences = []
    for pair in combinations(states.showing_boards, 2):
        for key in states.keys:
            comparison = PairComparison(run, states, {board: showings_of(board, key) for board in pair})
            for stretch in company.stretches(*pair):
                differences += [Difference(key, pair, *span, stretch) for span in comparison.find_spans(stretch)]
    return sorted(differences, key=lambda difference: difference.from_ns)


def may_sample_one_counter(states: ShownStates, difference: Difference, limit_ns: int) -> bool:
    """Whether they kept overtaking each other to the end, as in b1: 1, 3, 5 and b2: 2, 4, 6."""
    series = (states.series(board, difference.key) for board in difference.boards)
    reports = sorted(one for own in series for one in own if difference.from_ns < one.at_ns < difference.until_ns)
    numbers = [number for report in reports if (number := parse_number(report.text)) is not None]
    if states.sign.tolerance or len(numbers) < max(len(reports), MIN_SEQUENCE_LENGTH):
        return False
    # Put in the order of their values, the reports must alternate between the boards, and roughly follow the time.
    ordered = [report for _, report in sorted(zip(numbers, reports, strict=True), reverse=numbers[0] > numbers[-1])]
    turns_ns = [after.at_ns for before, after in pairwise(ordered) if before.board != after.board]
    times_ns = [difference.from_ns, *turns_ns, difference.until_ns]
    return len(set(numbers)) == len(numbers) and all(abs(b - a) <= limit_ns for a, b in pairwise(times_ns))


def list_showings(series: Sequence[Report]) -> list[Showing]:
    showings: list[Showing] = []
    began_ns: dict[tuple[str, float | None], int] = {}
    for report in series:
        value = report.text, report.number
        if showings:
            last = showings[-1].report
            if (last.boot, last.text, last.number) == (report.boot, *value):
                continue
            showings[-1] = showings[-1]._replace(until_ns=report.at_ns)
        showings.append(Showing(report, NEVER_NS, report.at_ns - began_ns.get(value, -NEVER_NS)))
        began_ns[value] = report.at_ns
    return showings


def start_ns(showing: Showing) -> int:
    return showing.report.at_ns


class PairComparison:
    """showings: of one key, for each of two boards."""

    def __init__(self, run: Run, states: ShownStates, showings: dict[str, list[Showing]]) -> None:
        self._run, self._states, self._showings = run, states, showings
        self._limit_ns = run.converge_ns + states.error_ns
        self._usual_lag_ns = USUAL_LAG_FACTOR * self._measure_known_lag_ns() + states.error_ns

    def _measure_known_lag_ns(self) -> int:
        """The lag where it is no matter of chance: from the same start, or into the same rest at the end of the run."""
        one, other = self._showings.values()
        first_fault_ns = min((outage.from_ns for outage in self._run.outages), default=NEVER_NS)
        opening = [pair for pair in zip(one, other, strict=False) if max(map(start_ns, pair)) < first_fault_ns]
        closing = list(zip(one[-MIN_SEQUENCE_LENGTH:], other[-MIN_SEQUENCE_LENGTH:], strict=False))
        lags_ns = [0]
        for pairs, min_count in ((opening, 2), (closing, MIN_SEQUENCE_LENGTH)):
            if len(pairs) >= min_count and all(self._states.agree(a.report, b.report) for a, b in pairs):
                first_ns, second_ns = sorted(map(start_ns, pairs[-1]))
                if self._run.ended_ns - second_ns > second_ns - first_ns:
                    lags_ns.append(second_ns - first_ns)
        return max(lags_ns)

    def find_spans(self, stretch: Span) -> list[Span]:
        """When they differed in this stretch."""
        meetings = self.find_meetings(stretch)
        # An agreement ends the difference at its first time, and the next one counts from its second.
        agreements = [*self._drop_crossings(meetings, stretch), *self._iter_follows(stretch)]
        spans, since_ns = [], stretch[0]
        for at_ns, next_since_ns in sorted(agreements):
            if next_since_ns > since_ns:
                spans += [(since_ns, at_ns)] if since_ns < at_ns else []
                since_ns = next_since_ns
        spans += [(since_ns, stretch[1])] if since_ns < stretch[1] else []
        return spans if self._states.sign.tolerance else self._join_ignored_changes(spans)

    def list_changes(self, board: str, from_ns: int, until_ns: int) -> list[Showing]:
        first, end = (bisect_right(self._showings[board], at_ns, key=start_ns) for at_ns in (from_ns, until_ns))
        return self._showings[board][first:end]

    def find_meetings(self, stretch: Span) -> list[Span]:
        """When both showed the same, or both had shown nothing since their boots."""
        shown: dict[str, Report | None] = {}
        for board, showings in self._showings.items():
            index = bisect_right(showings, stretch[0], key=start_ns)
            is_of_boot = index and showings[index - 1].report.boot == find_boot(self._run, board, stretch[0])
            shown[board] = showings[index - 1].report if is_of_boot else None
        changes = [one.report for board in shown for one in self.list_changes(board, *stretch)]
        meetings: list[Span] = []
        from_ns = stretch[0]
        for change in (*sorted(changes, key=lambda report: report.at_ns), None):
            until_ns, (one, other) = stretch[1] if change is None else change.at_ns, shown.values()
            do_agree = self._states.agree(one, other) if one and other else one is other
            if do_agree:
                meetings.append((meetings.pop()[0] if meetings and meetings[-1][1] == from_ns else from_ns, until_ns))
            if change is not None:
                shown[change.board], from_ns = change, until_ns
        return meetings

    def _drop_crossings(self, meetings: Sequence[Span], stretch: Span) -> Iterator[Span]:
        for index, (from_ns, until_ns) in enumerate(meetings):
            before_ns = from_ns - (meetings[index - 1][1] if index else stretch[0])
            after_ns = (meetings[index + 1][0] if index + 1 < len(meetings) else stretch[1]) - until_ns
            if until_ns - from_ns >= MIN_MEETING_SHARE * min(before_ns, after_ns, self._limit_ns):
                yield from_ns, until_ns

    def _iter_follows(self, stretch: Span) -> Iterator[Span]:
        """Yields (when a board took a value from the other, until when the other had shown that)."""
        for board, other in (self._showings, reversed(self._showings)):
            others = self._showings[other]
            for own in self.list_changes(board, *stretch):
                at_ns = own.report.at_ns
                first = bisect_left(others, at_ns - self._limit_ns, key=lambda showing: showing.until_ns)
                recent = range(first, bisect_right(others, at_ns, key=start_ns))
                matches = (
                    others[one] for one in reversed(recent) if self._states.agree(others[one].report, own.report)
                )
                source, brief_ns = next(matches, None), min(BRIEF_LAG_NS, BRIEF_LAG_SHARE * own.cycle_ns)
                if source and at_ns - start_ns(source) <= max(
                    self._usual_lag_ns, MAX_LAG_SHARE * own.cycle_ns, brief_ns
                ):
                    yield at_ns, min(source.until_ns, own.until_ns)

    def _join_ignored_changes(self, spans: Sequence[Span]) -> list[Span]:
        """Makes one difference of those through which a board stood still, if together they exceed the limit."""
        chains: list[list[Span]] = []
        for span in spans:
            is_soon = bool(chains) and span[0] - chains[-1][-1][1] < self._limit_ns
            if is_soon and not all(self.list_changes(board, chains[-1][0][0] - 1, span[1]) for board in self._showings):
                chains[-1].append(span)
            else:
                chains.append([span])
        joined = []
        for chain in chains:
            apart_ns = sum(max(0, until_ns - from_ns - self._states.error_ns) for from_ns, until_ns in chain)
            is_stuck = len(chain) >= MIN_IGNORED_CHANGES and apart_ns > self._run.converge_ns
            joined += [(chain[0][0], chain[-1][1])] if is_stuck else chain
        return joined
