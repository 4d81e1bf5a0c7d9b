"""A model of mosquitto without persistence, for MQTT 3.1 and 3.1.1, on the running loop's clock.

tests/system/test_broker_model.py holds it to the real one. Must not know about boards or faults.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast

from .....labs.components.process import LabError
from .....on_gateway import mqtt_packets
from .....on_gateway.devices.packets import (
    BRIDGE_BIT,
    CLEAN_FLAG,
    MQTT_5,
    WILL_FLAG,
    FieldReader,
    Login,
    parse_login,
    parse_subscribe,
)
from .....on_gateway.devices.port import ACCEPTS, REFUSES
from .....on_gateway.mqtt_packets import UNSUBSCRIBE, PacketError, build_packet
from . import mqtt_rules
from .loop import MemoryPort
from .mqtt_rules import MQTT_3_1, PINGRESP, PUBCOMP, PUBREL, UNSUBACK

WILL_RETAIN_FLAG, DUPLICATE_FLAG = 0x20, 0x08
WRONG_VERSION, IDENTIFIER_REJECTED = 1, 2
LEVELS_BY_PROTOCOL_NAME = {b"MQIsdp": (3,), b"MQTT": (4, 5)}
SHARED_PREFIX = b"$share/"
MAX_IN_FLIGHT, MAX_QUEUED = 20, 10_000  # for each session, as with the lab's mosquitto
KEEP_ALIVE_FACTOR = 1.5


class Message(NamedTuple):
    topic: bytes
    payload: bytes
    qos: int = 0
    retain: bool = False


def matches(topic_filter: bytes, topic: bytes) -> bool:
    wanted, levels = topic_filter.split(b"/"), topic.split(b"/")
    if topic.startswith(b"$") and wanted[0] in (b"+", b"#"):
        return False
    if wanted[-1] == b"#":
        wanted, levels = wanted[:-1], levels[: len(wanted) - 1]
    return len(wanted) == len(levels) and all(one in (b"+", level) for one, level in zip(wanted, levels, strict=True))


def _rank_filter(topic_filter: bytes) -> list[int]:
    """Of a client's overlapping filters, mosquitto goes by the first: a name, then +, then #, then no more levels."""
    return [*({b"+": 1, b"#": 2}.get(level, 0) for level in topic_filter.split(b"/")), 3]


def _build_answer(kind: int, packet_id: int) -> bytes:
    return build_packet(kind << 4 | (2 if kind == PUBREL else 0), packet_id.to_bytes(2, "big"))


@dataclass
class Session:
    """What the broker keeps for a client id. in_flight: packet id -> what is sent again at the next login."""

    is_clean: bool
    client: Client | None = None
    subscriptions: dict[bytes, int] = field(default_factory=dict)  # topic filter -> QoS
    queued: deque[Message] = field(default_factory=deque)
    in_flight: dict[int, bytes] = field(default_factory=dict)
    unreleased: dict[int, Message] = field(default_factory=dict)  # what the client has published at QoS 2
    last_packet_id: int = 0

    def deliver(self, message: Message) -> None:
        if message.qos and len(self.queued) < MAX_QUEUED:
            self.queued.append(message)
            self.send_queued()
        elif self.client is not None and not message.qos:
            self.client.transport.write(
                mqtt_packets.build_publish(message.topic, message.payload, retain=message.retain)
            )

    def send_queued(self) -> None:
        while self.client is not None and self.queued and len(self.in_flight) < MAX_IN_FLIGHT:
            topic, payload, qos, retain = self.queued.popleft()
            self.last_packet_id = self.last_packet_id % 0xFFFF + 1
            packet = mqtt_packets.build_publish(topic, payload, qos=qos, packet_id=self.last_packet_id, retain=retain)
            self.in_flight[self.last_packet_id] = bytes([packet[0] | DUPLICATE_FLAG]) + packet[1:]
            self.client.transport.write(packet)


