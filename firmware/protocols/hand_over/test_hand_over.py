"""Planned hand-over in virtual time: what it promises, what it costs, what loss and power cuts leave of it."""

import random
from typing import Any

import pytest
from brownout_node.core import schema
from brownout_node.core.errors import ConfigError
from cluster import ClientReply, Cluster, ClusterEvent, Request, SentMessage
from thoroughness import quick_or_long
from vote_checks import VoteMonitor
from vote_cluster import vote_protocol

# What the check says of each promise on the page, in their order, when it is broken.
SAID = (
    "proposed at a height that it had handed over; no quorum had promised; had decided only the heights; "
    "a client was still waiting; had all handed over at the same time; should have taken its turns back"
)

OPERATOR, CLIENT = 1900, 1000
HAND_OVER, PASS, PROMISE = 192, 192, 193
UNBOND = 177
TIMEOUT_MS = 400


class HandOverCluster(Cluster):
    """Voters that can hand over, an operator, and clients that ask once. Every message takes exactly a millisecond."""

    def __init__(self, voters: int = 5, log: str = "vote", **options: Any) -> None:
        super().__init__(
            options.pop("seed", 1),
            voters,
            options.pop("learners", 0),
            protocols=options.pop("protocols", [log, "hand_over"]),
            propose_timeout_ms=TIMEOUT_MS,
            options={name: options.pop(name, {}) for name in ("hand_over", "stake")},
            **options,
        )
        if log == "vote":
            VoteMonitor(self)
        self.run(200)

    def send_request(self, board: int, operation: int = schema.PUT, client: int = CLIENT) -> Request:
        return self.submit(board, operation, "k", "v", client)

    def hand_over(self, board: int) -> ClientReply:
        return self.wait_for_reply(self.send_request(board, HAND_OVER, OPERATOR))

    def proposals_after_passing(self) -> list[ClusterEvent]:
        """Proposals of boards that had said, in that boot, that they make none."""
        from_heights: dict[tuple[int, int], int] = {}
        proposals = []
        for event in self.events:
            boot = event.board, event.boot
            if event.name == "passing":
                from_heights[boot] = event.fields["from_height"]
            elif event.name == "resumed":
                del from_heights[boot]
            elif event.name == "proposed" and event.fields["height"] >= from_heights.get(boot, 1 << 60):
                proposals.append(event)
        return proposals

    def advance_to_turn(self, board: int) -> None:
        """Let heights be decided until that board's turn to begin one has come, and everybody knows."""
        running = self.running
        serving_board = next(other for other in running if other != board)
        while len({vote_protocol(self, other).register.next_height for other in running}) > 1 or (
            vote_protocol(self, serving_board).proposer(0) != board
        ):
            self.wait_for_reply(self.send_request(serving_board))
            self.run(5)


def test_idle_hand_over_takes_two_delays() -> None:
    cluster = HandOverCluster()
    start_ms = cluster.now_ms
    reply = cluster.hand_over(2)
    assert (reply.status, reply.time_ms - start_ms) == (schema.OK, 2)
    (event,) = cluster.find_events("handed_over")
    assert (event.fields["successor"], event.fields["weight"] >= 3) == (3, True)
    assert {event.board for event in cluster.find_events("promised")} == {1, 3, 4, 5}


def test_hand_over_waits_for_proposal_in_flight() -> None:
    cluster = HandOverCluster()
    cluster.advance_to_turn(2)
    start_ms = cluster.now_ms
    put = cluster.send_request(2)
    hand_over_request = cluster.send_request(2, HAND_OVER, OPERATOR)
    reply = cluster.wait_for_reply(hand_over_request)
    answer = cluster.latest_reply(put)
    assert answer is not None and answer.time_ms <= reply.time_ms, "its client was answered first"
    assert vote_protocol(cluster, 3).register.next_height == reply.height, (
        "the successor holds the last height it proposed"
    )
    assert reply.time_ms - start_ms == 3, "two delays to the successor's decision, one to its promise"


