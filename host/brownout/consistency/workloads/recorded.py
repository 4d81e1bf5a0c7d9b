"""Judges a history file of sets, counters, locks or snapshots, using the same checkers as runs do.

docs/guides/histories.md describes the events. Must not decide what is wrong: it only converts events to
operations, and problems to a document.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from ...history.gc_tuning import disable_gc
from ...history.types import Operation, Outcome
from ...util.plurals import inflect
from ..linearizability.edn import KEYWORD, EdnAtom, format_edn, to_json_value
from ..linearizability.formats import EVENT_TYPES, HistoryFormatError, RecordedEvent, quote_shortened
from ..linearizability.histories import check_history_file, format_columns, single_check_verdict_json
from ..linearizability.models import UNSET
from ..linearizability.recorded import is_pair, order_events, pair_invocations, parse_client_events
from ..transactions.recorded import READ, RW_REGISTER, parse_steps
from . import counter, mutex, snapshots
from .model import EVENTUAL, STRONG, WorkloadProblem, ok_operations, reads_after_last_write
from .set import check_element_outcomes, check_final_reads, classify_elements
from .set import check_set as check_element_set

MAX_PROBLEMS = 100  # problems in a document
MAX_VALUE_LENGTH = 100  # characters of a value
ACCOUNT_FIELDS = ("from", "to", EdnAtom(KEYWORD, "from"), EdnAtom(KEYWORD, "to"))
AMOUNT_FIELDS = ("amount", EdnAtom(KEYWORD, "amount"))
NO_FINAL_READ = "no final read was answered"


@dataclass(frozen=True)
class ModelOptions:
    level: str | None = None
    total_balance: int | None = None
    allow_negative_balances: bool = False


class RecordedOperation(NamedTuple):
    """An operation in the file. event: the event with the relevant value, which for a read is its completion."""

    operation: Operation
    event: RecordedEvent
    lines: tuple[int, ...]


class KeyFindings(NamedTuple):
    """A checker's result for one key. undecided_reason: why the absence of problems proves nothing, if that is so."""

    problems: Iterable[WorkloadProblem]
    undecided_reason: str = ""
    counts: dict[str, int] | None = None


@dataclass
class WorkloadResult:
    """The result for one file. problems: each with its key, which is UNSET if the file has no keys."""

    model: str
    recorded_operations: list[RecordedOperation]  # by Operation.request
    problems: list[tuple[Any, WorkloadProblem]] = field(default_factory=list)
    undecided_reason: str = ""
    counts: dict[str, int] = field(default_factory=dict)
    file_format: str = ""
    elapsed_s: float = 0.0

    @property
    def verdict(self) -> str:
        return "invalid" if self.problems else "unknown" if self.undecided_reason else "valid"


def _unexpected_value_error(event: RecordedEvent, expected: str) -> HistoryFormatError:
    value_text = "missing" if event.value is UNSET else quote_shortened(format_edn(event.value))
    return HistoryFormatError(
        f"line {event.line}: the value of this {event.action} is {value_text}; expected {expected}"
    )


def _operations_with_values(
    entries: Sequence[RecordedOperation], function: str
) -> Iterator[tuple[Operation, RecordedEvent]]:
    """Yields the operations of this function that have a value: all updates, and the answered reads."""
    for operation, event, _lines in entries:
        if operation.operation == function and (function != "read" or operation.outcome is Outcome.OK):
            yield operation, event


def _marked_final_reads(entries: Sequence[RecordedOperation]) -> list[Operation] | None:
    """Returns the answered reads that are marked as final, or None if the history has no such marks."""
    marked = [entry.operation for entry in entries if entry.event.is_final and entry.operation.operation == "read"]
    return ok_operations(marked, "read") if marked else None


def _require_integer(event: RecordedEvent, amount: Any, expected: str) -> None:
    """Refuses text and decimals, which a driver may make of a correct number. Only nil is left to the checkers."""
    if amount is not None and type(amount) is not int:
        raise _unexpected_value_error(event, expected)


