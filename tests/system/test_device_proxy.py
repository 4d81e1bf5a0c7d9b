"""The proxy for users' own firmware, as its clients see it: in a real lab, through the kernel's own TCP."""

from __future__ import annotations

import contextlib
import errno
import queue
import select
import socket

import paho.mqtt.client as paho
import pytest
from brownout.hardware.transport.mqtt import MqttConnection
from brownout.labs.virtual.switches import fetch_link_events
from brownout.on_gateway import mqtt_packets
from brownout.on_gateway.links.rule import LinkRule
from mqtt_helpers import TIMEOUT_S, QueueingMqttClient, free_port, wait_until
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

ACCEPTED = b"\x20\x02\0\0"
MUTE_B1 = [LinkRule("mute", "mute", ("b1",), ("*",))]


class DeviceLab:
    def __init__(self, lab, switches):
        self.description, self.link, self.broker = lab.description, switches.link, switches.broker
        self.port = lab.description["boards"]["b1"]["mqtt_port"]
        self._events = []

    def list_events(self, kind):
        self._events += fetch_link_events(self.description)
        return [event for event in self._events if event["kind"] == kind]

    def send_login(self, keep_alive_s=10):
        connection = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S)
        connection.sendall(mqtt_packets.build_connect("sensor", keep_alive_s=keep_alive_s))
        return connection

    def log_in(self, keep_alive_s=10):
        connection = self.send_login(keep_alive_s)
        assert connection.recv(4) == ACCEPTED
        return connection


@contextlib.contextmanager
def start_device_lab(folder, **options):
    with (
        start_lab(folder, "b1", "b2", real=True, foreign=True, **options) as lab,
        contextlib.closing(lab.open_switches()) as switches,
    ):
        yield DeviceLab(lab, switches)


@pytest.fixture(scope="module")
def shared_lab(tmp_path_factory):
    with start_device_lab(tmp_path_factory.mktemp("lab")) as lab:
        yield lab


@pytest.fixture
def lab(shared_lab):
    shared_lab.link.clear()
    shared_lab.broker.start()
    shared_lab.list_events("")
    shared_lab._events.clear()
    return shared_lab


def test_isolated_connection_stays_dead_and_new_one_waits(lab):
    with lab.log_in() as old_connection:
        lab.link.apply(MUTE_B1)
        with lab.send_login() as new_connection:
            wait_until(lambda: len(lab.list_events("attempt")) == 2, "the second attempt is counted")
            assert len(lab.list_events("mqtt_login")) == 1
            lab.link.clear()
            assert new_connection.recv(4) == ACCEPTED
        # Not even TCP answers: the sender's own timer expires, where an acknowledged ping would leave it waiting.
        old_connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 300)
        old_connection.sendall(mqtt_packets.PING_PACKET)
        with pytest.raises(TimeoutError) as raised:
            old_connection.recv(2)
        assert raised.value.errno == errno.ETIMEDOUT
    (cut,) = lab.list_events("mqtt_cut")
    assert cut["fields"].items() >= {"for_good": True, "keep_alive_s": 10, "at_login": False}.items()


def test_ignored_login_is_never_answered(lab):
    lab.broker.refuse_logins("no answer")
    with lab.send_login() as ignored:
        (cut,) = wait_until(lambda: lab.list_events("mqtt_cut"), "the login is ignored")
        assert cut["fields"].items() >= {"for_good": True, "at_login": True}.items()
        assert lab.broker.state()["refused_logins"] == {"b1": 1}
        lab.broker.start()
        lab.log_in().close()
        ignored.setblocking(False)
        with pytest.raises(BlockingIOError):
            ignored.recv(4)


def test_stream_ends_in_order_at_each_point(lab):
    with lab.log_in() as connection:
        lab.broker.drop_connections(in_order=True)
        assert connection.recv(2) == b""
    lab.broker.refuse_logins("closed")
    with lab.send_login() as connection:
        assert connection.recv(4) == b""
    lab.broker.refuse_logins("closed afterwards")
    with lab.log_in() as connection:
        assert connection.recv(2) == b""
    with lab.send_login() as connection, pytest.raises(ConnectionResetError):
        connection.recv(4)
    assert [cut["fields"]["is_closed"] for cut in lab.list_events("mqtt_cut")] == [True, True]


