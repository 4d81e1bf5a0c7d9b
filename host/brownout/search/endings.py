"""Endings in which stalls show: a fault that stays beside a quorum, and a time without load.

Faults that always heal hide livelocks, and a load that always goes on hides failures to catch up; TigerBeetle's
simulator has a liveness mode for the same reason. An ending lasts longer than the bound of the check `majority`, which
judges it. Seeds take turns, so that no kind is left out for long. Pure.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from ..checkers.lagging import IDLE_POLL_FACTOR
from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.planner import progress_needs
from ..config.faults.kinds import LINK_KINDS, MIN_VOTERS_BY_SHAPE
from ..subjects.protocols.registry import HUB, MAJORITY, filter_protocols
from . import fault_patterns
from .rare_conditions import FAST_CATCH_UP_TIMING

# In seeds. They are primes above the number of themes, so each ending meets every theme, and the other ending.
LASTING_FAULT_PERIOD, QUIET_PERIOD = 13, 29
SPLIT, DEAF, MUTE, SHAPE = "split", "deaf", "mute", "shape"
LASTING_FAULTS = (SPLIT, DEAF, SHAPE, SPLIT, DEAF, MUTE)
SHAPES_BY_NEEDS = {HUB: ("ring", "bridge", "star", "chain"), MAJORITY: ("bridge",)}
MARGIN_S = 2.0  # for boards to boot, late messages to arrive, and the turn of a proposer that is out of reach
MAX_BOUND_S = 20.0  # with a longer bound, one ending would cost as much as many seeds
ABSENCE_BEFORE_QUIET_S, ABSENCE_INTO_QUIET_S = 0.6, 0.3


def with_ending(campaign: Campaign, drawn: Campaign, faulty_s: float, seed: int) -> Campaign:
    """Adds this seed's ending, if it has one, to what it has drawn from the campaign."""
    needs, bound_s = progress_needs(campaign), drawn.checks.progress_within_s
    has_other_ending = drawn.duration_s > faulty_s  # a minority stays off, or the supply is still low
    is_testable = needs in SHAPES_BY_NEEDS and drawn.voters >= 3 and bound_s <= MAX_BOUND_S
    if not is_testable or has_other_ending or drawn.workload.operations:
        return drawn
    random = Random(f"ending {campaign.name}:{seed}")
    names = [f"b{number}" for number in range(1, drawn.boards + 1)]
    voters = names[: drawn.voters]
    random.shuffle(voters)
    until_s = faulty_s + bound_s + MARGIN_S
    if seed % QUIET_PERIOD == 0 and filter_protocols(lambda protocol: protocol.acts_as == "vote", drawn.protocols):
        # One voter misses the last decisions, and nothing tells it so.
        timing = {**drawn.timing, "fetch_period_ms": FAST_CATCH_UP_TIMING["fetch_period_ms"]}
        until_s += IDLE_POLL_FACTOR * timing["fetch_period_ms"] / 1e3
        at_s = round(max(0.0, faulty_s - ABSENCE_BEFORE_QUIET_S), 3)
        for_s = round(ABSENCE_BEFORE_QUIET_S + ABSENCE_INTO_QUIET_S, 3)
        drawn = replace(
            drawn,
            duration_s=round(until_s, 3),
            timing=timing,
            workload=replace(drawn.workload, quiet_s=round(until_s - faulty_s, 3)),
            faults=(*drawn.faults, FaultSpec("ending", "isolate", at_s, for_s, select=(voters[-1],))),
        )
    if seed % LASTING_FAULT_PERIOD or not set(LINK_KINDS) & set(campaign.kinds):
        return drawn
    kind = LASTING_FAULTS[seed // LASTING_FAULT_PERIOD % len(LASTING_FAULTS)]
    minority, at_s = voters[: (len(voters) - 1) // 2], round(random.uniform(0.5, 1.0) * faulty_s, 3)
    for_s = round(until_s - at_s, 3)
    if kind == SHAPE:
        shape = random.choice([name for name in SHAPES_BY_NEEDS[needs] if len(voters) >= MIN_VOTERS_BY_SHAPE[name]])
        fault = FaultSpec("ending", "split", at_s, for_s, shape=shape)
    elif kind == SPLIT:
        fault = fault_patterns.make_split(names, at_s, for_s, minority)
    else:
        fault = fault_patterns.make_one_way(names, at_s, for_s, minority, kind == DEAF)
    return replace(drawn, duration_s=round(until_s, 3), faults=(*drawn.faults, fault))
