"""tests/support/mixed_order.py: which tests one worker takes, and that the files it names are there."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import rest
from mixed_order import LONGEST, TOGETHER, mixed


class Item:
    """What is asked of a test there."""

    def __init__(self, nodeid: str) -> None:
        self.nodeid = nodeid
        self.groups: list[str] = []

    def add_marker(self, marker: pytest.MarkDecorator) -> None:
        self.groups += marker.args


@pytest.mark.parametrize("pair", TOGETHER.items())
def test_files_that_share_what_there_is_once_go_to_one_worker(pair: tuple[str, str]) -> None:
    items = [Item(f"{file}::test_{name}") for file in (*pair, "tests/unit/test_other.py") for name in "ab"]
    mixed(items)  # type: ignore[arg-type]
    assert len({tuple(item.groups) for item in items[:4]}) == 1
    assert items[4].groups == items[5].groups != items[0].groups


def test_all_files_that_it_names_are_there(root: Path) -> None:
    assert [file for file in (*TOGETHER, *TOGETHER.values(), *LONGEST) if not (root / file).exists()] == []


def test_the_listed_files_exist_and_are_left_to_make_test_rest(root: Path) -> None:
    assert [file for file in rest.FILES if not (root / file).is_file()] == []
    command = [sys.executable, "-m", "pytest", "--collect-only", "-m", "not rest", "tests/unit/core/test_vote_storm.py"]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert done.returncode == pytest.ExitCode.NO_TESTS_COLLECTED and "`make test-rest`" in done.stdout, done.stdout
