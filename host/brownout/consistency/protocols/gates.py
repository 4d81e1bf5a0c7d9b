"""The parts of the log's model for the protocols that make a board turn clients away: `breaker` and `hand_over`."""

from __future__ import annotations

from collections.abc import Iterator

from ...history.types import Operation, Outcome
from .model import NEVER_NS, ProtocolModel, answerer, went_to_one_board
from .steps import CLOSING, Examiner, Script, Step, is_answered, own_key, sample

OPERATOR_OPERATIONS = ("trip", "reset", "hand_over")
CLOCK_MARGIN = 0.8  # a board's timer is taken to be running for this share of its time


def _is_let_through(operation: Operation) -> bool:
    """Whether a board took a new request for the log."""
    is_served = operation.status in ("ok", "mismatch") and operation.operation not in OPERATOR_OPERATIONS
    return is_served and went_to_one_board(operation)


class Breakers:
    """A breaker is surely open from a `trip` to a `reset`. It may be open after any failure or fault."""

    operations = ("trip", "reset")

    def __init__(self, model: ProtocolModel) -> None:
        self._model, self._options = model, model.cluster.options["breaker"]
        self._has_range = self._options["least"] <= self._options["most"]
        self._trips: dict[str, Operation] = {}  # board -> the trip that is in force
        self._reset_ns: dict[str, int] = {}  # board -> when its last reset ended
        self._tripped_boards: set[str] = set()  # those that were ever asked to trip
        self._is_examined = False
        self._doubted_trips: set[str] = set()  # those at which a trip may still arrive
        # board -> how many more successes it takes until its past failures cannot open it any more
        self._successes_due: dict[str, int] = {}
        self._closed_ns: dict[str, int] = {}  # board -> when the last of those came
        self.closing_s = (self._options["cooldown_ms"] + self._options["answer_ms"]) / 1e3

    def _doubt(self, board: str) -> None:
        self._successes_due[board] = self._options["window"] + 1

    def begin(self, operation: Operation) -> None:
        if operation.purpose == CLOSING and operation.operation == "trip" and not self._is_examined:
            # All faults have ended, and the boards have answered later requests. An unanswered reset is lost by now.
            self._is_examined = True
            if not self._model.cluster.has_repeats:
                self._reset_ns = {board: min(at_ns, operation.invoked_ns) for board, at_ns in self._reset_ns.items()}
        if operation.operation == "trip":
            self._tripped_boards.add(operation.board)
            self._doubt(operation.board)
        elif operation.operation == "reset":
            self._trips.pop(operation.board, None)

    def end(self, operation: Operation) -> None:
        model, board = self._model, answerer(operation)
        is_certain = operation.outcome is Outcome.OK and not operation.repeated
        if operation.operation == "reset":
            self._reset_ns[board] = max(model.now_ns if is_certain else NEVER_NS, self._reset_ns.get(board, 0))
        elif operation.operation == "trip":
            is_alone = self._reset_ns.get(board, 0) <= operation.invoked_ns and not self._is_pending("reset", board)
            if is_alone and model.is_kept(operation):
                self._trips[board] = operation
            if not is_certain:
                self._doubted_trips.add(board)
        elif operation.operation != "hand_over":
            self._end_request(operation, board)

    def _is_pending(self, name: str, board: str) -> bool:
        return any((other.operation, other.board) == (name, board) for other in self._model.pending.values())

    def _end_request(self, operation: Operation, board: str) -> None:
        model, trip = self._model, self._trips.get(board)
        if _is_let_through(operation) and trip is not None and (trip.finished_ns or 0) <= operation.invoked_ns:
            model.wrong(operation, f"{operation.status}, although its breaker was tripped and not reset", trip)
        is_slow = model.now_ns - operation.invoked_ns >= self._options["answer_ms"] * CLOCK_MARGIN * 1e6
        if model.was_disturbed(operation) or is_slow or not went_to_one_board(operation):
            for other in model.cluster.boards:
                self._doubt(other)
        elif not _is_let_through(operation):
            self._doubt(board)
        elif self._successes_due.get(board):
            self._successes_due[board] -= 1
            self._closed_ns[board] = model.now_ns

    def forget_board(self, board: str) -> None:
        self._trips.pop(board, None)

    def can_refuse(self, operation: Operation) -> bool:
        model, board = self._model, answerer(operation)
        refusal = "stale" if operation.operation == "get" else "refused"
        if operation.operation in OPERATOR_OPERATIONS or operation.status != refusal:
            return False
        waited_ns = model.now_ns - model.horizon_ns
        return bool(
            self._has_range
            or self._successes_due.get(board)
            or self._closed_ns.get(board, -1) >= operation.invoked_ns
            or board in self._doubted_trips
            or model.cluster.has_repeats
            or waited_ns >= self._options["answer_ms"] * CLOCK_MARGIN * 1e6
            or len(model.pending) > self._options["window"] * self._options["errors_percent"] / 100
            or model.was_disturbed(operation)
        )

    def boards_to_reset(self) -> list[str]:
        """The others have to close by themselves."""
        return self._model.cluster.boards if self._has_range else sorted(self._tripped_boards)

    @staticmethod
    def reset(board: str) -> Script:
        yield Step(board, "reset", own_key(board))

    def trip_and_reset(self, board: str, value: str) -> Script:
        key = own_key(board)
        yield Step(board, "trip", key)
        yield Step(board, "put", key, value, accepts=is_answered)
        yield Step(board, "get", key, accepts=is_answered)
        yield Step(board, "reset", key)
        yield Step(board, "get", key, must="serve again after a reset", extra_s=self.closing_s)


