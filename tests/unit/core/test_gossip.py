"""The gossip store merges to one state in any order, loses nothing acknowledged, and brings nothing deleted back."""

from __future__ import annotations

import random
from typing import Any

import pytest
from brownout_node.core import codec, schema
from brownout_node.core.repair import add_within, line_of, pages_of
from cluster import CLUSTER_ID, SentMessage
from gossip_cluster import CLIENT, GossipCluster
from hypothesis import given, settings
from hypothesis import strategies as st
from thoroughness import quick_or_long

RUMOUR, SYNC, REPAIR = schema.RUMOUR, schema.SYNC, schema.REPAIR
GOSSIP_PERIOD_MS = 200
SYNC_PERIOD_MS = 1000
LONG_KEY = "\u00e9" * 16  # 32 bytes
LONG_VALUE = "\u20ac" * 21 + "x"  # 64 bytes


def make_gossip_cluster(board_count: int, seed: int = 1, **options: Any) -> GossipCluster:
    return GossipCluster(board_count, seed, protocols=["gossip"], **options)


def is_rumour(sent: SentMessage, to: int) -> bool:
    return sent.kind == RUMOUR


# Merging.


class LoneGossipReplica(GossipCluster):
    """Board 1 of four alone: the others are off, and no time passes."""

    def __init__(self) -> None:
        super().__init__(4, protocols=["gossip"], start=False)
        self.power_on(1)

    def inject_rumour(self, source: int, items: list[tuple[Any, ...]]) -> None:
        self.inject(source, 1, RUMOUR, (items,))

    def stored_updates(self) -> dict[str, tuple[Any, ...]]:
        return {key: entry[0] for key, entry in self.gossip(1).items.items()}


def make_updates(draws: list[tuple[int, int, bool, int]]) -> list[tuple[Any, ...]]:
    """Updates of three writers to few keys, stamps often equal; each writer's numbers count from 1, stamps grow."""
    numbers = {2: 0, 3: 0, 4: 0}
    stamps = {2: 0, 3: 0, 4: 0}
    updates = []
    for writer, key, is_delete, gap in draws:
        numbers[writer] += 1
        stamps[writer] += 1 + gap
        value = None if is_delete else f"{writer}.{numbers[writer]}"
        updates.append((f"k{key}", value, stamps[writer], writer, numbers[writer]))
    return updates


UPDATES = st.lists(
    st.tuples(st.sampled_from([2, 3, 4]), st.integers(0, 3), st.booleans(), st.integers(0, 2)), min_size=1, max_size=14
).map(make_updates)


@given(updates=UPDATES, data=st.data())
def test_merge_is_order_independent_and_idempotent(updates: list[tuple[Any, ...]], data: Any) -> None:
    expected: dict[str, tuple[Any, ...]] = {}
    for update in updates:
        if update[0] not in expected or update[2:] > expected[update[0]][2:]:
            expected[update[0]] = update
    digests = set()
    for _ in range(3):
        replica = LoneGossipReplica()
        order = data.draw(st.permutations(updates)) + data.draw(st.lists(st.sampled_from(updates), max_size=6))
        for update in order:
            replica.inject_rumour(2, [update])
        assert replica.stored_updates() == expected
        replica.reboot(1)  # and all of it was durable
        assert replica.stored_updates() == expected
        digests.add(replica.gossip(1).digest())
    assert len(digests) == 1


@pytest.mark.rest
@settings(max_examples=40)
@given(
    script=st.lists(st.tuples(st.integers(1, 4), st.integers(0, 4), st.integers(0, 3)), min_size=1, max_size=20),
    seed=st.integers(0, 1 << 16),
)
def test_concurrent_writers_converge(script: list[tuple[int, int, int]], seed: int) -> None:
    cluster = make_gossip_cluster(4, seed, latency_ms=(1, 400), loss_percent=30, duplicate_percent=30)
    for number, (board, key, gap) in enumerate(script):
        if number % 3 == 2:
            cluster.delete(board, f"k{key}")
        else:
            cluster.write(board, f"k{key}", str(number))
        cluster.run(gap * 150)
    cluster.clear_faults()
    cluster.require_eventually(cluster.has_converged, 20 * SYNC_PERIOD_MS)
    latest_writes: dict[str, tuple[Any, ...]] = {}
    for event in cluster.find_events("written"):
        latest_writes[event.fields["key"]] = max(
            latest_writes.get(event.fields["key"], (0,)),
            (event.fields["stamp"], event.board, event.fields["value"] or ""),
        )
    for key, (_, _, value) in latest_writes.items():
        assert cluster.values_on_boards(key) == {value or None}


