"""Proof of work in virtual time: one chain, forks as often as theory says, catching up, deep forks refused."""

import hashlib
import math
from collections import Counter
from typing import Any

import pytest
from brownout_node.core import codec, schema, work
from brownout_node.core.errors import ConfigError
from brownout_node.core.work import _HEADER_SPEC, ASK_POST, ONE, id_of
from gossip_cluster import CLIENT, GossipCluster
from nor_journal import NorJournal
from thoroughness import quick_or_long

# What the check says of each promise on the page, in their order, when it is broken.
SAID = "blocks that were final; when its chain ended at; is in the chain at heights; is at height"

FAST_OPTIONS = {"bits": 6, "hashes": 1, "interval_ms": 800, "retarget": 0, "window": 8, "confirmations": 4}


def make_cluster(board_count: int = 4, seed: int = 1, **options: Any) -> GossipCluster:
    work_options = {**FAST_OPTIONS, **options.pop("work", {})}
    return GossipCluster(board_count, seed, protocols=["work"], options={"work": work_options}, **options)


def tip_height(cluster: GossipCluster, board: int) -> int:
    return int(cluster.top_protocol(board).tip[work._HEIGHT])


def chain_from_events(cluster: GossipCluster, board: int) -> dict[int, str]:
    """What the board's events say of its chain, earlier boots included."""
    blocks: dict[int, str] = {}
    for event in cluster.events:
        if event.board == board and event.name == "reorganised":
            for block_height in range(event.fields["height"] + 1, event.fields["height"] + event.fields["depth"] + 1):
                blocks.pop(block_height, None)  # what was adopted may have been told by nobody: power went first
        elif event.board == board and event.name == "adopted":
            blocks[event.fields["height"]] = event.fields["id"]
    return blocks


def assert_common_prefix(cluster: GossipCluster, depth: int = 4) -> None:
    """All boards have the same blocks below the last few."""
    chains = [cluster.top_protocol(board).main for board in cluster.running]
    top_height = min(max(main) for main in chains) - depth
    for block_height in range(max(min(main) for main in chains), top_height + 1):
        assert len({main[block_height] for main in chains}) == 1, f"height {block_height}, seed {cluster.seed}"


def wait_for_height(cluster: GossipCluster, boards: list[int], target_height: int, timeout_ms: int = 120_000) -> None:
    cluster.require_eventually(lambda: all(tip_height(cluster, board) >= target_height for board in boards), timeout_ms)


def mine_block(cluster: GossipCluster, board: int, **changed: Any) -> bytes:
    """A block on top of that board's chain, whatever is wrong with it; with a proof for what it claims."""
    protocol = cluster.top_protocol(board)
    target = changed.get("target", protocol.tip[work._TARGET])
    fields = {
        "parent": protocol.best,
        "height": protocol.tip[work._HEIGHT] + 1,
        "target": target,
        "total": protocol.tip[work._TOTAL] + ONE // target,
        "miner": 2,
        "elapsed_ms": 100,
        "posts": [],
        **changed,
    }
    body = codec.pack(_HEADER_SPEC, tuple(fields.values()))
    nonce = 0
    while not work.proven(body + nonce.to_bytes(4, "big"), target):
        nonce += 1
    return body + nonce.to_bytes(4, "big")


def test_boards_build_one_proven_chain() -> None:
    cluster = make_cluster(4, work={"retarget": 4})
    wait_for_height(cluster, [1, 2, 3, 4], 30)
    cluster.run(20)
    assert_common_prefix(cluster)
    parents = {event.fields["id"]: event.fields["parent"] for event in cluster.find_events("adopted")}
    blocks = chain_from_events(cluster, 1)
    assert all(parents[blocks[block_height]] == blocks[block_height - 1] for block_height in range(2, 31))
    for block in cluster.top_protocol(1).blocks.values():
        if block[work._RAW]:
            hash_value = int.from_bytes(hashlib.sha256(block[work._RAW]).digest()[:4], "big") >> 2
            assert hash_value < block[work._TARGET]
    assert len({event.fields["miner"] for event in cluster.find_events("adopted")}) == 4


