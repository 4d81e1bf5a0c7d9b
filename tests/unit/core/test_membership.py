"""SWIM holds what it promises: the dead are found in time, the living are not buried, incarnations never fall."""

from __future__ import annotations

import functools
import random
from typing import Any

import pytest
from brownout_node.core import codec, schema
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long

PROBE_PERIOD_MS = 500
SUSPICION_MS = 2000
ALIVE, SUSPECT, DEAD = schema.ALIVE, schema.SUSPECT, schema.DEAD


def make_membership_cluster(board_count: int, seed: int = 1, **options: Any) -> GossipCluster:
    return GossipCluster(board_count, seed, protocols=["membership"], **options)


def detection_bound_ms(board_count: int) -> int:
    """First detection within 2n - 1 periods, one to fail in, the suspicion, and ticks up to 50 ms late."""
    return (2 * board_count) * (PROBE_PERIOD_MS + 50) + SUSPICION_MS + 100


def stored_incarnation(cluster: GossipCluster, board: int) -> int:
    """What the board's own journal promises."""
    packed = cluster.boards[board].journal.get(schema.JOURNAL_INCARNATION)
    return int(codec.unpack("u", packed)[0])


@pytest.mark.parametrize("board_count", [2, 3, 5, 16])
@pytest.mark.parametrize("seed", range(1, quick_or_long(2, 4)))
def test_dead_board_is_detected_everywhere_in_time(board_count: int, seed: int) -> None:
    cluster = make_membership_cluster(board_count, seed)
    cluster.run(cluster.random.randrange(3000, 6000))
    victim = cluster.random.randrange(board_count) + 1
    cluster.power_off(victim)
    cluster.require_eventually(
        lambda: all(cluster.membership(board).state_of(victim) == DEAD for board in cluster.running),
        detection_bound_ms(board_count),
    )
    for board in cluster.running:
        assert victim not in cluster.membership(board).alive()
        assert set(cluster.membership(board).alive()) == set(cluster.running) - {board}


@pytest.mark.rest
@pytest.mark.parametrize("board_count", [5, 20])
def test_lossless_network_raises_no_suspicion(board_count: int) -> None:
    cluster = make_membership_cluster(board_count, latency_ms=(1, 60))
    cluster.run(120_000)
    assert cluster.are_all_alive()
    assert cluster.find_events("member") == []


@pytest.mark.rest
@pytest.mark.parametrize(("board_count", "loss_percent"), [(8, 10), (16, 10), (8, 20)])
def test_false_suspicions_are_refuted_under_loss(board_count: int, loss_percent: int) -> None:
    for seed in range(1, quick_or_long(2, 3)):
        cluster = make_membership_cluster(board_count, seed, loss_percent=loss_percent)
        cluster.run(60_000)
        changes = cluster.find_events("member")
        assert sum(event.fields["state"] == SUSPECT for event in changes) > 10  # otherwise this tests nothing
        assert not [event for event in changes if event.fields["state"] == DEAD]
        cluster.clear_faults()
        cluster.require_eventually(cluster.are_all_alive, 2 * SUSPICION_MS)


@pytest.mark.parametrize("wipe", [False, True])
def test_incarnations_are_durable_and_monotonic(wipe: bool) -> None:
    cluster = make_membership_cluster(4)
    last_incarnations: dict[int, int] = {}

    def check_incarnation(sent: Any) -> None:
        for board, _, number in sent.fields[-1]:
            if board == sent.source:
                assert number <= stored_incarnation(cluster, board)  # it was durable before it left
                assert wipe or number >= last_incarnations.get(board, 0)
                last_incarnations[board] = number

    cluster.on_sent.append(check_incarnation)
    for _ in range(6):
        cluster.run(cluster.random.randrange(500, 9000))
        before = stored_incarnation(cluster, 2)
        cluster.power_off(2)
        cluster.run(cluster.random.randrange(100, 9000))
        if wipe:
            cluster.wipe(2)
        cluster.power_on(2)
        assert stored_incarnation(cluster, 2) >= (1 if wipe else before + 1)
        assert cluster.find_events("boot")[-1].fields["incarnation"] == stored_incarnation(cluster, 2)
        cluster.require_eventually(cluster.are_all_alive, detection_bound_ms(4))
        cluster.run(2000)
        assert stored_incarnation(cluster, 2) > before or wipe
    assert cluster.find_events("member")


