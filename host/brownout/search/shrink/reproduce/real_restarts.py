"""Makes a loss visible that only the simulator's trial boots have found (labs/simulated/trial_boot.py).

Boards cannot be asked what they would forget. So they are really restarted, and some other check has to notice.
"""

from __future__ import annotations

from dataclasses import replace

from ....config.campaign.file import FaultSpec
from ....config.campaign.plan_file import parse_plan
from ....config.campaign.planner import plan
from ....config.rig.file import Rig
from ....history.types import FORGOTTEN_KEY, History
from ....labs.simulated.runs import simulate
from ....shrinking.explicit import FailedRun, make_exact_campaign
from ..failure_oracle import violated_checks
from ..reductions import truncate_campaign

TRIAL_BOOT_CHECK = "examination"
BLACKOUT_S = 0.5
BLACKOUT_SHARES = (1.0, 0.75, 0.5, 0.25)  # of the run, after which the blackout is tried


def rests_on_trial_boots(history: History, check: str) -> bool:
    return check == TRIAL_BOOT_CHECK and FORGOTTEN_KEY in history.manifest


def show_by_real_restarts(run: FailedRun, sim_rig: Rig) -> FailedRun:
    """Returns a run, like this one or with a blackout, whose violations boards can show too; else the run itself."""
    if visible_checks := tuple(name for name in run.violated_checks if not rests_on_trial_boots(run.history, name)):
        return replace(run, violated_checks=visible_checks)
    run_plan = parse_plan(run.plan_json)
    exact = make_exact_campaign(run, run_plan)
    for share in BLACKOUT_SHARES:
        shorter = truncate_campaign(exact, share * exact.duration_s)
        blackout = FaultSpec("fault", "blackout", shorter.duration_s, BLACKOUT_S, select="all")
        campaign = replace(shorter, faults=(*shorter.faults, blackout), duration_s=shorter.duration_s + 2 * BLACKOUT_S)
        simulated = simulate(plan(campaign, sim_rig, run_plan.seed), sim_rig, traced=False)
        history = simulated.history
        if visible_checks := tuple(
            name for name in violated_checks(simulated) if not rests_on_trial_boots(history, name)
        ):
            return FailedRun(dict(history.plan), run.noise, history, visible_checks)
    return run
