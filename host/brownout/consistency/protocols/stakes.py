"""The part of the log's model that `stake` adds: each voter's stake is what it began with, plus bonds, less unbonds."""

from __future__ import annotations

from collections.abc import Sequence

from ...history.types import Operation, Outcome
from .model import ProtocolModel
from .steps import CLOSING, SPARSE_AMOUNT, Script, Step, has_status
from .values import Tally, describe_range, parse_amount, parse_integer

STAKE_PREFIX = "stake/"
PURSE_KEY = "stake/purse"
QUIET_RESENDS = 16  # after this many times `resend_ms` without a fault, the log has decided all that boards still held


def _parse_numbers(text: str | None, count: int) -> list[int] | None:
    numbers = [parse_integer(word) for word in (text or "").split()]
    return (
        [number for number in numbers if number is not None] if len(numbers) == count and None not in numbers else None
    )


class Stakes:
    operations = ("bond", "unbond")

    def __init__(self, model: ProtocolModel) -> None:
        self._model, self._options = model, model.cluster.options["stake"]
        weights = {model.cluster.numbers[board]: weight for board, weight in model.cluster.weights.items()}
        self._stakes = {voter: Tally(weight * self._options["unit"]) for voter, weight in weights.items() if weight}
        self._supply = sum(weights.values()) * self._options["unit"] + self._options["purse"]
        self.keys = [*(f"{STAKE_PREFIX}{voter}" for voter in self._stakes), PURSE_KEY]
        self._last_doubt_ns = 0

    def _parse_move(self, operation: Operation) -> tuple[Tally, int] | None:
        """Returns the voter's stake and the change to it; None if this is no move that a board may make."""
        voter, amount = parse_amount(operation.key), parse_amount(operation.value)
        if operation.operation not in self.operations or voter not in self._stakes or amount is None or amount <= 0:
            return None
        return self._stakes[voter], amount if operation.operation == "bond" else -amount

    def can_refuse(self, operation: Operation) -> bool:
        if operation.operation in self.operations:
            return operation.status == "refused" and self._parse_move(operation) is None
        is_write = operation.operation in ("put", "cas")
        return operation.status == "refused" and is_write and operation.key.startswith(STAKE_PREFIX)

    def begin(self, operation: Operation) -> None:
        if move := self._parse_move(operation):
            move[0].begin_change(operation, move[1])

    def end(self, operation: Operation) -> None:
        model, move = self._model, self._parse_move(operation)
        if move is not None:
            if operation.status == "ok":
                self._judge_move(operation, *move)
            elif operation.status == "mismatch":
                self._judge_mismatch(operation, *move)
            elif operation.outcome is Outcome.INFO:
                self._last_doubt_ns = model.now_ns
            move[0].end_change(operation, model.now_ns, model.horizon_ns)
        elif model.is_served(operation) and operation.operation == "get":
            if operation.key in self.keys:
                self._judge_read(operation)
        elif model.is_served(operation) and (
            operation.operation in self.operations
            or (operation.operation in ("put", "cas") and operation.key.startswith(STAKE_PREFIX))
        ):
            model.wrong(operation, f"{operation.status}, although it has to refuse that")

    def _judge_stake(self, operation: Operation, stake: Tally, before: int) -> bool:
        if not stake.can_be(before, operation):
            reason = f"bonds and unbonds had left a stake of {describe_range(*stake.bounds(operation))}"
            self._model.wrong(operation, f"{operation.status} {operation.result!r}; {reason}")
            return False
        return True

    def _judge_move(self, operation: Operation, stake: Tally, change: int) -> None:
        numbers = _parse_numbers((operation.result or "").replace(" from ", " "), 2)
        height, epoch = operation.height or 0, self._options["epoch"]
        next_epoch = ((height - 1) // epoch + 1) * epoch + 1
        if numbers is None or numbers[0] < 0 or numbers[1] != next_epoch:
            reason = f"it has to give a stake, and the start of the epoch after height {height}"
            self._model.wrong(operation, f"{operation.result!r}; {reason}")
        else:
            self._judge_stake(operation, stake, numbers[0] - change)

    def _judge_mismatch(self, operation: Operation, stake: Tally, change: int) -> None:
        numbers = _parse_numbers(operation.result, 2)  # the voter's stake, and what is free in the purse
        if numbers is not None and not self._judge_stake(operation, stake, numbers[0]):
            return
        others_lowest = sum(max(0, other.bounds(operation)[0]) for other in self._stakes.values() if other is not stake)
        if numbers is None:
            is_explained = False
        elif change > 0:
            is_explained = change > numbers[1]
        else:
            is_explained = -change > numbers[0] or (-change == numbers[0] and others_lowest == 0)
        if not is_explained:
            self._model.wrong(operation, f"mismatch {operation.result!r}, although {abs(change)} could be moved")

    def _judge_read(self, read: Operation) -> None:
        numbers = _parse_numbers(read.result, 2 if read.key == PURSE_KEY else 3)
        if numbers is None or min(numbers[:2]) < 0:
            self._model.wrong(read, f"{read.result!r}, which are no stakes")
        elif read.key == PURSE_KEY:
            lowest, highest = map(sum, zip(*(stake.bounds(read) for stake in self._stakes.values()), strict=True))
            if not lowest <= self._supply - sum(numbers) <= highest:
                reason = f"the voters hold {describe_range(lowest, highest)} of {self._supply}"
                self._model.wrong(read, f"{read.result!r}, although {reason}")
        else:
            stake = self._stakes[int(read.key.removeprefix(STAKE_PREFIX))]
            if self._judge_stake(read, stake, numbers[1]) and self._is_settled(read):
                stake.settle_at(numbers[1])

    def _is_settled(self, read: Operation) -> bool:
        """Whether no move can take effect any more that was requested before this read ended."""
        model = self._model
        since_ns = read.invoked_ns - QUIET_RESENDS * model.cluster.settings["resend_ms"] * 1_000_000
        return (
            read.purpose == CLOSING
            and self._last_doubt_ns < since_ns
            and not any(other.operation in self.operations for other in model.pending.values())
            and model.circumstances.was_quiet_since(since_ns, model.now_ns)
        )

    def move_stake(self, boards: Sequence[str]) -> Script:
        """One board after the other, so that each answer has only one explanation."""
        voters, accepts = list(self._stakes), has_status("ok", "mismatch")
        for index, board in enumerate(boards):
            voter = voters[index % len(voters)]
            for amount in (1, SPARSE_AMOUNT) if index == 0 else (1,):
                for name in self.operations:
                    yield Step(board, name, str(voter), str(amount), accepts=accepts)
            yield Step(board, "get", f"{STAKE_PREFIX}{voter}")

    @staticmethod
    def try_to_fill_purse(board: str) -> Script:
        """No write of a client may change the registers of the stakes, not even one that expects the right value."""
        purse = yield Step(board, "get", PURSE_KEY)
        must = "refuse a `cas` of the purse"
        yield Step(board, "cas", PURSE_KEY, "900 0", purse.result, has_status("refused", "mismatch"), must)
