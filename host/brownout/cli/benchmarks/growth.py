"""Measures how the memory and CPU time of run, check and report grow with ten times the events, or the faults.

Each step is a process of its own, on runs that are really simulated. A run's figures include its judging process.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .measurements import Measurement
from .workbench import Workbench, run_script_in_subprocess

MAX_MEMORY_RATIO, MAX_MEMORY_MIB, MAX_CPU_RATIO = 1.3, 500, 11
MIN_JUDGING_SPEED = 5  # times the events of twenty boards
TIMEOUT_S = 7200.0
NEMESIS = '[nemesis]\nkinds = ["cut", "split", "loss", "isolate"]\n'
NIGHT_FAULTS = f"{NEMESIS}every_s = [8, 12]\nfor_s = [1, 3]\n"
TWENTY_BOARDS_S = 265
# What grows -> (the duration of the shorter run, the rest of its campaign).
CAMPAIGNS = {
    "events": (655, NIGHT_FAULTS),
    "faults": (
        101,
        f"[workload]\noperations_per_s = 1\nrumours_per_s = 1\n{NEMESIS}every_s = [0.9, 1.1]\nfor_s = [0.2, 0.5]\n",
    ),
}
STEPS = {
    "run": 'document = run(read_campaign(folder / "c.toml"), load_rig("sim"), 1, folder, name="run").document',
    "check": 'document = check_run_folder(folder / "run")',
    "report": 'write_report(folder / "run")',
}
STEP_SCRIPT = """
import json, os, resource, sys
from pathlib import Path
from brownout import load_rig, read_campaign, run
from brownout.verdicts import check_run_folder
from brownout.output.report import write_report
from brownout.util.peak_memory import read_peak_memory_kib
folder, document = Path(sys.argv[1]), None
%s
judge_kib = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // (1024 if sys.platform == "darwin" else 1)
costs = {"cpu_s": sum(os.times()[:4]), "mib": (read_peak_memory_kib() + judge_kib) / 1024}
if document is not None:
    assert document["verdict"] != "invalid", document["first"]
    costs |= {"events": sum(document["coverage"]["events"].values()), "faults": len(document["metrics"]["faults"])}
print(json.dumps(costs))
"""

StepCosts = Mapping[str, Mapping[str, Any]]  # step -> what STEP_SCRIPT prints


def measure(workbench: Workbench) -> list[Measurement]:
    measurements = []
    for what, (duration_s, text) in CAMPAIGNS.items():
        workbench.progress(f"runs with ten times the {what}", 0, 1)
        short, long = (
            measure_steps(workbench.folder / f"{what}-{scale}", scale * duration_s, text) for scale in (1, 10)
        )
        measurements += _compare_costs(what, short, long)
    workbench.progress("a run of twenty boards", 0, 1)
    check = measure_steps(workbench.folder / "twenty", TWENTY_BOARDS_S, f"learners = 15\n{NIGHT_FAULTS}")["check"]
    name, baseline = "events judged in a CPU second", ("twenty boards report", check["events"] / TWENTY_BOARDS_S)
    speed = Measurement.from_values(
        name, check["events"] / check["cpu_s"], "/s", MIN_JUDGING_SPEED, baseline, at_least=True
    )
    return [*measurements, speed]


def measure_steps(folder: Path, duration_s: int, text: str) -> StepCosts:
    folder.mkdir()
    heading = f'[campaign]\nname = "growth"\nduration_s = {duration_s}\nvoters = 5\n'
    (folder / "c.toml").write_text(heading + text, encoding="utf-8")
    return {step: run_script_in_subprocess(STEP_SCRIPT % line, folder, TIMEOUT_S) for step, line in STEPS.items()}


def _compare_costs(what: str, short: StepCosts, long: StepCosts) -> list[Measurement]:
    short_size, long_size = (f"{costs['run'][what]:,} {what}" for costs in (short, long))
    ratios = [
        Measurement.from_values(
            f"{label} of {step}, {long_size}", long[step][key], unit, target, (short_size, short[step][key])
        )
        for step in STEPS
        for label, key, unit, target in (
            ("memory", "mib", "MiB", MAX_MEMORY_RATIO),
            ("CPU", "cpu_s", "s", MAX_CPU_RATIO),
        )
    ]
    most_mib = max(costs["mib"] for costs in long.values())
    return [*ratios, Measurement.from_values(f"most memory, {long_size}", most_mib, "MiB", MAX_MEMORY_MIB, strict=True)]