@pytest.mark.parametrize("broker", [pytest.param("mosquitto", marks=pytest.mark.needs("mosquitto")), "iotcore"])
def test_sessions_and_subscriptions_are_recorded_in_order(tmp_path, broker):
    """The client sends everything at once, without waiting for its CONNACK."""
    login = mqtt_packets.build_packet(0x10, b"\0\4MQTT\4\0\0\x1e\0\1s")  # without a clean session
    changes = mqtt_packets.build_subscribe(1, [("a", 0), ("b", 0)]) + mqtt_packets.build_packet(0xA2, b"\0\2\0\1a")
    with start_device_lab(tmp_path, broker=broker) as lab:
        for count, packets in enumerate((login + changes, login), 1):
            with socket.create_connection(("127.0.0.1", lab.port), TIMEOUT_S) as client:
                client.sendall(packets)
                assert client.recv(4)[3] == 0
                client.sendall(mqtt_packets.DISCONNECT_PACKET)
                with contextlib.suppress(ConnectionResetError):
                    while client.recv(100):  # the broker closes it once it has stored the session
                        pass
            wait_until(lambda count=count: len(lab.list_events("mqtt_closed")) == count, "the close is recorded")
        events = [(event["kind"], event["fields"]) for event in lab._events if event["kind"] != "attempt"]
    assert [kind.removeprefix("mqtt_") for kind, _ in events] == (
        ["login", "subscribe", "subscribe", "unsubscribe", "closed", "login", "closed"]
    )
    first, second = (fields for kind, fields in events if kind == "mqtt_login")
    assert (first["has_session"], second["has_session"], first["keeps_session"]) == (False, True, True)
    assert (first["session_id"], events[4][1]["said_goodbye"]) == (second["session_id"], True)
    assert [fields["connection"] for _, fields in events] == [first["connection"]] * 5 + [second["connection"]] * 2


def test_dropped_connection_is_told_from_a_closed_one(lab):
    with lab.log_in() as connection:
        assert lab.broker.state()["connected"] == ["b1"]
        lab.broker.drop_connections()
        with pytest.raises(ConnectionResetError):
            connection.recv(2)
    assert (len(lab.list_events("mqtt_cut")), lab.list_events("mqtt_closed")) == (1, [])
    lab.log_in().close()
    wait_until(lambda: lab.list_events("mqtt_closed"), "the board's own close is recorded")
    assert lab.broker.state()["connected"] == []


@pytest.mark.parametrize("broker", [pytest.param("mosquitto", marks=pytest.mark.needs("mosquitto")), "iotcore"])
def test_parts_of_mqtt_5_that_iotcore_lacks_are_named(tmp_path, broker):
    properties = b"\x0f" + b"\x26\0\1a\0\1b" + b"\x21\0\5" + b"\x11\0\0\0\x3c"  # a pair, a limit, session expiry
    with start_device_lab(tmp_path, broker=broker) as lab, socket.create_connection(("127.0.0.1", lab.port)) as client:
        client.sendall(mqtt_packets.build_packet(0x10, b"\0\4MQTT\5\2\0\x1e" + properties + b"\0\1s"))
        assert client.recv(100)[3] == 0
        packets = ((0x30, b"\0\1t\3\x23\0\1x"), (0x30, b"\0\0\3\x23\0\1x"), (0x82, b"\0\1\0\0\1t\4"))
        # In one piece, since a broker may close the connection at the first that it does not support.
        client.sendall(b"".join(mqtt_packets.build_packet(*packet) for packet in packets))
        wait_until(lambda: lab.list_events("mqtt_subscribe"), "the proxy has read everything")
        features = [event["fields"]["feature"] for event in lab.list_events("mqtt_broker_lacks")]
    assert features == (["session expiry", "topic aliases", "No Local"] if broker == "iotcore" else [])


def test_long_keep_alive_does_not_spare_a_connection(lab):
    with lab.log_in(keep_alive_s=3600) as connection:
        lab.link.apply(MUTE_B1)
        lab.link.clear()
        connection.setblocking(False)
        with pytest.raises(BlockingIOError):
            connection.recv(2)


