"""What each model says of answers: sound ones with lost replies are left alone, and each planted fault is found."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random

import pytest
from brownout.checkers import workload
from brownout.checkers.analysis.run.run import Run
from brownout.consistency.workloads.set import _find_invalid_reads
from brownout.consistency.workloads.set import count_element_occurrences as elements_of
from brownout.history.types import Check, Operation, Outcome, Verdict
from history_builder import HistoryBuilder
from thoroughness import quick_or_long


class WorkloadHistoryBuilder(HistoryBuilder):
    """Clients of three boards that run a protocol of somebody's own."""

    def __init__(self, model: str) -> None:
        super().__init__(3)
        self.model = model
        self.boot()

    def add_answered_operation(
        self, name: str, value: object = None, result: object = None, board: str = "b1"
    ) -> Operation:
        """An operation that is answered at once."""
        request = self.invoke_operation(name, "all", None if value is None else str(value), board=board)
        self.complete_operation(request, "ok", None if result is None else str(result), None)
        return request

    def add_unanswered_operation(self, name: str, value: object, board: str = "b1") -> Operation:
        """One without an answer: it may have happened."""
        return self.invoke_operation(name, "all", str(value), board=board)

    def add_final_reads(self, *results: object, value: object = None) -> None:
        """The last reads, of b1, b2 and b3."""
        self.advance_time(20)
        for board, result in zip(self.boards, results, strict=True):
            self.add_answered_operation("read", value, result, board)

    def run_check(self) -> Check:
        history = self.history(protocols=["own"])
        history.plan["workload"] = {"model": self.model}
        check = workload.check(Run(history))
        assert check.evidence or check.verdict is not Verdict.INVALID
        return check


def add_counter_operations(builder: WorkloadHistoryBuilder) -> None:
    builder.add_answered_operation("add", 5)
    builder.add_answered_operation("read", result=0, board="b2")  # which has not heard of it yet
    builder.add_unanswered_operation("add", 2)
    builder.add_answered_operation("add", 3, board="b3")


def add_set_operations(builder: WorkloadHistoryBuilder) -> None:
    builder.add_answered_operation("add", 0)
    builder.add_answered_operation("read", result="[]", board="b2")
    builder.add_unanswered_operation("add", 1)
    builder.add_answered_operation("add", 2, board="b3")


def add_log_operations(builder: WorkloadHistoryBuilder) -> None:
    builder.add_answered_operation("append", "x", 0)
    builder.add_unanswered_operation("append", "y")
    builder.add_answered_operation("append", "z", 1, board="b3")


VALID_CASES: list[tuple[str, Callable[[WorkloadHistoryBuilder], None], tuple[object, ...]]] = [
    ("counter", add_counter_operations, (8, 8, 8)),
    ("g-counter", add_counter_operations, (10, 10, 10)),
    ("set", add_set_operations, ("[0,2]", "[2, 0]", "0 2")),
    ("broadcast", add_set_operations, ("0-2", "[0,1,2]", '["0","1","2"]')),
    ("log", add_log_operations, ('["x","z"]',) * 3),
    ("log", add_log_operations, ('["x","z","y"]',) * 3),
]


@pytest.mark.parametrize(("model", "add_operations", "final_reads"), VALID_CASES)
def test_unanswered_operation_may_apply_or_not(
    model: str, add_operations: Callable[[WorkloadHistoryBuilder], None], final_reads: tuple[object, ...]
) -> None:
    builder = WorkloadHistoryBuilder(model)
    add_operations(builder)
    builder.add_final_reads(*final_reads, value=0 if model == "log" else None)
    assert builder.run_check().verdict is Verdict.VALID, builder.run_check()