def test_hand_over_waits_for_a_read() -> None:
    cluster = HandOverCluster()
    cluster.drop = lambda sent, _target: sent.kind == schema.READ_ANSWER
    read = cluster.send_request(2, schema.GET)
    cluster.send_request(2, HAND_OVER, OPERATOR)
    assert cluster.deliver_command(2, *read, schema.GET, "k", "v"), "a retry is not refused"
    cluster.run(1000)
    assert [(reply.client, reply.status) for reply in cluster.replies] == [(CLIENT, schema.OK), (OPERATOR, schema.OK)]


def test_lagging_successor_catches_up_in_four_delays() -> None:
    cluster = HandOverCluster()
    cluster.isolate(3)
    for _ in range(3):
        cluster.wait_for_reply(cluster.send_request(1))
    cluster.run(5)
    cluster.heal()
    cluster.drop = lambda sent, _target: sent.kind == schema.FETCH  # it does not ask by itself
    lagging_height = vote_protocol(cluster, 3).register.next_height
    start_ms = cluster.now_ms
    reply = cluster.hand_over(2)
    assert reply.time_ms - start_ms == 4, "asked and said; sent what it lacks, and said again"
    assert vote_protocol(cluster, 3).register.next_height >= reply.height > lagging_height


@pytest.mark.parametrize("log_protocol", ["vote", "stake"])
def test_handed_over_turns_cost_no_timeout(log_protocol: str) -> None:
    crash, planned = HandOverCluster(log=log_protocol), HandOverCluster(log=log_protocol)
    assert planned.hand_over(2).status == schema.OK
    waits_ms: dict[str, list[int]] = {"crash": [], "planned": []}
    for name, cluster in (("crash", crash), ("planned", planned)):
        cluster.power_off(2)
        cluster.run(3000)
        for _ in range(10):  # every board's turn comes twice
            start_ms = cluster.now_ms
            waits_ms[name].append(cluster.wait_for_reply(cluster.send_request(1)).time_ms - start_ms)
    assert max(waits_ms["crash"]) >= TIMEOUT_MS
    assert max(waits_ms["planned"]) <= 5, waits_ms["planned"]
    successor_decisions = [event for event in planned.find_events("decided", round=1) if event.board == 3]
    assert successor_decisions, "the successor decided what would have been the other's turns, in round 1"


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("seed", range(12))
def test_board_takes_its_turns_back_when_the_others_lose_their_stake(seed: int) -> None:
    draw = random.Random(seed)
    voter_count = draw.choice([3, 4, 5])
    cluster = HandOverCluster(voter_count, log="stake", seed=seed, stake={"epoch": 8})
    leaving, *others = draw.sample(range(1, voter_count + 1), voter_count)
    for board in others[: len(others) - seed % 2]:  # all others, or all but one
        assert cluster.wait_for_reply(cluster.submit(others[0], UNBOND, str(board), "10", CLIENT)).status == schema.OK
    assert cluster.hand_over(leaving).status == schema.OK
    for _ in range(20):
        assert cluster.wait_for_reply(cluster.send_request(others[0])).status == schema.OK
    assert [event.board for event in cluster.find_events("resumed")] == [leaving]
    assert not cluster.proposals_after_passing()
    assert max(event.fields["round"] for event in cluster.find_events("decided")) < voter_count


def test_new_operations_are_refused_but_retries_served() -> None:
    cluster = HandOverCluster()
    cluster.advance_to_turn(2)
    cluster.drop = lambda sent, target: sent.kind == schema.PRECOMMIT
    put = cluster.send_request(2)
    hand_over_request = cluster.send_request(2, HAND_OVER, OPERATOR)
    assert cluster.wait_for_reply(cluster.send_request(2)).status == schema.REFUSED
    cluster.deliver_command(2, *put, schema.PUT, "k", "v")  # the same again
    cluster.run(20)
    assert cluster.latest_reply(put) is None and cluster.latest_reply(hand_over_request) is None
    cluster.drop = None
    assert cluster.wait_for_reply(put).status == schema.OK
    assert cluster.wait_for_reply(hand_over_request).status == schema.OK
    assert len(cluster.replies_to(put)) == 1


