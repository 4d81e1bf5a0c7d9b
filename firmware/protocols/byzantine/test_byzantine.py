"""TetraBFT over many heights: its price, what f malicious boards cannot do, and what f+1 can."""

import hashlib
import hmac
import itertools
import random
from collections import Counter

import pytest
from brownout_node.core import adversary, byzantine, codec, schema
from brownout_node.core.ballot import Ballot
from brownout_node.core.byzantine_pool import BATCH
from brownout_node.core.config import Config
from brownout_node.core.errors import ConfigError, MessageError
from brownout_node.core.register import PAGE, page_of
from brownout_node.core.seal import Seal
from byzantine_cluster import ADVERSARY_BEHAVIOURS, ByzantineCluster, violates_safety
from cluster import CLUSTER_ID, ViolationError, send_before_persist
from thoroughness import quick_or_long

# What the check says of each promise on the page, in their order, when it is broken.
SAID = (
    "was decided differently by honest boards; where it was not safe; needs more than two thirds; "
    "which nobody had proposed; a command that no client sent to; applied no such command; "
    "after the last heal succeeded; had been reached"
)

NETWORK_NOISE = {"latency_ms": (1, 30), "loss_percent": 10, "duplicate_percent": 5, "late_percent": 5, "late_ms": 400}


@pytest.mark.parametrize("voter_count", [4, 5, 7])
def test_decision_takes_five_message_delays(voter_count: int) -> None:
    testbed = ByzantineCluster(1, voter_count, latency_ms=(10, 10))
    testbed.cluster.run(1001)
    testbed.submit(testbed.protocol(1).leader(1, 0), 1001)
    testbed.cluster.run(50)
    (proposed,) = testbed.cluster.find_events("byzantine_proposed")
    assert proposed.time_ms == 1001
    assert [event.time_ms - proposed.time_ms for event in testbed.cluster.find_events("byzantine_decided")] == [
        50
    ] * voter_count
    kinds = [sent.kind for sent in testbed.cluster.sent]
    assert kinds.count(byzantine.PROPOSAL) == voter_count - 1
    assert kinds.count(byzantine.VOTE) == 4 * voter_count * (voter_count - 1)


def test_decision_costs_at_most_five_writes() -> None:
    testbed = ByzantineCluster()
    testbed.cluster.run(1000)
    appends_before = {board: state.journal.append_count for board, state in testbed.cluster.boards.items()}
    testbed.submit(2, 1001)
    testbed.cluster.run(10)
    assert len(testbed.cluster.find_events("byzantine_decided")) == 4
    assert (
        max(state.journal.append_count - appends_before[board] for board, state in testbed.cluster.boards.items()) <= 5
    )


def test_idle_cluster_sends_only_rare_polls() -> None:
    testbed = ByzantineCluster(voters=4, learners=1)
    testbed.cluster.run(2000)
    testbed.submit(1, 1001)
    testbed.cluster.run(4000)
    sent_count = len(testbed.cluster.sent)
    testbed.cluster.run(32000)
    sent = testbed.cluster.sent[sent_count:]
    assert {message.kind for message in sent} == {byzantine.FETCH}
    assert max(sum(message.source == board for message in sent) for board in range(1, 5)) <= 3 * 11


def test_single_malicious_board_cannot_start_height() -> None:
    testbed = ByzantineCluster()
    testbed.cluster.run(2000)
    sent_count = len(testbed.cluster.sent)
    (leader,) = [board for board in range(1, 5) if testbed.protocol(board).leader(1, 0) == board]
    testbed.protocol(leader).broadcast(byzantine.ASK, (1, 7))
    testbed.protocol(leader).broadcast(byzantine.PROPOSAL, (1, 0, testbed.protocol(leader).fresh_value(1)))
    testbed.cluster.run(4000)
    honest_messages = [message for message in testbed.cluster.sent[sent_count:] if message.source != leader]
    assert {message.kind for message in honest_messages} <= {byzantine.FETCH, byzantine.ENTRIES}


