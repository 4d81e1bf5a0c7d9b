"""Reads the events of a history that another tool recorded, from EDN, JSON or Jepsen's log.

docs/guides/histories.md shows each format. Fields that no model needs are skipped. An unreadable line raises a
HistoryFormatError that names it. This module must not know about models, or which events belong together: recorded.py
handles that.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from ...util.text_decoding import explain_typographic_characters
from . import edn
from .edn import FALSE, FLOAT, KEYWORD, MAX_DEPTH, MAX_TOKEN_LENGTH, TAGGED, TRUE, EdnAtom, EdnError
from .models import UNSET

MAX_OPERATIONS = 2_000_000
EVENT_TYPES = ("invoke", "ok", "fail", "info")
FORMAT_BY_EXTENSION = {".log": "jepsen-log", ".edn": "edn", ".jsonl": "jsonl", ".json": "jsonl", ".ndjson": "jsonl"}
LINE_NUMBER = re.compile(r"\s*(\d+)(?:[:.)]|\s*[|\u2502\u2192]|\s)\s*")
NEMESIS = EdnAtom(KEYWORD, "nemesis")


class HistoryFormatError(Exception):
    """A line is not valid in this format. The message names the line and says what is allowed."""


class RecordedEvent(NamedTuple):
    """One line of a history. process, action, key and value are UNSET (which is not nil) if the line lacks them.

    mismatch_value: a tuple with the value that a failed compare-and-set saw instead; empty if that value was not
    recorded.
    time: as recorded. is_final: Maelstrom's mark on the reads that it makes once the system has had time to converge.
    """

    line: int
    process: Any
    type: str
    action: str
    key: Any
    value: Any
    mismatch_value: tuple[Any, ...] | None = None
    time: Any = None
    is_final: bool = False


def parse_events(text: str, file_format: str) -> Iterator[RecordedEvent]:
    """Yields every event in order, the nemesis's too. Raises HistoryFormatError at the first unreadable line."""
    refuse_line_numbers(text)
    invocation_count = text.count("invoke")
    if invocation_count > MAX_OPERATIONS:
        first_excess = next(islice(re.finditer("invoke", text), MAX_OPERATIONS, None))
        line_number = text.count("\n", 0, first_excess.start()) + 1
        raise HistoryFormatError(
            f"line {line_number}: operation {MAX_OPERATIONS + 1:,} begins here; the limit is {MAX_OPERATIONS:,}"
        )
    return PARSERS_BY_FORMAT[file_format](text)


def refuse_line_numbers(text: str) -> None:
    """Raises HistoryFormatError for a history that was copied with its line numbers, as `cat -n` prints them."""
    number = LINE_NUMBER.match(text)
    if number and guess_format(text) is None and guess_format(text[number.end() :]):
        raise HistoryFormatError(f"line 1: it begins with its number, {number[1]}; remove the line numbers")


def guess_format(text: str) -> str | None:
    """Guesses the format from the beginning of a text."""
    match = FORMAT_SIGNATURE.match(text)
    return None if match is None else match.lastgroup.replace("_", "-") if match.lastgroup else None


