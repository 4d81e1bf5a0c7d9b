"""Draws rare conditions that short runs would never reach, such as a full journal.

Each seed has a theme (themes.py). This module sets up what the theme takes: low limits, a suitable load, and absent
boards. Pure, with its own random generator, so that it does not affect a seed's other draws.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.workload import WorkloadPlan
from ..config.faults.kinds import BYZANTINE_KINDS
from ..labs.simulated.flash import BLOCK_BYTES, DEFAULT_BLOCK_COUNT
from ..protocols.operations import GOSSIP_KEY_COUNT, random_voter, unique_value
from ..protocols.registry import (
    PROTOCOLS,
    filter_protocols,
    operation_definition,
    peer_message_kinds,
    protocol_operations,
    single_board_config,
)
from . import fault_patterns
from .themes import (
    BURST_THEME,
    DISPUTES_THEME,
    DRAIN_THEME,
    HAND_OVER_OPERATION,
    JOURNAL_THEME,
    LOAD_THEMES,
    MERGES_THEME,
    MIXED_THEME,
    OCCASIONAL_FAULTY_S,
    ONE_LINK_THEME,
    OPERATORS_THEME,
    REFUTATION_THEME,
    RUMOURS_THEME,
    SESSIONS_THEME,
    STATE_COPIES_THEME,
    TORN_STEPS_THEME,
    applicable_themes,
    supports_hand_over,
)

ABSENCE_PROBABILITIES = {MIXED_THEME: 0.3, OPERATORS_THEME: 0.5}  # that a board is away again and again
EDGE_CASE_FRACTIONS = (0.0, 0.2, 0.5)
# a returning board catches up and reports its state at once
FAST_CATCH_UP_TIMING = {"digest_period_ms": 100, "fetch_period_ms": 50}
FAST_GOSSIP_TIMING = {"gossip_period_ms": 50, "sync_period_ms": 100}
LOSS_PERCENTS = (0.0, 0.0, 30.0, 60.0, 100.0)  # loss rates for one kind of message during an interval
LOSS_INTERVALS_MS = (50.0, 150.0, 400.0, 1000.0)
# parts of the names of messages through which boards learn others' decisions
CATCH_UP_NAME_PARTS = ("fetch", "entries", "state")
LOST_ROUND_PERCENTS = (80.0, 100.0, 100.0)
LOST_PROPOSAL_PERCENTS = (25.0, 35.0, 35.0, 50.0)  # of proposals, for each pair of boards
LATE_VOTES_PROBABILITY = 0.3
LATE_VOTE_PERCENTS = {"prevote": 30.0, "precommit": 60.0}
AGGRESSIVE_TIMING = {  # rounds as short as the links allow, so that one height has many
    "tick_ms": 10,
    "propose_timeout_ms": 40,
    "vote_timeout_ms": 20,
    "timeout_step_ms": 10,
    "resend_ms": 15,
}
RESEND_MS = 50  # for boards that resend everything each time
SLOW_TICK_MS = 100  # so that a decision has many commands
EQUIVOCATE_FAULT = "equivocate"
QUICK_RETURN_FACTOR = 5
MIN_JOURNAL_BLOCKS = 6
MIN_SESSIONS = 9  # one more than a decision has commands
OPERATIONS_PER_S = 50.0  # 50 % more would find little more, and take 50 % longer
BURST_RUMOURS_PER_S = 1000.0  # so that some writes fall into the same millisecond
FAST_PROBE_TIMING = {"tick_ms": 10, "probe_period_ms": 150, "probe_timeout_ms": 60}
REFUTATION_SUSPICION_MS = 1500  # so that one suspicion outlasts a restart and the next failed probe
BRIDGE_BOARDS = 5
LIGHT_LOAD_PER_S, LATE_RUMOURS_PER_S = 2.0, 40.0
FORGETTING_S = 0.8  # with FAST_GOSSIP_TIMING, a few boards forget their deleted keys within this time
MIN_WRAP_S = 2.6  # a shorter run does not write its way round the smallest journal, whatever the load
VALUE_BYTES, ROW_BYTES = 150, 45  # typical sizes of a decided value, and of a register, session or item


@dataclass(frozen=True)
class RareConditions:
    """What a theme adds to a run. timing: includes bounds. The last three fields are for its network noise."""

    workload: WorkloadPlan
    timing: Mapping[str, int]
    options: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    faults: tuple[FaultSpec, ...] = ()
    burst_loss: Mapping[str, float] = field(default_factory=dict)
    interval_ms: float = LOSS_INTERVALS_MS[0]
    lost_round_percent: float = 0.0


def _draw_occasional_conditions(
    drawn: Campaign, faulty_s: float, theme: str, has_wipes: bool, random: Random
) -> RareConditions:
    one, other = (f"b{number}" for number in random.sample(range(1, drawn.boards + 1), 2))
    workload = replace(drawn.workload, operations_per_s=min(LIGHT_LOAD_PER_S, drawn.workload.operations_per_s))
    if theme == ONE_LINK_THEME:
        # In a bridge, just one of the three boards that a prober asks can reach its target.
        bridge = FaultSpec("victim", "split", 0.1, round(faulty_s - 0.1, 3), shape="bridge")
        one_way = fault_patterns.make_one_way((one, other), 0.1, faulty_s - 0.1, [one], is_deaf=True)
        return RareConditions(
            workload, FAST_PROBE_TIMING, faults=(bridge if drawn.boards == BRIDGE_BOARDS else one_way,)
        )
    if theme == REFUTATION_THEME:
        timing = {**FAST_PROBE_TIMING, "suspicion_ms": REFUTATION_SUSPICION_MS}
        workload = replace(workload, rumours_per_s=min(LIGHT_LOAD_PER_S, workload.rumours_per_s))
        return RareConditions(workload, timing, faults=tuple(fault_patterns.return_unheard(one, other, faulty_s)))
    # The load ends so early that the boards forget the deleted keys before the restart.
    faults = fault_patterns.hold_rumours_until_restart(one, 0.1, faulty_s)
    if has_wipes:
        faults += fault_patterns.lose_last_writes(other, one, [f"b{n}" for n in range(1, drawn.boards + 1)])
    quiet_s = fault_patterns.RESTART_S + FORGETTING_S
    full_s = round(max(0.3, faulty_s - quiet_s), 3)
    workload = replace(workload, rumours_per_s=LATE_RUMOURS_PER_S, deletes=0.5, full_s=full_s, quiet_s=quiet_s)
    return RareConditions(workload, FAST_GOSSIP_TIMING, faults=tuple(faults))


def draw_rare_conditions(
    campaign: Campaign, run_campaign: Campaign, faulty_s: float, theme: str, random: Random
) -> RareConditions:
    """Draws the theme's conditions. campaign: the original. run_campaign: what the seed has drawn so far."""
    if theme in OCCASIONAL_FAULTY_S:
        return _draw_occasional_conditions(run_campaign, faulty_s, theme, "wipe" in campaign.kinds, random)
    # Only so that seeds keep their runs: tests/mutants/README.md names the seed that finds each known bug.
    random.choice([name for name in campaign.protocols if PROTOCOLS[name].handled_messages] or campaign.protocols)
    load_theme = _choose_load_theme(campaign, theme, random)
    workload = _theme_workload(run_campaign.workload, load_theme, campaign.protocols, faulty_s, random)
    workload = _add_operator_requests(workload, load_theme, campaign.protocols, random)
    timing = _draw_board_limits(campaign, run_campaign.voters, theme, random)
    board_names = [f"b{number}" for number in range(1, run_campaign.boards + 1)]
    faults = _theme_faults(board_names, faulty_s, theme, random)
    if faults:
        timing |= _recovery_timing(campaign, theme, load_theme)
    conditions = RareConditions(workload, timing, faults=tuple(faults))

    if theme == SESSIONS_THEME:
        return _add_large_batches(conditions, run_campaign, random)
    if theme == DISPUTES_THEME:
        return _add_voting_disputes(conditions, campaign, random)
    if theme == MERGES_THEME:
        bounded_protocols = filter_protocols(lambda protocol: protocol.small, campaign.protocols)
        conditions = replace(conditions, options={name: PROTOCOLS[name].small for name in bounded_protocols})
    if load_theme == OPERATORS_THEME:
        return _add_hasty_hand_overs(conditions, campaign, theme)
    if theme in (MIXED_THEME, RUMOURS_THEME) and random.random() < 0.3:
        return _add_burst_loss(conditions, campaign, random)
    return conditions


