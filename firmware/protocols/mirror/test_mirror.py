"""Counters, sets and registers that every board writes: merged without loss, in any order, over cuts and wipes."""

import random
from collections import Counter
from typing import Any

import pytest
from brownout_node.core import mirror, schema
from brownout_node.core.mirror import ADD, ASSIGN, COUNT, INCREMENT, MEMBERS, RECALL, REMOVE, amount_of
from gossip_cluster import CLIENT, GossipCluster
from nor_journal import NorJournal
from thoroughness import quick_or_long

# What the check says of each promise on the page, in their order, when it is broken.
SAID = "the acknowledged increments; carried out request; but kept it; hold something else; rows that result from all"

SYNC_PERIOD_MS = 1000


def make_cluster(board_count: int = 3, seed: int = 1, **options: Any) -> GossipCluster:
    options.setdefault("protocols", ["mirror"])
    return GossipCluster(board_count, seed, **options)


def has_converged(cluster: GossipCluster) -> bool:
    """All boards are on, hold the same rows and have seen the same."""
    if len(cluster.running) < len(cluster.boards):
        return False
    return len({cluster.top_protocol(board)._store_and_vector_digest() for board in cluster.boards}) == 1


@pytest.mark.parametrize(
    ("text", "amount"),
    [("5", 5), ("-12", -12), ("", None), (None, None), ("-", None), ("1_0", None), (" 1", None), ("1234567890", None)],
)
def test_amount_parser_accepts_only_short_integers(text: str | None, amount: int | None) -> None:
    assert amount_of(text) == amount


def test_write_propagates_in_one_broadcast() -> None:
    cluster = make_cluster(5, latency_ms=(7, 7), sync_period_ms=600_000)
    cluster.run(100)
    sent_count = len(cluster.sent)
    assert cluster.execute_operation(1, INCREMENT, "hits", "3") == (schema.OK, "3")
    assert [(message.kind, message.to) for message in cluster.sent[sent_count:]] == [
        (mirror.UPDATE, schema.ALL),
        (schema.REPLY, CLIENT),
    ]
    assert (
        cluster.require_eventually(
            lambda: all(cluster.top_protocol(board).total("hits") == 3 for board in cluster.boards), 100
        )
        == 7
    )


def test_partitioned_increments_add_up() -> None:
    cluster = make_cluster(3)
    cluster.split()
    for board, amount in ((1, "5"), (2, "-7"), (3, "4"), (1, "5")):
        cluster.execute_operation(board, INCREMENT, "stock", amount)
    assert [cluster.top_protocol(board).total("stock") for board in (1, 2, 3)] == [10, -7, 4]
    cluster.heal()
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.execute_operation(2, COUNT, "stock") == (schema.OK, "7")
    assert len(cluster.top_protocol(2).rows) == 3, "one row a writer, however often it counted"


def test_add_wins_over_concurrent_remove() -> None:
    cluster = make_cluster(3)
    cluster.execute_operation(1, ADD, "team", "ada")
    cluster.execute_operation(1, ADD, "team", "bob")
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    cluster.split()
    cluster.execute_operation(2, REMOVE, "team", "ada")
    cluster.execute_operation(2, REMOVE, "team", "bob")
    cluster.execute_operation(3, ADD, "team", "ada")
    cluster.heal()
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.execute_operation(1, MEMBERS, "team") == (schema.OK, "ada")
    assert cluster.replies[-1].height == 1
    assert len(cluster.top_protocol(1).rows) == 1, "no tombstone and no superseded add is left"


def test_truncated_members_reply_reports_total() -> None:
    cluster = make_cluster(2)
    for number in range(9):
        cluster.execute_operation(1, ADD, "names", f"{number}" * 12)
    status, text = cluster.execute_operation(1, MEMBERS, "names")
    assert (status, text) == (schema.OK, " ".join(f"{number}" * 12 for number in range(5)))
    assert cluster.replies[-1].height == 9


