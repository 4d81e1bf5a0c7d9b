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
from ..config.faults.kinds import KINDS, STEPS_AND_WAITS, STEPS_FOR_GOOD
from ..config.rig.file import load_rig
from ..labs.simulated.runs import simulate
from ..output.replay.engine import MemoryJournal
from ..protocols.own_modules import own_modules
from ..protocols.registry import PROTOCOLS, protocol_config_entries, single_board_config
from ..protocols.user_code import is_own_error
from .pace import ProtocolOptions as ProtocolOptions
from .pace import is_time_option, logs_by_trial, make_calm_trial, observe_waits_ms

# One factor applies to all of a protocol's times, since they depend on each other. None is above 1, since the
# campaign's deadlines were chosen for its own times.
TIME_FACTORS = (0.2, 0.5, 1.0, 1.0, 1.0)
SLOW_TIMEOUT_MS = 1000  # the factors apply to this instead of a longer timeout, which would only cost ticks
MIN_DELAYS_PER_TIMEOUT = 25  # times are shortened only as long as the links' delay stays so small beside them
NUMBER_FACTORS = (0.5, 1.0, 1.0, 1.0, 2.0)  # factors for each other option
MIN_TIME_MS = 10  # the shortest tick
USUAL_TIMEOUT_MS = 400  # the longest timeout in the bundled protocols, which the length of runs is tuned for

LOW_LIMIT_PROBABILITY = 0.7  # for each option, in a run with low limits
TRIAL_S, TRIAL_OPERATIONS = 2.0, 80  # of the run that shows whether an option is a capacity

_is_capacity_by_trial: dict[str, bool] = {}


def forget_trials() -> None:
    """Makes the next search learn the protocols' pace and capacities again, as a new process would."""
    logs_by_trial.clear()
    _is_capacity_by_trial.clear()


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


def list_option_values(campaign: Campaign, protocol: str) -> dict[str, int]:
    """The values with which the campaign itself runs the protocol."""
    defaults = {option: default for option, default, *_ in option_ranges(protocol)}
    return defaults | dict(campaign.options.get(protocol, {}))


