"""Endings in which stalls show: a fault that stays beside a quorum, a route that stays down, and a time without load.

Faults that always heal hide livelocks, and a load that always goes on hides failures to catch up; TigerBeetle's
simulator has a liveness mode for the same reason. An ending lasts longer than the bound of the check that judges it.
Seeds take turns, so that no kind is left out for long. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from ..checkers.lagging import IDLE_POLL_FACTOR
from ..checkers.sites import ROUTE_KINDS
from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.planner import progress_needs
from ..config.faults.kinds import LINK_KINDS, MIN_VOTERS_BY_SHAPE
from ..protocols.registry import HUB, MAJORITY, filter_protocols
from . import fault_patterns
from .rare_conditions import FAST_CATCH_UP_TIMING

# In seeds. These periods and the number of lasting faults are primes above the number of themes, so each ending meets
# every theme, and the other endings.
LASTING_FAULT_PERIOD, LOST_ROUTE_PERIOD, QUIET_PERIOD = 13, 11, 29
SPLIT, DEAF, MUTE = "split", "deaf", "mute"
LASTING_FAULTS = ("bridge", SPLIT, DEAF, "star", "ring", MUTE, SPLIT, DEAF, "chain", "star", DEAF)
HUB_SHAPES = ("star", "ring", "chain")  # these leave no majority that is connected pair by pair
LASTING_FAULT_VOTERS = 5  # with fewer, a minority is a single board, and the shapes hardly differ
MARGIN_S = 2.0  # for boards to boot, late messages to arrive, and the turn of a proposer that is out of reach
MAX_BOUND_S = 20.0  # with a longer bound, one ending would cost as much as many seeds
ABSENCE_BEFORE_QUIET_S, ABSENCE_INTO_QUIET_S = 0.6, 1.0  # it returns when the last resends and rumours are over


def min_voter_count(campaign: Campaign, seed: int) -> int:
    """How many of the campaign's voters this seed's ending needs."""
    return min(LASTING_FAULT_VOTERS, campaign.voters) if _has_lasting_fault(campaign, seed) else 0


def with_ending(campaign: Campaign, drawn: Campaign, faulty_s: float, seed: int) -> Campaign:
    """Adds this seed's ending, if it has one, to what it has drawn from the campaign."""
    has_other_ending = drawn.duration_s > faulty_s  # a minority stays off, or the supply is still low
    if has_other_ending or drawn.voters < 3 or drawn.workload.operations:
        return drawn
    random = Random(f"ending {campaign.name}:{seed}")
    voters = _board_names(drawn)[: drawn.voters]
    random.shuffle(voters)
    if seed % QUIET_PERIOD == 0:
        drawn = _with_quiet_time(drawn, faulty_s, voters[-1])
    if seed % LOST_ROUTE_PERIOD == 0:
        drawn = _with_lost_route(campaign, drawn, faulty_s, random)
    if _has_lasting_fault(campaign, seed) and drawn.checks.progress_within_s <= MAX_BOUND_S:
        kind = LASTING_FAULTS[seed // LASTING_FAULT_PERIOD % len(LASTING_FAULTS)]
        if (kind in HUB_SHAPES and progress_needs(campaign) != HUB) or len(voters) < MIN_VOTERS_BY_SHAPE.get(kind, 0):
            kind = random.choice(("bridge", SPLIT, MUTE))
        drawn = _with_lasting_fault(drawn, faulty_s, kind, voters[: (len(voters) - 1) // 2], random)
    return drawn


def _has_lasting_fault(campaign: Campaign, seed: int) -> bool:
    has_link_faults = not set(LINK_KINDS).isdisjoint(campaign.kinds)
    return seed % LASTING_FAULT_PERIOD == 0 and has_link_faults and progress_needs(campaign) in (HUB, MAJORITY)


def _board_names(drawn: Campaign) -> list[str]:
    return [f"b{number}" for number in range(1, drawn.boards + 1)]


def _with_fault(drawn: Campaign, fault: FaultSpec) -> Campaign:
    duration_s = max(drawn.duration_s, round(fault.end_s, 3))
    return replace(drawn, duration_s=duration_s, faults=(*drawn.faults, fault))


def _with_lasting_fault(
    drawn: Campaign, faulty_s: float, kind: str, minority: Sequence[str], random: Random
) -> Campaign:
    """The fault begins under full load, and stays for longer than the quorum beside it may stall."""
    names = _board_names(drawn)
    at_s = round(random.uniform(0.5, 1.0) * faulty_s, 3)
    for_s = round(max(drawn.duration_s, faulty_s + drawn.checks.progress_within_s + MARGIN_S) - at_s, 3)
    if kind == SPLIT:
        return _with_fault(drawn, fault_patterns.make_split(names, at_s, for_s, minority))
    if kind in (DEAF, MUTE):
        return _with_fault(drawn, fault_patterns.make_one_way(names, at_s, for_s, minority, kind == DEAF))
    return _with_fault(drawn, FaultSpec("ending", "split", at_s, for_s, shape=kind))


def _with_lost_route(campaign: Campaign, drawn: Campaign, faulty_s: float, random: Random) -> Campaign:
    """A broker or uplink that the campaign takes away stays away for longer than boards may need to reroute."""
    faults = [fault for fault in campaign.faults if fault.kind in ROUTE_KINDS]
    if not faults:
        return drawn
    fault, for_s = random.choice(faults), drawn.checks.reroute_within_s + MARGIN_S
    select = "all" if fault.kind == "uplink" else fault.select  # the boards that it names may not have been drawn
    at_s = round(faulty_s + MARGIN_S, 3)
    return _with_fault(drawn, replace(fault, at_s=at_s, for_s=for_s, jitter_s=0.0, when=None, select=select))


def _with_quiet_time(drawn: Campaign, faulty_s: float, board: str) -> Campaign:
    """One board misses the last writes, and no later write tells it so."""
    timing, bound_s = dict(drawn.timing), 0.0
    if has_log := filter_protocols(lambda protocol: protocol.acts_as == "vote", drawn.protocols):
        timing["fetch_period_ms"] = FAST_CATCH_UP_TIMING["fetch_period_ms"]
        bound_s = drawn.checks.progress_within_s + IDLE_POLL_FACTOR * timing["fetch_period_ms"] / 1e3
    has_digests = drawn.program is not None and drawn.program.same
    if has_digests or filter_protocols(lambda protocol: protocol.same or protocol.acts_as == "gossip", drawn.protocols):
        bound_s = max(bound_s, drawn.checks.converge_within_s)
    if not 0 < bound_s <= MAX_BOUND_S:
        return drawn
    quiet_s = round(bound_s + MARGIN_S, 3)
    workload = replace(drawn.workload, quiet_s=quiet_s)
    drawn = replace(drawn, duration_s=round(faulty_s + quiet_s, 3), timing=timing, workload=workload)
    at_s, for_s = round(max(0.0, faulty_s - ABSENCE_BEFORE_QUIET_S), 3), ABSENCE_BEFORE_QUIET_S + ABSENCE_INTO_QUIET_S
    if has_log:  # keep its clients away too: a command that waits in its pool would make it ask the others
        source, *others = (name for name in _board_names(drawn) if name != board)
        faults = fault_patterns.outlive_source(board, source, others, at_s + for_s, drawn.duration_s)
        drawn = replace(drawn, faults=(*drawn.faults, *faults))
        return _with_fault(drawn, FaultSpec("ending", "isolate", at_s, for_s, select=(board,)))
    return _with_fault(drawn, fault_patterns.make_split(_board_names(drawn), at_s, for_s, [board]))
