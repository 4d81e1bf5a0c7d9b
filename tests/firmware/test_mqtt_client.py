"""The boards' MQTT client, in the real MicroPython: against mosquitto, and against a server that misbehaves."""

from __future__ import annotations

import operator
import queue
import shutil
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from brownout.hardware.gateway import certificates
from brownout.on_gateway import mqtt_packets
from brownout_node.core import schema
from brownout_node.transport import mqtt
from mqtt_board import MQTT_CLIENT_PROGRAM, MqttBoardProcess
from mqtt_helpers import TIMEOUT_S, MosquittoBroker, QueueingMqttClient, free_port, wait_until

# a second, of a board that beats a hundred times; asking each millisecond makes a thousand more
MAX_WAKE_UPS_PER_S = 400


@pytest.fixture
def start_board(micropython: str, tmp_path: Path) -> Iterator[Callable[..., MqttBoardProcess]]:
    boards: list[MqttBoardProcess] = []

    def start(**options: Any) -> MqttBoardProcess:
        boards.append(MqttBoardProcess(micropython, tmp_path, MQTT_CLIENT_PROGRAM, {"host": "127.0.0.1", **options}))
        return boards[-1]

    yield start
    for board in boards:
        board.kill()


@pytest.fixture
def peer(broker: MosquittoBroker) -> Iterator[QueueingMqttClient]:
    client = QueueingMqttClient("peer", broker.port, "out/#", "up/#", qos=1)
    yield client
    client.close()


def assert_echo(peer: QueueingMqttClient, payload: bytes) -> None:
    peer.publish("in/echo", payload, qos=1)
    assert peer.next_message() == ("out/echo", payload)


def test_pauses_between_attempts_begin_short_again_after_joining(monkeypatch):
    """In virtual time, with attempts that all fail at once."""
    clock = SimpleNamespace(now_ms=0, ticks_add=operator.add, ticks_diff=operator.sub)
    clock.ticks_ms = lambda: clock.now_ms
    monkeypatch.setattr(mqtt, "time", clock)
    attempt_times_ms = []

    def refuse(_options):
        attempt_times_ms.append(clock.now_ms)
        raise OSError("no network")

    monkeypatch.setattr(mqtt, "_open_socket", refuse)
    options = {"user": "b1", "password": None, "keep_alive_s": 10}
    client = mqtt.MqttClient(options, "b1", ("up", b"0"), [], None, None, None, lambda bound: bound - 1)
    job = client.keep(None)

    def measure_pauses_ms(count):
        attempt_times_ms.clear()
        while len(attempt_times_ms) <= count:
            wait_ms = next(job)
            clock.now_ms += wait_ms
        return [later - earlier for earlier, later in pairwise(attempt_times_ms)]

    first_pauses_ms = measure_pauses_ms(7)
    assert first_pauses_ms[0] < 100 and first_pauses_ms[-1] > 1900
    client.has_just_joined = True
    assert measure_pauses_ms(7) == first_pauses_ms


# Against a real broker.


@pytest.mark.needs("mosquitto")
def test_qos_0_and_1_messages_are_delivered(start_board, broker, peer):
    board_process = start_board(port=broker.port)
    board_process.wait_for_line("connected")
    assert peer.next_message() == ("up/b1", b"1")
    for size in (0, 1, 100, 127, 128, 512):
        assert_echo(peer, bytes(range(256)) * 2 if size == 512 else b"x" * size)
    peer.publish("zero", b"\x00\xff")
    assert board_process.wait_for_line("message") == r"message zero b'\x00\xff'"
    peer.publish("in/state", b"")
    assert board_process.wait_for_line("state") == "state 0 0 1"


@pytest.mark.needs("mosquitto")
def test_broker_host_name_is_resolved(start_board, broker):
    start_board(host="localhost", port=broker.port).wait_for_line("connected")


def test_unresolvable_broker_name_is_reported(start_board):
    # rejected without a query
    assert "DNS: no address for no..name" in start_board(host="no..name").wait_for_line("error")


@pytest.mark.needs("mosquitto")
def test_last_will_is_published_when_board_dies(start_board, broker, peer):
    board_process = start_board(port=broker.port)
    assert peer.next_message() == ("up/b1", b"1")
    board_process.kill()
    assert peer.next_message() == ("up/b1", b"0")
    late_subscriber = QueueingMqttClient("late", broker.port, "up/#")
    assert late_subscriber.next_message() == ("up/b1", b"0")
    late_subscriber.close()