def test_digests_distinguish_states() -> None:
    first, second = LoneGossipReplica(), LoneGossipReplica()
    assert first.gossip(1).digest() == second.gossip(1).digest()
    first.inject_rumour(2, [("a", "1", 5, 2, 1)])
    second.inject_rumour(2, [("a", "2", 5, 2, 1)])
    assert first.gossip(1).digest() != second.gossip(1).digest()
    first.inject_rumour(2, [("a", None, 6, 2, 2)])
    assert first.gossip(1).digest() == LoneGossipReplica().gossip(1).digest()


def test_digest_is_reported_once_per_state() -> None:
    cluster = make_gossip_cluster(3)
    cluster.run(5000)
    cluster.write(1, "a", "1")
    cluster.run(5000)
    cluster.delete(2, "a")
    cluster.run(20_000)
    for board in cluster.boards:
        reported = [event.fields for event in cluster.find_events("digest") if event.board == board]
        assert [fields["count"] for fields in reported] == [0, 1, 0]
        assert reported[-1]["digest"] == cluster.gossip(board).digest() == reported[0]["digest"]


# Rumours.


def ideal_push_pull_rounds(board_count: int, fanout: int, rng: random.Random) -> int:
    """Synchronous rounds in which every board meets `fanout` others and both sides tell all that they knew before."""
    informed = [False] * board_count
    informed[0] = True
    round_count = 0
    while not all(informed):
        before = list(informed)
        for board in range(board_count):
            for other in rng.sample([peer for peer in range(board_count) if peer != board], fanout):
                if before[board] or before[other]:
                    informed[board] = informed[other] = True
        round_count += 1
    return round_count


@pytest.mark.rest
def test_rumour_spreads_in_near_ideal_rounds() -> None:
    rng = random.Random(1)
    ideal_rounds = sum(ideal_push_pull_rounds(50, 2, rng) for _ in range(400)) / 400
    assert 3 < ideal_rounds < 4
    spread_rounds = []
    for seed in range(1, quick_or_long(2, 5)):
        cluster = GossipCluster(50, seed, latency_ms=(5, 5))
        cluster.run(2000)
        for number in range(6):
            cluster.run(cluster.random.randrange(GOSSIP_PERIOD_MS))
            key = f"k{number}"
            start_ms = cluster.now_ms
            cluster.write(cluster.random.randrange(50) + 1, key, "fresh")
            while cluster.values_on_boards(key) != {"fresh"}:
                cluster.run(5)
            spread_rounds.append((cluster.now_ms - start_ms) / GOSSIP_PERIOD_MS)
            cluster.run(2500)
        assert cluster.max_message_bytes <= schema.MAX_MESSAGE
        # What it costs: so many pushes of each item by each board, and then silence.
        push_count = sum(len(sent.fields[0]) for sent in cluster.sent if sent.kind == RUMOUR)
        assert push_count <= 6 * 50 * (3 + 6 + 1)
    assert sum(spread_rounds) / len(spread_rounds) <= 1.25 * ideal_rounds, (spread_rounds, ideal_rounds)


def test_rumours_alone_reach_almost_every_board() -> None:
    missed_count = 0
    for seed in range(1, quick_or_long(2, 6)):
        cluster = make_gossip_cluster(50, seed, latency_ms=(5, 5))
        cluster.drop = lambda sent, to: sent.kind != RUMOUR
        for number in range(4):
            cluster.write(cluster.random.randrange(50) + 1, f"k{number}", "x")
            cluster.run(2000)
            missed_count += sum(f"k{number}" not in cluster.gossip(board).items for board in cluster.boards)
    assert missed_count <= quick_or_long(2, 10)  # of 200 and 1000


def test_write_flood_keeps_rumour_rate_bounded() -> None:
    cluster = make_gossip_cluster(5)
    cluster.run(1000)
    cluster.sent.clear()
    start_ms = cluster.now_ms
    for number in range(60):
        cluster.write(1 + number % 5, f"k{number}", "x")
        cluster.run(10)
    cluster.run(5000)
    rumours = [sent for sent in cluster.sent if sent.kind == RUMOUR]
    for board in cluster.boards:
        for window_ms in range(start_ms, cluster.now_ms, GOSSIP_PERIOD_MS):
            window_rumours = [
                sent
                for sent in rumours
                if sent.source == board and window_ms <= sent.time_ms < window_ms + GOSSIP_PERIOD_MS
            ]
            # fan-out 2, early and periodic, in two periods that the window may touch
            assert len(window_rumours) <= 2 * (2 + 2)
    assert cluster.has_converged()