def test_assignment_with_later_stamp_wins() -> None:
    cluster = make_cluster(3)
    cluster.split()
    cluster.execute_operation(1, ASSIGN, "mode", "day")
    cluster.run(500)
    cluster.execute_operation(2, ASSIGN, "mode", "night")
    cluster.heal()
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.execute_operation(3, RECALL, "mode") == (schema.OK, "night")
    cluster.execute_operation(1, ASSIGN, "mode", "dawn")
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.execute_operation(2, RECALL, "mode") == (schema.OK, "dawn"), (
        "a write outranks all that its board has seen"
    )
    assert len(cluster.top_protocol(2).rows) == 1


def test_paged_sync_never_decreases_counter() -> None:
    """The row that replaces another one may come pages later; until then the old one has to stay."""
    cluster = make_cluster(2, sync_period_ms=500)
    for number in range(30):
        cluster.execute_operation(1, INCREMENT, f"c{number}", "1")
    cluster.require_eventually(lambda: has_converged(cluster), 5000)
    cluster.split()
    for number in reversed(range(30)):
        cluster.execute_operation(1, INCREMENT, f"c{number}", "1")
    cluster.heal()
    previous_totals = [1] * 30

    def poll_convergence() -> bool:
        totals = [cluster.top_protocol(2).total(f"c{number}") for number in range(30)]
        assert all(current >= previous for current, previous in zip(totals, previous_totals, strict=True))
        previous_totals[:] = totals
        return has_converged(cluster)

    cluster.require_eventually(poll_convergence, 5000)
    assert previous_totals == [2] * 30


def test_full_board_refuses_writes_but_merges() -> None:
    cluster = make_cluster(2, options={"mirror": {"rows": 4}})
    cluster.split()
    for board in (1, 2):
        for number in range(4):
            assert cluster.execute_operation(board, ADD, "s", f"{board}-{number}")[0] == schema.OK
        assert cluster.execute_operation(board, ADD, "s", "more")[0] == schema.FULL
        assert cluster.execute_operation(board, ADD, "s", f"{board}-1")[0] == schema.OK, "it takes the place of its own"
    cluster.heal()
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert len(cluster.top_protocol(1).rows) == 8
    assert cluster.execute_operation(1, REMOVE, "s", "2-0")[0] == schema.OK
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert len(cluster.top_protocol(2).rows) == 7


def test_largest_pages_fit_message_limit() -> None:
    cluster = make_cluster(2, options={"mirror": {"rows": 30}}, sync_period_ms=300)
    cluster.power_off(2)
    cluster.wipe(2)
    key = "k" * 32
    for number in range(30):
        cluster.execute_operation(
            1, (ADD, ASSIGN, INCREMENT)[number % 3], key[:30] + f"{number:02}", "9" * (9 if number % 3 == 2 else 64)
        )
    for entry in range(100):  # lines as wiped boards have them: the longest numbers there are
        assert cluster.top_protocol(1)._advance_vector((0x2FFFFFFF - entry) << 10 | 2, 1 << 40)
    cluster.power_on(2)
    cluster.require_eventually(lambda: has_converged(cluster), 60_000)
    assert 350 < cluster.max_message_bytes <= schema.MAX_MESSAGE


def test_duplicate_request_counts_once() -> None:
    cluster = make_cluster(2)
    assert cluster.execute_operation(1, INCREMENT, "hits", "2", request=50) == (schema.OK, "2")
    assert cluster.execute_operation(1, INCREMENT, "hits", "2", request=50) == (schema.OK, "2")
    assert cluster.top_protocol(1).total("hits") == 2


@pytest.mark.parametrize("operation", [INCREMENT, ADD, REMOVE, ASSIGN])
def test_malformed_writes_are_refused(operation: int) -> None:
    cluster = make_cluster(2)
    assert cluster.execute_operation(1, operation, "x", None)[0] == schema.REFUSED
    assert cluster.execute_operation(1, INCREMENT, "x", "many")[0] == schema.REFUSED


