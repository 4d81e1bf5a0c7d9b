"""Measures the CPU time of the verdict, analysis and report of a run with a million events, and of a replay.

The run is a simulated one repeated many times (long_runs.py). Must not count the time to build it. As at the end of
a real run, the verdict is stored first, and the report reads it.
"""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

from ... import load_campaign, load_rig, runner
from ...execution.recording.recording import read_recording
from ...output.replay.engine import RunReplay
from .long_runs import write_repeated_run
from .measurements import Measurement
from .workbench import Workbench, run_script_in_subprocess

EVENT_COUNT = 1_000_000
CAMPAIGN = "fifty-boards"
SEED = 1
MAX_REPORT_S = 30.0
MAX_VERDICT_S = 120.0
MAX_MEMORY_MIB = 1024.0
MIN_REPLAYED_PER_S = 10_000.0
TIMEOUT_S = 600.0
TIMING_SCRIPT = """
import json, sys, time
from pathlib import Path
from brownout.measuring.metrics.run_metrics import analyse_run
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.verdicts import check_run_folder
from brownout.output.report import write_report
from brownout.util.peak_memory import read_peak_memory_kib
folder, started = Path(sys.argv[1]), time.process_time()
assert check_run_folder(folder)["verdict"] == "valid"
checked = time.process_time()
with RunDatabase(folder) as database:
    metrics = analyse_run(database)
analysed = time.process_time()
page = write_report(folder)
print(json.dumps({
    "events": metrics["events"], "judged_s": checked - started, "analysis_s": analysed - checked,
    "report_s": time.process_time() - analysed,
    "most_mib": read_peak_memory_kib() / 1024, "page_mib": page.stat().st_size / 2**20,
}))
"""


def measure(workbench: Workbench) -> list[Measurement]:
    workbench.progress("verdict and report of a million events", 0, 2)
    run = runner.run(load_campaign(CAMPAIGN), load_rig("sim"), SEED, workbench.folder / "sim").folder
    timings = run_script_in_subprocess(
        TIMING_SCRIPT, write_repeated_run(run, workbench.folder / "million", EVENT_COUNT), TIMEOUT_S
    )
    workbench.progress("replay", 1, 2)
    return [*_long_run_measurements(timings), _measure_replay_speed(run)]


def _long_run_measurements(timings: dict[str, Any]) -> list[Measurement]:
    """Returns the figures for the long run."""
    note = f"{timings['events']:,} events; analysis {timings['analysis_s']:.1f} s, report {timings['report_s']:.1f} s"
    elapsed_s = timings["analysis_s"] + timings["report_s"]
    return [
        Measurement("verdict of a million events", timings["judged_s"], "s", MAX_VERDICT_S, 1, measure="value"),
        Measurement("report of a million events", elapsed_s, "s", MAX_REPORT_S, 1, measure="value", note=note),
        Measurement("memory that both take", timings["most_mib"], "MiB", MAX_MEMORY_MIB, 1, measure="value"),
        Measurement("size of the page", timings["page_mib"], "MiB", 5, 1, measure="value"),
    ]


def _measure_replay_speed(run: Path) -> Measurement:
    recording = read_recording(run)
    started_s = time.process_time()
    results = RunReplay(recording).run()
    cpu_s = time.process_time() - started_s
    assert all(result.difference is None and result.why is None for result in results), "not faithful"
    input_count = sum(result.inputs for result in results)
    note = f"{len(results)} boards; digests and events compared"
    name = "inputs of boards replayed a second"
    return Measurement.from_values(
        name, input_count / cpu_s, "/s", MIN_REPLAYED_PER_S, at_least=True, samples=input_count, note=note
    )
