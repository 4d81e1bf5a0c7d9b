"""Stakes in virtual time: what costs how much, when a stake counts, whose turn it is, and what survives power cuts."""

import itertools
import random
from collections import Counter
from typing import Any

import pytest
from brownout_node.core import schema
from brownout_node.core.errors import ConfigError
from brownout_node.core.stake import BOND, UNBOND, Stakes, amount_of
from cluster import Cluster, WipeableJournal
from lone_node import LoneNode
from thoroughness import quick_or_long
from vote_checks import VoteMonitor, next_height
from vote_cluster import GET, PUT, execute_command, round_proposer, vote_protocol, wait_for_same_state

# What the check says of each promise on the page, in their order, when it is broken.
SAID = "stake in force is; in stakes and purse; last stake be unbonded; the next epoch begins at; turns up to height"

EPOCH_LENGTH = 4
VOTE_MESSAGE_KINDS = (schema.REQUEST, schema.PROPOSAL, schema.PREVOTE, schema.PRECOMMIT)


def make_cluster(voter_count: int = 4, learner_count: int = 0, **options: Any) -> Cluster:
    stake_options = {"epoch": EPOCH_LENGTH, "unit": 10, "purse": 20, **options.pop("stake", {})}
    return Cluster(
        options.pop("seed", 1),
        voter_count,
        learner_count,
        protocols=["stake"],
        options={"stake": stake_options},
        **options,
    )


class StakeWeightedMonitor(VoteMonitor):
    """The promises of the vote, with a majority of the stake in force."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.stakes_by_epoch: dict[int, dict[int, int]] = {}  # number of the epoch -> stakes

    def check_message(self, sent: Any) -> None:
        if sent.kind in VOTE_MESSAGE_KINDS:
            register = vote_protocol(self.cluster, sent.source).register
            self.stakes_by_epoch.setdefault((register.next_height - 1) // EPOCH_LENGTH, dict(register.stakes))
        super().check_message(sent)

    def weights_at(self, height: int) -> dict[int, int]:
        return self.stakes_by_epoch[(height - 1) // EPOCH_LENGTH]


def fill_epoch(cluster: Cluster, board: int = 1) -> None:
    """Decide until the next epoch begins."""
    start_epoch = (next_height(cluster, board) - 1) // EPOCH_LENGTH
    while (next_height(cluster, board) - 1) // EPOCH_LENGTH == start_epoch:
        execute_command(cluster, board, PUT, "k", "v")


def current_stakes(cluster: Cluster, board: int = 1) -> dict[int, int]:
    return dict(vote_protocol(cluster, board).register.stakes)


def reported_turns(cluster: Cluster) -> dict[int, set[int]]:
    """Height -> whose turn it is, by what boards say."""
    turns: dict[int, set[int]] = {}
    for event in cluster.find_events("turn"):
        turns.setdefault(event.fields["height"], set()).add(event.fields["board"])
    return turns


# What it costs.


@pytest.mark.parametrize("voter_count", [4, 7])
@pytest.mark.parametrize("operation", [BOND, PUT])
def test_bond_costs_same_delays_as_put(voter_count: int, operation: int) -> None:
    """Two, and one more where another board than the proposer is asked."""
    for board in (1, 2):
        cluster = make_cluster(voter_count, latency_ms=(10, 10), resend_ms=5000, fetch_period_ms=5000)
        cluster.run(300)
        assert round_proposer(cluster) == 1
        start_ms = cluster.now_ms
        cluster.sent.clear()
        assert cluster.deliver_command(board, 1001, 1, operation, "1", "5", None)
        cluster.run(60)
        (proposed,) = cluster.find_events("proposed")
        assert proposed.time_ms - start_ms == (0 if board == 1 else 10)
        assert [event.time_ms - proposed.time_ms for event in cluster.find_events("decided")] == [20] * voter_count
        (reply,) = cluster.replies
        assert reply.time_ms - start_ms == (20 if board == 1 else 30)
        counts = Counter(message.kind for message in cluster.sent if message.kind in VOTE_MESSAGE_KINDS)
        assert counts == {schema.REQUEST: 1, schema.PROPOSAL: 1, schema.PRECOMMIT: voter_count}, "each to all"


class DecisionCountingJournal(WipeableJournal):
    """How many records each append has that is a decision's."""

    def __init__(self, board: int) -> None:
        super().__init__(board)
        self.decision_record_counts: list[int] = []

    def append(self, records: list[tuple[int, bytes | None]]) -> None:
        super().append(records)
        if any(key == schema.JOURNAL_HEIGHT for key, _value in records):
            self.decision_record_counts.append(len(records))


