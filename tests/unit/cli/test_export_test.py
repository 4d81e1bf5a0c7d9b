"""From a recorded run with a bug to a test file: it fails with the bug and passes without it."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import tickets
from brownout.cli import main
from cli_runner import BROWNOUT_ARGV
from patched_firmware import copy_and_patch_firmware
from small_campaign import write_small_campaign

pytestmark = pytest.mark.rest

CORRECT_QUORUM = "return 2 * weight > self.total_weight"
BUGGY_QUORUM = "return 2 * weight >= self.node.config.total_weight - 1"


def run_with_firmware(firmware: Path | None, *argv: str) -> subprocess.CompletedProcess[str]:
    """Another Python, with that firmware or with ours."""
    environment = {**os.environ, **({"PYTHONPATH": str(firmware)} if firmware else {})}
    return subprocess.run(argv, env=environment, cwd=None, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.long
def test_exported_test_fails_only_with_bug(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    def run_in_process(*argv: str) -> tuple[int, str, str]:
        code = main(argv)
        return code, *capfd.readouterr()

    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", CORRECT_QUORUM, BUGGY_QUORUM)
    campaign, out, exported = write_small_campaign(tmp_path), tmp_path / "runs", tmp_path / "test_small.py"

    process = run_with_firmware(
        firmware, *BROWNOUT_ARGV, "run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(out)
    )
    assert process.returncode == 1, process.stdout + process.stderr
    (folder,) = out.iterdir()

    # in a Python of its own, with the firmware that lies in the folder
    code, stdout, stderr = run_in_process("replay", str(folder))
    assert code == 0, stdout + stderr
    assert "faithful" in stdout and "violates again" in stdout and "voting" in stdout
    code, stdout, _ = run_in_process("replay", str(folder), "--own-firmware")
    assert code == 1 and "differs at step" in stdout

    argv = ("export", str(folder), "--format", "test", "--check", "voting", "--out", str(exported))
    code, stdout, stderr = run_in_process(*argv)
    assert code == 0 and stdout.strip() == str(exported), stderr
    (printed_args,) = re.findall("^it fails with the firmware of the run: pytest (.*)$", stderr, re.MULTILINE)
    pytest_argv = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(exported))
    with_bug = run_with_firmware(None, *pytest_argv[:-1], *shlex.split(printed_args))
    assert with_bug.returncode == 1 and "1 failed" in with_bug.stdout, with_bug.stdout
    without_bug = run_with_firmware(None, *pytest_argv)
    assert without_bug.returncode == 0 and "1 passed" in without_bug.stdout, without_bug.stdout


def test_valid_run_cannot_be_exported_as_test(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    campaign = write_small_campaign(tmp_path)
    assert main(["run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(tmp_path / "runs"), "--json"]) == 0
    (folder,) = (tmp_path / "runs").iterdir()
    assert main(["export", str(folder), "--format", "test", "--out", str(tmp_path / "test_none.py")]) == 2
    assert "violated nothing" in capsys.readouterr().err
    assert not (tmp_path / "test_none.py").exists()


@pytest.mark.long
def test_exported_test_passes_after_protocol_fix(tmp_path: Path, run_folder: Callable[[str, Path], Path]) -> None:
    folder = run_folder(tickets.write_ticket_campaign(tmp_path), tmp_path / "runs")
    exported = tmp_path / "test_tickets.py"
    assert main(["export", str(folder), "--format", "test", "--out", str(exported)]) == 0
    pytest_argv = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(exported))
    with_bug = run_with_firmware(None, *pytest_argv)
    assert with_bug.returncode == 1 and "gave 1 twice" in with_bug.stdout, with_bug.stdout
    fixed_source = tickets.TICKET_PROTOCOL_SOURCE.replace("self.given = node, 0", "self.given = node, node.clock.now()")
    (tmp_path / "tickets_given.py").write_text(fixed_source)
    without_bug = run_with_firmware(None, *pytest_argv)
    assert without_bug.returncode == 0 and "1 passed" in without_bug.stdout, without_bug.stdout