@pytest.mark.rest
@pytest.mark.parametrize(("delay_ms", "block_count"), [(400, 600), pytest.param(100, 600, marks=pytest.mark.long)])
def test_fork_rate_matches_theory(delay_ms: int, block_count: int) -> None:
    """1 - exp(-delay/interval), for the hashes of the boards that have yet to hear (Decker and Wattenhofer 2013)."""
    cluster = make_cluster(5, 7, latency_ms=(delay_ms, delay_ms), tick_ms=100, work={"bits": 6}, sync_period_ms=60_000)
    cluster.run_until(lambda: len(cluster.events) % 64 == 0 and tip_height(cluster, 1) >= block_count, 10_000_000)
    mined_counts = Counter(event.fields["height"] for event in cluster.find_events("mined"))
    settled_counts = [mined_counts[block_height] for block_height in range(1, tip_height(cluster, 1) - 4)]
    fork_rate = sum(count > 1 for count in settled_counts) / len(settled_counts)
    interval_ms = 2**6 * 100 / 5
    expected = 1 - math.exp(-delay_ms * 4 / 5 / interval_ms)
    margin = 2.576 * math.sqrt(expected * (1 - expected) / len(settled_counts))
    assert abs(fork_rate - expected) < margin, f"{fork_rate:.4f} forked, expected {expected:.4f} +- {margin:.4f} (99%)"


@pytest.mark.rest
@pytest.mark.parametrize("bits", [3, 9])
def test_retargeting_converges_to_interval(bits: int) -> None:
    cluster = make_cluster(4, work={"bits": bits, "retarget": 8, "interval_ms": 1500})
    wait_for_height(cluster, [1], 40, 600_000)
    start_ms = cluster.now_ms
    wait_for_height(cluster, [1], 120, 600_000)
    mean_ms = (cluster.now_ms - start_ms) / 80
    assert 1500 * 0.7 < mean_ms < 1500 * 1.4, mean_ms


def test_retargeting_is_limited_to_factor_four() -> None:
    cluster = make_cluster(1, work={"retarget": 4, "interval_ms": 1000})
    protocol = cluster.top_protocol(1)
    for elapsed_ms, factor in ((1, 0.25), (500, 0.5), (1000, 1), (3000, 3), (90_000, 4)):
        blocks = {
            bytes([block_height] * 8): (bytes([block_height - 1] * 8), block_height, 1 << 20, 0, elapsed_ms, b"")
            for block_height in range(1, 5)
        }
        protocol.blocks = blocks
        assert protocol._next_target(blocks[bytes([4] * 8)]) == factor * (1 << 20)
        assert protocol._next_target(blocks[bytes([3] * 8)]) == 1 << 20


def test_post_is_answered_after_confirmations() -> None:
    cluster = make_cluster(4)
    assert cluster.deliver_command(2, CLIENT, 1, ASK_POST, "note", "hello")
    cluster.require_eventually(lambda: bool(cluster.replies), 60_000)
    reply = cluster.replies[0]
    assert (reply.status, reply.board) == (schema.OK, 2)
    assert tip_height(cluster, 2) - reply.height + 1 == 4
    included = [event for event in cluster.find_events("included") if event.board == 3]
    assert [(event.fields["height"], event.fields["value"]) for event in included] == [(reply.height, "hello")]
    cluster.deliver_command(3, CLIENT, 1, ASK_POST, "note", "hello")  # asked once more, elsewhere
    cluster.run(100)
    assert [reply.height for reply in cluster.replies] == [reply.height] * 2
    wait_for_height(cluster, [1], tip_height(cluster, 1) + 12)
    posts = [event for event in cluster.find_events("included") if event.board == 1]
    assert len({event.fields["height"] for event in posts}) == 1


def test_full_pool_answers_busy() -> None:
    cluster = make_cluster(2, work={"bits": 24})
    for request in range(1, 18):
        cluster.deliver_command(1, CLIENT, request, ASK_POST, "note", "x" * 64)
    assert [(reply.request, reply.status) for reply in cluster.replies] == [(17, schema.BUSY)]
    cluster.deliver_command(1, CLIENT, 20, ASK_POST, "note", None)
    assert cluster.replies[-1].status == schema.REFUSED


def test_largest_blocks_fit_message_limit() -> None:
    cluster = make_cluster(2, work={"bits": 4})
    for request in range(1, 13):
        cluster.deliver_command(1, (1 << 62) + request, (1 << 62) + request, ASK_POST, "note", "x" * 64)
    cluster.require_eventually(lambda: len(cluster.replies) == 12, 60_000)
    assert 370 < cluster.max_message_bytes <= schema.MAX_MESSAGE


