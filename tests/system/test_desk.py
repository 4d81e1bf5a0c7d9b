"""Boards at this machine's ports: from nothing to a verdict by three commands, without root, SSH or a file to edit."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import cli_runner
import pytest
from brownout.hardware.flashing.prompt import PROMPT_TIMEOUT_S, BoardPrompt
from campaign_process import fault_records
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]


@pytest.fixture(scope="module")
def ports_dir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A folder with the serial ports of three boards that stand by themselves."""
    with start_lab(tmp_path_factory.mktemp("boards"), "b1", "b2", "b3") as lab:
        yield Path(lab.serial_port("b1")).parent


def run_brownout(folder: Path, *args: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    """The command line in that folder; its stderr without the line ends that depend on the terminal."""
    result = cli_runner.run_brownout(*args, code=code, folder=folder)
    result.stderr = " ".join(result.stderr.split())
    return result


# The split comes first: it is proven between all boards, and on a busy machine one that was cut takes seconds.
SHORT_CAMPAIGN = """
[campaign]
name = "short"
description = "what the demo does, in a fifth of its time"
duration_s = 3.0
voters = 3
[workload]
clients = 1
operations_per_s = 10.0
[[fault]]
kind = "split"
shape = "majority-minority"
at_s = 0.2
for_s = 0.8
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 1.3
for_s = 0.5
instead = "reset"
[[fault]]
kind = "cut_mid_write"
select = ["b2"]
at_s = 2.2
for_s = 0.3
instead = "nothing"
"""


def run_and_collect_proven_kinds(
    folder: Path, seed: int, campaign_text: str = SHORT_CAMPAIGN, *options: str
) -> set[str]:
    """The kinds of faults that a short run on that folder's boards has proven."""
    (folder / "short.toml").write_text(campaign_text)
    result = run_brownout(folder, "run", "short.toml", "--rig", "rig.toml", "--seed", str(seed), "--json", *options)
    assert json.loads(result.stdout)["verdict"] == "valid"
    faults = fault_records(folder / "runs")
    assert not [fault for fault in faults if fault["stage"] == "unproven"], result.stdout
    return {fault["kind"] for fault in faults if fault["stage"] == "proven"}


def test_rig_new_flash_and_run_give_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where nobody switches power, a fault that takes it has its stand-in. With the memory of an ESP32, too, and with
    Wi-Fi: a run's folder keeps the network without the password, and everything that reads a run can do without.
    """
    with start_lab(tmp_path / "boards", "b1", "b2", "b3", heap="esp32") as lab:
        (tmp_path / "here").symlink_to(Path(lab.serial_port("b1")).parent)
        monkeypatch.setenv("BROWNOUT_WIFI_PASSWORD", "never to be kept")
        assert "3 boards" in run_brownout(tmp_path, "rig", "new", "--port", "here", "--wifi", "attic").stdout
        rig_text = (tmp_path / "rig.toml").read_text()
        assert f'port = "{tmp_path}/here/b1"' in rig_text and 'password = "never to be kept"' in rig_text
        assert (tmp_path / "rig.toml").stat().st_mode & 0o777 == 0o600
        flash_result = run_brownout(tmp_path, "flash", "--rig", "rig.toml", "--json")
        assert [bool(board["written"]) for board in json.loads(flash_result.stdout)] == [True] * 3
        assert all(board["spare_bytes"] >= 4096 for board in json.loads(flash_result.stdout))
        campaign_text = SHORT_CAMPAIGN.replace("voters = 3", "voters = 5")
        assert run_and_collect_proven_kinds(tmp_path, 2, campaign_text) == {"reset", "split"}
    (folder,) = (tmp_path / "runs").iterdir()
    manifest_and_plan_text = (folder / "manifest.json").read_text() + (folder / "plan.json").read_text()
    assert '"password"' not in manifest_and_plan_text
    assert len(json.loads((folder / "manifest.json").read_text())["boards"]) == 3, "as many as there are"
    boards = json.loads((folder / "flight" / "boards.json").read_text())["boards"]
    assert [board["wifi"] for board in boards.values()] == [{"ssid": "attic"}] * 3
    assert "never to be kept" not in "".join(path.read_text("latin-1") for path in folder.rglob("*.*"))
    assert (folder / "report.html").exists()
    assert "faithful: " in run_brownout(tmp_path, "replay", str(folder)).stdout
    for command in ("check", "report", "bundle"):
        run_brownout(tmp_path, command, str(folder))
    stderr = run_brownout(tmp_path, "run", "blackout", "--rig", "rig.toml", code=2).stderr
    assert "the boards need a power switch" in stderr
    assert "split-brain" in stderr.partition("campaigns that it can run: ")[2]


@pytest.mark.needs("sshd")
@pytest.mark.long
def test_slow_remote_boards_get_scaled_timing(tmp_path: Path) -> None:
    """By their cables alone. They wait in each len(), which the plan, the record and the report say."""
    boards = ("b1", "b2", "b3")
    with start_lab(tmp_path / "there", *boards, serial_only=boards, slow_us=150, local_gateway=False) as lab:
        gateway = lab.description["gateway"]
        address = f"{gateway['user']}@{gateway['host']}:{gateway['port']}"
        gateway_args = ("--gateway", address, "--key", gateway["key"], "--known-hosts", gateway["known_hosts"])
        run_brownout(tmp_path, "rig", "new", "--port", str(Path(lab.serial_port("b1")).parent), *gateway_args)
        rig = tmp_path / "rig.toml"
        rig.write_text(rig.read_text().replace('model = "virtual"', 'model = "virtual"\nmesh = "serial"'))
        assert run_and_collect_proven_kinds(tmp_path, 1, "[[fault]]".join(SHORT_CAMPAIGN.split("[[fault]]")[:3])) == {
            "reset",
            "split",
        }
    (folder,) = (tmp_path / "runs").iterdir()
    pace = json.loads((folder / "manifest.json").read_text())["pace"]
    slowdown = float(pace.partition(" times as slow: ")[0])
    assert slowdown >= 1.5 and re.search(r"b\d takes \d+ ms for what a Pico does in 19$", pace)
    plan = json.loads((folder / "plan.json").read_text())
    assert plan["duration_s"] == 3 * slowdown and plan["timing"]["propose_timeout_ms"] == 400 * slowdown
    assert pace in (folder / "report.html").read_text()
    assert "faithful: " in run_brownout(tmp_path, "replay", str(folder)).stdout


def test_desk_commands_explain_missing_prerequisites(ports_dir: Path, tmp_path: Path) -> None:
    assert "create one with `brownout rig new`" in run_brownout(tmp_path, "rig", "who", code=2).stderr
    empty_dir = tmp_path / "ports"
    empty_dir.mkdir()
    assert "no USB serial port found" in run_brownout(tmp_path, "rig", "new", "--port", str(empty_dir), code=4).stderr
    assert "port /nowhere does not exist" in run_brownout(tmp_path, "rig", "new", "--port", "/nowhere", code=4).stderr
    assert "in an existing folder" in run_brownout(tmp_path, "rig", "new", "--out", "no/rig.toml", code=2).stderr
    single_board_output = run_brownout(tmp_path, "rig", "new", "--port", str(ports_dir / "b1")).stdout
    assert (
        "need 3 boards: connect more" in single_board_output
        and "brownout new outage" in single_board_output
        and "demo" not in single_board_output
    )
    assert "already exists" in run_brownout(tmp_path, "rig", "new", "--port", str(ports_dir / "b1"), code=2).stderr
    assert "nobody" in run_brownout(tmp_path, "rig", "who").stdout
    assert "each run starts its own broker and links" in run_brownout(tmp_path, "rig", "setup", code=2).stderr
    assert "there is nothing to install" in run_brownout(tmp_path, "rig", "setup-gateway", code=2).stderr
    assert "`brownout rig new` looks at the ports" in run_brownout(tmp_path, "rig", "discover", code=2).stderr
    for args in (("rig", "qualify"), ("power", "off", "b1", "--rig", "rig.toml")):
        assert "the boards have no power switch" in run_brownout(tmp_path, *args, code=2).stderr
    assert "quarantined" in run_brownout(tmp_path, "rig", "set-aside", "b1", "--why", "loose").stdout
    assert run_brownout(tmp_path, "power", "state", "all", "--rig", "rig.toml").stdout == ""
    assert "back in use" in run_brownout(tmp_path, "rig", "take-back", "b1").stdout
    (tmp_path / "second.toml").write_text((tmp_path / "rig.toml").read_text())
    assert "rig.toml, second.toml" in run_brownout(tmp_path, "rig", "who", code=2).stderr


def test_give_back_restores_owner_files(ports_dir: Path, tmp_path: Path) -> None:
    run_brownout(tmp_path, "rig", "new", "--port", str(ports_dir / "b1"))
    with BoardPrompt("b1", str(ports_dir / "b1")) as prompt:
        prompt.exec("with open('main.py', 'w') as file: file.write('print(21.5)')")
    flash_result = run_brownout(tmp_path, "flash", "--rig", "rig.toml")
    assert "b1: its own main.py is kept there as main.py.before" in flash_result.stderr
    assert "b1  main.py restored" in run_brownout(tmp_path, "flash", "--rig", "rig.toml", "--give-back").stdout
    with BoardPrompt("b1", str(ports_dir / "b1")) as prompt:
        assert prompt.exec("import os; print(os.listdir(), open('main.py').read())") == b"['main.py'] print(21.5)\n"
        prompt.exec("os.remove('main.py')")


def test_interrupt_does_not_wait_for_silent_port(tmp_path: Path, terminal: tuple[int, str]) -> None:
    board_fd, port = terminal
    argv = [*cli_runner.BROWNOUT_ARGV, "rig", "new", "--port", port]
    with subprocess.Popen(argv, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as process:
        assert b"\x03" in os.read(board_fd, 16), "it asks"
        process.send_signal(signal.SIGINT)
        assert "interrupted" in process.communicate(timeout=PROMPT_TIMEOUT_S)[1]
    assert process.returncode == 130


SWITCH_SCRIPT = """#!/bin/sh
# switch on|off|state OUTLET
case $1 in
state) {labctl} power state b$2 | grep -q '"on": true' && echo on || echo off ;;
*) {labctl} power $1 b$2 ;;
esac
"""
POWER_CONFIG = """
[power.own]
driver = "command"
device = "relays"
on = ["{switch}", "on", "{outlet}"]
off = ["{switch}", "off", "{outlet}"]
state = ["{switch}", "state", "{outlet}"]
[jig]
arm = ["{labctl}", "power", "cut-mid-write", "{board}", "{operation}", "{byte}"]
"""


@pytest.mark.long  # test_measured_power.py cuts power at a desk, test_outage.py inside a write
def test_power_switch_enables_all_fault_kinds(ports_dir: Path, tmp_path: Path) -> None:
    labctl = str(ports_dir.parent / "bin" / "labctl")
    switch = tmp_path / "switch"
    switch.write_text(SWITCH_SCRIPT.replace("{labctl}", labctl))
    switch.chmod(0o700)
    run_brownout(tmp_path, "rig", "new", "--port", str(ports_dir))
    rig = tmp_path / "rig.toml"
    rig_text = rig.read_text() + POWER_CONFIG.replace("{switch}", str(switch)).replace("{labctl}", labctl)
    for number in (1, 2, 3):
        rig_text = rig_text.replace(f'name = "b{number}"', f'name = "b{number}"\noutlet = "own/{number}"')
    rig.write_text(rig_text)
    run_brownout(tmp_path, "power", "off", "b1", "--rig", "rig.toml")
    assert run_and_collect_proven_kinds(tmp_path, 3) == {"cut", "split", "cut_mid_write"}
    results = json.loads(run_brownout(tmp_path, "rig", "qualify", "--json").stdout)
    assert [(board["board"], board["verdict"]) for board in results] == [
        (f"b{number}", "proven") for number in (1, 2, 3)
    ]


@pytest.mark.long
@pytest.mark.parametrize("b1_outlet", ["", 'outlet = "own/1"'], ids=["no outlet", "one outlet"])
def test_jig_resets_boards_without_outlets_in_a_run(tmp_path: Path, b1_outlet: str) -> None:
    with start_lab(tmp_path / "boards", "b1", "b2", "b3") as lab:
        labctl = lab.description["labctl"]
        text = f'jig.reset = ["sh", "-c", "echo $0 >> {tmp_path}/resets; {labctl} reset $0", "{{board}}"]\n'
        text += '[power.own]\ndriver = "command"\ndevice = "b1"\n'
        text += "".join(f'{verb} = ["{labctl}", "power", "{verb}", "b1"]\n' for verb in ("on", "off"))
        for name, outlet in (("b1", b1_outlet), ("b2", ""), ("b3", "")):
            text += f'[[board]]\nname = "{name}"\nmodel = "virtual"\nmesh = "serial"\n'
            text += f'port = "{lab.serial_port(name)}"\n{outlet}\n'
        (tmp_path / "rig.toml").write_text(text)
        (tmp_path / "c.toml").write_text(
            '[campaign]\nname = "c"\nvoters = 3\nduration_s = 3\n[[fault]]\nkind = "reset"\nselect = ["b2"]\nat_s = 1\n'
        )
        cli_runner.run_brownout("run", "c.toml", "--rig", "rig.toml", code=0, folder=tmp_path)
    at_start, in_faults = [*([] if b1_outlet else ["b1"]), "b2", "b3"], ["b2", "b2"]  # the second in the further round
    assert (tmp_path / "resets").read_text().split() == at_start + in_faults


@pytest.mark.long
def test_bound_for_which_the_boards_have_no_room_needs_force(tmp_path: Path) -> None:
    (tmp_path / "c.toml").write_text('[campaign]\nname = "c"\nduration_s = 1\nvoters = 3\n[bounds]\npool = 64\n')
    with start_lab(tmp_path / "boards", "b1", "b2", "b3", heap="esp32-1.29") as lab:
        run_brownout(tmp_path, "rig", "new", "--port", str(Path(lab.serial_port("b1")).parent))
        stderr = run_brownout(tmp_path, "run", "c.toml", "--rig", "rig.toml", code=4).stderr
        assert "it sets `pool` to 64" in stderr and "--force" in stderr
        forced = cli_runner.run_brownout("run", "c.toml", "--rig", "rig.toml", "--force", code=None, folder=tmp_path)
    assert forced.returncode in (0, 3) and "too little memory" in forced.stdout
