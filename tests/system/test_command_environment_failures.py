"""Whole runs of a sound program while something around it fails: none of that is blamed on the program."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from brownout.config.campaign.file import read_campaign
from cli_runner import BROWNOUT_ARGV, run_brownout
from mqtt_helpers import wait_until
from processes import descendant_commands, wait_for_exit

pytestmark = [pytest.mark.rest, pytest.mark.system]

# It appends each count to a log in its flash, which it opens anew each time.
PROGRAM = """
import os, sys, time
path, *quirks = sys.argv[1:]
if "forks" in quirks and os.fork():
    os.wait()
count = open(path, "rb").read().count(0)
print("found count", count, flush=True)
while True:
    with open(path, "r+b", 0) as flash:
        os.pwrite(flash.fileno(), bytes(1), count)
    count += 1
    print("promised count", count, flush=True)
    print("state ok", flush=True)
    if count == 5 and "exits" in quirks:
        sys.exit(1)
    if count == 12 and "talks" in quirks:
        print("state waiting for the sensor to answer after a restart of the bus!", flush=True)
    until = time.monotonic() + 0.1
    while "floods" in quirks and time.monotonic() < until:
        os.write(1, b"debug: " + b"x" * 60)
        os.write(1, b" end\\n")
    time.sleep(max(0, until - time.monotonic()))
