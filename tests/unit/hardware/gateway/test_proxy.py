"""The proxy between boards and broker: against a real mosquitto with paho clients, and its parser against rubbish."""

from __future__ import annotations

import contextlib
import select
import signal
import socket
import threading
import time

import cbor2
import paho.mqtt.client as paho
import pytest
from brownout.on_gateway import mqtt_packets
from brownout.on_gateway.devices.proxy import DeviceProxy
from brownout.on_gateway.links.proxy import LinkProxy
from brownout.on_gateway.links.session import RelaySession
from brownout.protocols.registry import MESSAGES
from brownout_node.core import schema
from hypothesis import given
from hypothesis import strategies as st
from mqtt_helpers import EventLoopThread, MosquittoBroker, QueueingMqttClient, wait_until

BOARDS = ("b1", "b2", "b3")
system = pytest.mark.system
needs_broker = pytest.mark.needs("mosquitto")


def encode_message(kind, *fields):
    return cbor2.dumps([schema.VERSION, 1, 1, 1, 1, kind, *fields])


def encode_precommit(height, round_=0):
    return encode_message(schema.PRECOMMIT, height, round_, None)


class ProxyTestbed:
    """A broker, the proxy in a thread, and boards that are plain clients behind it."""

    def __init__(self, directory, proxy_class=LinkProxy, **options):
        self.broker = MosquittoBroker(directory)
        self.broker.start()
        self.thread = EventLoopThread()
        self.proxy = proxy_class("bed", BOARDS, "127.0.0.1", self.broker.port, messages=MESSAGES, **options)
        self.ports = self.thread.call(self.proxy.start)
        self.clients = []

    def connect_board(self, name, qos=0, will=False):
        topics = [f"bed/g/+/{name}", "bed/g/+/all", f"bed/cmd/{name}"]
        return self._track_client(
            QueueingMqttClient(name, self.ports[name], *topics, qos=qos, will=f"bed/up/{name}" if will else None)
        )

    def connect_all_boards(self):
        return [self.connect_board(name) for name in BOARDS]

    def connect_host(self, *topics):
        return self._track_client(QueueingMqttClient("host", self.broker.port, *topics, qos=1))

    def _track_client(self, client):
        self.clients.append(client)
        return client

    def apply_rule(self, action, sources, targets, rule_id="r", **extra_keys):
        rule = {"id": rule_id, "action": action, "sources": sources, "targets": targets, **extra_keys}
        self.thread.call(self.proxy.apply, [rule])

    def clear_rules(self, *rule_ids):
        self.thread.call(self.proxy.clear, list(rule_ids) or None)

    def rule_counter_value(self, source, target, counter="matched", rule="r"):
        for entry in self.thread.call(self.proxy.counts):
            if (entry["rule"], entry["source"], entry["target"]) == (rule, source, target):
                return entry[counter]
        raise AssertionError(f"no count of {source} -> {target}")

    def wait_for_matches(self, source, target, count=1):
        wait_until(lambda: self.rule_counter_value(source, target) >= count, f"{count} matches of {source} -> {target}")

    def close(self):
        for client in self.clients:
            client.close()
        self.thread.call(self.proxy.stop)
        self.thread.close()
        self.broker.kill()


@pytest.fixture
def testbed(tmp_path):
    testbed = ProxyTestbed(tmp_path)
    yield testbed
    testbed.close()


@pytest.fixture
def user_firmware_testbed(tmp_path):
    """The same for firmware that is not ours."""
    testbed = ProxyTestbed(tmp_path, DeviceProxy)
    yield testbed
    testbed.close()


