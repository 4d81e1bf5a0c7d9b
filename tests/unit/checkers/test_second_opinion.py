"""A slow gateway only delays the record. A mishap may lose parts of it, even if a flood of the boards has caused it."""

from dataclasses import asdict, replace
from functools import cache
from random import Random

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.second_opinion import run_excusing_surroundings
from brownout.history.finding_kinds import FindingKind, Remedy
from brownout.history.host_lag import FLOOD_MESSAGES_PER_S, FLOODS_KEY, HOST_LAG_KEY, LATE_KEY
from brownout.history.path_delays import PATH_DELAYS_KEY, PathDelay
from brownout.history.types import Check, InfrastructureFailure, Verdict
from brownout.on_gateway.path_probe import PROXY_AND_BROKER
from simulated_mishaps import SECOND, make_plan, simulate_mishaps

CAMPAIGN = '[campaign]\nname = "calm"\nduration_s = 6\nvoters = 3\n[workload]\noperations_per_s = 1'
PASSED = Check("durability", Verdict.VALID, "all writes are there")
UNDECIDED = Check("durability", Verdict.UNKNOWN, "a write may be among the lost events")
LOST = Check("durability", Verdict.INVALID, "a write is gone", kind=FindingKind.LOST)


@cache
def simulate_calm_run():
    return simulate_mishaps(make_plan(CAMPAIGN))


def draw_span_ns(random):
    from_ns = random.randrange(SECOND, 3 * SECOND)
    return from_ns, from_ns + random.randrange(2 * SECOND, 3 * SECOND)


def draw_flood(seed):
    """Returns the manifest's entries for a flood that has made the host late, or has stalled the broker."""
    random = Random(seed)
    span_ns = draw_span_ns(random)
    floods = [[*span_ns, 3 * FLOOD_MESSAGES_PER_S * random.randint(1, 9)]]
    if seed % 2:
        return {HOST_LAG_KEY: {FLOODS_KEY: floods, LATE_KEY: [span_ns]}}
    stall = InfrastructureFailure("broker", "there and did not answer", *span_ns)
    return {HOST_LAG_KEY: {FLOODS_KEY: floods}, "surroundings": [asdict(stall)]}


def draw_slow_gateway(seed):
    period = PathDelay("east", PROXY_AND_BROKER, *draw_span_ns(Random(seed)), 9, 400.0, 600.0, True, 4.0, 100.0)
    return {PATH_DELAYS_KEY: [asdict(period)]}


def choose_result(manifest_entries, *, with_excuse, without_excuse):
    """Judges the run by one check, which has the one result if it sees the trouble, and else the other."""

    def run_checks(run):
        return [with_excuse if run.hindered_ns or run.slow_ns else without_excuse]

    history = simulate_calm_run()
    run = Run(replace(history, manifest={**history.manifest, **manifest_entries}))
    (check,) = run_excusing_surroundings(run, run_checks)
    return check


@pytest.mark.parametrize("seed", range(4))
def test_pass_that_ignores_the_trouble_counts_only_behind_a_slow_gateway(seed):
    assert choose_result(draw_slow_gateway(seed), with_excuse=UNDECIDED, without_excuse=PASSED) == PASSED
    assert choose_result(draw_flood(seed), with_excuse=UNDECIDED, without_excuse=PASSED) == UNDECIDED


@pytest.mark.parametrize("seed", range(4))
def test_loss_that_the_trouble_would_excuse_counts_only_behind_a_slow_gateway(seed):
    assert choose_result(draw_slow_gateway(seed), with_excuse=PASSED, without_excuse=LOST) == LOST
    doubt = choose_result(draw_flood(seed), with_excuse=PASSED, without_excuse=LOST)
    assert (doubt.verdict, doubt.remedy) == (Verdict.UNKNOWN, Remedy.SEND_LESS)
