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
from by_hand import BROWNOUT
from changed_firmware import changed_firmware
from small_campaign import write_small

QUORUM = "return 2 * weight > self.total_weight"
ONE_SHORT = "return 2 * weight >= self.node.config.total_weight - 1"


def run(firmware: Path | None, *words: str) -> subprocess.CompletedProcess[str]:
    """Another Python, with that firmware or with ours."""
    environment = {**os.environ, **({"PYTHONPATH": str(firmware)} if firmware else {})}
    return subprocess.run(words, env=environment, cwd=None, capture_output=True, text=True, timeout=120, check=False)


def test_an_exported_test_fails_with_the_bug_and_passes_without(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    def here(*words: str) -> tuple[int, str, str]:
        code = main(words)
        return code, *capfd.readouterr()

    firmware = changed_firmware(tmp_path / "firmware", "core/vote.py", QUORUM, ONE_SHORT)
    campaign, out, exported = write_small(tmp_path), tmp_path / "runs", tmp_path / "test_small.py"

    ran = run(firmware, *BROWNOUT, "run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(out))
    assert ran.returncode == 1, ran.stdout + ran.stderr
    (folder,) = out.iterdir()

    code, said, wrong = here("replay", str(folder))  # in a Python of its own, with the firmware that lies in the folder
    assert code == 0, said + wrong
    assert "faithful" in said and "violates again" in said and "voting" in said
    code, said, _ = here("replay", str(folder), "--own-firmware")
    assert code == 1 and "differs at step" in said

    words = ("export", str(folder), "--as", "test", "--check", "voting", "--out", str(exported), "--time-limit", "3s")
    code, said, wrong = here(*words)
    assert code == 0 and said.strip() == str(exported), wrong
    (printed,) = re.findall("^it fails with the firmware of the run: pytest (.*)$", wrong, re.MULTILINE)
    pytest_words = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(exported))
    bad = run(None, *pytest_words[:-1], *shlex.split(printed))
    assert bad.returncode == 1 and "1 failed" in bad.stdout, bad.stdout
    good = run(None, *pytest_words)
    assert good.returncode == 0 and "1 passed" in good.stdout, good.stdout


def test_a_run_that_violated_nothing_gives_no_test(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    campaign = write_small(tmp_path)
    assert main(["run", str(campaign), "--rig", "sim", "--seed", "1", "--out", str(tmp_path / "runs"), "--json"]) == 0
    (folder,) = (tmp_path / "runs").iterdir()
    assert main(["export", str(folder), "--as", "test", "--out", str(tmp_path / "test_none.py")]) == 2
    assert "violated nothing" in capsys.readouterr().err
    assert not (tmp_path / "test_none.py").exists()


def test_a_protocol_that_is_mended_beside_the_exported_test_lets_it_pass(
    tmp_path: Path, run_folder: Callable[[str, Path], Path]
) -> None:
    folder = run_folder(tickets.write_late(tmp_path), tmp_path / "runs")
    exported = tmp_path / "test_tickets.py"
    assert main(["export", str(folder), "--as", "test", "--out", str(exported), "--time-limit", "3s"]) == 0
    pytest_words = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(exported))
    bad = run(None, *pytest_words)
    assert bad.returncode == 1 and "gave 1 twice" in bad.stdout, bad.stdout
    mended = tickets.TICKETS.replace("self.given = node, 0", "self.given = node, node.clock.now()")
    (tmp_path / "tickets_given.py").write_text(mended)
    good = run(None, *pytest_words)
    assert good.returncode == 0 and "1 passed" in good.stdout, good.stdout
