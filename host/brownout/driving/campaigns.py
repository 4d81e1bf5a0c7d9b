"""Makes the campaign with which a driven run begins: the boards, protocols and checks of a file, without its steps."""

from __future__ import annotations

import re
from dataclasses import replace
from random import Random
from typing import Any

from ..config.campaign.file import Campaign, load_campaign, parse_campaign
from ..config.campaign.workload import LOAD_KEYS, SCRIPTED_WORKLOAD_KEYS, WorkloadPlan
from ..protocols.operations import OperationContext
from ..util.toml_reader import TomlTable

STEP_TABLES = (
    *("fault", "nemesis", "churn", "outages", "operation", "load"),
    *("wait", "step", "leading", "sweep", "chance"),
)
# The run lasts as long as its caller likes. The simulator reads its boards' costs for this long.
NOMINAL_DURATION_S = 60.0
MAX_NAME_LENGTH = 32


def load_blank_campaign(source: str | None, name: str) -> Campaign:
    """source: a campaign's name or file; None for the built-in replicas. name: any text, such as a test's name."""
    name = re.sub(r"[^a-z0-9_-]+", "-", name.lower()).strip("-")[:MAX_NAME_LENGTH] or "lab"
    if source is None:
        written = parse_campaign(TomlTable({"campaign": {"name": name, "duration_s": NOMINAL_DURATION_S}}, "Lab()"))
    else:
        written = load_campaign(source)
    blank = _remove_steps(written) if written.subject.has_clients else written
    if blank.under_test is not None:
        blank = _remove_outages(blank)
    return replace(blank, name=name, duration_s=NOMINAL_DURATION_S, repeat=1, expects=(), is_driven=True)


def _remove_outages(campaign: Campaign) -> Campaign:
    """Inputs that repeat stay, since a board may need them to work."""
    assert campaign.under_test is not None
    inputs = tuple(entry for entry in campaign.under_test.inputs if entry.every_s)
    under_test = replace(campaign.under_test, inputs=inputs, by_kind=False, only="", labs=0, search_s=0.0)
    return replace(campaign, under_test=under_test, faults=(), nemesis=None, waits=(), chance={})


def _remove_steps(campaign: Campaign) -> Campaign:
    """It is read anew, so that it has the same defaults as the file that the run leaves.

    It keeps the description of its random load, which stays off until the run's caller turns it on.
    """
    assert campaign.document is not None
    tables = {name: table for name, table in campaign.document.values.items() if name not in STEP_TABLES}
    workload = {key: value for key, value in tables.get("workload", {}).items() if key in SCRIPTED_WORKLOAD_KEYS}
    tables["checks"] = {**tables.get("checks", {}), "operations_at_least": 0}
    closing_request = _choose_closing_request(campaign.workload)
    if closing_request is None:
        tables["workload"] = {"clients": 0, "operations_per_s": 0, "rumours_per_s": 0}
        return parse_campaign(TomlTable(tables, campaign.source))
    tables["operation"] = [closing_request]
    tables["workload"] = {**workload, "until_served": True}
    blank = parse_campaign(TomlTable(tables, campaign.source))
    load_values = {key: getattr(campaign.workload, key) for key in LOAD_KEYS}
    return replace(blank, workload=replace(blank.workload, **load_values))


def _choose_closing_request(workload: WorkloadPlan) -> dict[str, Any] | None:
    """A request that can show at the end that the boards still work. None if they serve no clients."""
    specs = [spec for spec in map(workload.operation_spec, workload.mix) if not spec.after]
    if not specs and workload.rumours_per_s:
        specs = [workload.operation_spec("write")]
    if not specs:
        return None
    spec = next((spec for spec in specs if spec.is_write), specs[0])
    key = spec.key(OperationContext(Random(0), 0, 0, workload.keys, {}))
    return {"at_s": 0.0, "operation": spec.name, "key": key}
