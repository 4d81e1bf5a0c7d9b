"""Records a run that shows a known bug. It is the first failing seed of the search, followed by a time of light load.

Run it as a script, with the modified firmware on the path: found_runs.py NAME FOLDER.
"""

import sys
from dataclasses import replace
from pathlib import Path

import mutants
from brownout import load_campaign, load_rig, simulate
from brownout.errors import RigError
from brownout.execution.session import RunSession
from brownout.history.folder import RunFolder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.search.seed_runs import plan_seed

EXTRA_S = 45
MAX_SEEDS = 2000


def iter_seeds(name):
    """The seed on the page of known bugs comes first, which usually saves the search."""
    row = mutants.parse_table_rows(mutants.MUTANTS_PAGE.read_text(encoding="utf-8"))[name]
    yield int(row.split("|")[-2])
    yield from range(1, MAX_SEEDS)


def record_failing_run(name, parent_folder):
    mutant, rig = mutants.read_mutant(name), load_rig("sim")
    campaign = load_campaign(mutants.find_campaign(mutant))
    for seed in iter_seeds(name):
        plan, noise = plan_seed(campaign, rig, seed)
        plan = mutants.with_weights(plan, mutant.weights)
        try:
            if simulate(plan, rig, weather=noise, traced=False).verdict == "invalid":
                break
        except RigError:
            continue
    for label, extra_s in (("short", 0), ("long", EXTRA_S)):
        run_plan = replace(plan, duration_s=plan.duration_s + extra_s)
        folder = RunFolder.create(parent_folder, "", seed, name=label)
        folder.write_plan(run_plan.to_document())
        RunSession(run_plan, rig, folder, SimTestbed(run_plan, rig, noise=noise)).run()


if __name__ == "__main__":
    record_failing_run(sys.argv[1], Path(sys.argv[2]))
