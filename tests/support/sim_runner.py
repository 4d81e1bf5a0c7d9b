"""Runs a campaign on the simulator, and reads the checks of the run."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from brownout import Campaign, load_campaign, load_rig, plan, simulate
from brownout.config.campaign.file import parse_campaign
from brownout.labs.simulated.runs import Simulated
from brownout.util.toml_reader import TomlTable, parse_toml

SIM_RIG = load_rig("sim")


def parse_campaign_text(text: str, source: str = "test.toml") -> Campaign:
    """The campaign that a file with this text holds."""
    return parse_campaign(TomlTable(parse_toml(text.encode(), source), source))


def without_further_round(campaign: Campaign) -> Campaign:
    """The campaign with `further_round = false`, for a test that counts or times what its own faults do."""
    return replace(campaign, workload=replace(campaign.workload, further_round=False))


def parse_schedule(text: str, source: str = "test.toml") -> Campaign:
    return without_further_round(parse_campaign_text(text, source))


def run_on_sim(campaign: Campaign | Path | str, seed: int = 1, **options: Any) -> Simulated:
    """campaign: one that is read already, its file, or the name of a shipped one. options: those of simulate()."""
    if not isinstance(campaign, Campaign):
        campaign = load_campaign(str(campaign))
    return simulate(plan(campaign, SIM_RIG, seed), SIM_RIG, **options)


def find_check(run: Simulated, name: str) -> dict[str, Any]:
    (check,) = [check for check in run.checks if check["name"] == name]
    return check


def verdicts_by_check(run: Simulated) -> dict[str, str]:
    return {check["name"]: check["verdict"] for check in run.checks}
