"""Runs on a gateway during a run: measures how long its link proxy, broker and serial agent keep a message waiting.

The host sends this file over an SSH session, followed by one line of JSON with the settings. So it is never installed.
It ends with its input. Every second it prints a line of JSON:

    now_s      the gateway's monotonic clock, on which all other times are
    answered   part -> [when a probe was due, how long it then took], for each that has come back since the last line
    waiting    part -> when the oldest probe was due that has not come back
    load       the load average of the last minute
    proxy      the proxy's answer to `link state`, and when it came, if there is a new one
    flushed    how many of the host's calls have been served

A call is a byte of input. It is served once a probe that was sent after it has come back from every part, so that
nothing from before the call can still be waiting there.

With `capacity_s` among the settings, it instead sends as many messages as it can for that long. It prints one line
when it begins, and one with how many went into the proxy and out of it in a second, as `messages_per_s`.

The times are taken on the gateway, so neither the host nor its network has a part in them. A probe that is overdue
counts from when it was due, so a gateway that stands still as a whole is slow too. Needs only Python 3.9. Must not
judge.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import runpy
import select
import shutil
import socket
import struct
import sys
import time
from collections import deque
from typing import Any

PROXY_AND_BROKER, SERIAL_AGENT = "proxy and broker", "serial agent"
PROBE_SOCKET = "probe.sock"  # in the proxy's folder: a way to the broker that no rule touches
PROBE_INTERVAL_S = 0.33  # on average; it varies, so that probes do not fall into step with a periodic pause
OVERDUE_S = 0.05
REPORT_INTERVAL_S = 1.0
RECONNECT_INTERVAL_S = 1.0
MAX_WAITING_PROBES = 32
KEEP_ALIVE_S = 3600
CONNECT, CONNACK, PUBLISH, SUBSCRIBE, PINGRESP, PINGREQ = 0x10, 0x20, 0x30, 0x82, 0xD0, b"\xc0\x00"
CONNACK_BYTES, SUBACK_BYTES = 4, 5
CAPACITY_CLIENTS, MESSAGE_BYTES = 4, 40
ANSWER_TIMEOUT_S = 10.0
STATE_REQUEST = b"link\0state"


def connect(address: str | tuple[str, int]) -> socket.socket:
    """The kernel accepts a connection at once, even for a server that stands still. Raises OSError."""
    connection = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
    try:
        connection.settimeout(PROBE_INTERVAL_S)
        connection.connect(address)
    except OSError:
        connection.close()
        raise
    if connection.family == socket.AF_INET:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def encode_text(text: str) -> bytes:
    return struct.pack(">H", len(text.encode())) + text.encode()


def build_packet(first_byte: int, body: bytes) -> bytes:
    length = [len(body)] if len(body) < 128 else [len(body) & 127 | 128, len(body) >> 7]
    return bytes([first_byte, *length]) + body


def build_connect_packet(user: str, password: str) -> bytes:
    header = b"\x00\x04MQTT\x04\xc2" + struct.pack(">H", KEEP_ALIVE_S)
    return build_packet(CONNECT, header + b"".join(map(encode_text, (f"probe-{os.urandom(6).hex()}", user, password))))


class Prober:
    """Sends probes to one part of the gateway. A part that is gone gives no times: others notice that."""

    def __init__(self) -> None:
        self.answered: list[tuple[float, float]] = []
        self.waiting: dict[socket.socket, deque[float]] = {}  # connection -> when its unanswered probes were due

    def send(self, due_s: float) -> None:
        raise NotImplementedError

    def receive(self, connection: socket.socket) -> None:
        raise NotImplementedError

    def list_waiting_s(self) -> list[float]:
        return [due_s for times_s in self.waiting.values() for due_s in times_s]

    def note_answer(self, connection: socket.socket) -> None:
        due_s = self.waiting[connection].popleft()
        self.answered.append((round(due_s, 6), round(time.monotonic() - due_s, 6)))

    def close(self, connection: socket.socket) -> None:
        del self.waiting[connection]
        connection.close()


class MqttProber(Prober):
    """Pings the broker over one connection. Through the proxy, a ping goes the way of a message between two boards."""

    def __init__(self, address: str | tuple[str, int], connect_packet: bytes) -> None:
        super().__init__()
        self._address, self._connect_packet = address, connect_packet
        self._next_connect_s = 0.0

    def send(self, due_s: float) -> None:
        if self.waiting:
            connection, packet = next(iter(self.waiting)), PINGREQ
        elif due_s >= self._next_connect_s:
            self._next_connect_s = due_s + RECONNECT_INTERVAL_S
            connection, packet = connect(self._address), self._connect_packet
        else:
            return
        self.waiting.setdefault(connection, deque()).append(due_s)
        connection.sendall(packet)

    def receive(self, connection: socket.socket) -> None:
        data = connection.recv(4096)
        if not data:
            self.close(connection)
        # The broker sends nothing but these two packets, and their first bytes occur nowhere else in them.
        for _answer in range(data.count(CONNACK) + data.count(PINGRESP)):
            self.note_answer(connection)


class RequestProber(Prober):
    """Sends a request that a program answers in its main loop, over a new connection each time."""

    def __init__(self, address: str, request: bytes) -> None:
        super().__init__()
        self._address, self._request = address, request
        self._received: dict[socket.socket, bytes] = {}
        self.last_answer: tuple[bytes, float] | None = None  # with its time

    def send(self, due_s: float) -> None:
        connection = connect(self._address)
        self.waiting[connection] = deque([due_s])
        connection.sendall(self._request)
        connection.shutdown(socket.SHUT_WR)

    def receive(self, connection: socket.socket) -> None:
        earlier_data, data = self._received.pop(connection, b""), connection.recv(65536)
        if data:
            self._received[connection] = earlier_data + data
            return
        if earlier_data:
            self.note_answer(connection)
            self.last_answer = earlier_data, time.monotonic()
        self.close(connection)


class PathProbe:
    """settings: `control`, `user` and `password` if the proxy is here; `serial_tool` and `port` if boards are."""

    def __init__(self, settings: dict[str, str]) -> None:
        self._probers: dict[str, Prober] = {}  # by part
        self._state_prober: RequestProber | None = None
        self._call_count = self._served_count = 0
        self._called_s = 0.0
        if "serial_tool" in settings:
            with contextlib.suppress(OSError):
                agent = runpy.run_path(shutil.which(settings["serial_tool"]) or settings["serial_tool"])
                self._probers[SERIAL_AGENT] = RequestProber(agent["reset_socket_address"](settings["port"]), b"look")
        if "control" in settings:
            with contextlib.suppress(OSError):
                self._add_link_probers(settings)

    def _add_link_probers(self, settings: dict[str, str]) -> None:
        enter_proxy_folder(settings)
        connect_packet = build_connect_packet(settings["user"], settings["password"])
        self._state_prober = RequestProber("control.sock", STATE_REQUEST)
        self._probers[PROXY_AND_BROKER] = MqttProber(PROBE_SOCKET, connect_packet)

    def run(self) -> None:
        probe_due_s = report_due_s = time.monotonic()
        while self._receive_until(min(probe_due_s, report_due_s)):
            while probe_due_s <= time.monotonic():
                is_overdue = time.monotonic() - probe_due_s > OVERDUE_S
                self._send_probes(probe_due_s if is_overdue else time.monotonic())
                probe_due_s += PROBE_INTERVAL_S * random.uniform(0.7, 1.3)
                # The next report follows the answers, so that its work does not hold them up.
                report_due_s = max(report_due_s, probe_due_s - PROBE_INTERVAL_S / 2)
            if self._served_count < self._call_count and not self._has_probes_from_before_call():
                self._served_count, report_due_s = self._call_count, 0.0
            if report_due_s <= time.monotonic():
                print(json.dumps(self._build_report()), flush=True)
                report_due_s = time.monotonic() + REPORT_INTERVAL_S
                if self._state_prober is not None and not self._state_prober.waiting:
                    send_if_possible(self._state_prober, report_due_s)

    def _send_probes(self, due_s: float) -> None:
        for prober in self._probers.values():
            send_if_possible(prober, due_s)

    def _has_probes_from_before_call(self) -> bool:
        return any(due_s <= self._called_s for prober in self._probers.values() for due_s in prober.list_waiting_s())

    def _receive_until(self, until_s: float) -> bool:
        """Returns at that time, or once something has arrived. Returns False if the host has ended the session."""
        probers = [*self._probers.values(), *filter(None, [self._state_prober])]
        owners = {connection: prober for prober in probers for connection in prober.waiting}
        sources: list[Any] = [sys.stdin, *owners]
        for source in select.select(sources, [], [], max(0.0, until_s - time.monotonic()))[0]:
            if source is not sys.stdin:
                try:
                    owners[source].receive(source)
                except OSError:
                    owners[source].close(source)
            elif calls := os.read(sys.stdin.fileno(), 4096):
                self._call_count, self._called_s = self._call_count + len(calls), time.monotonic()
                self._send_probes(self._called_s)
            else:
                return False
        return True

    def _build_report(self) -> dict[str, Any]:
        report: dict[str, Any] = {"now_s": time.monotonic(), "answered": {}, "waiting": {}, "load": os.getloadavg()[0]}
        report["flushed"] = self._served_count
        for part, prober in self._probers.items():
            report["answered"][part], prober.answered = sorted(prober.answered), []
            if waiting_s := prober.list_waiting_s():
                report["waiting"][part] = min(waiting_s)
        if self._state_prober is not None and self._state_prober.last_answer is not None:
            answer, at_s = self._state_prober.last_answer
            self._state_prober.last_answer, self._state_prober.answered = None, []
            with contextlib.suppress(ValueError):  # the proxy has died in the middle of it
                report["proxy"] = {"state": json.loads(answer.partition(b"\n")[2]), "at_s": at_s}
        return report


def enter_proxy_folder(settings: dict[str, str]) -> None:
    """The address of a socket is too short for some paths, so all are relative to that folder."""
    os.chdir(os.path.dirname(shutil.which(settings["control"]) or settings["control"]) + "/..")


def measure_capacity(settings: dict[str, str]) -> float:
    """Each client sends itself one message at a time, as boards do. Many at once would cost far less apiece.

    Boards that are running use the gateway meanwhile, so their messages count too.
    """
    enter_proxy_folder(settings)
    packets = {}
    for index in range(CAPACITY_CLIENTS):
        connection, topic = connect(PROBE_SOCKET), encode_text(f"brownout-capacity/{os.getpid()}/{index}")
        connection.settimeout(ANSWER_TIMEOUT_S)
        connection.sendall(build_connect_packet(settings["user"], settings["password"]))
        receive_exactly(connection, CONNACK_BYTES)
        connection.sendall(build_packet(SUBSCRIBE, b"\x00\x01" + topic + b"\x00"))
        receive_exactly(connection, SUBACK_BYTES)
        packets[connection] = build_packet(PUBLISH, topic + bytes(MESSAGE_BYTES))

    message_count, started_s = -read_message_count(), time.monotonic()
    print(json.dumps({"now_s": started_s}), flush=True)
    for connection, packet in packets.items():
        connection.sendall(packet)
    while time.monotonic() - started_s < float(settings["capacity_s"]):
        for connection in select.select(list(packets), [], [], ANSWER_TIMEOUT_S)[0]:
            receive_exactly(connection, len(packets[connection]))
            connection.sendall(packets[connection])
            message_count += 2
    return (message_count + read_message_count()) / (time.monotonic() - started_s)


def read_message_count() -> int:
    """How many messages of boards the proxy has passed on since it started."""
    with connect("control.sock") as connection:
        connection.settimeout(ANSWER_TIMEOUT_S)
        connection.sendall(STATE_REQUEST)
        connection.shutdown(socket.SHUT_WR)
        with connection.makefile("rb") as answer:
            return int(json.loads(answer.read().partition(b"\n")[2])["messages"])


def receive_exactly(connection: socket.socket, byte_count: int) -> None:
    while byte_count:
        data = connection.recv(byte_count)
        if not data:
            raise ConnectionResetError("the broker has closed the connection")
        byte_count -= len(data)


def send_if_possible(prober: Prober, due_s: float) -> None:
    if len(prober.list_waiting_s()) < MAX_WAITING_PROBES:
        with contextlib.suppress(OSError):  # a connection that has broken is closed when it is next read
            prober.send(due_s)


def main() -> None:
    settings = json.loads(sys.stdin.readline())
    if "capacity_s" not in settings:
        with contextlib.suppress(BrokenPipeError):  # the session has ended
            PathProbe(settings).run()
        return
    try:
        print(json.dumps({"now_s": time.monotonic(), "messages_per_s": measure_capacity(settings)}))
    except OSError as error:
        print(json.dumps({"now_s": time.monotonic(), "error": str(error)}))


if __name__ == "__main__":
    main()