@pytest.mark.parametrize("effect_count", range(4))
def test_acknowledged_write_survives_power_cut(effect_count: int) -> None:
    """Power goes before the append, right after it, before the answer, before the event: all or nothing."""
    cluster = make_cluster(2)
    cluster.cut_link(1, 2)
    cluster.power_off_after_effects(1, effect_count)
    cluster.deliver_command(1, CLIENT, 1, INCREMENT, "hits", "2")
    cluster.deliver_command(1, CLIENT, 2, INCREMENT, "hits", "2")
    answered_count = len(cluster.replies)
    cluster.clear_faults()
    durable_total = cluster.top_protocol(1).total("hits")
    assert 2 * answered_count <= durable_total <= 2 * answered_count + 2
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.top_protocol(2).total("hits") == durable_total


def test_wiped_board_syncs_before_writing_again() -> None:
    cluster = make_cluster(3)
    cluster.execute_operation(1, INCREMENT, "hits", "5")
    cluster.execute_operation(1, ADD, "s", "x")
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    cluster.isolate(1)
    cluster.reboot(1, wipe=True)
    assert cluster.execute_operation(1, INCREMENT, "hits", "1")[0] == schema.REFUSED
    cluster.heal()
    cluster.require_eventually(lambda: cluster.top_protocol(1).ready, 2 * SYNC_PERIOD_MS)
    assert cluster.execute_operation(1, INCREMENT, "hits", "1") == (schema.OK, "6")
    cluster.reboot(1)
    assert cluster.execute_operation(1, INCREMENT, "hits", "1") == (schema.OK, "7")
    cluster.require_eventually(lambda: has_converged(cluster), 3 * SYNC_PERIOD_MS)
    assert cluster.top_protocol(2).total("hits") == 7
    assert cluster.execute_operation(3, MEMBERS, "s") == (schema.OK, "x"), (
        "what a wiped board does not have was not removed"
    )


def test_fully_wiped_cluster_accepts_writes_again() -> None:
    cluster = make_cluster(3)
    for board in cluster.boards:
        cluster.power_off(board)
        cluster.wipe(board)
    for board in cluster.boards:
        cluster.power_on(board)
    cluster.require_eventually(
        lambda: all(cluster.top_protocol(board).ready for board in cluster.boards), 10 * SYNC_PERIOD_MS
    )
    assert cluster.execute_operation(1, INCREMENT, "hits", "1") == (schema.OK, "1")


def test_update_after_gap_waits_for_sync() -> None:
    cluster = make_cluster(2, sync_period_ms=600_000)
    cluster.run(50)
    cluster.drop = lambda sent, target: sent.kind == mirror.UPDATE
    cluster.execute_operation(1, ADD, "s", "first")
    cluster.drop = None
    cluster.execute_operation(1, ADD, "s", "second")
    cluster.run(100)
    assert cluster.top_protocol(2).members("s") == []
    cluster.top_protocol(2)._start_pull(1, True)
    cluster._run_step(cluster.boards[2])
    cluster.require_eventually(lambda: cluster.top_protocol(2).members("s") == ["first", "second"], 100)


def test_page_for_earlier_boot_is_ignored() -> None:
    cluster = make_cluster(2)
    cluster.reboot(1, wipe=True)
    cluster.inject(2, 1, mirror.PAGE, (5, 1 << 60, True, 1 << 20, [], []))
    assert not cluster.top_protocol(1).ready