def _choose_load_theme(campaign: Campaign, theme: str, random: Random) -> str:
    """Some themes have only faults, and borrow the load of another theme."""
    if theme in (TORN_STEPS_THEME, MERGES_THEME):
        return random.choice([name for name in applicable_themes(campaign) if name in LOAD_THEMES])
    return theme


def _recovery_timing(campaign: Campaign, theme: str, load_theme: str) -> dict[str, int]:
    """Lets boards recover between the theme's faults, which follow each other closely."""
    timing = dict(FAST_CATCH_UP_TIMING)
    if theme == STATE_COPIES_THEME:
        timing |= _aggressive_timing(campaign, 2)
    if load_theme == RUMOURS_THEME:
        timing |= FAST_GOSSIP_TIMING
    return timing


def _can_pad_values(workload: WorkloadPlan) -> bool:
    """Only free text can be padded. Boards would rightly refuse every padded transfer, which looks like a stall."""
    # Clients never pad a value that has boundary values of its own.
    padded = [spec for spec in map(workload.operation_spec, workload.mix) if spec.value and not spec.edges]
    return bool(workload.mix) and all(spec.value is unique_value and not spec.form for spec in padded)


def _add_large_batches(conditions: RareConditions, run_campaign: Campaign, random: Random) -> RareConditions:
    """Slow ticks put many commands into a decision, and long values then give it the greatest size."""
    workload, timing = conditions.workload, dict(conditions.timing)
    if random.random() < 0.5:
        workload = replace(workload, long_values=_can_pad_values(workload))
    # With slow ticks and short timeouts, boards would declare each other dead.
    if run_campaign.timing.get("probe_timeout_ms", 2 * SLOW_TICK_MS) >= 2 * SLOW_TICK_MS:
        timing["tick_ms"] = SLOW_TICK_MS
    return replace(conditions, workload=workload, timing=timing)