@pytest.mark.needs("mosquitto")
def test_oversized_packet_is_skipped(start_board, broker, peer):
    board_process = start_board(port=broker.port)
    board_process.wait_for_line("connected")
    peer.next_message()
    for size in (750, 70000, *[3000] * 25):  # a broker gives no more than 20 that nobody acknowledges
        peer.publish("in/long", bytes(size), qos=1)
    assert_echo(peer, b"after")
    peer.publish("in/state", b"")
    assert board_process.wait_for_line("state", 10.0) == "state 0 26 1"


def test_oversized_packet_is_acknowledged_at_any_offset(start_board, server):
    """In each place near the end of what the board can hold at a time."""
    board_process = start_board(port=server.port)
    connection = server.accept_session()
    board_process.wait_for_line("connected")
    for length in range(mqtt._READ_BYTES - 40, mqtt._READ_BYTES - 8):
        padding_packet = mqtt_packets.build_publish(b"in/pad", bytes(length), qos=1, packet_id=7)
        connection.sendall(
            padding_packet + mqtt_packets.build_publish(b"in/long", bytes(3000), qos=1, packet_id=length)
        )
        assert [read_packet_answering_pings(connection) for _ in range(2)] == [
            (0x40, b"\0\x07"),
            (0x40, struct.pack(">H", length)),
        ]
    connection.close()


def test_largest_message_fits_receive_buffer():
    topic = "/".join(("b" * 32, "g", "n" * 32, "m" * 32)).encode()
    packet_id_bytes = 2  # of messages with QoS 1
    assert len(mqtt_packets.build_publish(topic, bytes(schema.MAX_MESSAGE))) + packet_id_bytes <= mqtt._READ_BYTES


@pytest.mark.needs("mosquitto")
def test_board_reconnects_after_broker_restart(start_board, broker, peer):
    board_process = start_board(port=broker.port)
    board_process.wait_for_line("connected")
    peer.close()
    broker.kill()
    board_process.wait_for_line("error")
    broker.start()
    board_process.wait_for_line("connected", 10.0)
    new_peer = QueueingMqttClient("again", broker.port, "out/#", qos=1)
    assert_echo(new_peer, b"back")
    new_peer.close()


@pytest.mark.needs("mosquitto")
def test_idle_board_stays_connected(start_board, broker, peer):
    board_process = start_board(port=broker.port, keep_alive_s=1)
    board_process.wait_for_line("connected")
    peer.next_message()
    with pytest.raises(queue.Empty):
        print(peer.messages.get(timeout=4.0))  # no will: the pings went through
    assert_echo(peer, b"still there")
    assert not board_process.lines.qsize()


@pytest.mark.needs("mosquitto")
def test_stalled_broker_causes_drops_without_blocking(start_board, broker, peer):
    board_process = start_board(port=broker.port)
    board_process.wait_for_line("connected")
    peer.next_message()
    peer.publish("in/flood", b"20000")
    wait_until(lambda: peer.messages.qsize() > 0, "the flood began")
    broker.send_signal(signal.SIGSTOP)
    dropped_count = int(board_process.wait_for_line("flooded", 20.0).split()[1])
    assert dropped_count > 0
    broker.send_signal(signal.SIGCONT)
    last_number = 0
    while not peer.messages.empty() or last_number == 0:
        topic, payload = peer.next_message()
        assert topic == "out/flood"
        assert len(payload) == 506  # whole messages only
        last_number = int(payload[:6])
    assert_echo_after_flood(peer)


def assert_echo_after_flood(peer: QueueingMqttClient) -> None:
    peer.publish("in/echo", b"alive", qos=1)
    deadline = time.monotonic() + 15.0
    while time.monotonic() < deadline:
        if peer.next_message(15.0) == ("out/echo", b"alive"):
            return
    raise AssertionError("no echo after the flood")


@pytest.mark.needs("mosquitto")
def test_password_is_sent_and_rejection_reported(start_board, broker, tmp_path):
    class PasswordBroker(MosquittoBroker):
        def __init__(self, directory: Path) -> None:
            super().__init__(directory)
            passwords = directory / "passwords"
            tool = shutil.which("mosquitto_passwd")
            assert tool
            subprocess.run([tool, "-c", "-b", str(passwords), "b1", "secret"], check=True)
            text = self._config_file.read_text().replace("allow_anonymous true", "allow_anonymous false")
            self._config_file.write_text(f"{text}password_file {passwords}\n")

    (tmp_path / "guarded").mkdir()
    password_broker = PasswordBroker(tmp_path / "guarded")
    password_broker.start()
    try:
        start_board(port=password_broker.port, user="b1", password="secret").wait_for_line("connected")
        assert "refused by the broker: 5" in start_board(
            port=password_broker.port, user="b1", password="wrong"
        ).wait_for_line("error")
    finally:
        password_broker.kill()