def _assign_element_numbers(entries: Sequence[RecordedOperation]) -> tuple[list[Operation], Callable[[int], str]]:
    """Numbers the elements, as in a run. Returns the operations, and a function that names a number's element."""
    number_by_element: dict[Any, int] = {}
    for operation, event in _operations_with_values(entries, "add"):
        if event.value is UNSET:
            raise _unexpected_value_error(event, "an element")
        operation.value = str(number_by_element.setdefault(event.value, len(number_by_element)))
    for operation, event in _operations_with_values(entries, "read"):
        if event.value is not None and type(event.value) not in (tuple, frozenset):
            raise _unexpected_value_error(event, "a list or a set of elements")
        element_numbers = sorted(
            number_by_element.setdefault(element, len(number_by_element)) for element in event.value or ()
        )
        spans = (list(span) for _, span in groupby(enumerate(element_numbers), lambda pair: pair[1] - pair[0]))
        operation.result = " ".join(f"{span[0][1]}-{span[-1][1]}" for span in spans)
    elements = list(number_by_element)
    return [entry.operation for entry in entries], lambda number: format_edn(elements[number])


def _check_set(entries: Sequence[RecordedOperation], options: ModelOptions) -> KeyFindings:
    operations, format_element = _assign_element_numbers(entries)
    undecided_reason = (
        ""
        if reads_after_last_write(operations, "add", "read")
        else "no read began after the last add; try --model set-full"
    )
    if (final_reads := _marked_final_reads(entries)) is not None:
        undecided_reason = "" if final_reads else NO_FINAL_READ
    return KeyFindings(
        check_element_set(operations, options.level or EVENTUAL, format_element, final_reads), undecided_reason
    )


def _check_set_full(entries: Sequence[RecordedOperation], options: ModelOptions) -> KeyFindings:
    operations, format_element = _assign_element_numbers(entries)
    outcomes = classify_elements(operations)
    counts = {
        "stable": outcomes.stable_count,
        "lost": len(outcomes.lost),
        "stale": len(outcomes.stale),
        "never_read": outcomes.unread_count,
    }
    problems = list(check_element_outcomes(operations, outcomes, options.level or EVENTUAL, format_element))
    problems = problems or list(check_final_reads(operations, _marked_final_reads(entries) or (), format_element))
    return KeyFindings(problems, "" if outcomes.stable_count else "no element was read", counts)


def _check_counter(entries: Sequence[RecordedOperation], options: ModelOptions) -> KeyFindings:
    for operation, event in _operations_with_values(entries, "add"):
        if type(event.value) is not int:
            raise _unexpected_value_error(event, "a whole number")
        operation.value = str(event.value)
    for operation, event in _operations_with_values(entries, "read"):
        _require_integer(event, event.value, "a whole number")
        operation.result = format_edn(event.value)
    operations = [entry.operation for entry in entries]
    level = options.level or STRONG
    final_reads = _marked_final_reads(entries)
    if level == STRONG:
        undecided_reason = "" if ok_operations(operations, "read") else "no read was answered"
    elif final_reads is not None:
        undecided_reason = "" if final_reads else NO_FINAL_READ
    else:
        undecided_reason = (
            "" if reads_after_last_write(operations, "add", "read") else "no read began after the last add"
        )
    return KeyFindings(counter.check_counter(operations, level, final_reads), undecided_reason)


def _check_mutex(entries: Sequence[RecordedOperation], _options: ModelOptions) -> KeyFindings:
    operations = [entry.operation for entry in entries]
    return KeyFindings(
        mutex.check_mutex(operations), "" if ok_operations(operations, mutex.ACQUIRE) else "no acquire succeeded"
    )


