"""One short campaign in which three things happen that nobody planned, for the tests of each rung.

The firmware of b1 ends with an error, the plug of b3 is out for a while, and the planned cut of b2 takes both along.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

from brownout.config.campaign.fit import fit_campaign_to_rig
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import Rig
from brownout.execution.session import RunSession
from brownout.labs.kinds import open_testbed
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.verdicts import check_history
from patched_firmware import copy_and_patch_firmware
from sim_runner import parse_campaign_text

DURATION_S = 11.0
UNPLUG_AT_S, REPLUG_AT_S, CUT_AT_S = 2.0, 3.5, 8.0  # an emulated Pico must have booted before the cut
CAMPAIGN = f"""
[campaign]
name = "unplanned"
duration_s = {DURATION_S}
voters = 3
[workload]
clients = 2
operations_per_s = 10
rumours_per_s = 10.0
[[fault]]
kind = "cut"
select = ["b2"]
at_s = {CUT_AT_S}
for_s = 1.0
[checks]
progress_within_s = 8.0
converge_within_s = 8.0
"""
ON_COMMAND_HEADER = "    def on_command(self, client, request, operation, key, value, expected):\n"
PLANTED_CRASH = """        if self.node.board == 1 and self.node.boot == 1:
            raise IndexError("planted")
"""


def copy_crashing_firmware(folder: Path) -> Path:
    """Board 1 ends with an error at the first rumour that it is told in its first life: a campaign has begun then."""
    return copy_and_patch_firmware(folder, "core/gossip.py", ON_COMMAND_HEADER, ON_COMMAND_HEADER + PLANTED_CRASH)


class TimedActions:
    """A Progress that does something when the campaign has come to a time. actions: (seconds, what is done then)."""

    def __init__(self, *actions: tuple[float, Callable[[], object]]) -> None:
        self._actions = list(actions)

    def __call__(self, phase: str, done: int, total: int) -> None:
        while phase.startswith("campaign ") and self._actions and done >= self._actions[0][0] * 10:
            self._actions.pop(0)[1]()


def simulate_unplanned_failures(rig: Rig, folder: Path, firmware_folder: Path | None = None) -> dict[str, Any]:
    """The document of the verdict on that course with boards in virtual time. firmware_folder: for chips."""
    campaign, _notes = fit_campaign_to_rig(parse_campaign_text(CAMPAIGN, "unplanned"), rig)
    run_plan = plan(campaign, rig, 1)
    testbed = open_testbed(run_plan, rig, folder, firmware=firmware_folder)
    assert isinstance(testbed, SimTestbed)
    assert json.dumps(testbed.facts()), "a run's manifest can keep them"
    boards, slowdown = testbed.world.boards, campaign.duration_s / DURATION_S

    def power_off(*names: str) -> None:
        for name in names:
            boards[name].power_off()

    def power_on(*names: str) -> None:
        for name in names:
            boards[name].power_on()

    timed_actions = TimedActions(
        (UNPLUG_AT_S * slowdown, lambda: power_off("b3")),
        (REPLUG_AT_S * slowdown, lambda: power_on("b3")),
        (CUT_AT_S * slowdown, lambda: power_off("b1", "b3")),
        ((CUT_AT_S + 1) * slowdown, lambda: power_on("b1", "b3")),
    )
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, rig, record, testbed, timed_actions).run()
    return check_history(record.history())


def assert_crash_is_reported(verdict_json: dict[str, Any]) -> None:
    crashes_check = next(check for check in verdict_json["checks"] if check["name"] == "crashes")
    assert verdict_json["verdict"] == crashes_check["verdict"] == "invalid"
    assert crashes_check["detail"].startswith("the firmware of b1 ended with IndexError: planted (gossip."), (
        crashes_check
    )
    assert re.search(r'/gossip\.\w+", line \d+\nIndexError: planted$', crashes_check["evidence"][0]["trace"])


def assert_power_losses_are_reported(verdict_json: dict[str, Any], slowdown: float = 1.0, cut_count: int = 1) -> None:
    """cut_count: how many cuts of b2 took the power of the others too."""
    faults_check = next(check for check in verdict_json["checks"] if check["name"] == "faults")
    assert faults_check["verdict"] == "unknown", faults_check
    assert faults_check["detail"].startswith("fault f01 (cut) does not count as proven, since others lost power too: ")
    assert {"b1", "b3"} == set(re.findall(r"(b\d) lost power", faults_check["detail"]))
    power_losses = [
        anomaly for anomaly in verdict_json["metrics"]["anomalies"]["found"] if anomaly["kind"] == "loss of power"
    ]
    boards = sorted(anomaly["board"] for anomaly in power_losses)
    assert boards == sorted(["b3", *["b1", "b3"] * cut_count]), power_losses
    times_match = re.fullmatch(r"lost power, last heard at (.*) s, started again at (.*) s", power_losses[0]["detail"])
    assert times_match is not None, power_losses
    assert float(times_match[1]) > (UNPLUG_AT_S - 1) * slowdown, "boards tell of votes and rumours all the time"
    assert REPLUG_AT_S * slowdown <= float(times_match[2]) < (CUT_AT_S + 1) * slowdown