class _LineCounter:
    """Converts offsets in a text to line numbers. Offsets must be given in increasing order."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._line_number, self._offset = 1, 0

    def line_number_at(self, offset: int) -> int:
        self._line_number += self._text.count("\n", self._offset, offset)
        self._offset = offset
        return self._line_number

    def quote_line_at(self, offset: int) -> str:
        """The line at that offset, shortened for a message."""
        start = self._text.rfind("\n", 0, offset) + 1
        end = self._text.find("\n", offset, start + 200)
        return quote_shortened(self._text[start : end if end >= 0 else start + 200])


def quote_shortened(line: str) -> str:
    text = line.strip()
    return repr(text if len(text) <= 80 else text[:77] + "...")


# Operations that are written as maps, in EDN or JSON.


def _keyword_name(value: Any) -> Any:
    """Converts a keyword, or a string such as ":read", to a plain string."""
    if isinstance(value, EdnAtom):
        return value.value if value.kind is KEYWORD else value
    return value.removeprefix(":") if isinstance(value, str) else value


def _event_from_map(
    line_number: int, fields: dict[Any, Any], field_keys: tuple[Any, ...], convert_value: Callable[[Any], Any]
) -> RecordedEvent:
    process, action = fields.get(field_keys[0], UNSET), _keyword_name(fields.get(field_keys[2], UNSET))
    if (event_type := _keyword_name(fields.get(field_keys[1], UNSET))) is UNSET:
        raise HistoryFormatError(f"line {line_number}: no 'type'; {REQUIRED_FIELDS_HINT}")
    mismatch_value: tuple[Any, ...] | None = None
    if event_type == "fail":
        recorded_value = fields.get(field_keys[5], UNSET)
        if recorded_value is not UNSET or _keyword_name(fields.get(field_keys[6])) == "mismatch":
            mismatch_value = () if recorded_value is UNSET else (convert_value(recorded_value),)
    key, value = fields.get(field_keys[3], UNSET), fields.get(field_keys[4], UNSET)
    time, is_final = fields.get(field_keys[7]), field_keys[8] in fields and convert_value(fields[field_keys[8]]) == TRUE
    return RecordedEvent(
        line_number,
        convert_value(process),
        event_type,
        action,
        convert_value(key),
        convert_value(value),
        mismatch_value,
        time,
        is_final,
    )


REQUIRED_FIELDS_HINT = "required: process, type, f and, unless there is only one register, key"
FIELD_NAMES = ("process", "type", "f", "key", "value", "found", "error", "time", "final?")
FIELD_KEYWORDS = tuple(EdnAtom(KEYWORD, name) for name in FIELD_NAMES)


def _parse_edn_events(text: str) -> Iterator[RecordedEvent]:
    line_counter = _LineCounter(text)
    try:
        for offset, value in edn.parse_values(text, unwrap=True):
            line_number = line_counter.line_number_at(offset)
            if isinstance(value, EdnAtom) and value.kind is TAGGED:
                value = value.value[1]  # a record, such as #jepsen.history.Op
            if isinstance(value, dict):
                yield _event_from_map(line_number, value, FIELD_KEYWORDS, lambda field_value: field_value)
            elif isinstance(value, tuple) and not isinstance(value, EdnAtom) and len(value) == 4:
                process, event_type, action, operation_value = value
                yield RecordedEvent(
                    line_number, process, _keyword_name(event_type), _keyword_name(action), UNSET, operation_value
                )
            else:
                raise HistoryFormatError(
                    f"line {line_number}: {quote_shortened(edn.format_edn(value))} is not an"
                    " EDN map of an operation (it is not a map);"
                    f" {EDN_HINT}"
                )
    except EdnError as error:
        quoted_line = line_counter.quote_line_at(error.position)
        line_number = text.count("\n", 0, error.position) + 1
        raise HistoryFormatError(
            f"line {line_number}: {quoted_line} is not an EDN map of an operation ({error}); {EDN_HINT}"
        ) from None


EDN_HINT = 'expected `{:process 0, :type :invoke, :f :put, :key "k", :value "v"}`'


# JSON has no keywords, and one kind of number: 1 and 1.0 are the same.

WHITESPACE = re.compile(r"[ \t\r\n]*+")


def _parse_json_events(text: str) -> Iterator[RecordedEvent]:
    """Reads a sequence of JSON objects, or one array of them."""
    decoder = json.JSONDecoder(object_pairs_hook=_dict_without_duplicates, parse_float=_parse_json_float)
    line_counter = _LineCounter(text)
    offset = _skip_whitespace(text, 0)
    is_array = text[offset : offset + 1] == "["
    offset = _skip_whitespace(text, offset + 1) if is_array else offset
    is_closed = is_array and text[offset : offset + 1] == "]"
    while offset < len(text) and not is_closed:
        line_number = line_counter.line_number_at(offset)
        try:
            fields, end = decoder.raw_decode(text, offset)
            if not isinstance(fields, dict):
                raise ValueError("it is not an object")
            if end - offset > 2 * MAX_DEPTH:
                _require_size_limits(fields)
            offset = _skip_whitespace(text, end)
            if is_array:
                is_closed = text[offset : offset + 1] == "]"
                if not is_closed and text[offset : offset + 1] != ",":
                    raise ValueError("it is not followed by a comma or the end of the array")
                offset = _skip_whitespace(text, offset + 1)
        except (ValueError, RecursionError) as error:
            reason = (
                f"nested deeper than {MAX_DEPTH}, which is the limit" if isinstance(error, RecursionError) else error
            )
            reason = explain_typographic_characters(line_counter.quote_line_at(offset)[1:-1]) or reason
            raise HistoryFormatError(
                f"line {line_number}: {line_counter.quote_line_at(offset)} is not a JSON object ({reason}); expected"
                ' `{"process": 0, "type": "invoke", "f": "write", "key": "k", "value": "v"}`'
            ) from None
        yield _event_from_map(line_number, fields, FIELD_NAMES, _json_to_edn)
    if is_array and (not is_closed or offset < len(text)):
        raise HistoryFormatError(
            f"line {line_counter.line_number_at(offset)}: "
            + ("text follows the array" if is_closed else "the array is not closed")
        )


def _skip_whitespace(text: str, offset: int) -> int:
    return WHITESPACE.match(text, offset).end()  # type: ignore[union-attr]


def _dict_without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) != len(pairs):
        raise ValueError("it has a duplicate member")
    return members


def _parse_json_float(text: str) -> Any:
    value = float(text)
    return int(value) if value.is_integer() else EdnAtom(FLOAT, value)


def _require_size_limits(document: Any) -> None:
    values_at_depth = [document]
    for _ in range(MAX_DEPTH):
        children = [child for value in values_at_depth if isinstance(value, dict) for child in value.values()]
        children += [child for value in values_at_depth if isinstance(value, list) for child in value]
        if any(isinstance(value, str) and len(value) > MAX_TOKEN_LENGTH for value in children):
            raise ValueError(f"a string has more than {MAX_TOKEN_LENGTH:,} characters, which is the limit")
        if not children:
            return
        values_at_depth = children
    raise RecursionError


def _json_to_edn(value: Any) -> Any:
    """Converts a JSON value to its EDN equivalent, which can be compared and hashed."""
    if isinstance(value, bool):
        return TRUE if value else FALSE
    if isinstance(value, list):
        return tuple([item if type(item) is int else _json_to_edn(item) for item in value])
    return (
        edn.HashableMap({name: _json_to_edn(item) for name, item in value.items()})
        if isinstance(value, dict)
        else value
    )


# Jepsen's log has `process type function value` separated by tabs, followed by the reason for a failure. Each version
# of Jepsen puts a different prefix before that; history.txt has none.

LOG_ENTRY_PREFIX = r"(?:\d{4}-[^\t]*\t)?(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)\b"
LOG_ENTRY = re.compile(LOG_ENTRY_PREFIX)
JEPSEN_ENTRY = re.compile(rf"(?:{LOG_ENTRY_PREFIX}.*?)?\bjepsen\.(?:util|print)(?: -|:)?[ \t](.*)")
NEMESIS_LINE = re.compile(r"(?:^|\s):nemesis\s")
JEPSEN_LINE = re.compile(r"\s*(\d+)\s+:(\w+)\s+:?([^\s:]+)\s+(\S.*)")
OPERATION_START = re.compile(r"\s*\d+\s+:\w")


def _parse_jepsen_log(text: str) -> Iterator[RecordedEvent]:
    """Reads the operations in a Jepsen log. Skips other entries, and their continuation lines."""
    value_cache: dict[str, Any] = {}
    may_continue = False  # whether the previous entry may continue on this line
    for line_number, line in enumerate(text.split("\n"), 1):
        message, is_entry = _extract_log_message(line)
        match = JEPSEN_LINE.match(message)
        if match is None and NEMESIS_LINE.match(message):
            may_continue = True
            yield RecordedEvent(line_number, NEMESIS, "info", "", UNSET, UNSET)
            continue
        if match is None:
            if not message.strip() and not is_entry:
                continue
            if OPERATION_START.match(message) or not (is_entry or may_continue):
                raise HistoryFormatError(
                    f"line {line_number}: {quote_shortened(line)} is not a line of a Jepsen log; expected"
                    " `INFO  jepsen.util - PROCESS :TYPE :FUNCTION VALUE`"
                )
            may_continue = True
            continue
        process, event_type, action, rest = match.groups()
        value_text, *failure_reason = rest.split("\t", 1)
        may_continue = bool(failure_reason)
        if value_text not in value_cache:
            if len(value_cache) > edn.MAX_CACHED_TOKENS:
                value_cache.clear()
            value_cache[value_text] = _parse_log_value(value_text, event_type, line_number)
        yield RecordedEvent(line_number, int(process), event_type, action, UNSET, value_cache[value_text])


def _extract_log_message(line: str) -> tuple[str, bool]:
    """(message, whether the line begins an entry). The message is empty for entries that are not Jepsen's own."""
    if line.startswith("{"):  # a log of JSON objects
        try:
            entry = json.loads(line)
        except (ValueError, RecursionError):
            return line, False
        is_jepsen_entry = str(entry.get("logger_name")) in ("jepsen.util", "jepsen.print")
        return str(entry.get("message")) if is_jepsen_entry else "", True
    match = JEPSEN_ENTRY.match(line)
    if match is not None:
        return match[1], True
    return ("", True) if LOG_ENTRY.match(line) else (line, False)


def _parse_log_value(text: str, event_type: str, line_number: int) -> Any:
    """Reads the value of a line. For `fail` and `info` it may be anything."""
    try:
        values = [value for _, value in edn.parse_values(text)]
        if len(values) == 1 or (values and event_type in ("fail", "info")):
            return values[0]
        problem = "it is not one whole EDN value"
    except EdnError as error:
        problem = str(error)
    if event_type in ("fail", "info"):
        return UNSET
    raise HistoryFormatError(f"line {line_number}: {quote_shortened(text)}: {problem}")


PARSERS_BY_FORMAT: dict[str, Callable[[str], Iterator[RecordedEvent]]] = {
    "jepsen-log": _parse_jepsen_log,
    "edn": _parse_edn_events,
    "jsonl": _parse_json_events,
}
FORMAT_SIGNATURE = re.compile(
    rf"""(?:[\s,]|;[^\n]*+)*+(?:
    (?P<jsonl>\[\s*+\]|\[?\s*+\{{\s*+["}}])
    |(?P<edn>[\[({{\#])
    |(?P<jepsen_log>{LOG_ENTRY_PREFIX}|jepsen\.util\b|(?:\d+|:nemesis)\s+:\w))""",
    re.VERBOSE,
)
