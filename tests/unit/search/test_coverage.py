"""What a search says that it has met: the same anywhere, for any protocol, and never in the way of a run or a bug."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from copy import deepcopy
from random import Random

import pytest
from brownout.cli.explore import PLOT_HEIGHT, PLOT_WIDTH, exploration_to_json, format_progress_note, plot_ascii_curve
from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from brownout.history.types import BoardEvent, History
from brownout.labs.simulated.runs import Simulated, simulate
from brownout.search.coverage import coverage_states
from brownout.search.explore import explore_seeds
from brownout.search.novelty import MAX_CURVE_POINTS, MIN_SEEDS, CoverageGrowth
from brownout.search.one_seed import try_seed
from brownout.search.seed_runs import plan_seed
from hypothesis import given
from hypothesis import strategies as st
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

RIG = load_rig("sim")
PRINT_STATES_SCRIPT = """
import json, sys
from brownout import load_campaign, load_rig
from brownout.search.one_seed import try_seed
print(json.dumps({name: sorted(try_seed(load_campaign(name), load_rig("sim"), 3).met) for name in sys.argv[1:]}))
"""


def simulate_seed(name: str, seed: int) -> Simulated:
    run_plan, noise = plan_seed(load_campaign(name), RIG, seed)
    return simulate(run_plan, RIG, weather=noise)


def test_state_hashes_are_stable_across_processes() -> None:
    names = ["commit", *quick_or_long((), ("stake",))]
    environment = {**os.environ, "PYTHONHASHSEED": "4711"}
    result = subprocess.run(
        [sys.executable, "-c", PRINT_STATES_SCRIPT, *names], env=environment, capture_output=True, check=True
    )
    subprocess_states = json.loads(result.stdout)
    for name in names:
        local_states = try_seed(load_campaign(name), RIG, 3).met
        assert sorted(local_states) == subprocess_states[name]
        assert len(local_states) > 50
        assert max(local_states) < 2**53


def test_collecting_states_leaves_history_unchanged() -> None:
    simulated = simulate_seed("commit", 4)
    history = deepcopy(simulated.history)
    assert coverage_states(simulated.history) == coverage_states(history)
    assert simulated.history == history
    assert simulate_seed("commit", 4).trace_hash == simulated.trace_hash


def test_different_seeds_reach_different_states() -> None:
    first_states, second_states = (coverage_states(simulate_seed("commit", seed).history) for seed in (1, 2))
    assert first_states & second_states
    assert second_states - first_states


# Protocols of one's own.

VALUES = st.none() | st.booleans() | st.integers(-(2**63), 2**63) | st.text(max_size=3)
FIELDS = st.fixed_dictionaries(dict.fromkeys(("height", "turn", "part", "what"), VALUES))
EVENTS = st.lists(st.tuples(st.sampled_from(["b1", "b2"]), st.integers(1, 3), st.sampled_from("uvwx"), FIELDS))
CUSTOM_VOTES_SOURCE = (
    'VOTES = (("u", "vote {part}", "height", "turn", "what"), ("v", "decision", "height", "", "=yes"))'
)


@pytest.mark.long
@given(EVENTS, st.sampled_from([CUSTOM_VOTES_SOURCE, ""]))
def test_custom_protocol_events_always_yield_states(
    event_specs: list[tuple[str, int, str, dict[str, object]]], source: str
) -> None:
    events = [
        BoardEvent(board, boot, sequence, sequence, sequence, kind, fields, sequence * 10**6, "serial")
        for sequence, (board, boot, kind, fields) in enumerate(event_specs, 1)
    ]
    history = History([], events, [], [], {}, {"protocols": ["own"], "sources": {"own.py": source}})
    assert bool(coverage_states(history)) == bool(events)


# What is said of them.

STATES_PER_SEED = st.lists(st.frozensets(st.integers(0, 40)), min_size=1, max_size=60)


@given(STATES_PER_SEED, st.randoms(use_true_random=False))
def test_novelty_is_independent_of_seed_order(states_per_seed: list[frozenset[int]], random: Random) -> None:
    in_order, shuffled = CoverageGrowth(), CoverageGrowth()
    assert (
        sum(in_order.add_seed(seed_states, 1.0) for seed_states in states_per_seed)
        == in_order.state_count
        == len(frozenset().union(*states_per_seed))
    )
    random.shuffle(states_per_seed)
    for seed_states in states_per_seed:
        shuffled.add_seed(seed_states, 1.0)
    assert (in_order.state_count, in_order.expected_new_states(), in_order.format_advice()) == (
        shuffled.state_count,
        shuffled.expected_new_states(),
        shuffled.format_advice(),
    )
    assert in_order.expected_new_states() >= 0
    assert json.loads(json.dumps(in_order.to_json())) == in_order.to_json()


def test_novelty_estimate_predicts_new_states() -> None:
    """Species of which most are rare; the estimate is the lower bound that it is meant to be, and a near one."""
    random, novelty = Random(1), CoverageGrowth()
    probabilities = [random.random() ** 6 for _ in range(1000)]

    def try_seeds(seed_count: int) -> None:
        for _ in range(seed_count):
            novelty.add_seed(
                [state for state, probability in enumerate(probabilities) if random.random() < probability], 0.0
            )

    try_seeds(50)
    while novelty.seeds < 800:
        predicted, state_count_before = novelty.expected_new_states(), novelty.state_count
        try_seeds(novelty.seeds)
        assert novelty.state_count - state_count_before == pytest.approx(predicted, rel=0.35)


def test_saturated_search_does_not_advise_stopping() -> None:
    search = explore_seeds(load_campaign("commit"), [3] * MIN_SEEDS, RIG, jobs=1)
    assert search.novelty.seeds == MIN_SEEDS
    assert search.novelty.last_new_seeds == 1
    assert search.novelty.should_continue is False
    assert search.novelty.format_advice().endswith("further seeds can still find one.")
    assert "worth" not in format_progress_note(search)
    report = json.loads(json.dumps(exploration_to_json(search, "commit", "sim")))
    assert report["coverage"]["worth_it"] is False
    assert report["coverage"]["seeds_since_new"] == MIN_SEEDS - 1


def test_violation_is_reported_without_new_states() -> None:
    campaign = load_campaign("byzantine-beyond")
    seed = next(seed for seed in range(1, 50) if try_seed(campaign, RIG, seed).is_violation)
    search = explore_seeds(campaign, [seed, seed], RIG, jobs=1, stop_at_first=False)
    assert search.novelty.last_new_seeds == 1
    assert [seed_result.seed for seed_result in search.violations] == [seed, seed]
    first, second = json.loads(json.dumps(exploration_to_json(search, campaign.name, "sim")))["violations"]
    assert first["replay"] == second["replay"] == f"brownout explore byzantine-beyond --seed {seed}"


def test_coverage_curve_has_bounded_length() -> None:
    novelty = CoverageGrowth()
    for seed in range(10_000):
        novelty.add_seed([seed // 10], 0.0)
    assert MAX_CURVE_POINTS / 2 <= len(novelty.curve) <= MAX_CURVE_POINTS + 1
    assert novelty.curve == sorted(set(novelty.curve))
    assert novelty.curve[-1] == (10_000, 1_000)


@given(st.lists(st.tuples(st.integers(1, 10**6), st.integers(0, 10**4)), max_size=80))
def test_ascii_curve_is_monotonic_and_fits(steps: list[tuple[int, int]]) -> None:
    points, x, y = [], 0, 0
    for x_step, y_step in steps:
        x, y = x + x_step, y + y_step
        points.append((x, y))
    lines = plot_ascii_curve(points, "seeds", "states")
    assert bool(lines) == (len(points) > 1 and points[0][1] < points[-1][1])
    if lines:
        plot_rows = [line.partition("|")[2].ljust(PLOT_WIDTH) for line in lines[:PLOT_HEIGHT]]
        columns = ["".join(column) for column in zip(*plot_rows, strict=True)]
        assert all(column.count("*") == 1 for column in columns)
        heights = [PLOT_HEIGHT - column.index("*") for column in columns]
        assert heights == sorted(heights)
        assert (heights[0], heights[-1]) == (1, PLOT_HEIGHT)
        assert lines[0].split()[0] == str(y)
        assert lines[-1].split() == [str(points[0][0]), str(x), "seeds"]