def test_longer_chain_wins_and_posts_return() -> None:
    cluster = make_cluster(5, work={"window": 32})
    wait_for_height(cluster, [1, 2, 3, 4, 5], 3)
    cluster.split([[1, 2, 3, 4], [5]])
    cluster.deliver_command(5, CLIENT, 1, ASK_POST, "note", "from the smaller side")
    wait_for_height(cluster, [5], tip_height(cluster, 5) + 1)
    wait_for_height(cluster, [1], tip_height(cluster, 5) + 1)
    cluster.heal()
    cluster.require_eventually(lambda: bool(cluster.replies), 60_000)
    assert_common_prefix(cluster)
    depths = [event.fields["depth"] for event in cluster.find_events("reorganised") if event.board == 5]
    assert depths and max(depths) <= 32
    assert cluster.replies[0].status == schema.OK


def test_reorganisation_beyond_window_is_refused() -> None:
    cluster = make_cluster(2, work={"window": 4, "confirmations": 4})
    wait_for_height(cluster, [1, 2], 2)
    cluster.split([[1], [2]])
    wait_for_height(cluster, [1, 2], 12)
    chains_before = chain_from_events(cluster, 1), chain_from_events(cluster, 2)
    cluster.heal()
    cluster.run(20_000)
    assert cluster.find_events("fork_refused")
    for board, blocks in zip((1, 2), chains_before, strict=True):
        assert blocks.items() <= chain_from_events(cluster, board).items(), "what is deep stays"


def test_returning_board_catches_up_from_journals() -> None:
    cluster = make_cluster(4, work={"bits": 5})
    wait_for_height(cluster, [1, 2, 3, 4], 5)
    cluster.power_off(4)
    wait_for_height(cluster, [1, 2, 3], 60)
    cluster.power_on(4)
    assert tip_height(cluster, 4) >= 4
    cluster.require_eventually(lambda: tip_height(cluster, 4) >= tip_height(cluster, 1) - 1, 3000)
    assert_common_prefix(cluster)
    assert not cluster.find_events("fork_refused")


def test_wiped_board_adopts_existing_chain() -> None:
    cluster = make_cluster(4, work={"bits": 5, "retarget": 8})
    wait_for_height(cluster, [1, 2, 3, 4], 120)
    cluster.isolate(4)
    cluster.reboot(4, wipe=True)
    cluster.run(20_000)
    assert tip_height(cluster, 4) == 0
    cluster.heal()
    cluster.require_eventually(lambda: tip_height(cluster, 4) >= tip_height(cluster, 1) - 1, 5000)
    assert_common_prefix(cluster)
    assert cluster.top_protocol(4)._first_height % 8 == 1, "from where the next target can be told"
    cluster.reboot(4)
    wait_for_height(cluster, [4], tip_height(cluster, 4) + 20)
    assert_common_prefix(cluster)
    mined = [event for event in cluster.find_events("mined") if event.board == 4]
    assert mined and not cluster.find_events("rejected")


def test_fully_wiped_cluster_starts_new_chain() -> None:
    cluster = make_cluster(3)
    for board in cluster.boards:
        cluster.power_off(board)
        cluster.wipe(board)
    for board in cluster.boards:
        cluster.power_on(board)
    wait_for_height(cluster, [1, 2, 3], 5)
    assert_common_prefix(cluster, 2)


@pytest.mark.parametrize(
    ("overrides", "reason"),
    [
        ({"target": 1 << 25}, "another target"),
        ({"total": 1 << 40}, "another total"),
        ({"height": 1000}, "another target"),
        ({"miner": 77}, "not a miner's"),
        ({"elapsed_ms": 0}, "not a miner's"),
        ({"posts": [(1001, 1, "x"), (1001, 1, "x")]}, "a post twice"),
        ({"posts": [(1001, 1, "x"), (1002, 1, "y"), (1001, 1, "z")]}, "a post twice"),
    ],
)
def test_invalid_blocks_are_rejected(overrides: dict[str, Any], reason: str) -> None:
    cluster = make_cluster(2, work={"bits": 4, "hashes": 1})
    wait_for_height(cluster, [1], 2)
    cluster.isolate(1)
    raw = mine_block(cluster, 1, **overrides)
    tip_before = cluster.top_protocol(1).best
    cluster.inject(2, 1, work.BLOCK, (raw,))
    assert cluster.top_protocol(1).best == tip_before
    assert reason in cluster.events[-1].fields["reason"]


def test_block_without_proof_is_rejected() -> None:
    cluster = make_cluster(2)
    raw = bytearray(mine_block(cluster, 1))
    while work.proven(bytes(raw), cluster.top_protocol(1).tip[work._TARGET]):
        raw[-1] ^= 1
        raw[-2] += 1
    cluster.inject(2, 1, work.BLOCK, (bytes(raw),))
    assert "no proof" in cluster.events[-1].fields["reason"]
    cluster.inject(2, 1, work.BLOCK, (b"rubbish",))
    assert cluster.events[-1].name == "rejected"
    assert tip_height(cluster, 1) == 0


