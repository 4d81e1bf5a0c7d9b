"""Only a `system` test whose run blamed a slow host gets a second try, and each retry is listed."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from second_try import blames_slow_host
from slow_host import findings_by_check

pytestmark = pytest.mark.rest

SAMPLE_TESTS = """
import json
from pathlib import Path
import pytest

pytestmark = pytest.mark.xdist_group("tests/system/test_sample.py")

SLOW = ("unknown", "the host was too slow: from 1 s to 2 s")

def fail_once(name, folder=None, checks=(), error=""):
    was_tried = Path(name).exists()
    Path(name).touch()
    if checks:
        document = {"checks": [{"verdict": verdict, "detail": detail} for verdict, detail in checks]}
        (folder / "verdict.json").write_text(json.dumps(document))
    assert was_tried, error

def test_pure(tmp_path):
    fail_once("pure", tmp_path, [SLOW])

@pytest.mark.system
def test_flaky(tmp_path):
    fail_once("flaky", tmp_path, [SLOW])

@pytest.mark.system
def test_broken():
    assert False, SLOW[1]

@pytest.mark.system
@pytest.mark.parametrize(
    ("checks", "error"),
    [
        ([("invalid", "two values were chosen")], ""),
        ([SLOW, ("invalid", "two values were chosen")], ""),
        ([("unknown", "fault f01 could not be proven")], SLOW[1]),
        ([], "INVALID; " + SLOW[1]),
    ],
)
def test_wrong(checks, error, tmp_path, request):
    fail_once(str(request.node.callspec.indices["checks"]), tmp_path, checks, error)
"""
FLAKY_RETRY_LINE = "retried: tests/system/test_sample.py::test_flaky failed, then passed alone"
BROKEN_RETRY_LINE = "retried: tests/system/test_sample.py::test_broken failed, then failed again alone"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("options", "exit_code", "retries"),
    [
        (["-k", "pure or wrong"], 1, []),
        (["-k", "flaky", "-n", "1", "--dist", "loadgroup"], 0, [FLAKY_RETRY_LINE]),
        pytest.param(["-k", "pure or flaky"], 1, [FLAKY_RETRY_LINE], marks=pytest.mark.rest),
        pytest.param(["-k", "flaky or broken"], 1, [FLAKY_RETRY_LINE, BROKEN_RETRY_LINE], marks=pytest.mark.rest),
        pytest.param(["-k", "flaky or broken", "-x"], 1, [FLAKY_RETRY_LINE], marks=pytest.mark.rest),
    ],
)
def test_only_system_tests_on_a_slow_host_are_retried(
    options: list[str], exit_code: int, retries: list[str], root: Path, tmp_path: Path
) -> None:
    (tmp_path / "tests" / "system").mkdir(parents=True)  # the folder's name must not count as the marker
    (tmp_path / "tests" / "system" / "test_sample.py").write_text(SAMPLE_TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = system\n")
    environment = {**os.environ, "PYTHONPATH": str(root / "tests" / "support"), "PYTEST_ADDOPTS": ""}
    command = [sys.executable, "-m", "pytest", "-p", "second_try", "--second-try=retried.txt", *options]
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == exit_code, result.stdout + result.stderr
    assert (tmp_path / "retried.txt").read_text().splitlines() == retries
    assert result.stdout.endswith("".join(f"{line}\n" for line in retries))


def test_failure_without_a_run_is_retried_only_after_a_wait_for_a_processor(tmp_path: Path) -> None:
    assert blames_slow_host(tmp_path, "timed out", has_waited=True)
    assert not blames_slow_host(tmp_path, "timed out", has_waited=False)
    assert not blames_slow_host(tmp_path, "INVALID", has_waited=True)
    assert blames_slow_host(tmp_path, "AssertionError: not within 5.0 s: its program runs", has_waited=True)
    assert not blames_slow_host(tmp_path, "assert 210720 < 24000", has_waited=True)


def test_only_an_open_question_about_a_slow_host_is_no_blame() -> None:
    slow, unproven = "the machine was too slow to say whether b1 booted", "fault f01 could not be proven"
    checks = [
        {"name": "sound", "verdict": "valid", "detail": "fine"},
        {"name": "slow", "verdict": "unknown", "findings": [{"detail": slow}]},
        {"name": "both", "verdict": "unknown", "findings": [{"detail": slow}, {"detail": unproven}]},
        {"name": "unlisted", "verdict": "unknown", "detail": unproven},
        {"name": "violated", "verdict": "invalid", "findings": [{"detail": slow}]},
    ]
    assert findings_by_check(checks) == {"both": [unproven], "unlisted": [unproven], "violated": [slow]}
