"""A Raspberry Pi as a board: a namespace with a real sshd, and what the host makes of it by SSH alone."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.errors import RigError
from brownout.hardware.flashing.prompt import BoardPrompt
from brownout.hardware.gateway.computers import require_lasting_files, setup_computer
from brownout.hardware.gateway.setup import ON_GATEWAY_FOLDER
from brownout.labs import doctor
from brownout.labs.bench.lab import BenchLab
from brownout.labs.desk import discover
from brownout.labs.manual_flash import ManualFlash
from brownout.labs.open_rig import OpenRig
from brownout.util.interpreter import require_interpreter
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench, bench_fixture
from processes import child_pids, wait_for_exit

pytestmark = [pytest.mark.rest, pytest.mark.system]
PI_BOARD = "b3"

bench = bench_fixture({"east": ["b1", PI_BOARD], "west": ["b4"]}, computers=[PI_BOARD])


@pytest.fixture
def rig_file(bench: NamespaceBench) -> str:
    return str(bench.folder / "rig.toml")


@pytest.fixture
def lab(bench: NamespaceBench) -> Iterator[BenchLab]:
    bench_lab = bench.open_lab()
    yield bench_lab
    bench_lab.close()


BLACKOUT_CAMPAIGN = """
[campaign]
name = "dark"
duration_s = 4.0
voters = 3

[workload]
clients = 1
operations_per_s = 10.0

