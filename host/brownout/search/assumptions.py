"""Keeps the search within what a campaign assumes, and names the settings in which a seed differs from it. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ..config.campaign.file import Campaign
from ..config.campaign.ineffective import list_unread_settings
from ..config.faults.kinds import JOURNAL_LOSS_KINDS, kinds_where
from ..labs.simulated.network import NetworkNoise
from ..protocols.operations import numbered_keys
from ..protocols.registry import single_board_config
from .custom_protocols import custom_protocol_names, has_own_code, list_option_values

RESTARTS = frozenset(kinds_where(lambda kind: bool(kind.power_effect))) - JOURNAL_LOSS_KINDS
LOSSES, DELAYS = frozenset(("drop", "loss")), frozenset(("hold", "delay"))
PARTITIONS = frozenset(("split", "isolate", "link_flap", "one_way"))
FAMILIES = (RESTARTS, LOSSES, DELAYS, PARTITIONS)  # to a protocol, the kinds of one family look alike
# The event loop reads these settings, but they reach a protocol only through one method.
METHOD_BY_SETTING = {"tick_ms": "on_tick", "catch_up_early": "on_reachable"}


def list_excluded_kinds(campaign: Campaign) -> frozenset[str]:
    """Those of `explore_without`, and the others of their families that the campaign does not use itself."""
    named = frozenset(campaign.explore_without)
    # A protocol that needs its links to work both ways may well survive a split.
    relatives = {kind for family in FAMILIES if family & (named - {"one_way"}) for kind in family}
    return named | (relatives - set(campaign.kinds))


def list_foreign_kinds(campaign: Campaign, kinds: Sequence[str]) -> list[str]:
    """Those of the kinds that look like none of the campaign's own faults."""
    own_kinds = set(campaign.kinds).union(*(family for family in FAMILIES if family & set(campaign.kinds)))
    if own_kinds & (PARTITIONS | LOSSES):  # both lose messages
        own_kinds |= PARTITIONS | LOSSES
    return [kind for kind in kinds if kind not in own_kinds]


def drop_excluded_noise(noise: NetworkNoise, excluded: frozenset[str]) -> NetworkNoise:
    if "duplicate" in excluded:
        noise = replace(noise, duplicate_percent=0.0)
    if excluded & DELAYS:
        noise = replace(noise, late_percent=0.0)
    return replace(noise, loss_percent=0.0, lasting={}, unheard_percent=0.0) if excluded & LOSSES else noise


def list_changed_settings(campaign: Campaign, drawn: Campaign) -> tuple[str, ...]:
    """Such as `lease.lease_ms 1000 → 200`. Only for a user's code, whose author has chosen the settings."""
    if not has_own_code(campaign):
        return ()
    rows: list[tuple[str, object, object]] = [("boards", campaign.boards, drawn.boards)]
    rows += [("keys", campaign.workload.keys, _count_keys(drawn))] if not campaign.workload.operations else []
    for protocol, values in drawn.options.items():
        own_values = list_option_values(campaign, protocol)
        rows += [(f"{protocol}.{name}", own_values.get(name), value) for name, value in values.items()]
    config = single_board_config(campaign.timing)
    unread_names = _list_idle_settings(drawn) | {"seed"}
    rows += [
        (name, getattr(config, name, None), drawn.timing[name]) for name in drawn.timing if name not in unread_names
    ]
    changes = [f"{name} {own} → {value}" for name, own, value in rows if own != value]
    return (*changes, *(["quicker boots and links ([sim])"] if drawn.sim != campaign.sim else []))


def _count_keys(drawn: Campaign) -> int:
    """How many of the load's keys the requests of an adversary or of the quick loop have used."""
    keys = {step.key for step in drawn.steps}.union(operation.key for operation in drawn.workload.operations)
    return len(keys.intersection(numbered_keys(drawn.workload.keys))) or drawn.workload.keys


def _list_idle_settings(campaign: Campaign) -> set[str]:
    """The keys of [timing] and [bounds] that make no difference to its protocols."""
    names = set(list_unread_settings(campaign))
    if campaign.program is None and custom_protocol_names(campaign) == campaign.protocols:
        source = "\n".join(campaign.sources.values())
        names.update(name for name, method in METHOD_BY_SETTING.items() if name not in source and method not in source)
    return names


def pin_settings(campaign: Campaign, drawn: Campaign) -> Campaign:
    """The campaign with its own value written out for all that was drawn, since the search keeps what is set."""
    config = single_board_config(campaign.timing)
    timing = {name: getattr(config, name) for name in drawn.timing if name != "seed"}
    options = {protocol: list_option_values(campaign, protocol) for protocol in drawn.options}
    return replace(campaign, timing={**timing, **campaign.timing}, options={**campaign.options, **options})
