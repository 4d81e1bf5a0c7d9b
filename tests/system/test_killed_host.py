"""The host dies in mid-run, by SIGKILL or Ctrl-C: nothing outlives it, the folder still reads, and healing heals."""

from __future__ import annotations

import json
import os
import resource
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from brownout.history.folder import load_history
from brownout.history.types import FaultStage
from campaign_process import CampaignProcess, count_faults
from cli_runner import BROWNOUT_ARGV, run_brownout, run_in_process
from mqtt_helpers import wait_until
from processes import descendant_commands, wait_for_exit

pytestmark = [pytest.mark.rest, pytest.mark.system]

FAULT_CAMPAIGN = """
[campaign]
name = "struck"
duration_s = 10.0
voters = 3
[workload]
operations_per_s = 10
[[fault]]
kind = "cut"
select = ["b1"]
at_s = 0.3
for_s = 9.0
[[fault]]
kind = "isolate"
select = ["b2"]
at_s = 0.3
for_s = 9.0
"""
SHORT_CAMPAIGN = """
[campaign]
name = "short"
duration_s = 1.0
voters = 3
[workload]
clients = 1
keys = 1
operation_timeout_s = 1.0
[checks]
progress_within_s = 2.0
converge_within_s = 2.0
"""


@pytest.mark.parametrize(("phase", "max_lines"), [pytest.param("flashing", 2, marks=pytest.mark.long), ("campaign", 3)])
def test_killed_host_leaves_no_orphans_and_heals(tmp_path: Path, phase: str, max_lines: int) -> None:
    with CampaignProcess(tmp_path, FAULT_CAMPAIGN, "--rig", "virtual") as run:
        run.wait_for_phase(phase, Random(phase).randrange(max_lines))
        child_processes = descendant_commands(run.process.pid)
        assert len(child_processes) >= 5, "a lab with three boards runs below it"
        run.process.kill()
        wait_for_exit(child_processes)
    folder, runs_dir = run.run_folder, str(run.runs_folder)

    reason = "the run never began" if phase == "flashing" else "interrupted before its end"
    assert reason in run_brownout("check", str(folder), code=3).stdout  # readable as it was left
    assert folder.name in run_brownout("heal", runs_dir, code=0).stdout
    assert f"there was nothing to heal in {runs_dir}" in run_brownout("heal", runs_dir, code=0).stdout
    assert not (folder / "lab").exists()
    verdict = json.loads(run_brownout("check", str(folder), "--json", code=3).stdout)
    assert verdict["verdict"] == "unknown"
    telemetry_check = next(check for check in verdict["checks"] if check["name"] == "telemetry")
    assert "the host ended in mid-run; healed afterwards" in telemetry_check["detail"]
    assert run_brownout("report", str(folder), code=0).stdout.strip() == str(folder / "report.html")


@pytest.mark.long
def test_interrupted_run_heals_and_ends_unknown(tmp_path: Path) -> None:
    """Here by a terminal that is closed, which Python tells as it does Ctrl-C. So it is when the connection to the host
    of a bench breaks, and what is written to the terminal then is an error.
    """
    master_fd, slave_fd = os.openpty()
    campaign_file = tmp_path.with_suffix(".toml")
    campaign_file.write_text(FAULT_CAMPAIGN, encoding="utf-8")
    args = ["run", str(campaign_file), "--rig", "virtual", "--seed", "1", "--plain", "--out", str(tmp_path)]
    default_sighup_prefix = ["env", "--default-signal=HUP"]  # these tests may run under nohup
    process = subprocess.Popen([*default_sighup_prefix, *BROWNOUT_ARGV, *args], stdout=slave_fd, stderr=slave_fd)
    os.close(slave_fd)
    wait_until(lambda: count_faults(tmp_path, "applied"), "a fault", 60.0)
    child_processes = descendant_commands(process.pid)
    os.close(master_fd)
    process.send_signal(signal.SIGHUP)
    assert process.wait(60) == 130
    wait_for_exit(child_processes)
    (folder,) = tmp_path.iterdir()
    assert json.loads((folder / "manifest.json").read_text())["reason"] == "interrupted"
    assert json.loads((folder / "verdict.json").read_text())["verdict"] == "unknown"
    assert (folder / "report.html").exists()
    faults = load_history(folder).faults
    applied_ids = {fault.id for fault in faults if fault.stage is FaultStage.APPLIED}
    assert applied_ids and applied_ids <= {fault.id for fault in faults if fault.stage is FaultStage.HEALED}
    assert f"there was nothing to heal in {tmp_path}" in run_brownout("heal", str(tmp_path), code=0).stdout


