"""Makes room in a plan for boards that take long to start, as ESP32s do: some ten seconds until they reach the broker.

A fault that meets a board which is still starting cannot be proven: a split cuts nothing that the board would have
sent. Must not measure: the testbed does, when it first gives the boards power.
"""

from __future__ import annotations

from dataclasses import replace
from math import ceil

from ..faults.kinds import POWER_FAULTS
from ..faults.planned import PlannedFault
from .planner import Plan

QUICK_S = 3.0  # boards that start within this time get the plan as it is


def with_time_to_boot(plan: Plan, boot_s: float) -> Plan:
    """The plan with a pause after each power fault, so that no fault begins until `boot_s` after its end.

    Faults keep their order, and those that overlap still do: what lasts over a pause lasts that much longer.
    """
    if boot_s <= QUICK_S:
        return plan
    faults, duration_s = plan.faults, plan.duration_s
    for index in sorted(range(len(faults)), key=lambda index: _end_s(faults[index])):
        end_s = _end_s(faults[index])
        later = [one.at_s for one in faults if one.at_s >= end_s and one is not faults[index]]
        pause_s = ceil(end_s + boot_s - min(later)) if later and faults[index].kind in POWER_FAULTS else 0
        if pause_s > 0:
            faults = tuple(one if one is faults[index] else _paused(one, end_s, pause_s) for one in faults)
            duration_s += pause_s
    return plan if faults is plan.faults else replace(plan, faults=faults, duration_s=duration_s)


def _end_s(fault: PlannedFault) -> float:
    return fault.at_s + fault.for_s


def _paused(fault: PlannedFault, at_s: float, pause_s: float) -> PlannedFault:
    if fault.at_s >= at_s:
        return replace(fault, at_s=fault.at_s + pause_s)
    return replace(fault, for_s=fault.for_s + pause_s) if _end_s(fault) > at_s else fault
