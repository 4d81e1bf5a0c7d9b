"""Decodes telemetry from bytes to events, and checks each event against the schema.

Pure: no threads, no sockets. Must not compare events with each other; history/events.py and history/outliers.py do
that.
"""

from __future__ import annotations

import contextlib
import io
from collections.abc import Sequence
from functools import cache
from typing import Any

import cbor2

from ...history.events import decode_omitted_events
from ...history.types import MAX_UPTIME_MS
from ...protocols.programs.lines import TELL_EVENT, decode_tell_event
from ...protocols.registry import EVENTS

HEADER_FIELD_COUNT = 5
# Kinds that need more than a type check: their fields depend on the sequence number, or come from a program.
SPECIALLY_CHECKED_KINDS = ("boot", "lost_events", "left_out", TELL_EVENT)
DIGEST_BYTES = 8

FieldSpec = tuple[str, tuple[type, ...], int, int]  # name, types, minimum and maximum of a number or a length


class EventError(Exception):
    """Some of the bytes are not valid events. The message describes the first invalid one.

    events: the valid ones. count: how many are invalid. invalid_ids: (boot, sequence), where the header is valid.
    """

    def __init__(
        self, message: str, events: list[tuple[Any, ...]], count: int = 1, invalid_ids: Sequence[tuple[int, int]] = ()
    ) -> None:
        super().__init__(message)
        self.events = events
        self.count = count
        self.invalid_ids = invalid_ids


MAX_NUMBER = 2**63 - 1  # the largest number on the wire, and in a column of the record
MAX_BOOT = 2**30  # a board that has lost its boot count restarts it between 2**28 and 2**29
# Letter -> types, minimum, maximum: of a number, or of the length of a text or bytes.
_FIELD_TYPES: dict[str, tuple[tuple[type, ...], int, int]] = {
    "u": ((int,), 0, MAX_NUMBER),
    "i": ((int,), -MAX_NUMBER, MAX_NUMBER),
    "o": ((bool,), 0, 0),
    "f": ((float,), 0, 0),
    "k": ((str,), 1, 32),
    "t": ((str,), 0, 64),
    "v": ((str, type(None)), 0, 64),
    "d": ((bytes, type(None)), DIGEST_BYTES, DIGEST_BYTES),
    "b": ((bytes,), 0, 400),
}
MAX_ERROR_MESSAGE_LENGTH = 200  # characters of an error message, which may quote arbitrary input


@cache
def _parse_field_specs(spec: str) -> tuple[FieldSpec, ...]:
    """(name, types, minimum, maximum) of each field of a row."""
    parts = [column.partition(":") for column in spec.split()]
    return tuple((name, *_FIELD_TYPES[letter]) for name, _, letter in parts)


DecodedEvent = tuple[int, int, int, int, str, dict[str, Any]]
_HEADER_SPECS: tuple[FieldSpec, ...] = (
    ("boot", (int,), 0, MAX_BOOT),
    ("sequence", (int,), 1, MAX_NUMBER),
    ("now_ms", (int,), 0, MAX_UPTIME_MS),
    ("stamp", (int,), 0, MAX_NUMBER),
    ("kind", (int,), -(2**64), 2**64),  # any CBOR integer: an unknown kind leaves the header valid
)


def _is_valid_field(value: Any, spec: FieldSpec) -> bool:
    _name, types, minimum, maximum = spec
    value_type = type(value)
    size = value if value_type is int else len(value) if value_type in (str, bytes) else minimum
    return value_type in types and bool(minimum <= size <= maximum)


def _validated_header(item: Any) -> list[int]:
    if type(item) is not list or len(item) < HEADER_FIELD_COUNT:
        raise ValueError("not an array with an event's header")
    header = item[:HEADER_FIELD_COUNT]
    if not all(map(_is_valid_field, header, _HEADER_SPECS)):
        raise ValueError("a header whose fields are not unsigned integers")
    return header


def decode_event(item: Any) -> DecodedEvent:
    """Decodes the array of one event. Raises ValueError if it does not match the schema."""
    boot, sequence, now_ms, stamp, kind_number = _validated_header(item)
    try:
        row = EVENTS[kind_number]
    except KeyError:
        raise ValueError(f"unknown event kind {kind_number}") from None
    name, specs = row[1], _parse_field_specs(row[2])
    values = item[HEADER_FIELD_COUNT:]
    if len(values) != len(specs):
        raise ValueError(f"{name} with {len(values)} fields; it has {len(specs)}")
    fields: dict[str, Any] = {}
    for spec, value in zip(specs, values, strict=True):
        if not _is_valid_field(value, spec):
            raise ValueError(f"{name}.{spec[0]} is {value!r}")
        fields[spec[0]] = value.hex() if type(value) is bytes else value
    if name == "boot" and sequence != 1:
        raise ValueError(f"boot as event {sequence}; it is always the first")
    if name == "lost_events" and not 1 <= fields["first"] <= fields["last"] < sequence:
        raise ValueError(f"event {sequence} says that {fields['first']} to {fields['last']} were lost before it")
    if name == "left_out":
        decode_omitted_events(sequence, fields["events"])
    if name == TELL_EVENT:
        name, fields = decode_tell_event(*values)
    return boot, sequence, now_ms, stamp, name, fields


def decode_event_arrays(data: bytes) -> list[Any]:
    """Returns the array of each event without checking the schema. Raises ValueError or CBORError for invalid CBOR.

    Wraps the batch in one array of indefinite length, so that the decoder is called only once.
    """
    stream = io.BytesIO(b"\x9f" + data + b"\xff")
    items: list[Any] = cbor2.CBORDecoder(stream).decode()
    if stream.tell() != len(data) + 2:
        raise ValueError("a break among the events")
    return items


def decode_events(data: bytes) -> list[DecodedEvent]:
    """Returns (boot, sequence, now_ms, stamp, kind, fields) of each event. Raises EventError if any is invalid.

    Decoding stops at invalid CBOR, because the start of the next event cannot be found after it.
    """
    stream = io.BytesIO(data)
    decoder = cbor2.CBORDecoder(stream)
    events: list[DecodedEvent] = []
    errors: list[str] = []
    invalid_ids: list[tuple[int, int]] = []
    while (offset := stream.tell()) < len(data):
        item = None
        try:
            item = decoder.decode()
            events.append(decode_event(item))
        except Exception as error:  # CBOR tags for dates, fractions and patterns each raise their own errors
            errors.append(f"event at byte {offset} of {len(data)}: {error}"[:MAX_ERROR_MESSAGE_LENGTH])
            if item is None:
                break
            with contextlib.suppress(ValueError):
                boot, sequence, *_rest = _validated_header(item)
                invalid_ids.append((boot, sequence))
    if errors:
        raise EventError(errors[0], list(events), len(errors), invalid_ids)
    return events