def test_board_stops_proposing_but_keeps_voting() -> None:
    cluster = HandOverCluster()
    assert cluster.hand_over(2).status == schema.OK
    from_height = cluster.top_protocol(2).from_height
    for _ in range(12):
        cluster.wait_for_reply(cluster.send_request(1))
    proposed = [event for event in cluster.find_events("proposed") if event.board == 2]
    assert all(event.fields["height"] < from_height for event in proposed)
    voted = [event for event in cluster.find_events("precommitted") if event.board == 2]
    assert any(event.fields["height"] >= from_height for event in voted), "it votes as ever"


def test_restarted_board_regains_its_turns() -> None:
    cluster = HandOverCluster()
    cluster.hand_over(2)
    cluster.power_off(2)
    for _ in range(7):
        cluster.wait_for_reply(cluster.send_request(1))
    cluster.power_on(2)
    cluster.run(300)
    proposal_count = len(cluster.find_events("proposed"))
    for _ in range(6):
        cluster.wait_for_reply(cluster.send_request(1))
        cluster.run(5)
    assert any(event.board == 2 for event in cluster.find_events("proposed")[proposal_count:])
    assert not cluster.find_events("round", round=2)


def test_turns_stay_skipped_during_catch_up() -> None:
    cluster = HandOverCluster()
    cluster.hand_over(2)
    cluster.power_off(2)
    for _ in range(7):
        cluster.wait_for_reply(cluster.send_request(1))
    cluster.drop = lambda sent, target: sent.kind == schema.ENTRIES and target == 2 and cluster.now_ms < until_ms
    until_ms = cluster.now_ms + 1500
    cluster.power_on(2)
    waits_ms = []
    while vote_protocol(cluster, 2).register.next_height < vote_protocol(cluster, 1).register.next_height - 1:
        start_ms = cluster.now_ms
        waits_ms.append(cluster.wait_for_reply(cluster.send_request(1)).time_ms - start_ms)
        cluster.run(10)
    assert len(waits_ms) > 5 and max(waits_ms) <= 5, waits_ms


def test_lost_return_announcement_is_repeated() -> None:
    cluster = HandOverCluster()
    cluster.hand_over(2)
    cluster.power_off(2)
    cluster.drop = lambda sent, _target: sent.kind == PASS and sent.source == 2
    cluster.power_on(2)
    cluster.run(500)
    assert cluster.top_protocol(3).away[2][2], "nobody knows that it is back"
    cluster.drop = None
    assert cluster.run_until(lambda: all(not cluster.top_protocol(board).away[2][2] for board in (1, 3, 4, 5)), 3000)


def test_board_resumes_if_power_stays_on() -> None:
    cluster = HandOverCluster(hand_over={"hold_ms": 500})
    cluster.hand_over(2)
    assert cluster.run_until(lambda: bool(cluster.find_events("resumed", handed_over=True)), 700)
    cluster.run(5)
    assert not any(cluster.top_protocol(board).away[2][2] for board in (1, 3, 4, 5))
    assert cluster.wait_for_reply(cluster.send_request(2)).status == schema.OK


def test_hand_over_without_quorum_times_out() -> None:
    cluster = HandOverCluster(hand_over={"patience_ms": 400})
    cluster.split([[1, 2], [3, 4, 5]])
    reply = cluster.hand_over(2)
    assert reply.status == schema.REFUSED
    assert cluster.find_events("resumed", handed_over=False) and not cluster.find_events("handed_over")
    cluster.heal()
    assert cluster.run_until(
        lambda: (
            not any(
                2 in cluster.top_protocol(board).away and cluster.top_protocol(board).away[2][2] for board in (1, 3, 4)
            )
        ),
        3000,
    )
    cluster.advance_to_turn(2)
    cluster.wait_for_reply(cluster.send_request(2))
    assert cluster.find_events("proposed")[-1].board == 2


