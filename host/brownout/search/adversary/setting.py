"""Draws the campaign with which an attack begins: few boards, short times, low limits, and one request of each client.

It has no faults. Whatever the user's campaign sets stays as it is. Must not know any particular protocol.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.planner import progress_needs
from ...config.campaign.workload import PlannedOperation, WorkloadPlan
from ...config.faults.kinds import LINK_KINDS, POWER_FAULTS
from ...protocols.check_file import EVENTUALLY, list_check_parts
from ...protocols.registry import HUB, MAJORITY, PROTOCOLS, filter_protocols
from .. import custom_protocols, rare_conditions
from ..assumptions import list_excluded_kinds
from ..pace import observe_period_ms
from ..swarm import ANSWER_TIMEOUT_S, PROBABILISTIC_TIMEOUT_S, fewest_voters, names_boards, short_check_limits
from ..themes import can_restart_boards
from .clocks import draw_clock_faults
from .requests import RequestMix
from .tactics import Means, Tactics

BOARD_COUNTS = (3, 3, 3, 3, 4, 5, 5, 5)
CLIENT_COUNT = 9
TICKS_PER_TIMEOUT = 2.5  # more would cost time, as heartbeats mostly come with ticks
UNKNOWN_TIMEOUTS_MS = (100, 200, 400)  # guesses, for code that shows no waits
USUAL_PERIOD_MS = 200  # those suit code that sends something by itself at least so often
HOUSEKEEPING_FACTOR = 8  # a wait that is so much longer than the next may be no timeout, so seeds take either
MIN_TRANSITS_PER_TIMEOUT = 4
MIN_LENGTH_TIMEOUTS = 15  # a short campaign does not cut an attack down to less
HASTY_SHARE = 0.5  # of the seeds, if a user's protocol declares such options
BUILT_IN_TIMEOUT_MS = 150  # about one failed round of voting, with the timing that it gets here
MIN_TIMEOUT_MS = 60  # a boot takes about half as long
MIN_TICK_MS, MAX_TICK_MS = 10, 50
# Two hops take just over 1 ms, so a fault that begins at the next whole millisecond catches a message that has just
# been sent. With the odd fractions, no message arrives at the very moment at which a fault begins. A quick boot lets a
# board come back while the others are still in the same step of their protocol.
QUICK_BOARDS = {"latency_ms": (0.501, 0.501), "boot_ms": 5.0, "connect_ms": 10.25}
MAX_SIEGE_S = 20.0  # a longer one would cost as much as many seeds
SIEGE_MARGIN_S = 2.0
MAX_LONG_CUT_S = 8.0
LAST_CUT_PERIOD = 3  # in seeds
LAST_RESTART_PERIOD, LAST_RESTART_TURN = 6, 2  # in seeds; those have no last cut
LAST_CUT_TIMEOUTS = 2  # the boards beside the last cut are disturbed for at most so long
# A means is forbidden if the campaign excludes one of these. A late copy also overtakes, as a held message does.
KINDS_BY_MEANS = {
    Means.RESTARTS: ("reset", "cut"),
    Means.WIPE: ("wipe",),
    Means.DOUBLES: ("duplicate",),
    Means.LATE_COPIES: ("duplicate", "hold"),
    Means.ECHOES: ("duplicate", "hold"),
    Means.CUTS_BY_KIND: ("drop",),
    Means.BROADCAST_CUTS: ("one_way",),
    Means.SIEGES: ("split",),
}


@dataclass(frozen=True)
class Setting:
    """campaign: its `duration_s` is only a bound. means: those of the tactics that this campaign allows."""

    campaign: Campaign
    means: frozenset[Means]
    message_kinds: frozenset[str]  # those that the adversary may single out
    requests_per_ms: float  # the most, on average
    restart_share: float
    timeout_ms: int
    length_ms: int
    siege_ms: int  # after so long without progress, the check `majority` has its violation
    longest_cut_ms: int
    transit_ms: int  # by then, what a board has sent in one step has arrived
    mix: RequestMix
    clock_faults: Sequence[FaultSpec]
    excluded_kinds: frozenset[str]
    last_cut_ms: int  # the longest time that the attack's last cut or last restart takes; 0 if it has neither
    silence_ms: int  # the last part of that, in which the clients are silent
    has_last_restart: bool  # the attack ends with a restart in the middle of an exchange

    @property
    def strikes_at_cues(self) -> bool:
        return self.means.isdisjoint((Means.CHASES, Means.PATIENCE))


def draw_setting(campaign: Campaign, tactics: Tactics, random: Random, seed: int) -> Setting:
    has_last_cut = seed % LAST_CUT_PERIOD == 0 and _can_judge_last_cut(campaign)
    has_last_restart = seed % LAST_RESTART_PERIOD == LAST_RESTART_TURN and _can_judge_last_restart(campaign)
    # Little can go wrong among the two boards that such a cut would leave of three.
    drawn = with_few_boards(campaign, (max(BOARD_COUNTS),) if has_last_cut else BOARD_COUNTS, random)
    drawn, timeout_ms = with_short_times(drawn, Means.LOW_LIMITS in tactics.means, random)

    delay_ms = campaign.network.worst_conditions[0] if campaign.network else 0.0
    timeout_ms = max(timeout_ms, round(MIN_TRANSITS_PER_TIMEOUT * delay_ms))
    longest_s = max(campaign.duration_s, MIN_LENGTH_TIMEOUTS * timeout_ms / 1e3)
    length_s = min(longest_s, tactics.length * timeout_ms / 1e3)
    length_s = campaign.duration_s if campaign.workload.operations else length_s
    siege_s = min(drawn.checks.progress_within_s, MAX_SIEGE_S) + SIEGE_MARGIN_S
    longest_cut_s = min(campaign.duration_s, MAX_LONG_CUT_S)
    silence_s = last_cut_s = 0.0
    if has_last_cut or has_last_restart:
        silence_s = drawn.checks.converge_within_s + SIEGE_MARGIN_S + LAST_CUT_TIMEOUTS * timeout_ms / 1e3
        last_cut_s = silence_s + min(MAX_SIEGE_S, drawn.workload.operation_timeout_s)
    mix = RequestMix(campaign, random)
    drawn = replace(
        drawn,
        duration_s=length_s + 2 * siege_s + 2 * longest_cut_s + last_cut_s,
        faults=(),
        waits=(),
        nemesis=None,
        churn=None,
        as_written=None,
        sim={**QUICK_BOARDS, **campaign.sim, "switch_ms": 0.0},
        workload=_draw_workload(drawn, mix, timeout_ms, random),
        checks=replace(drawn.checks, operations_at_least=min(1, campaign.checks.operations_at_least)),
    )
    transit_ms = round(2 * drawn.sim["latency_ms"][1] + delay_ms) + 1
    # Without splits, most seeds would have nothing to strike with.
    means = tactics.means | ({Means.RESTARTS} if "split" in list_excluded_kinds(campaign) else set())
    means -= _find_forbidden_means(campaign, drawn, mix)
    # Beside a user's protocol, the built-in ones are only its surroundings.
    protocols = custom_protocols.own_protocol_names(campaign) or campaign.protocols
    return Setting(
        campaign=drawn,
        means=means,
        message_kinds=frozenset(kind for name in protocols for kind in PROTOCOLS[name].handled_messages),
        mix=mix,
        requests_per_ms=tactics.load / timeout_ms,
        restart_share=tactics.restart_share,
        timeout_ms=timeout_ms,
        length_ms=round(1000 * length_s),
        siege_ms=round(1000 * siege_s),
        longest_cut_ms=round(1000 * longest_cut_s),
        transit_ms=transit_ms,
        clock_faults=draw_clock_faults(campaign, [f"b{n}" for n in range(1, drawn.boards + 1)], length_s, random),
        excluded_kinds=list_excluded_kinds(campaign),
        last_cut_ms=round(1000 * last_cut_s),
        silence_ms=round(1000 * silence_s),
        has_last_restart=has_last_restart,
    )


def _can_judge_last_cut(campaign: Campaign) -> bool:
    """Whether a rule says what the boards beside a lasting cut have to reach, and soon enough for a search."""
    has_rule = EVENTUALLY in list_check_parts(campaign.checker, campaign.sources)
    return (
        has_rule and campaign.checks.converge_within_s <= MAX_SIEGE_S and "split" not in list_excluded_kinds(campaign)
    )


def _can_judge_last_restart(campaign: Campaign) -> bool:
    """Whether a user's code has to reach a state by itself, without further requests, and may be restarted."""
    has_rule = EVENTUALLY in list_check_parts(campaign.checker, campaign.sources)
    has_digests = any(PROTOCOLS[name].same for name in custom_protocols.custom_protocol_names(campaign))
    is_allowed = can_restart_boards(campaign) and list_excluded_kinds(campaign).isdisjoint(
        KINDS_BY_MEANS[Means.RESTARTS]
    )
    return (has_rule or has_digests) and is_allowed and campaign.checks.converge_within_s <= MAX_SIEGE_S


