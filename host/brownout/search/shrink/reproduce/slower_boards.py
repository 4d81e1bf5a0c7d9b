"""Lengthens the boards' own timeouts, so that a rig's boots and switches fit between them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from ....config.campaign.file import Campaign, CheckLimits, FaultSpec
from ....config.campaign.fit import TIME_KEYS
from ....config.campaign.ineffective import list_unread_settings
from ....config.campaign.workload import MAX_TIMEOUT_S, WorkloadPlan
from ....protocols.registry import single_board_config
from ...custom_protocols import custom_protocol_names, list_time_options, option_ranges

REPORTING_KEYS = ("digest_period_ms", "metrics_period_ms")  # these pace the reports to the host, and no protocol
MAX_TICK_MS = 400  # a board describes its firmware over several ticks, and the run begins only after that
SEARCH_HASTE = 5.0  # a search runs protocols up to this many times as fast as their own times say
MAX_LIMIT_S = 3600.0
CLOCK_SLOWDOWN = 10.0  # the most that a drift can do
SLOW_CLOCK = {"ppm": round(1e6 / CLOCK_SLOWDOWN - 1e6)}


def slow_down_boards(campaign: Campaign, factor: float) -> Campaign:
    """Multiplies the boards' times by `factor`, and the limits that depend on them. The script stays as it is."""
    config = single_board_config(campaign.timing)
    timing = dict(campaign.timing)
    for name, key in TIME_KEYS.items():
        if name not in REPORTING_KEYS and key.type.limits:
            most_ms = max(MAX_TICK_MS, config.tick_ms) if name == "tick_ms" else key.type.limits[1]
            timing[name] = round(min(most_ms, getattr(config, name) * factor))
    defaults = single_board_config({})
    unread_names = list_unread_settings(replace(campaign, timing=timing))
    timing = {
        name: value
        for name, value in timing.items()
        if name == "seed" or (name not in (*unread_names, *REPORTING_KEYS) and value != getattr(defaults, name))
    }
    options = {name: _slow_down_options(campaign, name, factor) for name in campaign.protocols}

    def lengthen_limit(limit_s: float, default_s: float) -> float:
        """A search hurries the boards and may shorten the limits, but the usual limits are meant for unhurried ones."""
        if campaign.workload.is_brief:
            return min(limit_s * factor, max(limit_s, default_s) * max(1.0, factor / SEARCH_HASTE))
        return limit_s * factor

    limits: dict[str, Any] = {
        name: min(MAX_LIMIT_S, lengthen_limit(getattr(campaign.checks, name), getattr(CheckLimits, name)))
        for name in ("progress_within_s", "converge_within_s")
    }
    limits["reroute_within_s"] = max(CheckLimits.reroute_within_s, campaign.checks.reroute_within_s)
    timeout_s = lengthen_limit(campaign.workload.operation_timeout_s, WorkloadPlan.operation_timeout_s)
    return replace(
        campaign,
        timing=timing,
        options={name: values for name, values in options.items() if values},
        checks=replace(campaign.checks, **limits),
        workload=replace(campaign.workload, operation_timeout_s=min(MAX_TIMEOUT_S, timeout_s)),
    )


def slow_down_clocks(campaign: Campaign) -> Campaign:
    """Lets all clocks run equally slowly until the campaign ends. That also reaches times which are no options."""
    drift = FaultSpec("fault", "drift", 0.0, campaign.duration_s, select="all", parameters=SLOW_CLOCK)
    return replace(campaign, faults=(drift, *campaign.faults))


def _slow_down_options(campaign: Campaign, protocol: str, factor: float) -> dict[str, int]:
    values = dict(campaign.options.get(protocol, {}))
    time_options = list_time_options(campaign, protocol) if protocol in custom_protocol_names(campaign) else []
    for option, default, _minimum, maximum in option_ranges(protocol):
        if option.endswith("_ms") or option in time_options:
            values[option] = min(maximum, round(values.get(option, default) * factor))
        if values.get(option) == default:
            del values[option]
    return values