def test_journal_cost_of_moves_and_epochs() -> None:
    cluster = make_cluster(4, journal=DecisionCountingJournal)
    cluster.run(1000)
    execute_command(cluster, 1, PUT, "k", "v")
    mismatch = (schema.CAS, "k", None)  # it is decided, and changes no key
    for operation, key, value in (mismatch, (BOND, "2", "1"), (UNBOND, "2", "1"), mismatch):
        appends_before = {board: state.journal.append_count for board, state in cluster.boards.items()}
        execute_command(cluster, 1, operation, key, value)
        cluster.run(5)
        assert max(state.journal.append_count - appends_before[board] for board, state in cluster.boards.items()) <= 4
    for state in cluster.boards.values():
        _put, plain, bond, epoch_end, last = state.journal.decision_record_counts[-5:]
        assert (bond - plain, epoch_end - plain, last - plain) == (2, 4 + 1, 0), (
            "the moves of an epoch's end are among its rows"
        )


# When it counts.


def test_stake_takes_effect_at_next_epoch() -> None:
    cluster = make_cluster(4, 1)
    assert execute_command(cluster, 1, BOND, "2", "15") == (schema.OK, "25 from 5")
    assert current_stakes(cluster) == {1: 10, 2: 10, 3: 10, 4: 10}
    assert vote_protocol(cluster, 1).total_weight == 40
    fill_epoch(cluster)
    assert wait_for_same_state(cluster)
    for board in cluster.running:
        assert current_stakes(cluster, board) == {1: 10, 2: 25, 3: 10, 4: 10}
        assert vote_protocol(cluster, board).total_weight == 55
        assert not vote_protocol(cluster, board).quorum(27)
        assert vote_protocol(cluster, board).quorum(28)
    reported = {(event.fields["height"], event.fields["stake"]) for event in cluster.find_events("staked", board=2)}
    assert reported == {(1, 10), (5, 25)}


def test_unbonded_stake_is_free_next_epoch() -> None:
    cluster = make_cluster(4)
    assert execute_command(cluster, 1, UNBOND, "3", "10") == (schema.OK, "0 from 5")
    assert execute_command(cluster, 1, BOND, "1", "21") == (schema.MISMATCH, "10 20")
    fill_epoch(cluster)
    assert execute_command(cluster, 1, BOND, "1", "21")[0] == schema.OK


def test_quorum_depends_on_stake_not_boards() -> None:
    """Board 1 with 70 of 110 decides nothing alone only because its weight is not yet in force; then it does."""
    cluster = make_cluster(4, stake={"purse": 60})
    execute_command(cluster, 1, BOND, "1", "60")
    fill_epoch(cluster)
    assert wait_for_same_state(cluster)
    for board in (2, 3, 4):
        cluster.power_off(board)
    assert execute_command(cluster, 1, PUT, "k", "alone") == (schema.OK, None)
    for board in (2, 3, 4):
        cluster.power_on(board)
    assert wait_for_same_state(cluster, 20_000)
    cluster.power_off(1)
    height_before = next_height(cluster, 2)
    cluster.deliver_command(2, 1002, 1, PUT, "k", "without")
    cluster.run(10_000)
    assert next_height(cluster, 2) == height_before, "three boards of four, and no majority of the stake"


@pytest.mark.parametrize(
    ("operation", "key", "value", "status"),
    [
        (BOND, "1", "21", schema.MISMATCH),
        (UNBOND, "1", "11", schema.MISMATCH),
        (BOND, "9", "1", schema.REFUSED),
        (BOND, "5", "1", schema.REFUSED),  # a learner
        (BOND, "x", "1", schema.REFUSED),
        (BOND, "1", "0", schema.REFUSED),
        (BOND, "1", "-1", schema.REFUSED),
        (BOND, "1", "²", schema.REFUSED),
        (BOND, "1", None, schema.REFUSED),
        (BOND, "1", "1" * 10, schema.REFUSED),
        (PUT, "stake/1", "99 99 0", schema.REFUSED),
        (schema.CAS, "stake/purse", "99 0", schema.REFUSED),
        (PUT, "stake/9", "1 1 0", schema.REFUSED),
    ],
)
def test_invalid_moves_change_nothing(operation: int, key: str, value: str | None, status: int) -> None:
    cluster = make_cluster(4, 1)
    assert execute_command(cluster, 1, operation, key, value)[0] == status
    assert execute_command(cluster, 1, GET, "stake/1") == (schema.OK, "10 10 0")
    assert execute_command(cluster, 1, GET, "stake/purse") == (schema.OK, "20 0")
    assert not cluster.find_events("bonded")