class RandomWorkload:
    """Clients everywhere, and what may follow from what they were told."""

    def __init__(self, cluster: GossipCluster, seed: int) -> None:
        self.cluster = cluster
        self.random = random.Random(seed)
        self.acknowledged: Counter[str] = Counter()
        self.in_doubt: dict[str, list[int]] = {"c0": [], "c1": [], "c2": []}
        self.elements: list[tuple[int, str, str, int]] = []
        self.last_request = 0

    def send_random_write(self) -> None:
        board = self.random.choice(list(self.cluster.boards))
        self.last_request += 1
        operation = self.random.choice((INCREMENT, INCREMENT, ADD, REMOVE, ASSIGN))
        key = f"c{self.random.randrange(3)}"
        value = str(self.random.randint(-3, 9)) if operation == INCREMENT else f"e{self.random.randrange(6)}"
        reply_count = len(self.cluster.replies)
        if not self.cluster.deliver_command(board, CLIENT + board, self.last_request, operation, key, value):
            return
        replies = self.cluster.replies[reply_count:]
        if operation == INCREMENT and not replies:
            self.in_doubt[key].append(int(value))
        elif operation == INCREMENT and replies[0].status == schema.OK:
            self.acknowledged[key] += int(value)

    def write_until(self, until_ms: int, period_ms: int) -> None:
        self.send_random_write()
        if self.cluster.now_ms < until_ms:
            self.cluster.call_at(self.cluster.now_ms + period_ms, self.write_until, until_ms, period_ms)

    def assert_counter_bounds(self) -> None:
        for key, amounts in self.in_doubt.items():
            total = self.cluster.top_protocol(1).total(key)
            lower_bound = self.acknowledged[key] + sum(amount for amount in amounts if amount < 0)
            upper_bound = self.acknowledged[key] + sum(amount for amount in amounts if amount > 0)
            assert lower_bound <= total <= upper_bound, (
                f"seed {self.cluster.seed}: {key} is {total}, not {lower_bound}..{upper_bound}"
            )


@pytest.mark.parametrize("seed", range(1, quick_or_long(4, 9)))
def test_random_faults_lose_no_increments(seed: int) -> None:
    cluster = make_cluster(4, seed, latency_ms=(1, 40), loss_percent=10, duplicate_percent=5, late_percent=5)
    workload = RandomWorkload(cluster, seed)
    workload.write_until(9000, 25)
    cluster.run_random_faults(8000)
    cluster.clear_faults()
    cluster.run(1500)
    cluster.require_eventually(lambda: has_converged(cluster), 8 * SYNC_PERIOD_MS)
    workload.assert_counter_bounds()
    assert sum(state.cut_count for state in cluster.boards.values()) >= 3
    assert sum(workload.acknowledged.values()) > 50


@pytest.mark.parametrize("seed", range(1, quick_or_long(3, 5)))
def test_cluster_converges_after_random_wipes(seed: int) -> None:
    cluster = make_cluster(4, seed, latency_ms=(1, 40), loss_percent=10, duplicate_percent=5, journal=NorJournal)
    RandomWorkload(cluster, seed).write_until(6000, 40)
    cluster.run_random_faults(5000, may_wipe=lambda board: True)
    cluster.clear_faults()
    cluster.run(1500)
    cluster.require_eventually(lambda: has_converged(cluster), 10 * SYNC_PERIOD_MS)
    digests = [event.fields["digest"] for event in cluster.find_events("digest")]
    assert len(digests) > 5


@pytest.mark.long
def test_fifty_boards_converge_quickly() -> None:
    cluster = make_cluster(50, sync_period_ms=500, options={"mirror": {"rows": 96}})
    cluster.drop = lambda sent, target: sent.kind == mirror.UPDATE
    for board in cluster.boards:
        cluster.execute_operation(board, INCREMENT, "hits", "1")
    cluster.run(5000)
    assert has_converged(cluster)
    assert cluster.top_protocol(50).total("hits") == 50


# What boards wrote apart is there after a reboot, also where together it is more than one client may write.


@pytest.mark.bug("merged-rows-not-read-at-boot")
def test_rows_merged_beyond_limit_survive_reboot() -> None:
    cluster = GossipCluster(2, protocols=["mirror"], options={"mirror": {"rows": 4}})
    cluster.split([[1], [2]])
    for board in (1, 2):
        for number in range(4):
            assert cluster.execute_operation(board, ADD, "s", f"{board}{number}")[0] == schema.OK
    cluster.heal()
    cluster.run(4000)
    expected = " ".join(f"{board}{number}" for board in (1, 2) for number in range(4))
    assert (
        cluster.execute_operation(1, MEMBERS, "s")
        == cluster.execute_operation(2, MEMBERS, "s")
        == (schema.OK, expected)
    )
    cluster.reboot(1)
    cluster.run(4000)
    assert (
        cluster.execute_operation(1, MEMBERS, "s")
        == cluster.execute_operation(2, MEMBERS, "s")
        == (schema.OK, expected)
    )
