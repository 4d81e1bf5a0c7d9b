"""What has power is what switches and boards say, however a tool ended and whatever a run noted."""

from __future__ import annotations

import json
import random
import re
import shlex
import signal
import time
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
from brownout.history.types import FaultRecord, FaultStage
from campaign_process import CampaignProcess, fault_records
from cli_runner import run_brownout
from virtual_lab_helpers import LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]
BOARDS = ("b1", "b2", "b3")
# `switch on|off|state OUTLET` obeys, unless a file says otherwise: deaf-on, deaf-off, or crash, after its work.
SWITCH_SCRIPT = """#!/bin/sh
mode=$(cat "$0.mode")
case $1 in
state) {labctl} power state b$2 | grep -q '"on": true' && echo on || echo off ;;
*) case $mode in *deaf-$1*) ;; *) {labctl} power $1 b$2 ;; esac
   case $mode in *crash*) kill -SEGV $$ ;; esac ;;
esac
"""
RIG_TEMPLATE = """
[rig]
name = "desk"
rung = "bench"
[power.own]
driver = "command"
device = "relays"
on = ["{switch}", "on", "{outlet}"]
off = ["{switch}", "off", "{outlet}"]
state = ["{switch}", "state", "{outlet}"]
"""
OVERLAPPING_FAULTS = """
campaign = { name = "overlapping", duration_s = 100, voters = 3 }
fault = [
    { kind = "cut", select = ["b1"], at_s = 0.2, for_s = 90 },
    { kind = "isolate", select = ["b2"], at_s = 0.6, for_s = 90 },
    { kind = "cut", select = ["b3"], at_s = 1.0, for_s = 90 },
]
"""
BOARD_TEMPLATE = '[[board]]\nname = "b{n}"\nmodel = "virtual"\nport = "{port}"\noutlet = "own/{n}"\n'


class FaultySwitchDesk:
    """Three boards at this machine, whose switch misbehaves as it is told."""

    def __init__(self, folder: Path, lab: LabUnderTest) -> None:
        self.folder = folder
        self.power = lab.open_switches().power
        switch = folder / "switch"
        switch.write_text(SWITCH_SCRIPT.replace("{labctl}", str(lab.directory / "bin" / "labctl")))
        switch.chmod(0o700)
        self.mode_file = folder / "switch.mode"
        rig_text = RIG_TEMPLATE.replace("{switch}", str(switch))
        for number, name in enumerate(BOARDS, 1):
            rig_text += BOARD_TEMPLATE.format(n=number, port=lab.serial_port(name))
        (folder / "rig.toml").write_text(rig_text)

    def run_brownout(self, *args: str, code: int = 0) -> str:
        rig_args = ("--rig", "rig.toml") if args[0] == "power" else ()
        result = run_brownout(*args, *rig_args, code=code, folder=self.folder)
        return " ".join((result.stdout + result.stderr).split())

    def powered_off_boards(self) -> list[str]:
        return [name for name, state in self.power.state(BOARDS).items() if not state.on]


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabUnderTest]:
    with start_lab(tmp_path_factory.mktemp("boards"), *BOARDS) as running_lab:
        yield running_lab


@pytest.fixture
def desk(lab: LabUnderTest, tmp_path: Path) -> FaultySwitchDesk:
    faulty_desk = FaultySwitchDesk(tmp_path, lab)
    faulty_desk.mode_file.write_text("")
    faulty_desk.power.on(list(BOARDS))
    return faulty_desk


def test_tool_crash_after_switching_counts_as_success(desk: FaultySwitchDesk) -> None:
    start_count = desk.power.state(["b3"])["b3"].evidence["starts"]
    desk.mode_file.write_text("crash")
    desk.run_brownout("power", "cycle", "b3")
    assert desk.power.state(["b3"])["b3"].evidence["starts"] == start_count + 1
    desk.run_brownout("power", "off", "b3")
    assert desk.powered_off_boards() == ["b3"]


def test_tool_success_without_switching_is_error(desk: FaultySwitchDesk) -> None:
    desk.mode_file.write_text("deaf-off")
    assert "the switch of b3 does not say off" in desk.run_brownout("power", "off", "b3", code=4)
    desk.mode_file.write_text("deaf-off crash")
    output = desk.run_brownout("power", "off", "b3", code=4)
    assert "the switch of b3 does not say off" in output and "Segmentation" in output


