"""Turns the events of a recorded history into calls: pairs invocations with completions, and finds keys and results.

docs/guides/histories.md describes the events. This module must not guess or judge: an event that is incomplete or
contradicts another raises a HistoryFormatError that names its line.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple

from .edn import TAGGED, UNREADABLE, EdnAtom, format_edn
from .formats import (
    EVENT_TYPES,
    FORMAT_BY_EXTENSION,
    NEMESIS,
    PARSERS_BY_FORMAT,
    REQUIRED_FIELDS_HINT,
    HistoryFormatError,
    RecordedEvent,
    parse_events,
)
from .models import UNSET, Call

__all__ = [
    "ACTIONS",
    "EVENT_TYPES",
    "FORMAT_BY_EXTENSION",
    "PARSERS_BY_FORMAT",
    "CallSource",
    "HistoryFormatError",
    "RecordedEvent",
    "read_calls",
]


ACTIONS = {"cas-register": ("read", "write", "cas"), "kv-append": ("get", "put", "append")}
READ_ACTIONS = ("read", "get")
SCALAR_TYPES = frozenset((int, str, type(None), type(UNSET)))  # types that cannot contain an unreadable value


class CallSource(NamedTuple):
    """Identifies a Call by its lines in the file. last_line: the line of its completion, if it has one."""

    process: Any
    first_line: int
    last_line: int | None


def read_calls(
    lines: Iterable[str] | str, file_format: str, model: str, *, cas_mismatch: bool = False
) -> dict[Any, list[Call]]:
    """Key -> calls. Raises HistoryFormatError if a line is not in that format, or is not an operation of that model.

    cas_mismatch: assume that every failed cas found a value other than the expected one.
    """
    return events_to_calls(read_events(lines, file_format), model, cas_mismatch=cas_mismatch)


def read_events(lines: Iterable[str] | str, file_format: str) -> list[RecordedEvent]:
    """Reads the clients' events, in the order of the lines."""
    text = lines if isinstance(lines, str) else "\n".join(line.removesuffix("\n") for line in lines)
    events = parse_client_events(text, file_format)
    for event in events:
        if event.process is UNSET or event.action is UNSET:
            missing_field = "process" if event.process is UNSET else "f"
            raise HistoryFormatError(f"line {event.line}: no {missing_field!r}; {REQUIRED_FIELDS_HINT}")
    _require_consistent_keys(events)
    return _split_key_value_pairs(events) if _has_key_value_pairs(events) else events


def parse_client_events(text: str, file_format: str) -> list[RecordedEvent]:
    """All events but those of the nemesis. Some may lack a process or a function."""
    all_events = list(parse_events(text, file_format))
    if not all_events:
        raise HistoryFormatError("it contains no operations")
    return [event for event in all_events if not _is_nemesis(event)]


def events_to_calls(
    events: list[RecordedEvent], model: str, *, cas_mismatch: bool = False, by_time: bool = False
) -> dict[Any, list[Call]]:
    """Key -> calls. by_time: orders events by their times, not by their lines."""
    for event in events:
        _validate_event(event, model)
    return _build_calls_by_key(order_events(events, by_time=by_time), cas_mismatch)


def order_events(events: list[RecordedEvent], *, by_time: bool) -> Iterable[tuple[Any, RecordedEvent]]:
    """Returns (position, event) pairs, earliest first. The position is the event's index, or its time."""
    if not by_time:
        return enumerate(events)
    timed_events = [(time_to_number(event.time), event) for event in events]
    if (line := next((event.line for time, event in timed_events if time is None), None)) is not None:
        raise HistoryFormatError(f"line {line}: it has no time, but events are to be ordered by time")
    return sorted(timed_events, key=lambda pair: pair[0])


def time_to_number(time: Any) -> Any:
    """Converts an event's time, a number or a date, to a number; None if it is neither."""
    if type(time) is int:
        return time
    if isinstance(time, EdnAtom):
        time = time.value[1] if time.kind is TAGGED else time.value
    if isinstance(time, str):
        try:
            return datetime.fromisoformat(time).timestamp()
        except ValueError:
            return None
    is_number = isinstance(time, int | float | Decimal | Fraction) and not isinstance(time, bool)
    return time if is_number and time == time else None


def find_time_reversal(events: list[RecordedEvent]) -> tuple[RecordedEvent, RecordedEvent] | None:
    """The first two events whose times contradict the order of their lines; None if there are none."""
    latest_event, latest_time = None, None
    for event in events:
        time = time_to_number(event.time)
        if time is None:
            continue
        if latest_event is not None and time < latest_time:
            return latest_event, event
        latest_event, latest_time = event, time
    return None


