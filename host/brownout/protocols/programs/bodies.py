"""Keeps a program's message bodies whole on the simulated network, and lets faults match on their content.

A board's message holds 512 bytes, so protocol.py splits a body into chunks. If each chunk were lost, delayed or
duplicated independently, a long body would hardly ever cross a lossy link, unlike over TCP or MQTT.
"""

from __future__ import annotations

import json
from typing import Any

from brownout_node.core import codec
from brownout_node.core.errors import MessageError

from .protocol import MESSAGE_CHUNK_BYTES, PROGRAM_KIND

TYPE_FIELDS = ("type", "kind")  # where programs usually say what sort of message a body is


class JoinedMessageBody(bytes):
    """All chunks, concatenated. It starts with the first chunk's header, which link rules match against."""

    chunks: list[bytes]


class BodyAssembler:
    def __init__(self) -> None:
        self._chunks_by_sender: dict[str, list[bytes]] = {}  # sender -> the chunks of its latest body sent so far

    def reassemble(self, sender: str, data: bytes) -> bytes | None:
        """Takes a message from a board and returns what to put on the network, or None while chunks are missing."""
        chunks = self._chunks_by_sender.pop(sender, [])
        if not chunks and len(data) <= MESSAGE_CHUNK_BYTES:
            return data
        try:
            *_header, kind, fields = codec.decode_message(data)
        except MessageError:  # a Maelstrom node sends whole lines
            return data
        if kind != PROGRAM_KIND or fields[2] == 1:
            return data
        _number, chunk_index, chunk_count, _payload = fields
        chunks = [*chunks, data] if chunk_index else [data]
        if chunk_index < chunk_count - 1:
            self._chunks_by_sender[sender] = chunks
            return None
        body = JoinedMessageBody(b"".join(chunks))
        body.chunks = chunks
        return body


def has_matching_body(data: bytes, pattern: str) -> bool:
    """Whether this is a program's message whose body matches the pattern, given as JSON."""
    try:
        return matches_pattern(_decode_body(data), json.loads(pattern))
    except (MessageError, ValueError, KeyError):
        return False


def find_type_pattern(data: bytes) -> str:
    """The pattern, as JSON, that selects a program's messages of this one's type; empty if the body names no type."""
    try:
        body = _decode_body(data)
    except (MessageError, ValueError, KeyError):
        return ""
    if isinstance(body, list) and body and isinstance(body[0], str):
        return json.dumps(body[:1])
    if isinstance(body, dict):
        return next((json.dumps({name: body[name]}) for name in TYPE_FIELDS if isinstance(body.get(name), str)), "")
    return ""


def _decode_body(data: bytes) -> Any:
    if data.startswith(b"{"):  # a Maelstrom node sends whole lines
        return json.loads(data)["body"]
    messages = [codec.decode_message(chunk) for chunk in (data.chunks if type(data) is JoinedMessageBody else (data,))]
    return json.loads(b"".join(fields[-1] for *_header, kind, fields in messages if kind == PROGRAM_KIND))


def matches_pattern(value: Any, pattern: Any) -> bool:
    """Whether a JSON value contains everything in the pattern; it may contain more.

    `{"type": "append"}` matches an object with that field. `["append", 2]` matches an array with that prefix, and
    `{"1": 2}` an array with that element at index 1. Patterns can be nested.
    """
    if isinstance(pattern, list):
        return isinstance(value, list) and len(value) >= len(pattern) and all(map(matches_pattern, value, pattern))
    if isinstance(pattern, dict):
        fields = {str(index): element for index, element in enumerate(value)} if isinstance(value, list) else value
        return isinstance(fields, dict) and all(
            key in fields and matches_pattern(fields[key], pattern[key]) for key in pattern
        )
    return bool(value == pattern) and isinstance(value, bool) == isinstance(pattern, bool)
