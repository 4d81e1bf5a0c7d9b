"""Stores that stay in the journal answer as those in the heap do, and what a board holds beside them is bounded."""

import random

import pytest
from brownout.hardware.flashing.memory_limits import LARGE_LIMITS, SMALL_LIMITS
from brownout.labs.simulated.flash import SimFlash
from brownout_node.core import schema
from brownout_node.core.register import page_of
from brownout_node.storage.compact_index import CompactIndex
from brownout_node.storage.journal import Journal, format_genesis
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety

NOISE = {"latency_ms": (1, 30), "loss_percent": 10, "duplicate_percent": 10, "late_percent": 5}


def draw_command(draw, key_count):
    operation = draw.choice((schema.PUT, schema.PUT, schema.PUT, schema.GET, schema.CAS, schema.WRITE, schema.READ))
    key = str(draw.randrange(key_count)).ljust(draw.choice((1, 32)), "k")
    value = draw.choice((None, "a", "b", "v" * 64))
    if operation == schema.WRITE and value is None:
        operation = schema.DELETE
    return operation, key, value, draw.choice((None, "a"))


def list_pages(snapshot):
    return [page_of(snapshot, page) for page in range(page_of(snapshot, 0)[0])]


@pytest.mark.parametrize("limits", [SMALL_LIMITS, LARGE_LIMITS], ids=["small", "large"])
@pytest.mark.parametrize("seed", range(quick_or_long(1, 30)))
def test_answers_digests_and_snapshots_equal_those_of_a_store_in_the_heap(seed, limits):
    draw = random.Random(seed)
    options = {"protocols": ["gossip", "vote"], "store_keys": draw.choice((8, 64)), "sessions": 9}
    clusters = [GossipCluster(1, seed, **options), GossipCluster(1, seed, **options, **limits)]
    compared_count = 0
    for request in range(1, 300):
        client, command, event = 2000 + request // 20 + draw.randrange(4), draw_command(draw, 60), draw.randrange(60)
        for cluster in clusters:
            cluster.deliver_command(1, client, request, *command)
            if event == 0:
                cluster.reboot(1)
            elif event < 3 or request == 1:
                cluster.top_protocol(1).register.take_snapshot()
        snapshots = [cluster.top_protocol(1).register.snapshot for cluster in clusters]
        if request % 10 == 0 and snapshots[0] is not None:
            assert list_pages(snapshots[0]) == list_pages(snapshots[1])
            compared_count += 1
    in_heap, in_journal = clusters
    assert in_journal.replies == in_heap.replies and compared_count
    assert [protocol.digest() for protocol in in_journal.node(1).protocols] == [
        protocol.digest() for protocol in in_heap.node(1).protocols
    ]


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(1, 30)))
@pytest.mark.parametrize("limits", [SMALL_LIMITS, LARGE_LIMITS], ids=["small", "large"])
def test_boards_are_safe_while_they_copy_each_others_states(seed, limits):
    cluster = GossipCluster(3, seed, protocols=["vote"], log_entries=4, pool=8, **NOISE, **limits)
    VoteMonitor(cluster)
    clients = SequentialClients(cluster, 3, key_count=12)
    cluster.run_random_faults(10_000)
    cluster.clear_faults()
    cluster.run(3000)  # the last faults end by themselves
    cluster.power_off(3)
    height = max(cluster.top_protocol(board).register.next_height for board in (1, 2))
    cluster.require_eventually(lambda: cluster.top_protocol(1).register.next_height > height + 12, 120_000)
    cluster.power_on(3)
    check_liveness(cluster, clients)
    check_safety(cluster, clients)
    cluster.require_eventually(lambda: cluster.top_protocol(3).register.base > 1, 30_000)


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(1, 20)))
def test_full_gossip_stores_merge_and_empty_in_bounded_steps(seed):
    class WatchedCluster(GossipCluster):
        most_records = 0

        def _run_step(self, state):
            gossip = state.node.protocol("gossip")
            assert len(gossip._hot_keys) <= SMALL_LIMITS["hot_keys"]
            assert len(gossip._repair._hidden_updates) <= SMALL_LIMITS["hidden_updates"]
            assert len(state.node.cached_records) <= SMALL_LIMITS["cached_rows"]
            self.most_records = max(self.most_records, len(state.node._records))
            super()._run_step(state)

    draw = random.Random(seed)
    cluster = WatchedCluster(3, seed, protocols=["gossip"], latency_ms=(1, 10), loss_percent=5, **SMALL_LIMITS)
    keys = [str(number).ljust(32, "k") for number in range(schema.MAX_KEYS)]
    for key in keys:
        cluster.write(draw.randint(1, 3), key, "first")
    cluster.require_eventually(cluster.has_converged, 60_000)

    cluster.split()
    written = {}
    for key in keys:
        written[key] = draw.choice("abc") * 64
        cluster.write(draw.randint(1, 3), key, written[key])
    cluster.heal()
    cluster.run(draw.randrange(3000))
    cluster.reboot(draw.randint(1, 3))
    cluster.require_eventually(cluster.has_converged, 60_000)
    assert all(cluster.values_on_boards(key) == {written[key]} for key in keys)

    cluster.split()
    for key in keys:
        cluster.delete(draw.randint(1, 3), key)
    cluster.heal()
    cluster.require_eventually(lambda: not any(cluster.gossip(board).items for board in cluster.boards), 120_000)
    assert cluster.most_records <= 3 * SMALL_LIMITS["step_rows"]


