"""Clients wait at most once for an absent voter, and briefly; slow, jittery and distant voters lose nothing by that."""

from __future__ import annotations

import random
from itertools import combinations, pairwise

import pytest
from brownout import plan
from brownout_node.core import schema
from gossip_cluster import GossipCluster
from sim_runner import SIM_RIG, parse_campaign_text
from thoroughness import quick_or_long
from vote_cluster import PUT, execute_command, make_vote_cluster, round_proposer, vote_protocol, wait_for_same_state

TICK_MS, PROPOSE_TIMEOUT_MS = 50, 400
CALM_WRITE_COUNT = 12  # enough for the boards to have timed each other


def time_writes(cluster, boards, count, pause_ms=20):
    """The milliseconds that each of several writes takes, one after the other, through the boards in turn."""
    took_ms = []
    for number in range(count):
        cluster.run(pause_ms)
        start_ms = cluster.now_ms
        execute_command(cluster, boards[number % len(boards)], PUT, "key", str(number))
        took_ms.append(cluster.replies[-1].time_ms - start_ms)
    return took_ms


def count_further_rounds(cluster):
    return len({(event.fields["height"], event.fields["round"]) for event in cluster.find_events("round")})


def keep_only_links(cluster, links):
    cluster.split()
    cluster.cut_links -= {*links, *((target, source) for source, target in links)}