def test_wiped_board_refutes_above_old_incarnation() -> None:
    cluster = make_membership_cluster(5)
    for _ in range(7):
        cluster.run(300)
        cluster.reboot(3)
    cluster.run(6000)
    old_incarnation = stored_incarnation(cluster, 3)
    assert old_incarnation >= 8
    cluster.power_off(3)
    cluster.run(detection_bound_ms(5))
    assert {view[2] for view in cluster.membership_views().values()} == {DEAD}
    cluster.wipe(3)
    cluster.power_on(3)
    assert stored_incarnation(cluster, 3) == 1
    cluster.require_eventually(cluster.are_all_alive, 4 * PROBE_PERIOD_MS)
    assert stored_incarnation(cluster, 3) == old_incarnation + 1
    self_events = [event for event in cluster.find_events("member") if event.board == 3 and event.fields["board"] == 3]
    assert [(event.fields["state"], event.fields["incarnation"]) for event in self_events] == [
        (ALIVE, old_incarnation + 1)
    ]


@pytest.mark.parametrize(
    ("board_count", "bound_ms"), [(5, 8_000), (20, 15_000), pytest.param(50, 25_000, marks=pytest.mark.long)]
)
def test_all_boards_are_alive_after_partition_heals(board_count: int, bound_ms: int) -> None:
    cluster = make_membership_cluster(board_count, latency_ms=(1, 20))
    cluster.run(2000)
    half = list(cluster.boards)[: board_count // 2]
    cluster.split([half, [board for board in cluster.boards if board not in half]])
    cluster.run(detection_bound_ms(board_count))
    for board, view in cluster.membership_views().items():
        same_side = [(other in half) == (board in half) for other in cluster.boards]
        assert [state == ALIVE for state in view] == same_side
    cluster.heal()
    while not cluster.are_all_alive():
        cluster.run(100)
        assert cluster.now_ms < 2000 + detection_bound_ms(board_count) + bound_ms
    change_count = len(cluster.find_events("member"))
    cluster.run(10_000)
    assert len(cluster.find_events("member")) == change_count


def test_stale_deaths_do_not_spread_after_heal() -> None:
    # One board was cut off, holds all others for dead, and tells everybody so when it is back.
    cluster = make_membership_cluster(10)
    cluster.run(2000)
    cluster.isolate(4)
    cluster.require_eventually(lambda: cluster.membership_views()[4].count(DEAD) == 9, detection_bound_ms(10))
    cluster.heal()
    healed_ms = cluster.now_ms
    cluster.require_eventually(cluster.are_all_alive, 15_000)
    cluster.run(10_000)
    false_deaths = [
        event for event in cluster.find_events("member") if event.time_ms > healed_ms and event.fields["state"] == DEAD
    ]
    assert false_deaths == []


@pytest.mark.parametrize("cut_links", [((2, 5),), ((2, 5), (5, 2))])
def test_indirect_probes_bridge_cut_link(cut_links: tuple[tuple[int, int], ...]) -> None:
    cluster = make_membership_cluster(5)
    for source, target in cut_links:
        cluster.cut_link(source, target)
    cluster.run(60_000)
    assert cluster.find_events("member") == []
    assert sum(sent.kind == schema.PING_REQUEST for sent in cluster.sent) > 10


@pytest.mark.parametrize("board_count", [2, 5, pytest.param(17, marks=pytest.mark.long)])
def test_probe_gap_stays_under_2n_periods(board_count: int) -> None:
    cluster = make_membership_cluster(board_count)
    last_probe_turns: dict[tuple[int, int], int] = {}
    max_gap = 0
    probe_counts: dict[int, int] = {}
    cluster.run(board_count * 20 * PROBE_PERIOD_MS)
    for sent in cluster.sent:
        if sent.kind == schema.PING:
            turn = probe_counts[sent.source] = probe_counts.get(sent.source, 0) + 1
            max_gap = max(max_gap, turn - last_probe_turns.get((sent.source, sent.to), 0))
            last_probe_turns[sent.source, sent.to] = turn
    assert len(last_probe_turns) == board_count * (board_count - 1)
    assert max_gap <= 2 * board_count - 1


@pytest.mark.long  # tests/theory/test_first_detection.py has it for fewer boards
def test_random_targets_match_published_detection_mean() -> None:
    # Target order is one method; with uniformly random targets the first failed probe follows the SWIM paper's formula.
    board_count, detection_periods = 16, []
    for seed in range(1, 121):
        cluster = make_membership_cluster(board_count, seed, suspicion_ms=60_000)
        rng = random.Random(seed)
        for board in cluster.boards:
            membership = cluster.membership(board)
            others = [index for index in range(board_count) if index != board - 1]
            membership.next_target = functools.partial(rng.choice, others)
        cluster.run(1000 + rng.randrange(1000))
        victim = rng.randrange(board_count) + 1
        cluster.power_off(victim)
        sent_before = len(cluster.sent)
        crashed_ms = cluster.now_ms

        def is_victim_probed(cluster: GossipCluster = cluster, start: int = sent_before, victim: int = victim) -> bool:
            return any(sent.kind == schema.PING and sent.to == victim for sent in cluster.sent[start:])

        cluster.require_eventually(is_victim_probed, 60_000)
        # the formula counts periods that were begun
        detection_periods.append((cluster.now_ms - crashed_ms) // PROBE_PERIOD_MS + 1)
    mean = sum(detection_periods) / len(detection_periods)
    expected = 1 / (1 - (1 - 1 / (board_count - 1)) ** (board_count - 1))
    assert abs(mean - expected) < 0.2, (mean, expected)


def test_boards_send_about_one_probe_per_period() -> None:
    cluster = make_membership_cluster(50)
    cluster.run(5000)
    cluster.sent.clear()
    cluster.run(20_000)
    probe_count = sum(sent.kind == schema.PING for sent in cluster.sent)
    assert 0.8 <= probe_count / (50 * 20_000 / PROBE_PERIOD_MS) <= 1.05
    assert len(cluster.sent) <= 2.05 * probe_count  # and its answer
    assert cluster.max_message_bytes <= 100
    assert cluster.find_events("member") == []


def test_invalid_messages_change_nothing() -> None:
    cluster = make_membership_cluster(3)
    cluster.run(1000)
    before = {board: cluster.membership(board).digest() for board in cluster.boards}
    invalid_updates = [(99, DEAD, 5), (2, 7, 100), (2, DEAD, 1 << 62), (1, SUSPECT, 1 << 40), (2, DEAD, 0)]
    for kind, fields in (
        (schema.PING, (1, invalid_updates)),
        (schema.ACK, (12345, 99, invalid_updates)),
        (schema.ACK, (12345, 1, invalid_updates)),
        (schema.PING_REQUEST, (1, 99, invalid_updates)),
        (schema.PING_REQUEST, (1, 1, invalid_updates)),
    ):
        cluster.inject(3, 1, kind, fields)
    assert {board: cluster.membership(board).digest() for board in cluster.boards} == before
    outsider_message = codec.encode_message(7, 77, 1, 9, schema.PING, (1, [(2, DEAD, 9)]))
    cluster.receive(77, 1, outsider_message)
    assert cluster.membership(1).state_of(2) == ALIVE
    assert cluster.membership(1).state_of(77) == DEAD


def test_messages_fit_with_maximal_roster_and_incarnations() -> None:
    cluster = make_membership_cluster(200)
    cluster.run(700)
    updates = [(board, SUSPECT, (1 << 30) - 2) for board in range(2, 10)]
    cluster.inject(2, 1, schema.PING, (1, updates))
    cluster.run(600)
    assert cluster.max_message_bytes <= schema.MAX_MESSAGE


def test_same_seed_gives_same_run() -> None:
    def run() -> Any:
        cluster = make_membership_cluster(6, seed=9, loss_percent=20)
        cluster.run(30_000)
        return cluster.sent, cluster.events

    assert run() == run()


def test_lone_board_sends_no_probes() -> None:
    cluster = make_membership_cluster(1)
    cluster.run(5000)
    assert cluster.sent == []
    assert cluster.membership(1).alive() == []