def test_request_burst_needs_no_view_change() -> None:
    testbed = ByzantineCluster(latency_ms=(1, 30))
    testbed.cluster.run(500)
    requests = [
        testbed.submit(board, 1000 + 10 * number + board, "k", f"v{number}")
        for number in range(30)
        for board in range(1, 5)
    ]
    assert testbed.cluster.run_until(lambda: len(testbed.cluster.replies) == len(requests), 10000)
    statuses = Counter(reply.status for reply in testbed.cluster.replies)
    assert statuses[schema.BUSY] > 20
    assert statuses[schema.OK] > 40
    assert not testbed.cluster.find_events("byzantine_view")
    testbed.check_safety()


def test_leader_only_command_costs_one_view() -> None:
    testbed = ByzantineCluster(adversaries=(1,))
    testbed.cluster.run(500)
    forged_command = (1, 1001, 1, byzantine.BPUT, "a", "b")
    for board in (2, 3, 4):
        testbed.protocol(1).send(board, byzantine.REQUEST, (*forged_command[:5], f"only for {board}"))
    testbed.cluster.boards[1].node.tick(testbed.cluster.now_ms)
    testbed.cluster.run(100)
    for number in range(40):
        testbed.submit_and_wait(2 + number % 3, 2000, "k", f"v{number}")
    assert len({(event.fields["height"]) for event in testbed.cluster.find_events("byzantine_view")}) <= 3
    testbed.check_safety()


@pytest.mark.parametrize("is_retried", [False, True])
def test_command_that_its_origin_forgot_is_decided_with_the_origins_vote(is_retried: bool) -> None:
    """Else it spoils the first view of every height, and with it the admission of a board that lost its journal."""
    testbed = ByzantineCluster(latency_ms=(10, 10))
    cluster = testbed.cluster
    cluster.run(1000)
    cluster.power_off(4)
    request = testbed.submit(3, 1001)
    cluster.run(15)
    cluster.reboot(3)
    assert cluster.run_until(lambda: testbed.protocol(3).pool.has_known(), 10000)
    if is_retried:
        cluster.deliver_command(3, *request, byzantine.BPUT, "a", "1")
        assert cluster.wait_for_reply(request, 10000).status == schema.OK
    assert cluster.run_until(lambda: len(cluster.find_events("byzantine_applied")) == 3, 10000)
    testbed.check_safety()


# What f malicious boards cannot do.


def run_under_attack(
    seed: int,
    voter_count: int,
    adversaries: tuple[int, ...],
    behaviour: int,
    *,
    with_power_cuts: bool = False,
    **options,
) -> ByzantineCluster:
    """Three seconds of load, attacks and network noise, optionally with power cuts of honest boards; then calm."""
    testbed = ByzantineCluster(seed, voter_count, adversaries=adversaries, **{**NETWORK_NOISE, **options})
    cluster = testbed.cluster
    testbed.start_load(3000)
    testbed.turn_all_malicious(behaviour)

    def cut_power() -> None:
        board = testbed.random.choice(testbed.honest)
        cluster.power_off_after_effects(board, testbed.random.randrange(25))
        cluster.call_at(cluster.now_ms + testbed.random.randint(50, 1500), cluster.power_on, board)
        if cluster.now_ms < 3000:
            cluster.call_at(cluster.now_ms + testbed.random.randint(1, 800), cut_power)

    if with_power_cuts:
        cut_power()
    cluster.run(3500)
    for board in testbed.honest:
        cluster.boards[board].effects_until_cut = -1
        cluster.power_on(board)
    cluster.run(1500)
    testbed.check_safety()
    testbed.check_liveness()
    testbed.check_safety()
    return testbed


@pytest.mark.rest
@pytest.mark.parametrize("behaviour", ADVERSARY_BEHAVIOURS)
def test_one_malicious_of_four_is_tolerated(behaviour: int) -> None:
    for seed in range(quick_or_long(1, 4)):
        testbed = run_under_attack(seed, 4, (1 + (seed + behaviour) % 4,), behaviour)
        assert {event.fields["behaviour"] for event in testbed.cluster.find_events("adversary")} == {behaviour}