def test_connection_resumes_when_its_path_returns(lab):
    with lab.log_in(keep_alive_s=0) as connection:
        lab.link.apply([LinkRule("gone", "suspend", ("b1",), ("*",))])
        connection.sendall(mqtt_packets.PING_PACKET)
        assert not select.select([connection], [], [], 0.1)[0]
        lab.link.clear()
        assert connection.recv(2) == b"\xd0\0"
    assert len(lab.list_events("mqtt_resumed")) == 1


@pytest.mark.parametrize("action", ["forget", "offline"])
def test_forgotten_connection_is_reset_only_when_the_board_sends(lab, action):
    with lab.log_in() as connection:
        lab.link.apply([LinkRule("gone", action, ("b1",), ("*",))])
        lab.link.clear()
        assert not select.select([connection], [], [], 0.1)[0]
        connection.sendall(mqtt_packets.PING_PACKET)
        with pytest.raises(ConnectionResetError):
            connection.recv(2)


def test_killed_broker_refuses_and_keeps_its_port(lab):
    with lab.log_in() as connection:
        lab.broker.kill()
        with pytest.raises(ConnectionResetError):
            connection.recv(2)
    for _ in range(3):
        with pytest.raises(ConnectionRefusedError):
            lab.send_login()
    for port in (lab.port, lab.description["mqtt"]["port"]):
        with socket.socket() as intruder, pytest.raises(OSError, match="in use"):
            intruder.bind(("127.0.0.1", port))
    assert lab.broker.state()["boards_find"] == ["refuses"]
    expected_count = 4 if lab.description["mqtt"]["counts_syns"] else 1
    wait_until(lambda: len(lab.list_events("attempt")) == expected_count, "each attempt, and no probe, is counted")
    lab.broker.start()
    lab.log_in().close()


def test_broker_that_is_off_answers_nothing_until_it_is_back(lab):
    with lab.log_in() as connection:
        lab.broker.switch_off()
        with pytest.raises(TimeoutError):
            socket.create_connection(("127.0.0.1", lab.port), 0.3)
        connection.setblocking(False)
        with pytest.raises(BlockingIOError):
            connection.recv(2)
        connection.settimeout(TIMEOUT_S)
        lab.broker.start()
        with pytest.raises(ConnectionResetError):
            connection.recv(2)
    lab.log_in().close()


def connect_paho(port, client_id, protocol, transport="tcp", keep_alive_s=10):
    """Returns the client, and the reason in the broker's answer."""
    reasons = queue.Queue()
    client = paho.Client(
        paho.CallbackAPIVersion.VERSION2, client_id, protocol=protocol, transport=transport, reconnect_on_failure=False
    )
    client.on_connect = lambda _client, _data, _flags, reason, _properties: reasons.put(str(reason))
    client.will_set(f"status/{protocol}", "offline")
    client.connect("127.0.0.1", port, keep_alive_s)
    client.loop_start()
    return client, reasons.get(timeout=TIMEOUT_S)


@pytest.mark.parametrize(
    ("reason", "text"), [("not authorised", "Not authorized"), ("unavailable", "Server unavailable")]
)
def test_refusal_is_understood_in_every_version(lab, reason, text):
    lab.broker.refuse_logins(reason)
    for protocol, transport in ((paho.MQTTv31, "tcp"), (paho.MQTTv311, "websockets"), (paho.MQTTv5, "tcp")):
        assert connect_paho(lab.port, "sensor", protocol, transport)[1] == text
    assert lab.broker.state()["refused_logins"] == {"b1": 3}


