"""The vote, one behaviour at a time, on a quiet cluster with one fault."""

from __future__ import annotations

import pytest
from brownout_node.core import codec, schema
from cluster import Cluster, SentMessage, ViolationError
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety, next_height
from vote_cluster import (
    CAS,
    GET,
    PUT,
    SETTLE_TIMEOUT_MS,
    execute_command,
    make_vote_cluster,
    round_proposer,
    vote_protocol,
    wait_for_same_state,
)

# Progress and its price.


@pytest.mark.parametrize("voter_count", [4, 5, 7])
def test_decision_takes_two_message_delays(voter_count: int) -> None:
    cluster = make_vote_cluster(voter_count, latency_ms=(10, 10))
    cluster.run(1001)
    proposer = round_proposer(cluster)
    execute_command(cluster, proposer, PUT, "a", "1")
    cluster.run(10)
    (proposed,) = cluster.find_events("proposed")
    decided = cluster.find_events("decided")
    assert proposed.time_ms == 1001
    assert [event.time_ms - proposed.time_ms for event in decided] == [20] * voter_count
    kinds = [sent.kind for sent in cluster.sent]
    assert kinds.count(schema.PROPOSAL) == 1
    assert kinds.count(schema.PREVOTE) == 0
    assert kinds.count(schema.PRECOMMIT) == voter_count


def test_three_voters_need_two_delays_and_writes() -> None:
    """The proposer and one more are a majority, so the others decide as soon as they have heard the proposer."""
    cluster = make_vote_cluster(3, latency_ms=(10, 10))
    cluster.run(1001)
    before = {board: state.journal.append_count for board, state in cluster.boards.items()}
    execute_command(cluster, round_proposer(cluster), PUT, "a", "1")
    cluster.run(10)
    (proposed,) = cluster.find_events("proposed")
    assert [event.time_ms - proposed.time_ms for event in cluster.find_events("decided")] == [10, 10, 20]
    assert [state.journal.append_count - before[board] for board, state in cluster.boards.items()] == [2] * 3
    kinds = [sent.kind for sent in cluster.sent]
    assert [kinds.count(kind) for kind in (schema.PROPOSAL, schema.PREVOTE, schema.PRECOMMIT)] == [1, 0, 3]


def test_decision_costs_two_writes_per_voter() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    before = {board: state.journal.append_count for board, state in cluster.boards.items()}
    execute_command(cluster, round_proposer(cluster), PUT, "a", "1")
    cluster.run(10)
    assert [state.journal.append_count - before[board] for board, state in cluster.boards.items()] == [2] * 5


def test_restarted_proposer_repeats_its_value_of_round_0() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    proposer = round_proposer(cluster)
    cluster.isolate(proposer)
    cluster.submit(proposer, PUT, "a", "first")
    cluster.reboot(proposer)
    cluster.submit(proposer, PUT, "a", "second")
    cluster.run(500)
    values = [sent.fields[3] for sent in cluster.sent if sent.kind == schema.PROPOSAL]
    assert len(values) > 1 and len(set(values)) == 1
    assert vote_protocol(cluster, proposer).locked_round == 0


def test_idle_cluster_sends_only_rare_polls() -> None:
    cluster = make_vote_cluster(learners=2)
    cluster.run(2000)
    execute_command(cluster, 1, PUT, "a", "1")
    cluster.run(4000)
    idle_start_index = len(cluster.sent)
    cluster.run(32000)
    sent = cluster.sent[idle_start_index:]
    assert {message.kind for message in sent} == {schema.FETCH}
    for board in cluster.boards:
        polls = [message for message in sent if message.source == board]
        assert len(polls) <= (11 if board in cluster.voters else 81)


def test_pending_commands_are_decided_in_batches() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    for client in range(1001, 1025):
        cluster.deliver_command(1 + client % 5, client, 1, PUT, f"k{client}", "v" * 20)
    assert cluster.run_until(lambda: len(cluster.replies) == 24, SETTLE_TIMEOUT_MS)
    assert next_height(cluster, 1) <= 8
    assert all(
        len(message.fields[3]) <= schema.MAX_BATCH_BYTES for message in cluster.sent if message.kind == schema.PROPOSAL
    )


def test_proposers_rotate_by_weight_and_round() -> None:
    cluster = make_vote_cluster(weights=[3, 1, 2])
    vote = vote_protocol(cluster, 1)
    proposers = []
    for height in range(60):
        vote.register.next_height = height
        proposers.append(vote.proposer(0))
        assert {vote.proposer(round_) for round_ in range(3)} == {1, 2, 3}
    assert [proposers.count(board) for board in (1, 2, 3)] == [30, 10, 20]