def test_vector_does_not_skip_gap() -> None:
    replica = LoneGossipReplica()
    replica.inject_rumour(2, [("a", "1", 10, 2, 1), ("c", "3", 30, 2, 3)])
    assert replica.gossip(1).vector[2] == 1
    replica.inject_rumour(2, [("b", "2", 20, 2, 2)])
    assert replica.gossip(1).vector[2] == 2  # the third comes with the next repair
    replica.inject_rumour(3, [("d", "9", 40, 3, 2)])
    assert 3 not in replica.gossip(1).vector


# Anti-entropy.


@pytest.mark.parametrize("board_count", [2, 5, pytest.param(50, marks=pytest.mark.long)])
def test_repair_alone_converges(board_count: int) -> None:
    cluster = make_gossip_cluster(board_count, latency_ms=(1, 10))
    cluster.drop = is_rumour
    for number in range(60):
        cluster.write(number % board_count + 1, f"k{number}", f"v{number}")
    while not cluster.has_converged():
        cluster.run(100)
        assert cluster.now_ms <= 15 * SYNC_PERIOD_MS
    for number in range(60):
        assert cluster.values_on_boards(f"k{number}") == {f"v{number}"}
    assert {event.fields["repair"] for event in cluster.find_events("merged")} == {True}
    cluster.run(1100)
    assert cluster.find_events("digest")[-1].fields["count"] == 60


def test_repair_survives_heavy_loss() -> None:
    cluster = make_gossip_cluster(5, loss_percent=40)
    cluster.drop = is_rumour
    for number in range(60):
        cluster.write(number % 5 + 1, f"k{number}", LONG_VALUE)
    cluster.require_eventually(cluster.has_converged, 90 * SYNC_PERIOD_MS)


def test_items_spread_behind_permanent_gap() -> None:
    # Board 1 is gone with its first update; its second and third had reached board 2, and no vector covers them.
    cluster = make_gossip_cluster(4)
    cluster.power_off(1)
    items = [(f"k{number}", "kept", 70 + number, 1, number) for number in range(2, 12)]
    cluster.drop = is_rumour
    for start in range(0, len(items), 4):
        cluster.inject(1, 2, RUMOUR, (items[start : start + 4],))
    cluster.require_eventually(cluster.has_converged, 20 * SYNC_PERIOD_MS)
    assert all(1 not in cluster.gossip(board).vector for board in cluster.running)
    assert all(len(cluster.gossip(board).items) == 10 for board in cluster.running)


@pytest.mark.rest
def test_messages_fit_with_maximal_keys_and_values() -> None:
    cluster = make_gossip_cluster(50, latency_ms=(1, 3))
    cluster.drop = is_rumour
    for board in cluster.boards:
        cluster.write(board, f"{board:02}" + LONG_KEY[1:], LONG_VALUE)
    for number in range(14):
        cluster.write(number + 1, f"{number + 50:02}" + LONG_KEY[1:], LONG_VALUE)
    while not cluster.has_converged():
        cluster.run(200)
        assert cluster.now_ms <= 20 * SYNC_PERIOD_MS
    cluster.drop = None
    cluster.write(1, "00" + LONG_KEY[1:], LONG_VALUE[:-1] + "y")
    cluster.run(3000)
    assert cluster.has_converged()
    assert max(len(sent.fields[4]) for sent in cluster.sent if sent.kind == SYNC) == 40
    assert max(sent.fields[2] for sent in cluster.sent if sent.kind == SYNC) == 2
    for sent in cluster.sent:
        if sent.kind == REPAIR:
            assert len(sent.fields[2]) <= 4
            assert len(codec.encode_message(CLUSTER_ID, sent.source, sent.boot, 1 << 30, REPAIR, sent.fields)) <= 512
    assert 300 < cluster.max_message_bytes <= schema.MAX_MESSAGE


def wait_for_convergence(cluster: GossipCluster, timeout_s: int) -> None:
    """Looked at once a second: to compare fifty boards takes longer than most of what they do."""
    for _ in range(timeout_s):
        cluster.run(1000)
        if cluster.has_converged():
            return
    raise AssertionError(f"not within {timeout_s} s")


@pytest.mark.rest
def test_messages_fit_after_mass_journal_loss() -> None:
    # Lineages make every number nine bytes long.
    cluster = make_gossip_cluster(50, latency_ms=(1, 3))
    cluster.run(1500)
    cluster.write(1, "first", "x")
    cluster.run(1500)
    for board in range(2, 51):
        cluster.reboot(board, wipe=True)
    cluster.run(3000)
    for board in cluster.boards:
        cluster.write(board, f"{board:02}" + LONG_KEY[1:], LONG_VALUE)
    wait_for_convergence(cluster, 30)
    cluster.run(2000)  # who has everything still says so
    assert cluster.max_message_bytes <= schema.MAX_MESSAGE
    for board in cluster.boards:
        cluster.reboot(board)
    wait_for_convergence(cluster, 12)
    assert len(cluster.gossip(9).items) == 51