def test_hand_over_needs_up_to_date_successor() -> None:
    cluster = HandOverCluster(hand_over={"patience_ms": 600})
    cluster.drop = lambda sent, target: target == 3 and sent.kind != PASS  # so it promises, but stays behind
    cluster.wait_for_reply(cluster.send_request(1))
    assert cluster.hand_over(2).status == schema.REFUSED
    assert len([event for event in cluster.find_events("promised") if event.fields["board"] == 2]) >= 3, (
        "though a quorum had promised"
    )


def test_silent_successor_is_replaced() -> None:
    cluster = HandOverCluster(hand_over={"patience_ms": 600})
    cluster.isolate(3)
    cluster.wait_for_reply(cluster.send_request(1))
    assert cluster.hand_over(2).status == schema.OK
    (passing,), (handed_over,) = cluster.find_events("passing"), cluster.find_events("handed_over")
    assert passing.fields["successor"] == 3 != handed_over.fields["successor"]


def test_lost_messages_are_resent() -> None:
    lost: list[SentMessage] = []

    def drop_first_messages(sent: SentMessage, _target: int) -> bool:
        if sent.kind in (PASS, PROMISE) and len(lost) < 9:
            lost.append(sent)
            return True
        return False

    cluster = HandOverCluster()
    cluster.drop = drop_first_messages
    assert cluster.hand_over(2).status == schema.OK
    assert len(lost) == 9


def test_interrupted_hand_over_costs_one_timeout() -> None:
    cluster = HandOverCluster()
    cluster.advance_to_turn(2)
    cluster.drop = lambda sent, target: sent.kind == PASS and target == 3  # the successor has not heard
    cluster.send_request(2, HAND_OVER, OPERATOR)
    cluster.run(3)
    cluster.power_off(2)
    cluster.drop = None
    start_ms = cluster.now_ms
    assert cluster.wait_for_reply(cluster.send_request(1)).time_ms - start_ms <= 3 * TIMEOUT_MS
    for _ in range(10):
        cluster.wait_for_reply(cluster.send_request(1))
    cluster.run(2000)
    cluster.advance_to_turn(2)
    start_ms = cluster.now_ms
    assert cluster.wait_for_reply(cluster.send_request(1)).time_ms - start_ms <= 5, (
        "by then the successor had been reminded"
    )


def test_successor_power_loss_costs_one_timeout() -> None:
    cluster = HandOverCluster()
    cluster.hand_over(2)
    cluster.power_off(2)
    cluster.power_off(3)
    cluster.advance_to_turn(2)
    start_ms = cluster.now_ms
    assert cluster.wait_for_reply(cluster.send_request(1)).time_ms - start_ms <= TIMEOUT_MS + 200 + 3 * 50


def test_remaining_proposers_must_form_quorum() -> None:
    cluster = HandOverCluster()
    assert cluster.hand_over(2).status == schema.OK
    assert cluster.hand_over(3).status == schema.OK
    assert cluster.hand_over(4).status == schema.REFUSED
    for _ in range(10):
        assert cluster.wait_for_reply(cluster.send_request(1)).status == schema.OK


@pytest.mark.parametrize(("voter_count", "off_count", "status"), [(3, 1, schema.REFUSED), (7, 2, schema.OK)])
def test_hand_over_leaves_a_running_majority(voter_count: int, off_count: int, status: int) -> None:
    cluster = HandOverCluster(voter_count)
    for board in range(voter_count, voter_count - off_count, -1):
        cluster.power_off(board)
    assert cluster.hand_over(1).status == status


def test_reboots_do_not_let_a_majority_hand_over() -> None:
    cluster = HandOverCluster()
    assert [cluster.hand_over(board).status for board in (1, 2)] == [schema.OK, schema.OK]
    cluster.cut_link(1, 2)
    cluster.drop = lambda sent, to: sent.kind == PASS and sent.fields[0] != 3  # nobody is reminded of them
    for board in (3, 4, 5):
        cluster.reboot(board)
    for board in (1, 2):  # each had missed the other's announcement
        del cluster.node(board).protocol("hand_over").away[3 - board]
    assert cluster.hand_over(3).status == schema.REFUSED


