"""Carries UDP and ESP-NOW between virtual boards.

Each of a board's sockets is a connection to the lab that keeps messages apart, so the kernel does the waiting, and a
socket ends with its board. A message is a line of words, and then any data. The first is answered with a line.

    from the board                      to the board
    udp BOARD PORT                      FROM_ADDRESS FROM_PORT, data         port 0: any
      to ADDRESS PORT, data
      join GROUP, leave GROUP
      took                              the program has read a datagram, which makes room for another
    espnow-in BOARD 0                   FROM_MAC KEY MILLISECONDS, data      key "-": not encrypted
    espnow-out BOARD 0                  1 or 0 for each frame: whether it was acknowledged
      frame TO_MAC FROM_MAC KEY, data

Must not know what the data means, except that the router answers NTP.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from pathlib import Path

from ...projects.chip_facts import SHORT_QUEUE
from ...projects.chip_table import CHIPS
from ...projects.imitated_links import ESP_NOW, UDP
from .air import ROUTER, Air, Radio

SOCKET_NAME = "radio.sock"  # in the lab's folder
MAX_MESSAGE_BYTES = 65_536
# A datagram that finds the queue full may wait this long, since a burst is quicker here than on the air.
OVERFLOW_WAIT_S, MAX_OVERFLOW = 0.05, 64
MAX_NOTED_PORTS = 16
EPHEMERAL_PORTS = range(49_152, 65_536)
DNS_PORT, NTP_PORT, NTP_EPOCH_S = 53, 123, 2_208_988_800


@dataclass(eq=False)
class Endpoint:
    """The lab's end of a board's socket."""

    pass_to_board: Callable[[bytes], object]
    radio: Radio | None = None
    kind: str = ""
    port: int = 0
    groups: set[str] = field(default_factory=set)
    unread_senders: deque[str] = field(default_factory=deque)  # a board for each UDP datagram in its queue
    overflow: deque[tuple[float, str, str, bytes]] = field(default_factory=deque)  # arrival, sender, line, data

    def send(self, line: str, data: bytes = b"") -> None:
        with suppress(OSError):  # its queue is full, or its board has gone
            self.pass_to_board(line.encode() + b"\n" + data)


class DatagramServer:
    """Connects the boards of a lab that runs in real time to its switch."""

    def __init__(self, switch: DatagramSwitch) -> None:
        self._switch = switch
        self._loop = asyncio.get_running_loop()
        self._connections: set[socket.socket] = set()
        Path(SOCKET_NAME).unlink(missing_ok=True)
        self._server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._server.bind(SOCKET_NAME)
        self._server.listen(socket.SOMAXCONN)
        self._loop.add_reader(self._server, self._accept)

    def close(self) -> None:
        for connection in (self._server, *self._connections):
            self._loop.remove_reader(connection)
            connection.close()
        Path(SOCKET_NAME).unlink(missing_ok=True)

    def _accept(self) -> None:
        connection = self._server.accept()[0]
        connection.setblocking(False)
        self._connections.add(connection)
        self._loop.add_reader(connection, self._read, connection, self._switch.add_endpoint(connection.send))

    def _read(self, connection: socket.socket, endpoint: Endpoint) -> None:
        try:
            message = connection.recv(MAX_MESSAGE_BYTES)
        except ConnectionResetError:  # it was closed with unread messages; what it had sent is still to come
            return
        if message:
            self._switch.handle_message(endpoint, message)
            return
        self._switch.remove_endpoint(endpoint)
        self._connections.remove(connection)
        self._loop.remove_reader(connection)
        connection.close()


class DatagramSwitch:
    def __init__(self, air: Air) -> None:
        self._air = air
        self._loop = asyncio.get_running_loop()
        self._endpoints: list[Endpoint] = []
        self._ephemeral_ports = cycle(EPHEMERAL_PORTS)
        self.read_date_s: Callable[[], float] = time.time

    def add_endpoint(self, pass_to_board: Callable[[bytes], object]) -> Endpoint:
        self._endpoints.append(Endpoint(pass_to_board))
        return self._endpoints[-1]

    def remove_endpoint(self, endpoint: Endpoint) -> None:
        self._endpoints.remove(endpoint)

    def handle_message(self, endpoint: Endpoint, message: bytes) -> None:
        line, _, data = message.partition(b"\n")
        request, *words = line.decode().split()
        if endpoint.radio is None:
            self._open(endpoint, request, words[0], int(words[1]))
        elif request == "to":
            self._send_udp(endpoint.radio, endpoint, words[0], int(words[1]), data)
        elif request == "frame":
            endpoint.send(str(int(self._send_frame(endpoint.radio, words[0], words[1], words[2], data))))
        elif request == "took":
            self._air.witness.note_heard(endpoint.radio.board, endpoint.unread_senders.popleft())
            self._fill_queue(endpoint.radio, endpoint)
        elif request == "join":
            endpoint.groups.add(words[0])
        elif request == "leave":
            endpoint.groups.discard(words[0])

    def _open(self, endpoint: Endpoint, kind: str, board: str, port: int) -> None:
        endpoint.radio, endpoint.kind = self._air.radios[board], kind
        if kind == "udp":
            endpoint.port = port or next(self._ephemeral_ports)
            endpoint.radio.activity.udp_ports |= {port} - {0}
        else:
            endpoint.radio.activity.uses_espnow = True
        endpoint.send("open")

    def _find_endpoint(self, radio: Radio, kind: str, port: int = 0) -> Endpoint | None:
        """If several sockets have the port, the newest gets its datagrams."""
        matches = (end for end in reversed(self._endpoints) if (end.radio, end.kind, end.port) == (radio, kind, port))
        return next(matches, None)

    # UDP.

    def _send_udp(self, source: Radio, sender: Endpoint, address: str, port: int, data: bytes) -> None:
        air = self._air
        source.activity.sent_count += port not in (NTP_PORT, DNS_PORT)
        if port not in (NTP_PORT, DNS_PORT) and len(source.activity.called_ports) < MAX_NOTED_PORTS:
            source.activity.called_ports.add(port)
        is_multicast = 224 <= int(address.partition(".")[0]) < 240
        if is_multicast or address.endswith(".255"):
            source.activity.broadcasts = True
            routes = [route for route in air.iter_routes(source) if route.target is not source]
            if is_multicast:
                members = [endpoint.radio for endpoint in self._endpoints if address in endpoint.groups]
                routes = [route for route in routes if route.target in members]
        else:
            routes = list(filter(None, [air.find_route(source, address)]))
            if not routes:
                self._send_to_stranger(source, sender, address, port)
        for route in routes:
            if self._find_endpoint(route.target, "udp", port):
                air.note_contact(source, route.target, UDP)
            line = f"{route.source_address} {sender.port}"
            arrive = partial(self._deliver_datagram, route.target, port, line, data, source)
            air.transmit(source.board, route.target.board, len(data), arrive)

    def _send_to_stranger(self, source: Radio, sender: Endpoint, address: str, port: int) -> None:
        if port == NTP_PORT and source.network == ROUTER and source.has_uplink:
            now = struct.pack("!II", (int(self.read_date_s()) + NTP_EPOCH_S) & 0xFFFFFFFF, 0)
            self._deliver_datagram(
                source, sender.port, f"{address} {port}", b"\x24\x01" + bytes(14) + now + bytes(8) + now + now
            )
        elif port not in (NTP_PORT, DNS_PORT):
            self._air.note_unknown_peer(source, address)

    def _deliver_datagram(self, radio: Radio, port: int, line: str, data: bytes, source: Radio | None = None) -> None:
        """source: None for the router's answer, which counts as the board's own."""
        if endpoint := self._find_endpoint(radio, "udp", port):
            if len(endpoint.overflow) < MAX_OVERFLOW:
                endpoint.overflow.append((self._loop.time(), (source or radio).board, line, data))
            self._fill_queue(radio, endpoint)

    def _fill_queue(self, radio: Radio, endpoint: Endpoint) -> None:
        while endpoint.overflow and endpoint.overflow[0][0] < self._loop.time() - OVERFLOW_WAIT_S:
            endpoint.overflow.popleft()
            radio.activity.facts.add(SHORT_QUEUE)
        while endpoint.overflow and len(endpoint.unread_senders) < CHIPS[radio.platform].max_datagrams:
            _arrived_s, sender, line, data = endpoint.overflow.popleft()
            endpoint.unread_senders.append(sender)
            endpoint.send(line, data)

    # ESP-NOW.

    def _send_frame(self, source: Radio, to_mac: str, from_mac: str, key: str, data: bytes) -> bool:
        """Returns whether the frame counts as acknowledged. One to a group always does."""
        air = self._air
        air.senders_by_mac[from_mac] = source.board
        source.activity.sent_count += 1
        is_for_group = is_acknowledged = bool(int(to_mac[:2], 16) & 1)
        for target in air.radios.values():
            interfaces = (target.settings.station, target.settings.access_point)
            is_addressed = any(one.is_active and (is_for_group or one.mac == to_mac) for one in interfaces)
            if target is source or not is_addressed:
                continue
            air.note_contact(source, target, ESP_NOW)
            if not air.is_tuned_to(target, source):
                continue
            arrive = partial(self._deliver_frame, target, from_mac, key, data)
            if air.transmit(source.board, target.board, len(data), arrive) and not is_for_group:
                # The radio acknowledges, whether or not the program listens. That has to get back, too.
                is_acknowledged |= not air.is_cut(target.board, source.board)
                target.activity.acknowledges = True
        if not is_acknowledged:
            air.note_unknown_peer(source, bytes.fromhex(to_mac).hex(":"))
        return is_acknowledged

    def _deliver_frame(self, target: Radio, from_mac: str, key: str, data: bytes) -> None:
        if endpoint := self._find_endpoint(target, "espnow-in"):
            endpoint.send(f"{from_mac} {key} {int(1000 * self._loop.time())}", data)