# One board alone does all of them above.
@pytest.mark.parametrize(
    "behaviour",
    [ADVERSARY_BEHAVIOURS[0], *(pytest.param(kind, marks=pytest.mark.long) for kind in ADVERSARY_BEHAVIOURS[1:])],
)
def test_two_malicious_of_seven_are_tolerated(behaviour: int) -> None:
    run_under_attack(behaviour, 7, (1 + behaviour, 1 + (behaviour + 3) % 7), behaviour)


@pytest.mark.rest
def test_malicious_weight_below_third_is_tolerated() -> None:
    for behaviour in (adversary.EQUIVOCATE, adversary.LIE)[: quick_or_long(1, 2)]:
        run_under_attack(behaviour, 5, (4, 5), behaviour, weights=[3, 2, 2, 1, 1])


def test_safety_survives_power_cuts_between_effects() -> None:
    cut_count, seed_count = 0, quick_or_long(3, 8)
    for seed in range(seed_count):
        testbed = run_under_attack(
            seed, 4, (1 + seed % 4,), ADVERSARY_BEHAVIOURS[seed % len(ADVERSARY_BEHAVIOURS)], with_power_cuts=True
        )
        cut_count += sum(state.cut_count for state in testbed.cluster.boards.values())
    assert cut_count >= 2 * seed_count


@pytest.mark.rest
def test_send_before_persist_is_caught() -> None:
    with pytest.raises(ViolationError):
        for seed in range(30):
            run_under_attack(seed, 4, (), adversary.HONEST, with_power_cuts=True, step=send_before_persist)


# What f+1 can, and this testbed must find.


def test_two_malicious_of_four_split_log() -> None:
    violation_count = 0
    for seed in range(3):
        testbed = ByzantineCluster(seed, 4, adversaries=(2, 3), latency_ms=(1, 30))
        testbed.cluster.run(500)
        testbed.turn_all_malicious(adversary.EQUIVOCATE)
        testbed.start_load(2000)
        testbed.cluster.run(3000)
        violation_count += violates_safety(testbed)
    assert violation_count >= 2


def test_two_silent_of_four_stall_log() -> None:
    testbed = ByzantineCluster(1, 4, adversaries=(2, 3))
    testbed.cluster.run(500)
    testbed.turn_all_malicious(adversary.SILENT)
    testbed.cluster.run(5000)
    with pytest.raises(ViolationError, match="not answered"):
        testbed.check_liveness(20000)


# Seals and the word of one board.


def test_message_with_wrong_seal_is_rejected() -> None:
    testbed = ByzantineCluster()
    testbed.cluster.run(500)
    sender, recipient = testbed.protocol(1), testbed.protocol(2)
    fields = (1, 0, 1, b"i" * 32)
    sealed = sender.seal.close(2, byzantine.VOTE, fields)

    def is_rejected(source: int, fields: tuple[object, ...]) -> bool:
        rejected_before = recipient.node.rejected
        testbed.cluster.inject(source, 2, byzantine.VOTE, fields)
        return recipient.node.rejected == rejected_before + 1

    assert is_rejected(1, sender.seal.close(3, byzantine.VOTE, fields)), "for somebody else"
    assert is_rejected(1, (2, *sealed[1:])), "changed"
    assert is_rejected(1, (*fields, b"m" * 16)) and is_rejected(1, (*fields, b""))
    assert not is_rejected(1, sealed)
    assert is_rejected(3, sealed)


def test_seal_matches_standard_library_hmac() -> None:
    testbed = ByzantineCluster()
    seal = testbed.protocol(1).seal
    key = testbed.cluster.node(1).config.keys[2]
    fields = (5, 6, 1, b"i" * 32)
    signed_bytes = b"\x81\x02" + codec.encode_message(CLUSTER_ID, 1, 0, 0, byzantine.VOTE, (*fields, b""))
    sealed = seal.close(2, byzantine.VOTE, fields)
    assert sealed[-1] == hmac.new(key, signed_bytes, hashlib.sha256).digest()[:16]