def test_board_with_a_lower_count_of_boots_regains_its_turns() -> None:
    cluster = HandOverCluster()
    cluster.inject(2, 1, PASS, (2, (1 << 28) + 5000, 1, 1, 1))
    assert cluster.node(1).protocol("hand_over").away[2][2]
    cluster.inject(2, 1, PASS, (2, (1 << 28) + 16, 0, 0, 1))
    assert not cluster.node(1).protocol("hand_over").away[2][2]


def test_three_concurrent_hand_overs_cannot_all_succeed() -> None:
    cluster = HandOverCluster(hand_over={"patience_ms": 1200, "hold_ms": 4000})
    requests = [cluster.send_request(board, HAND_OVER, OPERATOR) for board in (2, 3, 4)]
    for _ in range(10):
        assert cluster.wait_for_reply(cluster.send_request(1), 10000).status == schema.OK
    assert sum(cluster.wait_for_reply(request).status == schema.OK for request in requests) < 3
    assert cluster.proposals_after_passing() == []


def test_learner_and_sole_voter_are_refused() -> None:
    cluster = HandOverCluster(3, learners=1)
    assert cluster.hand_over(4).status == schema.REFUSED
    single_voter = HandOverCluster(1)
    assert single_voter.hand_over(1).status == schema.REFUSED


def test_breaker_still_guards_log() -> None:
    cluster = HandOverCluster(protocols=["vote", "breaker", "hand_over"])
    assert cluster.wait_for_reply(cluster.send_request(2)).status == schema.OK
    assert cluster.wait_for_reply(cluster.send_request(2, 160)).status == schema.OK  # trip
    assert cluster.wait_for_reply(cluster.send_request(2)).status == schema.REFUSED
    assert cluster.hand_over(2).status == schema.OK


def test_protocol_must_be_listed_after_vote() -> None:
    with pytest.raises(ConfigError, match="after vote or stake"):
        Cluster(protocols=["hand_over", "vote"])


@pytest.mark.parametrize("seed", range(1, quick_or_long(2, 4)))
def test_vote_stays_safe_under_random_hand_overs(seed: int) -> None:
    cluster = HandOverCluster(
        seed=seed, hand_over={"hold_ms": 1500, "patience_ms": 500}, loss_percent=5, latency_ms=(1, 20)
    )

    def send_hand_over_and_put(number: int) -> None:
        board = cluster.random.choice(list(cluster.boards))
        cluster.deliver_command(board, OPERATOR, number, HAND_OVER, "k")
        cluster.deliver_command(
            cluster.random.choice(list(cluster.boards)), CLIENT + number, 1, schema.PUT, "k", str(number)
        )

    for number in range(60):
        cluster.call_at(cluster.now_ms + 150 * number, send_hand_over_and_put, number + 1000)
    cluster.run_random_faults(9000)
    cluster.clear_faults()
    cluster.run(4000)
    assert cluster.find_events("handed_over") and not cluster.proposals_after_passing()
    assert cluster.wait_for_reply(cluster.send_request(1, client=5000), 10000).status in (schema.OK, schema.REFUSED)
    cluster.run(12000)
    assert cluster.wait_for_reply(cluster.send_request(2, client=5000)).status == schema.OK
    assert cluster.run_until(
        lambda: len({vote_protocol(cluster, board).digest() for board in cluster.boards}) == 1, 8000
    )


# A board says that its power may go only once a quorum has promised in this very boot to leave its turns out.


@pytest.mark.bug("promise-to-an-earlier-life")
def test_promises_to_earlier_boot_are_ignored() -> None:
    cluster = HandOverCluster()
    assert cluster.hand_over(2).status == schema.OK
    old_promises = [sent for sent in cluster.sent if sent.kind == PROMISE and sent.to == 2]
    assert len({sent.source for sent in old_promises}) == 4
    cluster.power_off(2)
    cluster.run(100)
    cluster.power_on(2)
    cluster.run(500)
    cluster.drop = lambda sent, target: sent.kind == PASS  # nobody hears of the next one
    request = cluster.send_request(2, HAND_OVER, OPERATOR)
    for sent in old_promises:
        cluster.redeliver(sent, 2)
    assert cluster.wait_for_reply(request).status == schema.REFUSED
