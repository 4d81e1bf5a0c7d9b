"""The host's own connection to a real broker: encrypted, held up, and with a handler that fails."""

from __future__ import annotations

import queue
import shutil
import signal
import socket
import subprocess
import threading
import time
from itertools import pairwise
from pathlib import Path

import pytest
from brownout.errors import RigError
from brownout.hardware.gateway import certificates
from brownout.hardware.transport import broker_keys
from brownout.hardware.transport.mqtt import MqttConnection, connect_to_brokers
from brownout.on_gateway import mqtt_packets
from mqtt_helpers import SYSTEM_PATH, TIMEOUT_S, MosquittoBroker, QueueingMqttClient, wait_until

pytestmark = pytest.mark.needs("mosquitto")
MESSAGE_COUNT = 900  # more than a broker leaves without an acknowledgement, fewer than it keeps


def test_messages_arrive_once_and_in_order(broker: MosquittoBroker) -> None:
    received: queue.SimpleQueue[tuple[str, bytes]] = queue.SimpleQueue()
    host = connect_to_brokers("t", [("127.0.0.1", broker.port)], [("t/#", 1)], lambda *message: received.put(message))
    sender = QueueingMqttClient("sender", broker.port)
    expected = [(f"t/{number % 7}", b"%d " % number * (number % 400)) for number in range(MESSAGE_COUNT)]
    for topic, payload in expected:
        sender.publish(topic, payload, qos=1)
    assert [received.get(timeout=TIMEOUT_S) for _ in expected] == expected
    sender.close()
    host.close()
    assert received.empty()
    assert not host.publish("t/1", b"after the end")


def test_same_named_connections_do_not_collide(broker: MosquittoBroker) -> None:
    received: queue.SimpleQueue[str] = queue.SimpleQueue()
    address = [("127.0.0.1", broker.port)]
    connections = [
        connect_to_brokers("ears", address, [("t", 1)], lambda *_message, name=name: received.put(name))
        for name in "ab"
    ]
    assert all(connection.publish("t", b"") for connection in connections)
    assert sorted(received.get(timeout=TIMEOUT_S) for _ in range(4)) == ["a", "a", "b", "b"]
    for connection in connections:
        connection.close()


def test_stalled_broker_does_not_block_publish(broker: MosquittoBroker) -> None:
    host = connect_to_brokers("t", [("127.0.0.1", broker.port)], [], lambda *_message: None)
    subscriber = QueueingMqttClient("hearer", broker.port, "t")
    broker.send_signal(signal.SIGSTOP)
    payloads = [b"%06d" % number * 10_000 for number in range(100)]  # 6 MB, more than sockets hold
    try:
        assert all(host.publish("t", payload, 0) for payload in payloads)
    finally:
        broker.send_signal(signal.SIGCONT)
    assert subscriber.next_payloads(len(payloads)) == payloads
    subscriber.close()
    host.close()


def test_reconnect_does_not_resend_messages(broker: MosquittoBroker) -> None:
    received: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    host = connect_to_brokers(
        "t", [("127.0.0.1", broker.port)], [("t", 1)], lambda _topic, payload: received.put(payload)
    )
    broker.send_signal(signal.SIGSTOP)
    assert host.publish("t", b"under way")
    broker.kill()
    wait_until(lambda: not host.is_ready, "the end is noticed")
    assert not host.publish("t", b"to nobody")
    broker.start()
    assert host.wait_until_ready(TIMEOUT_S)
    assert host.publish("t", b"after it")
    assert received.get(timeout=TIMEOUT_S) == b"after it"
    host.close()
    assert received.empty()


@pytest.mark.parametrize(
    ("answer", "attempt_count", "min_pause_s", "max_pause_s"),
    [(b"", 20, 0.0, 0.1), (mqtt_packets.REFUSED_CONNACK, 2, 0.9, TIMEOUT_S)],
)
def test_reconnect_is_fast_unless_refused(
    answer: bytes, attempt_count: int, min_pause_s: float, max_pause_s: float
) -> None:
    """The shortest of several pauses counts: on a busy machine any other may be longer."""
    times_s = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        host = MqttConnection("t", *server.getsockname(), [("t", 1)], lambda *_message: None)
        with pytest.raises(RigError):
            host.start(0.0, keep=True)
        for _ in range(attempt_count):
            connection, _address = server.accept()
            with connection:
                times_s.append(time.monotonic())
                connection.recv(1000)
                connection.sendall(answer)
        host.close()
    assert min_pause_s <= min(later - earlier for earlier, later in pairwise(times_s)) < max_pause_s


def test_handler_can_close_connection(broker: MosquittoBroker) -> None:
    closed = threading.Event()

    def handler(_topic: str, _payload: bytes) -> None:
        host.close()
        closed.set()

    host = connect_to_brokers("t", [("127.0.0.1", broker.port)], [("t", 1)], handler)
    assert host.publish("t", b"")
    assert closed.wait(4.0)  # it does not wait for itself
    wait_until(lambda: not host.is_ready, "it has ended")


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
def test_handler_exception_is_not_swallowed(broker: MosquittoBroker, monkeypatch: pytest.MonkeyPatch) -> None:
    raised: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()
    monkeypatch.setattr(threading, "excepthook", lambda hook_args: raised.put(hook_args.exc_value))

    def handler(_topic: str, payload: bytes) -> None:
        raise OSError(28, payload.decode())

    host = connect_to_brokers("t", [("127.0.0.1", broker.port)], [("t", 0)], handler)
    assert host.publish("t", b"the disk is full", 0)
    assert "the disk is full" in str(raised.get(timeout=TIMEOUT_S))
    assert not host.is_ready
    host.close()


@pytest.mark.rest
def test_tls_connection_checks_hostname_and_password(tmp_path: Path) -> None:
    keys = tmp_path / "keys"
    certificates.ensure_authority_certificate(keys)
    certificates.ensure_server_certificate(keys, [])
    passwords = tmp_path / "passwords"
    program = shutil.which("mosquitto_passwd", path=SYSTEM_PATH)
    assert program is not None
    subprocess.run([program, "-b", "-c", str(passwords), "host", "secret"], check=True, capture_output=True)
    tls = f"certfile {keys}/server.pem\nkeyfile {keys}/server.key"
    server = MosquittoBroker(tmp_path, f"{tls}\nallow_anonymous false\npassword_file {passwords}")
    server.start()
    port = server.port
    received: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def connect(password: str, name: str, timeout_s: float) -> MqttConnection:
        broker_keys.register_credentials(
            "127.0.0.1", port, broker_keys.BrokerCredentials("host", password, str(keys / "ca.pem"), name)
        )
        host = MqttConnection("t", "127.0.0.1", port, [("t", 1)], lambda _topic, payload: received.put(payload))
        host.start(timeout_s)
        return host

    try:
        host = connect("secret", "broker", TIMEOUT_S)
        payloads = [b"%d" % number * 5000 for number in range(20)]
        assert all(host.publish("t", payload) for payload in payloads)
        assert [received.get(timeout=TIMEOUT_S) for _ in payloads] == payloads
        host.close()
        for password, name, expected_error in (
            ("wrong", "broker", "refuses this host"),
            ("secret", "other", "no MQTT broker"),
        ):
            with pytest.raises(RigError, match=expected_error):
                connect(password, name, 2.0)
    finally:
        server.kill()
