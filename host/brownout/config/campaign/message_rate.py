"""Estimates how many messages a campaign sends through a gateway, and by how much it must be stretched to fit there.

A message counts once on its way into the proxy, and once for each board to which it goes out, as in `rig qualify`.
The costs are those of the built-in protocols without a fault. Must not measure anything.
"""

from __future__ import annotations

from ...protocols.registry import filter_protocols, single_board_config
from .board_settings import VOTING_TIMEOUTS, find_tolerated_delay_ms
from .file import Campaign

IDLE_MESSAGES_PER_BOARD_S = 14  # probes, comparisons of stores and polls of the log, at their default periods
MESSAGES_PER_RUMOUR_AND_BOARD = 8
MESSAGES_PER_REQUEST, MESSAGES_PER_REQUEST_AND_BOARD = 4, 1  # the request and its answer; passing it on
MAX_DECISIONS_PER_S = 10  # at a higher load, requests share their decisions
# The rest of the gateway's time is for its network, the boards' reports, and the rush after a fault.
USABLE_SHARE = 0.25
FACTOR_STEP, MAX_FACTOR = 0.5, 8.0
LESS_LOAD_ADVICE = "use fewer boards, less load or a quicker gateway"  # if no stretch will do


def estimate_messages_per_s(campaign: Campaign, factor: float = 1.0) -> float:
    """factor: that of `slow_down_campaign`, which stretches the periods, and divides the load by its square."""
    board_count, workload = campaign.boards, campaign.workload
    period_ms = single_board_config(campaign.timing).probe_period_ms
    if "probe_period_ms" not in campaign.timing:
        period_ms *= factor
    rate = IDLE_MESSAGES_PER_BOARD_S * board_count * single_board_config({}).probe_period_ms / period_ms

    operations_per_s, rumours_per_s = workload.operations_per_s / factor**2, workload.rumours_per_s / factor**2
    if workload.operations and not workload.loads:  # listed requests take the place of the random load
        operations_per_s, rumours_per_s = len(workload.operations) / (campaign.duration_s * factor), 0.0
    rate += rumours_per_s * MESSAGES_PER_RUMOUR_AND_BOARD * board_count
    rate += operations_per_s * (MESSAGES_PER_REQUEST + MESSAGES_PER_REQUEST_AND_BOARD * board_count)
    rate += min(operations_per_s, MAX_DECISIONS_PER_S) * _count_messages_of_decision(campaign)
    return float(rate)


def _count_messages_of_decision(campaign: Campaign) -> int:
    """A decision takes a proposal and two votes of each voter, and each of them goes to all voters."""
    if not filter_protocols(lambda protocol: protocol.decides, campaign.protocols):
        return 0
    return (1 + 2 * campaign.voters) * (1 + campaign.voters)


def estimate_needed_capacity(campaign: Campaign, factor: float = 1.0) -> float:
    """How many messages a second a gateway must be able to carry for the campaign, if that is stretched so."""
    # The messages of a decision come all at once, and on average each waits for half of them. If that nears a timeout,
    # the boards send them again, and the gateway falls further behind.
    tolerated_s = find_tolerated_delay_ms(campaign.timing) / 1000
    if not campaign.timing.keys() & set(VOTING_TIMEOUTS):
        tolerated_s *= factor
    burst_capacity = _count_messages_of_decision(campaign) / 2 / tolerated_s
    return max(estimate_messages_per_s(campaign, factor) / USABLE_SHARE, burst_capacity)


def find_gateway_factor(campaign: Campaign, capacity: float) -> float:
    """The smallest stretch at which the campaign fits, or else MAX_FACTOR."""
    factor = 1.0
    while factor < MAX_FACTOR and estimate_needed_capacity(campaign, factor) > capacity:
        factor += FACTOR_STEP
    return factor


def describe_gateway_speed(campaign: Campaign, gateway: str, capacity: float) -> str:
    needed = estimate_needed_capacity(campaign)
    return f"gateway {gateway} can carry {capacity:.0f} messages a second, and this campaign needs about {needed:.0f}"