def _add_hasty_hand_overs(conditions: RareConditions, campaign: Campaign, theme: str) -> RareConditions:
    hasty = _aggressive_options(filter_protocols(supports_hand_over, campaign.protocols))
    if theme == OPERATORS_THEME and conditions.faults and hasty.keys().isdisjoint(campaign.options):
        # Each board then hands over several times, now with and now without the board that is away.
        hasty = {name: {key: ms // QUICK_RETURN_FACTOR for key, ms in hasty[name].items()} for name in hasty}
    return replace(conditions, options={**conditions.options, **hasty})


def _add_burst_loss(conditions: RareConditions, campaign: Campaign, random: Random) -> RareConditions:
    percents = {kind: random.choice(LOSS_PERCENTS) for kind in peer_message_kinds(campaign.protocols)}
    burst_loss = {kind: percent for kind, percent in percents.items() if percent}
    return replace(conditions, burst_loss=burst_loss, interval_ms=random.choice(LOSS_INTERVALS_MS))


FAULT_PATTERNS: Mapping[str, Callable[[Sequence[str], float, Random], list[FaultSpec]]] = {
    STATE_COPIES_THEME: partial(fault_patterns.absence_faults, force_state_copies=True),
    JOURNAL_THEME: fault_patterns.restart_faults,
    MERGES_THEME: fault_patterns.merge_faults,
    TORN_STEPS_THEME: fault_patterns.torn_step_faults,
}


def _theme_faults(board_names: Sequence[str], faulty_s: float, theme: str, random: Random) -> list[FaultSpec]:
    if theme in FAULT_PATTERNS:
        return FAULT_PATTERNS[theme](board_names, faulty_s, random)
    if theme == RUMOURS_THEME or (theme in ABSENCE_PROBABILITIES and random.random() < ABSENCE_PROBABILITIES[theme]):
        return fault_patterns.absence_faults(board_names, faulty_s, random, rotate_boards=theme == RUMOURS_THEME)
    return []


def quick_timing(campaign: Campaign) -> dict[str, int]:
    """Lets the built-in protocols vote, gossip and catch up several times in a second."""
    return _aggressive_timing(campaign, 2) | FAST_CATCH_UP_TIMING | FAST_GOSSIP_TIMING


def _aggressive_timing(campaign: Campaign, factor: int) -> dict[str, int]:
    timing = {name: factor * value for name, value in AGGRESSIVE_TIMING.items()}
    return timing | ({"resend_ms": factor * RESEND_MS} if _high_traffic_protocols(campaign.protocols) else {})


def _high_traffic_protocols(protocols: Sequence[str]) -> tuple[str, ...]:
    return filter_protocols(lambda protocol: protocol.loud, protocols)


def _aggressive_options(protocols: Sequence[str]) -> dict[str, Mapping[str, int]]:
    return {name: PROTOCOLS[name].hasty for name in protocols if PROTOCOLS[name].hasty}


def _add_voting_disputes(conditions: RareConditions, campaign: Campaign, random: Random) -> RareConditions:
    """Lets individual boards lock or decide, while the others continue for some rounds without knowing it."""
    timing = _aggressive_timing(campaign, random.choice((1, 2))) | {"tick_ms": AGGRESSIVE_TIMING["tick_ms"]}
    proposal_loss_percent, request_loss_percent = random.choice(LOST_PROPOSAL_PERCENTS), random.choice((0.0, 100.0))
    burst_loss = {}
    for kind in peer_message_kinds(campaign.protocols):
        catch_up_loss_percent = 100.0 if any(name_part in kind for name_part in CATCH_UP_NAME_PARTS) else 0.0
        burst_loss[kind] = (
            proposal_loss_percent
            if "proposal" in kind
            else request_loss_percent
            if "request" in kind
            else catch_up_loss_percent
        )
    if "ask_proposal" in burst_loss and proposal_loss_percent < max(LOST_PROPOSAL_PERCENTS):
        burst_loss["ask_proposal"] = 100.0  # otherwise boards would get most lost proposals from each other
    interval_ms, lost_round_percent = random.choice(LOSS_INTERVALS_MS[:2]), random.choice(LOST_ROUND_PERCENTS)
    if burst_loss.keys() >= LATE_VOTE_PERCENTS.keys() and random.random() < LATE_VOTES_PROBABILITY:
        # A vote that is lost only briefly comes after its receiver has timed out, and so changes the next round.
        burst_loss |= LATE_VOTE_PERCENTS
        interval_ms, lost_round_percent = LOSS_INTERVALS_MS[0], lost_round_percent / 2
    return replace(
        conditions,
        workload=replace(conditions.workload, rumours_per_s=0.0),
        timing={**conditions.timing, **timing},
        options=_aggressive_options(filter_protocols(lambda protocol: protocol.decides, campaign.protocols)),
        burst_loss={kind: percent for kind, percent in burst_loss.items() if percent},
        interval_ms=interval_ms,
        lost_round_percent=lost_round_percent,
    )


def with_constant_equivocation(
    campaign: Campaign, faults: Sequence[FaultSpec], faulty_s: float
) -> tuple[FaultSpec, ...]:
    """Replaces all byzantine faults with constant equivocation, if the campaign has an `equivocate` fault."""
    equivocations = [fault for fault in campaign.faults if fault.kind == EQUIVOCATE_FAULT]
    if not equivocations:
        return tuple(faults)
    equivocation = replace(equivocations[0], at_s=0.1, for_s=round(faulty_s - 0.2, 3), jitter_s=0.0)
    return (*(fault for fault in faults if fault.kind not in BYZANTINE_KINDS), equivocation)


def smallest_board_limits(campaign: Campaign, voter_count: int) -> dict[str, int]:
    """The minimum of every limit that the search may lower."""
    return _draw_board_limits(campaign, voter_count, SESSIONS_THEME, Random(0), draws_all=True)


def _draw_board_limits(
    campaign: Campaign, voter_count: int, theme: str, random: Random, draws_all: bool = False
) -> dict[str, int]:
    """Draws some of the boards' limits, between minimum and default; always those that the theme stresses."""
    defaults = single_board_config({})
    stressed_limits = {SESSIONS_THEME: ("sessions",), STATE_COPIES_THEME: ("log_entries",)}.get(theme, ())
    probability = 1.0 if draws_all or theme in (JOURNAL_THEME, MERGES_THEME) else random.choice((0.0, 0.0, 0.5))
    limits: dict[str, int] = {}
    for name, minimum in (
        ("log_entries", 2),
        ("sessions", MIN_SESSIONS),
        ("pool", 8),
        ("store_keys", max(GOSSIP_KEY_COUNT, 2 * voter_count + 2)),
    ):
        maximum = int(getattr(defaults, name))
        low_values = (minimum, minimum + 1, 2 * minimum)
        limit = (
            minimum
            if theme in (SESSIONS_THEME, JOURNAL_THEME)
            else random.choice(low_values if name in stressed_limits else (*low_values, maximum // 2))
        )
        if (random.random() < probability or name in stressed_limits) and name not in campaign.timing:
            limits[name] = min(maximum, limit)
    if filter_protocols(lambda protocol: protocol.roomy, campaign.protocols):
        limits = {name: limits[name] for name in limits if name not in ("store_keys", "sessions")}
    if theme == JOURNAL_THEME and "journal_blocks" not in campaign.timing:
        limits["journal_blocks"] = _min_journal_blocks({**vars(defaults), **limits})
    return limits


def _min_journal_blocks(config: Mapping[str, int]) -> int:
    """Returns the fewest blocks that hold all live records plus the space that the journal keeps free."""
    # Registers and sessions in two banks, plus 1.5 items per possible key, each with the one that it hides.
    row_count = 5 * config["store_keys"] + 2 * config["sessions"]
    live_bytes = (config["log_entries"] + 4) * VALUE_BYTES + row_count * ROW_BYTES
    block_count = MIN_JOURNAL_BLOCKS
    while (
        block_count < DEFAULT_BLOCK_COUNT and (block_count - max(4, block_count // 5)) * BLOCK_BYTES // 2 < live_bytes
    ):
        block_count += 1
    return block_count


def _theme_workload(
    workload: WorkloadPlan, theme: str, protocols: Sequence[str], faulty_s: float, random: Random
) -> WorkloadPlan:
    """Returns a load that fills the part that the theme stresses. In most seeds, some clients behave unusually."""
    workload = replace(workload, odd=random.choice(EDGE_CASE_FRACTIONS))
    if workload.operations or not workload.clients:
        return workload
    if theme == SESSIONS_THEME:
        return replace(workload, clients=31, operations_per_s=OPERATIONS_PER_S, odd=0.9)
    if theme == STATE_COPIES_THEME:  # many keys, and occasional deletes
        theme_rate_per_s = 30.0 if _high_traffic_protocols(protocols) else 60.0
        # few clients leave few sessions; with many, some are free while others wait
        client_count = random.choice((3, 30))
        has_voter_keys = any(operation_definition(name).key is random_voter for name in protocol_operations(protocols))
        key_count = workload.keys if has_voter_keys else random.choice((7, 15, 40))
        return replace(
            workload, clients=client_count, operations_per_s=theme_rate_per_s, keys=key_count, odd=0.0, ebb=0.4
        )
    # a dispute needs something for boards to disagree on
    if theme == DISPUTES_THEME and not _high_traffic_protocols(protocols):
        return replace(workload, clients=9, operations_per_s=20.0)
    if theme == DRAIN_THEME:
        theme_rate_per_s = max(OPERATIONS_PER_S, workload.operations_per_s)
        return replace(
            workload, clients=9, operations_per_s=theme_rate_per_s, keys=min(workload.keys, 4), odd=0.5, ebb=0.8
        )
    if theme == JOURNAL_THEME and "gossip" in protocols and faulty_s >= MIN_WRAP_S:
        # long values, in transactions of several pages, until the journal wraps around
        return replace(workload, clients=31, keys=8, operations_per_s=30.0, rumours_per_s=180.0, odd=0.9)
    if theme == JOURNAL_THEME:  # enough writes, to few keys, that the journal has to reclaim blocks
        operations_per_s, rumours_per_s = (30.0, 60.0) if "gossip" in protocols else (80.0, 0.0)
        return replace(
            workload, clients=9, keys=8, operations_per_s=operations_per_s, rumours_per_s=rumours_per_s, odd=0.5
        )
    if theme == BURST_THEME:
        return replace(workload, rumours_per_s=BURST_RUMOURS_PER_S, odd=0.0)
    if theme == RUMOURS_THEME:
        return replace(
            workload, operations_per_s=min(5.0, workload.operations_per_s), rumours_per_s=OPERATIONS_PER_S, deletes=0.5
        )
    return workload


def _add_operator_requests(
    workload: WorkloadPlan, theme: str, protocols: Sequence[str], random: Random
) -> WorkloadPlan:
    """Adds operators' `hand_over` requests to the load, if the protocols support them."""
    if (
        not filter_protocols(supports_hand_over, protocols)
        or workload.operations
        or (theme != OPERATORS_THEME and random.random() < 0.5)
    ):
        return workload
    weight_divisor = 1 if theme == OPERATORS_THEME else random.choice((5, 20))
    workload = replace(workload, mix={**workload.mix, HAND_OVER_OPERATION: sum(workload.mix.values()) / weight_divisor})
    return replace(workload, clients=9, operations_per_s=60.0, odd=0.5) if theme == OPERATORS_THEME else workload