def with_few_boards(campaign: Campaign, counts: Sequence[int], random: Random) -> Campaign:
    if names_boards(campaign):
        return replace(campaign, serial_only=0)
    min_count = max(min(BOARD_COUNTS), fewest_voters(campaign))
    board_count = min(campaign.boards, max(min_count, random.choice(counts)))
    has_learner = campaign.learners > 0 and board_count > min_count and random.random() < 0.5
    voter_count = min(campaign.voters, board_count - has_learner)
    names = [f"b{number}" for number in range(1, board_count + 1)]
    sites = None if campaign.sites is None else campaign.sites.restrict_to_boards(names)
    return replace(campaign, voters=voter_count, learners=board_count - voter_count, serial_only=0, sites=sites)


def with_short_times(campaign: Campaign, has_low_limits: bool, random: Random) -> tuple[Campaign, int]:
    """Returns the campaign with drawn options and timing, and the protocols' longest timeout in milliseconds."""
    if not custom_protocols.has_own_code(campaign):
        timing = rare_conditions.quick_timing(campaign)
        timing |= rare_conditions.smallest_board_limits(campaign, campaign.voters) if has_low_limits else {}
        hasty = {name: PROTOCOLS[name].hasty for name in campaign.protocols if PROTOCOLS[name].hasty}
        timing = {**timing, **campaign.timing}
        checks = short_check_limits(campaign, timing, ())
        return replace(
            campaign, timing=timing, options={**hasty, **campaign.options}, checks=checks
        ), BUILT_IN_TIMEOUT_MS

    options = custom_protocols.draw_protocol_options(
        campaign, random, time_factor=min(custom_protocols.TIME_FACTORS), has_low_limits=has_low_limits
    )
    for name in custom_protocols.custom_protocol_names(campaign):
        # Hasty values suit only each other, and quick links.
        values = {} if custom_protocols.link_delay_ms(campaign) else PROTOCOLS[name].hasty
        if values and values.keys().isdisjoint(campaign.options.get(name, {})) and random.random() < HASTY_SHARE:
            options = {**options, name: {**campaign.options.get(name, {}), **values}}
    timeout_ms = _draw_timeout_ms(campaign, custom_protocols.list_waits_ms(campaign, options), random)
    tick_ms = min(MAX_TICK_MS, max(MIN_TICK_MS, round(timeout_ms / TICKS_PER_TIMEOUT)))
    timing = {"tick_ms": tick_ms, "resend_ms": 2 * tick_ms, **campaign.timing}
    options = {name: values for name, values in options.items() if values}
    return replace(campaign, options=options, timing=timing), max(MIN_TIMEOUT_MS, timeout_ms, 2 * timing["tick_ms"])