def test_page_fits_with_maximal_numbers() -> None:
    max_number = (1 << 54) - 1
    for number in ((1 << 32) - 1, max_number):
        pages = pages_of({line_of(writer, number): number for writer in range(900, 1000)})
        assert sum(len(page) for page in pages) == 100
        for page in pages:
            fields = (1 << 30, len(pages), len(pages), False, page, bytes(8))
            assert len(codec.encode_message(1 << 29, 999, 1 << 30, 1 << 33, SYNC, fields)) <= 512
    items: list[Any] = []
    while add_within(items, (LONG_KEY, LONG_VALUE, max_number, 999, max_number), 280):
        pass
    claims = [(999, max_number)] * 12
    assert len(items) == 2
    fields = (1 << 30, False, items, claims, max_number)
    assert len(codec.encode_message(1 << 29, 999, 1 << 30, 1 << 33, REPAIR, fields)) <= 512
    while add_within(items, (LONG_KEY, LONG_VALUE, max_number, 999, max_number), 440):
        pass
    assert len(items) == 3
    assert len(codec.encode_message(1 << 29, 999, 1 << 30, 1 << 33, RUMOUR, (items,))) <= 512


# Power.


@pytest.mark.parametrize("seed", range(1, quick_or_long(3, 9)))
def test_blackout_loses_no_acknowledged_write(seed: int) -> None:
    cluster = make_gossip_cluster(5, seed)
    rng = random.Random(seed)
    acknowledged: dict[str, str | None] = {}
    for number in range(120):
        key = f"k{rng.randrange(20)}"
        board = rng.choice(cluster.running or [1])
        value = None if rng.random() < 0.2 else str(number)
        if rng.random() < 0.2 and board in cluster.running:
            cluster.power_off_after_effects(board, rng.randrange(6))
        reply_count = len(cluster.replies)
        if board in cluster.running:
            operation = schema.DELETE if value is None else schema.WRITE
            cluster.deliver_command(board, CLIENT, number + 1, operation, key, value)
        if len(cluster.replies) > reply_count:
            assert cluster.replies[-1].status == schema.OK
            acknowledged[key] = value
        cluster.run(rng.randrange(40, 200))  # so that the order of two writes of one key is known nearly always
        for other in cluster.boards:
            if other not in cluster.running and rng.random() < 0.5:
                cluster.power_on(other)
    for board in cluster.boards:
        cluster.power_off(board)
    cluster.clear_faults()
    cluster.require_eventually(cluster.has_converged, 20 * SYNC_PERIOD_MS)
    cluster.run(10 * SYNC_PERIOD_MS)  # tombstones do not count for digests: let them arrive too
    for key in acknowledged:
        written_stamps = [
            event.fields["stamp"] for event in cluster.find_events("written") if event.fields["key"] == key
        ]
        for board in cluster.boards:
            # There is what was acknowledged last, or what came after it, unless that was a delete and is forgotten.
            entry = cluster.gossip(board).items.get(key)
            seen_stamps = [] if entry is None else [entry[0][2]]
            seen_stamps += [
                event.fields["stamp"] for event in cluster.find_events("forgotten") if event.fields["key"] == key
            ]
            assert max(seen_stamps) >= max(written_stamps, default=0), key
            assert (
                acknowledged[key] is not None
                or entry is None
                or entry[0][1] is None
                or entry[0][2] > max(written_stamps)
            )


def test_numbers_and_slots_survive_reboots() -> None:
    cluster = make_gossip_cluster(3)
    for number in range(30):
        board = number % 3 + 1
        cluster.write(board, f"k{number % 12}", str(number))
        if number % 5 == 0:
            cluster.reboot(board)
        cluster.run(137)
    cluster.require_eventually(cluster.has_converged, 5000)
    before = {board: {key: entry[0] for key, entry in cluster.gossip(board).items.items()} for board in cluster.boards}
    for board in cluster.boards:
        cluster.reboot(board)
        assert cluster.find_events("boot")[-1].fields["gossip_number"] == 10
        gossip = cluster.gossip(board)
        assert {key: entry[0] for key, entry in gossip.items.items()} == before[board]
        assert sorted(entry[1] for entry in gossip.items.values()) == list(range(12))
    numbers = [(event.board, event.fields["number"]) for event in cluster.find_events("written")]
    assert len(numbers) == len(set(numbers)) == 30


