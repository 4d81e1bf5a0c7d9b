"""Shipped campaigns on virtual boards, one seed each: `valid`. And the same seed gives the same plan, anywhere.

Here are those that bring a fault or a part of a board that no other test of boards brings, left to `make long`. All of
them run in the simulator (tests/unit/labs/test_sim_runs.py), and on virtual boards with `make campaigns`.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from brownout import runner
from brownout.config.campaign import file
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.history import folder
from brownout.history.documents import read_manifest
from brownout.util import resources

BUNDLED_CAMPAIGNS = list(resources.bundled_campaigns())
BOARD_CAMPAIGNS = (
    "torn-write",  # the one that CI runs
    "bitrot",
    "clocks",
    "demo",
    "full-flash",
    "mixed-serial",
    "pressure",
    "rolling-upgrade",
    "sites",
)
SEED = 1
MAX_ATTEMPTS = 3
WRITE_PLANS_SCRIPT = """
import sys
from brownout import load_campaign, load_rig, plan
from brownout.history.documents import read_manifest
from brownout.history.folder import RunFolder
from pathlib import Path
for name in sys.argv[2:]:
    made = plan(load_campaign(name), load_rig("virtual"), 7)
    folder = Path(sys.argv[1]) / name
    folder.mkdir(parents=True)
    RunFolder(folder).write_plan(made.to_document())
"""


@pytest.mark.system
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("name", BOARD_CAMPAIGNS)
def test_bundled_campaign_ends_valid(name: str, tmp_path: Path) -> None:
    assert_campaign_ends_valid(file.load_campaign(name), tmp_path)


def assert_campaign_ends_valid(campaign: file.Campaign, out_dir: Path) -> None:
    for _ in range(MAX_ATTEMPTS):
        result = runner.run(campaign, load_rig("virtual"), SEED, out_dir)
        if not any("the host was too slow" in check["detail"] for check in result.document["checks"]):
            break  # else it says nothing of the firmware: other tests keep the machine busy
    failed_checks = [check for check in result.document["checks"] if check["verdict"] != "valid"]
    assert result.verdict == "valid", "\n".join(
        f"{check['name']} {check['verdict']}: {check['detail']} {check['evidence'][:3]}" for check in failed_checks
    )
    assert (result.folder / "report.html").stat().st_size > 0
    manifest = read_manifest(result.folder)
    flashed_hashes = manifest["firmware_flashed"]["files"]
    assert flashed_hashes
    for board in manifest["boards"]:
        assert "micropython" in board["implementation"].lower(), board
        assert {path: board["files"].get(path) for path in flashed_hashes} == flashed_hashes, board["name"]


@pytest.mark.rest
def test_plan_is_identical_across_processes(tmp_path: Path) -> None:
    """In each, sets have another order: in this one and in another."""
    command = [sys.executable, "-c", WRITE_PLANS_SCRIPT, str(tmp_path / "there"), *BUNDLED_CAMPAIGNS]
    subprocess.run(command, check=True, env={**os.environ, "PYTHONHASHSEED": "1"}, timeout=120)
    rig = load_rig("virtual")
    for name in BUNDLED_CAMPAIGNS:
        local_dir = tmp_path / "here" / name
        local_dir.mkdir(parents=True)
        folder.RunFolder(local_dir).write_plan(plan(file.load_campaign(name), rig, 7).to_document())
        assert (local_dir / "plan.json").read_bytes() == (tmp_path / "there" / name / "plan.json").read_bytes(), name
