"""How replicas that were away, or lost their journal, come back to the vote."""

from __future__ import annotations

import pytest
from brownout_node.core import codec, schema
from cluster import CLUSTER_ID, SentMessage
from nor_journal import NorJournal
from vote_checks import SequentialClients, next_height
from vote_cluster import (
    GET,
    PUT,
    SETTLE_TIMEOUT_MS,
    VOTE_KINDS,
    execute_command,
    make_vote_cluster,
    submit_many_puts,
    vote_protocol,
    votes_sent_by,
    wait_for_same_state,
)

# Catching up.


def test_learner_polls_and_serves_clients() -> None:
    cluster = make_vote_cluster(3, learners=2)
    submit_many_puts(cluster, 20)
    assert wait_for_same_state(cluster)
    assert not [sent for sent in cluster.sent if sent.source > 3 and sent.kind in VOTE_KINDS]
    start_ms = cluster.now_ms
    assert execute_command(cluster, 5, GET, "key-03" + "k" * 20)[1].startswith("3 ")
    assert cluster.now_ms - start_ms < 100, "the voters push what a learner waits for"


def test_isolated_voter_catches_up_while_idle() -> None:
    cluster = make_vote_cluster(3)
    cluster.run(5000)
    cluster.isolate(3)
    submit_many_puts(cluster, 10)
    cluster.heal()
    assert wait_for_same_state(cluster, 4000)


@pytest.mark.parametrize("board", [3, 4])
def test_absence_beyond_log_triggers_state_transfer(board: int) -> None:
    cluster = make_vote_cluster(3, learners=1)
    submit_many_puts(cluster, 5)
    cluster.power_off(board)
    submit_many_puts(cluster, 2 * schema.LOG_ENTRIES)
    cluster.power_on(board)
    assert wait_for_same_state(cluster)
    assert [sent for sent in cluster.sent if sent.source == board and sent.kind == schema.STATE_FETCH]
    cluster.reboot(board)
    assert wait_for_same_state(cluster, 0), "what was copied is durable"
    submit_many_puts(cluster, 10)
    assert wait_for_same_state(cluster)


@pytest.mark.parametrize(("fetch_bytes", "max_decisions"), [(1, 1), (60, 3), (420, 8)])
@pytest.mark.parametrize("limited_boards", [(3,), (1, 2)], ids=["receiver", "senders"])
def test_fetch_bytes_bounds_each_catch_up_step(
    fetch_bytes: int, max_decisions: int, limited_boards: tuple[int, ...]
) -> None:
    cluster = make_vote_cluster(3)
    cluster.power_off(3)
    for _ in range(30):
        execute_command(cluster, 1, PUT, "key", "value")
    cluster.power_on(3)
    for board in limited_boards:
        cluster.node(board).config.fetch_bytes = fetch_bytes
    assert wait_for_same_state(cluster)
    steps = [event.fields["next"] - event.fields["first"] for event in cluster.find_events("caught_up")]
    assert (max(steps), sum(steps)) == (max_decisions, 30)


@pytest.mark.parametrize("missed_put_count", [30, 2 * schema.LOG_ENTRIES], ids=["entries", "state"])
def test_catch_up_sends_one_answer_per_fetch(missed_put_count: int) -> None:
    """So it sets the pace itself: what a slow board has not read waits in the memory of its Wi-Fi."""
    cluster = make_vote_cluster(3)
    cluster.power_off(3)
    submit_many_puts(cluster, missed_put_count)
    sent_count_before = len(cluster.sent)
    cluster.power_on(3)
    assert wait_for_same_state(cluster)
    unanswered_count = answer_count = 0
    for sent in cluster.sent[sent_count_before:]:
        unanswered_count += sent.source == 3 and sent.kind in (schema.FETCH, schema.STATE_FETCH)
        if sent.to == 3 and sent.kind in (schema.ENTRIES, schema.STATE_PAGE):
            unanswered_count -= 1
            answer_count += 1
        assert unanswered_count >= 0
    assert answer_count > 3


def test_interrupted_transfer_leaves_old_or_new_state() -> None:
    cluster = make_vote_cluster(3)
    submit_many_puts(cluster, 5)
    old_height = next_height(cluster, 3)
    cluster.power_off(3)
    submit_many_puts(cluster, schema.LOG_ENTRIES + 20)
    new_height = next_height(cluster, 1)
    cut_count = 0
    for effects_before_cut in range(0, 80, 3):
        cluster.power_on(3)
        assert next_height(cluster, 3) in (old_height, new_height)
        cluster.power_off_after_effects(3, effects_before_cut)
        cluster.run_until(lambda: 3 not in cluster.running, 600)
        cut_count += 3 not in cluster.running
        cluster.power_off(3)
    assert cut_count > 10
    cluster.clear_faults()
    assert wait_for_same_state(cluster)


