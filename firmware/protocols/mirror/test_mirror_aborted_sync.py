"""A comparison that is given up half way takes nothing away: what replaces a row has to be here before it goes."""

from brownout_node.core import mirror, schema
from brownout_node.core.mirror import ADD, MEMBERS
from cluster import SentMessage
from gossip_cluster import GossipCluster


def cluster_after_aborted_sync(board_count: int) -> GossipCluster:
    """Everybody holds "ada"; board 3 adds her again after much else, and board 2 hears half of that from board 1."""
    cluster = GossipCluster(board_count, protocols=["mirror"])
    cluster.run(100)
    assert cluster.execute_operation(1, ADD, "team", "ada")[0] == schema.OK
    cluster.run(100)
    assert {cluster.execute_operation(board, MEMBERS, "team") for board in cluster.boards} == {(schema.OK, "ada")}
    cluster.split([[1, 3], [board for board in cluster.boards if board not in (1, 3)]])
    for number in range(12):
        assert cluster.execute_operation(3, ADD, f"other {number}", "x" * 20)[0] == schema.OK
    assert cluster.execute_operation(3, ADD, "team", "ada")[0] == schema.OK
    cluster.run(100)
    pages: list[SentMessage] = []

    def should_drop(sent: SentMessage, target: int) -> bool:
        if sent.kind == mirror.PAGE and target == 2 and sent.source == 1:
            pages.append(sent)
            return len(pages) > 1  # the first page comes, and then the link is gone
        return False

    cluster.drop = should_drop
    cluster.cut_links = {pair for pair in cluster.cut_links if set(pair) != {1, 2}}
    assert cluster.run_until(lambda: len(pages) > 4, 10000)
    cluster.split([[1, 3], [board for board in cluster.boards if board not in (1, 3)]])
    cluster.drop = None
    cluster.run(1000)
    return cluster


def test_aborted_sync_keeps_existing_member() -> None:
    cluster = cluster_after_aborted_sync(3)
    assert cluster.execute_operation(2, MEMBERS, "team") == (schema.OK, "ada")


def test_aborted_sync_keeps_add_through_wipes() -> None:
    cluster = cluster_after_aborted_sync(5)
    cluster.run(8000)  # boards 2, 4 and 5 compare what they have
    for board in (1, 3):
        cluster.power_off(board)
        cluster.wipe(board)
    cluster.clear_faults()
    cluster.run(10000)
    assert {cluster.execute_operation(board, MEMBERS, "team") for board in (2, 4, 5)} == {(schema.OK, "ada")}


def test_member_readded_between_pages_stays_visible() -> None:
    """Board 1 is past its own line in the pages for board 2 when it replaces board 5's row; that update is lost."""
    cluster = GossipCluster(5, protocols=["mirror"], sync_period_ms=2000)
    cluster.run(100)
    assert cluster.execute_operation(5, ADD, "team", "ada")[0] == schema.OK
    cluster.run(100)
    cluster.split([[1, 3], [2], [4], [5]])
    for number in range(20):
        assert cluster.execute_operation(3, ADD, f"other {number}", "x" * 20)[0] == schema.OK
    cluster.run(100)
    pages: list[SentMessage] = []

    def should_drop(sent: SentMessage, target: int) -> bool:
        if sent.kind == mirror.PAGE and (sent.source, target) == (1, 2):
            pages.append(sent)
        return sent.kind == mirror.UPDATE

    cluster.drop = should_drop
    cluster.cut_links = {pair for pair in cluster.cut_links if set(pair) != {1, 2}}
    assert cluster.run_until(lambda: len(pages) == 2, 20000)
    assert cluster.execute_operation(1, ADD, "team", "ada")[0] == schema.OK
    for _ in range(100):
        cluster.run(50)
        assert cluster.execute_operation(2, MEMBERS, "team") == (schema.OK, "ada"), f"after {len(pages)} pages"


def test_wiped_board_answers_a_pull_in_return() -> None:
    """Board 2 begins no pull by itself in this time, so it can get the update only in return for one of board 1."""
    cluster = GossipCluster(3, protocols=["mirror"], sync_period_ms=60000)
    cluster.run(100)
    cluster.split([[1, 3], [2]])
    assert cluster.execute_operation(3, ADD, "team", "ada")[0] == schema.OK
    cluster.power_off(1)
    cluster.wipe(1)
    cluster.power_on(1)
    assert cluster.run_until(lambda: cluster.execute_operation(1, MEMBERS, "team") == (schema.OK, "ada"), 10000)
    cluster.split([[1, 2], [3]])
    cluster.node(1).protocol("mirror")._start_pull(2, False)
    cluster.run(2000)
    assert cluster.execute_operation(2, MEMBERS, "team") == (schema.OK, "ada")
