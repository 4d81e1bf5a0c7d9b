"""`sampling`: each key gets one value for good, which some client has proposed."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial

from ...history.types import Operation, Outcome
from .model import Circumstances, Cluster, Needs, ProtocolModel, Report, answerer
from .steps import (
    LONGEST_KEYS,
    LONGEST_VALUES,
    Examiner,
    Script,
    Step,
    has_status,
    is_answered,
    own_key,
    pick_limit_board,
    sample,
    send_malformed,
)

MAX_WAITING = 16  # requests per board
MAX_DIVIDED_BOARDS = 3  # with more, a poll can do without some boards, and rivals make an error likelier
MAX_PROPOSALS = 64  # per key; beyond that, any value passes as proposed


@dataclass
class Choice:
    """proposals: value -> how many requests for it have not been refused. told: board -> its first answer."""

    proposals: dict[str, int] = field(default_factory=dict)
    first: Operation | None = None
    told: dict[str, Operation] = field(default_factory=dict)


class SamplingModel(ProtocolModel):
    name = "sampling"
    operations = ("choose", "chosen")
    served_statuses = {"choose": ("ok", "mismatch")}

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._choices: dict[str, Choice] = defaultdict(Choice)
        self._max_keys = cluster.options["sampling"]["keys"]

    def _proposed_keys(self) -> list[str]:
        return sorted(key for key, choice in self._choices.items() if choice.proposals)

    def begin(self, operation: Operation) -> None:
        proposals = self._choices[operation.key].proposals
        if operation.operation == "choose" and operation.value is not None and len(proposals) < MAX_PROPOSALS:
            proposals[operation.value] = proposals.get(operation.value, 0) + 1

    def end(self, operation: Operation) -> None:
        choice, board, result = self._choices[operation.key], answerer(operation), operation.result
        if not self.is_served(operation):
            if operation.outcome is Outcome.FAIL and operation.value in choice.proposals:
                choice.proposals[operation.value] -= 1
                choice.proposals = {value: count for value, count in choice.proposals.items() if count}
        elif operation.operation == "choose" and (
            result is None or (result == operation.value) != (operation.status == "ok")
        ):
            self.wrong(operation, f"{operation.status} {result!r} to the proposal {operation.value!r}")
        elif result is None:
            earlier = choice.told.get(board)
            if earlier is not None and (earlier.finished_ns or 0) <= operation.invoked_ns:
                self.wrong(operation, f"nothing, although it had accepted {earlier.result!r}", earlier)
        elif result not in choice.proposals and len(choice.proposals) < MAX_PROPOSALS:
            self.wrong(operation, f"{result!r}, which no client has proposed")
        elif choice.first is not None and choice.first.result != result:
            earlier = choice.first
            self.wrong(operation, f"{result!r}, although {answerer(earlier)} had accepted {earlier.result!r}", earlier)
        else:
            choice.first = choice.first or operation
            if self.journal_lost_ns.get(board, -1) < operation.invoked_ns:
                choice.told.setdefault(board, operation)

    def forget_board(self, board: str) -> None:
        for choice in self._choices.values():
            choice.told.pop(board, None)
            if self.journal_lost_ns.keys() >= self.cluster.weights.keys():
                choice.first = None  # no board may be left that knows it

    def is_queued(self, operation: Operation) -> bool:
        return operation.operation == "choose"

    def find_needs(self, operation: Operation) -> Needs | None:
        """A poll may ask any board. Boards that have filled up with different keys decide none of them."""
        # A board that has already told a client the key's value needs no poll to tell it again.
        # It is the first board whose silence is judged, and not the one that the client went on to.
        first_board = operation.tried[0] if operation.tried else operation.board
        earlier = self._choices[operation.key].told.get(first_board)
        if operation.operation == "chosen" or (earlier and (earlier.finished_ns or 0) <= operation.invoked_ns):
            return Needs()
        return None if len(self._proposed_keys()) > self._max_keys else Needs(1.0, tuple(self.cluster.weights))

    def shares_queues(self, operation: Operation) -> bool:
        return False

    def has_worked_off(self, board: str, operation: Operation, ended_ns: int) -> bool:
        """Each request waits for its own key, so an answer about another key says nothing about it."""
        return board in self._choices[operation.key].told

    def can_refuse(self, operation: Operation) -> bool:
        if operation.operation != "choose":
            return False
        if operation.status == "full":
            return len(set(self._proposed_keys()) - {operation.key}) >= self._max_keys
        if operation.status == "busy":
            return self.may_be_crowded(operation, MAX_WAITING)
        return operation.status == "refused" and operation.value is None

    def examine(self, examiner: Examiner) -> None:
        keys, boards = self._proposed_keys(), self.cluster.boards
        # Boards may have filled up with different keys, and then decide none of them.
        if len(keys) > self._max_keys or not self._can_win_polls():
            examiner.run(self._read_any(board, sample(examiner, keys)) for board in boards)
            return
        is_all_lost = examiner.wiped_boards >= set(boards)
        open_keys = [key for key in keys if self._choices[key].first is None or is_all_lost]
        examiner.run(self._choose_again(boards[index % len(boards)], key) for index, key in enumerate(open_keys))
        examiner.run(self._read_decided(board, sample(examiner, keys, 2)) for board in boards)
        is_new = len(keys) < self._max_keys and (not examiner.is_brief or len(boards) <= MAX_DIVIDED_BOARDS)
        key = own_key("all") if is_new else next(iter(keys), "")
        if is_new and len(boards) <= MAX_DIVIDED_BOARDS:
            examiner.run(self._choose_own_value(board, key) for board in boards)
        examiner.run(self._choose_twice(board, key) for board in sample(examiner, boards) if key)
        send_malformed(examiner, boards[0], "choose", None)
        if len(keys) + 1 + len(LONGEST_KEYS) <= self._max_keys:
            for board in pick_limit_board(examiner, boards):
                examiner.run(map(partial(self._choose_longest, board), LONGEST_KEYS, LONGEST_VALUES))

    @staticmethod
    def _choose_longest(board: str, key: str, value: str) -> Script:
        yield Step(board, "choose", key, value, accepts=has_status("ok", "mismatch"), spreads=True)
        yield Step(board, "chosen", key)

    def _can_win_polls(self) -> bool:
        """Whether a poll that asks all the lost boards can still get enough answers."""
        options = self.cluster.options["sampling"]
        asked_count = min(options["k"], len(self.cluster.weights) - 1)
        return (asked_count - len(self.cluster.lost_boards)) * options["k"] >= options["alpha"] * asked_count

    def _choose_again(self, board: str, key: str) -> Script:
        value = next(iter(self._choices[key].proposals))
        yield Step(board, "choose", key, value, accepts=has_status("ok", "mismatch"), spreads=True)

    @staticmethod
    def _choose_own_value(board: str, key: str) -> Script:
        """If all boards do this at once, no value can win a poll until they give way."""
        yield Step(board, "choose", key, board, accepts=has_status("ok", "mismatch"), spreads=True)

    @staticmethod
    def _read_any(board: str, keys: list[str]) -> Script:
        for key in keys:
            yield Step(board, "chosen", key, accepts=is_answered)

    @staticmethod
    def _read_decided(board: str, keys: list[str]) -> Script:
        for key in keys:
            must = f"return the value that was accepted for {key!r}"
            yield Step(board, "chosen", key, accepts=lambda read: read.result is not None, must=must, spreads=True)

    @staticmethod
    def _choose_twice(board: str, key: str) -> Script:
        yield Step(board, "choose", key, "first", accepts=has_status("ok", "mismatch"), spreads=True)
        yield Step(board, "choose", key, "second", accepts=has_status("ok", "mismatch"))
        yield Step(board, "chosen", key)
