"""What happens to a virtual run from outside is named, accuses no board, and voids what it touches."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from brownout.util import resources
from campaign_process import CampaignProcess
from cli_runner import run_brownout
from namespace_bench import NamespaceBench
from processes import descendant_commands

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("mosquitto")]
STALL_S = 3.0  # longer than the two seconds for which nobody is told to have stood still

VOTING_CAMPAIGN = """
[campaign]
name = "outside"
duration_s = 8.0
voters = 3
"""
CUSTOM_FIRMWARE_CAMPAIGN = """
[campaign]
name = "outside"
duration_s = 10.0
boards = 2
[under_test]
program = "thermometer"
works = { topic = "plant/{board}/degrees" }
alone = { line = "^measured " }
every_s = 1.0
back_within_s = 5.0
[under_test.files]
"settings.json" = '{"host": "{host}", "port": {port}, "name": "{board}"}'
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 8.0
for_s = 0.5
"""
BANNER_CAMPAIGN = """
[campaign]
name = "banner"
duration_s = 4.0
boards = 1
[under_test]
works = { line = "MicroPython" }
every_s = 1.0
back_within_s = 3.0
"""
EXPECTED_MESSAGES = {
    "broker killed": "the broker was gone from",
    "broker restarted": "the broker was gone from",
    "broker stopped": "the broker did not answer from",
    "recorder killed": "so a replay ends there",
    "board killed": "No fault explains that b2|b2 restarted .*; its firmware may have crashed",
    "board stopped": "b2 was at a standstill from",
    "host stopped": "the host was at a standstill from",
    "lab stopped": "the lab was at a standstill from",
    "all stopped": "the host was at a standstill from|this computer stalled for",
}
HARMLESS_ACTIONS = ("board killed", "recorder killed")  # the run may still show all that it is meant to
QUICK_CASES = [(VOTING_CAMPAIGN, "broker killed"), (CUSTOM_FIRMWARE_CAMPAIGN, "host stopped")]
# Only runs of Brownout's own firmware have a recorder.
ALL_CASES = [
    (campaign, action) for campaign in (VOTING_CAMPAIGN, CUSTOM_FIRMWARE_CAMPAIGN) for action in EXPECTED_MESSAGES
]
ALL_CASES.remove((CUSTOM_FIRMWARE_CAMPAIGN, "recorder killed"))


def disturb_processes(action: str, host_pid: int, stack: ExitStack) -> None:
    """Do to the run's own processes what its words say."""
    commands_by_pid = descendant_commands(host_pid)

    def pids_matching(substring: str) -> list[int]:
        return sorted(pid for pid, command in commands_by_pid.items() if substring in command)

    target, _, verb = action.partition(" ")
    target_pids = {
        "broker": pids_matching("mosquitto -c"),
        "board": pids_matching("bin/micropython")[1:2],
        "host": [host_pid],
        "recorder": pids_matching("brownout.execution.recording.listener"),
        "lab": pids_matching("brownout_virtual.lab"),
        "all": [host_pid, *commands_by_pid],
    }[target]
    assert target_pids
    for pid in target_pids:
        os.kill(pid, signal.SIGSTOP if verb == "stopped" else signal.SIGKILL)
    time.sleep(STALL_S)
    if verb == "stopped":
        for pid in target_pids:
            os.kill(pid, signal.SIGCONT)
    elif verb == "restarted":
        broker = stack.enter_context(
            subprocess.Popen(commands_by_pid[target_pids[0]].split(), stderr=subprocess.DEVNULL)
        )
        stack.callback(broker.kill)


@pytest.mark.long
@pytest.mark.parametrize(
    ("campaign", "action"),
    [*QUICK_CASES, *(pytest.param(*case, marks=pytest.mark.long) for case in ALL_CASES if case not in QUICK_CASES)],
    ids=lambda value: (
        value.replace(" ", "-") if value in EXPECTED_MESSAGES else "voting" if value == VOTING_CAMPAIGN else "own"
    ),
)
def test_external_disturbance_is_reported_without_violation(campaign: str, action: str, tmp_path: Path) -> None:
    shutil.copytree(resources.bundled_outage_campaigns()["outage"].parent / "thermometer", tmp_path / "thermometer")
    with ExitStack() as stack, CampaignProcess(tmp_path, campaign) as run:
        run.wait_for_phase("campaign ")
        time.sleep(1.0)  # what happens while the rig comes up is no part of the run
        disturb_processes(action, run.process.pid, stack)
        verdict = run.wait_for_verdict()
    checks = {check["name"]: check for check in verdict["checks"]}
    assert "invalid" not in {check["verdict"] for check in checks.values()}, verdict["first"]
    assert re.search(EXPECTED_MESSAGES[action], json.dumps([checks["faults"], verdict.get("mishaps")]))
    assert "while it had no network" not in json.dumps(checks)
    if verdict["verdict"] == "valid" and action not in HARMLESS_ACTIONS:
        assert verdict["judged"]["seconds"] < verdict["judged"]["of_seconds"] - 1


@pytest.mark.long
def test_broker_acl_is_not_mistaken_for_lag(tmp_path: Path) -> None:
    """A bench's broker has such an access list. Its boards have no program, and show MicroPython's banner."""
    campaign_file = tmp_path / "banner.toml"
    campaign_file.write_text(BANNER_CAMPAIGN, encoding="utf-8")
    with NamespaceBench(tmp_path / "bench", {"east": ["b1"]}) as bench:
        run_brownout(
            "run", str(campaign_file), "--rig", bench.rig.source, "--seed", "1", "--out", str(tmp_path / "runs")
        )
    (manifest,) = (json.loads(path.read_bytes()) for path in (tmp_path / "runs").glob("*/manifest.json"))
    duration_ns = manifest["ended_ns"] - manifest["began_ns"]
    assert sum(until_ns - from_ns for from_ns, until_ns in manifest["host_lag"]["late_ns"]) < duration_ns / 2