@pytest.mark.parametrize("broker", [pytest.param("mosquitto", marks=pytest.mark.needs("mosquitto")), "iotcore"])
def test_every_client_protocol_connects(tmp_path, broker):
    """Also with what iotcore itself refuses: no keep-alive, a slash in the identifier, properties."""
    with start_device_lab(tmp_path, broker=broker) as lab:
        mqtt, payloads = lab.description["mqtt"], queue.Queue()
        address, speaks_mqtt5 = (mqtt["host"], mqtt["mqtt5_port"] or mqtt["port"]), bool(mqtt["mqtt5_port"])
        host = MqttConnection(
            "host", *address, [("reading", 0)], lambda _topic, payload: payloads.put(payload), 0, speaks_mqtt5
        )
        host.start()
        properties = Properties(PacketTypes.PUBLISH)
        properties.UserProperty = ("unit", "K")
        clients = []
        for protocol in (paho.MQTTv31, paho.MQTTv311, paho.MQTTv5):
            for transport in ("tcp", "websockets"):
                client_id, keep_alive_s = f"home/{protocol}/{transport}", 0 if transport == "tcp" else 10
                client, reason = connect_paho(lab.port, client_id, protocol, transport, keep_alive_s)
                clients.append(client)
                assert reason == "Success"
                client.publish("reading", b"7" * 70_000, 1, properties=properties if protocol == paho.MQTTv5 else None)
                assert payloads.get(timeout=TIMEOUT_S) == b"7" * 70_000
        for client in clients:  # not earlier: iotcore can drop a login that it handles together with a disconnect
            client.disconnect()
            client.loop_stop()
        host.close()
        logins = [event["fields"] for event in lab.list_events("mqtt_login")]
    versions = ("MQTT 3.1", "MQTT 3.1.1", "MQTT 5")
    assert [login["protocol"] for login in logins] == [
        name + way for name in versions for way in ("", " over WebSocket")
    ]
    assert [login["keep_alive_s"] for login in logins] == [0, 10] * 3
    assert {login["will_text"] for login in logins} == {"offline"}


@pytest.mark.parametrize("broker", [pytest.param("mosquitto", marks=pytest.mark.needs("mosquitto")), "iotcore"])
def test_bridges_and_clients_that_do_not_wait_get_through(tmp_path, broker):
    login = mqtt_packets.build_connect("sensor")
    with start_device_lab(tmp_path, broker=broker) as lab:
        host = QueueingMqttClient("host", lab.description["mqtt"]["port"], "reading")
        for number in range(5):
            with socket.create_connection(("127.0.0.1", lab.port), TIMEOUT_S) as connection:
                connection.sendall(login + mqtt_packets.build_publish(b"reading", b"%d" % number) + b"\xe0\0")
            assert host.next_message()[1] == b"%d" % number
        for name_and_level in (b"\0\4MQTT\x84", b"\0\6MQIsdp\x83"):
            with socket.create_connection(("127.0.0.1", lab.port), TIMEOUT_S) as connection:
                connection.sendall(mqtt_packets.build_packet(0x10, name_and_level + b"\2\0\x1e\0\1s"))
                assert connection.recv(4) == ACCEPTED
        host.close()


def test_state_of_no_boards_is_empty(tmp_path):
    """`cut_mid_write` asks for it if no board writes."""
    with start_lab(tmp_path, "b1", real=True, foreign=True) as lab, contextlib.closing(lab.open_switches()) as switches:
        assert switches.power.state([]) == {}


@pytest.mark.parametrize(
    ("first_bytes", "protocol"),
    [
        (b"\x16\x03\x01\x02\x00", "TLS"),
        (b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n", "HTTP"),
        (b"\x10\x0c\0\4MQTT\6\2\0\0\0\0", "MQTT at protocol level 6"),
    ],
)
def test_other_protocols_are_named(lab, first_bytes, protocol):
    with socket.create_connection(("127.0.0.1", lab.port), TIMEOUT_S) as connection:
        connection.sendall(first_bytes)
        (event,) = wait_until(lambda: lab.list_events("mqtt_unsupported"), "the proxy reports it")
    assert event["fields"] == {"protocol": protocol}


def test_shared_port_identifies_boards_by_client_id(tmp_path):
    port = free_port()
    with start_device_lab(tmp_path, ports={"b1": port, "b2": port}, addresses={"plug": "b1", "lamp": "b2"}) as lab:
        plug, lamp, stranger = (QueueingMqttClient(name, port, "news") for name in ("plug", "lamp", "dashboard"))
        assert [event["board"] for event in lab.list_events("attempt")] == ["b1", "b2"]
        lab.link.apply([LinkRule("wifi", "reset", ("b1",), ("*",))])
        assert plug.disconnect_reasons.get(timeout=TIMEOUT_S)
        with pytest.raises(ConnectionError):
            QueueingMqttClient("plug", port)
        stranger.publish("news", b"still here")
        assert lamp.next_message()[1] == b"still here"
        for client in (plug, lamp, stranger):
            client.close()
