"""Measures what the first `brownout run` of a new protocol finds, and what `explore` finds within 15 CPU seconds.

The mistakes are ordinary ones, in protocols that keep the campaign of `brownout new protocol`.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence
from pathlib import Path

from ... import load_rig, read_campaign
from ...config.campaign.planner import plan
from ...contracts import quiet
from ...labs.simulated.runs import simulate
from ...search.custom_protocols import forget_trials
from ...search.short_search import search_briefly
from ...subjects.protocols.published_bugs import CAMPAIGN_FILE, PublishedBug, list_ordinary_bugs, write_protocol
from .finding import measure_cost_of_find
from .measurements import Measurement
from .workbench import Workbench

SEED = 1
EXPLORE_LIMIT_S = 15.0
RUN_TARGET_PERCENT, EXPLORE_TARGET_PERCENT = 75.0, 90.0
TARGET_COST_S = 8.0


def measure(workbench: Workbench, bugs: Sequence[PublishedBug] = ()) -> list[Measurement]:
    """bugs: by default, all."""
    bugs = bugs or list_ordinary_bugs()
    missed_by_run, missed_by_explore = [], []
    for bug in bugs:
        workbench.progress(f"{bug.protocol}, {bug.name}", 0, 1)
        folder = workbench.folder / "ordinary" / bug.name
        write_protocol(bug, folder)
        if not is_first_run_invalid(folder / CAMPAIGN_FILE):
            missed_by_run.append(bug.name)
        if measure_cost_of_find(folder / CAMPAIGN_FILE, SEED, EXPLORE_LIMIT_S) > EXPLORE_LIMIT_S:
            missed_by_explore.append(bug.name)

    twins, accused, costs_s = {bug.protocol: bug for bug in bugs}, [], []
    for protocol, bug in twins.items():
        workbench.progress(f"{protocol}, sound", 0, 1)
        folder, started_s = workbench.folder / "sound" / protocol, time.process_time()
        write_protocol(bug, folder, is_planted=False)
        if is_first_run_invalid(folder / CAMPAIGN_FILE):
            accused.append(protocol)
        costs_s.append(time.process_time() - started_s)

    by_explore = f"`explore` finds within {EXPLORE_LIMIT_S:g} CPU seconds each"
    return [
        _summarise("the first `run` finds", len(bugs), missed_by_run, RUN_TARGET_PERCENT),
        _summarise(by_explore, len(bugs), missed_by_explore, EXPLORE_TARGET_PERCENT),
        Measurement.from_values(
            "sound protocols that the first `run` accuses",
            len(accused),
            "",
            0,
            samples=len(twins),
            note=", ".join(accused),
        ),
        Measurement.from_values(
            "CPU time of a sound protocol's run and search",
            statistics.median(costs_s),
            "s",
            TARGET_COST_S,
            samples=len(twins),
        ),
    ]


def is_first_run_invalid(campaign_file: Path) -> bool:
    """The verdict of `brownout run --rig sim`, without its folder and without a remembered search."""
    forget_trials()
    campaign, rig = read_campaign(campaign_file), load_rig("sim")
    if simulate(plan(campaign, rig, SEED), rig, traced=False).verdict == "invalid":
        return True
    return search_briefly(campaign, rig, quiet).counterexample is not None


def _summarise(finder: str, bug_count: int, missed: Sequence[str], target_percent: float) -> Measurement:
    found_count = bug_count - len(missed)
    return Measurement.from_values(
        f"ordinary bugs that {finder}",
        100 * found_count / bug_count,
        "%",
        target_percent,
        at_least=True,
        samples=bug_count,
        note=f"{found_count} of {bug_count}" + (f"; missed: {', '.join(missed)}" if missed else ""),
    )
