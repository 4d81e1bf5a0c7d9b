"""Cuts boards off from each other while they share a broker, whatever their topics are.

The proxy sees every message on its way up, so it can tell on the way down which board sent it. If a `drop` rule covers
that pair, the message meets the fate that it would between two brokers whose bridge is down:

    retained       the receiver gets it after the cut, if it is still the topic's retained message then
    QoS 1 or 2     the receiver gets it after the cut, at QoS 0
    any other      is lost

Other rules are left to stream.py, since TCP carries these messages. Must not do any I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from brownout.on_gateway.links.rules import RuleBook
from brownout.on_gateway.links.session import MAX_HELD_MESSAGES
from brownout.on_gateway.links.stream import loop_time_s
from brownout.on_gateway.mqtt_packets import PUBACK, PUBLISH, PUBREC, PacketError, build_acknowledgement, build_packet

from .packets import FieldReader, parse_publish

PUBREL, PUBCOMP = 6, 7
RETAIN_FLAG, QOS_AND_DUPLICATE_FLAGS = 0x01, 0x0E
COMPARED_BYTES = 2048  # of a payload; the proxy reads only the start of a packet that goes up
MAX_CONTENTS = 10_000  # different messages that are remembered
MAX_REPEATS = 256  # publications of the same message that are remembered
MAX_TRANSIT_S = 2.0  # how long a broker may take to pass on a message that it does not store


@dataclass
class Publication:
    """receivers: the clients to which the broker has passed it."""

    board: str
    at_s: float
    is_retained: bool
    receivers: set[bytes] = field(default_factory=set)


class Publications:
    """What the boards have published lately. has_linked_boards: a message has gone from one board to another."""

    def __init__(self) -> None:
        self.has_linked_boards = False
        self._by_content: dict[tuple[bytes, bytes], deque[Publication]] = {}  # the least recently used first
        self._retained: dict[bytes, tuple[bytes, Publication]] = {}  # topic -> payload and publication

    def add(self, board: str, topic: bytes, payload: bytes, *, is_retained: bool) -> None:
        payload = payload[:COMPARED_BYTES]
        publication = Publication(board, loop_time_s(), is_retained)
        repeats = self._by_content.pop((topic, payload), None) or deque(maxlen=MAX_REPEATS)
        repeats.append(publication)
        self._by_content[topic, payload] = repeats
        if is_retained:
            self._retained[topic] = payload, publication
        if len(self._by_content) > MAX_CONTENTS:
            del self._by_content[next(iter(self._by_content))]
        if len(self._retained) > MAX_CONTENTS:
            del self._retained[next(iter(self._retained))]

    def find_retained(self, topic: bytes, payload: bytes) -> Publication | None:
        """Returns the topic's retained message, if a board sent it and it has this payload."""
        retained_payload, publication = self._retained.get(topic, (None, None))
        return publication if retained_payload == payload[:COMPARED_BYTES] else None

    def claim(self, client: bytes, topic: bytes, payload: bytes, subscribed_s: float, qos: int) -> Publication | None:
        """Returns the publication that the broker is passing to this client; None if no board sent it."""
        payload = payload[:COMPARED_BYTES]
        repeats = self._by_content.get((topic, payload)) or self._by_content.get((b"", payload))  # by an alias
        unclaimed = [publication for publication in repeats or () if client not in publication.receivers]
        # Equal messages arrive in the order in which they were sent. One from before the client subscribed arrives only
        # if it was in transit, or if the broker has stored it.
        earliest_s = 0.0 if qos else loop_time_s() - MAX_TRANSIT_S
        candidates = [publication for publication in unclaimed if publication.at_s >= subscribed_s]
        candidates += [publication for publication in unclaimed[-1:] if publication.at_s >= earliest_s]
        if not candidates:
            return None
        candidates[0].receivers.add(client)
        return candidates[0]


class WithheldMessage(NamedTuple):
    publication: Publication
    topic: bytes
    payload: bytes
    packet: bytes  # at QoS 0


