"""Turns the events of a recorded history, in which each value is a list of writes and reads, into transactions.

docs/guides/histories.md describes the events. An event that is unreadable or contradicts another raises a
HistoryFormatError that names its line. This module must not judge anything.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from ..linearizability.edn import KEYWORD, EdnAtom, format_edn
from ..linearizability.formats import EVENT_TYPES, HistoryFormatError, RecordedEvent, quote_shortened
from ..linearizability.models import UNSET
from ..linearizability.recorded import order_events, pair_invocations

LIST_APPEND, RW_REGISTER = "list-append", "rw-register"
APPEND, WRITE, READ = "append", "write", "read"
EXAMPLES = {LIST_APPEND: "[[:append :x 1] [:r :y [1 2]]]", RW_REGISTER: "[[:w :x 1] [:r :y 2]]"}
STEP_FUNCTIONS_BY_MODEL: dict[str, dict[Any, str]] = {
    model: {spelling: function for name, function in names for spelling in (name, f":{name}", EdnAtom(KEYWORD, name))}
    for model, names in ((LIST_APPEND, [("append", APPEND), ("r", READ)]), (RW_REGISTER, [("w", WRITE), ("r", READ)]))
}

# (APPEND or WRITE, key, value), or (READ, key, result); a list's result is a tuple
TransactionStep = tuple[str, Any, Any]


class Transaction(NamedTuple):
    """One transaction, as its client saw it.

    outcome: `ok`, `fail` (it did not happen) or `info` (unknown). Reads are kept only for `ok`.
    start, end: positions in the order of events. None if no invocation was recorded, or the outcome is not `ok`.
    """

    process: Any
    outcome: str
    steps: tuple[TransactionStep, ...]
    start: Any = None
    end: Any = None
    lines: tuple[int, ...] = ()


def parse_transactions(
    events: list[RecordedEvent], model: str = LIST_APPEND, *, by_time: bool = False
) -> list[Transaction]:
    """The transactions, in the order of their ends. A history without invocations gives no real-time order."""
    ordered_events = order_events(events, by_time=by_time)
    if not any(event.type == "invoke" for event in events):
        return [_build_transaction(None, event, None, event, model) for _position, event in ordered_events]
    return [_build_transaction(*paired_events, model) for paired_events in pair_invocations(ordered_events)]


def _build_transaction(
    start: Any, invocation: RecordedEvent, end: Any, completion: RecordedEvent | None, model: str
) -> Transaction:
    """Builds a transaction from its two events, which are the same event if no invocation was recorded."""
    outcome = "info" if completion is None else completion.type
    if outcome not in EVENT_TYPES[1:]:
        raise HistoryFormatError(f"line {invocation.line}: unknown type {outcome!r}; allowed: {', '.join(EVENT_TYPES)}")
    steps = parse_steps(invocation if completion is None or outcome != "ok" else completion, model)
    if outcome != "ok":
        steps = tuple(step for step in steps if step[0] is not READ)
    elif completion is not None and completion is not invocation:
        _require_same_steps(invocation, completion, parse_steps(invocation, model), steps)
    process = None if invocation.process is UNSET else invocation.process
    lines = (invocation.line,) if completion is None or completion is invocation else (invocation.line, completion.line)
    return Transaction(process, outcome, steps, start, end if outcome == "ok" else None, lines)


def parse_steps(event: RecordedEvent, model: str) -> tuple[TransactionStep, ...]:
    def make_format_error(value: Any, problem: str) -> HistoryFormatError:
        return HistoryFormatError(f"line {event.line}: {_format_value(value)} {problem}; expected `{EXAMPLES[model]}`")

    if type(event.value) is not tuple:
        raise make_format_error(event.value, "is not a transaction")
    steps, functions = [], STEP_FUNCTIONS_BY_MODEL[model]
    for step in event.value:
        function = functions.get(step[0]) if type(step) is tuple and 2 <= len(step) <= 3 else None
        if function is None or (function is not READ and len(step) != 3):
            raise make_format_error(step, f"is neither {'an append' if model == LIST_APPEND else 'a write'} nor a read")
        value = step[2] if len(step) == 3 else None
        if function is READ and model == LIST_APPEND:
            value = () if value is None else value
            if type(value) is not tuple:
                raise make_format_error(step, "did not read a list")
        steps.append((function, step[1], value))
    return tuple(steps)


def _format_value(value: Any) -> str:
    return "nothing" if value is UNSET else quote_shortened(format_edn(value))


def _require_same_steps(
    invocation: RecordedEvent,
    completion: RecordedEvent,
    invoked_steps: tuple[TransactionStep, ...],
    completed_steps: tuple[TransactionStep, ...],
) -> None:
    """Raises HistoryFormatError if a transaction's completion has different steps from its invocation."""
    if len(invoked_steps) != len(completed_steps) or any(
        invoked[:2] != completed[:2] or (invoked[0] is not READ and invoked[2] != completed[2])
        for invoked, completed in zip(invoked_steps, completed_steps, strict=True)
    ):
        raise HistoryFormatError(
            f"line {completion.line}: its steps differ from those of its invocation on line {invocation.line}"
        )