def list_time_options(campaign: Campaign, protocol: str) -> list[str]:
    """Those that are seen to set a wait, and those that declare the unit `_ms`: a trial may miss a rare timer."""
    names, values = [], list_option_values(campaign, protocol)
    for option, _default, minimum, maximum in option_ranges(protocol):
        value = values[option]
        other_value = min(maximum, 2 * value) if value < maximum else max(minimum, value // 2)
        may_be_time = value >= MIN_TIME_MS and other_value != value
        if option.endswith("_ms") or (may_be_time and is_time_option(campaign, protocol, option, value, other_value)):
            names.append(option)
    return names


def list_waits_ms(campaign: Campaign, options: ProtocolOptions) -> list[int]:
    """How long the protocols wait with the times among these options, the longest first."""
    timed = {name: dict(values) for name, values in campaign.options.items()}
    for name in custom_protocol_names(campaign):
        own_values, drawn = list_option_values(campaign, name), options.get(name, {})
        for option in list_time_options(campaign, name):
            if drawn.get(option, own_values[option]) != own_values[option]:
                timed.setdefault(name, {})[option] = drawn[option]
    return observe_waits_ms(campaign, timed)


def slowdown_factor(campaign: Campaign, options: ProtocolOptions) -> float:
    """Returns how many times slower than usual these options are, judged by the longest wait; at least 1."""
    return max([USUAL_TIMEOUT_MS, *list_waits_ms(campaign, options)]) / USUAL_TIMEOUT_MS


def link_delay_ms(campaign: Campaign) -> float:
    """What the campaign's network and its [sim] add to the way of a message, at the worst."""
    network_ms = campaign.network.worst_conditions[0] if campaign.network else 0.0
    return network_ms + 2 * float(campaign.sim.get("latency_ms", (0, 0))[1])


def _limit_time_factor(campaign: Campaign, factor: float) -> float:
    """The nearest factor with which the times keep their ratios, to each other and to what the campaign fixes."""
    if factor == 1 or any(KINDS[kind].clock_effect in (STEPS_AND_WAITS, STEPS_FOR_GOOD) for kind in campaign.kinds):
        return 1.0
    timeout_ms = max(observe_waits_ms(campaign, campaign.options), default=USUAL_TIMEOUT_MS) or 1
    factor *= min(1.0, SLOW_TIMEOUT_MS / timeout_ms)
    delays_ms = [fault.parameters["ms"] for fault in campaign.faults if fault.kind == "delay"]
    factor = max(factor, MIN_DELAYS_PER_TIMEOUT * (link_delay_ms(campaign) + max(delays_ms, default=0)) / timeout_ms)
    for name in custom_protocol_names(campaign):
        times = list_time_options(campaign, name)
        if not campaign.options.get(name, {}).keys().isdisjoint(times):
            return 1.0
        for option, default, minimum, _maximum in option_ranges(name):
            if option in times and default:
                factor = max(factor, max(minimum, MIN_TIME_MS) / default)
    return min(1.0, factor)


def draw_protocol_options(
    campaign: Campaign, random: Random, *, time_factor: float, has_low_limits: bool = False
) -> ProtocolOptions:
    """Keeps the campaign's options, and draws the others: near their defaults, or (has_low_limits) at their minimum."""
    configured = {name: dict(campaign.options.get(name, {})) for name in campaign.protocols}
    time_factor = _limit_time_factor(campaign, time_factor)
    with_times = {
        name: values | _scale_time_options(campaign, name, time_factor)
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
    times = list_time_options(campaign, protocol)
    return {
        option: min(maximum, minimum + random.choice((0, 0, 0, 1, 3)))
        for option, _default, minimum, maximum in option_ranges(protocol)
        if maximum - minimum > 1
        and option not in times
        and option not in campaign.options.get(protocol, {})
        and not _is_capacity(campaign, protocol, option, minimum)
        and random.random() < LOW_LIMIT_PROBABILITY
    }


def _is_capacity(campaign: Campaign, protocol: str, option: str, minimum: int) -> bool:
    """Whether boards answer `full` with this option at its minimum, in a short run without faults.

    Such a store soon serves nobody, by design. The checks of progress would take that for a stall.
    """
    options = {**campaign.options, protocol: {**campaign.options.get(protocol, {}), option: minimum}}
    trial = make_calm_trial(campaign, options, TRIAL_S, TRIAL_OPERATIONS)
    key = repr(trial)
    if key not in _is_capacity_by_trial:
        rig, operations = load_rig("sim"), []
        if _can_board_start(campaign, options):
            operations = simulate(
                plan(trial, rig, 1), rig, traced=False, checked=False, examined=False
            ).history.operations
        _is_capacity_by_trial[key] = any(operation.status == "full" for operation in operations)
    return _is_capacity_by_trial[key]


def _scale_time_options(campaign: Campaign, protocol: str, factor: float) -> dict[str, int]:
    values = list_option_values(campaign, protocol)
    return {option: round(values[option] * factor) for option in list_time_options(campaign, protocol)}


def _draw_number_options(protocol: str, configured: Mapping[str, int], random: Random) -> dict[str, int]:
    return {
        option: min(maximum, max(minimum, round(default * random.choice(NUMBER_FACTORS))))
        for option, default, minimum, maximum in option_ranges(protocol)
        if maximum - minimum > 1 and option not in configured
    }


def _can_board_start(campaign: Campaign, options: ProtocolOptions) -> bool:
    """Whether the first of the campaign's boards starts with these options. A protocol may reject some combinations."""
    roster = [[number, f"b{number}", int(number <= campaign.voters)] for number in range(1, campaign.boards + 1)]
    entries = protocol_config_entries(campaign.protocols, options)
    config = single_board_config({**campaign.timing, **entries, "roster": roster})
    try:
        with own_modules(config.protocols):
            Node(config, MemoryJournal({}, schema.JOURNAL_VALID), ("", "", bytes(8), ""))
    except BaseException as error:
        if not is_own_error(error):
            raise
        return False
    return True


def restore_campaign_settings(original: Campaign, generated: Campaign) -> Campaign:
    """Returns the drawn campaign with the original campaign's check limits and timings restored."""
    checks = replace(original.checks, operations_at_least=generated.checks.operations_at_least)
    return replace(generated, checks=checks, timing={**generated.timing, **original.timing})
