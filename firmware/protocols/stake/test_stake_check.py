"""The check of stakes: one true story of two epochs, and each way in which it can go wrong."""

from __future__ import annotations

from typing import Any

import pytest
from brownout.checkers import majority, recovery, voting
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_stake as stake
from brownout.history.types import Check, Verdict
from history_builder import HistoryBuilder, assert_invalid, assert_valid

EPOCH_LENGTH = 4
OPTIONS = {"stake": {"epoch": EPOCH_LENGTH, "unit": 10, "purse": 30}}
TURNS = (1, 2, 3, 1, 2, 2, 1, 3, 2, 2, 1, 2)  # stakes 10 10 10, then 10 30 10


class StakeWorld(HistoryBuilder):
    """Three voters with 10 each and 30 free; board 2 gets 20 more at height 2, board 3 gives 3 back at height 10."""

    def __init__(self, **changed: Any) -> None:
        super().__init__(3)
        self.mutations = changed
        self.manifest["protocols"] = ["membership", "stake"]
        self.stakes = {1: 10, 2: 10, 3: 10}
        self.next_stakes = dict(self.stakes)
        self.free, self.leaving = 30, 0
        self.turns = dict(enumerate(changed.get("turns", TURNS), 1))
        self.boot()

    def emit_epoch(self, board: str, height: int) -> None:
        change = self.mutations.get("epoch", {}).get((board, height), {})
        self.emit(board, "purse", height=height, free=self.free + change.get("free", 0), leaving=self.leaving)
        for number, actual_stake in self.stakes.items():
            reported_stake = actual_stake + change.get(number, 0)
            fields = {
                "height": height,
                "stake": reported_stake,
                "coming": self.next_stakes[number] + change.get(number, 0),
            }
            self.emit(board, "staked", **fields, board=number, priority=change.get("priority", 0))

    def move_stake(self, height: int, board_id: int, amount: int) -> None:
        self.next_stakes[board_id] += amount
        self.free -= max(0, amount)
        self.leaving += max(0, -amount)
        for name in self.boards:
            fields = {"height": height, "board": board_id, "amount": amount, "stake": self.next_stakes[board_id]}
            fields |= {
                "free": self.free,
                "leaving": self.leaving,
                "since": height + EPOCH_LENGTH - (height - 1) % EPOCH_LENGTH,
            }
            fields |= self.mutations.get("bonded", {}).get(name, {})
            self.emit(name, "bonded", **fields)

    def play_epochs(self) -> StakeWorld:
        for name in self.boards:
            self.emit_epoch(name, 1)
        for height in range(1, 13):
            for name in self.boards:
                turn = self.mutations.get("turn", {}).get((name, height), self.turns[height])
                self.emit(name, "turn", height=height, board=turn)
            proposer = self.mutations.get("begins", {}).get(height, f"b{self.turns[height]}")
            self.decide_height(height, proposer)
            for move_height, number, amount in self.mutations.get("moves", ((2, 2, 20), (10, 3, -3))):
                if move_height == height:
                    self.move_stake(height, number, amount)
            if height % EPOCH_LENGTH == 0:
                if not self.mutations.get("late"):
                    self.stakes = dict(self.next_stakes)
                self.free, self.leaving = self.free + self.leaving, 0
                for name in self.boards:
                    self.emit_epoch(name, height + 1)
        return self

    def decide_height(self, height: int, proposer: str) -> None:
        value_id = f"{height:016x}"
        voters = self.mutations.get("voters", {}).get(height, ("b1", "b2", "b3"))
        weight = sum(self.stakes[int(name[1])] for name in voters)
        self.emit(proposer, "proposed", height=height, round=0, value_id=value_id, valid_round=-1)
        for name in voters:
            self.boards[name].next_height = height
            self.prevote(name, value_id)
            self.precommit(name, value_id)
        for name in self.boards:
            claimed = self.mutations.get("weight", {}).get(height, weight)
            self.apply_decision(name, height, 0, value_id, [], [], claimed)


def run_checker(world: HistoryBuilder, checker: Any = stake.check) -> Check:
    history = world.history()
    history.plan["options"] = OPTIONS
    check: Check = checker(Run(history))
    return check


