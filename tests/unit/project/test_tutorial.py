"""The tutorial's files, as they stand in the page: under 80 lines, valid, and found out once they are broken."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.config.campaign.file import read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.labs.simulated.runs import simulate
from brownout.search.one_seed import try_seed
from protocol_checks import select_checks

pytestmark = pytest.mark.rest

PAGE = Path(__file__).resolve().parents[3] / "docs" / "tutorials/writing-a-protocol.md"
TUTORIAL_FILES = dict(re.findall(r"^```\w+ file=(\S+)\n(.*?)^```$", PAGE.read_text(encoding="utf-8"), re.M | re.S))
RIG = load_rig("sim")
PERSIST_LINE = "            self.node.persist(_JOURNAL, codec.pack(_COUNTS, (self._rows(),)))\n"


def run_tutorial(folder: Path, seed: int, event_name: str = "bell_counted") -> dict[str, str]:
    """Check -> verdict of one run of the tutorial's files."""
    for name, text in TUTORIAL_FILES.items():
        (folder / name).write_text(text.replace("bell_counted", event_name), encoding="utf-8")
    run = simulate(plan(read_campaign(folder / "bell.toml"), RIG, seed), RIG)
    return {check["name"]: check["verdict"] for check in run.document["checks"]}


def test_tutorial_is_under_eighty_lines() -> None:
    assert sorted(TUTORIAL_FILES) == ["bell.py", "bell.toml", "check_bell.py"]
    code_lines = [line for text in TUTORIAL_FILES.values() for line in text.splitlines() if line.strip()]
    assert len(code_lines) < 80


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_tutorial_protocol_is_valid(tmp_path: Path, seed: int) -> None:
    verdict_by_check = run_tutorial(tmp_path, seed)
    others = ("bell", "digests", "majority", "answers", "updates")
    assert len(verdict_by_check) == len(select_checks(["membership", "bell"])) + len(others)
    assert verdict_by_check.keys() >= set(others)
    assert set(verdict_by_check.values()) == {"valid"}, verdict_by_check


def test_search_gives_every_seed_a_verdict(tmp_path: Path) -> None:
    run_tutorial(tmp_path, 1)
    assert {try_seed(read_campaign(tmp_path / "bell.toml"), RIG, seed).verdict for seed in range(1, 6)} == {"valid"}


def test_event_numbers_can_be_reused_across_runs(tmp_path: Path) -> None:
    for event in ("bell_rung", "bell_counted"):
        assert set(run_tutorial(tmp_path, 1, event).values()) == {"valid"}


def test_tutorial_bug_is_detected(tmp_path: Path) -> None:
    assert TUTORIAL_FILES["bell.py"].count(PERSIST_LINE) == 1
    for name, text in TUTORIAL_FILES.items():
        (tmp_path / name).write_text(text.replace(PERSIST_LINE, ""), encoding="utf-8")
    command = [
        sys.executable,
        "-c",
        "import sys; from brownout.cli import main; sys.exit(main())",
        "run",
        str(tmp_path / "bell.toml"),
        "--rig",
        "sim",
        "--seed",
        "1",
    ]
    result = subprocess.run(
        [*command, "--json", "--out", str(tmp_path)], capture_output=True, text=True, check=False, timeout=60
    )
    assert result.returncode == 1, result.stderr
    verdict_by_check = {check["name"]: check["verdict"] for check in json.loads(result.stdout)["checks"]}
    assert re.search(r"^invalid +bell +(.+) \.\.\.$", PAGE.read_text(encoding="utf-8"), re.M)[1] in result.stdout
    assert verdict_by_check.pop("bell") == verdict_by_check.pop("updates") == "invalid"
    assert set(verdict_by_check.values()) == {"valid"}, verdict_by_check
