"""Drafts that give a failure many chances, instead of leading the boards to it step by step. Pure.

A protocol that goes round by itself, as a lock or a token does, passes the critical moment again and again. A rig may
be too slow to aim at that moment, and still hit it in one of a dozen tries.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from random import Random

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.waits import UP, Wait
from ....config.campaign.workload import PlannedOperation
from ..reductions import shift_events_earlier
from .slower_boards import slow_down_clocks

MAX_STEPS = 6  # a failure that needs more faults and requests will hardly come by chance
ROUND_COUNT = 12
PAUSE_S = (0.5, 1.5)  # between two rounds; it varies, so that they do not all miss the moment in the same way
MIN_COPYING_S = 6.0
LATENESS_FACTORS = (1.0, 0.6, 1.4)  # a copy's delay may have to suit the protocol's period, which differs on a rig


def iter_drafts_with_many_chances(campaign: Campaign) -> Iterator[Campaign]:
    if not campaign.faults or len(campaign.faults) + len(campaign.workload.operations) > MAX_STEPS:
        return
    if "duplicate" in campaign.kinds:
        yield from (_copy_throughout(campaign, factor) for factor in LATENESS_FACTORS)
    repeated = _repeat_steps(campaign)
    yield repeated
    yield slow_down_clocks(repeated)


def _copy_throughout(campaign: Campaign, lateness_factor: float) -> Campaign:
    """Copies every message of the kinds of which the campaign copies one, between all boards."""
    for_s = round(max(MIN_COPYING_S, 2 * campaign.duration_s), 1)

    def widen(fault: FaultSpec) -> FaultSpec:
        parameters = {name: value for name, value in fault.parameters.items() if name in ("kinds", "body", "copies")}
        if late_ms := fault.parameters.get("late_ms"):
            parameters["late_ms"] = round(late_ms * lateness_factor)
        return replace(fault, at_s=0.0, for_s=for_s, parameters=parameters)

    faults = [widen(fault) if fault.kind == "duplicate" else fault for fault in campaign.faults]
    latest_s = max(fault.parameters.get("late_ms", 0) for fault in faults) / 1000
    faults.sort(key=lambda fault: fault.at_s)
    return replace(campaign, faults=tuple(faults), duration_s=round(for_s + latest_s + PAUSE_S[0], 1))


def _repeat_steps(campaign: Campaign) -> Campaign:
    """Its wait makes it a script, in which a round begins only when the boards are back from the last."""
    first_s = min([fault.at_s for fault in campaign.faults] + [one.at_s for one in campaign.workload.operations])
    one_round, random = shift_events_earlier(campaign, first_s), Random(0)
    faults: list[FaultSpec] = []
    operations: list[PlannedOperation] = []
    start_s = PAUSE_S[0]
    for _round in range(ROUND_COUNT):
        faults += [replace(fault, at_s=round(start_s + fault.at_s, 3)) for fault in one_round.faults]
        operations += [replace(one, at_s=round(start_s + one.at_s, 3)) for one in one_round.workload.operations]
        start_s = round(start_s + one_round.duration_s + random.uniform(*PAUSE_S), 2)
    return replace(campaign.doing(operations), faults=tuple(faults), waits=(Wait(0.0, UP),), duration_s=start_s)