class Client(asyncio.Protocol):
    """One connection to the broker."""

    transport: asyncio.Transport
    _login: Login

    def __init__(self, broker: BrokerModel) -> None:
        self._broker, self._loop = broker, asyncio.get_running_loop()
        self._packets = mqtt_packets.PacketStream()
        self._session: Session | None = None
        self._session_key: object = self
        self._will: Message | None = None
        self._heard_s = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._broker.clients.append(self)
        if self._broker.is_stalled:
            self.transport.pause_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self.disconnect()

    def disconnect(self, *, sends_will: bool = True) -> None:
        if self not in self._broker.clients:
            return
        self._broker.clients.remove(self)
        self.transport.close()
        if self._session is not None:
            self._session.client = None
            if self._session.is_clean:
                del self._broker.sessions[self._session_key]
        if self._will is not None and sends_will:
            self._broker.publish(self._will)

    def data_received(self, data: bytes) -> None:
        self._heard_s = self._loop.time()
        try:
            for packet, body_offset in self._packets.feed(data):
                if self.transport.is_closing():
                    return
                if self._session is not None:
                    self._handle_packet(self._session, packet, body_offset)
                elif packet[0] >> 4 == mqtt_packets.CONNECT:
                    self._handle_login(packet[0], packet[body_offset:])
                else:
                    self.disconnect()
        except PacketError:
            self.disconnect()

    def _handle_login(self, first_byte: int, body: bytes) -> None:
        reader = FieldReader(body)
        name, level = reader.read_string(), reader.read_integer(1) & ~BRIDGE_BIT
        if name in LEVELS_BY_PROTOCOL_NAME and level not in LEVELS_BY_PROTOCOL_NAME[name]:
            self._refuse_login(WRONG_VERSION)
            return
        login = parse_login(body)
        if level == MQTT_5:
            self._broker.refuse_run("a board speaks MQTT 5")
        mqtt_rules.require_login(first_byte, login)
        if login.client_id or (login.flags & CLEAN_FLAG and level != MQTT_3_1):
            self._log_in(login)
        else:
            self._refuse_login(IDENTIFIER_REJECTED)

    def _refuse_login(self, code: int) -> None:
        self.transport.write(build_packet(mqtt_packets.CONNACK << 4, bytes([0, code])))
        self.disconnect()

    def _log_in(self, login: Login) -> None:
        sessions, is_clean = self._broker.sessions, bool(login.flags & CLEAN_FLAG)
        self._login, self._session_key = login, login.client_id or self
        if (earlier := sessions.get(self._session_key)) is not None and earlier.client is not None:
            if is_clean:
                earlier.subscriptions.clear()
            # The connection that is taken over sends its will, unless its session goes on, and may still get it.
            if earlier.client._will is not None and (is_clean or earlier.is_clean):
                self._broker.publish(earlier.client._will)
            earlier.client.disconnect(sends_will=False)
        is_resumed = not is_clean and self._session_key in sessions
        if not is_resumed:
            sessions[self._session_key] = Session(is_clean)
        session = self._session = sessions[self._session_key]
        session.client = self
        if login.flags & WILL_FLAG:
            is_retained = bool(login.flags & WILL_RETAIN_FLAG)
            self._will = Message(login.will_topic, login.will_payload, login.flags >> 3 & 3, is_retained)
        self.transport.write(build_packet(mqtt_packets.CONNACK << 4, bytes([is_resumed, 0])))
        self.transport.write(b"".join(session.in_flight.values()))
        session.send_queued()
        if login.keep_alive_s:
            self._check_keep_alive()

    def _check_keep_alive(self) -> None:
        if self.transport.is_closing():
            return
        # mosquitto counts whole seconds, and so waits up to one more.
        due_s = int(self._heard_s) + int(KEEP_ALIVE_FACTOR * self._login.keep_alive_s) + 1
        if self._loop.time() < due_s or self._broker.is_stalled:
            self._loop.call_at(max(due_s, self._loop.time() + 1), self._check_keep_alive)
        else:
            self.disconnect()

    def _handle_packet(self, session: Session, packet: bytes, body_offset: int) -> None:
        kind, body = packet[0] >> 4, packet[body_offset:]
        mqtt_rules.require_header(packet[0], body, self._login.level)
        packet_id = int.from_bytes(body[:2], "big")
        if kind == mqtt_packets.PUBLISH:
            self._take_message(session, packet, mqtt_packets.parse_publish(packet, body_offset))
        elif kind in (mqtt_packets.PUBACK, PUBCOMP):
            session.in_flight.pop(packet_id, None)
            session.send_queued()
        elif kind == mqtt_packets.PUBREC:
            session.in_flight[packet_id] = _build_answer(PUBREL, packet_id)
            self.transport.write(session.in_flight[packet_id])
        elif kind == PUBREL:
            if packet_id in session.unreleased:
                self._broker.publish(session.unreleased.pop(packet_id))
            self.transport.write(_build_answer(PUBCOMP, packet_id))
        elif kind == mqtt_packets.SUBSCRIBE:
            self._subscribe(session, body)
        elif kind == UNSUBSCRIBE:
            self._unsubscribe(session, body[2:])
            self.transport.write(_build_answer(UNSUBACK, packet_id))
        elif kind == mqtt_packets.PINGREQ:
            self.transport.write(build_packet(PINGRESP << 4, b""))
        elif kind != PINGRESP:
            self.disconnect(sends_will=kind != mqtt_packets.DISCONNECT)

    def _take_message(self, session: Session, packet: bytes, header: mqtt_packets.PublishHeader) -> None:
        mqtt_rules.require_topic(header.topic)
        if header.qos and not header.packet_id:
            raise PacketError("a malformed PUBLISH")
        message = Message(header.topic, packet[header.payload_offset :], header.qos, bool(packet[0] & 1))
        if header.qos == 2:
            session.unreleased[header.packet_id] = message
        else:
            self._broker.publish(message)
        if header.qos:
            self.transport.write(
                _build_answer(mqtt_packets.PUBACK if header.qos == 1 else mqtt_packets.PUBREC, header.packet_id)
            )

    def _subscribe(self, session: Session, body: bytes) -> None:
        requests = parse_subscribe(body, self._login.level)
        if not requests or any(qos > 2 for _, qos in requests):
            raise PacketError("a malformed SUBSCRIBE")
        for topic_filter, _ in requests:
            mqtt_rules.require_filter(topic_filter)
        session.subscriptions.update(requests)
        self.transport.write(build_packet(mqtt_packets.SUBACK << 4, body[:2] + bytes(qos for _, qos in requests)))
        for topic_filter, qos in requests:
            for message in self._broker.retained.values():
                if matches(topic_filter, message.topic):
                    session.deliver(message._replace(qos=min(qos, message.qos)))

    def _unsubscribe(self, session: Session, filters: bytes) -> None:
        if not filters:
            raise PacketError("an UNSUBSCRIBE without a filter")
        reader = FieldReader(filters)
        while reader.offset < len(filters):
            topic_filter = reader.read_string()
            mqtt_rules.require_filter(topic_filter)
            session.subscriptions.pop(topic_filter, None)


