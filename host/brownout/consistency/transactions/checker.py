"""Checks a history of transactions on lists or registers against a consistency level, and reports its anomalies."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from ...history.gc_tuning import disable_gc
from ..linearizability.edn import SYMBOL, EdnAtom, format_edn, to_json_value
from ..linearizability.formats import RecordedEvent
from ..linearizability.histories import check_history_file, format_columns, single_check_verdict_json
from ..linearizability.recorded import parse_client_events
from . import registers
from .anomalies import FRACTURED_READ, G_SINGLE, LEVELS, STRICTEST_LEVEL, anomaly_sort_key, violated_levels
from .cycles import find_cycles
from .findings import MAX_SHOWN_ELEMENTS, AnomalyFinding, find_list_anomalies, format_list
from .fractured_reads import find_fractured_reads
from .graph import DependencyGraph, build_graph, explain_cycle, explain_edge
from .recorded import LIST_APPEND, READ, WRITE, Transaction, parse_transactions
from .version_order import find_register_cycles
from .versions import index_lists

MAX_FINDINGS_PER_ANOMALY = 10
LATER_NIL = EdnAtom(SYMBOL, "nil")  # None stands for the initial value, even if that is not nil


@dataclass
class TransactionsResult:
    """findings: the first few of each anomaly that the level forbids, simplest anomaly first."""

    transactions: Sequence[Transaction]
    level: str
    key_count: int
    findings: Mapping[str, list[AnomalyFinding]]
    anomaly_counts: Mapping[str, int]
    has_dependencies: bool  # at least one transaction came before another
    elapsed_s: float = 0.0
    file_format: str = ""
    model: str = LIST_APPEND

    @property
    def violated_levels(self) -> tuple[list[str], list[str]]:
        """The levels that do not hold: the weakest, and the others."""
        return violated_levels(set(self.findings))

    @property
    def verdict(self) -> str:
        return "invalid" if self.findings else "valid" if self.has_dependencies else "unknown"


@disable_gc()
def check_file(
    path: Path,
    file_format: str | None,
    level: str = STRICTEST_LEVEL,
    order: str | None = None,
    model: str = LIST_APPEND,
    initial: Any = None,
) -> TransactionsResult:
    """Judges one file. Raises HistoryFormatError, with the file and line, if it cannot be read.

    order: as in histories.check_file. initial: the initial value of every register.
    """

    def check_events(events: list[RecordedEvent], by_time: bool) -> TransactionsResult:
        transactions = parse_transactions(events, model, by_time=by_time)
        return check_transactions(
            transactions
            if initial is None
            else [_replace_initial_with_nil(transaction, initial) for transaction in transactions],
            level,
            model,
        )

    return check_history_file(path, file_format, order, parse_client_events, check_events)


def _replace_initial_with_nil(transaction: Transaction, initial: Any) -> Transaction:
    """The transaction as it would be if registers were initially nil. A real nil is then a value like any other."""

    def convert(function: Any, value: Any) -> Any:
        if value is None and (function is WRITE or transaction.outcome == "ok"):  # other reads have no result
            return LATER_NIL
        return None if value == initial else value

    steps = tuple((function, key, convert(function, value)) for function, key, value in transaction.steps)
    return transaction._replace(steps=steps)


def check_transactions(
    transactions: Sequence[Transaction], level: str = STRICTEST_LEVEL, model: str = LIST_APPEND
) -> TransactionsResult:
    forbidden = LEVELS[level]
    key_count, graph, all_findings = (_check_lists if model == LIST_APPEND else _check_registers)(
        transactions, forbidden
    )
    if FRACTURED_READ in forbidden and G_SINGLE not in forbidden:
        all_findings = chain(all_findings, find_fractured_reads(transactions, model))
    findings: dict[str, list[AnomalyFinding]] = {}
    anomaly_counts: Counter[str] = Counter()
    for finding in all_findings:
        if finding.anomaly in forbidden:
            anomaly_counts[finding.anomaly] += 1
            if anomaly_counts[finding.anomaly] <= MAX_FINDINGS_PER_ANOMALY:
                findings.setdefault(finding.anomaly, []).append(finding)
    ranked_findings = {anomaly: findings[anomaly] for anomaly in sorted(findings, key=anomaly_sort_key)}
    has_dependencies = any(node >= 0 for successors in graph.values() for node in successors)
    return TransactionsResult(
        transactions, level, key_count, ranked_findings, anomaly_counts, has_dependencies, model=model
    )


def _check_lists(
    transactions: Sequence[Transaction], forbidden_anomalies: frozenset[str]
) -> tuple[int, DependencyGraph, Iterator[AnomalyFinding]]:
    lists = index_lists(transactions)
    graph = build_graph(transactions, lists, forbidden_anomalies)
    explain = partial(explain_edge, transactions, lists)
    cycles = (
        explain_cycle(anomaly, steps, transactions, explain)
        for anomaly, steps in find_cycles(graph, forbidden_anomalies)
    )
    return len(lists), graph, chain(cycles, find_list_anomalies(transactions, lists))


def _check_registers(
    transactions: Sequence[Transaction], forbidden_anomalies: frozenset[str]
) -> tuple[int, DependencyGraph, Iterator[AnomalyFinding]]:
    registers_by_key = registers.index_registers(transactions)
    graph, cycles = find_register_cycles(transactions, registers_by_key, forbidden_anomalies)
    return (
        len(registers_by_key),
        graph,
        chain(cycles, registers.find_register_anomalies(transactions, registers_by_key)),
    )


def format_finding(result: TransactionsResult, finding: AnomalyFinding) -> Iterator[str]:
    """A finding as lines of text."""
    rows = []
    for position, transaction_id in enumerate(finding.transaction_ids, 1):
        transaction = result.transactions[transaction_id]
        lines = "-".join(map(str, transaction.lines))
        process = "" if transaction.process is None else f"process {format_edn(transaction.process)}"
        rows.append(
            (f"T{position}", f"line{'s' * ('-' in lines)} {lines}", process, _format_steps(transaction, result.model))
        )
    yield from format_columns(rows)
    yield from (f"  {sentence}" for sentence in finding.sentences)


def _format_steps(transaction: Transaction, model: str) -> str:
    format_read = format_list if model == LIST_APPEND else format_edn
    steps = [
        f"read {format_edn(key)} {format_read(value)}"
        if function is READ
        else f"{function} {format_edn(value)} to {format_edn(key)}"
        for function, key, value in transaction.steps[:MAX_SHOWN_ELEMENTS]
    ]
    omitted_count = len(transaction.steps) - len(steps)
    return ", ".join(steps) + (f", and {omitted_count} more" if omitted_count else "")


def result_to_json(result: TransactionsResult) -> dict[str, Any]:
    """The output of `brownout check --json`: a verdict and one check, as for a run."""
    weakest, others = result.violated_levels
    if result.findings:
        anomaly_list = ", ".join(f"{anomaly} ({result.anomaly_counts[anomaly]})" for anomaly in result.findings)
        detail = f"{anomaly_list}: {' and '.join(weakest)} {'does' if len(weakest) == 1 else 'do'} not hold"
    elif result.has_dependencies:
        detail = f"nothing in {len(result.transactions)} transactions contradicts {result.level}"
    else:
        detail = "no transaction depends on another, so there is nothing to check"
    evidence = [_finding_to_json(result, finding) for findings in result.findings.values() for finding in findings]
    metrics = {
        "transactions": len(result.transactions),
        "keys": result.key_count,
        "consistency": result.level,
        "anomalies": {anomaly: result.anomaly_counts[anomaly] for anomaly in result.findings},
        "not": weakest,
        "also_not": others,
    }
    return single_check_verdict_json("transactions", result, detail, evidence, metrics)


def _finding_to_json(result: TransactionsResult, finding: AnomalyFinding) -> dict[str, Any]:
    members = [
        {
            "name": f"T{position}",
            "process": to_json_value(transaction.process),
            "first_line": transaction.lines[0],
            "last_line": transaction.lines[-1],
            "steps": [
                [function, to_json_value(key), to_json_value(value)] for function, key, value in transaction.steps
            ],
        }
        for position, transaction in enumerate(
            (result.transactions[transaction_id] for transaction_id in finding.transaction_ids), 1
        )
    ]
    return {"anomaly": finding.anomaly, "transactions": members, "because": list(finding.sentences)}
