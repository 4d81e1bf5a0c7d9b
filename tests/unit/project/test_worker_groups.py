"""tests/support/worker_groups.py: which tests one worker takes, and that the files it names are there."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from worker_groups import LONG_WAITING_FILES, SHARED_WORKER_FILES, assign_worker_groups


class FakeTestItem:
    """What is asked of a test there."""

    def __init__(self, nodeid: str) -> None:
        self.nodeid = nodeid
        self.groups: list[str] = []

    def add_marker(self, marker: pytest.MarkDecorator) -> None:
        self.groups += marker.args


@pytest.mark.parametrize("pair", SHARED_WORKER_FILES.items())
def test_files_sharing_resources_run_on_same_worker(pair: tuple[str, str]) -> None:
    items = [FakeTestItem(f"{file}::test_{name}") for file in (*pair, "tests/unit/test_other.py") for name in "ab"]
    assign_worker_groups(items)  # type: ignore[arg-type]
    assert len({tuple(item.groups) for item in items[:4]}) == 1
    assert items[4].groups == items[5].groups != items[0].groups


def test_files_in_worker_groups_exist(root: Path) -> None:
    assert [
        file
        for file in (*SHARED_WORKER_FILES, *SHARED_WORKER_FILES.values(), *LONG_WAITING_FILES)
        if not (root / file).exists()
    ] == []


@pytest.mark.rest
def test_deselected_file_names_the_target_that_runs_it(root: Path) -> None:
    command = [sys.executable, "-m", "pytest", "--collect-only", "-m", "not rest", "tests/unit/core/test_vote_storm.py"]
    result = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert result.returncode == pytest.ExitCode.NO_TESTS_COLLECTED and "`make test-rest`" in result.stdout, (
        result.stdout
    )


@pytest.mark.rest
def test_file_does_not_find_the_protocols_of_an_earlier_one(root: Path) -> None:
    """The first registers event 200, which the second expects to be unknown."""
    tests = (
        "tests/unit/execution/test_varying_delays.py::test_messages_keep_their_order_by_default",
        "tests/unit/history/test_telemetry.py::test_bad_event_error_keeps_earlier_events",
    )
    result = subprocess.run([sys.executable, "-m", "pytest", *tests], cwd=root, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout


@pytest.mark.rest
def test_repeated_cases_are_shared_between_ci_and_make_long(root: Path) -> None:
    test = "tests/unit/checkers/test_what_is_owed.py::test_harm_is_invalid_whenever_it_is_done"

    def collect(marks: str) -> set[str]:
        command = [sys.executable, "-m", "pytest", "--collect-only", "-m", marks, test]
        environment = {**os.environ, "BROWNOUT_TESTS": ""}
        output = subprocess.run(command, cwd=root, env=environment, capture_output=True, text=True, check=True).stdout
        return {line for line in output.splitlines() if line.startswith(test)}

    in_ci, at_night = collect("not long"), collect("long")
    assert len(in_ci) == 2 and len(at_night) > 2 and not in_ci & at_night
