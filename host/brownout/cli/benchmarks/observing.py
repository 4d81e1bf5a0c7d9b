"""Measures what invariants cost in the simulator: for a search of the Raft example, and among 1,000 boards.

Each figure compares CPU times of the same seeds, taken alternately with and without the check's function `always`.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from pathlib import Path

from ... import load_rig, plan, read_campaign, simulate
from ...config.campaign.file import Campaign
from ...search.one_seed import try_seed
from .measurements import Measurement
from .workbench import Workbench

RAFT_FOLDER = Path(__file__).parents[2] / "subjects/bundled/examples/raft"
RAFT_SEEDS, CROWD_SEEDS = range(1, 21), range(1, 4)
TARGET_RATIO = 1.3
# Every board takes a hundred steps, and its observation changes in one of them. The invariant looks at all boards.
CROWD_FILES = {
    "crowd.toml": """
[campaign]
name = "crowd"
duration_s = 5
boards = 1000
protocols = ["crowd.py"]
[checks]
file = "check_crowd.py"
""",
    "crowd.py": """
class Crowd:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.ticks = 0

    def on_tick(self):
        self.ticks += 1

    def on_message(self, source, kind, fields):
        pass

    def observe(self):
        return {"is_old": self.ticks > 50}

PROTOCOL = Crowd
""",
    "check_crowd.py": """
from brownout import Findings

def always(boards, before):
    for name, board in boards.items():
        assert board["is_old"] >= before[name]["is_old"]

def check(run):
    return Findings("crowd").check("nothing else is checked")
""",
}


def measure(workbench: Workbench) -> list[Measurement]:
    rig = load_rig("sim")
    workbench.progress("Raft with and without invariants", 0, 1)
    raft_folder = shutil.copytree(RAFT_FOLDER, workbench.folder / "raft")
    raft_row = _compare(
        "a seed of explore on Raft, with invariants",
        raft_folder / "raft.toml",
        RAFT_SEEDS,
        lambda campaign, seed: try_seed(campaign, rig, seed),
    )

    workbench.progress("1,000 boards with and without an invariant", 0, 1)
    crowd_folder = workbench.folder / "crowd"
    crowd_folder.mkdir()
    for name, text in CROWD_FILES.items():
        (crowd_folder / name).write_text(text, encoding="utf-8")
    crowd_row = _compare(
        "1,000 boards that change once in 100 steps, with an invariant",
        crowd_folder / "crowd.toml",
        CROWD_SEEDS,
        lambda campaign, seed: simulate(plan(campaign, rig, seed), rig, traced=False),
    )
    return [raft_row, crowd_row]


def _compare(name: str, file: Path, seeds: range, run_seed: Callable[[Campaign, int], object]) -> Measurement:
    """Compares the mean CPU time of a seed. It changes the campaign's check, which must be a copy."""
    observed = read_campaign(file)
    check_file = file.with_name(f"check_{file.stem}.py")
    check_source = check_file.read_text(encoding="utf-8")
    check_file.write_text(f"{check_source}\ndel always\n", encoding="utf-8")
    unobserved = read_campaign(file)

    # The first run also imports and compiles, so it does not count.
    run_seed(observed, seeds[0])
    totals_s = [0.0, 0.0]
    for seed in seeds:
        for index, campaign in enumerate((observed, unobserved)):
            started_s = time.process_time()
            run_seed(campaign, seed)
            totals_s[index] += time.process_time() - started_s
    observed_s, unobserved_s = (total_s / len(seeds) for total_s in totals_s)
    baseline = ("without", unobserved_s)
    return Measurement.from_values(name, observed_s, "s", TARGET_RATIO, baseline, samples=len(seeds), note="means")
