"""Draws the options of user-written protocols for a search, and estimates how much time they need.

Values that the campaign sets are kept, since a protocol may guarantee nothing with other timings. Must not know any
particular protocol.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from random import Random

from brownout_node.core import schema
from brownout_node.core.node import Node

from ..config.campaign.file import Campaign
from ..config.campaign.planner import plan
from ..config.rig.file import load_rig
from ..labs.simulated.runs import simulate
from ..output.replay.engine import MemoryJournal
from ..protocols.own_modules import own_modules
from ..protocols.registry import PROTOCOLS, protocol_config_entries, single_board_config

# one factor for all of a protocol's times, since they often depend on each other
TIME_FACTORS = (0.2, 0.5, 1.0, 1.0, 2.0)
NUMBER_FACTORS = (0.5, 1.0, 1.0, 1.0, 2.0)  # factors for each other option
USUAL_TIMEOUT_MS = 400  # the longest timeout in the bundled protocols, which the length of runs is tuned for

LOW_LIMIT_PROBABILITY = 0.7  # for each option, in a run with low limits
TRIAL_S, TRIAL_OPERATIONS_PER_S, TRIAL_VOTERS = 2.0, 40.0, 3  # of the run that shows whether an option is a capacity

ProtocolOptions = Mapping[str, Mapping[str, int]]
_is_capacity_by_trial: dict[str, bool] = {}


def custom_protocol_names(campaign: Campaign) -> tuple[str, ...]:
    """Returns the names of the campaign's user-written protocols."""
    return tuple(name for name in campaign.protocols if PROTOCOLS[name].source is not None)


def own_protocol_names(campaign: Campaign) -> tuple[str, ...]:
    """Like `custom_protocol_names`, but a program counts too."""
    return campaign.protocols if campaign.program is not None else custom_protocol_names(campaign)


def has_own_code(campaign: Campaign) -> bool:
    return bool(own_protocol_names(campaign))


def option_ranges(protocol: str) -> list[tuple[str, int, int, int]]:
    """Returns (option, default, minimum, maximum) for each option that has a default."""
    declarations = [declaration.split(":") for declaration in PROTOCOLS[protocol].options.split()]
    return [(fields[0], int(fields[1]), int(fields[2]), int(fields[3])) for fields in declarations if fields[1]]


def longest_time_ms(campaign: Campaign, options: ProtocolOptions) -> int:
    """The largest of the `_ms` options of the user's protocols; 0 if they have none."""
    effective_options = [
        {option: default for option, default, *_ in option_ranges(name)} | dict(options.get(name, {}))
        for name in custom_protocol_names(campaign)
    ]
    return max(
        (value for values in effective_options for option, value in values.items() if option.endswith("_ms")), default=0
    )


def slowdown_factor(campaign: Campaign, options: ProtocolOptions) -> float:
    """Returns how many times slower than usual these options are, judged by their longest time; at least 1."""
    return max(1.0, longest_time_ms(campaign, options) / USUAL_TIMEOUT_MS)


def draw_protocol_options(
    campaign: Campaign, random: Random, *, time_factor: float, has_low_limits: bool = False
) -> ProtocolOptions:
    """Keeps the campaign's options, and draws the others: near their defaults, or (has_low_limits) at their minimum."""
    configured = {name: dict(campaign.options.get(name, {})) for name in campaign.protocols}
    with_times = {
        name: values | _scaled_time_options(name, values, time_factor)
        for name, values in configured.items()
        if name in custom_protocol_names(campaign)
    }
    with_numbers = {name: values | _draw_number_options(name, values, random) for name, values in with_times.items()}
    with_low_limits = {
        name: values | (_draw_low_limits(campaign, name, random) if has_low_limits else {})
        for name, values in with_numbers.items()
    }
    for candidate in (with_low_limits, with_numbers, with_times):
        if _can_board_start(campaign, configured | candidate):
            return configured | candidate
    return configured


def _draw_low_limits(campaign: Campaign, protocol: str, random: Random) -> dict[str, int]:
    return {
        option: min(maximum, minimum + random.choice((0, 0, 0, 1, 3)))
        for option, _default, minimum, maximum in option_ranges(protocol)
        if maximum - minimum > 1
        and not option.endswith("_ms")
        and option not in campaign.options.get(protocol, {})
        and not _is_capacity(campaign, protocol, option, minimum)
        and random.random() < LOW_LIMIT_PROBABILITY
    }


def _is_capacity(campaign: Campaign, protocol: str, option: str, minimum: int) -> bool:
    """Whether boards answer `full` with this option at its minimum, in a short run without faults.

    Such a store soon serves nobody, by design. The checks of progress would take that for a stall.
    """
    options = {**campaign.options, protocol: {**campaign.options.get(protocol, {}), option: minimum}}
    workload = replace(
        campaign.workload, operations=(), operations_per_s=TRIAL_OPERATIONS_PER_S, full_s=TRIAL_S, is_brief=True
    )
    checks = replace(campaign.checks, progress_within_s=TRIAL_S, converge_within_s=TRIAL_S)
    trial = replace(campaign, options=options, workload=workload, checks=checks, duration_s=TRIAL_S)
    trial = replace(trial, voters=min(TRIAL_VOTERS, campaign.voters), learners=0, serial_only=0, names=())
    trial = replace(trial, faults=(), nemesis=None, churn=None, network=None, sites=None, as_written=None)
    key = repr(trial)
    if key not in _is_capacity_by_trial:
        rig, operations = load_rig("sim"), []
        if _can_board_start(campaign, options):
            operations = simulate(
                plan(trial, rig, 1), rig, traced=False, checked=False, examined=False
            ).history.operations
        _is_capacity_by_trial[key] = any(operation.status == "full" for operation in operations)
    return _is_capacity_by_trial[key]


def _scaled_time_options(protocol: str, configured: Mapping[str, int], factor: float) -> dict[str, int]:
    return {
        option: min(maximum, max(minimum, round(default * factor)))
        for option, default, minimum, maximum in option_ranges(protocol)
        if option.endswith("_ms") and option not in configured
    }


def _draw_number_options(protocol: str, configured: Mapping[str, int], random: Random) -> dict[str, int]:
    return {
        option: min(maximum, max(minimum, round(default * random.choice(NUMBER_FACTORS))))
        for option, default, minimum, maximum in option_ranges(protocol)
        if maximum - minimum > 1 and option not in configured
    }


def _can_board_start(campaign: Campaign, options: ProtocolOptions) -> bool:
    """Whether a board starts with these options. A protocol may reject some combinations."""
    config = single_board_config({**campaign.timing, **protocol_config_entries(campaign.protocols, options)})
    try:
        with own_modules(config.protocols):
            Node(config, MemoryJournal({}, schema.JOURNAL_VALID), ("", "", bytes(8), ""))
    except Exception:
        return False
    return True


def restore_campaign_settings(original: Campaign, generated: Campaign) -> Campaign:
    """Returns the drawn campaign with the original campaign's check limits and timings restored."""
    checks = replace(original.checks, operations_at_least=generated.checks.operations_at_least)
    return replace(generated, checks=checks, timing={**generated.timing, **original.timing})
