"""Writes a campaign as TOML that file.py reads back unchanged.

Must not have its own rules about what a campaign may contain.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ...consistency.workloads.groups import group_operations, list_own_operations
from ...protocols.registry import promised_progress
from ...util.toml_writer import format_inline_tables, format_table
from ..faults.kinds import FOR_GOOD, KINDS
from .board_settings import BOUND_KEYS, TIMING_KEYS
from .fault_spec import FAULT_KEYS
from .file import CAMPAIGN_KEYS, CHECK_KEYS, Campaign, CampaignPart, CheckLimits, FaultSpec
from .network import LINK_KEYS
from .workload import LOAD_KEYS, LOAD_PERIOD_KEYS, OPERATION_KEYS, SCRIPTED_WORKLOAD_KEYS, WORKLOAD_KEYS, WorkloadPlan


def format_campaign(campaign: Campaign, comment: str = "", *, is_compact: bool = False) -> str:
    """Returns the campaign as the text of a TOML file, with `comment` at the top.

    is_compact: the steps come first, one on each line, and keys that have their defaults are left out.
    """
    subject_table, has_clients = CampaignPart.of(campaign.subject).format_table(), campaign.subject.has_clients
    omitted = ["boards" if campaign.under_test is None else "voters", *(["protocols"] if subject_table else [])]
    campaign_values = CAMPAIGN_KEYS.without(*omitted).values_of(campaign, "voters")
    if "protocols" in campaign_values:
        campaign_values["protocols"] = [_protocol_name_or_file(campaign, name) for name in campaign.protocols]
    steps = _list_step_tables(campaign, is_compact)
    sections = ["".join(f"# {line}\n" for line in comment.splitlines())]
    if is_compact:
        sections.append("".join(format_inline_tables(name, tables) for name, tables in steps.items()))
    sections.append(format_table("[campaign]", campaign_values))
    sections += [format_table(f"[{name}]", table) for name in ("sim", "chance") if (table := getattr(campaign, name))]
    if campaign.leading is not None and campaign.steps:
        leading = campaign.leading.to_table()
        links = format_inline_tables("link", leading.pop("link", ()))
        sections.append(format_table("[leading]", leading) + links)
    sections += _format_replica_tables(campaign, subject_table) if has_clients else [subject_table]
    defaults = _list_defaults(campaign) if is_compact else {}
    if has_clients and (workload_values := _omit_defaults(_workload_toml_values(campaign.workload), defaults)):
        sections.append(format_table("[workload]", workload_values))
    if not is_compact:
        sections += [format_table(f"[[{name}]]", table) for name, tables in steps.items() for table in tables]
    if campaign.nemesis is not None:
        sections.append(format_table("[nemesis]", vars(campaign.nemesis)))
    check_limits = {key: value for key, value in vars(campaign.checks).items() if has_clients and value not in ({}, "")}
    check_limits = _omit_defaults(check_limits, {**defaults, "search": CheckLimits.search})
    for key in () if has_clients else ("converge_within_s", "unjudged_faults_percent", "allow_idle_faults", "search"):
        if getattr(campaign.checks, key) != getattr(CheckLimits, key):
            check_limits[key] = getattr(campaign.checks, key)
    if check_limits or campaign.checker:
        sections.append(format_table("[checks]", {**check_limits, "file": campaign.checker}))
    return "\n".join(section for section in sections if section)


def _format_replica_tables(campaign: Campaign, subject_table: str) -> list[str]:
    """Returns the tables for boards that serve Brownout's clients, with that of their subject."""
    sections = []
    for name, allowed in (("timing", TIMING_KEYS), ("bounds", BOUND_KEYS)):
        settings = {key: value for key, value in campaign.timing.items() if key in allowed}
        if settings:
            sections.append(format_table(f"[{name}]", settings))
    if campaign.sites is not None:
        sections.append(format_table("[sites]", vars(campaign.sites)))
    if campaign.network is not None:
        links = [{"between": (link.first, link.second)} | LINK_KEYS.values_of(link) for link in campaign.network.links]
        sections.append(format_table("[network]", campaign.network.to_toml()))
        sections += [format_table("[[network.link]]", link) for link in links]
    if campaign.churn is not None:
        sections.append(format_table("[churn]", vars(campaign.churn)))
    sections.append(subject_table)
    sections += [format_table(f"[protocol.{name}]", options) for name, options in campaign.options.items()]
    return sections


def _list_step_tables(campaign: Campaign, is_compact: bool) -> dict[str, list[dict[str, Any]]]:
    faults = [_fault_toml_values(fault) for fault in campaign.faults]
    if is_compact:
        faults = [
            _omit_defaults(
                values, {parameter.name: parameter.default for parameter in KINDS[values["kind"]].parameters}
            )
            for values in faults
        ]
    always = () if is_compact else ("client",)
    return {
        "step": [step.to_table() for step in campaign.steps],
        "operation": [OPERATION_KEYS.values_of(entry, *always) for entry in campaign.workload.operations],
        "load": [LOAD_PERIOD_KEYS.values_of(period) for period in campaign.workload.loads],
        "fault": faults,
        "wait": [wait.to_table() for wait in campaign.waits],
    }


def _list_defaults(campaign: Campaign) -> dict[str, Any]:
    """What the keys of [workload] and [checks] mean if this campaign lacks them, as far as that is certain."""
    defaults = {name: key.default for keys in (WORKLOAD_KEYS, CHECK_KEYS) for name, key in keys.keys.items()}
    defaults["progress_needs"] = promised_progress(campaign.protocols)
    if campaign.workload.around_faults_per_s:
        del defaults["onset_per_s"]
    load = campaign.workload
    if load.has_random_load and group_operations(list_own_operations(load.model, campaign.protocols, load.mix)):
        del defaults["around_faults_per_s"]
    defaults["quiet_heals"] = None if campaign.workload.has_random_load else 0.0
    defaults["further_round"] = False  # a random load names its `quiet_heals`
    if campaign.under_test is not None:  # an application has defaults of its own for these
        for name in ("operations_per_s", "spare_clients", "around_faults_per_s", "onset_per_s"):
            defaults.pop(name, None)
    if "work" in campaign.protocols:
        del defaults["operation_timeout_s"], defaults["progress_within_s"]
    return defaults


def _omit_defaults(values: dict[str, Any], defaults: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value != defaults.get(name) and value is not None}


def _protocol_name_or_file(campaign: Campaign, name: str) -> str:
    """Returns the protocol's name, or its file name if the user supplied it."""
    return f"{name}.py" if f"{name}.py" in campaign.sources else name


def _workload_toml_values(workload: WorkloadPlan) -> dict[str, Any]:
    values = WORKLOAD_KEYS.values_of(workload, *WORKLOAD_KEYS.without("is_brief", "until_served"))
    if workload.operations and workload.keys == WorkloadPlan.keys:
        del values["keys"]
    scripted_keys = (*SCRIPTED_WORKLOAD_KEYS, *(LOAD_KEYS if workload.loads else ()))
    return {name: values.get(name) for name in (scripted_keys if workload.operations else values)}


def _fault_toml_values(fault: FaultSpec) -> dict[str, Any]:
    """Returns the keys of a [[fault]] table, limited to those that its kind accepts."""
    toml_values = FAULT_KEYS.values_of(fault)
    if not KINDS[fault.kind].has_duration or FOR_GOOD in fault.parameters:
        del toml_values["for_s"]
    return toml_values | {key: value for key, value in fault.parameters.items() if _is_value_set(value)}


def _is_value_set(value: Any) -> bool:
    return value is not None and not (isinstance(value, Iterable) and not isinstance(value, str) and not list(value))
