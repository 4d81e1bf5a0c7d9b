"""The gossip store: every board writes and reads by itself, and the boards converge."""

from __future__ import annotations

from collections import deque
from dataclasses import replace

from ...history.types import Operation, Outcome
from .model import Circumstances, Cluster, ProtocolModel, Report, answerer
from .steps import (
    LONGEST_KEYS,
    LONGEST_VALUES,
    MAX_CHEAP_KEYS,
    Examiner,
    Script,
    Step,
    has_status,
    next_board,
    own_key,
    pick_filling_board,
    pick_limit_board,
    sample,
    send_malformed,
    write_over_late_copy,
)
from .values import EventualRegister

FREE_ROOM = "free the room of deleted keys"  # the duty that the check `deletions` judges
TOMBSTONE_LAPS = 6  # one to spread it, one to hear that all have it, and lost messages; each lap has another order
QUIET_SPELLS = 3  # of two laps each, in which every board has its turn at least once


class StoreRooms:
    """Which keys may take room in a board's store. A deleted key does, until all boards have heard of its deletion.

    That takes TOMBSTONE_LAPS in which nothing disturbs the boards. Under a night's faults no quiet time is that long,
    so shorter ones add up. Each must be long enough for every board to hear from every other.
    """

    def __init__(self, cluster: Cluster) -> None:
        lap_ms = max(1, len(cluster.weights) - 1) * cluster.settings.get("sync_period_ms", 0)
        self._forget_ns = TOMBSTONE_LAPS * lap_ms * 1_000_000  # 0 if it is unknown whether boards ever forget one
        self._spell_ns = self._forget_ns // QUIET_SPELLS
        self._spell_starts_ns: deque[int] = deque(maxlen=QUIET_SPELLS)  # of the latest quiet spells
        self._settled_ns = -1  # all boards have heard of what was written by then
        self._writers: dict[str, dict[str, int]] = {}  # key -> board -> when it was last asked to write it
        self._deleted_ns: dict[str, int] = {}  # key -> since when its deletion has been spreading; the oldest first
        self._doubtful_keys: set[str] = set()  # a write without an answer may take effect at any time

    def begin_write(self, write: Operation) -> None:
        # A write wins against those that every board has heard of, so their writers no longer matter.
        writers = self._writers.get(write.key, {})
        rivals = {board: at_ns for board, at_ns in writers.items() if at_ns > self._settled_ns - self._spell_ns}
        self._writers[write.key] = rivals | {write.board: write.invoked_ns}
        self._deleted_ns.pop(write.key, None)

    def end_write(self, write: Operation, now_ns: int) -> None:
        writers = self._writers[write.key]
        if write.outcome is Outcome.INFO or write.repeated:
            self._doubtful_keys.add(write.key)
        # The deletion wins for sure only if no other board has written that key, and nobody has written it since.
        is_last = writers == {write.board: write.invoked_ns} and write.key not in self._doubtful_keys
        if write.operation == "delete" and write.outcome is Outcome.OK and is_last and self._forget_ns:
            self._deleted_ns[write.key] = now_ns

    def free_forgotten_keys(self, circumstances: Circumstances, at_ns: int) -> None:
        if not self._forget_ns:
            return
        self._note_quiet_time(circumstances, at_ns)
        for key, deleted_ns in list(self._deleted_ns.items()):
            if deleted_ns > self._settled_ns:
                break
            del self._deleted_ns[key], self._writers[key]

    def _note_quiet_time(self, circumstances: Circumstances, at_ns: int) -> None:
        starts_ns, from_ns = self._spell_starts_ns, at_ns - self._spell_ns
        is_new_spell = from_ns >= (starts_ns[-1] + self._spell_ns if starts_ns else 0)
        if is_new_spell and circumstances.was_quiet_since(from_ns, at_ns):
            starts_ns.append(from_ns)
            if len(starts_ns) == QUIET_SPELLS:
                self._settled_ns = max(self._settled_ns, starts_ns[0])

        # One long quiet time counts from its very beginning, wherever the spells in it happen to lie.
        is_due = next(iter(self._deleted_ns.values()), at_ns) <= at_ns - self._forget_ns
        if is_due and circumstances.was_quiet_since(at_ns - self._forget_ns, at_ns):
            self._settled_ns = at_ns - self._forget_ns

    def count_other_keys(self, key: str) -> int:
        return len(self._writers) - (key in self._writers)


