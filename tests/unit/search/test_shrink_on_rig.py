"""Shrinking by whole runs, against a model of a rig on which certain faults make a run fail."""

import time
from dataclasses import replace
from random import Random

import pytest
from brownout import load_campaign, plan
from brownout.cli.shrink import _verify_on_rig
from brownout.config.campaign.file import FaultSpec
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import RigError
from brownout.search.shrink.reproduce.on_rig import RigOracle, RigShrinker, keep_faults_in_less_time
from sim_runner import SIM_RIG, parse_campaign_text

FAULTS = tuple(FaultSpec(str(number), "cut", 2.0 + 3 * number, 1.0, select=("b1",)) for number in range(24))
NIGHT = replace(load_campaign("demo"), faults=FAULTS, duration_s=75.0)


def shrink_night(fails, violation_s=None, **settings):
    """Returns the oracle, and each campaign that was run with whether it failed."""
    runs = []

    def run_campaign(campaign):
        runs.append((campaign, fails(campaign)))
        return ["durability"] if runs[-1][1] else ["liveness"]

    def assert_seen_to_fail(campaign):
        assert (campaign, True) in runs

    oracle = RigOracle(
        SIM_RIG, "durability", [1], run_campaign=run_campaign, on_smallest=assert_seen_to_fail, **settings
    )
    shrinker = RigShrinker(oracle, NIGHT, lambda _stage, _size: None)
    if shrinker.find_failing_stretch(violation_s):
        shrinker.run()
    return oracle, runs


def has_faults(campaign, faults):
    return {fault.place for fault in faults} <= {fault.place for fault in campaign.faults}


@pytest.mark.rest
@pytest.mark.parametrize(
    ("culprit_count", "chance", "knows_time", "least_share"),
    [(1, 1.0, False, 1.0), (2, 1.0, True, 0.95), (1, 0.5, True, 0.95), (1, 0.5, False, 0.85)],
)
def test_night_shrinks_to_three_faults_in_thirty_runs(culprit_count, chance, knows_time, least_share):
    successes = 0
    for seed in range(40):
        random = Random(seed)
        culprits = random.sample(FAULTS, culprit_count)
        oracle, runs = shrink_night(
            lambda campaign, culprits=culprits, draw=random.random: has_faults(campaign, culprits) and draw() < chance,
            max(fault.at_s for fault in culprits) if knows_time else None,
        )
        assert oracle.simulation_count == len(runs)
        if oracle.smallest:
            assert oracle.list_results(oracle.smallest) == [fails for each, fails in runs if each == oracle.smallest]
            successes += len(oracle.smallest.faults) <= 3 and len(runs) <= 30
    assert successes >= 40 * least_share


def test_failure_that_needs_uptime_keeps_its_time():
    oracle, _runs = shrink_night(lambda campaign: any(fault.at_s > 70 for fault in campaign.faults))
    assert FAULTS[-1] in oracle.smallest.faults and len(oracle.smallest.faults) <= 3


def test_spent_budget_keeps_the_smallest_so_far():
    answers = [True]

    def fails(_campaign):
        if not answers:
            raise RigError("the budget is spent")
        return answers.pop()

    oracle, runs = shrink_night(fails)
    assert (len(runs), len(oracle.smallest.faults), str(oracle.rig_error)) == (1, 3, "the budget is spent")


def test_run_that_would_outlast_the_limit_is_not_begun():
    oracle, runs = shrink_night(lambda _campaign: False, deadline_s=time.monotonic() + 70)
    assert oracle.is_out_of_time and {len(campaign.faults) for campaign, _fails in runs} == {3}


@pytest.mark.parametrize("seed", range(5))
def test_kept_faults_keep_their_time_to_recover(seed):
    faults = sorted(Random(seed).sample(FAULTS, 4), key=lambda fault: fault.at_s)
    campaign = parse_campaign_text(format_campaign(keep_faults_in_less_time(NIGHT, faults), is_compact=True))
    assert [fault.at_s for fault in plan(campaign, SIM_RIG, 1).faults] == [2, 5, 8, 11]
    assert campaign.duration_s <= 18


def test_verification_counts_the_other_checks_of_the_original_run():
    def run_on_rig(_campaign, seed):
        failed = {1: ["answers", "majority"], 2: ["majority"], 3: ["crashes"]}[seed]
        return [
            {"name": name, "verdict": "invalid" if name in failed else "valid", "detail": "its words", "metrics": {}}
            for name in ("answers", "majority", "crashes")
        ]

    verified = _verify_on_rig("demo", "answers", ("majority", "answers"), 3, "virtual", run_on_rig)
    assert verified == (3, 1, {"majority": 1}, "answers said: its words")