def test_quorums_are_by_weight() -> None:
    cluster = make_vote_cluster(weights=[3, 1, 1])
    cluster.power_off(2)
    cluster.power_off(3)
    assert execute_command(cluster, 1, PUT, "a", "1") == (schema.OK, None)
    cluster.power_on(2)
    cluster.power_on(3)
    assert wait_for_same_state(cluster)
    cluster.power_off(1)
    cluster.deliver_command(2, 1002, 1, PUT, "a", "2", None)
    cluster.run(SETTLE_TIMEOUT_MS)
    assert [reply.client for reply in cluster.replies] == [1001]


def test_dead_proposer_costs_one_timeout() -> None:
    cluster = make_vote_cluster(latency_ms=(2, 2))
    cluster.run(1000)
    dead_proposer, next_proposer = round_proposer(cluster), round_proposer(cluster, 1)
    cluster.power_off(dead_proposer)
    start_ms = cluster.now_ms
    assert execute_command(cluster, next_proposer, PUT, "a", "1") == (schema.OK, None)
    assert cluster.now_ms - start_ms < 400 + 2 * 50
    assert cluster.find_events("decided", height=1, round=1)


def make_cluster_with_membership() -> Cluster:
    cluster = Cluster(1, 5, 0, protocols=["membership", "vote"], latency_ms=(2, 2))
    VoteMonitor(cluster)
    return cluster


@pytest.mark.parametrize("dead_boards", [(2,), (2, 3), (1, 4)])
def test_detected_dead_proposers_are_not_waited_for(dead_boards: tuple[int, ...]) -> None:
    cluster = make_cluster_with_membership()
    for board in dead_boards:
        cluster.power_off(board)
    cluster.run(8000)
    for number in range(10):
        start_ms = cluster.now_ms
        assert execute_command(cluster, 5, PUT, "a", str(number)) == (schema.OK, None)
        # two more message delays for each skipped round
        assert cluster.now_ms - start_ms <= 2 * (4 + 2 * len(dead_boards))
    assert cluster.find_events("decided", round=1)


def test_wrong_membership_costs_one_lap_of_rounds() -> None:
    cluster = make_cluster_with_membership()
    for board in cluster.running:
        cluster.node(board).protocol("membership").state_of = lambda _board: schema.DEAD
    cluster.run(1000)
    for number in range(10):
        assert execute_command(cluster, 1 + number % 5, PUT, "a", str(number)) == (schema.OK, None)
    assert max(event.fields["round"] for event in cluster.find_events("round")) <= 5
    assert wait_for_same_state(cluster)


def test_later_round_is_joined_immediately() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    vote = vote_protocol(cluster, 1)
    cluster.inject(3, 1, schema.PREVOTE, (1, 7, None))
    assert (vote.round, vote.active) == (7, True)
    assert cluster.find_events("round", height=1, round=7)[0].board == 1


def test_minority_does_not_advance_rounds() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    cluster.split([[1, 2], [3, 4, 5]])
    cluster.deliver_command(1, 1001, 1, PUT, "a", "1", None)
    append_count_before = cluster.boards[1].journal.append_count
    cluster.run(20000)
    assert vote_protocol(cluster, 1).round <= 1
    assert cluster.boards[1].journal.append_count - append_count_before <= 3
    cluster.heal()
    assert cluster.run_until(lambda: bool(cluster.replies), SETTLE_TIMEOUT_MS)


# Lost messages, locks and power.


def test_lost_proposal_is_resent() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    proposer = round_proposer(cluster)
    lost = []

    def drop(sent: SentMessage, target: int) -> bool:
        if sent.kind == schema.PROPOSAL and len(lost) < 4:
            lost.append(target)
            return True
        return False

    cluster.drop = drop
    execute_command(cluster, proposer, PUT, "a", "1")
    assert len(lost) == 4
    assert {event.fields["round"] for event in cluster.find_events("decided")} == {0}


def test_voter_missing_proposal_learns_decision() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    proposer = round_proposer(cluster)
    deprived_voter = next(board for board in cluster.voters if board != proposer)
    cluster.drop = lambda sent, target: sent.kind == schema.PROPOSAL and target == deprived_voter
    execute_command(cluster, proposer, PUT, "a", "1")
    assert wait_for_same_state(cluster)
    assert cluster.find_events("decided", height=1, caught_up=True)[0].board == deprived_voter


