"""The keys and values of a replicated log: `vote` with the protocols that build on it, and `byzantine`.

Whether the results of `put`, `get` and `cas` are linearizable is for linearizability/ to say. This model judges the
other answers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from ...history.types import Operation, Outcome
from .gates import Breakers, HandOvers
from .model import Circumstances, Cluster, Needs, ProtocolModel, Report
from .stakes import STAKE_PREFIX, Stakes
from .steps import (
    LONGEST_KEYS,
    LONGEST_VALUES,
    MAX_CHEAP_KEYS,
    MAX_VALUE_BYTES,
    Examiner,
    Script,
    Step,
    has_status,
    own_key,
    pick_filling_board,
    pick_limit_board,
    sample,
    send_malformed,
)
from .values import StrongRegister

COMMIT_PREFIX = "txn/"  # the keys in which `commit` records its outcomes
GATE_OPERATIONS = ("trip", "reset", "hand_over")  # these do not go through the log
BYZANTINE_POOL = 12
BYZANTINE_SPARE_SESSIONS = 8


def reserved_prefixes(protocols: Sequence[str]) -> tuple[str, ...]:
    """The beginnings of keys that boards write themselves, so that clients' writes do not explain their values."""
    return tuple(prefix for name, prefix in (("stake", STAKE_PREFIX), ("commit", COMMIT_PREFIX)) if name in protocols)


def is_decided(operation: Operation) -> bool:
    """Whether the log has decided it. A `full` without a height comes from a board that has stopped."""
    return operation.status in ("ok", "mismatch") or (operation.status == "full" and bool(operation.height))


class StoreModel(ProtocolModel):
    """reserved_key_count: the keys of the store that boards use themselves."""

    writes: tuple[str, ...]
    reserved_key_count = 0

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self.registers: dict[str, StrongRegister] = defaultdict(StrongRegister)

    def begin(self, operation: Operation) -> None:
        if operation.operation in self.writes:
            self.registers[operation.key].begin_write(operation, operation.value)

    def end(self, operation: Operation) -> None:
        if operation.operation in self.writes:
            self.registers[operation.key].end_write(operation, self.now_ns, self.horizon_ns)

    def shares_queues(self, operation: Operation) -> bool:
        # A board's limit counts only what was sent to it. But the model cannot tell how many commands `commit` has
        # added, or how many repeats of old requests a board has taken for new ones because it had fallen behind.
        return "commit" in self.cluster.options or (self.cluster.has_repeats and self.was_disturbed(operation))

    def may_be_full(self, operation: Operation) -> bool:
        if operation.operation not in self.writes or operation.value is None:
            return False
        since_ns = operation.invoked_ns
        key_count = sum(key != operation.key and one.can_be_set(since_ns) for key, one in self.registers.items())
        is_shared = self.cluster.has_own_protocols
        return key_count + self.reserved_key_count >= self.cluster.settings["store_keys"] or is_shared

    def fill_store(self, examiner: Examiner) -> None:
        """Writes new keys until the store is full. It has to be, at the latest with as many keys as it may hold."""
        max_keys, name = self.cluster.settings["store_keys"], self.writes[0]

        def write_until_full(board: str) -> Script:
            for number in range(max_keys):
                write = yield Step(board, name, f"{own_key('all')}-{number}", "written", accepts=is_decided)
                if write.status == "full":
                    return
            must = f"refuse a key beyond the {max_keys} of `store_keys`"
            yield Step(board, name, own_key("more"), "written", accepts=has_status("full"), must=must)

        if not self.cluster.has_own_protocols:
            boards = pick_filling_board(examiner, self.cluster.boards, is_costly=max_keys > MAX_CHEAP_KEYS)
            examiner.run(map(write_until_full, boards))


