"""Reads what Brownout needs to know from the traffic of any MQTT client: 3.1, 3.1.1 or 5, with packets of any size.

Must not do any I/O, and must not trust a length before checking it.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace

from brownout.on_gateway.mqtt_packets import (
    CONNACK,
    CONNECT,
    MAX_PACKET_BYTES,
    SUBSCRIBE,
    UNSUBSCRIBE,
    PacketError,
    build_packet,
    length_prefixed,
)

MAX_BODY_BYTES = 4096  # how much of a packet is read, unless it lists topic filters; the rest is only counted
MQTT_5 = 5  # protocol levels
MQTT_3_1_1 = 4
PROTOCOL_NAMES = {3: "MQTT 3.1", MQTT_3_1_1: "MQTT 3.1.1", MQTT_5: "MQTT 5"}
BRIDGE_BIT = 0x80  # mosquitto sets it in the level when it logs in as a bridge
CLEAN_FLAG, WILL_FLAG, USER_FLAG = 0x02, 0x04, 0x80
SESSION_PRESENT_FLAG = 0x01  # of a CONNACK, except in MQTT 3.1
# Why a login is refused -> CONNACK's code in MQTT 3 and in MQTT 5.
REFUSAL_CODES = {"not authorised": (5, 0x87), "unavailable": (3, 0x88)}
NO_ANSWER = "no answer"  # the broker takes the connection, and never sends a CONNACK
CLOSED = "closed"  # the connection is closed in place of a CONNACK, as by a proxy whose broker is down
CLOSED_AFTERWARDS = "closed afterwards"  # the broker accepts a board's next login, and then dies
LOGIN_FAULTS = (*REFUSAL_CODES, NO_ANSWER, CLOSED, CLOSED_AFTERWARDS)
MAX_KEEP_ALIVE_S = 0xFFFF
SESSION_EXPIRY, TOPIC_ALIASES, NO_LOCAL = "session expiry", "topic aliases", "No Local"  # parts of MQTT 5
NO_LOCAL_OPTION = 0x04
# The numbers among CONNECT's properties: identifier -> size, and the feature that any value but 0 asks for.
NUMERIC_PROPERTIES = {0x11: (4, SESSION_EXPIRY), 0x22: (2, TOPIC_ALIASES), 0x21: (2, ""), 0x27: (4, "")}
NUMERIC_PROPERTIES.update({0x17: (1, ""), 0x19: (1, "")})
USER_PROPERTY = 0x26  # two strings; the remaining ones have one


class FieldReader:
    """Reads the fields of a packet's body in turn. Raises PacketError if the body ends too early."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self.offset = 0

    def read_bytes(self, count: int) -> bytes:
        self.offset += count
        if self.offset > len(self._body):
            raise PacketError("a field is longer than its packet")
        return self._body[self.offset - count : self.offset]

    def read_integer(self, size: int) -> int:
        return int.from_bytes(self.read_bytes(size), "big")

    def read_string(self) -> bytes:
        return self.read_bytes(self.read_integer(2))

    def read_length(self) -> int:
        """Reads an integer of one to four bytes, as in the length of a packet."""
        length = 0
        for shift in range(0, 28, 7):
            byte = self.read_integer(1)
            length |= (byte & 0x7F) << shift
            if byte < 0x80:
                return length
        raise PacketError("a length does not end within 4 bytes")

    def skip_properties(self, level: int) -> None:
        if level == MQTT_5:
            self.read_bytes(self.read_length())

    def read_rest(self) -> bytes:
        return self.read_bytes(len(self._body) - self.offset)


class PacketScanner:
    """Finds the packets in one direction of a connection. After bytes that are not MQTT it finds no more."""

    def __init__(self) -> None:
        self._buffer = b""
        self._bytes_to_skip = 0
        self._is_lost = False

    @property
    def is_between_packets(self) -> bool:
        return not (self._buffer or self._bytes_to_skip)

    def feed(self, data: bytes) -> list[tuple[int, bytes]]:
        """Returns (first byte, start of the body) for each new packet."""
        skipped = min(self._bytes_to_skip, len(data))
        self._bytes_to_skip -= skipped
        buffer, start = b"" if self._is_lost else self._buffer + data[skipped:], 0
        packets = []
        while start < len(buffer):
            header = FieldReader(buffer[start + 1 : start + 5])
            try:
                length = header.read_length()
            except PacketError:
                self._is_lost = len(buffer) - start >= 5
                break
            body_offset = start + 1 + header.offset
            lists_filters = buffer[start] >> 4 in (SUBSCRIBE, UNSUBSCRIBE)
            wanted_bytes = min(length, MAX_PACKET_BYTES if lists_filters else MAX_BODY_BYTES)
            body = buffer[body_offset : body_offset + wanted_bytes]
            if len(body) < wanted_bytes:
                break
            packets.append((buffer[start], body))
            start = body_offset + length
        self._bytes_to_skip += max(0, start - len(buffer))
        self._buffer = buffer[start:]
        return packets