def test_locked_value_is_reproposed_with_valid_round() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    first_proposer = round_proposer(cluster)
    cluster.drop = lambda sent, target: sent.kind == schema.PRECOMMIT and sent.fields[1] == 0 and target != sent.source
    cluster.deliver_command(first_proposer, 1001, 1, PUT, "a", "1", None)
    assert cluster.run_until(lambda: len(cluster.find_events("precommitted", round=0)) == 5, SETTLE_TIMEOUT_MS)
    # Somebody who saw no quorum of precommits goes on to round 1.
    for board in cluster.voters:
        if board != first_proposer:
            cluster.inject(first_proposer, board, schema.PREVOTE, (1, 1, None))
    assert cluster.run_until(lambda: len(cluster.find_events("decided", height=1)) == 5, SETTLE_TIMEOUT_MS)
    (reproposal,) = cluster.find_events("proposed", round=1)
    assert reproposal.fields["valid_round"] == 0
    assert len({event.fields["value_id"] for event in cluster.find_events("decided", height=1)}) == 1


def test_blackout_loses_no_acknowledged_write() -> None:
    for effects_before_cut in range(12):
        cluster = make_vote_cluster(seed=effects_before_cut)
        cluster.run(1000)
        execute_command(cluster, 1, PUT, "a", "before", client=1001, request=1)
        for board in cluster.boards:
            cluster.power_off_after_effects(board, effects_before_cut)
        cluster.deliver_command(2, 1002, 1, PUT, "a", "after", None)
        cluster.run(2000)
        was_answered = any(reply.client == 1002 for reply in cluster.replies)
        for board in cluster.boards:
            cluster.power_off(board)
        cluster.clear_faults()
        _, value = execute_command(cluster, 3, GET, "a", client=1003, request=1)
        assert value == "after" if was_answered else value in ("before", "after")
        assert wait_for_same_state(cluster)


# Clients.


def test_put_get_and_compare_and_set() -> None:
    cluster = make_vote_cluster(3)
    assert execute_command(cluster, 1, GET, "a") == (schema.OK, None)
    assert execute_command(cluster, 2, CAS, "a", "1", None) == (schema.OK, None)
    assert execute_command(cluster, 3, CAS, "a", "2", None) == (schema.MISMATCH, "1")
    assert execute_command(cluster, 1, CAS, "a", "2", "1") == (schema.OK, None)
    assert execute_command(cluster, 2, GET, "a") == (schema.OK, "2")
    assert execute_command(cluster, 3, PUT, "a", None) == (schema.OK, None)
    assert execute_command(cluster, 1, CAS, "a", "3", "2") == (schema.MISMATCH, None)
    assert vote_protocol(cluster, 1).register.values == {}
    assert execute_command(cluster, 1, schema.ADMIT, "1", "1")[0] == schema.REFUSED


def test_request_through_several_boards_is_applied_once() -> None:
    cluster = make_vote_cluster(5, learners=1)
    cluster.run(1000)
    for board in cluster.boards:
        cluster.deliver_command(board, 1001, 1, CAS, "a", "1", None)
    assert cluster.run_until(lambda: len(cluster.replies) == 6, SETTLE_TIMEOUT_MS)
    assert execute_command(cluster, 2, CAS, "a", "1", None, client=1001, request=1) == (schema.OK, None)
    assert {(reply.status, reply.value, reply.height) for reply in cluster.replies} == {(schema.OK, None, 1)}
    assert len(cluster.find_events("applied")) == 6
    assert len(cluster.find_events("submitted")) == 6


def test_old_request_is_not_reapplied() -> None:
    cluster = make_vote_cluster(3)
    execute_command(cluster, 1, PUT, "a", "1", client=1001, request=1)
    execute_command(cluster, 2, PUT, "a", "2", client=1001, request=2)
    reply_count = len(cluster.replies)
    cluster.run(1000)
    cluster.deliver_command(3, 1001, 1, PUT, "a", "1", None)
    cluster.run(SETTLE_TIMEOUT_MS)
    assert len(cluster.replies) == reply_count
    assert execute_command(cluster, 1, GET, "a", client=1002, request=1) == (schema.OK, "2")


