"""Plans the further round, which repeats each kind of fault briefly after the campaign's own schedule.

Some bugs show only if the boards recover without clients, and others only if clients ask meanwhile. The schedule's
heals are mostly quiet, and it leaves the others no fixed time. So the round heals each kind under load, and also
quietly if the schedule has not. A back-off shows only after a long fault, so at the round's end each kind may come once
more at its full length. execution/quiet/further_round.py carries it out. Must not know any rig.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import NamedTuple

from ..faults.kinds import FOR_GOOD, UPGRADE, kind_named
from ..faults.planned import PlannedFault
from .quiet_heals import Heal, stops_all_at_once, takes_boards_for_good

MAX_LENGTH_S = 1.0  # enough for a last write, which leaves the fault's boards behind
MAX_CYCLES = 2
USUAL_PAUSE_S = 1.0  # only for estimates: in the run, each fault waits for the boards


class FurtherHeal(NamedTuple):
    faults: Heal
    is_quiet: bool


def plan_further_round(
    faults: Sequence[PlannedFault], quiet_heals: Sequence[Heal], board_count: int, from_s: float, max_length_s: float
) -> tuple[FurtherHeal, ...]:
    """The heals of the round, in order. Their faults are numbered on from the campaign's."""
    quiet_faults = (fault for heal in quiet_heals for fault in heal)
    quiet_sorts = {name_sort(fault) for fault in quiet_faults if not stops_all_at_once(fault, board_count)}
    further_heals, numbers, at_s = [], count(len(faults) + 1), from_s
    for originals in _choose_originals(faults, board_count):
        # Nobody falls behind while all boards are off, so such a fault has no recovery to measure.
        lacks_quiet_heal = name_sort(originals[0]) not in quiet_sorts
        needs_quiet_heal = lacks_quiet_heal and not stops_all_at_once(originals[0], board_count)
        for is_quiet in (True, False) if needs_quiet_heal else (False,):
            at_s = round(at_s + USUAL_PAUSE_S, 3)
            copies = (replace(fault, id=f"f{next(numbers):02}", at_s=at_s) for fault in originals)
            heal = tuple(_shorten(fault, max_length_s) for fault in copies)
            further_heals.append(FurtherHeal(heal, is_quiet))
            at_s = heal[0].end_s
    return tuple(further_heals)


def plan_full_length_heals(
    faults: Sequence[PlannedFault], further_heals: Sequence[FurtherHeal]
) -> tuple[FurtherHeal, ...]:
    """The harshest fault of each sort, unless the round has it already. The run takes only those that it needs."""
    if not further_heals:
        return ()
    short_faults = [fault for heal in further_heals for fault in heal.faults]
    short_by_sort = {name_sort(heal.faults[0]): heal.faults for heal in further_heals}
    harshest_by_sort = {name_sort(group[0]): group for group in sorted(_list_repeatable(faults), key=_rate_harshness)}
    numbers = count(len(faults) + len(short_faults) + 1)
    at_s = short_faults[-1].end_s
    heals = []
    for sort, originals in harshest_by_sort.items():
        if _rate_harshness(originals) > _rate_harshness(short_by_sort[sort]):
            at_s = round(at_s + USUAL_PAUSE_S, 3)
            copies = tuple(replace(fault, id=f"f{next(numbers):02}", at_s=at_s) for fault in originals)
            heals.append(FurtherHeal(copies, is_quiet=False))
            at_s = copies[0].end_s
    return tuple(heals)


def _rate_harshness(faults: Heal) -> tuple[int, float]:
    """The fewer boards stay together, the likelier is an outage. Among equals, the longer fault is the harsher."""
    hit_count = 0
    for fault in faults:
        largest_group = max(fault.parameters.get("groups", [()]), key=len)
        hit_count += len(fault.boards) - len(largest_group)
    return hit_count, faults[0].length_s


def name_sort(fault: PlannedFault) -> tuple[str, bool]:
    """A split into groups counts apart from a ring or a star, in which boards may pass updates on and miss none."""
    return fault.kind, "groups" in fault.parameters


def _list_repeatable(faults: Sequence[PlannedFault]) -> list[Heal]:
    """Each fault that can leave a board behind, with those of its sort that act together with it."""
    lost_boards = {board for fault in faults if takes_boards_for_good(fault) for board in fault.boards}
    groups: dict[tuple[object, ...], list[PlannedFault]] = defaultdict(list)
    for fault in faults:
        hits_survivor = not fault.boards or not lost_boards.issuperset(fault.boards)
        if hits_survivor and _can_be_repeated(fault):
            groups[name_sort(fault), fault.at_s, fault.end_s].append(fault)
    return [tuple(group) for group in groups.values()]


def _choose_originals(faults: Sequence[PlannedFault], board_count: int) -> list[Heal]:
    """For each sort of fault, the last one that can be repeated.

    They keep their order, so that the run still ends with the sort of fault with which its schedule does.
    """
    # A later group replaces an earlier one of its sort, and one that leaves some boards running replaces any other.
    ranked = sorted(_list_repeatable(faults), key=lambda group: not stops_all_at_once(group[0], board_count))
    originals = {name_sort(group[0]): group for group in ranked}
    return sorted(originals.values(), key=lambda heal: heal[0].end_s)


def _can_be_repeated(fault: PlannedFault) -> bool:
    """A clock or a copy of a message leaves no board behind. An upgrade and a height of the log come only once."""
    kind = kind_named(fault.kind)
    happens_once = kind.handler == UPGRADE or "height" in fault.parameters or FOR_GOOD in fault.parameters
    return not (happens_once or kind.clock_effect or kind.makes_copies)


def _shorten(fault: PlannedFault, max_length_s: float) -> PlannedFault:
    limits = {"times": MAX_CYCLES, "period_s": max_length_s}
    lowered = {name: min(fault.parameters[name], limit) for name, limit in limits.items() if name in fault.parameters}
    return replace(fault, for_s=min(fault.for_s, max_length_s), parameters={**fault.parameters, **lowered})
