"""Relays one connection of a user's own firmware to the broker, and reports what the firmware does on it.

The bytes pass unchanged, through stream.py's bad network, except for the messages that deliveries.py takes out. Must
not decide when a fault applies: proxy.py does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol, cast

from brownout.on_gateway.links.rules import HOST
from brownout.on_gateway.links.session import HIGH_WATER_BYTES, RelaySession, SessionOwner, SessionSide
from brownout.on_gateway.links.stream import ImpairedStream, loop_time_s
from brownout.on_gateway.mqtt_packets import (
    CONNACK,
    CONNECT,
    DISCONNECT,
    PING_PACKET,
    PINGREQ,
    PUBLISH,
    SUBSCRIBE,
    UNSUBSCRIBE,
    PacketError,
    packet_bounds,
)

from . import lwip, packets
from .deliveries import RETAIN_FLAG, DeliveryFilter, Publications
from .event_fields import decode_text, describe_login
from .events import MqttEventKind
from .socket_filters import resume_acknowledging, stop_acknowledging

if TYPE_CHECKING:
    from .websocket import WebSocketFraming

STILL_SENDING_INTERVAL_S = 3.0  # at first; it grows with the time for which a connection has been silent
TLS_HANDSHAKE, HTTP_GET = 0x16, ord("G")  # the first bytes of other protocols


class DeviceSessionOwner(SessionOwner, Protocol):
    """The part of the proxy that such a session uses."""

    imitates_lwip: bool
    publications: Publications

    def identify_board(self, session: DeviceSession) -> None: ...

    def admit_login(self, session: DeviceSession, login: packets.Login) -> None: ...

    def record_event(self, session: DeviceSession, kind: MqttEventKind, **fields: Any) -> None: ...

    def record_feature(self, session: DeviceSession, feature: str) -> None: ...

    def count_connections(self, board: str, min_age_s: float = 0.0) -> int: ...


class DeviceSide(SessionSide):
    """Hands all that it receives to its session. stream: what carries that on, once the broker is connected."""

    session: DeviceSession
    stream: ImpairedStream | None = None
    framing: WebSocketFraming | None = None

    def _handle_data(self, data: bytes) -> None:
        if self.session.is_muted:
            self.session.on_muted_data(self, data)
        elif self.is_downlink:
            self.session.on_broker_data(data)
        else:
            self.session.on_board_data(data)

    def write(self, data: bytes) -> None:
        self.write_unframed(data if self.framing is None else self.framing.encode(data))

    def write_unframed(self, data: bytes) -> None:
        if data and not self.session.is_muted:
            super().write(data)

    def connection_lost(self, error: Exception | None) -> None:
        if self.session.is_muted and (self.is_downlink or (self.stream and self.session.proxy.imitates_lwip)):
            self.session.can_resume = False
            return  # the other end must not learn of it
        if not self.is_downlink and self.session.is_login_under_way:
            self.session.has_board_left = True  # what it sent behind its CONNECT still has to reach the broker
        elif self.stream is None or not self.stream.mark_sender_closed():
            self.session.close()


class DeviceSession(RelaySession):
    """board: empty until the client is identified, and for clients that are no board. number: of the connection."""

    side_class = DeviceSide
    proxy: DeviceSessionOwner
    up_side: DeviceSide
    down_side: DeviceSide
    _deliveries: DeliveryFilter  # once the broker is connected

    def __init__(self, proxy: DeviceSessionOwner, board: str, address: str, number: int) -> None:
        super().__init__(proxy, board)
        self.address, self.number = address, number
        self.login: packets.Login | None = None
        self.is_muted = False  # nothing passes any more, and the board is not told
        self.muted_by = ""  # the action of the rule that did that, if it was one
        self.is_dead = False  # it stays muted for good
        self.can_resume = False  # both ends still have the muted connection, and so has every router between them
        self._muted_data: list[tuple[DeviceSide, bytes]] = []
        self._muted_bytes = 0
        self._unanswered_since_s: float | None = None  # when the board first sent on the muted connection
        self._still_sending_due_s = 0.0  # from when a packet on the muted connection is reported again
        self._has_pinged = self._has_said_goodbye = False
        self._early_changes: list[tuple[MqttEventKind, bytes]] = []  # of subscriptions, sent before the CONNACK
        self._has_path = False  # its next packet ends the silence
        self._retransmission: asyncio.TimerHandle | None = None
        self.is_login_under_way = False  # the broker has yet to answer
        self.has_board_left = False
        self.established_s = 0.0  # when the broker accepted its login
        self._is_held = False
        self._held_data = b""  # as it was received
        self._unsent_data = b""  # MQTT bytes from before the broker was connected
        self._answers = b""  # see _answer_broker
        self._login_size = 0
        self._has_begun = self._is_admitted = False
        self._uplink_scanner, self._downlink_scanner = packets.PacketScanner(), packets.PacketScanner()

    def on_side_connected(self, side: SessionSide) -> None:
        if self.is_closed:
            side.abort()
        elif side is self.up_side:
            self.proxy.add_session(self)
        else:
            for sender, pair in ((self.up_side, (self.board, HOST)), (self.down_side, (HOST, self.board))):
                sender.stream = ImpairedStream(self.proxy.rules, pair, sender, self.opposite_side(sender), self.close)
            login = cast("packets.Login", self.login)
            self._deliveries = DeliveryFilter(
                self.proxy.rules, self.proxy.publications, self.board, login.client_id, login.level, self._answer_broker
            )
            unsent_data, self._unsent_data = self._unsent_data, b""
            self._forward_to_broker(unsent_data)

    # What the board sends.

    def on_board_data(self, data: bytes) -> None:
        if len(self._held_data) + len(self._unsent_data) > HIGH_WATER_BYTES:
            self.close()
        elif self._is_held:
            self._held_data += data
        else:
            try:
                self._handle_mqtt_data(self._remove_framing(data))
            except PacketError as error:
                self.proxy.record_event(self, MqttEventKind.UNSUPPORTED, protocol=str(error))
                self.close()

    def _remove_framing(self, data: bytes) -> bytes:
        if data and not self._has_begun:
            self._has_begun = True
            if data[0] == HTTP_GET:
                from .websocket import WebSocketFraming  # most labs never need it

                self.up_side.framing = WebSocketFraming()
        if self.up_side.framing is None or not data:
            return data
        payload, answer = self.up_side.framing.decode(data)
        self.up_side.write_unframed(answer)
        return payload

    def _handle_mqtt_data(self, data: bytes) -> None:
        if self.up_side.stream is not None:
            self._forward_to_broker(data)
            return
        self._unsent_data += data
        if self.login is None and self._unsent_data:
            self._read_login()
        if self.login is not None and not (self._is_admitted or self._is_held or self.is_closed):
            self._is_admitted = True
            self.proxy.admit_login(self, self.login)

    def _read_login(self) -> None:
        if self._unsent_data[0] != CONNECT << 4:
            raise PacketError("TLS" if self._unsent_data[0] == TLS_HANDSHAKE else "something other than MQTT")
        body_offset, self._login_size = packet_bounds(self._unsent_data, 0)
        if self._login_size:
            self.login = packets.parse_login(self._unsent_data[body_offset : self._login_size])
            self.proxy.identify_board(self)

    def connect_to_broker(self, address: tuple[str, int], login_packet: bytes = b"") -> None:
        """login_packet: sent instead of the board's own CONNECT."""
        if login_packet:
            self._unsent_data = login_packet + self._unsent_data[self._login_size :]
        self._upstream, self.is_login_under_way = address, True
        self._connect_task = asyncio.get_running_loop().create_task(self._connect_to_broker())

    def end_stream(self, last_packet: bytes = b"") -> None:
        """Closes the board's connection in order: not with a reset, which could overtake the last packet."""
        self.is_established = False
        self.up_side.write(last_packet)
        self.up_side.close_gracefully()

    def _forward_to_broker(self, data: bytes) -> None:
        self._inspect_packets(self._uplink_scanner.feed(data), self._inspect_board_packet)
        assert self.up_side.stream is not None
        self.up_side.stream.forward(data)
        self._answer_broker(b"")

    def _answer_broker(self, packet: bytes) -> None:
        """Sends a packet in the board's name, as soon as that does not split one of the board's own."""
        self._answers += packet
        if self._answers and self._uplink_scanner.is_between_packets and self.up_side.stream is not None:
            answers, self._answers = self._answers, b""
            self.up_side.stream.forward(answers)

    def _inspect_packets(
        self, packet_starts: list[tuple[int, bytes]], inspect: Callable[[packets.Login, int, bytes], None]
    ) -> None:
        for first_byte, body in packet_starts:
            with suppress(PacketError):  # whether a packet is acceptable is for its receiver to say
                inspect(cast("packets.Login", self.login), first_byte, body)

    def _inspect_board_packet(self, login: packets.Login, first_byte: int, body: bytes) -> None:
        if first_byte >> 4 == PINGREQ:
            self._record_first_ping()
        elif first_byte >> 4 == SUBSCRIBE:
            self._deliveries.note_subscription()
            for topic_filter, options in packets.parse_subscribe(body, login.level):
                self._record_change(MqttEventKind.SUBSCRIBE, topic_filter)
                if options & packets.NO_LOCAL_OPTION:
                    self.proxy.record_feature(self, packets.NO_LOCAL)
        elif first_byte >> 4 == UNSUBSCRIBE:
            for topic_filter in packets.parse_unsubscribe(body, login.level):
                self._record_change(MqttEventKind.UNSUBSCRIBE, topic_filter)
        elif first_byte >> 4 == DISCONNECT:
            self._has_said_goodbye = True
        elif first_byte >> 4 == PUBLISH:
            self.proxy.message_count += 1
            topic, payload = packets.parse_publish(first_byte, body, login.level)
            self.proxy.publications.add(self.board, topic, payload, is_retained=bool(first_byte & RETAIN_FLAG))
            if topic:
                is_retained = bool(first_byte & RETAIN_FLAG and payload)
                self.proxy.record_event(self, MqttEventKind.PUBLISH, topic=decode_text(topic), retained=is_retained)
            elif login.level == packets.MQTT_5:
                self.proxy.record_feature(self, packets.TOPIC_ALIASES)
            if topic and topic == login.will_topic and payload != login.will_payload:
                self.proxy.record_event(self, MqttEventKind.ONLINE, topic=decode_text(topic), text=decode_text(payload))

    def _record_change(self, kind: MqttEventKind, topic_filter: bytes) -> None:
        """A client need not wait for its CONNACK, but its subscriptions belong to the session that this begins."""
        if self.is_login_under_way:
            self._early_changes.append((kind, topic_filter))
        else:
            self.proxy.record_event(self, kind, topic=decode_text(topic_filter), connection=self.number)

    def _record_first_ping(self) -> None:
        if not self._has_pinged:
            self._has_pinged = True
            self.proxy.record_event(self, MqttEventKind.PING)

    # What the broker sends.

    def on_broker_data(self, data: bytes) -> None:
        self._forward_to_board(self._deliveries.feed(data))
        if self.has_board_left and not self.is_login_under_way:
            self.up_side.connection_lost(None)

    def _forward_to_board(self, data: bytes) -> None:
        self._inspect_packets(self._downlink_scanner.feed(data), self._inspect_broker_packet)
        assert self.down_side.stream is not None
        self.down_side.stream.forward(data)

    def _inspect_broker_packet(self, login: packets.Login, first_byte: int, body: bytes) -> None:
        if first_byte >> 4 == PUBLISH:
            self.proxy.message_count += 1
            topic, _payload = packets.parse_publish(first_byte, body, login.level)
            is_retained = bool(first_byte & RETAIN_FLAG)
            self.proxy.record_event(self, MqttEventKind.DELIVERY, topic=decode_text(topic), retained=is_retained)
        elif first_byte >> 4 == CONNACK and len(body) > 1:
            self.is_established, self.is_login_under_way = body[1] == 0, False
            self.established_s = loop_time_s()
            fields = describe_login(login, body, self.number, is_websocket=self.up_side.framing is not None)
            connections = self.proxy.count_connections(self.board)
            self.proxy.record_event(self, MqttEventKind.LOGIN, connections=connections, **fields)
            while self._early_changes and self.is_established:
                self._record_change(*self._early_changes.pop(0))

    # What faults do.

    def hold(self) -> None:
        """Leaves a new connection unanswered until `release`, as if its first packets had to be sent again."""
        if self._is_admitted:
            self.close()  # its login is under way
        self._is_held = True

    def release(self) -> None:
        if self._is_held:
            held_data, self._held_data, self._is_held = self._held_data, b"", False
            self.on_board_data(held_data)

    def mute(self) -> None:
        """Stops all traffic, without a reset or a FIN. The broker's connection stays open, too.

        If there is no such connection, only MQTT is silent: the login is ignored, and TCP lives.
        """
        self.is_muted, self.is_established, self._has_path = True, False, False
        self._cancel_timers()
        if self.down_side.transport is not None and not self.proxy.imitates_lwip:
            self._set_filter(stop_acknowledging)

    def _set_filter(self, change: Callable[[Any], None]) -> None:
        if self.up_side.transport is not None and not self.up_side.transport.is_closing():
            change(self.up_side.transport.get_extra_info("socket"))

    def on_muted_data(self, side: DeviceSide, data: bytes) -> None:
        if self.can_resume:
            self._muted_data.append((side, data))
            self._muted_bytes += len(data)
            if self._muted_bytes > HIGH_WATER_BYTES:
                side.pause("muted")
        if side is self.down_side or self.down_side.transport is None or self._retransmission is not None:
            return
        if self._has_path:
            self._end_silence()
        elif self.proxy.imitates_lwip:
            self._record_unanswered_data(data)

    def _record_unanswered_data(self, data: bytes) -> None:
        now_s = loop_time_s()
        if data.startswith(PING_PACKET) or data.endswith(PING_PACKET):
            self._record_first_ping()
        if self._unanswered_since_s is None:
            self._unanswered_since_s = now_s
            self.proxy.record_event(self, MqttEventKind.UNANSWERED)
        elif now_s >= self._still_sending_due_s:
            self.proxy.record_event(self, MqttEventKind.STILL_SENDING)
        else:
            return
        self._still_sending_due_s = now_s + max(STILL_SENDING_INTERVAL_S, (now_s - self._unanswered_since_s) / 4)

    def restore_path(self) -> None:
        """The board's next packet on the muted connection gets through if that can resume, or else draws a reset."""
        if self._has_path:
            return
        self._has_path = True
        self._set_filter(resume_acknowledging)
        if self._unanswered_since_s is not None:
            unanswered_s = loop_time_s() - self._unanswered_since_s
            self.can_resume &= unanswered_s < lwip.GIVES_UP_AFTER_S
            delay_s = lwip.time_to_retransmission_s(unanswered_s)
            self._retransmission = asyncio.get_running_loop().call_later(delay_s, self._end_silence)
        elif self.muted_by == "suspend":  # the broker's packets get through too, be it only its FIN
            self._end_silence()

    def _end_silence(self) -> None:
        if not self.can_resume:
            self.proxy.record_event(self, MqttEventKind.RESET)
            self.close()
            return
        muted_data, self._muted_data, self._muted_bytes = self._muted_data, [], 0
        self.is_muted, self.is_established, self.muted_by = False, True, ""
        self._unanswered_since_s = self._retransmission = None
        connections = self.proxy.count_connections(self.board)
        self.proxy.record_event(self, MqttEventKind.RESUMED, connections=connections, connection=self.number)
        self.release_delayed_messages()
        for side, data in muted_data:
            (self.on_broker_data if side.is_downlink else self.on_board_data)(data)
        for side in (self.up_side, self.down_side):
            side.resume("muted")

    def expire(self) -> None:
        """Ends a dead connection now, if the board has sent on it, so that lwIP would give it up in the end."""
        if self.is_dead and self._unanswered_since_s is not None:
            early_s = self._unanswered_since_s + lwip.GIVES_UP_AFTER_S - loop_time_s()
            self.proxy.record_event(self, MqttEventKind.EXPIRED, early_s=round(early_s, 1))
            self.close()

    def _streams(self) -> list[ImpairedStream]:
        return [side.stream for side in (self.up_side, self.down_side) if side.stream is not None]

    def _cancel_timers(self) -> None:
        if self._retransmission is not None:
            self._retransmission.cancel()
            self._retransmission = None
        for stream in self._streams():
            stream.cancel_timer()

    def release_delayed_messages(self) -> None:
        for stream in () if self.is_muted else self._streams():
            stream.deliver_due_segments()
        if self.is_established and (released := self._deliveries.release()):
            self._forward_to_board(released)

    def close(self) -> None:
        if self.is_established:
            age_s = round(loop_time_s() - self.established_s, 3)
            self.proxy.record_event(
                self, MqttEventKind.CLOSED, age_s=age_s, connection=self.number, said_goodbye=self._has_said_goodbye
            )
        self._cancel_timers()
        super().close()