@pytest.mark.parametrize(
    ("model", "add_operations", "final_reads", "expected_detail"),
    [
        (
            "counter",
            add_counter_operations,
            (3, 3, 3),
            "b1 counts 3 at the end; the additions that were acknowledged come to 8",
        ),
        ("counter", add_counter_operations, (9, 9, 9), "b1 counts 9 at the end"),
        ("counter", add_counter_operations, (8, 10, 8), "b1 and b2 still answer differently at the end"),
        ("counter", add_counter_operations, (8, 13, 8), "b2 counts 13; the additions so far allow 0 to 10"),
        ("counter", add_counter_operations, (8, 8, "many"), "b3 answered 'many', which is not a number"),
        ("set", add_set_operations, ("[0,2]", "[0]", "[0,2]"), "b2 does not hold 2 at the end"),
        ("set", add_set_operations, ("[0,2]", "[0,1,2]", "[0,2]"), "b1 and b2 still answer differently at the end"),
        ("set", add_set_operations, ("[0,2]", "[0,2,7]", "[0,2]"), "b2 holds 7, which nobody had added"),
        ("set", add_set_operations, ("[0,2]", "[0,2,2]", "[0,2]"), "b2 holds 2 2 times"),
        ("log", add_log_operations, ('["x"]',) * 3, "b1 does not hold 'z' at the end, which was acknowledged at 1"),
        ("log", add_log_operations, ('["x","z"]', '["x","y"]', '["x","z"]'), "offset 1 holds 'z' and 'y'"),
        ("log", add_log_operations, ('["x","z"]', '["x","z","x"]', '["x","z"]'), "'x' is at both 0 and 2"),
        (
            "log",
            add_log_operations,
            ('["x","z"]', '["x","z","v"]', '["x","z"]'),
            "b2 holds 'v' at 2, which nobody had appended",
        ),
        (
            "log",
            add_log_operations,
            ('["x","z"]', '["x","z","y"]', '["x","z"]'),
            "of different lengths at the end: b1 2, b2 3, b3 2",
        ),
    ],
)
def test_planted_anomaly_is_detected(
    model: str,
    add_operations: Callable[[WorkloadHistoryBuilder], None],
    final_reads: tuple[object, ...],
    expected_detail: str,
) -> None:
    builder = WorkloadHistoryBuilder(model)
    add_operations(builder)
    builder.add_final_reads(*final_reads, value=0 if model == "log" else None)
    check = builder.run_check()
    assert check.verdict is Verdict.INVALID
    assert expected_detail in check.detail


def test_missing_log_entry_is_reported_as_gap() -> None:
    builder = WorkloadHistoryBuilder("log")
    builder.add_answered_operation("append", "x", 0)
    builder.add_answered_operation("append", "z", 2)
    builder.add_final_reads("x", "x", "x", value=0)
    builder.add_final_reads("z", "z", "z", value=2)
    assert "b1 holds nothing at 1, and something at 2" in builder.run_check().detail


def test_negative_count_requires_negative_add() -> None:
    builder = WorkloadHistoryBuilder("pn-counter")
    builder.add_answered_operation("add", 5)
    builder.add_unanswered_operation("add", -6)
    builder.add_answered_operation("read", result=-1)
    builder.add_final_reads(-1, -1, -1)
    assert builder.run_check().verdict is Verdict.VALID
    builder.add_answered_operation("read", result=-7)
    assert builder.run_check().detail.startswith("b1 counts -7; the additions so far allow -6 to 5")


def test_read_before_convergence_gives_unknown() -> None:
    builder = WorkloadHistoryBuilder("set")
    builder.add_answered_operation("add", 0)
    for board in builder.boards:
        builder.add_answered_operation("read", result="[0]" if board == "b1" else "[]", board=board)
    check = builder.run_check()
    assert check.verdict is Verdict.UNKNOWN
    assert "b2 does not hold 0 at the end" in check.detail


def test_board_without_final_read_is_named() -> None:
    builder = WorkloadHistoryBuilder("set")
    builder.add_answered_operation("add", 0)
    builder.advance_time(20)
    builder.add_answered_operation("read", result="[0]", board="b2")
    check = builder.run_check()
    assert (check.verdict, check.detail) == (Verdict.UNKNOWN, "b1, b3 answered no read after the last add")


def test_duplicate_id_is_detected() -> None:
    builder = WorkloadHistoryBuilder("unique-ids")
    builder.add_answered_operation("next", result="b1-1")
    builder.add_unanswered_operation("next", None)
    builder.add_answered_operation("next", result="b2-1", board="b2")
    assert builder.run_check().verdict is Verdict.VALID
    builder.add_answered_operation("next", result="b1-1", board="b2")
    assert builder.run_check().detail == "'b1-1' was handed out twice"


