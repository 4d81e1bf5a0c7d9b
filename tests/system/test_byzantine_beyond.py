"""A malicious board more than can be borne: the violation is found by a swarm, shrunk, and found on virtual boards."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import runner as runner
from brownout.cli import main
from brownout.config.campaign.file import load_campaign, read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.rig.file import load_rig
from brownout.labs.simulated.runs import simulate
from brownout.search.explore import explore_seeds
from brownout.search.shrink.failure_oracle import rig_for_attempt
from brownout.search.shrink.shrink import shrink_run, violated_checks
from brownout.search.swarm import draw_swarm_run
from brownout.shrinking.explicit import read_failed_run

BEYOND_CAMPAIGN = load_campaign("byzantine-beyond")
RIG = load_rig("sim")


@pytest.mark.rest
def test_swarm_finds_byzantine_violation() -> None:
    exploration = explore_seeds(BEYOND_CAMPAIGN, range(1, 21), RIG, jobs=1)
    (violation,) = exploration.violations
    assert violation.violated == ("byzantine",)
    assert exploration.acted["equivocate"] >= 1


@pytest.mark.long  # test_shrink.py shrinks what costs less
@pytest.mark.timeout(300)
def test_violation_shrinks_to_few_operations(tmp_path: Path) -> None:
    (violation,) = explore_seeds(BEYOND_CAMPAIGN, range(1, 21), RIG, jobs=1).violations
    variant = draw_swarm_run(BEYOND_CAMPAIGN, violation.seed)
    result = runner.run(variant.campaign, RIG, violation.seed, tmp_path, weather=variant.noise)
    shrunk = shrink_run(read_failed_run(result.folder), RIG)
    assert shrunk.ended == "smallest"
    assert shrunk.check == "byzantine"
    assert shrunk.before["operations"] > 2 * shrunk.after["operations"]
    assert (shrunk.after["boards"], shrunk.after["faults"]) == (4, 1)
    assert shrunk.after["operations"] <= 3
    campaign_file = tmp_path / "minimal.toml"
    campaign_file.write_text(format_campaign(shrunk.campaign))
    reloaded = read_campaign(campaign_file)
    simulations = [
        simulate(plan(reloaded, rig, seed), rig)
        for seed, rig in ((seed, rig_for_attempt(RIG, seed)) for seed in range(5))
    ]
    assert sum("byzantine" in violated_checks(simulation) for simulation in simulations) >= 3


@pytest.mark.long  # test_interpreters_agree.py holds boards to the simulator's, the adversary among them
@pytest.mark.system
@pytest.mark.timeout(300)
def test_check_detects_split_on_virtual_boards(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    exit_code = main(["run", "byzantine-beyond", "--seed", "1", "--out", str(tmp_path), "--plain"])
    output = capfd.readouterr().out
    assert exit_code == 1, output
    assert "was decided differently by honest boards" in output.replace("\n", " ")
    assert "expected  a violation by byzantine: found" in output