@system
@needs_broker
def test_split_drops_direct_and_group_messages(testbed):
    b1, b2, b3 = testbed.connect_all_boards()
    testbed.apply_rule("drop", ["b1"], ["b2", "b3"], "out")
    testbed.apply_rule("drop", ["b2", "b3"], ["b1"], "in")
    b1.publish("bed/g/b1/b2", b"lost")
    b1.publish("bed/g/b1/all", b"lost")
    assert b1.next_message()[1] == b"lost"  # a group's topic gives a board its own messages back
    b2.publish("bed/g/b2/all", b"from b2")
    assert {b2.next_message()[1], b3.next_message()[1]} == {b"from b2"}
    wait_until(lambda: testbed.rule_counter_value("b1", "b2", rule="out") == 2, "both messages dropped towards b2")
    wait_until(
        lambda: testbed.rule_counter_value("b1", "b3", rule="out") == 1, "the group's message dropped towards b3"
    )
    wait_until(lambda: testbed.rule_counter_value("b2", "b1", rule="in") == 1, "b2 dropped towards b1")
    assert testbed.rule_counter_value("b3", "b1", rule="in") == 0
    assert all(entry["passed"] == 0 for entry in testbed.thread.call(testbed.proxy.counts))
    testbed.clear_rules()
    b1.publish("bed/g/b1/all", b"healed")
    assert [client.next_message()[1] for client in (b1, b2, b3)] == [b"healed"] * 3