def test_echo_must_match_request() -> None:
    builder = WorkloadHistoryBuilder("echo")
    builder.add_answered_operation("echo", "hello", "hello")
    builder.add_unanswered_operation("echo", "anybody")
    assert builder.run_check().verdict is Verdict.VALID
    builder.add_answered_operation("echo", "hello", "hallo", "b2")
    assert builder.run_check().detail == "b2 answered 'hallo' to 'hello'"


def add_transactions(builder: WorkloadHistoryBuilder) -> None:
    builder.add_answered_operation("txn", '[["append",1,5]]', '[["append",1,5]]')
    builder.add_unanswered_operation("txn", '[["append",1,6],["append",2,7]]')


@pytest.mark.parametrize("result", ['[["r",1,[5]],["r",2,[]]]', '[["r",1,[5,6]],["r",2,[7]]]'])
def test_unanswered_transaction_applies_atomically(result: str) -> None:
    builder = WorkloadHistoryBuilder("list-append")
    add_transactions(builder)
    builder.add_answered_operation("txn", '[["r",1,null],["r",2,null]]', result, "b2")
    assert builder.run_check().verdict is Verdict.VALID, builder.run_check()


@pytest.mark.parametrize(
    ("micro_operations", "result", "expected_detail"),
    [
        ('[["r",1,null]]', '[["r",1,[]]]', "G-single-item-process: c1000-3 was before c1000-1: c1000-3 did not see 5"),
        ('[["r",1,null],["r",2,null]]', '[["r",1,[5,6]],["r",2,[]]]', "G-single-item: "),
        ('[["r",1,null]]', '[["r",1,[5,9]]]', "garbage-read: c1000-3 read 9 in 1, which no transaction appended"),
        ('[["r",1,null]]', '[["r",2,[]]]', 'b2 answered [["r",1,null]] with [["r",2,[]]]'),
        ('[["r",1,null]]', "5", 'b2 answered [["r",1,null]] with 5'),
    ],
)
def test_transaction_anomalies_are_named(micro_operations: str, result: str, expected_detail: str) -> None:
    builder = WorkloadHistoryBuilder("txn-list-append")
    add_transactions(builder)
    builder.add_answered_operation("txn", micro_operations, result, "b2")
    check = builder.run_check()
    assert check.verdict is Verdict.INVALID
    assert expected_detail in check.detail


def test_range_based_set_check_matches_brute_force() -> None:
    """Held against a plain look at every element, for made histories in which some answers are wrong."""
    for seed in range(quick_or_long(60, 2000)):
        random = Random(seed)
        operations, now_ns = [], 0
        for element in random.sample(range(12), 12):
            now_ns += 10
            operations.append(make_operation("add", now_ns, value=str(element)))
            if random.random() < 0.5:
                added = sorted(int(add.value) for add in operations if add.operation == "add")
                read_counts = Counter(random.sample(added, random.randint(1, len(added))))
                if random.random() < 0.4:
                    read_counts[random.randrange(14)] += 1
                now_ns += 10
                operations.append(
                    make_operation("read", now_ns, result=" ".join(f"{element}" for element in read_counts.elements()))
                )
        flagged_reads = [
            problem.evidence[-1]
            for problem in _find_invalid_reads(adds_by_element(operations), select_reads(operations))
        ]
        assert flagged_reads == [
            read for read in select_reads(operations) if is_invalid_read(read, adds_by_element(operations))
        ], seed


def make_operation(name: str, at_ns: int, value: str | None = None, result: str | None = None) -> Operation:
    return Operation(0, 1, at_ns, name, "", value, None, "b1", at_ns, at_ns + 5, Outcome.OK, result)


def adds_by_element(operations: list[Operation]) -> dict[int, Operation]:
    return {int(str(operation.value)): operation for operation in operations if operation.operation == "add"}


def select_reads(operations: list[Operation]) -> list[Operation]:
    return [operation for operation in operations if operation.operation == "read"]


def is_invalid_read(read: Operation, adds: dict[int, Operation]) -> bool:
    read_counts = elements_of(read)
    return any(
        count > 1 or element not in adds or adds[element].invoked_ns > (read.finished_ns or 0)
        for element, count in read_counts.items()
    )