def test_state_transfer_survives_source_death() -> None:
    cluster = make_vote_cluster(5, learners=1, latency_ms=(1, 20), loss_percent=10, duplicate_percent=10)
    cluster.power_off(6)
    submit_many_puts(cluster, schema.LOG_ENTRIES + 30)
    cluster.power_on(6)
    assert cluster.run_until(
        lambda: len([sent for sent in cluster.sent if sent.kind == schema.STATE_PAGE]) > 3, SETTLE_TIMEOUT_MS
    )
    source = next(sent.source for sent in reversed(cluster.sent) if sent.kind == schema.STATE_PAGE)
    cluster.power_off(source)
    submit_many_puts(cluster, 20, tuple(board for board in (1, 2, 3) if board != source))
    cluster.clear_faults()
    assert wait_for_same_state(cluster, 6000)


def test_largest_state_transfer_fits_journal() -> None:
    cluster = make_vote_cluster(3, learners=1, journal=NorJournal)
    cluster.power_off(4)
    number = 0
    for key in range(schema.MAX_KEYS):
        execute_command(
            cluster, 1, PUT, f"{key:032}", "v" * 64, client=2**62 + key % schema.MAX_SESSIONS, request=2**62 + number
        )
        number += 1
    for key in range(schema.MAX_SESSIONS):
        execute_command(cluster, 2, GET, f"{key:032}", client=2**62 + key, request=2**62 + number)
        number += 1
    assert len(vote_protocol(cluster, 1).register.values) == schema.MAX_KEYS
    cluster.power_on(4)
    assert wait_for_same_state(cluster, 6000)
    for board in cluster.boards:
        cluster.reboot(board)
    assert wait_for_same_state(cluster, 0)


def test_append_costs_about_one_page_program() -> None:
    cluster = make_vote_cluster(3, journal=NorJournal)
    cluster.run(1000)
    journal = cluster.boards[1].journal
    before = (journal.append_count, journal.device.program_count, journal.device.erase_count)
    for number in range(300):
        execute_command(cluster, 1, PUT, f"k{number % 8}", str(number), client=1001, request=5000 + number)
    appends, programs, erases = (
        current - initial
        for current, initial in zip(
            (journal.append_count, journal.device.program_count, journal.device.erase_count), before, strict=True
        )
    )
    print(f"{appends} appends, {programs / appends:.3f} programs and {erases / appends:.4f} erases each")
    assert programs <= 1.05 * appends
    assert erases <= 0.025 * appends


# Boards that lost their journal.


def test_wiped_voter_is_silent_until_admitted() -> None:
    cluster = make_vote_cluster()
    submit_many_puts(cluster, 10)
    cluster.reboot(2, wipe=True)
    assert not vote_protocol(cluster, 2).voting
    boot = cluster.node(2).boot
    vote_count = len(votes_sent_by(cluster, 2))
    assert cluster.run_until(lambda: vote_protocol(cluster, 2).voting, SETTLE_TIMEOUT_MS)
    assert len(votes_sent_by(cluster, 2)) == vote_count
    (admitted,) = cluster.find_events("admitted")
    assert (admitted.board, admitted.boot, admitted.fields["board"]) == (2, boot, 2)
    # The answer that brought the admission may have brought later entries too.
    assert 10 < admitted.fields["height"] <= next_height(cluster, 2)
    submit_many_puts(cluster, 5)
    cluster.run(100)
    assert all(sent.fields[0] >= admitted.fields["height"] for sent in votes_sent_by(cluster, 2)[vote_count:])
    assert len(votes_sent_by(cluster, 2)) > vote_count
    cluster.reboot(2)
    assert vote_protocol(cluster, 2).voting, "standing survives reboots"


def test_wiped_voter_is_admitted_under_load() -> None:
    cluster = make_vote_cluster()
    submit_many_puts(cluster, schema.LOG_ENTRIES + 10)
    clients = SequentialClients(cluster, 4, seed=5)
    cluster.run(500)
    cluster.reboot(2, wipe=True)
    assert cluster.run_until(lambda: (clients.collect_replies(), vote_protocol(cluster, 2).voting)[1], 4000)