@pytest.mark.repeats(keep=8)
@pytest.mark.parametrize("seed", range(60))
def test_clients_wait_once_and_briefly(seed):
    draw = random.Random(seed)
    voter_count = draw.choice((3, 5, 5, 7))
    cluster = make_vote_cluster(voter_count, seed=seed, latency_ms=(1, 3))
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT + draw.randrange(voter_count))
    absent = draw.sample(cluster.voters, draw.randint(1, voter_count // 2))
    present = [board for board in cluster.voters if board not in absent]
    cluster.split([absent, present])
    took_ms = sorted(time_writes(cluster, present, 2 * voter_count))
    # A round that is skipped takes two message delays, and one that decides takes four with the request.
    without_wait_ms = 3 * (4 + 2 * len(absent))
    assert took_ms[-2] <= without_wait_ms
    assert took_ms[-1] <= without_wait_ms + 2 * TICK_MS


def test_without_the_setting_each_turn_costs_the_timeout():
    cluster = make_vote_cluster(5, notice_absence=0)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    cluster.power_off(5)
    assert sum(took_ms >= PROPOSE_TIMEOUT_MS for took_ms in time_writes(cluster, (1, 2, 3), 10)) == 2


def test_returned_voter_gets_its_turns_again():
    cluster = make_vote_cluster(5)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    cluster.power_off(5)
    time_writes(cluster, (1, 2), 10)
    cluster.power_on(5)
    time_writes(cluster, (1, 2), 10, pause_ms=100)
    round_count = count_further_rounds(cluster)
    time_writes(cluster, (1, 2), 10)
    assert count_further_rounds(cluster) == round_count


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("seed", range(20))
def test_delay_raises_the_patience_unless_a_voter_has_just_returned(seed):
    draw = random.Random(seed)
    cluster = make_vote_cluster(5, seed=seed)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    node, attendance = cluster.node(1), vote_protocol(cluster, 1).attendance

    def hear_after(board, pause_ms, delay_ms):
        node.now_ms += pause_ms
        attendance.debts.clear()
        attendance.expect(node.config.voters, 100)
        node.now_ms += delay_ms
        attendance.settle(board, 100, True)
        return attendance.find_patience_ms()

    calm_ms, delay_ms = attendance.find_patience_ms(), draw.randint(50, 200)
    assert hear_after(5, 0, draw.randint(PROPOSE_TIMEOUT_MS, 5000)) <= calm_ms < delay_ms
    assert hear_after(2, draw.randrange(PROPOSE_TIMEOUT_MS), delay_ms) <= calm_ms
    assert hear_after(2, PROPOSE_TIMEOUT_MS, delay_ms) > delay_ms


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(10))
def test_light_load_forgets_a_late_vote_within_seconds(seed):
    draw = random.Random(seed)
    cluster = make_vote_cluster(5, seed=seed)
    time_writes(cluster, cluster.voters, 80)  # the windows have reached their full length
    attendance, delay_ms = vote_protocol(cluster, 1).attendance, draw.randint(100, 300)
    attendance.debts[2] = 0, cluster.node(1).now_ms
    cluster.node(1).now_ms += delay_ms
    attendance.settle(2, 0, True)
    assert attendance.find_patience_ms() > delay_ms
    for _write in range(12):
        cluster.run(draw.randint(1000, 2000))
        time_writes(cluster, cluster.voters, 1)
    assert attendance.find_patience_ms() < 50


def test_divided_votes_do_not_wait_for_absent_voters():
    """Of the three voters that are left, one misses a proposal. Only the absent two could still complete a quorum."""
    cluster = make_vote_cluster(5)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    cluster.split([(1, 2, 3), (4, 5)])
    time_writes(cluster, (1,), 5)
    while round_proposer(cluster) != 1:
        time_writes(cluster, (1,), 1)
    cluster.drop = lambda sent, target: target == 3 and sent.kind != schema.REQUEST and sent.fields[1:2] == (0,)
    cluster.call_at(cluster.now_ms + 20 + 2 * TICK_MS, setattr, cluster, "drop", None)
    assert time_writes(cluster, (1,), 1)[0] < 300  # the timeout for votes


def test_propose_timeout_stays_the_upper_bound():
    cluster = make_vote_cluster(3, latency_ms=(30, 30), propose_timeout_ms=70)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    assert wait_for_same_state(cluster)
    proposer = round_proposer(cluster)
    cluster.power_off(proposer)
    cluster.run(100)
    start_ms, board = cluster.now_ms, cluster.running[0]
    time_writes(cluster, (board,), 1, pause_ms=0)
    first_vote = next(event for event in cluster.find_events("prevoted") if event.time_ms > start_ms)
    assert first_vote.board == board and 70 <= first_vote.time_ms - start_ms <= 70 + TICK_MS


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("seed", range(30))
def test_slow_and_jittery_boards_need_no_further_round(seed):
    draw = random.Random(seed)
    least_ms = draw.choice((1, 20, 60))
    cluster = make_vote_cluster(5, seed=seed, latency_ms=(least_ms, least_ms + draw.choice((10, 40, 100))))
    time_writes(cluster, cluster.voters, 50, pause_ms=draw.choice((0, 100)))
    assert count_further_rounds(cluster) <= 1


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("seed", range(30))
def test_far_end_of_a_chain_gets_its_commands_decided(seed):
    """The others are busy with commands of their own, and never hear the board that holds this one."""
    draw = random.Random(seed)
    cluster = make_vote_cluster(5, seed=seed)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    far, neighbour, *others = draw.sample(cluster.voters, 5)
    chain = list(pairwise((far, neighbour, *others)))
    keep_only_links(cluster, chain if seed % 2 else [*chain, *combinations(others, 2)])
    for number in range(60):
        cluster.call_at(
            cluster.now_ms + 50 * number,
            cluster.deliver_command,
            others[1],
            2000 + number % 8,
            number + 1,
            PUT,
            "a",
            "b",
            None,
        )
    assert max(time_writes(cluster, (far,), 3)) < 2500


def test_rounds_do_not_race_while_no_proposal_arrives():
    cluster = make_vote_cluster(5)
    time_writes(cluster, cluster.voters, CALM_WRITE_COUNT)
    cluster.drop = lambda sent, _target: sent.kind == schema.PROPOSAL
    cluster.deliver_command(1, 1002, 1, PUT, "key", "value", None)
    cluster.run(3000)
    assert vote_protocol(cluster, 1).round <= len(cluster.voters) + 2


@pytest.mark.parametrize(("notices", "pings_per_period"), [(0, 1), (1, 2)])
def test_both_halves_of_an_even_split_look_for_each_other(notices, pings_per_period):
    cluster = GossipCluster(4, protocols=["membership"], notice_absence=notices)
    cluster.split([(1, 2), (3, 4)])
    cluster.run(10_000)
    earlier_count = len(cluster.sent)
    cluster.run(10_000)
    for board in (1, 2, 3, 4):
        pings = [sent for sent in cluster.sent[earlier_count:] if (sent.source, sent.kind) == (board, schema.PING)]
        assert round(len(pings) / 20) == pings_per_period


@pytest.mark.parametrize(("timing", "notices"), [("", 0), ("[timing]\nnotice_absence = 1", 1)])
def test_steps_keep_the_full_timeouts_unless_they_ask(timing, notices):
    campaign = parse_campaign_text(f'step = [{{ wait_ms = 1 }}]\n[campaign]\nname = "c"\nduration_s = 1\n{timing}')
    assert plan(campaign, SIM_RIG, 1).configuration["notice_absence"] == notices


def find_longest_stall_in_a_ring_ms(seed, notice_absence):
    draw = random.Random(seed)
    cluster = make_vote_cluster(5, seed=seed, latency_ms=(1, 4), notice_absence=notice_absence)
    time_writes(cluster, cluster.voters, 20)
    ring = draw.sample(cluster.voters, 5)
    keep_only_links(cluster, list(pairwise([*ring, ring[0]])))
    start_ms = cluster.now_ms
    for number in range(12):
        command = (draw.choice(ring), 2000 + number % 8, number + 1, PUT, "a", "b", None)
        cluster.call_at(start_ms + 125 * number + draw.randrange(100), cluster.deliver_command, *command)
    cluster.run(2500)
    decided_ms = {}
    for event in cluster.find_events("decided"):
        if event.time_ms > start_ms:
            decided_ms.setdefault(event.fields["height"], event.time_ms)
    return max(later - earlier for earlier, later in pairwise([start_ms, *decided_ms.values()]))


@pytest.mark.rest
def test_ring_stalls_no_longer_than_without_the_rule():
    seeds = range(quick_or_long(3, 40))
    with_rule_ms, without_ms = (max(find_longest_stall_in_a_ring_ms(seed, rule) for seed in seeds) for rule in (1, 0))
    assert with_rule_ms <= without_ms
