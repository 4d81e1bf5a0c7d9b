"""Parses and builds MQTT 3.1.1 packets: splits a stream into packets, parses a PUBLISH, and builds a client's packets.

Shared by the bridge for serial boards and the link proxy. Must not do any I/O, and must not trust a length before
checking it, because the bytes may come from anywhere.
"""

from __future__ import annotations

from typing import NamedTuple

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC = 1, 2, 3, 4, 5
SUBSCRIBE, SUBACK, PINGREQ, DISCONNECT = 8, 9, 12, 14
MAX_PACKET = 256 * 1024  # bytes; Brownout's own packets stay below 5 KB
PROTOCOL_LEVEL = 4  # 3.1.1; version 5 puts properties before the payload and is refused


class PacketError(Exception):
    """Bytes that are not MQTT 3.1.1. The connection that carried them cannot be trusted any further."""


class Publish(NamedTuple):
    """The parts of a PUBLISH; `payload_at` is the payload's offset in the packet."""

    topic: bytes
    qos: int
    packet_id: int  # 0 at QoS 0
    payload_at: int


def packet_end(data: bytes, start: int) -> tuple[int, int]:
    """Returns (offset of the body, end offset) of the packet at `start`. The end is 0 until the packet is complete."""
    available = len(data)
    if start < available and not 1 <= data[start] >> 4 <= 14:
        raise PacketError(f"packet type {data[start] >> 4}")
    length = 0
    for index in range(4):
        position = start + 1 + index
        if position >= available:
            return 0, 0
        byte = data[position]
        length |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            if length > MAX_PACKET:
                raise PacketError(f"a packet of {length} bytes; at most {MAX_PACKET}")
            end = position + 1 + length
            return position + 1, (end if end <= available else 0)
    raise PacketError("the remaining length does not end within 4 bytes")


class PacketStream:
    """Splits a byte stream, received in arbitrary chunks, into whole packets."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> list[tuple[bytes, int]]:
        """Returns (packet, offset of its body) for each newly completed packet. Raises PacketError on invalid data."""
        if self._rest:
            data = self._rest + data
        packets: list[tuple[bytes, int]] = []
        start = 0
        while True:
            body, end = packet_end(data, start)
            if not end:
                self._rest = data[start:]
                return packets
            packets.append((data[start:end], body - start))
            start = end


def parse_publish(packet: bytes, body: int) -> Publish:
    """Parses a complete PUBLISH. `body` is the offset of its body."""
    qos = packet[0] >> 1 & 3
    if qos == 3:
        raise PacketError("QoS 3")
    topic_at = body + 2
    payload_at = topic_at + int.from_bytes(packet[body:topic_at], "big")
    topic = packet[topic_at:payload_at]
    packet_id = 0
    if qos:
        packet_id = int.from_bytes(packet[payload_at : payload_at + 2], "big")
        payload_at += 2
    if topic_at > len(packet) or payload_at > len(packet):
        raise PacketError("a PUBLISH whose topic is longer than the packet")
    return Publish(topic, qos, packet_id, payload_at)


def credentials(packet: bytes, body: int) -> tuple[str, str]:
    """Returns (user, password) of a complete CONNECT, each empty if absent. `body` is the offset of its body."""
    flags, at = packet[body + 7], body + 10
    fields = [True, flags & 4, flags & 4, flags & 128, flags & 64]  # client, will's topic and message, user, password
    texts = []
    for there in fields:
        end = at + 2 + int.from_bytes(packet[at : at + 2], "big") if there else at
        if end > len(packet):
            raise PacketError("a CONNECT with a text that is longer than the packet")
        texts.append(packet[at + 2 : end].decode(errors="replace"))
        at = end
    return texts[3], texts[4]


def client_id(packet: bytes, body: int) -> str:
    """The client identifier of a whole CONNECT of MQTT 3.1, 3.1.1 or 5; empty if the packet is something else."""
    at = body + 2 + int.from_bytes(packet[body : body + 2], "big")  # after the protocol name
    if packet[0] >> 4 != CONNECT or at + 6 > len(packet):
        return ""
    has_properties, at = packet[at] == 5, at + 4
    if has_properties:  # their length is encoded like a packet's
        end = packet_end(packet[:1] + packet[at:], 0)[1]
        at = at + end - 1 if end else len(packet)
    return packet[at + 2 : at + 2 + int.from_bytes(packet[at : at + 2], "big")].decode(errors="replace")


def _packet(first: int, body: bytes) -> bytes:
    length, size = bytearray(), len(body)
    while True:
        size, byte = size >> 7, size & 0x7F
        length.append(byte | 0x80 if size else byte)
        if not size:
            return bytes((first,)) + bytes(length) + body


def _text(text: bytes) -> bytes:
    return len(text).to_bytes(2, "big") + text


def connect(
    client: str,
    *,
    user: str | None = None,
    password: str | None = None,
    keep_alive_s: int = 10,
    will: tuple[str, bytes] | None = None,
) -> bytes:
    """A CONNECT with a clean session; `will` is (topic, payload), retained, at QoS 1."""
    flags, payload = 0x02, _text(client.encode())
    if will is not None:
        flags |= 0x04 | 0x08 | 0x20
        payload += _text(will[0].encode()) + _text(will[1])
    if user is not None:
        flags |= 0x80
        payload += _text(user.encode())
        if password is not None:
            flags |= 0x40
            payload += _text(password.encode())
    head = _text(b"MQTT") + bytes((PROTOCOL_LEVEL, flags)) + keep_alive_s.to_bytes(2, "big")
    return _packet(CONNECT << 4, head + payload)


def publish(topic: bytes, payload: bytes, *, qos: int = 0, packet_id: int = 0, retain: bool = False) -> bytes:
    number = packet_id.to_bytes(2, "big") if qos else b""
    return _packet(PUBLISH << 4 | qos << 1 | int(retain), _text(topic) + number + payload)


def subscribe(packet_id: int, topics: list[tuple[str, int]]) -> bytes:
    body = b"".join(_text(topic.encode()) + bytes((qos,)) for topic, qos in topics)
    return _packet(SUBSCRIBE << 4 | 2, packet_id.to_bytes(2, "big") + body)


def acknowledge(kind: int, packet_id: int) -> bytes:
    """A PUBACK or PUBREC."""
    return bytes((kind << 4, 2)) + packet_id.to_bytes(2, "big")


REFUSED = bytes((CONNACK << 4, 2, 0, 5))  # not authorised
PING = bytes((PINGREQ << 4, 0))
GOODBYE = bytes((DISCONNECT << 4, 0))
