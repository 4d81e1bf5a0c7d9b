"""The convergent types of `mirror`: counters, sets in which a concurrent add wins, and registers."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from ...history.types import Operation, Outcome
from .model import NEVER_NS, Circumstances, Cluster, ProtocolModel, Report, answerer
from .steps import (
    LONGEST_KEYS,
    LONGEST_VALUES,
    MAX_AMOUNT,
    Examiner,
    Script,
    Step,
    has_status,
    next_board,
    own_key,
    pick_limit_board,
    sample,
    send_malformed,
    write_over_late_copy,
)
from .values import EventualRegister, Sums, Tally, describe_range, parse_amount, parse_integer

READ_BY_WRITE = {"increment": "count", "add": "members", "remove": "members", "assign": "recall"}
MAX_ELEMENTS = 256  # per set; beyond that, its reads go unjudged
MAX_ANSWER_BYTES = 64
WIDE_ELEMENTS = ("µ" * 20, "ñ" * 20)
LIMIT_ROWS = 8  # what going to the limits adds
LARGE_INCREMENTS = 5
EXAMINED_ROWS = 3  # what the examination of one board adds


@dataclass
class CounterState:
    """own: board -> the increments that it has and cannot lose. spread: board -> all that it may have made."""

    own: dict[str, Tally] = field(default_factory=lambda: defaultdict(Tally))
    spread: dict[str, Sums] = field(default_factory=lambda: defaultdict(Sums))
    loose: Sums = field(default_factory=Sums)  # those of journals that were lost


@dataclass
class Element:
    """One element of one set.

    standing: board -> when its last add ended, unless that board has removed the element since.
    removed_ns: when the last remove ended. kept: board -> an add there that began after that.
    """

    standing: dict[str, int] = field(default_factory=dict)
    removed_ns: int = -1
    kept: dict[str, Operation] = field(default_factory=dict)
    removals: dict[str, Operation] = field(default_factory=dict)  # board -> the remove that cancelled its adds


class MirrorModel(ProtocolModel):
    name = "mirror"
    operations = ("increment", "add", "remove", "assign", "count", "members", "recall")

    def __init__(self, cluster: Cluster, circumstances: Circumstances, report: Report) -> None:
        super().__init__(cluster, circumstances, report)
        self._counters: dict[str, CounterState] = defaultdict(CounterState)
        self._sets: dict[str, dict[str, Element]] = defaultdict(dict)
        self._registers: dict[str, EventualRegister] = defaultdict(lambda: EventualRegister(list(cluster.weights)))
        self._reads: set[tuple[str, str]] = set()  # (operation, key) for all that was written
        self._max_rows = cluster.options["mirror"]["rows"]
        self._rows: set[tuple[object, ...]] = set()  # the rows that may exist, up to twice the limit
        self._refilled_ns: dict[str, int] = {}  # board -> its first write since it lost its journal

    @staticmethod
    def _is_well_formed(operation: Operation) -> bool:
        is_increment = operation.operation == "increment"
        return parse_amount(operation.value) is not None if is_increment else operation.value is not None

    def begin(self, operation: Operation) -> None:
        name, key, board = operation.operation, operation.key, operation.board
        if name not in READ_BY_WRITE or not self._is_well_formed(operation):
            return
        self._reads.add((READ_BY_WRITE[name], key))
        if name == "increment":
            self._counters[key].own[board].begin_change(operation, int(operation.value or 0))
            self._counters[key].spread[board].add(int(operation.value or 0))
        elif name == "assign":
            self._registers[key].begin_write(operation, operation.value)
        elif len(self._sets[key]) < MAX_ELEMENTS:
            element = self._sets[key].setdefault(operation.value or "", Element())
            if name == "remove":
                element.kept.clear()

    def end(self, operation: Operation) -> None:
        name = operation.operation
        if name in READ_BY_WRITE:
            if self._is_well_formed(operation):
                self._end_write(operation)
            elif operation.outcome is Outcome.OK:
                self.wrong(operation, f"ok, although {operation.value!r} is no value for it")
        elif operation.outcome is Outcome.OK:
            is_final = self.is_common_answer(operation)
            if name == "count":
                self._judge_total(operation, 0, is_final)
            elif name == "members":
                self._judge_members(operation, is_final)
            elif problem := self._registers[operation.key].judge_read(
                operation, self.now_ns, self.is_kept(operation) and not operation.repeated, is_final
            ):
                self.wrong(operation, f"{operation.result!r}, {problem[0]}", problem[1])

    def _end_write(self, operation: Operation) -> None:
        name, key, board = operation.operation, operation.key, operation.board
        is_kept = self.is_kept(operation) and not operation.repeated
        if is_kept:
            self._refilled_ns.setdefault(board, self.now_ns)
        if name != "remove" and operation.outcome is not Outcome.FAIL and len(self._rows) <= 2 * self._max_rows:
            writer = () if name == "assign" else (board, self.journal_lost_ns.get(board))
            self._rows.add((name, key, operation.value if name == "add" else None, *writer))
        if name == "increment":
            if operation.outcome is Outcome.OK:
                self._judge_total(operation, int(operation.value or 0), False)
            self._counters[key].own[board].end_change(operation, self.now_ns, self.horizon_ns)
            for _copy in operation.repeated:
                self._counters[key].loose.add(int(operation.value or 0))
            if self.journal_lost_ns.get(board, -1) >= operation.invoked_ns:
                self._loosen(self._counters[key], board)
        elif name == "assign":
            self._registers[key].end_write(operation, self.now_ns, is_kept)
        elif operation.outcome is not Outcome.FAIL and (element := self._sets[key].get(operation.value or "")):
            self._change_element(element, operation, is_kept)

    def _change_element(self, element: Element, operation: Operation, is_kept: bool) -> None:
        board, ended_ns = operation.board, self.now_ns if is_kept else NEVER_NS
        if operation.operation == "add":
            element.standing[board] = max(ended_ns, element.standing.get(board, 0))
            if is_kept and element.removed_ns <= operation.invoked_ns and not self._is_pending("remove", operation):
                element.kept[board] = operation
        else:
            element.removed_ns = max(ended_ns, element.removed_ns)
            if is_kept and element.standing.get(board, NEVER_NS) <= operation.invoked_ns:
                del element.standing[board]
                element.removals[board] = operation

    def _is_pending(self, name: str, like: Operation, element: str | None = None) -> bool:
        wanted = (name, like.key, like.value if element is None else element)
        return any((other.operation, other.key, other.value) == wanted for other in self.pending.values())

    def forget_board(self, board: str) -> None:
        self._refilled_ns.pop(board, None)
        for counter in self._counters.values():
            self._loosen(counter, board)
        for register in self._registers.values():
            register.forget_board(board)
        for elements in self._sets.values():
            for element in elements.values():
                element.kept.clear()  # this board's add may have replaced it, and be lost
                if board in element.standing or board in element.removals:
                    element.standing[board] = NEVER_NS

    @staticmethod
    def _loosen(counter: CounterState, board: str) -> None:
        """Any of the board's increments so far may be lost."""
        if board in counter.own:
            counter.loose.add(counter.spread[board].lowest)
            counter.loose.add(counter.spread[board].highest)
            counter.own[board].forget_acknowledged()
            counter.spread[board] = counter.own[board].pending_sums()

    def _judge_total(self, operation: Operation, own_amount: int, is_final: bool) -> None:
        """A board has all of its own increments, and some of the others'. In the end it has all."""
        counter, board = self._counters[operation.key], answerer(operation)
        lowest, highest = counter.loose.lowest + own_amount, counter.loose.highest + own_amount
        for writer, tally in counter.own.items():
            spread = counter.spread[writer]
            bounds = tally.bounds(operation) if is_final or writer == board else (spread.lowest, spread.highest)
            lowest, highest = lowest + bounds[0], highest + bounds[1]
        total = parse_integer(operation.result)
        if (total is None or not lowest <= total <= highest) and not operation.repeated:
            self.wrong(operation, f"{operation.result!r}; the increments add up to {describe_range(lowest, highest)}")

    def _judge_members(self, read: Operation, is_final: bool) -> None:
        elements, board, listed = self._sets[read.key], answerer(read), (read.result or "").split()
        if len(elements) >= MAX_ELEMENTS or any(len(name.split()) > 1 or name != name.strip() for name in elements):
            return  # the answer cannot be split into elements
        for name in listed:
            element = elements.get(name)
            if element is None:
                self.wrong(read, f"{read.result!r}, although no client has added {name!r}")
            elif not element.standing and not self._is_pending("add", read, name):
                removals = [
                    removal
                    for remover, removal in element.removals.items()
                    if (is_final or remover == board) and (removal.finished_ns or 0) <= read.invoked_ns
                ]
                if len(removals) == len(element.removals):
                    self.wrong(read, f"{read.result!r}, although no add of {name!r} is in force", *removals)
        if read.result is None or (read.height or 0) < len(listed) or listed != sorted(set(listed)):
            self.wrong(read, f"{read.result!r} as a sorted list of {read.height} elements")
        elif read.height != len(listed):
            longer_answers = (" ".join((*listed, name)) for name in elements)
            if "" not in elements and all(len(text.encode()) <= MAX_ANSWER_BYTES for text in longer_answers):
                self.wrong(read, f"{read.result!r} for {read.height} elements, although more would fit")
        else:
            for name, element in elements.items():
                for adder, add in element.kept.items():
                    is_due = (is_final or adder == board) and (add.finished_ns or 0) <= read.invoked_ns
                    if is_due and name not in listed:
                        self.wrong(read, f"{read.result!r}, although {name!r} was added and not removed", add)

    def can_refuse(self, operation: Operation) -> bool:
        if operation.operation not in READ_BY_WRITE:
            return False
        if operation.status == "full":
            return operation.operation != "remove" and self._may_have_rows(self._max_rows - len(self.pending) + 1)
        board = answerer(operation)
        is_refilling = (
            board in self.journal_lost_ns and self._refilled_ns.get(board, self.now_ns) >= operation.invoked_ns
        )
        return operation.status == "refused" and (is_refilling or not self._is_well_formed(operation))

    def _may_have_rows(self, count: int) -> bool:
        return len(self._rows) >= count or self.cluster.has_own_protocols

    def examine(self, examiner: Examiner) -> None:
        must_agree = examiner.has_converged or not self._may_have_rows(2 * self._max_rows)
        reads = [read for read in sorted(self._reads) if read[1] in sample(examiner, self._keys())]
        examiner.read_everywhere(reads, must_agree)
        has_room = not self._may_have_rows(self._max_rows - EXAMINED_ROWS * len(self.cluster.boards))
        boards = sorted({*sample(examiner, self.cluster.boards), *examiner.wiped_boards})
        examiner.run(self._use_each_type(board, has_room, examiner.is_brief) for board in boards)
        send_malformed(examiner, boards[0], "increment", "1x")
        if not self._may_have_rows(self._max_rows - EXAMINED_ROWS * len(self.cluster.boards) - LIMIT_ROWS):
            examiner.run(map(self._reach_limits, pick_limit_board(examiner, boards)))
        if has_room and pick_limit_board(examiner, boards):
            self._assign_everywhere_at_once(examiner)

    def _assign_everywhere_at_once(self, examiner: Examiner) -> None:
        """Some of these assignments get equal timestamps. One of them must still win on all boards."""
        key = own_key(self.cluster.boards[0])

        def assign(board: str) -> Script:
            yield Step(board, "assign", key, board, accepts=has_status("ok", "full"), spreads=True)

        examiner.run(map(assign, self.cluster.boards))
        examiner.read_everywhere([("recall", key)], must_agree=True)

    def _reach_limits(self, board: str) -> Script:
        """The longest keys and values must stay apart, and a counter must count beyond 32 bits, in both directions."""
        neighbour, must = next_board(self.cluster.boards, board), f"return what was counted at {board}"
        for key, value, amount in zip(LONGEST_KEYS, LONGEST_VALUES, (MAX_AMOUNT, -MAX_AMOUNT), strict=True):
            for _ in range(LARGE_INCREMENTS):
                yield Step(board, "increment", key, str(amount), spreads=True)
            yield Step(board, "assign", key, value)
            yield Step(board, "add", key, value)
        for key in LONGEST_KEYS:
            for name in ("count", "recall", "members"):
                yield Step(board, name, key)
        for element in WIDE_ELEMENTS:  # together they fit into an answer by their letters, but not by their bytes
            yield Step(board, "add", own_key("wide"), element)
        yield Step(board, "members", own_key("wide"))
        total = str(LARGE_INCREMENTS * MAX_AMOUNT)
        yield Step(
            neighbour, "count", LONGEST_KEYS[0], accepts=lambda read: read.result == total, must=must, spreads=True
        )
        yield from write_over_late_copy(board, "increment", "count", LONGEST_KEYS[1], ("1", "2"))

    def _keys(self) -> list[str]:
        return sorted({key for _name, key in self._reads})

    def _use_each_type(self, board: str, has_room: bool, is_brief: bool) -> Script:
        key, accepts = own_key(board), has_status("ok") if has_room else has_status("ok", "full")
        for name, value in (("increment", "17"), ("add", "element"), ("remove", "element"), ("assign", "assigned")):
            yield Step(board, name, key, value, accepts=accepts, spreads=True, is_doubled=True)
            yield Step(board, READ_BY_WRITE[name], key)
        if has_room and not is_brief:
            neighbour, must = next_board(self.cluster.boards, board), f"return what was assigned at {board}"
            yield Step(neighbour, "recall", key, accepts=lambda read: bool(read.result), must=must, spreads=True)
