"""What a version vector covers is there: no loss, reboot or wiped board takes a value that nobody replaced."""

from __future__ import annotations

import random
from typing import Any

import pytest
from brownout_node.core import schema
from brownout_node.core.repair import known as covers
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

UPDATED_KEYS = [f"k{number}" for number in range(6)]
UpdateRank = tuple[int, int, int]  # stamp, writer, number


def updates_by_key(cluster: GossipCluster) -> dict[str, list[tuple[UpdateRank, str | None]]]:
    """Every update of each key, by its rank: the last one is what all boards come to hold."""
    updates: dict[str, list[tuple[UpdateRank, str | None]]] = {key: [] for key in UPDATED_KEYS}
    # A board that issues a deletion again reports that as a merge of its own update.
    reissues = [event for event in cluster.find_events("merged", value=None) if event.fields["writer"] == event.board]
    for event in [*cluster.find_events("written"), *reissues]:
        fields = event.fields
        updates[fields["key"]].append(((fields["stamp"], event.board, fields["number"]), fields["value"]))
    return {key: sorted(key_updates, key=lambda update: update[0]) for key, key_updates in updates.items()}


def stored_ranks(cluster: GossipCluster, board: int, key: str) -> list[UpdateRank]:
    gossip = cluster.gossip(board)
    updates: list[Any] = [gossip.items[key][0]] if key in gossip.items else []
    return [update[2:] for update in [*updates, *([gossip.base[key]] if key in gossip.base else [])]]


def covered_but_missing_keys(cluster: GossipCluster, board: int) -> list[str]:
    """Keys whose latest update of all that the board's vector covers is a value, and not there."""
    missing_keys = []
    for key, updates in updates_by_key(cluster).items():
        covered = [update for update in updates if covers(cluster.gossip(board).vector, (key, None, *update[0]))]
        if covered and covered[-1][1] is not None and covered[-1][0] not in stored_ranks(cluster, board, key):
            missing_keys.append(key)
    return missing_keys


def is_board_state_replicated(cluster: GossipCluster, board: int) -> bool:
    """Whether others that run hold all that the board holds, or later updates."""
    others = [other for other in cluster.running if other != board and cluster.gossip(other).ready]
    return all(
        any(
            max(stored_ranks(cluster, other, key), default=(0, 0, 0)) >= max(stored_ranks(cluster, board, key))
            for other in others
        )
        for key in cluster.gossip(board).items
    )


@pytest.mark.repeats(keep=10)
@pytest.mark.parametrize("seed", range(1, quick_or_long(13, 201)))
def test_covered_values_are_never_lost(seed: int) -> None:
    rng = random.Random(seed)
    loss_percent = rng.choice((5, 20, 40))
    cluster = GossipCluster(
        4,
        seed,
        protocols=["gossip"],
        latency_ms=(1, 30),
        loss_percent=loss_percent,
        duplicate_percent=10,
        late_percent=5,
    )
    for number in range(150):
        board = rng.choice(list(cluster.boards))
        roll = rng.random()
        if board in cluster.running and roll < 0.7:
            value = None if rng.random() < 0.15 else str(number)
            cluster.execute_operation(
                board, schema.DELETE if value is None else schema.WRITE, rng.choice(UPDATED_KEYS), value
            )
        elif roll < 0.75:
            cluster.power_off(board)
        elif roll < 0.85 and board in cluster.running:
            cluster.reboot(board, wipe=roll < 0.8 and is_board_state_replicated(cluster, board))
        elif roll < 0.9:
            cluster.split([[board], [other for other in cluster.boards if other != board]])
        else:
            cluster.heal()
            cluster.power_on(board)
        cluster.run(rng.randrange(300))
        for other in cluster.running:
            assert covered_but_missing_keys(cluster, other) == [], f"board {other} after {number} steps"
    cluster.clear_faults()
    cluster.run(1000)  # what is late arrives
    cluster.require_eventually(cluster.has_converged, 40_000)
    for key, updates in updates_by_key(cluster).items():
        assert cluster.values_on_boards(key) == {updates[-1][1] if updates else None}, key


