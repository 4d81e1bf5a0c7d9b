"""One folder with each kind of result that has a page: short, long, failed and killed runs, and a study."""

import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from brownout.config.campaign.record_size import WINDOW_FAULTS
from cli_runner import BROWNOUT_ARGV, TIMEOUT_S, run_brownout
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import event_matcher
from small_campaign import write_small_campaign

CAMPAIGN = """
[campaign]
name = "{name}"
duration_s = {duration_s}
voters = 3

[workload]
operations_per_s = 0.2
rumours_per_s = 0.4

[nemesis]
kinds = ["cut", "isolate"]
every_s = [{every_s}, {every_s}]
for_s = [{for_s}, {for_s}]
"""
TIME_OF_DAY_RUN_S = 600  # from this length on, a page names moments by the time of day


class PageSamples(NamedTuple):
    """In the order in which the runs began. `slower` is like `short`, with slower gossip."""

    runs: Path
    short: Path
    slower: Path
    long: Path
    failed: Path
    killed: Path
    study: Path
    comparison: Path


def write_campaign(folder, name, duration_s, every_s):
    path = folder / f"{name}.toml"
    path.write_text(CAMPAIGN.format(name=name, duration_s=duration_s, every_s=every_s, for_s=min(3, every_s / 3)))
    return path


def simulate(campaign, runs, seed, *options):
    earlier = set(runs.glob("*"))
    run_brownout("run", str(campaign), "--rig", "sim", "--seed", str(seed), "--out", str(runs), *options)
    (run,) = set(runs.glob("*")) - earlier
    return run


def stop_midway(runs, signal_number):
    """Starts a run of an hour, and sends it the signal once it has healed a fault. Returns its folder."""
    name = f"stopped{int(signal_number)}"
    campaign = write_campaign(runs.parent, name, 3600, 20)
    command = [*BROWNOUT_ARGV, "run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(runs)]
    deadline = time.monotonic() + TIMEOUT_S
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        while not any("healed" in path.read_text() for path in runs.glob(f"*-{name}-1/faults.jsonl")):
            assert process.poll() is None and time.monotonic() < deadline
            time.sleep(0.02)
        process.send_signal(signal_number)
    (run,) = runs.glob(f"*-{name}-1")
    return run


def create_page_samples(folder):
    runs = folder / "runs"
    short_campaign = write_campaign(folder, "short", TIME_OF_DAY_RUN_S, 25)
    short = simulate(short_campaign, runs, 1)
    slower = simulate(short_campaign, runs, 7, "--set", "timing.gossip_period_ms=900")
    long = simulate(write_campaign(folder, "long", 3 * WINDOW_FAULTS + 30, 3), runs, 3)
    assert "space-time" not in (long / "report.html").read_text()

    builder = build_eventful_history(operation_count=40)
    builder.alter_events(event_matcher("b4", "decided", height=10), value_id="f" * 16)
    failed = write_run_folder(builder.history(), runs)
    run_brownout("check", str(failed), code=1)
    run_brownout("report", str(failed), code=0)

    killed = stop_midway(runs, 9)
    run_brownout("report", str(killed), code=0)

    study, comparison = runs / "study", folder / "comparison.html"
    grid = ("--set", "timing.gossip_fanout=1,2", "--seeds", "1-2", "--jobs", "1")
    run_brownout("sweep", str(write_small_campaign(folder)), "--rig", "sim", *grid, "--out", str(study))
    run_brownout("compare", str(short), str(slower), "--out", str(comparison), code=0)
    return PageSamples(runs, short, slower, long, failed, killed, study, comparison)
