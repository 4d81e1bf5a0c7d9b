"""Measures what the first `brownout run` of new code finds, and what `explore` finds within some CPU seconds.

The mistakes are ordinary ones: in protocols that keep the campaign of `brownout new protocol`, and in applications.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from ... import load_rig, read_campaign
from ...config.campaign.planner import plan
from ...contracts import quiet
from ...labs.simulated.runs import simulate
from ...search.custom_protocols import forget_trials
from ...search.searched_run import search_for_run
from ...subjects.protocols.published_bugs import (
    CAMPAIGN_FILE,
    PublishedBug,
    list_application_bugs,
    list_ordinary_bugs,
    write_protocol,
)
from ...util.processor_time import read_processor_s
from .finding import measure_cost_of_find
from .measurements import Measurement
from .workbench import Workbench

SEED = 1


class Targets(NamedTuple):
    """What one set of bugs is measured against.

    noun: what has the bugs. cost_s: of a run with its search.
    """

    noun: str
    explore_limit_s: float
    run_percent: float
    explore_percent: float
    cost_s: float


PROTOCOL_TARGETS = Targets("protocol", 15.0, 75.0, 90.0, 8.0)
APPLICATION_TARGETS = Targets("application", 25.0, 50.0, 83.0, 15.0)


def measure(workbench: Workbench, bugs: Sequence[PublishedBug] = ()) -> list[Measurement]:
    """bugs: by default, all."""
    return _measure_finds(workbench, bugs or list_ordinary_bugs(), PROTOCOL_TARGETS)


def measure_applications(workbench: Workbench, bugs: Sequence[PublishedBug] = ()) -> list[Measurement]:
    return _measure_finds(workbench, bugs or list_application_bugs(), APPLICATION_TARGETS)


def _measure_finds(workbench: Workbench, bugs: Sequence[PublishedBug], targets: Targets) -> list[Measurement]:
    limit_s = targets.explore_limit_s
    missed_by_run, missed_by_explore = [], []
    for bug in bugs:
        workbench.progress(f"{bug.protocol}, {bug.name}", 0, 1)
        folder = workbench.folder / "ordinary" / bug.name
        write_protocol(bug, folder)
        if not is_first_run_invalid(folder / CAMPAIGN_FILE):
            missed_by_run.append(bug.name)
        if measure_cost_of_find(folder / CAMPAIGN_FILE, SEED, limit_s) > limit_s:
            missed_by_explore.append(bug.name)

    twins, accused, costs_s = {bug.protocol: bug for bug in bugs}, [], []
    for protocol, bug in twins.items():
        workbench.progress(f"{protocol}, sound", 0, 1)
        folder, started_s = workbench.folder / "sound" / protocol, read_processor_s()
        write_protocol(bug, folder, is_planted=False)
        if is_first_run_invalid(folder / CAMPAIGN_FILE):
            accused.append(protocol)
        costs_s.append(read_processor_s() - started_s)

    by_explore = f"`explore` finds within {limit_s:g} CPU seconds each"
    return [
        _summarise("the first `run` finds", len(bugs), missed_by_run, targets.run_percent),
        _summarise(by_explore, len(bugs), missed_by_explore, targets.explore_percent),
        Measurement.from_values(
            f"sound {targets.noun}s that the first `run` accuses",
            len(accused),
            "",
            0,
            samples=len(twins),
            note=", ".join(accused),
        ),
        Measurement.from_values(
            f"CPU time of a sound {targets.noun}'s run and search",
            statistics.median(costs_s),
            "s",
            targets.cost_s,
            samples=len(twins),
        ),
    ]


def is_first_run_invalid(campaign_file: Path) -> bool:
    """The verdict of `brownout run --rig sim`, without its folder and without a remembered search."""
    forget_trials()
    campaign, rig = read_campaign(campaign_file), load_rig("sim")
    if simulate(plan(campaign, rig, SEED), rig, traced=False).verdict == "invalid":
        return True
    return search_for_run(campaign, rig, quiet).counterexample is not None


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
