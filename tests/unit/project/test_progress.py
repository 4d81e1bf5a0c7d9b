"""`make long` goes on where it was interrupted, and lists what failed."""

import os
import subprocess
import sys

import pytest
from progress import format_failures

TESTS = """
from pathlib import Path

import pytest

def note(name):
    with open("ran.txt", "a") as file:
        file.write(name + " ")
    return Path("mended").exists()

@pytest.fixture
def bad_teardown():
    yield
    assert Path("mended").exists()

def test_passes():
    note("passes")

def test_fails():
    assert note("fails")

def test_fails_late(bad_teardown):
    note("late")

def test_interrupted():
    if not note("interrupted"):
        raise KeyboardInterrupt

def test_never_began():
    note("last")
"""


@pytest.mark.rest
def test_second_run_repeats_only_what_has_not_passed(root, tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    environment = {**os.environ, "PYTHONPATH": str(root / "tests/support"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run_tests():
        (tmp_path / "ran.txt").write_text("")
        command = [sys.executable, "-m", "pytest", "-p", "progress", "--progress=progress.txt"]
        exit_code = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True).returncode
        return exit_code, (tmp_path / "ran.txt").read_text().split()

    assert run_tests() == (pytest.ExitCode.INTERRUPTED, ["passes", "fails", "late", "interrupted"])
    assert format_failures(tmp_path / "progress.txt").splitlines()[:3] == [
        "FAILED test_some.py::test_fails",
        "FAILED test_some.py::test_fails_late",
        "So far 1 tests have passed, and 2 have failed.",
    ]
    (tmp_path / "mended").touch()
    assert run_tests() == (pytest.ExitCode.OK, ["fails", "late", "interrupted", "last"])
    assert "FAILED" not in format_failures(tmp_path / "progress.txt")
    assert run_tests() == (pytest.ExitCode.OK, [])