@pytest.mark.needs("mosquitto")
def test_tls_delivers_messages_without_busy_polling(start_board, tmp_path):
    class TlsBroker(MosquittoBroker):
        def __init__(self, directory: Path) -> None:
            super().__init__(directory)
            certificates.ensure_authority_certificate(directory)
            certificates.ensure_server_certificate(directory, [])
            text = self._config_file.read_text()
            self.encrypted = free_port()
            self._config_file.write_text(
                f"{text}listener {self.encrypted} 127.0.0.1\nset_tcp_nodelay true\n"
                f"certfile {directory}/server.pem\nkeyfile {directory}/server.key\n"
            )

    broker = TlsBroker(tmp_path)
    broker.start()
    try:
        tls = {"ca": str(tmp_path / "ca.der"), "server_name": "broker"}
        board_process = start_board(port=broker.encrypted, tls=tls)
        board_process.wait_for_line("connected", 10.0)
        peer = QueueingMqttClient("peer", broker.port, "out/#", qos=1)
        for size in (1, 200, 600):
            assert_echo(peer, b"x" * size)
        peer.publish("in/flood", b"300")
        sent_count = 300 - int(board_process.wait_for_line("flooded").split()[1])
        assert sent_count > 8
        assert [peer.next_message()[1][:6] for _ in range(sent_count)] == [
            b"%06d" % number for number in range(sent_count)
        ]
        peer.close()
        assert board_process.count_wake_ups(1.0) < MAX_WAKE_UPS_PER_S, (
            "it asks its TLS object all the time instead of sleeping"
        )
    finally:
        broker.kill()


# Against a server that does what it likes.