class HandOvers:
    """A board that has handed over turns new requests away until it restarts, or `hold_ms` is over."""

    operations = ("hand_over",)

    def __init__(self, model: ProtocolModel) -> None:
        self._model, self._options = model, model.cluster.options["hand_over"]
        self._away_until_ns: dict[str, int] = {}  # board -> until when it may be away
        self._done: dict[str, Operation] = {}  # board -> a hand-over that was its first in a long time
        self.return_s = (self._options["patience_ms"] + self._options["hold_ms"]) / 1e3
        self._return_ns = int(self.return_s / CLOCK_MARGIN * 1e9) + 10**9

    def _may_be_away(self, board: str, operation: Operation) -> bool:
        return self._away_until_ns.get(board, -1) >= operation.invoked_ns or any(
            (other.operation, other.board) == ("hand_over", board) and other is not operation
            for other in self._model.pending.values()
        )

    def begin(self, operation: Operation) -> None:
        """Nothing is known before the answer."""

    def end(self, operation: Operation) -> None:
        model, board = self._model, answerer(operation)
        if operation.operation == "hand_over":
            if operation.outcome is Outcome.OK and not self._can_hand_over(board):
                model.wrong(operation, "ok, although it has no turns, or the others are no majority without it")
            if operation.outcome is Outcome.OK and not self._may_be_away(board, operation):
                self._done[board] = operation  # a repeated request does not start the time anew
            self._away_until_ns[board] = model.now_ns + self._return_ns
        elif _is_let_through(operation) and (done := self._done.get(board)) is not None:
            is_held = model.now_ns - done.invoked_ns < self._options["hold_ms"] * CLOCK_MARGIN * 1e6
            is_later = (done.finished_ns or 0) <= operation.invoked_ns
            if (
                is_held
                and is_later
                and not model.circumstances.may_have_restarted(board, done.invoked_ns, model.now_ns)
            ):
                model.wrong(operation, f"{operation.status}, although it had handed over", done)

    def _can_hand_over(self, board: str) -> bool:
        """As far as the configured weights say. With `stake`, only a learner is sure not to."""
        weights = self._model.cluster.weights
        has_others = self._is_minority([board]) or "stake" in self._model.cluster.options
        return weights[board] > 0 and has_others

    def _is_minority(self, boards: list[str]) -> bool:
        """Whether the others are a majority without these boards, and without those that are lost."""
        cluster = self._model.cluster
        return 2 * sum(cluster.weights[board] for board in {*boards, *cluster.lost_boards}) < sum(
            cluster.weights.values()
        )

    def can_refuse(self, operation: Operation) -> bool:
        model, board = self._model, answerer(operation)
        if operation.status != "refused" or operation.operation in ("trip", "reset"):
            return False
        if model.was_disturbed(operation):  # a fault may have asked for a hand-over
            return True
        if operation.operation != "hand_over":
            return self._may_be_away(board, operation)
        return (
            not self._can_hand_over(board)
            or "stake" in model.cluster.options
            or model.now_ns - operation.invoked_ns >= self._options["patience_ms"] * CLOCK_MARGIN * 1e6
            or any(self._may_be_away(other, operation) for other in model.cluster.boards)
        )

    def examine(self, examiner: Examiner, value: str) -> None:
        """Only a minority can be away at a time, so each group but the last has to come back first."""
        groups = list(self._groups(sample(examiner, self._model.cluster.boards)))
        for group in groups:
            hand_overs = [self._hand_over(board, value, group is not groups[-1]) for board in group]
            examiner.run([self._write_during_hand_over(group, value), *hand_overs])

    def _write_during_hand_over(self, group: list[str], value: str) -> Script:
        """The board has taken the request before it hands over, so it must not refuse the repetition."""
        key = f"{own_key(group[0])}-now"
        yield Step(group[0], "put", key, value, accepts=is_answered, is_doubled=True)
        for other in [board for board in self._model.cluster.boards if board not in group][:1]:
            yield Step(other, "get", key, accepts=is_answered)

    def _groups(self, boards: list[str]) -> Iterator[list[str]]:
        group: list[str] = []
        for board in boards:
            if group and not self._is_minority([other for other in (*group, board) if self._can_hand_over(other)]):
                yield group
                group = []
            group.append(board)
        yield group

    def _hand_over(self, board: str, value: str, must_return: bool) -> Script:
        key = own_key(board)
        if self._can_hand_over(board) and "stake" not in self._model.cluster.options:
            answer = yield Step(board, "hand_over", key, extra_s=self.return_s)
        else:
            answer = yield Step(board, "hand_over", key, accepts=is_answered, extra_s=self.return_s)
        if answer.outcome is Outcome.OK:
            yield Step(board, "put", key, value, accepts=is_answered)
            if must_return:
                yield Step(board, "get", key, must="serve again after its hand-over", extra_s=self.return_s)