def test_block_repeating_post_is_rejected() -> None:
    cluster = make_cluster(2, work={"bits": 4})
    cluster.deliver_command(1, CLIENT, 1, ASK_POST, "note", "once")
    cluster.require_eventually(lambda: bool(cluster.replies), 60_000)
    cluster.isolate(1)
    cluster.run(10)
    raw = mine_block(cluster, 1, posts=[(CLIENT, 1, "once")])
    cluster.inject(2, 1, work.BLOCK, (raw,))
    assert "a post twice" in cluster.events[-1].fields["reason"]


def test_confirmations_must_fit_window() -> None:
    with pytest.raises(ConfigError, match="confirmations"):
        make_cluster(2, work={"window": 4, "confirmations": 5})


@pytest.mark.parametrize("seed", range(1, quick_or_long(3, 7)))
def test_answered_posts_survive_random_faults(seed: int) -> None:
    cluster = make_cluster(
        4,
        seed,
        latency_ms=(1, 40),
        loss_percent=10,
        duplicate_percent=5,
        journal=NorJournal,
        work={"bits": 6, "window": 24, "confirmations": 8, "retarget": 8, "interval_ms": 800},
    )

    def send_posts(request: int) -> None:
        board = cluster.random.choice(list(cluster.boards))
        cluster.deliver_command(board, CLIENT + board, request, ASK_POST, "note", f"post {request}")
        if cluster.now_ms < 18_000:
            cluster.call_at(cluster.now_ms + 300, send_posts, request + 1)

    send_posts(1)
    cluster.run_random_faults(12_000, period_ms=700)
    cluster.clear_faults()
    cluster.run(20_000)
    assert_common_prefix(cluster)
    assert sum(state.cut_count for state in cluster.boards.values()) > 2
    answered = {(reply.client, reply.request) for reply in cluster.replies if reply.status == schema.OK}
    assert len(answered) > 10
    for board in cluster.boards:
        protocol = cluster.top_protocol(board)
        blocks = [
            protocol._read_logged_block(block_height) for block_height in range(1, tip_height(cluster, board) + 1)
        ]
        post_counts = Counter(post[:2] for raw in blocks for post in codec.unpack(_HEADER_SPEC, raw[:-4])[6])
        assert max(post_counts.values()) == 1, f"board {board}, seed {seed}"
        assert answered <= set(post_counts), f"board {board}, seed {seed}"


def test_block_id_is_independent_of_proof() -> None:
    cluster = make_cluster(1, work={"bits": 12, "hashes": 400})
    wait_for_height(cluster, [1], 8)
    block_ids = [id_of(block[work._RAW]) for block in cluster.top_protocol(1).blocks.values() if block[work._RAW]]
    assert len({block_id[0] for block_id in block_ids}) > 4


# A post stands in the chain once, however late a message of it comes again.


@pytest.mark.bug("work-post-twice")
def test_client_retry_after_window_is_ignored() -> None:
    cluster = make_cluster(1)
    assert cluster.deliver_command(1, CLIENT, 1, ASK_POST, "", "once")
    cluster.require_eventually(lambda: bool(cluster.replies), 60_000)
    assert cluster.replies[0].status == schema.OK
    wait_for_height(cluster, [1], tip_height(cluster, 1) + 20)
    assert cluster.deliver_command(1, CLIENT, 1, ASK_POST, "", "once")  # the client's message, repeated by the network
    wait_for_height(cluster, [1], tip_height(cluster, 1) + 20)
    included = [event.fields["height"] for event in cluster.find_events("included")]
    assert len(included) == 1, f"in the blocks {included}"


@pytest.mark.bug("work-post-twice")
def test_stale_post_from_peer_is_ignored() -> None:
    cluster = make_cluster(2)
    assert cluster.deliver_command(1, CLIENT, 1, ASK_POST, "", "once")
    (sent,) = [sent for sent in cluster.sent if sent.kind == work.POST]
    cluster.require_eventually(lambda: bool(cluster.replies), 60_000)
    wait_for_height(cluster, [1, 2], tip_height(cluster, 1) + 20)
    height_before = tip_height(cluster, 2)
    cluster.redeliver(sent, 2)
    wait_for_height(cluster, [1, 2], height_before + 20)
    included_heights = [event.fields["height"] for event in cluster.find_events("included") if event.board == 2]
    assert not [block_height for block_height in included_heights if block_height > height_before], (
        f"in the blocks {included_heights}"
    )
