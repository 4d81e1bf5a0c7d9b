"""What boards with users' own firmware showed as their state, when two values agree, and how exact the times are.

A board that shows its state only now and then had a new value some time before it showed it:

    shown    red     red     blue    blue
    true     ------------|---------------
                     |-------|  the error: as long as the usual time between two reports

One that prints each change at once has no such error. Gives no verdicts.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from itertools import pairwise
from statistics import median
from typing import NamedTuple

from ....config.campaign.shared_state import StateSign
from ....history.types import BoardEvent
from .shown_values import sort_collections

SHOWS, ROLE, NO_STATE, INPUT = "shows", "role", "no_state", "input"  # kinds of event
SINGLE_KEY = "value"  # of a state that has only one
EXPRESSION_PERIOD_NS = 50_000_000  # see rom/lib/stock/watch.py of the virtual lab
CLIENTS_ENTRY = -1  # stands for the clients among the campaign's `inputs`
MAX_INPUT_DELAY_NS = 3_000_000_000  # a change this soon after an input is taken for its effect
MAX_USUAL_GAP = 3.0  # times the median; in a longer gap between two reports, something kept the board from reporting
MAX_PROMPT_GAP = 0.75  # times the median; a change that is shown sooner did not wait for the next regular report


class Report(NamedTuple):
    """A board showed a value. number: if the value is one and may be inexact; a clock's is taken back to time 0."""

    at_ns: int
    board: str
    boot: int
    key: str
    text: str
    number: float | None


class ShownStates:
    """boards: all of the run. events: of the kind SHOWS, in any order."""

    def __init__(self, sign: StateSign, boards: Sequence[str], events: Iterable[BoardEvent]) -> None:
        self.sign = sign
        self.boards = [board for board in boards if not sign.boards or board in sign.boards]
        own_events = (event for event in events if event.board in self.boards)
        ordered = sorted(own_events, key=lambda event: (event.received_ns, event.boot, event.sequence))
        self.reports = [self._make_report(event) for event in ordered]
        self.keys = list(dict.fromkeys(report.key for report in self.reports))
        self._series: dict[tuple[str, str], list[Report]] = defaultdict(list)
        for report in self.reports:
            self._series[report.board, report.key].append(report)
        self.showing_boards = [board for board in self.boards if any(self.series(board, key) for key in self.keys)]

    def _make_report(self, event: BoardEvent) -> Report:
        text = sort_collections(event.fields["value"])
        number = parse_number(text) if self.sign.tolerance else None
        if number is not None:
            number -= self.sign.counts_per_s * event.received_ns / 1e9
        return Report(event.received_ns, event.board, event.boot, event.fields["key"], text, number)

    def series(self, board: str, key: str) -> list[Report]:
        """In order of time."""
        return self._series.get((board, key), [])

    def agree(self, one: Report, other: Report) -> bool:
        if one.number is None or other.number is None:
            return one.text == other.text
        return abs(one.number - other.number) <= self.sign.tolerance * (1 + 1e-9)  # 0.1 is not exact as a float

    @cached_property
    def error_ns(self) -> int:
        """How long after a change a board may have shown it, unless that was in one of `unseen_periods_ns`."""
        if self.sign.expression:
            return EXPRESSION_PERIOD_NS
        return max((error_ns for error_ns, _ in self._rhythms), default=0)

    @property
    def unseen_periods_ns(self) -> list[tuple[int, int]]:
        """The unusually long gaps between two reports, in which the value changed."""
        return [] if self.sign.expression else [period for _, periods in self._rhythms for period in periods]

    @cached_property
    def _rhythms(self) -> list[tuple[int, list[tuple[int, int]]]]:
        return [self._measure_rhythm(series) for series in self._series.values()]

    def _measure_rhythm(self, series: Sequence[Report]) -> tuple[int, list[tuple[int, int]]]:
        """Returns the error and the unseen periods of one board's reports of one key."""
        pairs = [(before, after) for before, after in pairwise(series) if before.boot == after.boot]
        repeats_ns = [after.at_ns - before.at_ns for before, after in pairs if self.agree(before, after)]
        changes = [(before.at_ns, after.at_ns) for before, after in pairs if not self.agree(before, after)]
        if len(repeats_ns) <= 1:  # it shows changes only
            return 0, []
        period_ns = median(repeats_ns)
        prompt_count = sum(until_ns - from_ns < MAX_PROMPT_GAP * period_ns for from_ns, until_ns in changes)
        if 2 * prompt_count > len(changes):
            return 0, []
        gaps_ns = (after.at_ns - before.at_ns for before, after in pairs)
        error_ns = max(gap_ns for gap_ns in gaps_ns if gap_ns <= MAX_USUAL_GAP * period_ns)
        return error_ns, [(from_ns, until_ns) for from_ns, until_ns in changes if until_ns - from_ns > error_ns]


def parse_number(text: str) -> float | None:
    try:
        number = float(text)
    except ValueError:
        return None
    return number if math.isfinite(number) else None
