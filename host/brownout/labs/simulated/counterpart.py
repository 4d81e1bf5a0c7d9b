"""Simulates a shrunk campaign before it runs on boards, to tell fixed code from a run that has missed its failure."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from ...config.campaign.file import Campaign
from ...config.campaign.planner import Plan, plan
from ...config.campaign.toml_format import format_campaign
from ...config.rig.file import load_rig
from ...errors import RigError, UsageError
from ...execution.recording.firmware import is_imported
from ...history.verdict import LEFT_STEPS_KEY
from .rig_model import RigModel
from .runs import simulate

MAX_DURATION_S = 300.0  # a longer campaign would take too long to simulate
MODEL_SEEDS = (1, 2, 3)


def has_counterpart(campaign: Campaign, rung: str) -> bool:
    """Whether a run of this campaign on that kind of rig is simulated first."""
    is_repeatable = campaign.subject.runs_in_this_process or bool(campaign.steps)
    can_simulate = is_repeatable and campaign.duration_s <= MAX_DURATION_S
    return can_simulate and campaign.checks.allow_idle_faults and rung in ("virtual", "bench")


class Counterpart(NamedTuple):
    """violated: the checks that the same code fails in the simulator. divergence: its metric `left_steps` there."""

    violated: list[str]
    divergence: Mapping[str, Any] | None = None

    @classmethod
    def of(cls, checks: Sequence[Mapping[str, Any]]) -> Counterpart:
        divergences = (check["metrics"].get(LEFT_STEPS_KEY) for check in checks if check["name"] == "order")
        return cls(_list_violated(checks), next(divergences, None))


def simulate_counterpart(campaign: Campaign, run_plan: Plan, firmware: Path | None) -> Counterpart:
    """It is empty if the campaign cannot be simulated."""
    if not has_counterpart(campaign, run_plan.rung):
        return Counterpart([])
    campaign = replace(campaign, names=campaign.names or tuple(board.name for board in run_plan.boards))
    seed = 1 if campaign.steps else run_plan.seed  # `shrink` has seen each list of steps fail with that one
    if firmware is None or is_imported(firmware):
        try:
            return _simulate_here(campaign, seed)
        except (RigError, UsageError):
            return Counterpart([])
    # A process can import only one firmware, so another needs a process of its own.
    with tempfile.TemporaryDirectory(prefix="brownout-") as folder:
        for name, text in {**campaign.sources, "campaign.toml": format_campaign(campaign)}.items():
            Path(folder, name).write_text(text, encoding="utf-8")
        command = [sys.executable, "-m", "brownout", "run", str(Path(folder, "campaign.toml")), "--rig", "sim"]
        command += ["--seed", str(seed), "--firmware", str(firmware), "--out", folder, "--json", "--no-search"]
        output = subprocess.run(command, capture_output=True, check=False).stdout
    return Counterpart.of(json.loads(output or "{}").get("checks", []))


def _simulate_here(campaign: Campaign, seed: int) -> Counterpart:
    rig = load_rig("sim")
    plain = Counterpart.of(simulate(plan(campaign, rig, seed), rig, traced=False).checks)
    if plain.violated or campaign.steps or not (campaign.waits or campaign.workload.operations):
        return plain
    # A script that was shrunk for boards may need their slower boots and switches. It then fails with most seeds.
    failure_counts = Counter[str]()
    for model_seed in MODEL_SEEDS:
        failure_counts.update(_list_violated(RigModel().simulate(plan(campaign, rig, model_seed), rig).checks))
    return Counterpart([name for name, count in failure_counts.items() if 2 * count > len(MODEL_SEEDS)])


def _list_violated(checks: Sequence[Mapping[str, Any]]) -> list[str]:
    return [check["name"] for check in checks if check["verdict"] == "invalid"]
