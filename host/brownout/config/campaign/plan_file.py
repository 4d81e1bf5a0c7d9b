"""Turns the contents of a run's plan.json back into a Plan."""

from __future__ import annotations

from typing import Any

from ...subject_table import FOLDER_BY_TABLE, find_subject
from ..faults.planned import PlannedFault
from ..rig.file import PlannedBoard
from ..rig.sites import Sites
from .file import CampaignPart
from .led_steps import Leading, Step
from .network import Network
from .planner import FAULT_CHANGES, Plan, load_code_of
from .waits import Wait


def parse_plan(document: dict[str, Any]) -> Plan:
    subject = CampaignPart.of(find_subject(document))
    derived_keys = (*FOLDER_BY_TABLE, "further_faults", "full_length_ids")
    document = {key: value for key, value in document.items() if key not in derived_keys}
    parsed_fields: dict[str, Any] = {
        "boards": tuple(PlannedBoard(**entry) for entry in document["boards"]),
        "faults": tuple(map(PlannedFault.from_json, document["faults"])),
        "protocols": tuple(document["protocols"]),
        "sites": Sites.from_json(document["sites"]) if document.get("sites") else None,
        **subject.plan_fields(),
        "network": Network.from_json(document["network"]) if "network" in document else None,
        "waits": tuple(Wait.from_table(entry) for entry in document.get("waits", ())),
        "steps": tuple(Step.from_table(entry) for entry in document.get("steps", ())),
        "leading": Leading.from_table(document["leading"]) if "leading" in document else None,
        "explore_without": tuple(document.get("explore_without", ())),
        **{name: tuple(document.get(name, ())) for name in FAULT_CHANGES},
    }
    plan = Plan(**{**document, **parsed_fields})
    load_code_of(plan)
    return plan