def test_last_stake_cannot_be_unbonded() -> None:
    cluster = make_cluster(3)
    assert [execute_command(cluster, 1, UNBOND, str(board), "10")[0] for board in (1, 2, 3)] == [0, 0, schema.MISMATCH]
    assert execute_command(cluster, 1, UNBOND, "3", "9")[0] == schema.OK
    fill_epoch(cluster)
    assert current_stakes(cluster) == {1: 0, 2: 0, 3: 1}
    for _ in range(6):
        execute_command(cluster, 1, PUT, "k", "v")
    turns = [event.fields["board"] for event in cluster.find_events("turn") if event.fields["height"] > EPOCH_LENGTH]
    assert set(turns) == {3}


def test_amount_parser_accepts_only_ascii_digits() -> None:
    assert [amount_of(text) for text in ("7", "0", "", None, "1e3", "٣", "999999999")] == [7, 0, 0, 0, 0, 0, 999999999]


def test_invalid_options_and_rosters_raise_config_error() -> None:
    with pytest.raises(ConfigError, match=r"options\.stake\.epoch"):
        make_cluster(stake={"epoch": 0})
    with pytest.raises(ConfigError, match="33 voters; allowed with stake: up to 32"):
        make_cluster(33)


# Turns.


def make_lone_node(weights: list[int]) -> LoneNode:
    roster = [[index + 1, f"b{index + 1}", weight] for index, weight in enumerate(weights)]
    return LoneNode(roster=roster, protocols=["stake"], options={"stake": {"unit": 1, "purse": 60, "epoch": 5}})


def test_turn_cycle_is_exactly_proportional() -> None:
    """From the first height on, as many turns as there is stake: each has as many as it has stake."""
    for weights in itertools.product(range(1, 6), repeat=3):
        node = make_lone_node(list(weights))
        store = Stakes(node, node)
        turns: Counter[int] = Counter()
        for height in range(1, sum(weights) + 1):
            turns[store.turn] += 1
            for board, weight in enumerate(weights, 1):
                assert abs(turns[board] - height * weight / sum(weights)) < 1
            store.finish(height)
        assert [turns[board] for board in (1, 2, 3)] == list(weights)


@pytest.mark.parametrize("seed", range(quick_or_long(2, 4)))
def test_turns_stay_within_two_of_share(seed: int) -> None:
    rng = random.Random(seed)
    board_count = rng.randint(2, 12)
    node = make_lone_node([rng.choice((1, 2, 9)) for _ in range(board_count)])
    store = Stakes(node, node)
    turns: Counter[int] = Counter()
    start_height, worst_deviation = 1, 0.0
    for height in range(1, 1500):
        turns[store.turn] += 1
        if rng.random() < 0.02:
            store._move_stake(rng.choice((BOND, UNBOND)), str(rng.randint(1, board_count)), str(rng.choice((1, 5, 20))))
        stakes_before = dict(store.stakes)
        for board, stake in stakes_before.items():
            deviation = turns[board] - (height - start_height + 1) * stake / store.total
            worst_deviation = max(worst_deviation, abs(deviation))
        store.finish(height)
        if store.stakes != stakes_before:
            turns, start_height = Counter(), height + 1
    assert worst_deviation < 2, worst_deviation


def test_turn_order_survives_reboot() -> None:
    node = make_lone_node([3, 1, 2])
    store = Stakes(node, node)
    for height in range(1, 40):
        if height % 7 == 0:
            store._move_stake(BOND, "2", "3")
        store.finish(height)
        reloaded = Stakes(node, node)
        state = (store.turn, store._priorities, store.stakes, store.coming, store.free, store.leaving)
        assert (
            reloaded.turn,
            reloaded._priorities,
            reloaded.stakes,
            reloaded.coming,
            reloaded.free,
            reloaded.leaving,
        ) == state
        assert reloaded.digest() == store.digest()


def test_later_rounds_skip_boards_without_stake() -> None:
    cluster = make_cluster(4)
    execute_command(cluster, 1, UNBOND, "2", "10")
    fill_epoch(cluster)
    assert wait_for_same_state(cluster)
    first = round_proposer(cluster)
    assert sorted(round_proposer(cluster, round_) for round_ in range(3)) == [1, 3, 4]
    assert round_proposer(cluster, 3) == first


# Faults.


@pytest.mark.parametrize("seed", range(4))
def test_hub_without_stake_ends_the_round_of_a_dead_proposer(seed: int) -> None:
    """The others hear only the hub, whose precommit has no weight."""
    cluster, hub = make_cluster(5, seed=seed, notice_absence=seed % 2), random.Random(seed).randint(2, 5)
    execute_command(cluster, 1, UNBOND, str(hub), "10")
    fill_epoch(cluster)
    assert wait_for_same_state(cluster)
    cluster.power_off(round_proposer(cluster))
    cluster.drop = lambda sent, target: sent.to < schema.FIRST_CLIENT and hub not in (sent.source, target)
    assert execute_command(cluster, hub, PUT, "k", "w")[0] == schema.OK


