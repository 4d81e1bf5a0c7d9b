"""SWIM holds what it promises: the dead are found in time, the living are not buried, incarnations never fall."""

from __future__ import annotations

import functools
import random
from typing import Any

import pytest
from brownout_node.core import codec, schema
from gossip_cluster import GossipCluster
from thorough import many

PROBE_MS = 500
SUSPICION_MS = 2000
ALIVE, SUSPECT, DEAD = schema.ALIVE, schema.SUSPECT, schema.DEAD


def members(count: int, seed: int = 1, **options: Any) -> GossipCluster:
    return GossipCluster(count, seed, protocols=["membership"], **options)


def detection_bound_ms(count: int) -> int:
    """First detection within 2n - 1 periods, one to fail in, the suspicion, and ticks up to 50 ms late."""
    return (2 * count) * (PROBE_MS + 50) + SUSPICION_MS + 100


def incarnation(cluster: GossipCluster, board: int) -> int:
    """What the board's own journal promises."""
    packed = cluster.boards[board].journal.get(schema.JOURNAL_INCARNATION)
    return int(codec.unpack("u", packed)[0])


@pytest.mark.parametrize("count", [2, 3, 5, 16])
@pytest.mark.parametrize("seed", range(1, many(2, 4)))
def test_a_dead_board_is_dead_everywhere_within_the_bound(count: int, seed: int) -> None:
    cluster = members(count, seed)
    cluster.run(cluster.random.randrange(3000, 6000))
    victim = cluster.random.randrange(count) + 1
    cluster.power_off(victim)
    cluster.need(
        lambda: all(cluster.membership(board).state_of(victim) == DEAD for board in cluster.running),
        detection_bound_ms(count),
    )
    for board in cluster.running:
        assert victim not in cluster.membership(board).alive()
        assert set(cluster.membership(board).alive()) == set(cluster.running) - {board}


@pytest.mark.parametrize("count", [5, 20])
def test_nobody_is_suspected_while_nothing_is_lost(count: int) -> None:
    cluster = members(count, latency_ms=(1, 60))
    cluster.run(120_000)
    assert cluster.all_alive()
    assert cluster.told("member") == []


@pytest.mark.parametrize(("count", "loss_percent"), [(8, 10), (16, 10), (8, 20)])
def test_suspicions_of_the_living_are_refuted_under_loss(count: int, loss_percent: int) -> None:
    for seed in range(1, many(2, 3)):
        cluster = members(count, seed, loss_percent=loss_percent)
        cluster.run(60_000)
        changes = cluster.told("member")
        assert sum(event.fields["state"] == SUSPECT for event in changes) > 10  # otherwise this tests nothing
        assert not [event for event in changes if event.fields["state"] == DEAD]
        cluster.calm()
        cluster.need(cluster.all_alive, 2 * SUSPICION_MS)


@pytest.mark.parametrize("wipe", [False, True])
def test_incarnations_are_durable_before_use_and_never_fall(wipe: bool) -> None:
    cluster = members(4)
    heard: dict[int, int] = {}

    def check(sent: Any) -> None:
        for board, _, number in sent.fields[-1]:
            if board == sent.source:
                assert number <= incarnation(cluster, board)  # it was durable before it left
                assert wipe or number >= heard.get(board, 0)
                heard[board] = number

    cluster.on_sent.append(check)
    for _ in range(6):
        cluster.run(cluster.random.randrange(500, 9000))
        before = incarnation(cluster, 2)
        cluster.power_off(2)
        cluster.run(cluster.random.randrange(100, 9000))
        if wipe:
            cluster.wipe(2)
        cluster.power_on(2)
        assert incarnation(cluster, 2) >= (1 if wipe else before + 1)
        assert cluster.told("boot")[-1].fields["incarnation"] == incarnation(cluster, 2)
        cluster.need(cluster.all_alive, detection_bound_ms(4))
        cluster.run(2000)
        assert incarnation(cluster, 2) > before or wipe
    assert cluster.told("member")


def test_a_wiped_board_that_hears_it_is_dead_refutes_above_its_old_incarnation() -> None:
    cluster = members(5)
    for _ in range(7):
        cluster.run(300)
        cluster.reboot(3)
    cluster.run(6000)
    old = incarnation(cluster, 3)
    assert old >= 8
    cluster.power_off(3)
    cluster.run(detection_bound_ms(5))
    assert {view[2] for view in cluster.views().values()} == {DEAD}
    cluster.wipe(3)
    cluster.power_on(3)
    assert incarnation(cluster, 3) == 1
    cluster.need(cluster.all_alive, 4 * PROBE_MS)
    assert incarnation(cluster, 3) == old + 1
    own = [event for event in cluster.told("member") if event.board == 3 and event.fields["board"] == 3]
    assert [(event.fields["state"], event.fields["incarnation"]) for event in own] == [(ALIVE, old + 1)]