def test_encoding_cache_never_yields_wrong_seal() -> None:
    """Whatever order boards say what in, each seal is the one of its own sender, recipient, kind and fields."""
    testbed = ByzantineCluster()
    seals = {board: testbed.protocol(board).seal for board in (1, 2, 3)}
    rng = random.Random(4)
    for _ in range(400):
        source, to = rng.sample((1, 2, 3), 2)
        kind = rng.choice((byzantine.VOTE, byzantine.VALUE))
        fields: tuple[object, ...] = (rng.choice((5, 300)), 0, rng.randint(1, 2), rng.choice((b"i", b"j")) * 32)
        if kind == byzantine.VALUE:
            fields = (rng.choice((5, 300)), rng.choice((b"v", b"w")) * rng.choice((8, 300)))
        signed_bytes = bytes([0x81, to]) + codec.encode_message(CLUSTER_ID, source, 0, 0, kind, (*fields, b""))
        key = testbed.cluster.node(source).config.keys[to]
        sealed = seals[source].close(to, kind, fields)
        assert sealed == (*fields, hmac.new(key, signed_bytes, hashlib.sha256).digest()[:16])
        assert seals[to].open(source, kind, sealed) == fields
        with pytest.raises(MessageError, match="the seal is not"):
            seals[to].open(source, kind, (7, *sealed[1:]))


def test_missing_keys_raise_config_error() -> None:
    config = {"cluster": 1, "board": 1, "bed": "t", "seed": 0, "roster": [[1, "b1", 1], [2, "b2", 1]]}
    with pytest.raises(ConfigError, match="keys: none for board 2"):
        Seal(Config(config))


def test_only_controller_can_turn_board_malicious() -> None:
    testbed = ByzantineCluster()
    testbed.cluster.run(100)
    testbed.turn_malicious(2, adversary.SILENT, source=1)
    assert not testbed.cluster.find_events("adversary")
    testbed.turn_malicious(2, adversary.SILENT)
    testbed.cluster.reboot(2)
    testbed.check_liveness()


def test_decision_from_single_board_is_ignored() -> None:
    testbed = ByzantineCluster()
    testbed.cluster.run(500)
    liar, victim = testbed.protocol(1), testbed.protocol(2)
    value = codec.pack(BATCH, ([(1, 1001, 1, byzantine.BPUT, "a", "lie")],))
    liar.send(2, byzantine.ENTRIES, (1, 2, [(value,)]))
    testbed.cluster.boards[1].node.tick(testbed.cluster.now_ms)
    testbed.cluster.run(500)
    assert victim.register.next_height == 1
    testbed.check_liveness()
    testbed.check_safety()


@pytest.mark.parametrize("missed_count", [1, 2, 5])
def test_late_votes_do_not_decide_again_what_a_board_has_caught_up_on(missed_count: int) -> None:
    testbed = ByzantineCluster()
    cluster = testbed.cluster
    cluster.run(500)
    cluster.power_off(4)
    for number in range(missed_count):
        testbed.submit_and_wait(1, 1001 + number)
    cluster.run(1000)
    late_messages = [
        sent
        for sent in cluster.sent
        if sent.kind in (byzantine.PROPOSAL, byzantine.VOTE) and sent.fields[0] == missed_count
    ]
    cluster.power_on(4)
    assert cluster.run_until(lambda: testbed.protocol(4).register.next_height > missed_count, 5000)

    for sent in late_messages:
        testbed.protocol(sent.source).send(4, sent.kind, sent.fields[:-1])
    cluster.run(1000)

    heights = [event.fields["height"] for event in cluster.find_events("byzantine_decided") if event.board == 4]
    assert late_messages and heights == list(range(1, missed_count + 1))


