"""Estimates how often a long run will erase the flash of real boards, by simulating a minute of its load."""

from __future__ import annotations

from dataclasses import replace

from ..checkers.analysis.run.run import Run
from ..config.campaign.file import Campaign
from ..config.campaign.planner import Plan, plan
from ..config.rig.file import Rig, load_rig
from ..config.rig.ledger import DAY_S, HOUR_S, WearLedger
from ..errors import RigError, UsageError
from ..labs.bench.budgets import lifetime_erase_limit
from ..labs.simulated.runs import simulate
from ..measuring.degradation.costs import measure_costs

SAMPLE_S = 60.0


def require_erase_budget_for_load(campaign: Campaign, run_plan: Plan, rig: Rig) -> None:
    """Raises RigError if the run's first day is expected to exceed a board's budget."""
    assert rig.safety is not None
    erase_count = round(estimate_erases_per_hour(campaign) * min(run_plan.duration_s, DAY_S) / HOUR_S)
    rated_erases = {board.name: lifetime_erase_limit(board.model) for board in run_plan.boards}
    WearLedger(rig.source, rig.safety).require_erase_budget(
        dict.fromkeys(rated_erases, erase_count), rated_erases, f"campaign {run_plan.campaign}"
    )


def estimate_erases_per_hour(campaign: Campaign) -> float:
    """For the board that erases most. 0 if the campaign cannot be simulated; the run still counts its erases."""
    sample = replace(campaign, duration_s=SAMPLE_S, faults=(), nemesis=None, churn=None, checker=None)
    rig = load_rig("sim")
    try:
        history = simulate(plan(sample, rig, 1), rig, traced=False, checked=False, examined=False).history
    except (RigError, UsageError):
        return 0.0
    costs = measure_costs(Run(history))
    amount = costs["spent"]["erases_per_hour"] if costs else None
    return float(amount["value"]) if amount else 0.0