def test_write_is_persisted_before_reply() -> None:
    node = LoneGossipReplica().node(1)
    node.command(CLIENT, 1, schema.WRITE, "a", "1", None, 5)
    records, messages, _events = node.take_ready()
    assert {schema.JOURNAL_ITEM, schema.JOURNAL_GOSSIP_NUMBER} <= {key for key, _ in records}
    assert codec.unpack("kvuuu", dict(records)[schema.JOURNAL_ITEM])[:2] == ("a", "1")
    assert any(to == CLIENT for to, _ in messages)


# Clients.


def test_read_write_and_delete_replies() -> None:
    cluster = make_gossip_cluster(2)
    assert cluster.read(1, "a") is None
    cluster.write(1, "a", "1")
    assert cluster.read(1, "a") == "1"
    cluster.run(50)
    assert cluster.read(2, "a") == "1"
    cluster.delete(2, "a")
    assert cluster.read(2, "a") is None
    assert cluster.execute_operation(1, schema.WRITE, "a", None) == (schema.REFUSED, None)
    cluster.write(1, "empty", "")
    assert cluster.read(1, "empty") == ""


def test_duplicate_request_is_applied_once() -> None:
    cluster = make_gossip_cluster(2)
    assert cluster.execute_operation(1, schema.WRITE, "a", "1", request=7) == (schema.OK, None)
    cluster.run(100)
    cluster.write(2, "a", "2")
    cluster.run(100)
    assert cluster.execute_operation(1, schema.WRITE, "a", "1", request=7) == (schema.OK, None)
    cluster.run(2000)
    assert cluster.values_on_boards("a") == {"2"}


def test_full_store_rejects_new_keys() -> None:
    cluster = make_gossip_cluster(2)
    for number in range(schema.MAX_KEYS):
        cluster.write(1, f"k{number}", "x")
    assert cluster.execute_operation(1, schema.WRITE, "one more", "x") == (schema.FULL, None)
    assert cluster.execute_operation(1, schema.DELETE, "never seen", None) == (schema.FULL, None)
    cluster.write(1, "k3", "y")
    cluster.require_eventually(cluster.has_converged, 30_000)
    assert cluster.execute_operation(2, schema.WRITE, "one more", "x") == (schema.FULL, None)
    cluster.delete(2, "k5")
    cluster.require_eventually(lambda: all("k5" not in cluster.gossip(board).items for board in cluster.boards), 30_000)
    cluster.write(2, "one more", "x")
    cluster.require_eventually(cluster.has_converged, 5000)


@pytest.mark.parametrize(("keys_per_board", "fits"), [(32, True), (33, False), (60, False)])
def test_partitioned_stores_merge_up_to_capacity(keys_per_board: int, fits: bool) -> None:
    cluster = make_gossip_cluster(3)
    cluster.split([[1], [2], [3]])
    for number in range(keys_per_board):
        for board in cluster.boards:
            cluster.write(board, f"{board}.{number}", "x")
    cluster.heal()
    cluster.run(20_000)
    assert cluster.has_converged() == fits
    for board in cluster.boards:
        items = cluster.gossip(board).items
        assert len(items) == 96  # what found no room is not counted as seen, and nothing had to make room for it
        assert sorted(entry[1] for entry in items.values()) == list(range(96))
        for event in cluster.find_events("written"):
            is_covered = cluster.gossip(board).vector.get(event.board, 0) >= event.fields["number"]
            assert event.fields["key"] in items or not is_covered
        assert all(f"{board}.{number}" in items for number in range(keys_per_board))
        assert cluster.execute_operation(board, schema.WRITE, "one more", "x") == (schema.FULL, None)


# Deletes.


def is_key_purged(cluster: GossipCluster, key: str) -> bool:
    return all(key not in cluster.gossip(board).items for board in cluster.running)


@pytest.mark.parametrize("seed", range(1, quick_or_long(3, 6)))
def test_returning_board_does_not_resurrect_deleted_key(seed: int) -> None:
    cluster = GossipCluster(5, seed)
    cluster.write(1, "a", "old")
    cluster.require_eventually(lambda: cluster.values_on_boards("a") == {"old"}, 5000)
    cluster.power_off(4)
    cluster.delete(2, "a")
    cluster.run(30_000)
    assert all("a" in cluster.gossip(board).items for board in cluster.running)  # kept for the one that is away
    cluster.power_on(4)
    cluster.require_eventually(lambda: cluster.values_on_boards("a") == {None}, 10_000)
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    for board in cluster.boards:
        cluster.reboot(board)
    cluster.run(10_000)
    assert is_key_purged(cluster, "a")
    assert len(cluster.find_events("forgotten")) == 5