def _check_bank(entries: Sequence[RecordedOperation], options: ModelOptions) -> KeyFindings:
    accounts = set()
    for _operation, event in _operations_with_values(entries, "transfer"):
        if not isinstance(event.value, dict):
            raise _unexpected_value_error(event, "{:from 0, :to 1, :amount 5}")
        for amount in (event.value[name] for name in AMOUNT_FIELDS if name in event.value):
            _require_integer(event, amount, "an amount that is a whole number")
        accounts |= {event.value[field_name] for field_name in ACCOUNT_FIELDS if field_name in event.value}
    accounts |= {str(account) for account in accounts}  # the keys of a JSON object are always strings
    reads = []
    for operation, event in _operations_with_values(entries, "read"):
        if not isinstance(event.value, dict):
            raise _unexpected_value_error(event, "a map of accounts to balances")
        for balance in event.value.values():
            _require_integer(event, balance, "balances that are whole numbers")
        reads.append((operation, event.value))
    problems = snapshots.check_bank(reads, accounts, options.total_balance, options.allow_negative_balances)
    return KeyFindings(problems, "" if reads else "no read was answered")


def _check_long_fork(entries: Sequence[RecordedOperation], _options: ModelOptions) -> KeyFindings:
    reads = []
    value_by_key: dict[Any, Any] = {}
    for operation, event, _lines in entries:
        steps = parse_steps(event, RW_REGISTER)
        for _function, key, value in steps:
            if value is not None and value_by_key.setdefault(key, value) != value:
                raise HistoryFormatError(
                    f"line {event.line}: {format_edn(key)} has a second value, {format_edn(value)};"
                    " if keys are written more"
                    f" than once, use --model {RW_REGISTER}"
                )
        if len(steps) > 1 and all(function is READ for function, _key, _value in steps):
            reads.append((operation, {key: value for _function, key, value in steps}))
    return KeyFindings(snapshots.find_long_forks(reads), "" if reads else "no read of several keys was answered")


# Model -> its functions, and its checker. Without functions, only the `ok` events count, whatever their function.
MODELS: dict[str, tuple[tuple[str, ...], Callable[[Sequence[RecordedOperation], ModelOptions], KeyFindings]]] = {
    "set": (("add", "read"), _check_set),
    "set-full": (("add", "read"), _check_set_full),
    "counter": (("add", "read"), _check_counter),
    "mutex": ((mutex.ACQUIRE, mutex.RELEASE), _check_mutex),
    "bank": (("transfer", "read"), _check_bank),
    "long-fork": ((), _check_long_fork),
}


def _split_independent_keys(events: list[RecordedEvent]) -> list[RecordedEvent]:
    """Splits the `[key value]` pairs of Jepsen's independent tests, if every `invoke` and `ok` event has a pair."""
    valued_events = [event for event in events if event.type in ("invoke", "ok")]
    if not all(is_pair(event.value) and event.key is UNSET for event in valued_events):
        return events
    if not any(event.value[1] is None for event in valued_events):  # reads begin with nil; else elements may be pairs
        return events
    return [
        event._replace(key=event.value[0], value=event.value[1]) if is_pair(event.value) else event for event in events
    ]


def _build_operations(events: list[RecordedEvent], model: str, by_time: bool) -> list[RecordedOperation]:
    functions = MODELS[model][0]
    for event in events:
        if event.type not in EVENT_TYPES:
            raise HistoryFormatError(
                f"line {event.line}: unknown type {event.type!r}; allowed: {', '.join(EVENT_TYPES)}"
            )
        if functions and event.action not in functions:
            problem = "no 'f'" if event.action is UNSET else f"{model} has no function {event.action!r}"
            raise HistoryFormatError(f"line {event.line}: {problem}; allowed: {', '.join(functions)}")
    ordered_events = order_events(_split_independent_keys(events) if functions else events, by_time=by_time)
    paired_events = (
        pair_invocations(ordered_events)
        if functions
        else ((position, event, position, event) for position, event in ordered_events if event.type == "ok")
    )
    entries: list[RecordedOperation] = []
    for start, invocation, end, completion in paired_events:
        operation = Operation(
            0, 0, len(entries), invocation.action, "", None, None, f"the {model.removesuffix('-full')}", start
        )
        value_event = invocation
        if completion is not None and completion.type != "info":
            if completion.action != invocation.action:
                raise HistoryFormatError(
                    f"line {completion.line}:"
                    f" {completion.action} ends the {invocation.action} of line {invocation.line}"
                )
            operation.finished_ns, operation.outcome = end, Outcome(completion.type)
            if invocation.action == "read" and completion.type == "ok":
                value_event = completion._replace(
                    key=invocation.key, is_final=invocation.is_final or completion.is_final
                )
        entries.append(
            RecordedOperation(
                operation,
                value_event,
                (invocation.line,) if completion in (None, invocation) else (invocation.line, completion.line),
            )
        )
    return entries