@pytest.mark.long
@pytest.mark.parametrize("action", ["off", "cycle"])
def test_board_that_stays_on_is_an_error(action: str, desk: FaultySwitchDesk) -> None:
    """The rig file has mixed up two outlets, so the switch obeys, and another board goes off."""
    rig_file = desk.folder / "rig.toml"
    rig_file.write_text(re.sub(r"own/([12])", lambda match: f"own/{3 - int(match[1])}", rig_file.read_text()))
    assert "b1 stayed on" in desk.run_brownout("power", action, "b1", code=4)
    assert desk.powered_off_boards() == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_ctrl_c_at_a_drawn_moment_of_the_faults_leaves_the_rig_healed(seed: int, desk: FaultySwitchDesk) -> None:
    rng = random.Random(seed)
    with CampaignProcess(desk.folder, OVERLAPPING_FAULTS, "--rig", "rig.toml", "--trust-switches") as campaign:
        fault_count = rng.randint(1, 3)
        while campaign.count_faults_at_stage("applied") < fault_count:
            assert campaign.process.poll() is None, campaign.process.communicate()
            time.sleep(0.01)
        time.sleep(rng.uniform(0, 0.5))
        campaign.process.send_signal(signal.SIGINT)
        assert campaign.wait_for_exit().returncode == 130
    assert desk.powered_off_boards() == []
    records = fault_records(campaign.runs_folder)
    applied, healed = ({one["id"] for one in records if one["stage"] == stage} for stage in ("applied", "healed"))
    assert applied <= healed
    assert "nothing to heal" in desk.run_brownout("heal")


@pytest.mark.long
def test_failed_cycle_restores_power_or_reports_boards(desk: FaultySwitchDesk) -> None:
    desk.mode_file.write_text("deaf-on")
    output = desk.run_brownout("power", "cycle", "b2", "b3", code=4)
    assert "b2, b3 may have stayed off: power on: the switch of b2, b3 does not say on" in output
    assert desk.powered_off_boards() == ["b2", "b3"]
    desk.mode_file.write_text("deaf-off")
    assert "b1 does not say off" in desk.run_brownout("power", "cycle", "b1", "b3", code=4)
    assert desk.powered_off_boards() == ["b2"], "b3 was off before, and was to be on in the end"


def write_killed_run(folder: Path, rig_file: Path) -> Path:
    """What is left of a run whose host was killed while it had cut the power of b2."""
    run_dir = folder / "runs" / "a run-1"
    run_dir.mkdir(parents=True)
    roster = [[number, name, 1] for number, name in enumerate(BOARDS, 1)]
    (run_dir / "manifest.json").write_text(json.dumps({"rig_file": str(rig_file), "roster": roster, "finished": False}))
    fault = FaultRecord("f01", "cut", FaultStage.PROVEN, 1, 1, ("b2",), "physical")
    (run_dir / "faults.jsonl").write_text(json.dumps(asdict(fault)) + "\n")
    return run_dir


def test_heal_requires_power_to_be_back(desk: FaultySwitchDesk) -> None:
    run_dir = write_killed_run(desk.folder, desk.folder / "rig.toml")
    desk.power.off(["b2"])
    desk.mode_file.write_text("deaf-on")
    output = desk.run_brownout("heal", code=4)
    assert "not healed: power of b2 (b2 has no power: its switch says off" in output
    assert not json.loads((run_dir / "manifest.json").read_text()).get("reason"), "it is still to be healed"
    (command,) = re.findall(r"Fix that, then run: brownout (.*?)(?:\s+To go on without b2.*)?$", output)
    desk.mode_file.write_text("")
    output = desk.run_brownout(*shlex.split(command))
    assert "power switched on: b2" in output and "now healed: f01" in output
    assert desk.powered_off_boards() == []
    assert "nothing to heal" in desk.run_brownout("heal")


def test_heal_switches_on_a_board_that_a_finished_run_has_lost(desk: FaultySwitchDesk) -> None:
    manifest_file = write_killed_run(desk.folder, desk.folder / "rig.toml") / "manifest.json"
    finished = json.loads(manifest_file.read_text()) | {"finished": True}
    manifest_file.write_text(json.dumps(finished | {"unhealed": "b2 did not come back, and may have no power"}))
    desk.power.off(["b2"])
    assert "power switched on: b2" in desk.run_brownout("heal")
    assert (desk.powered_off_boards(), json.loads(manifest_file.read_text())) == ([], finished)
    assert "nothing to heal" in desk.run_brownout("heal")
