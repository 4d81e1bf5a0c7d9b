"""Draws which heals of a plan are quiet. execution/quiet/ carries them out. Must not know any rig."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from random import Random

from ..faults.kinds import FOR_GOOD, ISOLATES_BOARDS, POWERS_OFF, SLOWED, kind_named
from ..faults.planned import PlannedFault

# Faults that follow each other more closely are meant to hit boards that have not recovered.
MIN_PAUSE_S = 1.0
Heal = tuple[PlannedFault, ...]  # faults that end together


def choose_quiet_heals(faults: Sequence[PlannedFault], board_count: int, share: float, seed: int) -> list[Heal]:
    """About that share of the heals that can be quiet, and at least one for each kind of fault among them."""
    # A single board has nobody to agree with, so a silence would only hide the end of its downtime.
    if not share or board_count == 1:
        return []
    possible = _list_candidates(faults)
    # Nobody falls behind while all boards are off. Such a heal keeps its probes, unless the run has no other.
    candidates = [heal for heal in possible if not stops_all_at_once(heal[0], board_count)] or possible[-1:]
    # The draw goes by the fault's time, so that `shrink` can remove other faults without changing it.
    chosen = [heal for heal in candidates if Random(f"{seed} quiet heal {heal[0].at_s}").random() < share]
    covered_kinds = {fault.kind for heal in chosen for fault in heal}
    for heal in reversed(candidates):
        kinds = {fault.kind for fault in heal}
        if not kinds <= covered_kinds:
            chosen.append(heal)
            covered_kinds |= kinds
    return chosen


def prevents_agreement(fault: PlannedFault) -> bool:
    """Whether the boards may be unable to agree until this fault ends. After one that lasts, the survivors have to."""
    kind = kind_named(fault.kind)
    lets_messages_pass = kind.link_effect == SLOWED and fault.parameters.get("percent") != 100
    return not (lets_messages_pass or kind.clock_effect or FOR_GOOD in fault.parameters)


def takes_boards_for_good(fault: PlannedFault) -> bool:
    kind = kind_named(fault.kind)
    return FOR_GOOD in fault.parameters and bool(kind.power_effect or kind.separation == ISOLATES_BOARDS)


def _list_candidates(faults: Sequence[PlannedFault]) -> list[Heal]:
    """The heals after which the boards are left alone, in order. A fault of a clock leaves no board behind."""
    faults_by_end: dict[float, list[PlannedFault]] = defaultdict(list)
    for fault in faults:
        if FOR_GOOD not in fault.parameters and not kind_named(fault.kind).clock_effect:
            faults_by_end[_find_end_s(fault)].append(fault)

    # Going through the heals in order, `begun_count` faults have begun, and keep boards apart until `blocked_until_s`.
    by_start = sorted(faults, key=lambda fault: fault.at_s)
    candidates, begun_count, blocked_until_s = [], 0, 0.0
    for end_s, heal in sorted(faults_by_end.items()):
        while begun_count < len(by_start) and (by_start[begun_count].at_s < end_s or by_start[begun_count] in heal):
            if prevents_agreement(by_start[begun_count]):
                blocked_until_s = max(blocked_until_s, _find_end_s(by_start[begun_count]))
            begun_count += 1
        has_pause = begun_count == len(by_start) or round(by_start[begun_count].at_s - end_s, 3) >= MIN_PAUSE_S
        if has_pause and blocked_until_s <= end_s:
            candidates.append(tuple(heal))
    return candidates


def stops_all_at_once(fault: PlannedFault, board_count: int) -> bool:
    is_cut = kind_named(fault.kind).power_effect == POWERS_OFF
    return is_cut and len(fault.boards) == board_count and not fault.parameters.get("stagger_s")


def _find_end_s(fault: PlannedFault) -> float:
    return float("inf") if FOR_GOOD in fault.parameters else round(fault.end_s, 3)
