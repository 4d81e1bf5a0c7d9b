"""Connects a serial-only board to the cluster, through an MQTT connection that the host keeps on its behalf.

The connection goes to the board's own port on the link proxy, so link faults affect this board like any other. Its last
will reports the board as down. It stays open only while the board is sending. If the board has its own network and uses
the cable only as a last resort, it stays open only while the board uses the cable. Must not read the messages that it
relays.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from brownout_node.transport import serial

from ...on_gateway import mqtt_packets
from . import broker_keys

KEEP_ALIVE_S = 10
RETRY_S = 0.1
ACCEPT_TIMEOUT_S = 5.0
MAX_WAITING_BYTES = 64 * 1024  # for a broker that is not reading; further messages are lost, as on any link


@dataclass(eq=False)
class BoardBridge(asyncio.Protocol):
    """The MQTT connection of one board. Everything runs in the serial hub's event loop.

    addresses: the brokers' addresses, tried in turn.
    deliver(payload): sends a frame's payload to the board.
    is_fallback: the board normally connects itself, so the bridge uses another client id and publishes no presence.
    """

    topic_prefix: str
    board: str
    is_voter: bool
    addresses: Sequence[tuple[str, int]]
    deliver: Callable[[bytes], object]
    is_fallback: bool = False

    def __post_init__(self) -> None:
        self.relayed_up_count = self.relayed_down_count = self.dropped_count = 0
        self.established = asyncio.Event()
        self.failure_reason = "the board has not sent anything yet"  # why there is no connection
        self._address_index = 0  # the address in use
        self._stream = mqtt_packets.PacketStream()
        self._transport: asyncio.Transport | None = None
        self._ended = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    # The connection's life cycle.

    def attach(self) -> None:
        """Connects and stays connected. Called when the board is sending."""
        if self._task is None:
            self._address_index = 0
            self._task = asyncio.get_running_loop().create_task(self._stay_connected())

    def detach(self) -> None:
        """Drops the connection without a DISCONNECT, so that the broker publishes the will."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        self._abort_connection()

    async def _stay_connected(self) -> None:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        # Python 3.11's wait_for can swallow a cancellation that coincides with the result (fixed in 3.12).
        while self._task is task:
            self._ended.clear()
            try:
                credentials = broker_keys.find_credentials(*self._address)
                tls = credentials if credentials and credentials.ca else None
                await loop.create_connection(
                    lambda: self,
                    *self._address,
                    ssl=tls.ssl_context if tls else None,
                    server_hostname=tls.server if tls else None,
                )
                await asyncio.wait_for(self._wait_for_accept_or_end(), ACCEPT_TIMEOUT_S)
                if not self.established.is_set():
                    raise ConnectionAbortedError("the connection ended before the broker had accepted it")
                await self._keep_alive()
            except (OSError, TimeoutError) as error:  # the broker is down or stalled: an injected fault, or shutdown
                self.failure_reason = f"{':'.join(map(str, self._address))}: {error or 'no answer'}"
                self._abort_connection()
                self._address_index = (self._address_index + 1) % len(self.addresses)
            await asyncio.sleep(RETRY_S)

    @property
    def _address(self) -> tuple[str, int]:
        return self.addresses[self._address_index]

    async def _wait_for_accept_or_end(self) -> None:
        wait_tasks = [asyncio.ensure_future(self.established.wait()), asyncio.ensure_future(self._ended.wait())]
        try:
            await asyncio.wait(wait_tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait_task in wait_tasks:
                wait_task.cancel()

    async def _keep_alive(self) -> None:
        while not self._ended.is_set():
            self._write_packet(mqtt_packets.PING_PACKET)
            try:
                await asyncio.wait_for(self._ended.wait(), KEEP_ALIVE_S / 2)
            except TimeoutError:
                continue

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._stream = mqtt_packets.PacketStream()
        will = None if self.is_fallback else (f"{self.topic_prefix}/up/{self.board}", b"0")
        client_id = f"{self.board}-cable" if self.is_fallback else self.board
        credentials = broker_keys.find_credentials(*self._address)
        password = credentials.password if credentials else None
        self._write_packet(
            mqtt_packets.build_connect(
                client_id, user=self.board, password=password, keep_alive_s=KEEP_ALIVE_S, will=will
            )
        )

    def connection_lost(self, error: Exception | None) -> None:
        self._abort_connection()

    def _abort_connection(self) -> None:
        self.established.clear()
        self._ended.set()
        if self._transport is not None:
            self._transport.abort()
            self._transport = None

    def _write_packet(self, data: bytes) -> bool:
        transport = self._transport
        if transport is None or transport.is_closing() or transport.get_write_buffer_size() > MAX_WAITING_BYTES:
            self.dropped_count += 1
            return False
        transport.write(data)
        return True

    # Towards the board.

    def data_received(self, data: bytes) -> None:
        try:
            for packet, body_offset in self._stream.feed(data):
                self._on_packet(packet, body_offset)
        except mqtt_packets.PacketError:
            self._abort_connection()

    def _on_packet(self, packet: bytes, body_offset: int) -> None:
        kind = packet[0] >> 4
        if kind == mqtt_packets.PUBLISH:
            publish = mqtt_packets.parse_publish(packet, body_offset)
            if publish.qos:
                self._write_packet(mqtt_packets.build_acknowledgement(mqtt_packets.PUBACK, publish.packet_id))
            self._relay_to_board(publish.topic.decode(errors="replace"), packet[publish.payload_offset :])
        elif kind == mqtt_packets.CONNACK:
            if packet[-1] == 0:
                self._subscribe_and_announce()
            else:
                self._abort_connection()

    def _subscribe_and_announce(self) -> None:
        receivers = (self.board, "all", "voters") if self.is_voter else (self.board, "all")
        topics = [(f"{self.topic_prefix}/g/+/{receiver}", 0) for receiver in receivers]
        self._write_packet(mqtt_packets.build_subscribe(1, [*topics, (f"{self.topic_prefix}/cmd/{self.board}", 1)]))
        if not self.is_fallback:
            self._write_packet(
                mqtt_packets.build_publish(
                    f"{self.topic_prefix}/up/{self.board}".encode(), b"1", qos=1, packet_id=2, retain=True
                )
            )
        self.established.set()

    def _relay_to_board(self, topic: str, message: bytes) -> None:
        levels = topic[len(self.topic_prefix) + 1 :].split("/")
        if levels[0] == "cmd":
            self.deliver(bytes((serial.CLIENT,)) + message)
        elif levels[0] == "g" and levels[1] != self.board:  # a group topic echoes a board's own messages
            self.deliver(serial.mesh_payload(levels[1], message))
        else:
            return
        self.relayed_down_count += 1

    # From the board.

    def relay_to_broker(self, payload: bytes) -> None:
        """Publishes the payload of a MESH or CLIENT frame from the board."""
        try:
            topic, message = self._parse_topic_and_message(payload)
        except (ValueError, IndexError, serial.struct.error):
            self.dropped_count += 1  # the CRC was valid, but the frame is malformed
            return
        if self.established.is_set() and self._write_packet(mqtt_packets.build_publish(topic.encode(), message)):
            self.relayed_up_count += 1

    def _parse_topic_and_message(self, payload: bytes) -> tuple[str, bytes]:
        name: Any
        if payload[0] == serial.MESH:
            name, message = serial.read_mesh(payload)
            if not name or any(character in name for character in "/+#"):
                raise ValueError(f"no receiver: {name!r}")
            return f"{self.topic_prefix}/g/{self.board}/{name}", message
        name, message = serial.read_reply(payload)
        return f"{self.topic_prefix}/re/{name}", message