def _draw_timeout_ms(campaign: Campaign, waits_ms: Sequence[int], random: Random) -> int:
    """waits_ms: those that were observed, the longest first."""
    if not waits_ms:
        return round(random.choice(UNKNOWN_TIMEOUTS_MS) * max(1.0, observe_period_ms(campaign) / USUAL_PERIOD_MS))
    longest_ms, *shorter_ms = waits_ms
    if shorter_ms and longest_ms >= HOUSEKEEPING_FACTOR * max(MIN_TIMEOUT_MS, shorter_ms[0]):
        return random.choice(waits_ms[:2])
    return longest_ms


def _draw_workload(campaign: Campaign, mix: RequestMix, timeout_ms: int, random: Random) -> WorkloadPlan:
    """Lists one operation for each client. A client's id depends on how many there are, so none can be added later."""
    original = campaign.workload
    if not mix.names:
        # Listed operations may all come before the last fault. Only further ones show that the boards still work.
        return replace(original, is_brief=True, until_served=bool(original.operations))
    boards = [f"b{number}" for number in range(1, campaign.boards + 1)]
    times_ms = sorted(random.sample(range(1, max(CLIENT_COUNT + 1, 3 * timeout_ms)), CLIENT_COUNT))
    operations = []
    for client, at_ms in enumerate(times_ms, 1):
        name, key = mix.draw_first_request(client, random)
        board = mix.choose_board(name, client, random.choice(boards), boards)
        operations.append(PlannedOperation(at_ms / 1e3, client, name, key, boards=(board,)))
    is_lucky = filter_protocols(lambda protocol: protocol.chance, campaign.protocols)
    timeout_s = min(original.operation_timeout_s, max(ANSWER_TIMEOUT_S, 10 * timeout_ms / 1e3))
    return WorkloadPlan(
        keys=original.keys,
        mix=original.mix,
        rumours_per_s=0.0,
        operation_timeout_s=PROBABILISTIC_TIMEOUT_S if is_lucky else timeout_s,
        operations=tuple(operations),
        model=original.model,
        consistency=original.consistency,
        availability=original.availability,
        is_brief=True,
        until_served=True,
    )


def _find_forbidden_means(campaign: Campaign, drawn: Campaign, mix: RequestMix) -> set[Means]:
    excluded = list_excluded_kinds(campaign)
    forbidden = {means for means, kinds in KINDS_BY_MEANS.items() if excluded.intersection(kinds)}
    if not can_restart_boards(campaign):
        forbidden.add(Means.RESTARTS)
    if "wipe" not in campaign.kinds or drawn.voters < 3:
        forbidden.add(Means.WIPE)
    # A mined chain promises nothing under a long cut, since each side makes its own blocks final.
    if filter_protocols(lambda protocol: protocol.chance, campaign.protocols):
        forbidden.add(Means.LONG_CUT)
    # A siege asks whether a majority can do without the others. That must be promised, and be of interest to the user.
    takes_boards_away = not {*LINK_KINDS, *POWER_FAULTS}.isdisjoint(campaign.kinds)
    is_promised = progress_needs(campaign) in (HUB, MAJORITY) and drawn.checks.progress_within_s <= MAX_SIEGE_S
    if not (takes_boards_away and is_promised and drawn.voters >= 3 and mix.names) or campaign.network:
        forbidden.add(Means.SIEGES)
    return forbidden