[[fault]]
kind = "blackout"
at_s = 1.5
for_s = 1.0
jitter_s = 0.3
"""


@pytest.mark.long
def test_blackout_with_pi_is_valid(rig_file: str, tmp_path: Path) -> None:
    """From a bare computer: the campaign lays down what it needs, and what its journal promised survives the power."""
    campaign_file = tmp_path / "dark.toml"
    campaign_file.write_text(BLACKOUT_CAMPAIGN, encoding="utf-8")
    result = run_brownout(
        "run", str(campaign_file), "--rig", rig_file, "--seed", "1", "--plain", "--out", str(tmp_path)
    )
    assert result.returncode == 0, (result.stdout, result.stderr)
    assert "VALID (campaign dark, seed 1)" in result.stdout


def test_pi_is_flashed_once_and_reports_version(bench: NamespaceBench) -> None:
    files_dir = bench.folder / "gateways" / PI_BOARD / "bin" / "board" / "files"
    with OpenRig(bench.rig) as open_rig:
        (first_flash,) = ManualFlash(open_rig, [PI_BOARD]).write_boards()
        assert first_flash.version.startswith("MicroPython ")
        assert (files_dir / "config.json").exists()
        assert (files_dir / "journal.bin").stat().st_size == 32 * 4096
        (second_flash,) = ManualFlash(open_rig, [PI_BOARD]).write_boards()
        assert (second_flash.written, second_flash.genesis) == ([], False)
        gateway = open_rig.gateway.by_name[PI_BOARD]
        assert setup_computer(gateway, bench.rig.gateways[PI_BOARD].tools) == []


@pytest.mark.parametrize("upper_layer", ["mount -t tmpfs memory upper", "true"], ids=["in memory", "on a disk"])
def test_pi_whose_overlay_is_in_memory_is_refused(upper_layer: str, tmp_path: Path) -> None:
    mount = (
        f"cd {tmp_path} && mkdir -p lower upper merged && {upper_layer} && mkdir -p upper/data upper/work && "
        'mount -t overlay overlay -o "lowerdir=lower,upperdir=$PWD/upper/data,workdir=upper/work" merged && exec "$@"'
    )

    class OverlaidComputer:
        name = PI_BOARD

        def run(self, argv, check):
            command = ["unshare", "--mount", "sh", "-c", mount, "sh", *argv]
            return subprocess.run(command, capture_output=True, text=True, check=True)

    folder_type = subprocess.check_output(["stat", "-f", "-c", "%T", tmp_path], text=True).strip()
    is_in_memory = "tmpfs" in (folder_type, *upper_layer.split())
    with pytest.raises(RigError, match="overlay in memory") if is_in_memory else contextlib.nullcontext():
        require_lasting_files(OverlaidComputer(), f"{tmp_path}/merged/pi/.brownout/bin")


def test_pi_is_discovered_by_mac_address(lab: BenchLab, bench: NamespaceBench) -> None:
    lab.gateways[PI_BOARD].run(["true"])  # by way of its gateway, which knows its card since
    address = bench.description["boards"][PI_BOARD]["address"]
    discovered = discover.discover_boards({"east": lab.gateways["east"]})
    assert [(board.port, board.model) for board in discovered] == [(address, "raspberry-pi")]
    assert f'[board.ssh]\nhost = "{address}"' in discover.format_board_tables(discovered)
    assert discover.discover_boards({"east": lab.gateways["east"]}, known_addresses=[address]) == []


def board_service_pid(lab: BenchLab) -> str:
    """The process that the unit runs now."""
    result = lab.gateways[PI_BOARD].run(["systemctl", "--user", "show", "-p", "MainPID", "brownout-board.service"])
    return result.stdout.strip()


def test_pi_supports_power_switching_and_reset(lab: BenchLab) -> None:
    power = lab.open_switches().power
    assert lab.wait_for_ports([PI_BOARD]) == []
    first_pid = board_service_pid(lab)
    power.reset([PI_BOARD])
    wait_until(lambda: board_service_pid(lab) not in (first_pid, "MainPID=0"), "its unit runs again", 10.0)
    assert lab.wait_for_ports([PI_BOARD]) == []
    power.off([PI_BOARD])
    assert not power.state([PI_BOARD])[PI_BOARD].on, "nobody hears from it, and nobody said goodbye"
    power.on([PI_BOARD])
    assert lab.wait_for_ports([PI_BOARD]) == []
    assert power.state([PI_BOARD])[PI_BOARD].on


def test_unplugged_pi_keeps_running(lab: BenchLab) -> None:
    """What the host carries of its port; the Pi itself goes on."""
    cable = lab.open_switches().cable
    assert lab.wait_for_ports([PI_BOARD]) == []
    first_pid = board_service_pid(lab)
    cable.unplug([PI_BOARD])
    assert (lab.is_enumerated(PI_BOARD), cable.state([PI_BOARD])) == (False, {PI_BOARD: False})
    cable.plug([PI_BOARD])
    assert (lab.is_enumerated(PI_BOARD), cable.state([PI_BOARD])) == (True, {PI_BOARD: True})
    assert board_service_pid(lab) == first_pid


def test_outdated_micropython_on_pi_is_reported(bench: NamespaceBench, lab: BenchLab) -> None:
    program = bench.folder / "gateways" / PI_BOARD / "bin" / "micropython"
    original_target = program.readlink()
    program.unlink()
    program.write_text("#!/bin/sh\necho 1 19 MicroPython v1.19.1\n")
    program.chmod(0o700)
    try:
        with pytest.raises(RigError, match=f"board {PI_BOARD}: .*v1.19.1; 1.24 or later is needed: `brownout"):
            lab.wait_for_ports([PI_BOARD])
    finally:
        program.unlink()
        program.symlink_to(original_target)
    assert "MicroPython" in doctor.check_computer(bench.rig, bench.rig.board(PI_BOARD))


def test_unreachable_pi_exits_with_4(bench: NamespaceBench) -> None:
    host = bench.description["boards"][PI_BOARD]["address"]
    wrong_port_rig = bench.write_modified_rig("moved", f'host = "{host}"\nport = 22', f'host = "{host}"\nport = 23')
    result = run_brownout("rig", "doctor", "--rig", str(wrong_port_rig))
    assert result.returncode == 4
    assert f"root@{host}:23: no connection" in " ".join(result.stdout.split())


# What runs on it, by itself.


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    micropython = Path(require_interpreter().path)
    command = [
        sys.executable,
        "-IS",
        str(ON_GATEWAY_FOLDER / "board_agent.py"),
        str(tmp_path / "board"),
        str(micropython),
    ]
    (tmp_path / "runtime").mkdir()
    process = subprocess.Popen(command, env={"XDG_RUNTIME_DIR": str(tmp_path / "runtime"), "PATH": os.defpath})
    try:
        wait_until((tmp_path / "board" / "run" / "console").exists, "it has a port", 10.0)
        yield process
    finally:
        process.kill()
        process.wait()


def read_reset_cause(console: Path) -> str:
    with BoardPrompt("b1", str(console)) as prompt:
        prompt.start_program("import brownout_rom; print(brownout_rom.reset_cause)")
        return prompt.read_line()


def test_agent_port_behaves_like_board_port(agent: subprocess.Popen[bytes], tmp_path: Path) -> None:
    """A prompt, whoever has asked before; a new start with its cause; no port where the board let go of its power."""
    console = tmp_path / "board" / "run" / "console"
    assert read_reset_cause(console) == "power on"
    (tmp_path / "board" / "files" / "main.py").write_text("print('begun')\nwhile True: pass\n")
    with BoardPrompt("b1", str(console)) as prompt:
        prompt.start_program("import brownout_rom; brownout_rom.reset('flashed')")
        prompt.read_until(1, b"begun")
    assert read_reset_cause(console) == "flashed"
    with BoardPrompt("b1", str(console)) as prompt:
        prompt.start_program("import brownout_rom; brownout_rom.power_off()")
        wait_until(lambda: not console.exists(), "its port is gone", 10.0)
    wait_until(lambda: not child_pids(agent.pid), "nothing runs", 10.0)
    assert agent.poll() is None


def test_killed_agent_stops_board_and_removes_port(agent: subprocess.Popen[bytes], tmp_path: Path) -> None:
    """Two interpreters with one journal would break its promises, and a stale port may be somebody else's terminal."""
    console = tmp_path / "board" / "run" / "console"
    (board_pid,) = wait_until(lambda: child_pids(agent.pid), "the board runs", 10.0)
    agent.send_signal(signal.SIGKILL)
    agent.wait()
    assert not console.exists()
    wait_for_exit([board_pid])
