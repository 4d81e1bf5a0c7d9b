"""Tells what a simulated board's program sends, reads and stores, for a search's cues and a counterexample's story.

Must not change the run.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from enum import Enum, auto
from typing import NamedTuple

from .....on_gateway.mqtt_packets import PUBLISH, PacketError, PacketStream, parse_publish

SHAPE_WORDS = 4
WORD = re.compile(r"[A-Za-z_]{2,}")


class ActionKind(Enum):
    SENDS = auto()
    READS = auto()  # `data` has the bytes as they came from the socket
    WRITES_FLASH = auto()
    WRITES_NVS = auto()  # `data` has the key and the value
    LOSES_POWER = auto()


class BoardAction(NamedTuple):
    """Something that a simulated board has just done, such as sending or writing to flash.

    topic: of an MQTT message. operation_count: how many flash operations the board has made in this turn.
    """

    board: str
    kind: ActionKind
    data: bytes = b""
    topic: bytes = b""
    operation_count: int = 0


class SocketKind(Enum):
    BROKER = auto()
    PEER = auto()  # TCP to another board
    RADIO = auto()  # UDP or ESP-NOW


ActionListener = Callable[[BoardAction], None]


def find_shape(text: str) -> str:
    """Its first few words. Texts that differ only in numbers, boards and later words have the same."""
    return " ".join(WORD.findall(text)[:SHAPE_WORDS])


class MessageReader:
    """Finds the program's messages in what it writes to one socket."""

    def __init__(self, kind: SocketKind) -> None:
        self._kind = kind
        self._packets = PacketStream()
        self._is_introduced = False

    def feed(self, data: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields the topic, if there is one, and the payload of each message that is complete now."""
        if self._kind is SocketKind.BROKER:
            yield from self._iter_publications(data)
            return
        # The stand-ins begin each datagram with a line for the lab, and each stream between boards too.
        if self._kind is SocketKind.RADIO or not self._is_introduced:
            data = data.partition(b"\n")[2]
        self._is_introduced = True
        if data:
            yield b"", data

    def _iter_publications(self, data: bytes) -> Iterator[tuple[bytes, bytes]]:
        try:
            for packet, body_offset in self._packets.feed(data):
                if packet[0] >> 4 == PUBLISH:
                    header = parse_publish(packet, body_offset)
                    yield header.topic, packet[header.payload_offset :]
        except PacketError:  # the program speaks something else
            self._packets = PacketStream()