def test_state_copy_includes_stakes() -> None:
    cluster = make_cluster(4, 1)
    StakeWeightedMonitor(cluster)
    cluster.power_off(5)
    execute_command(cluster, 1, BOND, "2", "7")
    execute_command(cluster, 1, UNBOND, "3", "4")
    for number in range(schema.LOG_ENTRIES + 10):
        execute_command(cluster, 1, PUT, f"k{number % 9}", f"v{number}")
    execute_command(cluster, 1, BOND, "4", "2")  # still to come
    cluster.power_on(5)
    cluster.reboot(4, wipe=True)
    assert wait_for_same_state(cluster, 20_000)
    for board in (4, 5):
        register, other = vote_protocol(cluster, board).register, vote_protocol(cluster, 1).register
        assert (register.stakes, register.coming, register.turn) == (other.stakes, other.coming, other.turn)
        assert vote_protocol(cluster, board).total_weight == other.total
    assert cluster.run_until(lambda: vote_protocol(cluster, 4).voting, 20_000), "it is admitted again"


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(2, 3)))
def test_stakes_agree_under_random_faults(seed: int) -> None:
    cluster = make_cluster(
        5, 1, seed=seed, latency_ms=(1, 40), loss_percent=10, duplicate_percent=5, late_percent=5, stake={"purse": 60}
    )
    StakeWeightedMonitor(cluster)
    rng = random.Random(seed)
    for number in range(1, 120):
        board = rng.choice(cluster.running)
        operation = rng.choice((BOND, BOND, UNBOND, PUT))
        cluster.deliver_command(
            board, 1001 + number % 20, number, operation, str(rng.randint(1, 5)), str(rng.randint(1, 9))
        )
        if rng.random() < 0.1 and len(cluster.running) > 4:
            cluster.boards[rng.choice(cluster.running)].effects_until_cut = rng.randint(1, 12)
        cluster.run(rng.randint(20, 200))
        for board in sorted(set(cluster.boards) - set(cluster.running)):
            if rng.random() < 0.3:
                cluster.power_on(board)
    cluster.clear_faults()
    assert wait_for_same_state(cluster, 60_000)
    reported: dict[tuple[int, int], tuple[int, int]] = {}
    for event in cluster.find_events("staked"):
        fields = event.fields
        row = (fields["stake"], fields["priority"])
        assert reported.setdefault((fields["height"], fields["board"]), row) == row
    register = vote_protocol(cluster, 1).register
    assert next_height(cluster) > 5 * EPOCH_LENGTH
    assert sum(register.coming.values()) + register.free + register.leaving == 110


# A board that copied the state counts with the stakes of that state, as all others do.


@pytest.mark.bug("copied-stakes-not-in-force")
def test_board_agrees_on_turns_after_state_copy() -> None:
    cluster = make_cluster(4)
    execute_command(cluster, 1, PUT, "k", "v")
    cluster.run(500)
    cluster.power_off(4)
    assert execute_command(cluster, 1, BOND, "2", "15")[0] == schema.OK
    for _ in range(schema.LOG_ENTRIES // 4 + 2):
        fill_epoch(cluster)
    cluster.power_on(4)
    cluster.run(3000)
    for _ in range(3):
        fill_epoch(cluster)
    assert wait_for_same_state(cluster)
    assert [execute_command(cluster, board, GET, "stake/2") for board in (4, 1)] == [
        execute_command(cluster, 2, GET, "stake/2")
    ] * 2
    assert {height for height, boards in reported_turns(cluster).items() if len(boards) > 1} == set()


# Whose turn it is follows from the log alone: a reboot in the middle of an epoch changes nothing.


@pytest.mark.bug("priorities-of-mid-epoch")
def test_turns_agree_after_mid_epoch_reboot() -> None:
    cluster = make_cluster(4, stake={"epoch": 8})
    execute_command(cluster, 1, PUT, "k", "v")
    assert execute_command(cluster, 1, BOND, "2", "5")[0] == schema.OK
    cluster.run(100)
    cluster.reboot(3)
    for _ in range(12):
        execute_command(cluster, 1, PUT, "k", "v")
    cluster.run(1000)
    turns = reported_turns(cluster)
    assert len(turns) > 12
    assert {height: boards for height, boards in turns.items() if len(boards) > 1} == {}