def check_events(
    events: list[RecordedEvent], model: str, options: ModelOptions, by_time: bool = False
) -> WorkloadResult:
    """Judges each key separately. As in Jepsen, a key that proves nothing makes the verdict unknown."""
    result = WorkloadResult(model, _build_operations(events, model, by_time))
    entries_by_key: dict[Any, list[RecordedOperation]] = {}
    for entry in result.recorded_operations:
        entries_by_key.setdefault(entry.event.key, []).append(entry)
    for key, entries in (entries_by_key or {UNSET: []}).items():
        findings = MODELS[model][1](entries, options)
        result.problems += [(key, problem) for problem in findings.problems]
        if findings.undecided_reason and not result.undecided_reason:
            result.undecided_reason = _prefix_with_key(key, findings.undecided_reason)
        for name, count in (findings.counts or {}).items():
            result.counts[name] = result.counts.get(name, 0) + count
    return result


@disable_gc()
def check_file(
    path: Path, file_format: str | None, model: str, options: ModelOptions, order: str | None = None
) -> WorkloadResult:
    """Judges one file. Raises HistoryFormatError, naming file and line, if unreadable. order: see histories.py."""
    return check_history_file(
        path,
        file_format,
        order,
        parse_client_events,
        lambda events, by_time: check_events(events, model, options, by_time),
    )


def _prefix_with_key(key: Any, text: str) -> str:
    return text if key is UNSET else f"key {format_edn(key)}: {text}"


def format_problem(result: WorkloadResult, key: Any, problem: WorkloadProblem) -> Iterator[str]:
    """Formats a problem and the operations that show it, as lines of text."""
    yield _prefix_with_key(key, problem.detail)
    rows = []
    for operation in problem.evidence:
        _operation, event, lines = result.recorded_operations[operation.request]
        value = "" if event.value is UNSET else format_edn(event.value)
        if len(value) > MAX_VALUE_LENGTH:
            value = f"{value[: MAX_VALUE_LENGTH // 2]} ... {value[-MAX_VALUE_LENGTH // 2 :]}"
        process = "" if event.process is UNSET else f"process {format_edn(event.process)}"
        description = f"{'' if event.action is UNSET else event.action} {value}".strip()
        rows.append((f"{inflect(len(lines), 'line')} {'-'.join(map(str, lines))}", process, description))
    yield from format_columns(rows)


def result_to_json(result: WorkloadResult) -> dict[str, Any]:
    """The document of `brownout check --json`: a verdict and one check, as for a run."""

    def to_json_or_null(value: Any) -> Any:
        return None if value is UNSET else to_json_value(value)

    evidence = []
    for key, problem in result.problems[:MAX_PROBLEMS]:
        entries = [result.recorded_operations[operation.request] for operation in problem.evidence]
        operations = [
            {
                "process": to_json_or_null(event.process),
                "function": to_json_or_null(event.action),
                "value": to_json_or_null(event.value),
            }
            | {"first_line": lines[0], "last_line": lines[-1]}
            for _operation, event, lines in entries
        ]
        evidence.append({"key": to_json_or_null(key), "problem": problem.detail, "operations": operations})
    if result.problems:
        detail = _prefix_with_key(result.problems[0][0], result.problems[0][1].detail)
    else:
        detail = result.undecided_reason or f"nothing contradicts the model {result.model}"
    metrics = {"operations": len(result.recorded_operations), "problems": len(result.problems), **result.counts}
    return single_check_verdict_json(result.model, result, detail, evidence, metrics)
