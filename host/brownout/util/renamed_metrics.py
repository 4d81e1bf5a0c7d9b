"""The names that earlier releases gave to metrics. They are still accepted, and still written into data files.

A user's check may report a metric under a name that has since become Brownout's, such as `spread_ms`. The user's metric
then keeps that name, and Brownout's stays under its former one.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import TypeVar

Value = TypeVar("Value")

FORMER_METRIC_NAMES = {
    "spread_ms": "rumour_to_all_ms",
    "spread_mean_ms": "rumour_to_all_mean_ms",
    "spread_p90_ms": "rumour_to_all_p90_ms",
    "spread_p99_ms": "rumour_to_all_p99_ms",
    "fault_spread_ms": "fault_rumour_to_all_ms",
    "store_catch_up_ms": "heal_to_agreement_ms",
    "log_catch_up_ms": "heal_to_log_catch_up_ms",
    "downtime_ms": "fault_unavailable_ms",
    "longest_downtime_ms": "longest_outage_ms",
    "log_downtime_ms": "log_outage_ms",
    "gossip_downtime_ms": "store_outage_ms",
}
_CURRENT_METRIC_NAMES = {former: current for current, former in FORMER_METRIC_NAMES.items()}


def current_metric_name(name: str, own_names: Container[str] = ()) -> str:
    """Translates a former name, and returns any other as it is. own_names: the metrics of the user's check."""
    current = _CURRENT_METRIC_NAMES.get(name, name)
    return name if current in own_names else current


def former_metric_name(name: str, own_names: Container[str] = ()) -> str:
    return name if name in own_names else FORMER_METRIC_NAMES.get(name, name)


def avoid_own_names(by_metric: Mapping[str, Value], own_names: Container[str]) -> dict[str, Value]:
    """Moves each of Brownout's metrics whose name the user's check has taken to its former name."""
    return {former_metric_name(name) if name in own_names else name: value for name, value in by_metric.items()}


def with_former_names(by_metric: Mapping[str, Value], own_names: Container[str] = ()) -> dict[str, Value]:
    """Repeats each renamed metric under its former name, after all the others."""
    return {**by_metric, **{former_metric_name(name, own_names): value for name, value in by_metric.items()}}
