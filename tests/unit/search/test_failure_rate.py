"""A file that fails only sometimes is counted truly, and is repeated until a pass means something."""

from dataclasses import replace
from random import Random

import brownout
import pytest
from brownout.config.campaign.toml_format import format_campaign
from brownout.search.shrink.failure_oracle import FailureOracle
from brownout.search.shrink.failure_rate import MISS_CHANCE, FreshSeeds, choose_repeat
from brownout.search.shrink.shrink import ShrinkResult, count_failures_of_faults
from sim_runner import SIM_RIG, run_on_sim

# The check fails just if the seed lets the fault hit b1.
CAMPAIGN = """
campaign = { name = "lot", duration_s = 0.5, voters = 2, protocols = ["membership"] }
fault = [{ kind = "reset", select = "random:1", at_s = 0.1 }]
workload = { clients = 0 }
checks = { file = "lot.py", operations_at_least = 0, converge_within_s = 1 }
"""
CHECK = """
def check(run):
    assert not run.disturbed("b1", 0, 10**18), "b1 was hit"
"""


@pytest.fixture
def campaign(tmp_path):
    (tmp_path / "lot.py").write_text(CHECK, encoding="utf-8")
    (tmp_path / "lot.toml").write_text(CAMPAIGN, encoding="utf-8")
    return brownout.read_campaign(tmp_path / "lot.toml")


def hits_b1(campaign, seed):
    return brownout.plan(campaign, SIM_RIG, seed).faults[0].boards == ("b1",)


def make_fresh_seeds(used_seeds=()):
    return FreshSeeds(SIM_RIG, "lot", used_seeds, lambda: False, lambda: None)


@pytest.mark.rest
def test_count_is_true_and_uses_no_seed_twice(campaign):
    fresh_seeds = make_fresh_seeds(range(1000, 1010))
    first, second = fresh_seeds.count_failures(campaign), fresh_seeds.count_failures(campaign)
    assert len({*first.seeds, *second.seeds, *range(1000, 1010)}) == 70
    assert 0 < first.violated == sum(hits_b1(campaign, seed) for seed in first.seeds) < 30


@pytest.mark.rest
@pytest.mark.parametrize("rig", ["", "virtual"])
def test_result_that_may_pass_is_pinned_or_repeated(campaign, tmp_path, rig):
    result = ShrinkResult(campaign, "lot", 1.0, 0, 0.0, {}, {}, "smallest", rig=rig)
    result = count_failures_of_faults(result, FailureOracle(SIM_RIG, "lot", [1]), make_fresh_seeds())
    (tmp_path / "minimal.toml").write_text(format_campaign(result.campaign), encoding="utf-8")
    written = brownout.read_campaign(tmp_path / "minimal.toml")
    assert (bool(written.chance), written.repeat > 1, result.rate < 1) == (not rig, bool(rig), bool(rig))
    passing_seed = next(seed for seed in range(1, 30) if not hits_b1(campaign, seed))
    assert run_on_sim(campaign, passing_seed).verdict != "invalid"
    assert brownout.run(written, SIM_RIG, passing_seed, tmp_path / "runs").verdict == "invalid"


@pytest.mark.rest
def test_mended_file_passes_only_after_all_its_runs(campaign, tmp_path):
    mended = replace(campaign, repeat=3, faults=(replace(campaign.faults[0], select=("b2",)),))
    assert brownout.run(mended, SIM_RIG, 1, tmp_path / "runs").verdict == "valid"
    assert len({folder.name.split("-")[-1] for folder in tmp_path.glob("runs/*-lot-*")}) == 3


def test_bug_seldom_passes_all_repetitions():
    random, chances = Random(1), []
    for _ in range(2000):
        rate = random.uniform(0.2, 1.0)
        violated_count = sum(random.random() < rate for _ in range(30))
        chances.append((1 - rate) ** choose_repeat(violated_count, 30))
    assert sum(chances) / len(chances) < MISS_CHANCE and choose_repeat(30, 30) == 1
