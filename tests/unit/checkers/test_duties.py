"""A board owes its answers, its votes and the room of deleted keys for a whole boot, whatever faults come between."""

from functools import partial
from random import Random

import pytest
from brownout import simulate
from brownout.config.campaign.old_board import choose_old_board
from brownout.consistency.protocols.gossip import StoreRooms
from brownout.consistency.protocols.model import Circumstances, Cluster
from brownout.history.types import Operation, Outcome
from brownout.labs.simulated.factories import BoardFactories
from brownout_node.core import schema
from brownout_node.core.node import Node
from drawn_decays import plan_soak
from sim_runner import SIM_RIG, find_check

SECOND_NS = 10**9


def simulate_soak(seed, duration_s, board, node_class):
    def choose_factories(config):
        return BoardFactories(node=node_class if config["name"] == board else Node)

    return simulate(plan_soak(seed, duration_s), SIM_RIG, traced=False, parts=choose_factories)


class DeafNode(Node):
    """Ignores one kind of request for a while, and is sound again long before the closing examination."""

    def __init__(self, ignored, period_s, *arguments):
        self.ignored, self.period_s = ignored, period_s
        super().__init__(*arguments)

    def command(self, client, request, operation, key, value, expected, now_ms):
        if operation != self.ignored or not self.period_s[0] < now_ms / 1000 < self.period_s[1]:
            super().command(client, request, operation, key, value, expected, now_ms)


class MuteNode(Node):
    """Proposes in its turn and follows the log, but casts no vote of one kind for a while."""

    def __init__(self, withheld, period_s, *arguments):
        self.withheld, self.period_s = withheld, period_s
        super().__init__(*arguments)

    def is_mute(self, kind, place):
        return kind == self.withheld[place] and self.period_s[0] < self.now_ms / 1000 < self.period_s[1]

    def send(self, to, kind, fields):
        if not self.is_mute(kind, 0):
            super().send(to, kind, fields)

    def emit(self, kind, fields):
        if not self.is_mute(kind, 1):
            super().emit(kind, fields)


class HoardingNode(Node):
    """Never drops a tombstone."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.protocol("gossip").note_seen = lambda _source, _vector: None


def find_old_board(seed):
    return choose_old_board([f"b{number}" for number in range(1, 6)], seed)


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(8))
def test_board_that_ignores_one_kind_of_request_for_a_while_is_named(seed):
    name, board = ("cas", "put", "get", "write")[seed % 4], find_old_board(seed)
    from_s = Random(seed).uniform(40, 70)
    run = simulate_soak(
        seed, from_s + 170, board, partial(DeafNode, getattr(schema, name.upper()), (from_s, from_s + 160))
    )
    check = find_check(run, "answers")
    assert check["verdict"] == "invalid" and check["detail"].startswith(f"{board} did not serve")
    assert f" {name} requests" in check["detail"] or f", such as {name}, " in check["detail"]


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(4))
def test_voter_that_stops_voting_for_a_while_is_named(seed):
    withheld = (schema.PRECOMMIT, schema.PRECOMMITTED)
    board, from_s = find_old_board(seed), Random(seed).uniform(5, 20)
    run = simulate_soak(seed, 175, board, partial(MuteNode, withheld, (from_s, from_s + 150)))
    details = [finding for check in run.found if check.name == "majority" for finding in [check.detail]]
    assert run.verdict == "invalid" and f"{board} cast no precommit on" in details[0]


@pytest.mark.rest
def test_night_finds_a_board_that_never_drops_its_tombstones():
    run = simulate(plan_soak(1, 90), SIM_RIG, traced=False, parts=lambda _config: BoardFactories(node=HoardingNode))
    assert "free the room of deleted keys" in find_check(run, "deletions")["detail"]
    assert "with full" in find_check(run, "answers")["detail"]


class FaultyNight(Circumstances):
    """Every 15 s have a fault of this length."""

    def __init__(self, fault_s):
        self.fault_s = fault_s

    def was_quiet_since(self, from_ns, until_ns):
        cycle_ns = 15 * SECOND_NS
        return from_ns // cycle_ns == until_ns // cycle_ns and from_ns % cycle_ns >= self.fault_s * SECOND_NS


@pytest.mark.parametrize(
    ("fault_s", "rival_s", "is_freed"), [(5, None, True), (5, 1, True), (5, 99, False), (9, None, False)]
)
def test_room_of_a_deleted_key_is_owed_once_enough_quiet_times_have_added_up(fault_s, rival_s, is_freed):
    """A rival's write of a moment before may win against the deletion, and quiet times under two laps prove nothing."""
    boards = {f"b{number}": number for number in range(1, 6)}
    rooms = StoreRooms(Cluster(boards, dict.fromkeys(boards, 1), ["gossip"], {"sync_period_ms": 1000}, {}))
    for at_s in range(200):
        rooms.free_forgotten_keys(FaultyNight(fault_s), at_s * SECOND_NS)
        if at_s in (rival_s, 100):
            name, board = ("delete", "b1") if at_s == 100 else ("write", "b2")
            write = Operation(0, 1000, at_s, name, "key", None, None, board, at_s * SECOND_NS, outcome=Outcome.OK)
            rooms.begin_write(write)
            rooms.end_write(write, at_s * SECOND_NS)
        if at_s == 124:
            assert rooms.count_other_keys("other") == 1
    assert rooms.count_other_keys("other") == (0 if is_freed else 1)