def test_lowest_session_is_evicted_permanently() -> None:
    cluster = make_vote_cluster(3)
    for client in range(1001, 1001 + schema.MAX_SESSIONS):
        execute_command(cluster, 1, PUT, "a", str(client), client=client, request=1)
    assert execute_command(cluster, 1, PUT, "a", "more", client=2000, request=1) == (schema.OK, None)
    assert execute_command(cluster, 2, PUT, "a", "again", client=1001, request=2) == (schema.EXPIRED, None)
    assert execute_command(cluster, 2, PUT, "a", "never seen", client=1000, request=1) == (schema.EXPIRED, None)
    assert execute_command(cluster, 3, GET, "a", client=1002, request=2) == (schema.OK, "more")
    assert len(vote_protocol(cluster, 1).register.sessions) == schema.MAX_SESSIONS
    cluster.reboot(1)
    assert vote_protocol(cluster, 1).register.floor == 1001
    assert wait_for_same_state(cluster)


def test_too_many_pending_commands_reply_busy() -> None:
    cluster = make_vote_cluster(3)
    cluster.isolate(1)
    for client in range(1001, 1034):
        cluster.deliver_command(1, client, 1, PUT, "a", "1", None)
    assert [(reply.client, reply.status) for reply in cluster.replies] == [(1033, schema.BUSY)]
    cluster.heal()
    assert cluster.run_until(lambda: len(cluster.replies) == 33, 10000)
    assert {reply.status for reply in cluster.replies[1:]} == {schema.OK}


def test_full_store_rejects_new_keys() -> None:
    cluster = make_vote_cluster(3)
    for key in range(schema.MAX_KEYS):
        assert execute_command(cluster, 1, PUT, f"k{key}", "1") == (schema.OK, None)
    assert execute_command(cluster, 1, PUT, "one more", "1") == (schema.FULL, None)
    assert execute_command(cluster, 1, CAS, "one more", "1", None) == (schema.FULL, None)
    assert execute_command(cluster, 1, PUT, "k3", None) == (schema.OK, None)
    assert execute_command(cluster, 1, PUT, "one more", "1") == (schema.OK, None)
    cluster.reboot(2)
    assert wait_for_same_state(cluster)


def test_bounded_pools_still_decide_every_command() -> None:
    cluster = make_vote_cluster(5, latency_ms=(1, 20))
    cluster.run(1000)
    for board in cluster.boards:
        for client in range(30):
            cluster.deliver_command(board, 1000 + board * 100 + client, 1, PUT, f"k{client}", "v" * 60, None)
    assert max(len(vote_protocol(cluster, board).pool.entries) for board in cluster.boards) <= 64
    assert cluster.run_until(lambda: len(cluster.replies) == 150, 20000)
    assert wait_for_same_state(cluster)
    assert all(not vote_protocol(cluster, board).pool.entries for board in cluster.boards)


def test_invalid_peer_messages_are_rejected() -> None:
    cluster = make_vote_cluster(3, learners=1)
    cluster.run(1000)
    proposer = round_proposer(cluster)
    other, target = (board for board in cluster.voters if board != proposer)
    batch = codec.pack(schema.BATCH, ([(1001, 1, PUT, "a", "1", None)],))
    invalid_messages = [
        (4, schema.PROPOSAL, (1, 0, -1, batch)),  # only voters propose, or pass a proposal on
        (proposer, schema.PROPOSAL, (1, 0, 0, batch)),  # valid in the round that it is proposed in
        (proposer, schema.PROPOSAL, (1, 0, -1, b"rubbish")),
        (4, schema.PREVOTE, (1, 0, None)),  # a learner
        (other, schema.REQUEST, (1001, 1, 9, "a", "1", None)),
        (other, schema.REQUEST, (7, 1, PUT, "a", "1", None)),
        (other, schema.REQUEST, (proposer, 1, schema.ADMIT, "1", "1", None)),
        (other, schema.ENTRIES, (1, 2, [(b"rubbish",)])),
    ]
    for number, (source, kind, fields) in enumerate(invalid_messages):
        cluster.inject(source, target, kind, fields)
        assert len(cluster.find_events("rejected")) == number + 1
    assert not vote_protocol(cluster, target).active
    assert execute_command(cluster, target, PUT, "a", "2") == (schema.OK, None)


# The checks themselves: what they are given to see, they see.


def test_safety_check_detects_altered_reply() -> None:
    cluster = make_vote_cluster(3)
    clients = SequentialClients(cluster, 1)
    cluster.run(2000)
    check_liveness(cluster, clients)
    check_safety(cluster, clients)
    key = next(iter(clients.answered))
    clients.answered[key] = (*clients.answered[key][:3], 99)
    with pytest.raises(ViolationError, match="was answered"):
        check_safety(cluster, clients)
