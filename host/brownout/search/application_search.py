"""The short search that `brownout run` makes for a MicroPython application. Must not print, and writes nothing.

Its runs are the attacks of the first seeds of `explore`. Its effort is counted in calls of the simulator, so every
machine gets the same result.
"""

from __future__ import annotations

import itertools
from dataclasses import replace

from ..checkers.analysis.run.first_violation import rank_violation
from ..config.campaign.file import Campaign
from ..config.campaign.fit import substitute_unsupported_faults
from ..config.rig.file import Rig
from ..contracts import Progress
from ..protocols.user_code import discard_prints
from .adversary.applications.attack import ApplicationAttack
from .quick.search import Counterexample
from .seed_runs import VARIATION_PERIOD, simulate_seed
from .short_search import TASK, SearchOutcome
from .shrink.timetable_shrinker import TimetableShrinker, measure_effort

EFFORT = 80_000  # about twelve seconds of a processor
SHRINKING_EFFORT = 50_000  # `brownout shrink` goes on from there


def search_application(campaign: Campaign, rig: Rig, progress: Progress) -> SearchOutcome:
    """rig: a simulated one."""
    campaign = replace(substitute_unsupported_faults(campaign, rig, []), chance={})
    outcome = SearchOutcome(campaign.boards)
    seeds = (seed for seed in itertools.count(1) if seed % VARIATION_PERIOD)
    try:
        with discard_prints():
            while outcome.step_count < EFFORT and outcome.counterexample is None:
                progress(TASK, outcome.step_count, EFFORT)
                _attack(campaign, rig, next(seeds), outcome)
    finally:
        progress(TASK, EFFORT, EFFORT)
    return outcome


def _attack(campaign: Campaign, rig: Rig, seed: int, outcome: SearchOutcome) -> None:
    drawn, simulated, _is_redrawn = simulate_seed(campaign, ApplicationAttack(campaign, rig, seed), rig, seed)
    outcome.step_count += measure_effort(simulated)
    outcome.fault_kinds.update(fault.kind for fault in drawn.campaign.faults)
    if simulated.verdict != "invalid":
        # An attack strikes blindly, so some of its faults have no effect.
        doubts = {check["name"] for check in simulated.checks if check["verdict"] == "unknown"}
        outcome.attack_count += doubts <= {"faults"}
        return
    first = min((check for check in simulated.checks if check["verdict"] == "invalid"), key=rank_violation)
    record = replace(drawn.campaign, chance={"seed": seed})
    shrinker = TimetableShrinker(record, rig, first["name"], SHRINKING_EFFORT)
    shrinker.run()
    outcome.counterexample, outcome.seed = Counterexample(shrinker.campaign), seed