class BrokerModel:
    """It has the switches of the virtual lab's Broker.

    on_message(topic, payload): hears every message. refuse_run(what): raises, since that is not modelled.
    """

    kind, version = "model of mosquitto", "2"

    def __init__(self, on_message: Callable[[str, bytes], None], refuse_run: Callable[[str], None]) -> None:
        self._on_message, self.refuse_run = on_message, refuse_run
        self._listener = MemoryPort.serve(lambda: Client(self))
        self.port = self._listener.number
        self.clients: list[Client] = []
        self.sessions: dict[object, Session] = {}  # by client id, or by the client if it gave none
        self.retained: dict[bytes, Message] = {}
        self._turns_by_group: Counter[bytes] = Counter()
        self._stalled_messages: list[Message] = []
        self.is_alive, self.is_stalled, self.start_count = True, False, 1

    def publish(self, message: Message) -> None:
        if self.is_stalled:
            self._stalled_messages.append(message)
        if self.is_stalled or not self.is_alive or message.topic.startswith((b"$SYS", b"$share")):
            return
        if message.retain and message.payload:
            self.retained[message.topic] = message
        elif message.retain:
            self.retained.pop(message.topic, None)
        for session in self.sessions.values():
            usable = (one for one, qos in session.subscriptions.items() if qos or session.client is not None)
            if filters := [one for one in usable if matches(one, message.topic)]:
                qos = session.subscriptions[min(filters, key=_rank_filter)]
                session.deliver(Message(message.topic, message.payload, min(message.qos, qos)))
        self._deliver_to_groups(message)
        if matches(b"#", message.topic):
            self._on_message(message.topic.decode(errors="replace"), message.payload)

    def _deliver_to_groups(self, message: Message) -> None:
        """The subscribers of one `$share/GROUP/FILTER` take turns."""
        groups: dict[bytes, list[Session]] = defaultdict(list)
        for session in self.sessions.values():
            for name in session.subscriptions:
                if name.startswith(SHARED_PREFIX) and matches(name.split(b"/", 2)[-1], message.topic):
                    groups[name].append(session)
        for name, members in groups.items():
            member = members[self._turns_by_group[name] % len(members)]
            self._turns_by_group[name] += 1
            member.deliver(Message(message.topic, message.payload, min(message.qos, member.subscriptions[name])))

    async def start(self) -> None:
        self.start_count += not self.is_alive
        self.is_alive, self.is_stalled = True, False
        self._listener.set_mode(ACCEPTS)
        for client in self.clients:
            client.transport.resume_reading()
        while self._stalled_messages:
            self.publish(self._stalled_messages.pop(0))

    def kill(self) -> None:
        self.is_alive = self.is_stalled = False
        self._listener.set_mode(REFUSES)
        for client in list(self.clients):
            client.disconnect(sends_will=False)
        self.sessions, self.retained, self._stalled_messages = {}, {}, []

    async def stall(self) -> None:
        if not self.is_alive:
            raise LabError("the broker is not running: nothing to stall")
        self.is_stalled = True
        for client in self.clients:
            client.transport.pause_reading()

    @property
    def is_answering(self) -> bool:
        return self.is_alive and not self.is_stalled

    async def state(self) -> dict[str, Any]:
        is_running = self.is_answering
        return {"running": is_running, "stalled": self.is_stalled, "listening": is_running, "starts": self.start_count}
