"""The gossip store: every board writes and reads by itself, and the boards converge."""

from __future__ import annotations

from ...history.types import Operation, Outcome
from .model import Circumstances, Cluster, ProtocolModel, Report, answerer
from .steps import Examiner, Script, Step, has_status, next_board, own_key, sample, send_malformed
from .values import EventualRegister

MAX_FILLED_KEYS = 32  # a larger store takes too long to fill in an examination
TOMBSTONE_LAPS = 6  # one to spread it, one to hear that all have it, and lost messages; each lap has another order


class GossipModel(ProtocolModel):
    name = "gossip"
    operations = ("write", "delete", "read")

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._registers: dict[str, EventualRegister] = {}
        self._written_keys: set[str] = set()  # a deleted key takes room too
        self._refilled_ns: dict[str, int] = {}  # board -> its first write since it lost its journal

    def _register(self, key: str) -> EventualRegister:
        if key not in self._registers:
            self._registers[key] = EventualRegister(list(self.cluster.weights))
        return self._registers[key]

    def begin(self, operation: Operation) -> None:
        if operation.operation != "read":
            self._written_keys.add(operation.key)
            self._register(operation.key).begin_write(operation, operation.value)

    def end(self, operation: Operation) -> None:
        register, is_kept = self._register(operation.key), self.is_kept(operation)
        if operation.operation == "write" and operation.value is None and operation.outcome is Outcome.OK:
            self.wrong(operation, "ok, although it has no value")
        if operation.operation != "read":
            # A board forgets requests when it restarts, so one that is repeated can be a new write.
            register.end_write(operation, self.now_ns, is_kept and not operation.repeated)
            if is_kept:
                self._refilled_ns.setdefault(answerer(operation), self.now_ns)
        elif operation.outcome is Outcome.OK:
            is_final = self.is_common_answer(operation)
            if problem := register.judge_read(operation, self.now_ns, is_kept and not operation.repeated, is_final):
                self.wrong(operation, f"{operation.result!r}, {problem[0]}", problem[1])

    def forget_board(self, board: str) -> None:
        self._refilled_ns.pop(board, None)
        for register in self._registers.values():
            register.forget_board(board)

    def can_refuse(self, operation: Operation) -> bool:
        if operation.operation == "read":
            return False
        if operation.status == "full":
            return self._may_be_full(len(self._written_keys - {operation.key}))
        board = answerer(operation)
        is_refilling = (
            board in self.journal_lost_ns and self._refilled_ns.get(board, self.now_ns) >= operation.invoked_ns
        )
        is_malformed = operation.operation == "write" and operation.value is None
        return operation.status == "refused" and (is_refilling or is_malformed)

    def _may_be_full(self, key_count: int) -> bool:
        return key_count >= self.cluster.settings["store_keys"] or self.cluster.has_own_protocols

    def examine(self, examiner: Examiner) -> None:
        keys = sorted(self._written_keys)
        must_agree = examiner.has_converged or not self._may_be_full(len(keys))
        examiner.read_everywhere([("read", key) for key in sample(examiner, keys, 2)], must_agree)
        has_room = not self._may_be_full(len(keys) + len(self.cluster.boards))
        boards = sorted({*sample(examiner, self.cluster.boards), *examiner.wiped_boards})
        examiner.run(self._write_and_delete(board, has_room, examiner.is_brief) for board in boards)
        send_malformed(examiner, boards[0], "write", None)
        is_small = self.cluster.settings["store_keys"] <= MAX_FILLED_KEYS
        if is_small and has_room and not examiner.is_brief and examiner.sync_lap_s is not None:
            examiner.run([self._reuse_room(boards[examiner.seed % len(boards)], examiner.sync_lap_s)])

    def _reuse_room(self, board: str, sync_lap_s: float) -> Script:
        """Writes and deletes more keys than the store holds."""
        must, extra_s = "free the room of deleted keys", TOMBSTONE_LAPS * sync_lap_s
        for number in range(self.cluster.settings["store_keys"] + 1):
            key = f"{own_key(board)}-{number}"
            yield Step(board, "write", key, "written", must=must, spreads=True, extra_s=extra_s)
            yield Step(board, "delete", key)

    def _write_and_delete(self, board: str, has_room: bool, is_brief: bool) -> Script:
        key, accepts = own_key(board), has_status("ok") if has_room else has_status("ok", "full")
        yield Step(board, "write", key, "written", accepts=accepts, spreads=True)
        yield Step(board, "read", key)
        if has_room and not is_brief:
            neighbour, must = next_board(self.cluster.boards, board), f"return what was written at {board}"
            yield Step(neighbour, "read", key, accepts=lambda read: read.result == "written", must=must, spreads=True)
        yield Step(board, "delete", key, accepts=accepts)
        yield Step(board, "read", key)
