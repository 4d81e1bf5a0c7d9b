"""Relays find bugs that need several unfinished attempts, and the quick loop shares its steps out as it says."""

from collections import Counter

import pytest
from brownout.search.quick import chances
from brownout.search.quick.search import QuickSearch
from quick_searches import list_failed_checks, search_quickly, write_published
from sim_runner import SIM_RIG

pytestmark = pytest.mark.rest


@pytest.fixture
def only_relays(monkeypatch):
    monkeypatch.setattr(chances, "RELAY_STEPS_SHARE", 100)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("bug", ["stale-promise-counted", "accepted-ballot-not-stored"])
def test_relays_find_a_second_value_in_paxos(tmp_path, only_relays, bug, seed):
    assert list_failed_checks(search_quickly(write_published(tmp_path, bug), 300_000, seed))


def test_relays_raise_no_suspicion_of_sound_paxos(tmp_path, only_relays):
    search = QuickSearch(write_published(tmp_path, "paxos"), SIM_RIG, 1)
    with search.running():
        while search.cluster.executed_call_count < 20_000:
            assert search.find_suspect() is None


def test_each_size_of_cluster_gets_about_as_many_steps_per_board(tmp_path):
    search, step_counts = QuickSearch(write_published(tmp_path, "raft"), SIM_RIG, 1), Counter()
    with search.running():
        while (first_step := search.cluster.executed_call_count) < 30_000:
            search.find_suspect()
            step_counts[len(search.cluster.boards)] += search.cluster.executed_call_count - first_step
    smaller_count, larger_count = sorted(step_count / size for size, step_count in step_counts.items())
    assert smaller_count > 0.7 * larger_count
