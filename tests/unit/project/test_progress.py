"""`make long` and `make sample` go on where they were interrupted, and list what failed or was not run."""

import os
import subprocess
import sys
from functools import partial

import pytest
from progress import format_outcomes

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


CASES = """
from pathlib import Path

import pytest

def note(name):
    with open("ran.txt", "a") as file:
        file.write(name + " ")

@pytest.mark.parametrize("case", range(50))
def test_sound(case):
    note(f"sound-{case}")

@pytest.mark.parametrize("case", range(50))
def test_stale(case):
    note(f"stale-{case}")
    assert Path("mended").exists()

@pytest.mark.parametrize("case", [0, *(pytest.param(case, marks=pytest.mark.minutes) for case in range(1, 50))])
def test_mostly_dear(case):
    note(f"cheap-{case}")

@pytest.mark.minutes
def test_dear():
    note("dear")

@pytest.mark.skipif(True, reason="no image")
@pytest.mark.parametrize("case", range(2))
def test_with_image(case):
    note("image")
"""


def run_tests_in(folder, root, *options):
    """Returns the exit code, and the names that the tests have noted."""
    environment = {**os.environ, "PYTHONPATH": str(root / "tests/support"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    (folder / "ran.txt").write_text("")
    command = [sys.executable, "-m", "pytest", "-p", "progress", "-p", "sample", "--progress=progress.txt", *options]
    exit_code = subprocess.run(command, cwd=folder, env=environment, capture_output=True).returncode
    return exit_code, (folder / "ran.txt").read_text().split()


@pytest.mark.rest
def test_sample_runs_one_case_of_each_function_and_repeats_the_failed_one(root, tmp_path):
    (tmp_path / "test_some.py").write_text(CASES)
    exit_code, first_cases = run_tests_in(tmp_path, root, "--sample=1")
    assert exit_code == pytest.ExitCode.TESTS_FAILED
    assert [name.partition("-")[0] for name in first_cases] == ["sound", "stale", "cheap"]
    assert first_cases[2] == "cheap-0"
    assert format_outcomes(tmp_path / "progress.txt").splitlines()[:2] == [
        "NOT RUN test_some.py::test_dear",
        "NOT RUN test_some.py::test_with_image",
    ]

    (tmp_path / "mended").touch()
    assert run_tests_in(tmp_path, root, "--sample=2") == (pytest.ExitCode.OK, [first_cases[1]])

    (tmp_path / "progress.txt").unlink()
    exit_code, other_cases = run_tests_in(tmp_path, root, "--sample=2")
    assert exit_code == pytest.ExitCode.OK
    assert len(other_cases) == len(first_cases) and other_cases != first_cases


@pytest.mark.rest
def test_second_run_repeats_only_what_has_not_passed(root, tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    run_tests = partial(run_tests_in, tmp_path, root)
    assert run_tests() == (pytest.ExitCode.INTERRUPTED, ["passes", "fails", "late", "interrupted"])
    assert format_outcomes(tmp_path / "progress.txt").splitlines()[:3] == [
        "FAILED test_some.py::test_fails",
        "FAILED test_some.py::test_fails_late",
        "So far 1 tests have passed, and 2 have failed.",
    ]
    (tmp_path / "mended").touch()
    assert run_tests() == (pytest.ExitCode.OK, ["fails", "late", "interrupted", "last"])
    assert "FAILED" not in format_outcomes(tmp_path / "progress.txt")
    assert run_tests() == (pytest.ExitCode.OK, [])
