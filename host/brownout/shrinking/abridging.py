"""Picks what a story tells of a list of steps that is too long to be told whole. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence

from .missed_messages import Gap
from .watch import Line

MAX_LATEST_LINES = 14
MAX_RARE_LINES = 6
MAX_CITED_LINES = 4
MAX_POWER_LINES = 4
MAX_SENDING_LINES = 6
MAX_GAPS = 4


def select_lines(
    lines: Sequence[Line],
    boards: Collection[str],
    find_sort: Callable[[Line], Hashable],
    is_cited: Callable[[Line], bool],
) -> list[Line]:
    """The last faults of power and clocks, what the check cites, and the failing boards' last changes and their causes.

    find_sort: what alike changes have in common; None for a line that changes nothing.
    """
    # Of alike changes only the last is told, so that a busy counter cannot push the other values out.
    last_by_sort: dict[Hashable, Line] = {}
    counts = Counter[Hashable]()
    for line in lines:
        if line.turn.board in boards and (sort := find_sort(line)) is not None:
            last_by_sort.pop(sort, None)
            last_by_sort[sort] = line
            counts[sort] += 1
    latest_sorts = list(last_by_sort)[-MAX_LATEST_LINES:]

    # The damage may be long past when it shows. What has seldom happened is the likeliest to have done it.
    earlier_sorts = reversed(list(last_by_sort)[:-MAX_LATEST_LINES])
    rare_sorts = sorted(earlier_sorts, key=counts.__getitem__)[:MAX_RARE_LINES]

    power_lines = [line for line in lines if line.stop or line.turn.step.power]
    power_lines.sort(key=lambda line: line.turn.board in boards)
    restarts = {line.turn.board: line for line in power_lines}
    clock_lines = [line for line in lines if line.turn.step.drift_ppm is not None and not line.turn.is_unnamed]
    changes = [last_by_sort[sort] for sort in (*latest_sorts, *rare_sorts)]
    changes += [line for line in lines if is_cited(line)][-MAX_CITED_LINES:]

    # The mistake may be that of a board which has only sent the message, and keeps the rule itself.
    letters = {line.turn.received for line in changes}
    sending_lines = [line for line in lines if line.turn.board not in boards and not letters.isdisjoint(line.turn.sent)]
    sending_lines = sending_lines[-MAX_SENDING_LINES:]
    selected = [*changes, *sending_lines, *power_lines[-MAX_POWER_LINES:], *clock_lines]
    # It may have lost something in its last restart.
    selected += [restarts[line.turn.board] for line in sending_lines if line.turn.board in restarts]
    selected_ids = set(map(id, selected))
    return [line for line in lines if id(line) in selected_ids]


def select_gaps(gaps: Iterable[Gap], boards: Collection[str]) -> list[Gap]:
    """The last times in which a failing board has missed messages, or else others have missed its own."""

    def rank(gap: Gap) -> tuple[bool, int]:
        return gap.receiver in boards, gap.letters[-1].sent_ns

    # Messages that only a loss of power or a boot has kept away are no fault of their own.
    faulty = (gap for gap in gaps if not (gap.is_off or all(letter.is_too_early for letter in gap.letters)))
    own_gaps = (gap for gap in faulty if any(board in boards for board in (gap.receiver, *gap.senders)))
    return sorted(own_gaps, key=rank)[-MAX_GAPS:]