@pytest.mark.rest
@pytest.mark.parametrize("behaviour", [adversary.SILENT, adversary.LIE, adversary.CORRUPT])
def test_lagging_board_catches_up_despite_adversary(behaviour: int) -> None:
    testbed = ByzantineCluster(7, 4, adversaries=(1,), latency_ms=(1, 5))
    cluster = testbed.cluster
    cluster.run(500)
    cluster.power_off(4)
    for number in range(90):
        testbed.submit_and_wait(2 + number % 2, 1001 + number % 30, f"key {number % 40}", f"value {number}")
    cluster.run(1000)
    testbed.turn_all_malicious(behaviour)
    cluster.power_on(4)

    def has_caught_up() -> bool:
        return testbed.protocol(4).digest() == testbed.protocol(2).digest()

    assert cluster.run_until(has_caught_up, 20000)
    assert [event.fields["copied"] for event in testbed.cluster.find_events("byzantine_caught_up") if event.board == 4][
        0
    ] is True
    testbed.check_liveness()
    testbed.check_safety()


def test_state_with_wrong_page_is_not_installed() -> None:
    testbed = ByzantineCluster(7, 4)
    testbed.cluster.power_off(4)
    for number in range(5):
        testbed.submit_and_wait(2, 1001 + number, f"key {number}", f"value {number}")
    source_register = testbed.protocol(2).register
    frozen, digest, height = source_register.freeze(), source_register.digest(), source_register.next_height
    testbed.cluster.power_on(4)
    lagging = testbed.protocol(4)
    page_count = page_of(frozen, 0)[0]

    def offer_state(forged_page: int | None) -> None:
        for board in (1, 2):
            lagging.catchup.on_message(board, byzantine.STATE_PAGE, (height, digest, 0, 0, b""))
        for page in range(page_count):
            data = page_of(frozen, page)[1]
            if page == forged_page:
                floor, values, sessions = codec.unpack(PAGE, data)
                data = codec.pack(PAGE, (floor, values, [(*sessions[0][:3], "lie", *sessions[0][4:])]))
            lagging.catchup.on_message(
                lagging.catchup._page_source, byzantine.STATE_PAGE, (height, digest, page, page_count, data)
            )

    for forged_page in range(page_count):
        offer_state(forged_page)
        assert lagging.register.next_height == 1
    offer_state(None)
    assert (lagging.register.next_height, lagging.digest()) == (height, digest)


def assert_no_votes_before_admission(testbed: ByzantineCluster, board: int, first_message_index: int) -> None:
    """Below the height of its admission nobody knows any more what it has promised."""
    (admitted,) = testbed.cluster.find_events("byzantine_admitted")
    heights = [
        message.fields[0]
        for message in testbed.cluster.sent[first_message_index:]
        if message.source == board and message.kind == byzantine.VOTE
    ]
    assert heights and min(heights) >= admitted.fields["height"]
    assert all(height >= admitted.fields["height"] for height in testbed.protocol(board).ballots)


def test_wiped_voter_votes_again_after_admission() -> None:
    testbed = ByzantineCluster(3, 4, latency_ms=(1, 5))
    testbed.check_liveness()
    testbed.cluster.reboot(2, wipe=True)
    assert not testbed.protocol(2).voting
    sent_count = len(testbed.cluster.sent)
    assert testbed.cluster.run_until(lambda: testbed.protocol(2).voting, 20000)
    testbed.cluster.power_off(1)
    testbed.honest.remove(1)
    testbed.check_liveness()
    assert_no_votes_before_admission(testbed, 2, sent_count)


def test_voter_missing_value_needs_readmission() -> None:
    testbed = ByzantineCluster(3, 4, latency_ms=(10, 10))
    testbed.cluster.run(500)
    testbed.submit(testbed.protocol(1).leader(1, 0), 1001)
    testbed.cluster.run(15)  # everybody has cast vote-1
    testbed.cluster.power_off(2)
    records = testbed.cluster.boards[2].journal.content
    lost_keys = [key for key in records if 0x20400 < key < 0x20420 and key % 16]
    assert lost_keys
    for key in lost_keys:
        del records[key]
    testbed.cluster.power_on(2)
    assert not testbed.protocol(2).voting
    testbed.cluster.reboot(2)
    assert not testbed.protocol(2).voting
    sent_count = len(testbed.cluster.sent)
    assert testbed.cluster.run_until(lambda: testbed.protocol(2).voting, 20000)
    height = testbed.protocol(2).register.next_height
    vote = (height - 1, 9, 1, b"i" * 32)  # as if the height before went on
    data = testbed.protocol(1).seal.close(2, byzantine.VOTE, vote)
    testbed.cluster.inject(1, 2, byzantine.VOTE, data)
    assert height - 1 not in testbed.protocol(2).ballots
    testbed.check_liveness()
    testbed.check_safety()
    assert_no_votes_before_admission(testbed, 2, sent_count)