@pytest.mark.rest
def test_tombstones_are_purged_at_fifty_boards() -> None:
    cluster = make_gossip_cluster(50, latency_ms=(1, 5))
    cluster.write(1, "a", "1")
    cluster.run(2000)
    cluster.delete(2, "a")
    for _ in range(150):
        cluster.run(1000)
        cluster.sent.clear()
        if is_key_purged(cluster, "a"):
            break
    assert is_key_purged(cluster, "a")


@pytest.mark.parametrize("seed", range(1, quick_or_long(4, 9)))
def test_delayed_rumour_does_not_resurrect_deleted_key(seed: int) -> None:
    # Rumours of the first value towards board 3 are held back until everybody has forgotten the tombstone.
    cluster = make_gossip_cluster(5, seed)
    cluster.drop = lambda sent, to: to == 3 and sent.kind == RUMOUR
    cluster.write(1, "a", "old")
    cluster.run(200)
    cluster.write(2, "a", "older and wiser")
    cluster.run(700)
    delayed = [sent for sent in cluster.sent if cluster.drop(sent, sent.to)]
    assert delayed
    cluster.drop = None
    cluster.delete(5, "a")
    cluster.require_eventually(lambda: cluster.values_on_boards("a") == {None}, 10_000)
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    if seed % 2:
        for board in cluster.boards:
            cluster.reboot(board)
    for sent in delayed:
        cluster.redeliver(sent, 3)
    assert is_key_purged(cluster, "a")
    cluster.run(5000)
    assert is_key_purged(cluster, "a")


def test_wiped_board_ignores_rumours_predating_delete() -> None:
    cluster = make_gossip_cluster(4)
    cluster.drop = lambda sent, to: to == 3 and sent.kind == RUMOUR
    cluster.write(1, "a", "old")
    cluster.run(1000)
    delayed = [sent for sent in cluster.sent if cluster.drop(sent, sent.to)]
    cluster.drop = None
    cluster.delete(2, "a")
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    cluster.reboot(3, wipe=True)
    for sent in delayed:
        cluster.redeliver(sent, 3)  # it takes no rumours yet
    cluster.require_eventually(lambda: cluster.gossip(3).ready, 3000)
    cluster.reboot(3)
    for sent in delayed:
        cluster.redeliver(sent, 3)
    assert delayed and is_key_purged(cluster, "a")


@pytest.mark.parametrize("seed", range(1, quick_or_long(11, 31)))
def test_wipe_after_delete_resurrects_nothing(seed: int) -> None:
    # Board 4 is away with the old value; board 3 has seen the delete and is wiped; both come back at once, and
    # may meet each other first.
    cluster = GossipCluster(5, seed)
    cluster.write(1, "a", "old")
    cluster.require_eventually(lambda: cluster.values_on_boards("a") == {"old"}, 5000)
    cluster.power_off(4)
    cluster.delete(2, "a")
    cluster.run(10_000)
    cluster.power_off(3)
    cluster.wipe(3)
    if seed % 3 == 0:
        cluster.split([[3, 4], [1, 2, 5]])
    cluster.power_on(3)
    cluster.power_on(4)
    cluster.run(seed * 200)
    if seed % 3 == 0:
        cluster.require_eventually(lambda: cluster.read(3, "a") == "old", 10_000)
    cluster.heal()
    cluster.require_eventually(lambda: cluster.values_on_boards("a") == {None}, 30_000)
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    cluster.run(5000)
    assert is_key_purged(cluster, "a")


def test_stale_value_is_dropped_after_tombstone_purge() -> None:
    # The worst case, made by hand: board 3 holds a value whose deletion all others have seen and forgotten, under a
    # vector that covers it.
    cluster = make_gossip_cluster(4)
    cluster.write(1, "a", "old")
    cluster.write(1, "b", "stays")
    cluster.require_eventually(cluster.has_converged, 5000)
    stale_records = {
        key: value
        for key, value in cluster.boards[3].journal.content.items()
        if key >= schema.JOURNAL_ITEM and codec.unpack("kvuuu", value)[0] == "a"
    }
    cluster.delete(2, "a")
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    cluster.power_off(3)
    cluster.boards[3].journal.append(list(stale_records.items()))
    cluster.power_on(3)
    assert cluster.read(3, "a") == "old"
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 15 * SYNC_PERIOD_MS)
    assert cluster.has_converged()
    assert cluster.values_on_boards("b") == {"stays"}
    cluster.reboot(3)
    assert cluster.read(3, "a") is None


