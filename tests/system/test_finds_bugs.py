"""The testbed finds bugs: firmware with one of five, and a campaign that ends `invalid` within three runs.

The counter-example has to come from a check that such a bug breaks, and to name the boards and their steps.
`make long` runs these; `make test` has mutants in the simulator, and boards that split (test_byzantine_beyond.py).
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from brownout import runner
from brownout.config.campaign import file
from brownout.config.rig.file import load_rig
from mutants import read_mutant
from patched_firmware import copy_firmware_with_bug

SEEDS = (1, 2, 3)
CHECKS_OF_CLIENTS = ("linearizability", "examination")  # their evidence is what the clients saw
BOARDS = {"b1", "b2", "b3", "b4", "b5"}


@pytest.mark.long
@pytest.mark.system
@pytest.mark.parametrize(
    "name",
    ["promises-stored-in-batches", "quorum-of-the-living", "lock-forgotten-at-boot", "tombstone-outvoted",
     "wiped-board-votes"],
)  # fmt: skip
def test_campaign_finds_bug_within_three_runs(name: str, tmp_path: Path) -> None:
    bug = read_mutant(name)
    firmware = copy_firmware_with_bug(tmp_path / "firmware", name)
    campaign = file.load_campaign(bug.campaign)
    violated_checks: list[dict[str, Any]] = []
    verdicts = []
    for seed in SEEDS:
        result = runner.run(campaign, load_rig("virtual"), seed, tmp_path / "runs", firmware=firmware)
        verdicts.append(result.verdict)
        violated_checks = [
            check
            for check in result.document["checks"]
            if check["name"] in bug.expected and check["verdict"] == "invalid"
        ]
        if violated_checks:
            break
    assert violated_checks, f"{campaign.name} ended {verdicts} with {name}"
    assert verdicts[-1] == "invalid"
    for check in violated_checks:
        board_steps = [step for step in check["evidence"] if step.get("board") in BOARDS]
        assert board_steps, f"{check['name']} names no board: {check['evidence']}"
        kind = "operation" if check["name"] in CHECKS_OF_CLIENTS else "step"
        assert any(kind in step for step in board_steps), f"{check['name']} names no {kind}: {board_steps}"
        assert any(board in check["detail"] for board in BOARDS), check["detail"]