class ScriptedMqttServer:
    """Takes one connection after the other; speaks only as the test says."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._listener.settimeout(10.0)
        self.port = self._listener.getsockname()[1]

    def accept(self) -> socket.socket:
        connection, _address = self._listener.accept()
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(TIMEOUT_S)
        return connection

    def accept_subscription(self) -> socket.socket:
        """Accept a board and answer its CONNECT and SUBSCRIBE."""
        connection = self.accept()
        assert read_packet_answering_pings(connection)[0] == 0x10
        connection.sendall(b"\x20\x02\x00\x00")
        header, body = read_packet_answering_pings(connection)
        assert header == 0x82
        connection.sendall(b"\x90\x04" + body[:2] + b"\x01\x00")
        return connection

    def accept_session(self) -> socket.socket:
        """Accept a board and answer its CONNECT and SUBSCRIBE; its presence is read and acknowledged."""
        connection = self.accept_subscription()
        header, body = read_packet_answering_pings(connection)
        assert header & 0xF0 == 0x30
        connection.sendall(b"\x40\x02" + body[7:9])
        return connection

    def close(self) -> None:
        self._listener.close()


def read_exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        chunk = connection.recv(count - len(data))
        if not chunk:
            raise EOFError
        data += chunk
    return data


def read_packet_answering_pings(connection: socket.socket) -> tuple[int, bytes]:
    """The next packet but for PINGREQs, which are answered."""
    while (packet := read_any_packet(connection)) == (0xC0, b""):
        connection.sendall(b"\xd0\0")
    return packet


def read_any_packet(connection: socket.socket) -> tuple[int, bytes]:
    header = read_exactly(connection, 1)[0]
    size, shift = 0, 0
    while True:
        byte = read_exactly(connection, 1)[0]
        size |= (byte & 127) << shift
        shift += 7
        if byte < 128:
            return header, read_exactly(connection, size)


def encode_publish(topic: bytes, payload: bytes, packet_id: int = 0) -> bytes:
    body = struct.pack(">H", len(topic)) + topic + (struct.pack(">H", packet_id) if packet_id else b"") + payload
    assert len(body) < 128
    return bytes([0x32 if packet_id else 0x30, len(body)]) + body


@pytest.fixture
def server() -> Iterator[ScriptedMqttServer]:
    server = ScriptedMqttServer()
    yield server
    server.close()


MALFORMED_PACKETS = {
    "a reserved kind": b"\xf0\x00",
    "quality 3": b"\x36\x05\x00\x01a\x00\x01",
    "quality 2": b"\x34\x05\x00\x01a\x00\x01",
    "a topic longer than the packet": b"\x30\x03\x00\x09a",
    "no room for a topic's length": b"\x30\x01\x00",
    "an empty message": b"\x30\x00",
    "no identifier": b"\x32\x03\x00\x01a",
    "a topic that is not text": b"\x30\x04\x00\x02\xff\xfe",
    "a length without end": b"\x30\xff\xff\xff\xff\x01",
    "an acknowledgement too short": b"\x40\x01\x00",
    "a second welcome": b"\x20\x02\x00\x00",
    "a stray subscription": b"\x90\x03\x00\x01\x00",
    "a request for a ping": b"\xc0\x00",
}


@pytest.mark.parametrize("name", MALFORMED_PACKETS)
def test_malformed_packet_only_causes_reconnect(name, start_board, server):
    board_process = start_board(port=server.port)
    connection = server.accept_session()
    board_process.wait_for_line("connected")
    connection.sendall(encode_publish(b"in/x", b"before") + MALFORMED_PACKETS[name])
    assert board_process.wait_for_line("message") == "message in/x b'before'"
    with pytest.raises((EOFError, ConnectionResetError)):
        read_packet_answering_pings(connection)
    connection.close()
    server.accept_session().close()
    board_process.wait_for_line("connected")


def test_failed_handshake_is_retried(start_board, server):
    board_process = start_board(port=server.port)
    for answer in (
        b"\x20\x02\x00\x05",
        b"\x20\x03\x00\x00\x00",
        encode_publish(b"in/x", b"early"),
        b"\x90\x04\x00\x01\x00\x00",
        b"",
    ):
        connection = server.accept()
        assert read_packet_answering_pings(connection)[0] == 0x10
        connection.sendall(answer)
        if not answer:
            connection.shutdown(socket.SHUT_WR)
        with pytest.raises((EOFError, ConnectionResetError)):
            read_packet_answering_pings(connection)
        connection.close()
    connection = server.accept()
    read_packet_answering_pings(connection)
    connection.sendall(b"\x20\x02\x00\x00")
    packet_id = read_packet_answering_pings(connection)[1][:2]
    connection.sendall(b"\x90\x04" + packet_id + b"\x80\x00")
    assert "a subscription was refused" in board_process.wait_for_line("error MessageError('a sub")
    connection.close()
    server.accept_session().close()
    board_process.wait_for_line("connected")


def test_fragmented_packets_are_reassembled(start_board, server):
    board_process = start_board(port=server.port)
    connection = server.accept_session()
    board_process.wait_for_line("connected")
    stream = b"".join(encode_publish(b"in/%d" % number, b"p" * number, number) for number in range(1, 12))
    for byte in stream[:60]:
        connection.sendall(bytes([byte]))
        time.sleep(0.001)
    connection.sendall(stream[60:])
    for number in range(1, 12):
        assert board_process.wait_for_line("message") == f"message in/{number} b'{'p' * number}'"
        assert read_packet_answering_pings(connection) == (0x40, struct.pack(">H", number))
    connection.close()


def test_bounded_window_is_resent_with_dup_flag(start_board, server):
    board_process = start_board(port=server.port)
    connection = server.accept_session()
    connection.sendall(encode_publish(b"in/window", b""))
    assert board_process.wait_for_line("window") == f"window {[True] * 8 + [False] * 2}"
    originals = [read_packet_answering_pings(connection) for _ in range(8)]
    assert [header for header, _body in originals] == [0x32] * 8
    connection.sendall(b"\x40\x02" + originals[0][1][12:14] + b"\x40\x02" + originals[5][1][12:14])
    resent = [read_packet_answering_pings(connection) for _ in range(6)]  # while connected, after some seconds
    assert resent == [(0x3A, originals[number][1]) for number in (1, 2, 3, 4, 6, 7)]
    connection.close()
    connection = server.accept_subscription()
    assert [read_packet_answering_pings(connection) for _ in range(6)] == resent
    presence = read_packet_answering_pings(connection)[1]
    for body in (*(body[12:14] for _header, body in resent), presence[7:9]):
        connection.sendall(b"\x40\x02" + body)
    connection.sendall(encode_publish(b"in/state", b""))
    assert board_process.wait_for_line("state") == "state 0 0 2"
    connection.close()


def test_silent_broker_triggers_reconnect(start_board, server):
    board_process = start_board(port=server.port, keep_alive_s=1)
    connection = server.accept_session()
    board_process.wait_for_line("connected")
    assert read_any_packet(connection) == (0xC0, b"")
    assert "silent" in board_process.wait_for_line("error")
    server.accept_session().close()
    connection.close()


def test_connection_attempts_back_off(start_board, server):
    start_board(port=server.port)
    attempt_times = []
    for _attempt in range(6):
        server.accept().close()
        attempt_times.append(time.monotonic())
    gaps = [later - earlier for earlier, later in zip(attempt_times, attempt_times[1:], strict=False)]
    assert sum(gaps) > 1.0  # 50 + 100 + 200 + 400 + 800 ms at least
    assert gaps[-1] > gaps[0]
