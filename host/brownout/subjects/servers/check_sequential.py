"""Checks `consistency = "sequential"`: one order of operations explains all answers, and keeps that of each session.

A session is what one client does at one board, until a request ends without an answer. Each operation counts as a
transaction of its own, so this is strong session serializability, which the checker of transactions judges. That
reports only what no order explains, but may miss a violation that takes a search through the possible orders.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ...checkers.analysis.run.run import Run
from ...checkers.evidence import Findings
from ...consistency.linearizability.formats import HistoryFormatError
from ...consistency.transactions.client_operations import describe_anomalies
from ...consistency.transactions.recorded import RW_REGISTER
from ...consistency.workloads.model import WorkloadProblem
from ...history.examination import all_operations
from ...history.types import Check, Operation, Outcome
from ...util.plurals import format_count
from .replaced_values import answering_board

WRONG = "no single order of all operations explains the answers, and keeps those of each client in their order"
LEVEL = "strong-session-serializable"


def _list_steps(operation: Operation) -> list[list[str | None]]:
    if operation.operation == "get":
        return [["r", operation.key, operation.result]]
    read = [["r", operation.key, operation.expected]] if operation.operation == "cas" else []
    return [*read, ["w", operation.key, operation.value]]


def find_order_violations(operations: Sequence[Operation]) -> Iterator[WorkloadProblem]:
    """Raises HistoryFormatError if a value is written to a key twice."""
    sessions: dict[tuple[int, str], int] = {}
    transactions = []
    for operation in operations:
        if operation.outcome is Outcome.OK or operation.operation != "get":
            steps = json.dumps(_list_steps(operation))
            session = sessions.setdefault((operation.process, answering_board(operation)), len(sessions))
            transactions.append(replace(operation, process=session, value=steps, result=steps))
    originals = {(operation.client, operation.request): operation for operation in operations}
    for detail, involved in describe_anomalies(transactions, LEVEL, RW_REGISTER):
        yield WorkloadProblem(detail, tuple(originals[one.client, one.request] for one in involved))


def check(run: Run) -> Check:
    findings, operations = Findings("sequential"), all_operations(run.history)
    try:
        for problem in find_order_violations(operations):
            findings.wrong(problem.detail, *problem.evidence)
    except HistoryFormatError:
        findings.open(
            "the campaign writes the same value to a key twice, so a read does not show which write it saw",
            remedy="give each [[operation]] a value of its own",
        )
    answer_count = findings.metrics["answers"] = sum(operation.outcome is Outcome.OK for operation in operations)
    if not answer_count:
        return findings.not_tested("no operation was answered")
    return findings.check(f"none of {format_count(answer_count, 'answer')} contradicts the order of a session")