def _is_nemesis(event: RecordedEvent) -> bool:
    """True for the nemesis. JSON has no keywords, so there a process "nemesis" counts only for `info` events."""
    process = event.process
    return process == NEMESIS or (event.type == "info" and process in ("nemesis", ":nemesis"))


def _require_consistent_keys(events: list[RecordedEvent]) -> None:
    first_by_has_key: dict[bool, RecordedEvent] = {}
    for event in events:
        if event.type == "invoke" and len(first_by_has_key) < 2:
            first_by_has_key.setdefault(event.key is not UNSET, event)
    if len(first_by_has_key) == 2:
        raise HistoryFormatError(
            f"line {first_by_has_key[False].line}: it has no key, and line {first_by_has_key[True].line} has one"
        )


# Independent keys: Jepsen puts the key before each value, as `[key value]`.


def is_pair(value: Any) -> bool:
    return type(value) is tuple and len(value) == 2


def _has_key_value_pairs(events: list[RecordedEvent]) -> bool:
    """True if values have the form `[key value]`, judging by reads of `[key nil]` and cas of `[key [old new]]`."""
    first_by_has_key: dict[bool, RecordedEvent] = {}
    for event in events:
        if event.type != "invoke" or event.value is UNSET:
            continue
        if event.key is not UNSET:
            return False
        if event.action in READ_ACTIONS:
            has_key = is_pair(event.value) and event.value[1] is None
        elif event.action == "cas":
            has_key = is_pair(event.value) and is_pair(event.value[1])
        elif is_pair(event.value):
            continue  # a register may hold a pair
        else:
            has_key = False
        first_by_has_key.setdefault(has_key, event)
    if len(first_by_has_key) == 2:
        with_key, without_key = first_by_has_key[True], first_by_has_key[False]
        raise HistoryFormatError(
            f"line {without_key.line}: {format_edn(without_key.value)} has no key,"
            f" and {format_edn(with_key.value)} of line"
            f" {with_key.line} is a [key value]; either all values have one or none"
        )
    return True in first_by_has_key


def _split_key_value_pairs(events: list[RecordedEvent]) -> list[RecordedEvent]:
    split_events = []
    for event in events:
        key, value = event.value if is_pair(event.value) else (UNSET, UNSET)
        if key is UNSET and event.type in ("invoke", "ok"):
            value_text = "nothing" if event.value is UNSET else format_edn(event.value)
            raise HistoryFormatError(f"line {event.line}: the value is {value_text}; the others are pairs [key value]")
        split_events.append(
            RecordedEvent(
                event.line, event.process, event.type, event.action, key, value, event.mismatch_value, event.time
            )
        )
    return split_events


def pair_invocations(
    ordered_events: Iterable[tuple[Any, RecordedEvent]],
) -> Iterator[tuple[Any, RecordedEvent, Any, RecordedEvent | None]]:
    """Yields (start, invocation, end, completion) for each operation, by their ends; unfinished ones come last.

    ordered_events: (position, event) pairs, earliest first.
    """
    open_invocations: dict[Any, tuple[Any, RecordedEvent]] = {}
    for position, event in ordered_events:
        open_invocation = open_invocations.pop(event.process, None)
        if event.type == "invoke" and open_invocation is None:
            open_invocations[event.process] = position, event
        elif event.type != "invoke" and open_invocation is not None:
            yield *open_invocation, position, event
        else:
            message_prefix = f"line {event.line}: " + (
                "its process" if event.process is UNSET else f"process {event.process}"
            )
            if open_invocation is None:
                raise HistoryFormatError(f"{message_prefix} has no open operation that could end here")
            raise HistoryFormatError(
                f"{message_prefix} begins an operation,"
                f" and the one of line {open_invocation[1].line} has not ended; a process has one at a"
                " time"
            )
    yield from ((start, invocation, None, None) for start, invocation in open_invocations.values())


def _build_calls_by_key(
    ordered_events: Iterable[tuple[Any, RecordedEvent]], cas_mismatch: bool
) -> dict[Any, list[Call]]:
    calls_by_key: dict[Any, list[Call]] = {}
    for start, invocation, end, completion in pair_invocations(ordered_events):
        if completion is not None:
            _require_same_operation(invocation, completion)
        call = _build_call(start, invocation, end, completion, cas_mismatch)
        if call is not None:
            calls_by_key.setdefault(_event_key(invocation), []).append(call)
    return calls_by_key