@pytest.mark.parametrize(
    ("count", "bound_ms"), [(5, 8_000), (20, 15_000), pytest.param(50, 25_000, marks=pytest.mark.long)]
)
def test_after_a_partition_heals_everybody_is_alive_again(count: int, bound_ms: int) -> None:
    cluster = members(count, latency_ms=(1, 20))
    cluster.run(2000)
    half = list(cluster.boards)[: count // 2]
    cluster.split([half, [board for board in cluster.boards if board not in half]])
    cluster.run(detection_bound_ms(count))
    for board, view in cluster.views().items():
        side = [(other in half) == (board in half) for other in cluster.boards]
        assert [state == ALIVE for state in view] == side
    cluster.heal()
    while not cluster.all_alive():
        cluster.run(100)
        assert cluster.now_ms < 2000 + detection_bound_ms(count) + bound_ms
    changes = len(cluster.told("member"))
    cluster.run(10_000)
    assert len(cluster.told("member")) == changes


def test_old_deaths_do_not_bury_the_living() -> None:
    # One board was cut off, holds all others for dead, and tells everybody so when it is back.
    cluster = members(10)
    cluster.run(2000)
    cluster.isolate(4)
    cluster.need(lambda: cluster.views()[4].count(DEAD) == 9, detection_bound_ms(10))
    cluster.heal()
    healed_ms = cluster.now_ms
    cluster.need(cluster.all_alive, 15_000)
    cluster.run(10_000)
    buried = [e for e in cluster.told("member") if e.time_ms > healed_ms and e.fields["state"] == DEAD]
    assert buried == []


@pytest.mark.parametrize("pair", [((2, 5),), ((2, 5), (5, 2))])
def test_helpers_rescue_a_pair_that_does_not_hear_each_other(pair: tuple[tuple[int, int], ...]) -> None:
    cluster = members(5)
    for source, target in pair:
        cluster.cut_link(source, target)
    cluster.run(60_000)
    assert cluster.told("member") == []
    assert sum(sent.kind == schema.PING_REQUEST for sent in cluster.sent) > 10


@pytest.mark.parametrize("count", [2, 5, pytest.param(17, marks=pytest.mark.long)])
def test_a_lap_leaves_nobody_waiting_longer_than_2n_minus_1_periods(count: int) -> None:
    cluster = members(count)
    last: dict[tuple[int, int], int] = {}
    longest = 0
    turns: dict[int, int] = {}
    cluster.run(count * 20 * PROBE_MS)
    for sent in cluster.sent:
        if sent.kind == schema.PING:
            turn = turns[sent.source] = turns.get(sent.source, 0) + 1
            longest = max(longest, turn - last.get((sent.source, sent.to), 0))
            last[sent.source, sent.to] = turn
    assert len(last) == count * (count - 1)
    assert longest <= 2 * count - 1


@pytest.mark.long  # tests/theory/test_first_detection.py has it for fewer boards
def test_random_targets_detect_as_fast_as_the_published_mean() -> None:
    # Target order is one method; with uniformly random targets the first failed probe follows the SWIM paper's formula.
    count, periods = 16, []
    for seed in range(1, 121):
        cluster = members(count, seed, suspicion_ms=60_000)
        chooser = random.Random(seed)
        for board in cluster.boards:
            membership = cluster.membership(board)
            others = [index for index in range(count) if index != board - 1]
            membership.next_target = functools.partial(chooser.choice, others)
        cluster.run(1000 + chooser.randrange(1000))
        victim = chooser.randrange(count) + 1
        cluster.power_off(victim)
        sent_before = len(cluster.sent)
        crashed_ms = cluster.now_ms

        def probed(cluster: GossipCluster = cluster, start: int = sent_before, victim: int = victim) -> bool:
            return any(sent.kind == schema.PING and sent.to == victim for sent in cluster.sent[start:])

        cluster.need(probed, 60_000)
        periods.append((cluster.now_ms - crashed_ms) // PROBE_MS + 1)  # the formula counts periods that were begun
    mean = sum(periods) / len(periods)
    expected = 1 / (1 - (1 - 1 / (count - 1)) ** (count - 1))
    assert abs(mean - expected) < 0.2, (mean, expected)


def test_fifty_boards_send_about_one_probe_each_period() -> None:
    cluster = members(50)
    cluster.run(5000)
    cluster.sent.clear()
    cluster.run(20_000)
    probes = sum(sent.kind == schema.PING for sent in cluster.sent)
    assert 0.8 <= probes / (50 * 20_000 / PROBE_MS) <= 1.05
    assert len(cluster.sent) <= 2.05 * probes  # and its answer
    assert cluster.largest_message <= 100
    assert cluster.told("member") == []


def test_rubbish_changes_nothing() -> None:
    cluster = members(3)
    cluster.run(1000)
    before = {board: cluster.membership(board).digest() for board in cluster.boards}
    rubbish = [(99, DEAD, 5), (2, 7, 100), (2, DEAD, 1 << 62), (1, SUSPECT, 1 << 40), (2, DEAD, 0)]
    for kind, fields in (
        (schema.PING, (1, rubbish)),
        (schema.ACK, (12345, 99, rubbish)),
        (schema.ACK, (12345, 1, rubbish)),
        (schema.PING_REQUEST, (1, 99, rubbish)),
        (schema.PING_REQUEST, (1, 1, rubbish)),
    ):
        cluster.inject(3, 1, kind, fields)
    assert {board: cluster.membership(board).digest() for board in cluster.boards} == before
    stranger = codec.encode_message(7, 77, 1, 9, schema.PING, (1, [(2, DEAD, 9)]))
    cluster.receive(77, 1, stranger)
    assert cluster.membership(1).state_of(2) == ALIVE
    assert cluster.membership(1).state_of(77) == DEAD


def test_messages_stay_small_with_the_largest_roster_and_incarnations() -> None:
    cluster = members(200)
    cluster.run(700)
    updates = [(board, SUSPECT, (1 << 30) - 2) for board in range(2, 10)]
    cluster.inject(2, 1, schema.PING, (1, updates))
    cluster.run(600)
    assert cluster.largest_message <= schema.MAX_MESSAGE


def test_one_seed_is_one_run() -> None:
    def run() -> Any:
        cluster = members(6, seed=9, loss_percent=20)
        cluster.run(30_000)
        return cluster.sent, cluster.events

    assert run() == run()


def test_a_lone_board_has_nobody_to_probe() -> None:
    cluster = members(1)
    cluster.run(5000)
    assert cluster.sent == []
    assert cluster.membership(1).alive() == []