@system
@needs_broker
def test_one_way_drop_leaves_reverse_open(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("drop", ["b1"], ["b2"])
    b1.publish("bed/g/b1/b2", b"lost")
    testbed.wait_for_matches("b1", "b2")
    b2.publish("bed/g/b2/b1", b"arrives")
    assert b1.next_message() == ("bed/g/b2/b1", b"arrives")
    assert b2.messages.empty()


@system
@needs_broker
def test_host_isolation_withholds_acks_without_blocking_broker(testbed):
    host = testbed.connect_host("bed/ev/+", "bed/re/+")
    b1 = testbed.connect_board("b1", qos=1)
    b2 = testbed.connect_board("b2")
    testbed.apply_rule("drop", ["b1"], ["host"], "out")
    testbed.apply_rule("drop", ["host"], ["b1"], "in")
    sent = b1.publish("bed/ev/b1", b"kept", qos=1)
    for _ in range(60):  # three times the broker's window of messages in flight
        host.publish("bed/cmd/b1", b"lost", qos=1)
    wait_until(lambda: testbed.rule_counter_value("host", "b1", rule="in") == 60, "60 commands dropped")
    wait_until(lambda: testbed.rule_counter_value("b1", "host", rule="out") == 1, "the event dropped")
    assert not sent.is_published()
    b2.publish("bed/g/b2/b1", b"boards still talk")
    assert b1.next_message()[1] == b"boards still talk"
    testbed.clear_rules()
    host.publish("bed/cmd/b1", b"open", qos=1)
    assert b1.next_message()[1] == b"open"


@system
@needs_broker
def test_loss_drops_fraction_and_counts_passed_messages(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("loss", ["b1"], ["b2"], amount=40)
    for number in range(200):
        b1.publish("bed/g/b1/b2", b"%d" % number)
    wait_until(
        lambda: testbed.rule_counter_value("b1", "b2") + testbed.rule_counter_value("b1", "b2", "passed") == 200,
        "all messages have been judged",
    )
    lost_count = testbed.rule_counter_value("b1", "b2")
    assert 40 < lost_count < 120
    numbers = [int(payload) for payload in b2.next_payloads(200 - lost_count)]
    assert numbers == sorted(numbers)


@system
@needs_broker
def test_delay_keeps_order_and_affects_one_pair(testbed):
    b1, b2, b3 = testbed.connect_all_boards()
    testbed.apply_rule("delay", ["b1"], ["b2"], amount=150)
    started = time.monotonic()
    for number in range(5):
        b1.publish("bed/g/b1/b2", b"%d" % number)
    b3.publish("bed/g/b3/b2", b"quick")
    assert b2.next_message()[1] == b"quick"
    assert b2.next_payloads(5) == [b"0", b"1", b"2", b"3", b"4"]
    assert time.monotonic() - started >= 0.15
    testbed.apply_rule("delay", ["b1"], ["b2"], amount=60_000)
    b1.publish("bed/g/b1/b2", b"late")
    testbed.wait_for_matches("b1", "b2")
    testbed.clear_rules()
    assert b2.next_message()[1] == b"late"


@system
@needs_broker
def test_bandwidth_limit_paces_messages(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("bandwidth", ["b1"], ["b2"], amount=1000)
    started = time.monotonic()
    for _ in range(3):
        b1.publish("bed/g/b1/b2", bytes(100))
    b2.next_payloads(3)
    assert time.monotonic() - started >= 0.3


@system
@needs_broker
def test_held_messages_are_released_in_order(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("hold", ["*"], ["b2"], kinds=["precommit"], height=7)
    for height, round_ in ((7, 0), (8, 0), (7, 1)):
        b1.publish("bed/g/b1/b2", encode_precommit(height, round_))
    testbed.wait_for_matches("b1", "b2", 2)
    assert b2.next_message()[1] == encode_precommit(8)
    assert b2.messages.empty()
    testbed.clear_rules("r")
    assert b2.next_payloads(2) == [encode_precommit(7, 0), encode_precommit(7, 1)]


@system
@needs_broker
def test_held_message_survives_reconnect_but_not_drop(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("hold", ["b1"], ["b2"])
    b1.publish("bed/g/b1/b2", b"held")
    testbed.wait_for_matches("b1", "b2")
    b2.close()
    b2 = testbed.connect_board("b2")
    testbed.clear_rules("r")
    assert b2.next_message()[1] == b"held"
    testbed.apply_rule("hold", ["b1"], ["b2"])
    b1.publish("bed/g/b1/b2", b"cut")
    testbed.wait_for_matches("b1", "b2")
    testbed.apply_rule("drop", ["b1"], ["b2"], "cut")
    testbed.clear_rules("r")
    testbed.clear_rules("cut")
    b1.publish("bed/g/b1/b2", b"after")
    assert b2.next_message()[1] == b"after"


@system
@needs_broker
def test_duplicate_copies_nth_message_of_kind(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("duplicate", ["b1"], ["b2"], kinds=["precommit"], nth=2, amount=2)
    for height in (1, 2, 3):
        b1.publish("bed/g/b1/b2", encode_precommit(height))
    assert b2.next_payloads(5) == [encode_precommit(height) for height in (1, 2, 2, 2, 3)]
    assert (testbed.rule_counter_value("b1", "b2"), testbed.rule_counter_value("b1", "b2", "passed")) == (1, 2)


@system
@needs_broker
def test_late_copy_outlives_its_rule_and_a_dropped_original(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("duplicate", ["b1"], ["b2"], rule_id="copy", kinds=["precommit"], late_ms=300)
    testbed.apply_rule("drop", ["b1"], ["b2"], kinds=["precommit"])
    sent_s = time.monotonic()
    b1.publish("bed/g/b1/b2", encode_precommit(1))
    b1.publish("bed/g/b1/b2", b"no precommit")
    first = b2.next_message()[1]
    testbed.clear_rules()
    assert {first, b2.next_message()[1]} == {b"no precommit", encode_precommit(1)}
    assert time.monotonic() - sent_s >= 0.3


@system
@needs_broker
def test_kept_copy_arrives_when_its_rule_is_lifted(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("duplicate", ["b1"], ["b2"], rule_id="copy", kinds=["precommit"], nth=2, keeps_copies=True)
    testbed.apply_rule("drop", ["b1"], ["b2"], kinds=["precommit"])
    for payload in (encode_precommit(1), encode_precommit(2), b"no precommit"):
        b1.publish("bed/g/b1/b2", payload)
    assert b2.next_message()[1] == b"no precommit"
    testbed.clear_rules()
    assert b2.next_message()[1] == encode_precommit(2)


@system
@needs_broker
def test_stalled_board_is_unread_until_cleared(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("stall", ["b1"], ["*"])
    b1.publish("bed/g/b1/b2", b"stuck")
    b2.publish("bed/g/b2/b1", b"down is open")
    assert b1.next_message()[1] == b"down is open"
    assert b2.messages.empty()
    assert testbed.rule_counter_value("b1", "host") == 1
    testbed.clear_rules()
    assert b2.next_message()[1] == b"stuck"


@contextlib.contextmanager
def connect_before_accept(testbed, name):
    """A board's connection whose CONNECT is there before the proxy has as much as accepted it."""
    may_accept = threading.Event()
    testbed.thread.loop.call_soon_threadsafe(may_accept.wait)
    with socket.create_connection(("127.0.0.1", testbed.ports[name]), 5.0) as connection:
        connection.sendall(mqtt_packets.build_connect(name))
        may_accept.set()
        yield connection


@system
@needs_broker
def test_early_connect_packet_reaches_broker(testbed):
    with connect_before_accept(testbed, "b1") as connection:
        assert connection.recv(4)[0] >> 4 == mqtt_packets.CONNACK


@system
@needs_broker
def test_stall_applies_to_new_connection_immediately(testbed):
    b2 = testbed.connect_board("b2")
    testbed.apply_rule("stall", ["b1"], ["*"])
    with connect_before_accept(testbed, "b1") as connection:
        testbed.connect_board("b3").publish("bed/g/b3/b2", b"others get through")
        assert b2.next_message()[1] == b"others get through"
        assert not select.select([connection], [], [], 0)[0], "the broker has answered, so it was asked"
        assert not testbed.thread.call(testbed.proxy.connection_states)["b1"]
        testbed.clear_rules()
        assert connection.recv(4)[0] >> 4 == mqtt_packets.CONNACK


@system
@needs_broker
def test_reset_closes_and_rejects_connections(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.apply_rule("reset", ["b1"], ["*"])
    assert b1.disconnect_reasons.get(timeout=5)
    with pytest.raises(OSError):
        QueueingMqttClient("b1", testbed.ports["b1"]).close()
    b2.publish("bed/g/b2/b2", b"unharmed")
    assert b2.next_message()[1] == b"unharmed"
    testbed.clear_rules()
    b1 = testbed.connect_board("b1")
    b2.publish("bed/g/b2/b1", b"back")
    assert b1.next_message()[1] == b"back"
    assert testbed.thread.call(testbed.proxy.connection_states)["b1"]


@system
@needs_broker
def test_connections_follow_broker_death_and_restart(testbed):
    b1 = testbed.connect_board("b1")
    testbed.broker.kill()
    assert b1.disconnect_reasons.get(timeout=5)
    with pytest.raises(OSError):
        QueueingMqttClient("b1", testbed.ports["b1"]).close()
    testbed.broker.start()
    b1 = testbed.connect_board("b1")
    b1.publish("bed/g/b1/b1", b"back")
    assert b1.next_message()[1] == b"back"


@system
@needs_broker
def test_stalled_broker_only_delays_messages(testbed):
    b1, b2, _b3 = testbed.connect_all_boards()
    testbed.broker.send_signal(signal.SIGSTOP)
    b1.publish("bed/g/b1/b2", b"late")
    testbed.broker.send_signal(signal.SIGCONT)
    assert b2.next_message()[1] == b"late"


@system
@needs_broker
def test_will_is_published_only_on_unclean_disconnect(testbed):
    host = testbed.connect_host("bed/up/+")
    dead, leaving = testbed.connect_board("b1", will=True), testbed.connect_board("b2", will=True)
    leaving.close()
    dead.abort_connection()
    assert host.next_message() == ("bed/up/b1", b"0")
    testbed.apply_rule("drop", ["b3"], ["b1"])  # any rule: makes sure that a call passed the proxy since
    assert host.messages.empty()


@system
@needs_broker
def test_garbage_closes_that_connection_only(testbed):
    b2 = testbed.connect_board("b2")
    for garbage in (
        b"GET / HTTP/1.1\r\n\r\n",
        b"\x00" * 8,
        b"\x10\xff\xff\xff\xff\xff",
        b"\x10\x0c\x00\x04MQTT\x05\x02",
    ):
        with socket.create_connection(("127.0.0.1", testbed.ports["b1"]), 5.0) as connection:
            connection.settimeout(5.0)
            connection.sendall(garbage.ljust(14, b"\x00"))
            with contextlib.suppress(ConnectionResetError):
                assert connection.recv(1) == b""
    b2.publish("bed/g/b2/b2", b"unharmed")
    assert b2.next_message()[1] == b"unharmed"


# Firmware that is not ours: TCP loses nothing, and any MQTT passes.

BOARD_AND_HOST = ["b1", "host"]


@system
@needs_broker
@pytest.mark.parametrize(("action", "amount"), [("loss", 15), ("delay", 50)])
@pytest.mark.parametrize("qos", [0, 1])
def test_user_firmware_messages_are_delayed_never_lost(user_firmware_testbed, action, amount, qos):
    """Five losses of one segment would end the connection. At 15 %, this seed draws that only after thousands."""
    host, b1 = user_firmware_testbed.connect_host("degrees"), user_firmware_testbed.connect_board("b1")
    user_firmware_testbed.apply_rule(action, BOARD_AND_HOST, BOARD_AND_HOST, amount=amount)
    sent = [b"%1500d" % number for number in range(60)]  # more than a segment each
    for payload in sent:
        b1.publish("degrees", payload, qos=qos)
    user_firmware_testbed.wait_for_matches("b1", "host", 5)
    assert host.next_payloads(10) == sent[:10]
    user_firmware_testbed.clear_rules()
    assert host.next_payloads(50) == sent[10:]
    assert b1.disconnect_reasons.empty()


@system
@needs_broker
def test_delayed_user_firmware_message_arrives_after_disconnect(user_firmware_testbed):
    host, b1 = user_firmware_testbed.connect_host("degrees"), user_firmware_testbed.connect_board("b1")
    user_firmware_testbed.apply_rule("delay", BOARD_AND_HOST, BOARD_AND_HOST, amount=300)
    b1.publish("degrees", b"and off to sleep")
    b1.close()
    assert host.next_message()[1] == b"and off to sleep"
    wait_until(
        lambda: not user_firmware_testbed.thread.call(user_firmware_testbed.proxy.connection_states)["b1"],
        "the connection ends, too",
    )


@system
@needs_broker
def test_total_loss_closes_user_firmware_connections(user_firmware_testbed):
    b1, b2 = user_firmware_testbed.connect_board("b1"), user_firmware_testbed.connect_board("b2")
    user_firmware_testbed.apply_rule("loss", BOARD_AND_HOST, BOARD_AND_HOST, amount=100)
    b1.publish("degrees", b"lost")
    assert b1.disconnect_reasons.get(timeout=20)
    assert b2.disconnect_reasons.empty()


@system
@needs_broker
@pytest.mark.parametrize("version", [paho.MQTTv31, paho.MQTTv311, paho.MQTTv5])
def test_user_firmware_links_pass_every_mqtt_version(user_firmware_testbed, version):
    """In packets as large as a broker takes them, by a line that is slower than its sender."""
    host = user_firmware_testbed.connect_host("picture")
    client = paho.Client(paho.CallbackAPIVersion.VERSION2, "camera", protocol=version)
    client.connect("127.0.0.1", user_firmware_testbed.ports["b1"])
    client.loop_start()
    wait_until(
        lambda: user_firmware_testbed.thread.call(user_firmware_testbed.proxy.connection_states)["b1"],
        "the broker has taken it",
    )
    user_firmware_testbed.apply_rule("bandwidth", BOARD_AND_HOST, BOARD_AND_HOST, amount=2_000_000)
    client.publish("picture", b"x" * 700_000, qos=1).wait_for_publish(20)
    assert len(host.next_message()[1]) == 700_000
    client.disconnect()
    client.loop_stop()


# The parser, without sockets.


class FakeTransport:
    """Collects what a side writes; goes on reading although it was paused, as some versions of asyncio do."""

    def __init__(self):
        self.data = b""

    def pause_reading(self):
        pass

    def resume_reading(self):
        pass

    def is_closing(self):
        return False

    def write(self, data):
        self.data += data


def make_relay_session():
    """A session's uplink side whose output is collected, and that output."""
    proxy = LinkProxy("bed", BOARDS, "127.0.0.1", 1, messages=MESSAGES)
    proxy.apply([{"id": "r", "action": "drop", "sources": ["b1"], "targets": ["host"], "kinds": ["reply"]}])
    session = RelaySession(proxy, "b1")
    output = FakeTransport()
    session.down_side.transport = output
    return session, output


PACKETS = st.one_of(
    st.builds(
        mqtt_packets.build_publish,
        st.sampled_from([b"bed/g/b1/b2", b"bed/re/1000", b"bed/ev/b1"]),
        st.binary(max_size=300),
    ),
    st.builds(
        lambda body, packet_id: mqtt_packets.build_publish(b"bed/re/1000", body, qos=1, packet_id=packet_id),
        st.just(encode_message(schema.REPLY, 1000, 1, 0, None, 1)),
        st.integers(1, 65535),
    ),
    st.just(mqtt_packets.PING_PACKET),
    st.builds(mqtt_packets.build_acknowledgement, st.just(mqtt_packets.PUBACK), st.integers(1, 65535)),
)


@given(st.lists(PACKETS, max_size=12), st.lists(st.integers(1, 40), max_size=60))
def test_output_is_independent_of_chunking(stream, chunk_sizes):
    data = mqtt_packets.build_connect("b1") + b"".join(stream)
    expected = mqtt_packets.build_connect("b1") + b"".join(packet for packet in stream if b"\x18\x41" not in packet)
    session, output = make_relay_session()
    position = 0
    for size in chunk_sizes:
        session.up_side.data_received(data[position : position + size])
        position += size
    session.up_side.data_received(data[position:])
    assert output.data == expected
    assert not session.is_closed


@given(st.lists(PACKETS, max_size=12), st.lists(st.tuples(st.integers(1, 60), st.sampled_from("ab ")), max_size=60))
def test_paused_side_buffers_without_loss(stream, steps):
    """Reasons to pause come and go between the chunks; the last of them is gone at the end."""
    data = mqtt_packets.build_connect("b1") + b"".join(stream)
    expected = mqtt_packets.build_connect("b1") + b"".join(packet for packet in stream if b"\x18\x41" not in packet)
    session, output = make_relay_session()
    side = session.up_side
    side.transport = FakeTransport()
    position = 0
    pause_reasons = set()
    for size, reason in steps:
        if reason in pause_reasons:
            side.resume(reason)
            pause_reasons.remove(reason)
        elif reason != " ":
            side.pause(reason)
            pause_reasons.add(reason)
        before = output.data
        side.data_received(data[position : position + size])
        position += size
        assert not pause_reasons or output.data == before
    for reason in pause_reasons:
        side.resume(reason)
    side.data_received(data[position:])
    assert output.data == expected


@given(st.binary(max_size=200), st.booleans())
def test_garbage_input_never_raises(garbage, after_connect):
    session, output = make_relay_session()
    if after_connect:
        session.up_side.data_received(mqtt_packets.build_connect("b1"))
    length_before = len(output.data)
    session.proxy.remove_session = lambda session: None
    session.down_side.close_gracefully = lambda: None
    session.up_side.data_received(garbage)
    if not after_connect and garbage[:1] and not 1 <= garbage[0] >> 4 <= 14:
        assert session.is_closed
    assert garbage.startswith(output.data[length_before:])


@system
@needs_broker
def test_proxy_checks_board_passwords(tmp_path):
    broker, thread = MosquittoBroker(tmp_path), EventLoopThread()
    broker.start()
    proxy = LinkProxy(
        "bed", BOARDS, "127.0.0.1", broker.port, messages=MESSAGES, passwords={"b1": "right", "b2": "other"}
    )
    ports = thread.call(proxy.start)

    def connack(board, **credentials):
        with socket.create_connection(("127.0.0.1", ports[board]), 5) as connection:
            connection.sendall(mqtt_packets.build_connect("x", will=("bed/up/x", b"0"), **credentials))
            return connection.recv(4)

    try:
        assert connack("b1", user="b1", password="right") == b"\x20\x02\x00\x00"
        for credentials in (
            {},
            {"user": "b1"},
            {"user": "b1", "password": "other"},
            {"user": "b2", "password": "right"},
        ):
            assert connack("b1", **credentials) == mqtt_packets.REFUSED_CONNACK, credentials
        assert connack("b3") == b"\x20\x02\x00\x00"  # it has none
    finally:
        thread.call(proxy.stop)
        thread.close()
        broker.kill()


TEXTS = st.text(st.characters(codec="utf-8", exclude_characters="\0"), max_size=40)


@given(TEXTS, st.none() | TEXTS, st.none() | TEXTS, st.booleans())
def test_credentials_are_parsed_from_connect(client, user, password, has_will):
    packet = mqtt_packets.build_connect(client, user=user, password=password, will=("t", b"x") if has_will else None)
    body_offset, end = mqtt_packets.packet_bounds(packet, 0)
    assert end == len(packet)
    assert mqtt_packets.parse_credentials(packet, body_offset) == (
        user or "",
        (password or "") if user is not None else "",
    )


@given(st.binary(max_size=60))
def test_truncated_connect_is_rejected_or_parsed(rest):
    packet = b"\x00\x04MQTT\x04\xc6\x00\x0a" + rest
    with contextlib.suppress(mqtt_packets.PacketError):
        assert all(isinstance(text, str) for text in mqtt_packets.parse_credentials(packet, 0))