class LogModel(StoreModel):
    name = "vote"
    writes = ("put", "cas")
    needs = Needs(share=1 / 2)
    served_statuses = dict.fromkeys(("cas", "bond", "unbond"), ("ok", "mismatch"))

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        options = cluster.options
        self._stakes = Stakes(self) if "stake" in options else None
        self._breakers = Breakers(self) if "breaker" in options else None
        self._hand_overs = HandOvers(self) if "hand_over" in options else None
        self._parts = [part for part in (self._stakes, self._breakers, self._hand_overs) if part is not None]
        self.operations = ("put", "get", "cas", *(name for part in self._parts for name in part.operations))
        self.reserved_key_count = len(self._stakes.keys) if self._stakes else 0
        if options.get("commit", {}).get("non_blocking"):
            self.reserved_key_count += len(cluster.boards) * options["commit"]["slots"]

    def begin(self, operation: Operation) -> None:
        super().begin(operation)
        for part in self._parts:
            part.begin(operation)

    def end(self, operation: Operation) -> None:
        super().end(operation)
        if operation.operation == "cas" and operation.status == "mismatch" and operation.result == operation.expected:
            self.wrong(operation, f"mismatch, although it found the expected {operation.expected!r}")
        for part in self._parts:
            part.end(operation)

    def is_queued(self, operation: Operation) -> bool:
        return operation.operation not in GATE_OPERATIONS

    def find_needs(self, operation: Operation) -> Needs | None:
        if operation.operation == "hand_over":  # it takes as long as the board's patience
            return None
        return self.needs if self.is_queued(operation) else Needs()

    def forget_board(self, board: str) -> None:
        if self._breakers is not None:
            self._breakers.forget_board(board)

    def can_refuse(self, operation: Operation) -> bool:
        settings = self.cluster.settings
        if operation.operation in GATE_OPERATIONS or operation.status in ("refused", "stale"):
            return any(part.can_refuse(operation) for part in self._parts)
        if operation.status == "full":
            return bool(operation.height) and self.may_be_full(operation)
        if operation.status == "expired":  # each board may have a session of its own
            is_shared = self.cluster.has_own_protocols
            return self.client_count + len(self.cluster.boards) > settings["sessions"] or is_shared
        return operation.status == "busy" and self.may_be_crowded(operation, settings["pool"] // 2)

    def examine(self, examiner: Examiner) -> None:
        boards, breakers, hand_overs = self.cluster.boards, self._breakers, self._hand_overs
        extra_s = (breakers.closing_s if breakers else 0.0) + (hand_overs.return_s if hand_overs else 0.0)
        if breakers is not None:
            examiner.run(map(breakers.reset, breakers.boards_to_reset()))
        if examiner.is_brief:  # the final reads have returned every key
            examiner.run(self._write_once(board, extra_s) for board in boards)
        else:
            keys = [*sorted(self.registers), *(self._stakes.keys if self._stakes else ())]
            examiner.run(self._read_and_write(board, keys, extra_s) for board in boards)
        values = self._values if self._has_range else LONGEST_VALUES
        examiner.run(self._reach_limits(board, values, extra_s) for board in pick_limit_board(examiner, boards))
        if self._stakes is not None:
            examiner.run([self._stakes.move_stake(sample(examiner, boards))])
            send_malformed(examiner, boards[0], "bond", "1x", "1")
            send_malformed(examiner, boards[0], "put", "0 0", self._stakes.keys[-1])
            examiner.run(map(self._stakes.try_to_fill_purse, pick_limit_board(examiner, boards)))
        if breakers is not None:
            examiner.run(breakers.trip_and_reset(board, self._values[0]) for board in sample(examiner, boards))
        if hand_overs is not None:
            hand_overs.examine(examiner, self._values[0])
        elif breakers is None:  # a breaker would take the refusals for failures
            self.fill_store(examiner)

    @property
    def _has_range(self) -> bool:
        limits = self.cluster.options.get("breaker")
        return limits is not None and limits["least"] <= limits["most"]

    @property
    def _values(self) -> tuple[str, str]:
        """Two values that open no breaker."""
        limits = self.cluster.options.get("breaker", {})
        return (str(limits["least"]), str(limits["most"])) if self._has_range else ("first", "second")

    @staticmethod
    def _reach_limits(board: str, values: tuple[str, str], extra_s: float) -> Script:
        """A board that cuts keys or values short confuses the two, in a `get` or in what a `cas` expects."""
        for key, value in zip(LONGEST_KEYS, values, strict=True):
            yield Step(board, "put", key, value, accepts=is_decided, extra_s=extra_s)
        yield Step(board, "cas", LONGEST_KEYS[1], values[0], values[0], accepts=is_decided, extra_s=extra_s)
        if values == LONGEST_VALUES:  # the empty text is a value too, and no deletion
            yield Step(board, "get", LONGEST_KEYS[0], extra_s=extra_s)
            yield Step(board, "put", LONGEST_KEYS[0], "", accepts=is_decided, extra_s=extra_s)
        for key in LONGEST_KEYS:
            yield Step(board, "get", key, extra_s=extra_s)
            yield Step(board, "put", key, None, accepts=is_decided, extra_s=extra_s)

    def _write_once(self, board: str, extra_s: float) -> Script:
        yield Step(board, "put", own_key("all"), self._values[0], accepts=is_decided, extra_s=extra_s)

    def _read_and_write(self, board: str, keys: list[str], extra_s: float) -> Script:
        key, (first, second) = own_key(board), self._values
        for name in (key, *keys):
            yield Step(board, "get", name, extra_s=extra_s)
        for step in (
            Step(board, "put", key, first, accepts=is_decided, extra_s=extra_s),
            Step(board, "cas", key, second, first, accepts=is_decided, extra_s=extra_s),
            Step(board, "cas", key, first, "absent", accepts=is_decided, extra_s=extra_s),
            Step(board, "put", key, None, accepts=is_decided, extra_s=extra_s),
        ):
            yield step
            yield Step(board, "get", key, extra_s=extra_s)


class ByzantineModel(StoreModel):
    """A malicious board may forge its clients' writes, so after one has turned, only the examination's keys count."""

    name = "byzantine"
    operations = ("bput", "bget")
    writes = ("bput",)
    needs = Needs(share=2 / 3)

    def end(self, operation: Operation) -> None:
        super().end(operation)
        if operation.operation == "bget" and operation.outcome is Outcome.OK:
            is_possible = self.registers[operation.key].can_hold(operation.result, operation.invoked_ns)
            if not is_possible and (
                operation.key in (own_key(operation.board), *LONGEST_KEYS) or not self._has_met_malice()
            ):
                self.wrong(operation, f"{operation.result!r}, which is not what clients wrote there last")

    def _has_met_malice(self) -> bool:
        return any(self.circumstances.was_malicious(board, self.now_ns) for board in self.cluster.boards)

    def can_refuse(self, operation: Operation) -> bool:
        if operation.status == "full":
            return bool(operation.height) and (self.may_be_full(operation) or self._has_met_malice())
        if operation.status == "expired":  # a client has a session for each board that it asks
            session_count = self.client_count * len(self.cluster.boards)
            is_crowded = session_count > self.cluster.settings["sessions"] - BYZANTINE_SPARE_SESSIONS
            return is_crowded or self._has_met_malice()
        return operation.status == "busy" and self.may_be_crowded(operation, BYZANTINE_POOL)

    def examine(self, examiner: Examiner) -> None:
        keys = [] if examiner.is_brief else sorted(self.registers)
        boards = sample(examiner, self.cluster.boards)
        examiner.run(self._read_and_write(board, keys, examiner.is_brief) for board in boards)
        if not examiner.is_brief:
            examiner.run(self._write_longest(boards[0], number) for number in range(BYZANTINE_POOL // 2))
        examiner.run(map(self._reach_limits, pick_limit_board(examiner, self.cluster.boards)))
        if self.cluster.settings["store_keys"] <= MAX_CHEAP_KEYS:  # its decisions are too costly for more
            self.fill_store(examiner)

    @staticmethod
    def _write_longest(board: str, number: int) -> Script:
        """Several of these at once are more than one batch holds."""
        yield Step(board, "bput", LONGEST_KEYS[0], str(number).ljust(MAX_VALUE_BYTES, "."), accepts=is_decided)

    @staticmethod
    def _reach_limits(board: str) -> Script:
        for key, value in zip(LONGEST_KEYS, LONGEST_VALUES, strict=True):
            yield Step(board, "bput", key, value, accepts=is_decided)
        for key in LONGEST_KEYS:
            yield Step(board, "bget", key)

    @staticmethod
    def _read_and_write(board: str, keys: list[str], is_brief: bool) -> Script:
        for key in keys:
            yield Step(board, "bget", key)
        for value in ("written",) if is_brief else ("written", None):
            yield Step(board, "bput", own_key(board), value, accepts=is_decided)
            yield Step(board, "bget", own_key(board))