class DeliveryFilter:
    """Stands between the broker and one client. level: of the protocol. answer_broker: sends it a packet."""

    def __init__(
        self,
        rules: RuleBook,
        publications: Publications,
        board: str,
        client: bytes,
        level: int,
        answer_broker: Callable[[bytes], None],
    ) -> None:
        self._rules = rules
        self._publications = publications
        self._board = board
        self._client = board.encode() + b" " + client
        self._level = level
        self._answer_broker = answer_broker
        self._buffer = bytearray()
        self._subscribed_s = loop_time_s()
        self._withheld: deque[WithheldMessage] = deque(maxlen=MAX_HELD_MESSAGES)
        self._unreleased_ids: set[int] = set()  # of messages at QoS 2 that were acknowledged here

    def note_subscription(self) -> None:
        self._subscribed_s = loop_time_s()

    def feed(self, data: bytes) -> bytes:
        """Takes bytes from the broker, and returns the whole packets that the client gets."""
        self._buffer += data
        passed = bytearray()
        while self._buffer:
            header = FieldReader(bytes(self._buffer[1:5]))
            try:
                end = header.read_length() + 1 + header.offset
            except PacketError:  # the length is not complete yet
                break
            if len(self._buffer) < end:
                break
            packet = bytes(self._buffer[:end])
            del self._buffer[:end]
            try:
                is_passed = self._judge(packet[0], packet[1 + header.offset :])
            except PacketError:  # whether a packet is acceptable is for its receiver to say
                is_passed = True
            passed += packet if is_passed else b""
        return bytes(passed)

    def _judge(self, first_byte: int, body: bytes) -> bool:
        """Returns whether the packet passes."""
        if first_byte >> 4 == PUBREL and (packet_id := int.from_bytes(body[:2], "big")) in self._unreleased_ids:
            self._unreleased_ids.remove(packet_id)
            self._answer_broker(build_acknowledgement(PUBCOMP, packet_id))
            return False
        if first_byte >> 4 != PUBLISH:
            return True
        topic, payload = parse_publish(first_byte, body, self._level)
        qos = first_byte >> 1 & 3
        publication = self._publications.find_retained(topic, payload) if first_byte & RETAIN_FLAG else None
        publication = publication or self._publications.claim(self._client, topic, payload, self._subscribed_s, qos)
        if publication is None or publication.board == self._board:
            return True
        self._publications.has_linked_boards |= bool(publication.board and self._board)
        if not self._rules.count_if_dropped(publication.board, self._board):
            return True
        if qos:
            body = self._acknowledge(body, 2 + len(topic), qos)
        if publication.is_retained:  # it replaces the topic's earlier one
            for message in [old for old in self._withheld if old.topic == topic and old.publication.is_retained]:
                self._withheld.remove(message)
        if qos or publication.is_retained:
            packet = build_packet(first_byte & ~QOS_AND_DUPLICATE_FLAGS, body)
            self._withheld.append(WithheldMessage(publication, topic, payload, packet))
        return False

    def _acknowledge(self, body: bytes, id_offset: int, qos: int) -> bytes:
        """Answers for the client, as the broker would otherwise stop serving it. Returns the body without its id."""
        packet_id = int.from_bytes(body[id_offset : id_offset + 2], "big")
        self._answer_broker(build_acknowledgement(PUBACK if qos == 1 else PUBREC, packet_id))
        if qos == 2:
            self._unreleased_ids.add(packet_id)
        return body[:id_offset] + body[id_offset + 2 :]

    def release(self) -> bytes:
        """Returns the withheld messages whose senders are no longer cut off."""
        released = bytearray()
        for _ in range(len(self._withheld)):
            publication, topic, payload, packet = message = self._withheld.popleft()
            if self._rules.drops(publication.board, self._board):
                self._withheld.append(message)
            elif not publication.is_retained or self._publications.find_retained(topic, payload):
                released += packet
        return bytes(released)