class GossipModel(ProtocolModel):
    name = "gossip"
    operations = ("write", "delete", "read")

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._registers: dict[str, EventualRegister] = {}
        self._written_keys: set[str] = set()  # for the examination
        self._rooms = StoreRooms(cluster)
        self._refilled_ns: dict[str, int] = {}  # board -> its first write since it lost its journal

    def _register(self, key: str) -> EventualRegister:
        if key not in self._registers:
            self._registers[key] = EventualRegister(list(self.cluster.weights))
        return self._registers[key]

    def _advance_to(self, at_ns: int) -> None:
        super()._advance_to(at_ns)
        if not self.journal_lost_ns:  # a board that lost its journal may bring deleted keys back
            self._rooms.free_forgotten_keys(self.circumstances, self.horizon_ns)

    def begin(self, operation: Operation) -> None:
        if operation.operation != "read":
            self._written_keys.add(operation.key)
            self._rooms.begin_write(operation)
            self._register(operation.key).begin_write(operation, operation.value)

    def end(self, operation: Operation) -> None:
        register, is_kept = self._register(operation.key), self.is_kept(operation)
        if operation.operation != "read":
            self._rooms.end_write(operation, self.now_ns)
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
            return self._may_be_full(self._rooms.count_other_keys(operation.key))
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
        if not self._may_be_full(len(keys) + len(self.cluster.boards) + len(LONGEST_KEYS)):
            examiner.run(map(self._reach_limits, pick_limit_board(examiner, boards)))
        is_small = self.cluster.settings["store_keys"] <= MAX_CHEAP_KEYS
        # One board tests deletions, and the keys of the others are deleted by then. So two free places are enough.
        can_reuse_room = not self._may_be_full(len(keys) + 1) and not examiner.is_brief
        if (is_small or examiner.is_night) and can_reuse_room and examiner.sync_lap_s is not None:
            examiner.run([self._reuse_room(boards[examiner.seed % len(boards)], examiner.sync_lap_s)])
        for board in pick_filling_board(examiner, self.cluster.boards, is_costly=not is_small):
            self._overfill_store(examiner, board, len(keys) + len(boards) + len(LONGEST_KEYS))

    def _overfill_store(self, examiner: Examiner, board: str, used_key_count: int) -> None:
        """Two boards fill the store at the same time, so that together they exceed it. All must keep each key."""
        writers = dict.fromkeys((board, next_board(self.cluster.boards, board)))
        spare_count = 3 * self.cluster.settings["store_keys"] // 2 - used_key_count
        written_keys: list[str] = []

        def write_until_full(writer: str) -> Script:
            for number in range(spare_count // len(writers)):
                key = f"{own_key(writer)}-{number}"
                step = Step(writer, "write", key, "written", accepts=has_status("ok", "full"), spreads=True)
                write = yield step
                if write.status == "full":  # the board must not take the repetition of a refused write for done
                    write = yield replace(step, loses_first_answer=True)
                if write.status == "full":
                    return
                written_keys.append(key)

        def read_all(reader: str) -> Script:
            for key in written_keys:
                must = "take the keys that two boards accepted while their stores filled up"
                yield Step(reader, "read", key, accepts=lambda read: bool(read.result), must=must, spreads=True)

        if not self.cluster.has_own_protocols:
            examiner.run(map(write_until_full, writers))
            examiner.run([read_all(board)])

    def _reach_limits(self, board: str) -> Script:
        """The longest keys and values must stay apart, and must fit into the messages between boards."""
        neighbour, must = next_board(self.cluster.boards, board), f"return what was written at {board}"
        for key, value in zip(LONGEST_KEYS, LONGEST_VALUES, strict=True):
            yield Step(board, "write", key, value, spreads=True)
        for key in LONGEST_KEYS:
            yield Step(board, "read", key)
            yield Step(neighbour, "read", key, accepts=lambda read: bool(read.result), must=must, spreads=True)
        yield Step(board, "write", LONGEST_KEYS[0], "")  # the empty text is a value too, and no deletion
        yield Step(board, "read", LONGEST_KEYS[0])
        yield from write_over_late_copy(board, "write", "read", LONGEST_KEYS[0], ("earlier", "later"))
        for key in LONGEST_KEYS:
            yield Step(board, "delete", key)

    def _reuse_room(self, board: str, sync_lap_s: float) -> Script:
        """Writes and deletes more keys than the store holds."""
        must, extra_s = FREE_ROOM, TOMBSTONE_LAPS * sync_lap_s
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
