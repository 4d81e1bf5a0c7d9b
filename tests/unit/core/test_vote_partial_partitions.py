"""The vote decides while a single voter reaches a majority, and is safe when boards follow a precommit."""

from __future__ import annotations

import itertools
from hashlib import sha256
from random import Random

import pytest
from brownout_node.core import codec, schema
from cluster import Cluster
from thoroughness import quick_or_long
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety, next_height
from vote_cluster import PUT, execute_command, make_vote_cluster, round_proposer


def keep_only_links(cluster: Cluster, links: set[tuple[int, int]]) -> None:
    cluster.cut_links = set(itertools.permutations(cluster.boards, 2)) - links


def both_ways(pairs) -> set[tuple[int, int]]:
    return {link for pair in pairs for link in (pair, pair[::-1])}


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(40, 2000)))
def test_one_voter_with_a_majority_is_enough(seed: int) -> None:
    """First comes chaos, which leaves locks, and boards in different rounds. The other links are arbitrary."""
    random = Random(seed)
    voter_count = random.randint(3, 7)
    protocols = random.choice((["vote"], ["vote", "membership"]))
    cluster = Cluster(seed, voter_count, 0, protocols=protocols, latency_ms=(1, 20))
    VoteMonitor(cluster)
    clients = SequentialClients(cluster, 2, retry_ms=400)
    all_links = list(itertools.permutations(cluster.boards, 2))
    for _ in range(random.randrange(8)):
        keep_only_links(cluster, {link for link in all_links if random.random() < 0.55})
        cluster.run(random.randint(20, 500))
    clients.stop()
    hub, *spokes = random.sample(list(cluster.boards), voter_count // 2 + 1)
    density = random.choice((0.0, 0.0, 0.2, 0.5))
    other_links = {link for link in all_links if random.random() < density}
    keep_only_links(cluster, both_ways((hub, spoke) for spoke in spokes) | other_links)
    for request in (1, 2, 3):
        board = random.choice((hub, *spokes))
        clients.invoked[2000, request] = (cluster.now_ms, (PUT, "a", str(request), None))
        cluster.deliver_command(board, 2000, request, PUT, "a", str(request))
        assert cluster.run_until(
            lambda request=request: (
                (2000, request) in {(reply.client, reply.request) for reply in cluster.replies[-4:]}
            ),
            30_000,
        )
    cluster.heal()
    check_liveness(cluster, clients)
    check_safety(cluster, clients)


def test_ring_decides_everywhere_without_a_timeout() -> None:
    cluster = make_vote_cluster(5, latency_ms=(10, 10))
    cluster.run(1001)
    keep_only_links(cluster, both_ways((board, board % 5 + 1) for board in cluster.boards))
    execute_command(cluster, round_proposer(cluster), PUT, "a", "1")
    cluster.run(50)
    decided = cluster.find_events("decided")
    assert sorted(event.board for event in decided) == [1, 2, 3, 4, 5]
    assert not any(event.fields["caught_up"] or event.fields["round"] for event in decided)
    assert max(event.time_ms for event in decided) - 1001 <= 60


def test_restarted_board_passes_on_the_valid_round_that_it_was_told() -> None:
    """A later slot may still hold the same value from an earlier height. Its valid round would unlock other boards."""
    cluster = Cluster(1, 3, 0, protocols=["vote"], start=False)
    value = codec.pack(schema.BATCH, ([],))
    cluster.boards[1].journal.append(
        [
            (schema.JOURNAL_VOTE, codec.pack("uuidid", (1, 3, 3, sha256(value).digest()[:8], -1, None))),
            (schema.JOURNAL_PROPOSED, codec.pack("ib", (-1, value))),
            (schema.JOURNAL_PROPOSED + 1, codec.pack("ib", (2, value))),
        ]
    )
    cluster.power_on(1)
    cluster.inject(3, 1, schema.ASK_PROPOSAL, (1, 3))
    assert [sent.fields for sent in cluster.sent if sent.kind == schema.PROPOSAL] == [(1, 3, -1, value)]


@pytest.mark.parametrize("seed", range(10))
def test_idle_voter_catches_up_from_its_only_peer_within_one_poll(seed: int) -> None:
    cluster = make_vote_cluster(7, seed=seed)
    cluster.run(3000)
    cluster.isolate(7)
    execute_command(cluster, 1, PUT, "a", "1")
    cluster.run(100)
    keep_only_links(cluster, both_ways([(1, 7)]))
    assert cluster.run_until(lambda: next_height(cluster, 7) == 2, 8 * cluster.node(7).config.fetch_period_ms + 100)


def test_nothing_is_passed_on_while_all_hear_each_other() -> None:
    cluster = make_vote_cluster(5, latency_ms=(10, 10))
    SequentialClients(cluster, 3)
    cluster.run(2000)
    kinds = [sent.kind for sent in cluster.sent]
    assert schema.ASK_PROPOSAL not in kinds
    assert kinds.count(schema.PROPOSAL) == len(cluster.find_events("proposed")) > 20
