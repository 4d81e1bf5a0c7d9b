"""Parses and builds MQTT 3.1.1 packets: splits a stream into packets, parses a PUBLISH, and builds a client's packets.

Shared by the bridge for serial boards and the link proxy. Must not do any I/O, and must not trust a length before
checking it, because the bytes may come from anywhere.
"""

from __future__ import annotations

from typing import NamedTuple

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC = 1, 2, 3, 4, 5
SUBSCRIBE, SUBACK, UNSUBSCRIBE, PINGREQ, DISCONNECT = 8, 9, 10, 12, 14
MAX_PACKET_BYTES = 256 * 1024  # Brownout's own packets stay below 5 KB
PROTOCOL_LEVEL = 4  # 3.1.1; version 5 puts properties before the payload and is refused


class PacketError(Exception):
    """Bytes that are not MQTT 3.1.1. The connection that carried them cannot be trusted any further."""


class PublishHeader(NamedTuple):
    """The parts of a PUBLISH, and the payload's offset in the packet."""

    topic: bytes
    qos: int
    packet_id: int  # 0 at QoS 0
    payload_offset: int


def packet_bounds(data: bytes, start: int) -> tuple[int, int]:
    """Returns (offset of the body, end offset) of the packet at `start`. The end is 0 until the packet is complete."""
    available_bytes = len(data)
    if start < available_bytes and not 1 <= data[start] >> 4 <= 14:
        raise PacketError(f"packet type {data[start] >> 4}")
    length = 0
    for index in range(4):
        position = start + 1 + index
        if position >= available_bytes:
            return 0, 0
        byte = data[position]
        length |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            if length > MAX_PACKET_BYTES:
                raise PacketError(f"a packet of {length} bytes; at most {MAX_PACKET_BYTES}")
            end = position + 1 + length
            return position + 1, (end if end <= available_bytes else 0)
    raise PacketError("the remaining length does not end within 4 bytes")


class PacketStream:
    """Splits a byte stream, received in arbitrary chunks, into whole packets."""

    def __init__(self) -> None:
        self._partial_packet = b""

    def feed(self, data: bytes) -> list[tuple[bytes, int]]:
        """Returns (packet, offset of its body) for each newly completed packet. Raises PacketError on invalid data."""
        if self._partial_packet:
            data = self._partial_packet + data
        packets: list[tuple[bytes, int]] = []
        start = 0
        while True:
            body_offset, end = packet_bounds(data, start)
            if not end:
                self._partial_packet = data[start:]
                return packets
            packets.append((data[start:end], body_offset - start))
            start = end


def parse_publish(packet: bytes, body_offset: int) -> PublishHeader:
    """Parses a complete PUBLISH."""
    qos = packet[0] >> 1 & 3
    if qos == 3:
        raise PacketError("QoS 3")
    topic_offset = body_offset + 2
    payload_offset = topic_offset + int.from_bytes(packet[body_offset:topic_offset], "big")
    topic = packet[topic_offset:payload_offset]
    packet_id = 0
    if qos:
        packet_id = int.from_bytes(packet[payload_offset : payload_offset + 2], "big")
        payload_offset += 2
    if topic_offset > len(packet) or payload_offset > len(packet):
        raise PacketError("a PUBLISH whose topic is longer than the packet")
    return PublishHeader(topic, qos, packet_id, payload_offset)


def parse_credentials(packet: bytes, body_offset: int) -> tuple[str, str]:
    """Returns (user, password) of a complete CONNECT, each empty if absent."""
    flags, offset = packet[body_offset + 7], body_offset + 10
    # client, will's topic and message, user, password
    field_flags = [True, flags & 4, flags & 4, flags & 128, flags & 64]
    texts = []
    for is_present in field_flags:
        end = offset + 2 + int.from_bytes(packet[offset : offset + 2], "big") if is_present else offset
        if end > len(packet):
            raise PacketError("a CONNECT with a text that is longer than the packet")
        texts.append(packet[offset + 2 : end].decode(errors="replace"))
        offset = end
    return texts[3], texts[4]


def build_packet(first_byte: int, body: bytes) -> bytes:
    encoded_length, remaining_length = bytearray(), len(body)
    while True:
        remaining_length, byte = remaining_length >> 7, remaining_length & 0x7F
        encoded_length.append(byte | 0x80 if remaining_length else byte)
        if not remaining_length:
            return bytes((first_byte,)) + bytes(encoded_length) + body


def length_prefixed(text: bytes) -> bytes:
    return len(text).to_bytes(2, "big") + text


def build_connect(
    client: str,
    *,
    user: str | None = None,
    password: str | None = None,
    keep_alive_s: int = 10,
    will: tuple[str, bytes] | None = None,
) -> bytes:
    """A CONNECT with a clean session; `will` is (topic, payload), retained, at QoS 1."""
    flags, payload = 0x02, length_prefixed(client.encode())
    if will is not None:
        flags |= 0x04 | 0x08 | 0x20
        payload += length_prefixed(will[0].encode()) + length_prefixed(will[1])
    if user is not None:
        flags |= 0x80
        payload += length_prefixed(user.encode())
        if password is not None:
            flags |= 0x40
            payload += length_prefixed(password.encode())
    variable_header = length_prefixed(b"MQTT") + bytes((PROTOCOL_LEVEL, flags)) + keep_alive_s.to_bytes(2, "big")
    return build_packet(CONNECT << 4, variable_header + payload)


def build_publish(topic: bytes, payload: bytes, *, qos: int = 0, packet_id: int = 0, retain: bool = False) -> bytes:
    encoded_id = packet_id.to_bytes(2, "big") if qos else b""
    return build_packet(PUBLISH << 4 | qos << 1 | int(retain), length_prefixed(topic) + encoded_id + payload)


def build_subscribe(packet_id: int, topics: list[tuple[str, int]]) -> bytes:
    body = b"".join(length_prefixed(topic.encode()) + bytes((qos,)) for topic, qos in topics)
    return build_packet(SUBSCRIBE << 4 | 2, packet_id.to_bytes(2, "big") + body)


def build_acknowledgement(kind: int, packet_id: int) -> bytes:
    """A PUBACK or PUBREC."""
    return bytes((kind << 4, 2)) + packet_id.to_bytes(2, "big")


REFUSED_CONNACK = bytes((CONNACK << 4, 2, 0, 5))  # not authorised
PING_PACKET = bytes((PINGREQ << 4, 0))
DISCONNECT_PACKET = bytes((DISCONNECT << 4, 0))
