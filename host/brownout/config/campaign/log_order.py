"""Puts the lines of a log into the order of time, and gives times of day their days. Must not read files.

A log has its oldest or its newest line first, or is sorted by device, or has no order at all. Where that leaves a
choice, the likelier reading is taken, and a Doubt names the line.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby, pairwise
from math import inf
from typing import NamedTuple

from .log_states import Doubt
from .log_times import DAY_S, find_first_time_of_day_s
from .outage_events import CUT, POWER_UP, RESET, UP, LoggedEvent, pair_events

# A reading of times of day is preferred if it makes the log shorter. These factors count against the rarer orders.
OLDEST_FIRST, NEWEST_FIRST, BY_DEVICE, UNORDERED = 1.0, 2.0, 2.5, 4.0


class Reading(NamedTuple):
    """One way to put a log's lines on a single time line.

    times_s: one for each line, from the earliest of them. order: one of the factors above.
    """

    times_s: tuple[float, ...]
    order: float
    oddity_count: int

    @property
    def span_s(self) -> float:
        return max(self.times_s)

    @property
    def cost(self) -> float:
        return self.span_s * self.order * (1 + self.oddity_count)


def add_days(
    events: Sequence[LoggedEvent], count_oddities: Callable[[list[LoggedEvent]], int] = lambda _events: 0
) -> tuple[list[LoggedEvent], list[Doubt]]:
    """events: in the order of their lines, with times of day. count_oddities: what speaks against a reading."""

    def move(times_s: Sequence[float]) -> list[LoggedEvent]:
        return [event._replace(at_s=at_s) for event, at_s in zip(events, times_s, strict=True)]

    readings = []
    for times_s, order in _iter_timings(events):
        first_s = min(times_s)
        readings.append(
            Reading(tuple(round(at_s - first_s, 6) for at_s in times_s), order, count_oddities(move(times_s)))
        )

    # Times that never go back, and make sense as they stand, are those of one day.
    oldest_first = readings[0]
    is_one_day = all(earlier.at_s <= later.at_s for earlier, later in pairwise(events))
    best = oldest_first if is_one_day and not oldest_first.oddity_count else min(readings, key=lambda one: one.cost)

    def is_rival(other: Reading) -> bool:
        is_as_good = other.oddity_count <= best.oddity_count and other.span_s <= best.span_s
        is_usual = other is oldest_first and other.span_s < DAY_S
        return other.times_s != best.times_s and (is_as_good or is_usual or other.cost < best.cost)

    moved = move(best.times_s)
    if best.order in (OLDEST_FIRST, NEWEST_FIRST) and best.span_s < DAY_S and not any(map(is_rival, readings)):
        return moved, []
    first = min(moved, key=lambda event: event.at_s)
    text = f"the times have no dates, so the log is taken to begin here, at {first.time},"
    return moved, [Doubt(first.line, f"{text} and to cover {best.span_s / 3600:.1f} h; add dates if that is wrong")]


def _iter_timings(events: Sequence[LoggedEvent]) -> Iterator[tuple[list[float], float]]:
    """The lines' times under each order that the log may have. The oldest line first comes first."""
    times_s = [event.at_s for event in events]
    yield _count_on(times_s), OLDEST_FIRST
    yield _count_on(times_s[::-1])[::-1], NEWEST_FIRST

    # If the log is sorted by device, the lines say nothing about which device comes first. Each is tried.
    groups = [[event.at_s for event in group] for _board, group in groupby(events, key=lambda event: event.board)]
    if 1 < len(groups) == len({event.board for event in events}):
        for step in (1, -1):
            counted = [_count_on(group[::step])[::step] for group in groups]
            timings = (
                [at_s + DAY_S * (min(group) < first_s) for group in counted for at_s in group]
                for first_s in map(min, counted)
            )
            yield min(timings, key=lambda timing: max(timing) - min(timing)), BY_DEVICE

    for first_s in (find_first_time_of_day_s(times_s), times_s[0], 0.0):
        yield [at_s + DAY_S * (at_s < first_s) for at_s in times_s], UNORDERED


def _count_on(times_s: Sequence[float]) -> list[float]:
    """A new day begins wherever the time goes back."""
    counted_s, day_count = list(times_s[:1]), 0
    for earlier_s, later_s in pairwise(times_s):
        day_count += later_s < earlier_s
        counted_s.append(later_s + day_count * DAY_S)
    return counted_s


def count_unpaired_events(events: Sequence[LoggedEvent]) -> int:
    """The outages that never end, and the events that only repeat what their board's last one has said."""
    ordered, _doubts = sort_events(events)
    return sum(outage.end_s == inf for outage in pair_events(ordered, CUT)) + len(_list_repetitions(ordered))


def _list_repetitions(ordered: Sequence[LoggedEvent]) -> list[LoggedEvent]:
    pairs = (pair for own_events in _group_by_board(ordered) for pair in pairwise(own_events))
    return [later for earlier, later in pairs if earlier.meaning == later.meaning != RESET]


def _group_by_board(events: Sequence[LoggedEvent]) -> list[list[LoggedEvent]]:
    events_by_board: dict[str, list[LoggedEvent]] = defaultdict(list)
    for event in events:
        events_by_board[event.board].append(event)
    return list(events_by_board.values())


def sort_events(events: Sequence[LoggedEvent]) -> tuple[list[LoggedEvent], list[Doubt]]:
    """events: in the order of their lines. That decides among a board's events of the same second, if it can."""
    # Only two lines of one board show the direction, since the log may be sorted by device.
    groups = _group_by_board(events)
    pairs = (pair for own_events in groups for pair in pairwise(own_events))
    directions = {1 if earlier.at_s < later.at_s else -1 for earlier, later in pairs if earlier.at_s != later.at_s}
    is_by_device = len(groups) == len(list(groupby(events, key=lambda event: event.board)))
    times_s = [event.at_s for event in events]
    is_sorted = is_by_device or sorted(times_s) in (times_s, times_s[::-1])
    direction = next(iter(directions)) if is_sorted and len(directions) == 1 else 0

    ordered: list[LoggedEvent] = []
    doubts: list[Doubt] = []
    for own_events in groups:
        is_up = True
        by_time = sorted(own_events[:: direction or 1], key=lambda event: event.at_s)
        for _at_s, group in groupby(by_time, key=lambda event: event.at_s):
            tied = list(group)
            # A board that is up can only go down next, and the other way round.
            fitting = sorted(tied, key=lambda event: _is_return(event) == is_up)
            is_mixed = len(set(map(_is_return, tied))) > 1
            if is_mixed and (not direction or _is_return(tied[-1]) != _is_return(fitting[-1])):
                tied = tied if direction else fitting
                text = (
                    f"{tied[0].board!r} goes and returns at {tied[0].time}; line {tied[-1].line} is taken for the last"
                )
                doubts.append(Doubt(tied[0].line, text))
            ordered += tied
            is_up = _is_return(tied[-1])

    # A clock that was set back, as at the end of summer time, puts a return before its outage.
    if len(directions) > 1 and (repetitions := _list_repetitions(ordered)):
        text = "the lines are not in the order of their times, and by those this event repeats its board's last one"
        doubts.append(Doubt(repetitions[0].line, text))
    return sorted(ordered, key=lambda event: event.at_s), doubts


def _is_return(event: LoggedEvent) -> bool:
    return event.meaning in (UP, POWER_UP, RESET)
