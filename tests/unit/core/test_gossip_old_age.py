"""The gossip store after many deletions, lost journals and writes: it has as much room as a new one."""

import random

import pytest
from brownout_node.core import codec, schema
from brownout_node.core.repair import line_of
from cluster import WipeableJournal
from gossip_cluster import GossipCluster
from thoroughness import quick_or_long

LINEAGE_SIZE = 2**24
SETTLE_MS = 60_000


def make_cluster(board_count, seed, store_keys, **options):
    return GossipCluster(board_count, seed, protocols=["gossip"], store_keys=store_keys, **options)


def count_items(cluster):
    return sum(len(cluster.gossip(board).items) for board in cluster.boards)


def wait_until_empty(cluster):
    """Checks once a second, since that takes longer than the boards' steps."""
    for _ in range(SETTLE_MS // 1000):
        cluster.run(1000)
        if not count_items(cluster):
            return
    pytest.fail(f"the boards still hold {count_items(cluster)} items (seed {cluster.seed})")


def assert_every_board_has_all_its_room(cluster, store_keys):
    """Each board is cut off meanwhile, so that its store is its own."""
    cluster.split()
    for board in cluster.boards:
        for number in range(store_keys):
            cluster.write(board, f"new-{board}-{number}", "v")


def assert_no_key_came_back(cluster):
    """No board takes a write after it has held a later deletion of that key, unless it has lost its journal since."""
    deletions = {board: {} for board in cluster.boards}
    for event in cluster.events:
        if event.name == "boot" and event.fields["journal"] != schema.JOURNAL_VALID:
            deletions[event.board].clear()
        elif event.name in ("written", "merged"):
            key, stamp = event.fields["key"], event.fields["stamp"]
            if event.fields["value"] is None:
                deletions[event.board][key] = max(stamp, deletions[event.board].get(key, 0))
            else:
                assert stamp >= deletions[event.board].get(key, 0), event


def test_peers_have_to_agree_again_after_a_key_is_dropped():
    """A peer that had the same store before may still have the key, which would seem new without its line."""
    cluster = make_cluster(3, 1, 8)
    cluster.split()
    gossip = cluster.gossip(1)
    cluster.delete(1, "deleted")
    outdated_line = line_of(3, 1)
    gossip.vector |= {line_of(3, lineage * LINEAGE_SIZE): lineage * LINEAGE_SIZE + 1 for lineage in range(6)}

    gossip.note_comparison(2, True)
    for peer in (2, 3):
        gossip.note_seen(peer, dict(gossip.vector))
    assert "deleted" not in gossip.items
    gossip.note_comparison(3, True)
    assert outdated_line in gossip.vector

    gossip.note_comparison(2, True)
    assert outdated_line not in gossip.vector


@pytest.mark.bug("write-number-overflows")
@pytest.mark.parametrize("seed", range(quick_or_long(3, 40)))
def test_writes_spread_beyond_the_end_of_a_lineage(seed):
    draw = random.Random(seed)
    last_number = draw.choice((0, 2**28 + 16)) * LINEAGE_SIZE + LINEAGE_SIZE - draw.randint(1, 8)

    def make_journal(board):
        journal = WipeableJournal(board)
        if board == 1:
            journal.append([(schema.JOURNAL_GOSSIP_NUMBER, codec.pack("u", (last_number,)))])
        return journal

    cluster = make_cluster(3, seed, 16, journal=make_journal)
    cluster.isolate(3)
    keys = [f"k{number}" for number in range(12)]
    for key in keys:
        cluster.write(1, key, "v")
        cluster.run(draw.randrange(100))
        if draw.random() < 0.3:
            cluster.reboot(1)
    cluster.heal()
    cluster.require_eventually(lambda: all(cluster.values_on_boards(key) == {"v"} for key in keys), 10_000)
    numbers = [event.fields["number"] for event in cluster.find_events("written")]
    assert numbers == sorted(set(numbers)) and numbers[0] > last_number
    for key in keys:
        cluster.delete(2, key)
    wait_until_empty(cluster)


def make_orphaned_deletions(seed, store_keys):
    """Only board 2 has heard what board 1 deleted, after a write that nobody heard. So no vector covers it."""
    cluster = make_cluster(3, seed, store_keys)
    cluster.drop = lambda sent, to: 1 in (sent.source, to)
    cluster.write(1, "k0", "unheard")
    cluster.run(2000)
    cluster.drop = lambda sent, to: 1 in (sent.source, to) and (to, sent.kind) != (2, schema.RUMOUR) or to == 3
    for number in range(store_keys):
        cluster.delete(1, f"k{number}")
        cluster.run(250)
    cluster.run(1000)
    assert len(cluster.gossip(2).items) > store_keys // 2
    cluster.reboot(2)
    cluster.power_off(1)
    cluster.drop = None
    return cluster


@pytest.mark.bug("orphaned-deletions-stay")
@pytest.mark.parametrize(("seed", "store_keys"), [(1, 8), (2, 8), (3, 64)])
def test_deletions_of_a_wiped_writer_are_forgotten(seed, store_keys):
    cluster = make_orphaned_deletions(seed, store_keys)
    cluster.reboot(1, wipe=True)
    wait_until_empty(cluster)
    assert_every_board_has_all_its_room(cluster, store_keys)


def test_deletions_of_a_writer_that_left_the_roster_are_forgotten():
    cluster = make_orphaned_deletions(1, 8)
    cluster.run(100)  # its last tick passes
    del cluster.boards[1], cluster.roster[0]
    for board in cluster.boards:
        cluster.reboot(board)
    wait_until_empty(cluster)
    assert_every_board_has_all_its_room(cluster, 8)


@pytest.mark.parametrize(("board_count", "store_keys"), [(5, 8), pytest.param(3, 64, marks=pytest.mark.rest)])
def test_stores_that_filled_with_deletions_during_a_split_empty_again(board_count, store_keys):
    cluster = make_cluster(board_count, 1, store_keys)
    cluster.split()
    for board in cluster.boards:
        for number in range(store_keys):
            cluster.delete(board, f"k{board}-{number}")
    cluster.power_off(1)
    cluster.heal()
    cluster.run(20_000)
    cluster.reboot(2)  # the deletions beyond the store's own size are in its journal too
    assert len(cluster.gossip(2).items) == (board_count - 1) * store_keys
    cluster.power_on(1)
    wait_until_empty(cluster)


@pytest.mark.rest
@pytest.mark.parametrize("wipe_count", [40, pytest.param(600, marks=pytest.mark.long)])
def test_vector_does_not_grow_with_lost_journals(wipe_count):
    cluster = make_cluster(3, 1, 8)
    cluster.write(1, "kept", "from the first line")
    cluster.run(2000)
    for number in range(wipe_count):
        board = 1 + number % 2
        cluster.reboot(board, wipe=True)
        cluster.require_eventually(lambda board=board: cluster.gossip(board).ready, 5000)
        cluster.write(board, "latest", str(number))
        cluster.require_eventually(cluster.has_converged, 5000)
        cluster.run(1000)
    cluster.run(20_000)
    cluster.reboot(3)
    # Four lines of each wiped writer, the one of the key that was kept, and the own, unused one of board 3.
    assert [len(cluster.gossip(board).vector) for board in cluster.boards] == [9, 9, 10]
    assert cluster.values_on_boards("kept") == {"from the first line"}
    assert cluster.values_on_boards("latest") == {str(wipe_count - 1)}
    cluster.delete(3, "kept")
    cluster.delete(3, "latest")
    wait_until_empty(cluster)


def inject_fault(cluster, draw):
    board = draw.choice(list(cluster.boards))
    others = [other for other in cluster.boards if other != board]
    roll = draw.random()
    if roll < 0.15:
        cluster.power_off(board)
    elif roll < 0.3:
        cluster.reboot(board)
    elif roll < 0.4:
        for other in cluster.running:
            cluster.reboot(other)
    elif roll < 0.55:
        # The others must have a store to copy.
        if all(other in cluster.running and cluster.gossip(other).ready for other in others[:2]):
            cluster.reboot(board, wipe=True)
    elif roll < 0.65:
        cluster.split([[board], others])
    else:
        cluster.heal()
        for other in cluster.boards:
            cluster.power_on(other)


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(3, 200)))
def test_store_is_as_new_after_many_times_its_capacity(seed):
    draw = random.Random(seed)
    store_keys = draw.choice((4, 8))
    cluster = make_cluster(draw.randint(3, 5), seed, store_keys, latency_ms=(1, 30), loss_percent=draw.choice((0, 15)))
    deleted_keys = set()
    for number in range(10_000):
        if len(deleted_keys) >= 15 * store_keys:
            break
        if draw.random() < 0.3 or not cluster.running:
            inject_fault(cluster, draw)
            continue
        board = draw.choice(cluster.running)
        live_keys = [key for key in sorted(cluster.gossip(board).items) if cluster.read(board, key)]
        if live_keys and draw.random() < 0.6:
            key = draw.choice(live_keys)
            if cluster.execute_operation(board, schema.DELETE, key)[0] == schema.OK:
                deleted_keys.add(key)
        else:
            cluster.execute_operation(board, schema.WRITE, f"k{number}", "v")
        cluster.run(draw.randrange(800))
    assert len(deleted_keys) >= 15 * store_keys

    cluster.clear_faults()
    for _ in range(4):  # a board that was full takes further keys once the first are deleted
        cluster.run(8000)
        for board in cluster.boards:
            for key in sorted(cluster.gossip(board).items):
                if cluster.read(board, key):
                    cluster.delete(board, key)
    wait_until_empty(cluster)
    assert_no_key_came_back(cluster)
    assert_every_board_has_all_its_room(cluster, store_keys)