# A key that nobody deleted is there all the time, also while newer values of it are behind a gap.


KEYS = [f"k{number}" for number in range(10)]


def make_cluster_with_update_gap(seed: int) -> GossipCluster:
    """Everybody holds what board 4 wrote. Board 1 writes all of it anew, tells board 2 alone, and is gone; one update
    of before that, which nobody heard of, keeps every vector from covering the new values.
    """
    cluster = GossipCluster(4, seed, protocols=["gossip"])
    cluster.run(1000)
    for key in KEYS:
        cluster.write(4, key, "old")
        cluster.run(100)
    cluster.require_eventually(cluster.has_converged, 10000)
    cluster.run(5000)
    cluster.drop = lambda sent, to: 1 in (sent.source, to)
    cluster.write(1, "unheard", "x")
    cluster.run(3000)
    cluster.drop = lambda sent, to: 1 in (sent.source, to) and (sent.source, to, sent.kind) != (1, 2, schema.RUMOUR)
    for key in KEYS:
        cluster.write(1, key, "new")
        cluster.run(20)
    cluster.drop = lambda sent, to: sent.kind == schema.RUMOUR and sent.source != 1  # the others' rumours are lost
    cluster.power_off(1)
    return cluster


@pytest.mark.bug("gossip-behind-a-gap")
@pytest.mark.parametrize("seed", range(1, 7))
def test_old_values_stay_until_replacements_arrive(seed: int) -> None:
    cluster = make_cluster_with_update_gap(seed)
    for _ in range(200):
        for key in KEYS:
            assert cluster.values_on_boards(key) <= {"old", "new"}, f"{key} at {cluster.now_ms} ms"
        cluster.run(100)


@pytest.mark.bug("gossip-behind-a-gap")
@pytest.mark.parametrize("seed", range(1, 7))
def test_writer_keeps_value_when_replacement_is_lost(seed: int) -> None:
    cluster = make_cluster_with_update_gap(seed)
    cluster.run_until(lambda: any(None in cluster.values_on_boards(key) for key in KEYS), 20000)
    cluster.power_off(2)  # boards 3 and 4 are left, with whole journals
    cluster.drop = None
    cluster.run(20000)
    assert [key for key in KEYS if cluster.read(4, key) is None] == []


@pytest.mark.bug("gossip-behind-a-gap")
@pytest.mark.parametrize("seed", range(1, 7))
def test_returning_board_misses_no_keys_behind_gap(seed: int) -> None:
    """Board 3 was off when board 4 wrote, and hears of it from board 2 alone, which has newer values behind a gap."""
    cluster = GossipCluster(4, seed, protocols=["gossip"])
    cluster.run(1000)
    cluster.power_off(3)
    for key in KEYS:
        cluster.write(4, key, "old")
        cluster.run(100)
    cluster.run(5000)
    cluster.drop = lambda sent, to: 1 in (sent.source, to)
    cluster.write(1, "unheard", "x")
    cluster.run(3000)
    cluster.drop = lambda sent, to: 1 in (sent.source, to) and (sent.source, to, sent.kind) != (1, 2, schema.RUMOUR)
    cluster.isolate(4)
    for key in KEYS:
        cluster.write(1, key, "new")
        cluster.run(20)
    cluster.drop = lambda sent, to: sent.kind == schema.RUMOUR and sent.source != 1
    cluster.power_off(1)
    cluster.power_on(3)
    # it has what board 4 wrote, it says
    cluster.require_eventually(lambda: bool(cluster.gossip(3).vector.get(4)), 20000)
    cluster.power_off(2)
    cluster.heal()
    cluster.drop = None
    cluster.run(20000)
    assert [key for key in KEYS if None in cluster.values_on_boards(key)] == []