# Lost journals.


def test_wiped_board_rejects_writes_until_repaired() -> None:
    cluster = make_gossip_cluster(4)
    for number in range(20):
        cluster.write(3, f"k{number}", "mine")
    cluster.require_eventually(cluster.has_converged, 5000)
    cluster.power_off(3)
    cluster.wipe(3)
    cluster.isolate(3)
    cluster.power_on(3)
    assert cluster.execute_operation(3, schema.WRITE, "a", "1") == (schema.REFUSED, None)
    assert cluster.execute_operation(3, schema.DELETE, "k1") == (schema.REFUSED, None)
    cluster.run(5000)
    assert cluster.execute_operation(3, schema.WRITE, "a", "1") == (schema.REFUSED, None)
    cluster.heal()
    cluster.require_eventually(cluster.has_converged, 3000)
    assert not [
        sent
        for sent in cluster.sent
        if sent.kind == RUMOUR and sent.source == 3 and sent.time_ms > cluster.now_ms - 3000
    ]
    cluster.write(3, "k1", "new")
    cluster.require_eventually(lambda: cluster.values_on_boards("k1") == {"new"}, 3000)
    numbers = [event.fields["number"] for event in cluster.find_events("written") if event.board == 3]
    assert numbers[-1] == cluster.node(3).boot * 2**24 + 1
    cluster.reboot(3)
    cluster.write(3, "k2", "newer")
    assert cluster.find_events("written")[-1].fields["number"] == numbers[-1] + 1
    cluster.require_eventually(lambda: cluster.values_on_boards("k2") == {"newer"}, 3000)


@pytest.mark.parametrize("board_count", [1, 2, 3, 20])
def test_boards_start_anew_once_all_are_wiped(board_count: int) -> None:
    cluster = make_gossip_cluster(board_count, start=False)
    for board in cluster.boards:
        cluster.wipe(board)
        cluster.power_on(board)
    cluster.run(3000)
    for board in cluster.boards:
        cluster.write(board, f"k{board}", "1")
    cluster.require_eventually(cluster.has_converged, 10_000)


def test_wiped_boards_wait_for_one_that_may_have_the_store() -> None:
    cluster = make_gossip_cluster(3)
    cluster.write(3, "a", "1")
    cluster.isolate(3)
    for board in (1, 2):
        cluster.reboot(board, wipe=True)
    cluster.run(10_000)
    assert {cluster.execute_operation(board, schema.WRITE, "a", "2")[0] for board in (1, 2)} == {schema.REFUSED}


def test_deleted_keys_do_not_fill_a_lone_board() -> None:
    cluster = make_gossip_cluster(1)
    for number in range(70):
        cluster.write(1, f"k{number}", "1")
        cluster.delete(1, f"k{number}")
    cluster.reboot(1)
    assert cluster.read(1, "k0") is None and not cluster.gossip(1).items


def test_repair_for_earlier_boot_is_ignored() -> None:
    cluster = make_gossip_cluster(3)
    cluster.write(1, "a", "1")
    cluster.drop = lambda sent, to: to == 3 and sent.kind == REPAIR
    cluster.run(10_000)
    delayed = [sent for sent in cluster.sent if cluster.drop(sent, sent.to)]
    assert {sent.source for sent in delayed} == {1, 2}
    cluster.isolate(3)
    cluster.reboot(3, wipe=True)
    for _ in range(20):
        cluster.run(200)
        for sent in delayed:
            cluster.redeliver(sent, 3)
    assert not cluster.gossip(3).ready
    assert cluster.execute_operation(3, schema.WRITE, "a", "2") == (schema.REFUSED, None)


def test_wiped_board_stamps_above_purged_tombstones() -> None:
    cluster = make_gossip_cluster(3)
    for _ in range(5):
        cluster.reboot(2)  # each boot moves its clock on by a minute
    cluster.write(2, "a", "1")
    cluster.delete(2, "a")
    delete_stamp = cluster.find_events("written")[-1].fields["stamp"]
    cluster.run(500)
    cluster.require_eventually(lambda: is_key_purged(cluster, "a"), 60_000)
    cluster.reboot(3, wipe=True)
    cluster.require_eventually(lambda: cluster.gossip(3).ready, 3000)
    cluster.write(3, "a", "2")
    assert cluster.find_events("written")[-1].fields["stamp"] > delete_stamp