def hide_updates_behind_those_of_a_dead_writer(seed, limits):
    """Returns a cluster in which board 2 lacks updates of board 1, and holds more newer ones than a repair can keep.

    The newer ones are those of board 3, which is off. No vector covers them, since its first update reached nobody.
    Board 2 has also missed some of them, which only a repair can bring.
    """
    draw = random.Random(seed)
    cluster = GossipCluster(draw.randint(3, 5), seed, protocols=["gossip"], latency_ms=(1, 10), **limits)
    keys = [f"k{number}" for number in range(draw.randint(limits["hidden_updates"] + 4, 30))]
    missed_keys = draw.sample(keys, 3)
    cluster.isolate(2)
    for key in keys:
        cluster.write(1, key, "o" * draw.choice((1, 64)))
    cluster.require_eventually(lambda: all(cluster.read(3, key) for key in keys), 60_000)

    cluster.drop = lambda sent, _target: sent.kind == schema.REPAIR
    cluster.isolate(3)
    cluster.write(3, "lost", "lost")
    cluster.run(3000)
    for key in keys:
        cluster.heal()
        if key in missed_keys:
            cluster.isolate(2)
        cluster.write(3, key, "new")
        cluster.run(2000)
    cluster.power_off(3)
    cluster.heal()
    cluster.drop = None
    return cluster, keys


@pytest.mark.parametrize("limits", [SMALL_LIMITS, LARGE_LIMITS], ids=["small", "large"])
@pytest.mark.parametrize("seed", range(quick_or_long(3, 40)))
def test_stores_converge_while_updates_of_a_dead_writer_hide_many_others(seed, limits):
    cluster, keys = hide_updates_behind_those_of_a_dead_writer(seed, limits)
    cluster.write(1, "later", "of 1")
    cluster.write(2, "also later", "of 2")
    cluster.require_eventually(cluster.has_converged, 120_000)
    assert all(cluster.values_on_boards(key) == {"new"} for key in keys)

    # Once the writer is back, the vectors agree too, or else no tombstone could be dropped.
    cluster.power_on(3)
    cluster.require_eventually(cluster.has_converged, 60_000)
    for key in [*keys, "lost", "later", "also later"]:
        cluster.delete(1, key)
    cluster.require_eventually(lambda: not any(cluster.gossip(board).items for board in cluster.boards), 120_000)


@pytest.mark.parametrize("seed", range(quick_or_long(1, 10)))
def test_journal_with_the_compact_index_holds_what_was_appended(seed):
    draw = random.Random(seed)
    flash = SimFlash(blocks=8)
    format_genesis(flash, 1, 1)
    journal = Journal(flash, index=CompactIndex())
    journal.open()
    first_keys = (0x10, schema.JOURNAL_SESSION, schema.JOURNAL_ITEM + 383, schema.JOURNAL_LOG, schema.JOURNAL_LOG + 63)
    expected = {}
    for _ in range(600):
        key = draw.choice(first_keys) + draw.randint(-2, 2)
        expected[key] = draw.choice((None, b"", draw.randbytes(draw.randrange(200))))
        journal.append([(key, expected[key])])
        if not draw.randrange(100):
            journal.open()
    assert {key: journal.get(key) for key in expected} == expected
    assert journal.keys(2, 1 << 28) == sorted(key for key in expected if expected[key] is not None)
