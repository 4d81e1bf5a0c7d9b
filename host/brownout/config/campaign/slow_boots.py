"""Adds pauses to a plan for slow switches and boots. A hub takes 1.4 s for each port, a Raspberry Pi 25 s to boot.

Without them two cuts would merge into one, and a fault that hits a booting board could not be proven: a split, for
example, has no traffic to block. Must not measure: `rig qualify` does, and the testbed when it first starts the boards.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from math import ceil
from types import MappingProxyType
from typing import NamedTuple

from ..faults.kinds import KINDS, POWER_FAULTS
from ..faults.planned import PlannedFault
from .planner import Plan


class SwitchTime(NamedTuple):
    """How long a board's switch takes to turn it off or on. One switch turns its boards one after the other."""

    switch: str
    seconds: float


def with_boot_pauses(plan: Plan, boot_s: float, switch_times: Mapping[str, SwitchTime] = MappingProxyType({})) -> Plan:
    """Inserts a pause after each fault that restarts boards, so that the next begins only when they are back.

    Faults keep their order and their overlaps: a fault that spans a pause is extended by it.
    switch_times: by board, as far as they are known.
    """
    faults, duration_s = plan.faults, plan.duration_s
    for index in sorted(range(len(faults)), key=lambda index: faults[index].end_s):
        fault, end_s = faults[index], faults[index].end_s
        if not restarts_boards(fault):
            continue
        next_start_s = min((other.at_s for other in faults if other.at_s >= end_s and other is not fault), default=None)
        back_s = end_s + _switching_s(fault, switch_times) + boot_s
        if next_start_s is not None and (pause_s := ceil(back_s - next_start_s)) > 0:
            faults = tuple(
                other if other is fault else _shift_fault_for_pause(other, fault, pause_s) for other in faults
            )
            duration_s += pause_s
    return plan if faults is plan.faults else replace(plan, faults=faults, duration_s=duration_s)


def restarts_boards(fault: PlannedFault) -> bool:
    return fault.kind in POWER_FAULTS or (fault.kind in KINDS and bool(KINDS[fault.kind].power_effect))


def _switching_s(fault: PlannedFault, switch_times: Mapping[str, SwitchTime]) -> float:
    """How much longer than planned the fault takes from its first command to its last."""
    slowest_boards = sorted(switch_times, key=lambda board: switch_times[board].seconds)[-1:]
    boards = fault.boards or slowest_boards  # the proposer is not known yet
    seconds_by_switch: dict[str, float] = defaultdict(float)
    for switch, seconds in (switch_times[board] for board in boards if board in switch_times):
        seconds_by_switch[switch] += seconds
    together_s = max(seconds_by_switch.values(), default=0.0)
    if stagger_s := float(fault.parameters.get("stagger_s", 0.0)):
        return sum(seconds_by_switch.values()) + stagger_s * (len(boards) - 1) + together_s
    return int(fault.parameters.get("times", 1)) * 2 * together_s


def _shift_fault_for_pause(fault: PlannedFault, restart: PlannedFault, pause_s: float) -> PlannedFault:
    if fault.at_s >= restart.end_s:
        return replace(fault, at_s=fault.at_s + pause_s)
    return replace(fault, for_s=fault.for_s + pause_s) if fault.end_s > restart.end_s else fault