# The rules of safe values, beside the specification's own words.


def spec_claims_safe_at(votes, value, view, earlier_view, phase) -> bool:
    return earlier_view == 0 or any(
        vote[0] < view
        and earlier_view <= vote[0]
        and vote[1] == phase
        and (
            vote[2] == value
            or any(earlier_view <= other[0] < vote[0] and other[1] == phase and other[2] != vote[2] for other in votes)
        )
        for vote in votes
    )


def spec_shows_safe_at(votes, value, view, late_phase, early_phase) -> bool:
    """ShowsSafeAt of nano-o/tetrabft-tla for some quorum: votes[board] is a set of (view, phase, value)."""
    boards = sorted(votes)
    quorums = list(itertools.combinations(boards, 3)) + [tuple(boards)]
    for quorum in quorums:
        late_votes = [[vote for vote in votes[board] if vote[0] < view and vote[1] == late_phase] for board in quorum]
        if not any(late_votes):
            return True
        for earlier_view in range(view):
            quorum_agrees = all(
                vote[0] < earlier_view or (vote[0] == earlier_view and vote[2] == value)
                for board_votes in late_votes
                for vote in board_votes
            )
            claim_count = sum(
                spec_claims_safe_at(votes[board], value, view, earlier_view, early_phase) for board in boards
            )
            if quorum_agrees and claim_count >= 2:
                return True
    return False


def test_safe_values_match_specification() -> None:
    testbed = ByzantineCluster()
    value_ids = [letter * 32 for letter in (b"a", b"b", b"c")]
    rng = random.Random(5)
    outcome_counts = Counter()
    for _ in range(quick_or_long(1000, 3000)):
        view = rng.randint(1, 4)
        votes = {
            board: {
                (vote_view, phase, rng.choice(value_ids))
                for vote_view in range(view)
                for phase in (1, 4)
                if rng.random() < 0.5
            }
            for board in range(1, 5)
        }
        ballot = Ballot(testbed.protocol(1), 1)
        ballot.view = view
        for board in range(1, 5):
            early = sorted((vote_view, value) for vote_view, phase, value in votes[board] if phase == 1)
            highest = early[-1] if early else (-1, b"")
            other = ([vote for vote in early if vote[1] != highest[1]] or [(-1, b"")])[-1]
            late = max([(vote_view, value) for vote_view, phase, value in votes[board] if phase == 4] or [(-1, b"")])
            ballot.take_report(board, True, (view, *highest, *other, *late))
        for value in value_ids:
            expected = spec_shows_safe_at(votes, value, view, 4, 1)
            assert ballot.is_safe(value, ballot._proofs) == expected, (view, votes, value)
            outcome_counts[expected] += 1
    assert min(outcome_counts.values()) > quick_or_long(160, 500)


@pytest.mark.parametrize("value", [None, "v", "x" * 32])
def test_corrupted_reply_keeps_sender_id(value: str | None) -> None:
    """The record of a run says by that name who answered; a flipped byte must not make it another board."""
    testbed = ByzantineCluster(adversaries=(1,))
    testbed.turn_malicious(1, adversary.CORRUPT)
    node = testbed.cluster.node(1)
    malicious = node.protocol("adversary")
    senders = set()
    for number in range(300):
        node.reply(schema.FIRST_CLIENT, 1 + number % 3, schema.OK, value, 1 + number % 40)
        for _to, data in malicious.take_ready()[1]:
            try:
                senders.add(codec.decode_message(data)[1])
            except MessageError:
                continue
    assert senders == {1}