def test_correct_history_is_valid() -> None:
    check = assert_valid(run_checker(StakeWorld().play_epochs()))
    assert check.metrics["stakes_moved"] == 2
    assert check.metrics["accounts_balanced"] == 12
    assert check.metrics["decisions_by_stake"] == 36
    assert check.metrics["turns"] == 12
    assert run_checker(StakeWorld().play_epochs(), voting.check).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("mutations", "expected_text"),
    [
        ({"epoch": {("b2", 5): {1: 1}}}, "b1 and b2 have a different stake for board 1 from height 5 on"),
        ({"epoch": {("b2", 5): {"priority": 7}}}, "a different priority for board 1"),
        ({"epoch": {("b3", 5): {"free": 4}}}, "b3 has 64 in stakes and purse"),
        ({"epoch": {(name, 9): {"free": -11, 1: 11} for name in ("b1", "b2", "b3")}}, "b1 has a negative amount, -1"),
        ({"bonded": {"b1": {"stake": 31}}}, "it should have 30, 10 and 0"),
        ({"bonded": {"b1": {"since": 3}}}, "the next epoch begins at 5"),
        ({"bonded": {"b1": {"free": -10}}}, "moved more stake than there was"),
        ({"moves": ((2, 1, -10), (2, 2, -10), (2, 3, -10))}, "b1 let the last stake be unbonded at height 2"),
        ({"late": True}, "begins the epoch of height 5 without the earlier stake changes of boards [2]"),
        ({"weight": {6: 25}}, "decided height 6 by a stake of 25; the stake in force is 50"),
        ({"weight": {6: 51}}, "decided height 6 by a stake of 51"),
        ({"turn": {("b2", 3): 1}}, "b1 and b2 differ on whose turn height 3 is"),
        ({"begins": {3: "b1"}}, "b1 began height 3, which is the turn of b3"),
        ({"turns": [1] * 12}, "b1 had 4 of 4 turns up to height 4"),
        ({"moves": ((1, 3, -10),)}, "height 8 is the turn of b3, which has no stake"),
    ],
    ids=str,
)
def test_each_mutation_is_invalid(mutations: dict[str, Any], expected_text: str) -> None:
    assert_invalid(run_checker(StakeWorld(**mutations).play_epochs()), expected_text)


def test_board_majority_without_stake_is_invalid() -> None:
    """Boards 1 and 3 hold 20 of 50 from height 5 on; the same two carry height 3 rightly."""
    assert run_checker(StakeWorld(voters={3: ("b1", "b3")}).play_epochs(), voting.check).verdict is Verdict.VALID
    assert_invalid(
        run_checker(StakeWorld(voters={6: ("b1", "b3")}, weight={6: 30}).play_epochs(), voting.check), "weight 20 of 50"
    )


@pytest.mark.parametrize(("cut_board", "verdict"), [("b2", Verdict.VALID), ("b1", Verdict.INVALID)])
def test_minority_outage_is_measured_by_stake(cut_board: str, verdict: Verdict) -> None:
    """Board 2 has 30 of 47 in the end: without it nothing can be decided, while board 1 alone holds nobody up."""
    world = StakeWorld().play_epochs()
    other = "b3"
    last_boots = {cut_board: world.boards[cut_board].boot}
    world.record_fault("f01", "cut", "planned", cut_board)
    world.record_fault("f01", "cut", "applied", cut_board, last_boots=last_boots)
    world.record_fault("f01", "cut", "proven", cut_board)
    world.invoke_operation("put", "k0", "x", board=other)
    world.advance_time(12.0)
    world.boot(cut_board)
    world.record_fault("f01", "cut", "healed", cut_board)
    check = run_checker(world, majority.check)
    assert check.verdict is verdict, check
    assert check.metrics["outages_of_a_minority_checked"] == (verdict is Verdict.INVALID)


@pytest.mark.parametrize(("wiped_board", "verdict"), [("b1", Verdict.VALID), ("b2", Verdict.INVALID)])
def test_wiping_majority_stakeholder_is_invalid(wiped_board: str, verdict: Verdict) -> None:
    world = StakeWorld().play_epochs()
    world.boot(wiped_board, journal=1)
    world.emit(wiped_board, "digest", protocol="vote", height=13, digest="d" * 16, count=0)
    assert run_checker(world, recovery.check).verdict is verdict


def test_unreported_stakes_are_not_violations() -> None:
    world = StakeWorld(weight={6: 25}).play_epochs()
    world.events = [event for event in world.events if event.kind not in ("staked", "purse", "bonded")]
    check = assert_valid(run_checker(world))
    assert check.metrics["decisions_by_stake"] == 0