def test_writes_before_and_after_wipe_both_survive() -> None:
    # Board 3's last update reached only board 2; wiped, it completes a repair from board 1, which has not got it.
    cluster = make_gossip_cluster(3)
    cluster.run(1500)
    cluster.drop = lambda sent, to: sent.kind != RUMOUR or to != 2
    cluster.write(3, "a", "last words")
    cluster.run(100)
    assert cluster.read(2, "a") == "last words"
    cluster.power_off(3)
    cluster.wipe(3)
    cluster.drop = lambda sent, to: 2 in (sent.source, to)
    cluster.power_on(3)
    cluster.run(3000)
    cluster.write(3, "b", "first words")
    cluster.drop = None
    cluster.require_eventually(cluster.has_converged, 10_000)
    assert (cluster.values_on_boards("a"), cluster.values_on_boards("b")) == ({"last words"}, {"first words"})


# Storms, and rubbish.


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(1, quick_or_long(3, 13)))
def test_fault_storms_converge(seed: int) -> None:
    rng = random.Random(seed)
    cluster = GossipCluster(
        5, seed, latency_ms=(1, 30), loss_percent=10, duplicate_percent=10, late_percent=5, late_ms=3000
    )
    wiped_ms: dict[int, int] = {}
    for number in range(150):
        if cluster.running:
            board = rng.choice(cluster.running)
            operation = schema.DELETE if rng.random() < 0.3 else schema.WRITE
            cluster.execute_operation(
                board, operation, f"k{rng.randrange(12)}", None if operation == schema.DELETE else str(number)
            )
        roll = rng.random()
        if roll < 0.1 and len(cluster.running) > 1:
            cluster.power_off(rng.choice(cluster.running))
        elif roll < 0.13 and len(cluster.running) > 3:
            victim = rng.choice(cluster.running)
            wiped_ms[victim] = cluster.now_ms
            cluster.reboot(victim, wipe=True)
        elif roll < 0.2:
            side = rng.sample(list(cluster.boards), 2)
            cluster.split([side, [other for other in cluster.boards if other not in side]])
        elif roll < 0.5:
            cluster.heal()
            for other in cluster.boards:
                cluster.power_on(other)
        cluster.run(rng.randrange(300))
    cluster.clear_faults()
    cluster.run(4000)  # what is late arrives
    cluster.require_eventually(cluster.has_converged, 40 * SYNC_PERIOD_MS)
    digest = cluster.gossip(1).digest()
    cluster.run(20_000)
    assert cluster.has_converged() and cluster.gossip(1).digest() == digest
    # Nothing from before a delete, where a board that took note of that delete has kept its journal since.
    delete_stamps: dict[str, int] = {}
    for event in cluster.find_events("written") + cluster.find_events("merged"):
        if event.fields["value"] is None and event.time_ms > wiped_ms.get(event.board, -1):
            delete_stamps[event.fields["key"]] = max(delete_stamps.get(event.fields["key"], 0), event.fields["stamp"])
    for board in cluster.boards:
        for key, entry in cluster.gossip(board).items.items():
            assert entry[0][1] is None or entry[0][2] > delete_stamps.get(key, 0), (board, key)


def test_invalid_messages_change_nothing() -> None:
    replica = LoneGossipReplica()
    replica.inject_rumour(2, [("a", "1", 10, 2, 1)])
    before = replica.stored_updates(), dict(replica.gossip(1).vector)
    invalid_updates = [
        ("x", "1", 10, 99, 1),  # no such writer
        ("x", "1", 10, 2, 0),  # numbers count from 1
        ("x", "1", 10, 2, 1 << 62),
        ("x", "1", 1 << 62, 2, 2),  # a stamp centuries ahead
    ]
    replica.inject_rumour(2, invalid_updates)
    replica.inject_rumour(99, [("y", "1", 10, 2, 2)])
    for kind, fields in (
        (REPAIR, (1, True, [("x", "1", 10, 3, 1)], [(3, 50)], 11)),  # nobody asked
        (SYNC, (1, 5, 3, False, [(3, 50)], None)),
        (SYNC, (1, 1 << 40, 1 << 40, False, [(3, 50)], None)),
        (SYNC, (2, 0, 0, False, [(99, 50)], None)),
        (SYNC, (3, 0, 1, True, [(99, 50), (3, 1 << 62)], bytes(8))),
    ):
        replica.inject(2, 1, kind, fields)
    assert (replica.stored_updates(), dict(replica.gossip(1).vector)) == before


def test_same_seed_gives_same_run() -> None:
    def run() -> Any:
        cluster = GossipCluster(5, seed=9, loss_percent=20, latency_ms=(1, 50))
        for number in range(20):
            cluster.write(number % 5 + 1, f"k{number % 7}", str(number))
            cluster.run(300)
        return cluster.sent, cluster.events

    assert run() == run()
