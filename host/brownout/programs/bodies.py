"""Lets the pieces of a long body cross the simulated network as one message.

A board's messages hold 512 bytes, so protocol.py cuts a body into pieces. If each piece were lost, delayed or
duplicated by itself, a long body would hardly ever pass a lossy link, unlike over TCP or MQTT.
"""

from __future__ import annotations

from brownout_node.core import codec
from brownout_node.core.errors import MessageError

from .protocol import PIECE_BYTES, SAID


class Body(bytes):
    """All pieces in a row. It begins with the first one's header, which is what rules of links look at."""

    pieces: list[bytes]


class Bodies:
    def __init__(self) -> None:
        self._begun: dict[str, list[bytes]] = {}  # sender -> the pieces that it has sent of its latest body

    def whole(self, sender: str, data: bytes) -> bytes | None:
        """What leaves the board now that it has sent this message; None while pieces are missing."""
        pieces = self._begun.pop(sender, [])
        if not pieces and len(data) <= PIECE_BYTES:
            return data
        try:
            *_header, kind, fields = codec.decode_message(data)
        except MessageError:  # a node of Maelstrom sends whole lines
            return data
        if kind != SAID or fields[2] == 1:
            return data
        _number, place, count, _part = fields
        pieces = [*pieces, data] if place else [data]
        if place < count - 1:
            self._begun[sender] = pieces
            return None
        body = Body(b"".join(pieces))
        body.pieces = pieces
        return body