def test_background_run_outlives_its_terminal(tmp_path: Path) -> None:
    """As after `disown`: nobody tells it that the terminal has gone, and whatever it says is an error."""
    master_fd, slave_fd = os.openpty()
    os.close(master_fd)
    campaign_file = tmp_path.with_suffix(".toml")
    campaign_file.write_text(SHORT_CAMPAIGN, encoding="utf-8")
    args = ["run", str(campaign_file), "--rig", "sim", "--seed", "1", "--out", str(tmp_path)]
    process = subprocess.Popen([*BROWNOUT_ARGV, *args], stdout=slave_fd, stderr=slave_fd)
    os.close(slave_fd)
    assert process.wait(60) == 0
    (folder,) = tmp_path.iterdir()
    assert json.loads((folder / "verdict.json").read_text())["verdict"] == "valid"


def test_full_disk_ends_run_with_clear_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What boards tell then is lost, so there is no verdict. A limit stands for the disk."""
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")  # Python would keep half a module, for other tests to read
    with CampaignProcess(
        tmp_path, FAULT_CAMPAIGN.replace("duration_s = 10.0", "duration_s = 60.0"), "--rig", "sim"
    ) as run:
        run.wait_for_phase("campaign")
        resource.prlimit(run.process.pid, resource.RLIMIT_FSIZE, (10_000, 10_000))
        result = run.wait_for_exit()
    folder, stderr = run.run_folder, result.stderr
    assert result.returncode == 4, stderr
    assert f"the run cannot be saved: {folder}" in stderr and "free some space there" in stderr
    assert not (folder / "verdict.json").exists()


@pytest.mark.long
def test_lab_shutdown_mid_run_is_not_violation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing that clients ask for after that can be sent: the boards are not to blame."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    run_brownout("lab", "up", "--boards", "2", code=0)
    with CampaignProcess(tmp_path, SHORT_CAMPAIGN.replace("voters = 3", "voters = 2"), "--rig", "lab") as run:
        try:
            run.wait_for_phase("waiting for progress")
            run.process.send_signal(signal.SIGSTOP)  # it might be done before the lab is down
        finally:
            run_brownout("lab", "down", "--force", code=0)
            run.process.send_signal(signal.SIGCONT)
        result = run.wait_for_exit()
    assert result.returncode == 4, result.stderr
    assert "ended in mid-run; is the rig still up?" in result.stderr
    assert not list(tmp_path.glob("runs/*/verdict.json"))


@pytest.mark.long
def test_check_works_on_full_disk(tmp_path: Path, run_folder: Callable[[str, Path], Path]) -> None:
    folder = run_folder("roaming", tmp_path)
    check_command = ["prlimit", "--fsize=0", *BROWNOUT_ARGV, "check", str(folder)]
    result = subprocess.run(check_command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    assert "VALID" in result.stdout
    assert "its verdict.json was not updated" in result.stderr
    export_command = [
        "prlimit",
        "--fsize=0",
        *BROWNOUT_ARGV,
        "export",
        str(folder),
        "--format",
        "csv",
        "--out",
        str(tmp_path / "run.csv"),
    ]
    result = subprocess.run(export_command, capture_output=True, text=True, timeout=60, check=False)
    assert (result.returncode, "File too large; free some space there" in result.stderr) == (2, True), result.stderr
    assert "Traceback" not in result.stderr


def test_heal_rejects_empty_run_folder(tmp_path: Path) -> None:
    (tmp_path / "20260101T000000Z-demo-1").mkdir()
    result = run_in_process("heal", str(tmp_path))
    assert result.returncode == 2
    assert "no run to heal" in result.stderr
