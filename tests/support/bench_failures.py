"""Runs a campaign on a bench, breaks the bench while the faults are active, and inspects what is left behind.

Must not say how a run should have ended.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from brownout.labs.bench.lab import BenchLab
from brownout_virtual.bench.mishaps import ask
from campaign_process import CampaignProcess
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench

BOARDS_BY_GATEWAY = {"east": ["b1", "b3"], "west": ["b2", "b4"]}  # the broker and the links' proxy are on east
BOARDS = ("b1", "b2", "b3", "b4")
FAULT_COUNT = 3
CAMPAIGN = """
[campaign]
name = "hurt"
description = "one board without power, one cut off by its gateway, one link cut by the proxy"
duration_s = 3.0
voters = 4

[workload]
clients = 1
operations_per_s = 5.0

[[fault]]
kind = "cut"
select = ["b4"]
at_s = 0.2
for_s = 2.5

[[fault]]
kind = "isolate"
select = ["b2"]
at_s = 0.2
for_s = 2.5

[[fault]]
kind = "one_way"
from = ["b1"]
to = ["b3"]
at_s = 0.2
for_s = 2.5

[checks]
progress_within_s = 8.0
converge_within_s = 8.0
"""


@dataclass(frozen=True)
class BrokenBenchRun:
    exit_code: int
    stdout: str
    stderr: str
    folder: Path

    @property
    def rig_failure_message(self) -> str:
        """What the user is told at the end."""
        return self.stderr.strip().partition("brownout: rig failure: ")[2]

    @property
    def failure_reason(self) -> str:
        """The explanation of what went wrong, whether the run failed or ended with an unknown verdict."""
        return self.rig_failure_message or " ".join(self.stdout.split())


def run_with_bench_failure(
    bench: NamespaceBench, out: Path, break_bench: Callable[[], object], repair_bench: Callable[[], object]
) -> BrokenBenchRun:
    """Runs the campaign by CLI. Calls `break_bench` once all faults are active, and `repair_bench` after the run."""
    with CampaignProcess(out, CAMPAIGN, "--rig", bench.rig.source) as run:
        wait_until(lambda: run.count_faults_at_stage("applied") == FAULT_COUNT, "all faults stand", 60.0)
        try:
            break_bench()
            completed = run.wait_for_exit(300.0)  # a run waits two minutes for its gateway
        finally:
            repair_bench()
    return BrokenBenchRun(completed.returncode, completed.stdout, completed.stderr, run.run_folder)


def inject_bench_failure(bench: NamespaceBench, gateway: str, *args: str) -> None:
    ask(bench.folder, gateway, *args)


def call_after_delay(delay_s: float, action: Callable[[], object]) -> None:
    """Waits for as long as a machine takes to come back, then acts."""
    time.sleep(delay_s)
    action()


def powered_off_boards(bench: NamespaceBench) -> list[str]:
    """The boards whose switch says off, or whose port has gone."""
    lab = bench.open_lab()
    try:
        return lab.wait_for_ports(BOARDS) + [
            board
            for board, state in lab.open_switches().power.state(BOARDS).items()
            if state.evidence["switch"] != "on"
        ]
    finally:
        lab.close()


def active_link_faults(bench: NamespaceBench) -> list[str]:
    """Returns the link faults that are still active: elements of nftables sets, and rules of the proxy."""
    lab = bench.open_lab()
    try:
        return [*nftables_elements(lab), *(str(count) for count in lab.open_switches().link.counts())]
    finally:
        lab.close()


def nftables_elements(lab: BenchLab) -> list[str]:
    element_lines = []
    for gateway in lab.gateways.values():
        ruleset = gateway.run(["nft", "list", "ruleset"]).stdout
        element_lines += [f"{gateway.name}: {line.strip()}" for line in ruleset.splitlines() if "elements" in line]
    return element_lines
