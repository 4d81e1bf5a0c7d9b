"""For exported tests: checks whether a campaign still violates a check with the currently imported firmware.

    violations(Path("shrunk.toml"), "voting", seeds=[3, 4, 5, 6, 7])  ->  [(seed, what was found), ..]

Must not search: each seed is one simulation, on the same boards as when the campaign was shrunk.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ..config.campaign.file import load_campaign
from ..config.campaign.planner import plan
from ..config.rig.file import load_rig
from ..labs.simulated.runs import simulate
from .shrink.failure_oracle import SEED_COUNT, rig_for_attempt


def regression_seeds(seed: int) -> list[int]:
    """Returns the seeds for testing a campaign that was shrunk from a run with this seed."""
    return [seed + offset for offset in range(SEED_COUNT)]


def violations(campaign: Path, check: str, seeds: Sequence[int]) -> list[tuple[int, str]]:
    """Returns each seed with which the campaign violates the check, and what the check found."""
    loaded_campaign, rig = load_campaign(str(campaign)), load_rig("sim")
    failures = []
    for index, seed in enumerate(seeds):
        trial_rig = rig_for_attempt(rig, index)
        for result in simulate(plan(loaded_campaign, trial_rig, seed), trial_rig).checks:
            if result["name"] == check and result["verdict"] == "invalid":
                failures.append((seed, str(result["detail"])))
    return failures
