"""A read needs no entry in the log, and is never stale; without a quorum that shows this, it goes through the log."""

from __future__ import annotations

import random

import pytest
from brownout_node.core import schema
from vote_cluster import GET, PUT, execute_command, make_vote_cluster, vote_protocol, wait_for_same_state

READ_KINDS = (schema.READ_QUESTION, schema.READ_ANSWER)


def make_written_cluster(voters=5, learners=0, **options):
    cluster = make_vote_cluster(voters, learners, **options)
    execute_command(cluster, 1, PUT, "k", "old")
    assert wait_for_same_state(cluster)
    return cluster


def decide_only_at(cluster, board, voters):
    """These voters precommit a new value, and only that board learns that it is decided."""
    cluster.drop = lambda sent, target: (
        sent.kind not in READ_KINDS
        and (target not in voters or (sent.kind in (schema.PRECOMMIT, schema.ENTRIES) and target != board))
    )
    execute_command(cluster, board, PUT, "k", "new")


@pytest.mark.parametrize(("voters", "board"), [(1, 1), (3, 2), (5, 5), (5, 6)], ids=["alone", "3", "5", "learner"])
def test_read_writes_nothing(voters, board):
    cluster = make_written_cluster(voters, 1)
    append_counts = [state.journal.append_count for state in cluster.boards.values()]
    start_ms = cluster.now_ms
    reply = cluster.wait_for_reply(cluster.submit(board, GET))
    assert (reply.status, reply.value, reply.height) == (schema.OK, "old", 1)
    assert reply.time_ms - start_ms <= 2
    cluster.run(500)
    assert [state.journal.append_count for state in cluster.boards.values()] == append_counts


@pytest.mark.parametrize("restarts", [False, True])
def test_read_waits_for_a_write_that_only_one_board_knows_to_be_decided(restarts):
    cluster = make_written_cluster()
    decide_only_at(cluster, 3, voters=(1, 2, 3))  # b3 proposes
    cluster.power_off(3)
    if restarts:
        cluster.reboot(1)
        cluster.reboot(2)
    request = cluster.submit(5, GET)
    cluster.run(1000)
    assert not cluster.replies_to(request)
    cluster.clear_faults()
    assert cluster.wait_for_reply(request).value == "new"


def test_wiped_voter_confirms_no_read():
    cluster = make_written_cluster()
    decide_only_at(cluster, 3, voters=(1, 2, 3))
    cluster.split([(1, 4, 5), (2, 3)])
    cluster.reboot(1, wipe=True)
    requests = [cluster.submit(board, GET) for board in (1, 5)]
    cluster.run(1000)
    assert not any(map(cluster.replies_to, requests))


def test_answers_to_an_earlier_read_do_not_count():
    cluster = make_written_cluster()
    cluster.wait_for_reply(cluster.submit(5, GET, client=1500))
    answers = [sent for sent in cluster.sent if sent.kind == schema.READ_ANSWER]
    cluster.isolate(5)
    execute_command(cluster, 1, PUT, "k", "new")
    requests = [cluster.submit(5, GET, client=1500), cluster.submit(5, GET)]
    for answer in answers:
        cluster.redeliver(answer, 5)
    assert len(answers) == 4 and not any(map(cluster.replies_to, requests))


def test_board_that_is_behind_catches_up_and_answers_without_the_log():
    cluster = make_written_cluster()
    cluster.isolate(5)
    execute_command(cluster, 1, PUT, "k", "new")
    cluster.run(10)
    cluster.heal()
    reply = cluster.wait_for_reply(cluster.submit(5, GET), 10)
    assert (reply.value, reply.height) == ("new", 2)


def test_read_goes_through_the_log_if_the_voters_do_not_know_the_question():
    cluster = make_written_cluster()
    cluster.drop = lambda sent, _target: sent.kind in READ_KINDS
    config = cluster.node(1).config
    reply = cluster.wait_for_reply(cluster.submit(1, GET), config.resend_ms + config.tick_ms + 5)
    assert (reply.value, reply.height) == ("old", 2)


def test_read_whose_client_has_gone_on_begins_no_height():
    cluster = make_written_cluster()
    cluster.drop = lambda sent, _target: sent.kind in READ_KINDS
    cluster.submit(1, GET, client=1500)
    cluster.wait_for_reply(cluster.submit(2, PUT, value="new", client=1500))
    cluster.run(2000)
    assert {event.fields["height"] for event in cluster.find_events("decided")} == {1, 2}


def test_reads_and_writes_share_the_limit_of_waiting_requests():
    cluster = make_written_cluster(pool=8)
    cluster.isolate(1)
    requests = [cluster.submit(1, operation) for operation in (GET, GET, PUT, GET, GET, PUT)]
    cluster.run(1000)
    cluster.heal()
    statuses = [cluster.wait_for_reply(request).status for request in requests]
    assert statuses == [schema.OK] * 4 + [schema.BUSY] * 2


@pytest.mark.repeats(keep=6)
@pytest.mark.parametrize("seed", range(100))
def test_no_read_misses_a_height_that_was_decided_before_it_began(seed):
    draw = random.Random(seed)
    weights = [draw.choice((1, 1, 2)) for _ in range(draw.choice((3, 4, 5)))]
    network = {"latency_ms": (1, 15), "loss_percent": 10, "duplicate_percent": 10, "late_percent": 5}
    cluster = make_vote_cluster(len(weights), 1, seed=seed, weights=weights, **network)
    heights_before = {}

    def ask():
        board = draw.choice(list(cluster.boards))
        if board in cluster.running and draw.random() < 0.8:
            decided_height = max(vote_protocol(cluster, other).register.next_height for other in cluster.running) - 1
            heights_before[cluster.submit(board, GET, client=1100 + len(heights_before) % 20)] = decided_height
        elif board in cluster.running:
            cluster.submit(board, PUT, value=str(cluster.now_ms), client=1001 + board)
        cluster.call_at(cluster.now_ms + draw.randint(1, 40), ask)

    ask()
    cluster.run(500)
    cluster.run_random_faults(6000, may_wipe=lambda board: board == 1)
    # The last write of a height counts. A board that lost power may have reported only the first ones.
    applied = cluster.find_events("applied", operation=PUT)
    writes = dict(list(dict.fromkeys((event.fields["height"], event.fields["value"]) for event in applied)))
    logged = {(event.fields["client"], event.fields["request"]) for event in cluster.find_events("submitted")}
    unlogged = [
        reply for request in heights_before.keys() - logged for reply in cluster.replies_to(request) if not reply.status
    ]
    assert unlogged
    for reply in unlogged:
        assert reply.height >= heights_before[reply.client, reply.request]
        if reply.height in writes:
            assert reply.value == writes[reply.height]
