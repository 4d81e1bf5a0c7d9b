"""The fixture `lab`, in a pytest of its own."""

import re
import shutil
import subprocess
import sys

import pytest
from brownout import load_campaign
from cli_runner import run_brownout
from lab_scripts import PUMPS
from manual_examples import example_files
from patched_firmware import copy_and_patch_firmware, run_with_firmware

pytestmark = pytest.mark.rest
USERS_TESTS = """
import pytest

@pytest.mark.lab("pumps.toml")
def test_begins_empty(lab):
    assert lab["b1"].observe()["version"] == (0, 0)
    lab.request("b1", "set_schedule")

@pytest.mark.lab("pumps.toml")
def test_wrong(lab):
    with lab.power.off("b2"):
        lab.request("b1", "set_schedule", value="06:00")
        assert lab.leader == "b2"
"""
SILENT_TEST = """
def test_both_sides_write(lab):
    lab.power.cycle("b5")
    lab.request("b2", "write", "g")
    with lab.partition(["b1", "b2"], ["b3", "b4", "b5"]):
        lab.request("b1", "put", "k", "left")
        lab.request("b4", "put", "k", "right")
    lab.request("b3", "get", "k")
"""


def run_pytest(folder, *arguments):
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", "--runs", "runs", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=400).stdout


def test_seeds_repeat_each_test_and_a_failure_shows_the_situation(tmp_path):
    shutil.copytree(PUMPS.parent, tmp_path / "tests")
    (tmp_path / "tests" / "test_pumps.py").write_text(USERS_TESTS)
    output = run_pytest(tmp_path, "--seeds", "3-4")
    assert "2 failed, 2 passed" in output
    assert re.search(r"ask b1: set_schedule key='k' value='06:00' -> ok", output)
    assert re.search(r"b1: \{'leads': False, 'version': \(1, 1\)\}.*\nE +b2: off", output)
    assert (tmp_path / re.search(r"its report: (\S+-wrong-4/report.html)", output)[1]).exists()
    assert "driving/" not in output, "the traceback ends at the test's line"


@pytest.mark.long
def test_violation_fails_a_test_that_asserts_nothing_and_can_be_shrunk(tmp_path):
    broken = copy_and_patch_firmware(tmp_path / "broken", "core/vote.py", "return 2 * weight >", "return 3 * weight >")
    (tmp_path / "test_silent.py").write_text(SILENT_TEST)
    output = run_pytest(tmp_path, "test_silent.py", "--firmware", "broken")
    assert re.search(r"1 failed in", output)
    assert "voting: " in output
    (folder,) = (tmp_path / "runs").iterdir()
    assert run_with_firmware(broken, "replay", str(folder), folder=tmp_path).returncode == 0
    assert run_with_firmware(broken, "shrink", str(folder), folder=tmp_path).returncode == 1
    shrunk = load_campaign(str(tmp_path / "minimal.toml"))
    assert len(shrunk.faults) + len(shrunk.workload.operations) <= 2


@pytest.mark.long
def test_raft_of_the_tutorial_passes(root, tmp_path):
    (tmp_path / "test_raft.py").write_text(example_files(root / "docs/tutorials/pytest.md")["test_raft.py"])
    run_brownout("new", "example", "raft", "--out", str(tmp_path / "raft"), code=0)
    assert "3 passed in" in run_pytest(tmp_path, "test_raft.py", "--seeds", "1-3")