"""
COMMAND = f"{shlex.quote(sys.executable)} app.py {{flash}}"
CAMPAIGN = """
[campaign]
name = "cuts"
duration_s = {duration_s}
boards = 1
[under_test]
works = {{ line = '{works}' }}
every_s = 0.5
back_within_s = {back_within_s}
"""
CUT_FAULT = '[[fault]]\nkind = "cut"\nat_s = 0.5\nfor_s = 0.3\n'
RUN_ARGS = ("run", "cuts.toml", "--rig", "rig.toml", "--seed", "1", "--json")


def write_project_files(folder: Path, command: str = COMMAND, faults: str = CUT_FAULT, **settings: Any) -> None:
    (folder / "app.py").write_text(PROGRAM)
    (folder / "rig.toml").write_text(f'[virtual]\nflash = "8k"\nrun = {json.dumps(command)}\n')
    defaults = {"duration_s": 2, "works": "^state ok", "back_within_s": 10}
    (folder / "cuts.toml").write_text(CAMPAIGN.format(**defaults | settings) + faults)


def checks_by_name(output: str) -> dict[str, dict[str, Any]]:
    return {check["name"]: check for check in json.loads(output)["checks"]}


def console_lines(folder: Path) -> list[str]:
    return [
        line.partition(" ")[2] for log in folder.glob("runs/*/serial/b1.log") for line in log.read_text().splitlines()
    ]


def run_with_disturbance(folder: Path, disturb: Callable[[dict[int, str]], None]) -> str:
    """Calls disturb(the run's processes) in the board's second life. Returns the detail of the check `faults`."""
    with subprocess.Popen([*BROWNOUT_ARGV, *RUN_ARGS], cwd=folder, stdout=subprocess.PIPE, text=True) as run:
        wait_until(lambda: sum(line.startswith("found") for line in console_lines(folder)) == 2, "a second start", 60)
        line_count = len(console_lines(folder))
        wait_until(lambda: len(console_lines(folder)) > line_count + 20, "a second of work", 60)
        disturb(descendant_commands(run.pid))
        checks = checks_by_name(run.communicate(timeout=120)[0])
    assert run.returncode == 3, checks
    return str(checks["faults"]["detail"])


def command_pids(commands_by_pid: dict[int, str]) -> list[int]:
    return [pid for pid, argv in commands_by_pid.items() if "app.py" in argv and "brownout_virtual" not in argv]


@pytest.mark.long
def test_suspended_command_is_reported_as_stalled(tmp_path: Path) -> None:
    def suspend(commands_by_pid: dict[int, str]) -> None:
        for pid in command_pids(commands_by_pid):
            os.kill(pid, signal.SIGSTOP)

    write_project_files(tmp_path, duration_s=7, back_within_s=3)
    assert "b1 was at a standstill" in run_with_disturbance(tmp_path, suspend)


@pytest.mark.long
def test_killed_supervisor_is_reported_without_orphans(tmp_path: Path) -> None:
    def kill_supervisor(commands_by_pid: dict[int, str]) -> None:
        (supervisor_pid,) = (pid for pid, argv in commands_by_pid.items() if "command.supervisor" in argv)
        os.kill(supervisor_pid, signal.SIGKILL)
        assert len(command_pids(commands_by_pid)) == 2
        wait_for_exit(command_pids(commands_by_pid))

    write_project_files(tmp_path, f"{COMMAND} forks", duration_s=5)
    assert "Brownout's supervisor of b1 ended with signal 9" in run_with_disturbance(tmp_path, kill_supervisor)


@pytest.mark.long
def test_deleted_flash_file_is_reported(tmp_path: Path) -> None:
    write_project_files(tmp_path, duration_s=5)
    detail = run_with_disturbance(tmp_path, lambda _: next(tmp_path.glob("runs/*/lab/**/flash.bin")).unlink())
    assert "the flash file of b1 was deleted" in detail
    assert console_lines(tmp_path).count("found count 0") == 2


@pytest.mark.long
def test_flash_path_needs_no_quoting(tmp_path: Path) -> None:
    write_project_files(
        tmp_path, f"sh -c {shlex.quote(f'exec {COMMAND}')}", CUT_FAULT.replace('"cut"', '"cut_mid_write"')
    )
    run_brownout(*RUN_ARGS, "--out", "my runs, $HOME's", folder=tmp_path, code=0)
    (manifest,) = tmp_path.glob("my runs*/*/manifest.json")
    assert json.loads(manifest.read_text())["flash_changes"] == {"b1": {"seen": 1, "cut": 1}}


@pytest.mark.long
def test_early_exit_after_work_is_a_crash(tmp_path: Path) -> None:
    write_project_files(tmp_path, f"{COMMAND} exits", CUT_FAULT.replace("0.5", "2"), duration_s=3)
    assert "exit 1" in checks_by_name(run_brownout(*RUN_ARGS, folder=tmp_path, code=1).stdout)["crashes"]["detail"]


@pytest.mark.long
def test_wrong_command_line_is_rig_failure(tmp_path: Path) -> None:
    write_project_files(tmp_path, "sh -c 'echo no such machine >&2; exit 3' {flash}", back_within_s=5)
    result = run_brownout(*RUN_ARGS, folder=tmp_path, code=4)
    assert "the command ended with exit 3; b1 last printed 'no such machine'" in " ".join(result.stderr.split())


@pytest.mark.long
def test_output_flood_keeps_promises_and_boot_boundaries(tmp_path: Path) -> None:
    kinds = ('"cut"\nfor_s = 0.01', '"reset"', '"power_flap"', '"cut_mid_write"')
    faults = "".join(f"[[fault]]\nkind = {kind}\nat_s = {at_s}\n" for at_s, kind in enumerate(kinds, 1))
    write_project_files(tmp_path, f"{COMMAND} floods", faults, duration_s=5)
    result = run_brownout(*RUN_ARGS, folder=tmp_path)
    checks, lines = checks_by_name(result.stdout), console_lines(tmp_path)
    assert result.returncode in (0, 3), checks
    assert "no gaps" not in checks["telemetry"]["detail"]
    assert not [line for line in lines if "found" in line[1:] or "console lost" in line]
    count_lines = [line.split() for line in lines if line.startswith(("found", "promised")) and line[-1].isdigit()]
    assert all(
        int(after[2]) - int(before[2]) in (0, 1) for before, after in zip(count_lines, count_lines[1:], strict=False)
    )


@pytest.mark.long
def test_slow_pattern_exits_with_2(tmp_path: Path) -> None:
    write_project_files(tmp_path, f"{COMMAND} talks", works=r"^state (\w+ ?)+$", duration_s=600)
    assert r"'^state (\w+ ?)+$' takes more than" in " ".join(
        run_brownout(*RUN_ARGS, folder=tmp_path, code=2).stderr.split()
    )


@pytest.mark.long
def test_night_option_reuses_generated_rig_file(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(PROGRAM)
    new_outage_args = ("new", "outage", "--listen", "4")
    run_brownout(*new_outage_args, "--run", COMMAND, "--flash", "8k", folder=tmp_path, stdin_text="", code=0)
    run_brownout(*new_outage_args, "--night", "--out", "night.toml", folder=tmp_path, stdin_text="", code=0)
    assert read_campaign(tmp_path / "night.toml").duration_s == 8 * 3600