@dataclass(frozen=True)
class Login:
    """A CONNECT. properties, after_client_id: those parts of it as they were sent."""

    level: int
    flags: int
    keep_alive_s: int
    properties: bytes
    client_id: bytes
    after_client_id: bytes
    will_topic: bytes = b""
    will_payload: bytes = b""
    is_bridge: bool = False

    @property
    def keeps_session(self) -> bool:
        """Whether it asks the broker to keep its subscriptions when the connection ends."""
        return SESSION_EXPIRY in self.list_features() if self.level == MQTT_5 else not self.flags & CLEAN_FLAG

    def build_answer(self, refusal: str = "") -> bytes:
        """A CONNACK without a session. refusal: a key of REFUSAL_CODES, unless the login is accepted."""
        old_code, new_code = REFUSAL_CODES[refusal] if refusal else (0, 0)
        return build_packet(CONNACK << 4, bytes((0, new_code, 0) if self.level == MQTT_5 else (0, old_code)))

    def list_features(self) -> list[str]:
        """The parts of MQTT 5 that this login asks for."""
        features, reader = [], FieldReader(self.properties)
        with suppress(PacketError):  # there are no more
            reader.read_length()
            while True:
                identifier = reader.read_integer(1)
                if identifier not in NUMERIC_PROPERTIES:
                    for _ in range(2 if identifier == USER_PROPERTY else 1):
                        reader.read_string()
                    continue
                size, feature = NUMERIC_PROPERTIES[identifier]
                if reader.read_integer(size) and feature:
                    features.append(feature)
        return features

    def build_with_user_suffix(self, suffix: str) -> bytes:
        """Returns the same CONNECT with a longer user name; nothing if there is no suffix, or no user."""
        if not suffix or not self.flags & USER_FLAG:
            return b""
        reader = FieldReader(self.after_client_id)
        if self.flags & WILL_FLAG:
            reader.skip_properties(self.level)
            reader.read_string()
            reader.read_string()
        will = self.after_client_id[: reader.offset]
        user = length_prefixed((reader.read_string() + suffix.encode())[:0xFFFF])
        return replace(self, after_client_id=will + user + reader.read_rest()).build()

    def build(self) -> bytes:
        header = length_prefixed(b"MQTT" if self.level >= MQTT_3_1_1 else b"MQIsdp")
        header += bytes((self.level | BRIDGE_BIT * self.is_bridge, self.flags))
        header += self.keep_alive_s.to_bytes(2, "big") + self.properties
        return build_packet(CONNECT << 4, header + length_prefixed(self.client_id) + self.after_client_id)

    def build_for_iotcore(self) -> bytes:
        """Returns an equivalent CONNECT without what iotcore refuses: MQTT 3.1, keep-alive 0, and +$#/ in the id."""
        client_id = b"".join(b"%%%02x" % byte if byte in b"+$#/%" else bytes((byte,)) for byte in self.client_id)
        header = length_prefixed(b"MQTT") + bytes((max(self.level, MQTT_3_1_1), self.flags))
        keep_alive = (self.keep_alive_s or MAX_KEEP_ALIVE_S).to_bytes(2, "big")
        body = header + keep_alive + self.properties + length_prefixed(client_id[:0xFFFF]) + self.after_client_id
        return build_packet(CONNECT << 4, body)


def parse_login(body: bytes) -> Login:
    reader = FieldReader(body)
    name, level_byte = reader.read_string(), reader.read_integer(1)
    level = level_byte & ~BRIDGE_BIT
    if name not in (b"MQTT", b"MQIsdp") or level not in PROTOCOL_NAMES:
        raise PacketError(f"MQTT at protocol level {level_byte}")
    flags, keep_alive_s = reader.read_integer(1), reader.read_integer(2)
    properties_offset = reader.offset
    reader.skip_properties(level)
    properties = body[properties_offset : reader.offset]
    client_id = reader.read_string()
    after_client_id, will = body[reader.offset :], (b"", b"")
    if flags & WILL_FLAG:
        reader.skip_properties(level)
        will = reader.read_string(), reader.read_string()
    return Login(level, flags, keep_alive_s, properties, client_id, after_client_id, *will, level != level_byte)


def parse_publish(first_byte: int, body: bytes, level: int) -> tuple[bytes, bytes]:
    """Returns the topic and the payload."""
    reader = FieldReader(body)
    topic = reader.read_string()
    reader.read_bytes(2 if first_byte & 0x06 else 0)  # the packet identifier, at QoS 1 and 2
    reader.skip_properties(level)
    return topic, reader.read_rest()


def parse_subscribe(body: bytes, level: int) -> list[tuple[bytes, int]]:
    """Returns the topic filters, each with its options."""
    reader = FieldReader(body)
    reader.read_bytes(2)
    reader.skip_properties(level)
    subscriptions = []
    while reader.offset < len(body):
        subscriptions.append((reader.read_string(), reader.read_integer(1)))
    return subscriptions


def parse_unsubscribe(body: bytes, level: int) -> list[bytes]:
    """Returns the topic filters."""
    reader = FieldReader(body)
    reader.read_bytes(2)
    reader.skip_properties(level)
    topic_filters = []
    while reader.offset < len(body):
        topic_filters.append(reader.read_string())
    return topic_filters