def test_admission_for_earlier_boot_is_void() -> None:
    cluster = make_vote_cluster()
    submit_many_puts(cluster, 3)
    cluster.reboot(2, wipe=True)
    cluster.drop = lambda sent, target: target == 2  # it hears of nothing
    assert cluster.run_until(lambda: next_height(cluster, 1) == 5, SETTLE_TIMEOUT_MS), (
        "it is admitted, and does not know"
    )
    cluster.power_off(2)
    cluster.drop = lambda sent, target: sent.kind == schema.REQUEST
    cluster.power_on(2)
    assert cluster.run_until(lambda: next_height(cluster, 2) == 5, SETTLE_TIMEOUT_MS)
    cluster.run(1000)
    assert not vote_protocol(cluster, 2).voting
    cluster.drop = None
    assert cluster.run_until(lambda: vote_protocol(cluster, 2).voting, 5000), "it asks again"


def test_wiped_majority_is_never_admitted() -> None:
    cluster = make_vote_cluster(3)
    submit_many_puts(cluster, 3)
    cluster.reboot(1, wipe=True)
    cluster.reboot(2, wipe=True)
    cluster.run(10000)
    assert not vote_protocol(cluster, 1).voting
    assert not vote_protocol(cluster, 2).voting


def test_foreign_genesis_gives_no_voting_right() -> None:
    cluster = make_vote_cluster(3, start=False)
    cluster.boards[1].journal.append([(schema.JOURNAL_GENESIS, codec.pack("uu", (CLUSTER_ID, 2)))])
    for board in cluster.boards:
        cluster.power_on(board)
    assert [vote_protocol(cluster, board).voting for board in cluster.boards] == [False, True, True]


# Boards that lost their journals, one after the other, and were admitted again are voters like any other.


@pytest.mark.bug("admission-forgotten-at-boot")
def test_readmitted_majority_recovers_from_blackout() -> None:
    cluster = make_vote_cluster(3)
    submit_many_puts(cluster, 5)
    for board in (1, 2):
        cluster.reboot(board, wipe=True)
        assert cluster.run_until(lambda board=board: vote_protocol(cluster, board).voting, SETTLE_TIMEOUT_MS)
        assert execute_command(cluster, 3, PUT, "a", f"after {board}") == (schema.OK, None)
        cluster.run(200)
    for board in cluster.boards:
        cluster.power_off(board)
    cluster.run(500)
    cluster.clear_faults()
    # Every journal is whole and every link as well: what is asked has to be answered.
    reply_count = len(cluster.replies)
    cluster.deliver_command(3, 2001, 1, GET, "a")
    assert cluster.run_until(lambda: len(cluster.replies) > reply_count, 20000), "no answer in 20 s without any fault"
    assert cluster.replies[-1][4:6] == (schema.OK, "after 2")


# A request whose session gave way is expired for good, and never applied again.


@pytest.mark.bug("last-evicted-not-expired")
def test_retry_by_last_evicted_client_changes_nothing() -> None:
    cluster = make_vote_cluster(3)
    for client in range(1001, 1001 + schema.MAX_SESSIONS):
        execute_command(cluster, 1, PUT, f"key {client}", "first", client=client, request=1)
    assert execute_command(cluster, 1, PUT, "key 1001", "later", client=2000, request=1) == (schema.OK, None)
    cluster.run(100)
    cluster.deliver_command(2, 1001, 1, PUT, "key 1001", "first")  # its answer was lost, so it asks another board
    cluster.run(SETTLE_TIMEOUT_MS)
    assert execute_command(cluster, 3, GET, "key 1001", client=2001, request=1) == (schema.OK, "later")


# A copy of the state is whole, whatever messages the network repeats on the way, and after the next boot too.


@pytest.mark.bug("page-taken-twice")
def test_duplicate_fetch_leaves_transferred_state_intact() -> None:
    cluster = make_vote_cluster(3)
    cluster.power_off(3)
    submit_many_puts(cluster, schema.LOG_ENTRIES + 20)
    repeated = []

    def duplicate_fetch(sent: SentMessage) -> None:
        if sent.kind == schema.STATE_FETCH and sent.fields[1] == 3 and not repeated:
            repeated.append(sent)
            cluster.call_at(cluster.now_ms + 1, cluster.redeliver, sent, sent.to)

    cluster.on_sent.append(duplicate_fetch)
    cluster.power_on(3)
    assert wait_for_same_state(cluster)
    assert repeated and vote_protocol(cluster, 3).register.base > 1
    expected = {key: entry[1] for key, entry in vote_protocol(cluster, 1).register.values.items()}
    for key in sorted(expected)[::4]:
        assert execute_command(cluster, 1, PUT, key, "new", client=3001) == (schema.OK, None)
        expected[key] = "new"
    assert wait_for_same_state(cluster)
    cluster.reboot(3)
    actual = {key: execute_command(cluster, 3, GET, key, client=3002)[1] for key in expected}
    assert actual == expected