def _event_key(event: RecordedEvent) -> Any:
    return "" if event.key is UNSET else event.key


def _validate_event(event: RecordedEvent, model: str) -> None:
    line, event_type, action, value = event.line, event.type, event.action, event.value
    if event_type not in EVENT_TYPES:
        raise HistoryFormatError(f"line {line}: unknown type {event_type!r}; allowed: {', '.join(EVENT_TYPES)}")
    if action not in ACTIONS[model]:
        raise HistoryFormatError(
            f"line {line}: {model} has no function {action!r}; allowed: {', '.join(ACTIONS[model])}"
        )
    for name, field_value in (("process", event.process), ("key", event.key), ("found", event.mismatch_value)):
        if type(field_value) not in SCALAR_TYPES:
            _require_readable(line, name, field_value)
    if event_type in ("info", "fail"):
        return  # their value may be an error message
    if value is UNSET:
        if event_type == "ok" and action in READ_ACTIONS:
            raise HistoryFormatError(
                f"line {line}: the result of this {action} is missing; write `null` or `nil` if it was empty"
            )
        if event_type == "invoke" and action not in READ_ACTIONS:
            raise HistoryFormatError(f"line {line}: the value of this {action} is missing")
        return
    if type(value) not in SCALAR_TYPES:
        _require_readable(line, "value", value)
    if action == "cas":
        if not is_pair(value):
            raise HistoryFormatError(
                f"line {line}: the value of cas is a pair [expected, new], not {format_edn(value)}"
            )
    elif model == "kv-append" and not (isinstance(value, str) or (value is None and action == "get")):
        raise HistoryFormatError(f"line {line}: the value of {action} is a string, not {format_edn(value)}")


def _require_readable(line: int, field_name: str, value: Any) -> None:
    """Raises HistoryFormatError if the value contains an UNREADABLE atom, since two different ones may print alike."""
    stack = [value]
    while stack:
        item = stack.pop()
        if isinstance(item, EdnAtom):
            if item.kind is UNREADABLE:
                raise HistoryFormatError(f"line {line}: {field_name} {format_edn(item)} cannot be read as EDN")
            stack += item.value if type(item.value) is tuple else ()
        elif isinstance(item, dict):
            stack += [*item, *item.values()]
        elif isinstance(item, tuple | frozenset):
            stack += item


def _require_same_operation(invocation: RecordedEvent, completion: RecordedEvent) -> None:
    """Raises HistoryFormatError if a completion contradicts its invocation. It may omit the key and the value."""
    if completion.action != invocation.action or completion.key not in (invocation.key, UNSET):
        raise HistoryFormatError(
            f"line {completion.line}: {completion.action} of key {_event_key(completion)!r}"
            f" ends what began at line {invocation.line} as"
            f" {invocation.action} of key {_event_key(invocation)!r}"
        )
    if (
        completion.type == "ok"
        and completion.action not in READ_ACTIONS
        and completion.value not in (invocation.value, UNSET)
    ):
        raise HistoryFormatError(
            f"line {completion.line}: the {completion.action} of {format_edn(completion.value)}"
            f" ends what began at line {invocation.line} with"
            f" {format_edn(invocation.value)}; repeat the same value, or omit it"
        )
    if completion.action == "cas" and completion.mismatch_value and completion.mismatch_value[0] == invocation.value[0]:
        raise HistoryFormatError(
            f"line {completion.line}: a cas that failed found {format_edn(completion.mismatch_value[0])},"
            " which is what it expected"
        )


def _build_call(
    start: Any, invocation: RecordedEvent, end: Any, completion: RecordedEvent | None, cas_mismatch: bool
) -> Call | None:
    """Makes the Call of an operation; None if it definitely did not happen and proves nothing."""
    outcome = "info" if completion is None else completion.type
    end = None if outcome == "info" else end
    source = CallSource(invocation.process, invocation.line, None if completion is None else completion.line)
    action = invocation.action
    if completion is not None and outcome == "fail":
        if action != "cas" or (
            completion.mismatch_value is None
            and not (cas_mismatch and completion.value in (None, UNSET, invocation.value))
        ):
            return None
        return Call(
            start,
            end,
            "mismatch",
            invocation.value,
            completion.mismatch_value[0] if completion.mismatch_value else UNSET,
            source,
        )
    result = completion.value if completion is not None and outcome == "ok" and action in READ_ACTIONS else None
    if result is None and action == "get":
        result = ""  # a key that was never put holds the empty string
    return Call(start, end, action, None if action in READ_ACTIONS else invocation.value, result, source)
