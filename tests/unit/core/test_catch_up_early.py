"""With `catch_up_early`, boards ask for what they have missed as soon as they have a reason, and within bounds."""

from __future__ import annotations

from collections import Counter

import pytest
from brownout import load_campaign, plan
from brownout.cli.benchmarks.catching_up import CASES, CatchUp, iter_catch_ups, make_campaign
from brownout.config.rig.sim_timing import SimSettings
from brownout_node.core import schema
from cli_runner import run_in_process
from gossip_cluster import GossipCluster
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim
from vote_cluster import make_vote_cluster, submit_many_puts, vote_protocol

LONG_MS = 600_000  # no timer of this length expires in a test
LISTENER = """
from . import schema

EVENTS = ((200, "heard_of", "board:u"),)


class Listener:
    kinds = operations = ()

    def __init__(self, node, stored):
        self.node = node

    def on_message(self, source, kind, fields):
        pass

    def on_start(self):
        pass

    def on_reachable(self, board):
        self.node.emit(200, (board,))


PROTOCOL = Listener
"""


def bring_link_up(cluster, board):
    cluster.receive(board, board, b"")


def make_silent_store(count=5, **options):
    """Rumours are lost, and no repair is due."""
    cluster = GossipCluster(count, protocols=["gossip"], sync_period_ms=LONG_MS, latency_ms=(1, 1), **options)
    cluster.drop = lambda sent, _target: sent.kind == schema.RUMOUR
    return cluster


@pytest.mark.parametrize("is_early", [0, 1])
def test_link_up_repairs_stores_in_both_directions(is_early):
    cluster = make_silent_store(catch_up_early=is_early)
    for number in range(20):
        cluster.write(2 + number % 4, f"theirs-{number}", "v")
    cluster.write(1, "ours", "v")
    bring_link_up(cluster, 1)
    cluster.run(40)
    assert (cluster.values_on_boards("ours") == {"v"}) == bool(is_early)
    assert (len(cluster.gossip(1).items) > 5) == bool(is_early)


def test_comparison_is_answered_without_items():
    cluster = make_silent_store(30)
    for board in range(2, 31):
        cluster.write(board, f"key-{board}", "v")
    bring_link_up(cluster, 1)
    cluster.run(40)
    repairs = [message.fields for message in cluster.sent if message.kind == schema.REPAIR]
    assert [items for exchange, _is_last, items, *_rest in repairs if exchange == 0] == [[]] * 4


def test_full_answer_of_earlier_release_starts_repair():
    cluster = make_silent_store(2)
    cluster.write(2, "key", "v")
    update = cluster.gossip(2).items["key"][0]
    cluster.inject(2, 1, schema.REPAIR, (0, True, [update], [(2, 1)], 0))
    cluster.run(5)
    assert cluster.read(1, "key") == "v"


def test_rumour_after_gap_starts_repair():
    cluster = GossipCluster(2, protocols=["gossip"], sync_period_ms=5000, gossip_rounds=1, latency_ms=(1, 1))
    cluster.require_eventually(lambda: (1, schema.SYNC) in [(sent.source, sent.kind) for sent in cluster.sent], 6000)
    cluster.run(300)
    cluster.cut_link(2, 1)
    cluster.write(2, "missed", "v")
    cluster.run(300)
    cluster.heal()
    cluster.write(2, "heard", "v")
    cluster.run(10)
    assert cluster.read(1, "missed") == "v"


@pytest.mark.parametrize("put_count", [30, 80])  # within the log, and beyond it
def test_link_up_fetches_log_without_pause(put_count):
    cluster = make_vote_cluster(3, latency_ms=(1, 1), fetch_period_ms=LONG_MS, propose_timeout_ms=20)
    cluster.power_off(3)
    submit_many_puts(cluster, put_count)
    cluster.run(200)
    cluster.power_on(3)
    bring_link_up(cluster, 3)
    cluster.run(90)  # less than any timer, and about 2 ms for each page
    assert vote_protocol(cluster, 3).digest() == vote_protocol(cluster, 1).digest()


def test_isolated_board_pings_ever_less_often():
    cluster = GossipCluster(3, protocols=["membership"])
    bring_link_up(cluster, 1)
    cluster.isolate(1)
    cluster.run(200_000)
    pings = Counter(sent.time_ms // 10_000 for sent in cluster.sent if (sent.source, sent.kind) == (1, schema.PING))
    assert 150 < pings[0] < 260 and pings[19] < 60


def test_end_of_large_split_causes_few_comparisons():
    cluster = GossipCluster(24)
    cluster.split([range(1, 13), range(13, 25)])
    cluster.run(12_000)
    cluster.heal()
    cluster.require_eventually(cluster.are_all_alive, 20_000)
    comparisons = [sent for sent in cluster.sent if sent.kind == schema.SYNC and sent.fields[0] == 0]
    per_half_second = Counter((sent.source, sent.time_ms // 500) for sent in comparisons)
    assert 0 < max(per_half_second.values()) <= 8  # half a second touches two probe periods


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_catch_up_is_quick_after_each_fault(case):
    run = run_on_sim(make_campaign(case, 1, fault_count=2), traced=False, checked=False, examined=False)
    catch_ups = list(iter_catch_ups(run.history))
    assert {catch_up.part for catch_up in catch_ups} == {"store", "log"}
    # What was missed takes its round trips and writes in any case.
    longest_wait_ms = max(catch_up.took_ms - catch_up.least_ms(SimSettings()) for catch_up in catch_ups)
    assert longest_wait_ms < {"cut": 10, "isolate": 115, "split": 295}[case.fault["kind"]]


def test_limit_counts_a_round_trip_per_page():
    sim = SimSettings(latency_ms=(1.0, 1.0), work_ms=0.5, program_ms=2.0)
    assert CatchUp("store", 0.0, 9).least_ms(sim) == 3 * 7.0
    assert CatchUp("log", 0.0, 9).least_ms(sim) == 2 * 7.0


@pytest.mark.rest
def test_own_protocol_hears_of_returns_and_replays(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "listener.py").write_text(LISTENER, encoding="utf-8")
    (tmp_path / "listen.toml").write_text(
        '[campaign]\nname = "listen"\nduration_s = 7\nvoters = 3\nprotocols = ["membership", "listener.py"]\n'
        '[[fault]]\nkind = "cut"\nselect = ["b3"]\nat_s = 1\nfor_s = 4\n',
        encoding="utf-8",
    )
    events = run_on_sim(load_campaign("listen.toml")).history.events
    heard = [(event.board, event.boot, event.fields["board"]) for event in events if event.kind == "heard_of"]
    first_links = [(board, 1, schema.ALL) for board in ("b1", "b2", "b3")]
    assert sorted(heard) == sorted([*first_links, ("b3", 2, schema.ALL), ("b1", 1, 3), ("b2", 1, 3)])
    assert run_in_process("run", "listen.toml", "--rig", "sim", "--seed", "1").returncode == 0
    assert run_in_process("replay").returncode == 0


@pytest.mark.parametrize(("timing", "is_early"), [("", 0), ("[timing]\ncatch_up_early = 1", 1)])
def test_steps_keep_the_timers_unless_they_ask(timing, is_early):
    campaign = parse_campaign_text(f'step = [{{ wait_ms = 1 }}]\n[campaign]\nname = "c"\nduration_s = 1\n{timing}')
    assert plan(campaign, SIM_RIG, 1).configuration["catch_up_early"] == is_early
