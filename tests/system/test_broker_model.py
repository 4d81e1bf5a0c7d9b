"""The simulator's broker answers generated conversations as mosquitto does."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import time
from contextlib import suppress
from random import Random

import pytest
from brownout.labs.components.broker import free_port
from brownout.labs.lab import wait_until
from brownout.labs.simulated.engine import SimEngine
from brownout.on_gateway import mqtt_packets
from brownout.subjects.own_firmware.boards.simulated.broker import PINGRESP, PUBCOMP, PUBREL, BrokerModel
from brownout.subjects.own_firmware.boards.simulated.loop import SimulatedLoop
from brownout.util.mosquitto import find_mosquitto, lab_config_lines

pytestmark = [pytest.mark.system, pytest.mark.needs("mosquitto")]
TOPICS, FILTERS = (b"a", b"a/x", b"a/y", b"b/x"), (b"a", b"a/x", b"a/+", b"+/x", b"a/#", b"#")


class RealConnection:
    def __init__(self, port):
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.close = self._socket.close

    def send(self, data):
        with suppress(OSError):
            self._socket.sendall(data)

    def receive(self):
        with suppress(ConnectionError):
            return self._socket.recv(65536)
        return b""

    def hang_up(self):
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)


class ModelConnection(asyncio.Protocol):
    def __init__(self, broker):
        self._loop, self._data = asyncio.get_running_loop(), b""
        self._transport = self._loop.dial(broker.port, self, lambda: 0.0)
        self.send, self.hang_up, self.close = self._transport.write, self._transport.close, self._transport.close

    def data_received(self, data):
        self._data += data

    def receive(self):
        for _ in range(30_000):
            self._loop.engine.run_until(self._loop.engine.now_ns + 1_000_000)
            if self._data or self._transport.is_closing():
                data, self._data = self._data, b""
                return data
        raise TimeoutError


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    number, config = free_port(), tmp_path_factory.mktemp("broker") / "mosquitto.conf"
    config.write_text("\n".join(lab_config_lines(number)) + "\n")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", number)) == 0

    with subprocess.Popen([find_mosquitto(), "-c", config]) as process:
        try:
            assert wait_until(is_listening, 30, 0.02)
            yield number
        finally:
            process.kill()


@pytest.fixture
def model():
    loop = SimulatedLoop(SimEngine())
    loop.open()
    yield BrokerModel(lambda _topic, _payload: None, pytest.fail)
    loop.close()


def build_login(client_id, is_clean, will_flags=0, will_topic=b"", keep_alive_s=0):
    fields = [client_id, *([will_topic, b"will of " + client_id] if will_flags else [])]
    header = b"\0\4MQTT\4" + bytes([2 * is_clean | will_flags, 0, keep_alive_s])
    return mqtt_packets.build_packet(0x10, header + b"".join(map(mqtt_packets.length_prefixed, fields)))


def collect(connection, should_acknowledge):
    """What arrives before the answer to a ping. Packet ids of the broker's choosing are left out."""
    connection.send(mqtt_packets.PING_PACKET)
    stream, seen, has_answer = mqtt_packets.PacketStream(), [], False
    while not has_answer:
        if not (data := connection.receive()):
            return [*seen, "closed"]
        for packet, offset in stream.feed(data):
            kind = packet[0] >> 4
            if kind == mqtt_packets.PUBLISH:
                header = mqtt_packets.parse_publish(packet, offset)
                seen.append(f"{packet[0]:x} {header.topic} {packet[header.payload_offset :]}")
                if header.qos == 2 or (header.qos and should_acknowledge):
                    connection.send(
                        mqtt_packets.build_acknowledgement(mqtt_packets.PUBACK + header.qos - 1, header.packet_id)
                    )
            elif kind in (mqtt_packets.PUBREC, PUBREL):
                connection.send(bytes([0x62 if kind == mqtt_packets.PUBREC else PUBCOMP << 4]) + packet[1:])
                seen.append(f"{packet[0]:x}")
            elif kind == PINGRESP:
                has_answer = True
            else:
                seen.append(packet.hex())
    return seen


def draw_request(random, prefix, step):
    topic_filter = mqtt_packets.length_prefixed(prefix + random.choice(FILTERS))
    topic, payload = prefix + random.choice(TOPICS), random.choice([b"", *[b"%d" % step] * 4])
    qos = random.choice((0, 1, 1, 2))
    weights = {
        mqtt_packets.build_publish(topic, payload, qos=qos, packet_id=step, retain=random.random() < 0.4): 10,
        mqtt_packets.build_packet(0x82, bytes([0, step]) + topic_filter + bytes([qos])): 6,
        mqtt_packets.build_packet(0xA2, bytes([0, step]) + topic_filter): 2,
        mqtt_packets.DISCONNECT_PACKET: 1,
        mqtt_packets.build_publish(prefix + b"+", b"no topic"): 0.3,
        b"": 2,  # it hangs up
    }
    return random.choices(list(weights), list(weights.values()))[0]


def converse(connect, seed):
    """Yields each step, with what each connection got."""
    random, prefix, connections = Random(seed), b"%d/" % seed, {}
    for step in range(1, 50):
        place = random.randrange(3)
        if place in connections:
            request = draw_request(random, prefix, step)
        else:
            will_flags = random.choice((0, 0x04, 0x0C, 0x2C))
            client_id = prefix + b"%d" % random.choice((place, place, 0))
            request = build_login(client_id, random.random() < 0.3, will_flags, prefix + random.choice(TOPICS))
            connections[place] = connect()
        connections[place].send(request) if request else connections[place].hang_up()
        should_acknowledge, seen, quiet_rounds = random.random() < 0.8, [], 0
        while quiet_rounds < 2:
            quiet_rounds += 1
            for other in sorted(connections, key=lambda other: other != place):
                for entry in collect(connections[other], should_acknowledge):
                    seen.append((other, entry))
                    quiet_rounds = 0
                    if entry == "closed":
                        connections.pop(other).close()
        yield place, request, sorted(seen)
    for connection in connections.values():
        connection.close()


@pytest.mark.parametrize("seeds", [range(10), pytest.param(range(10, 200), marks=pytest.mark.long)])
def test_sessions_retained_messages_wills_and_acknowledgements(port, model, seeds):
    for seed in seeds:
        real, modelled = converse(lambda: RealConnection(port), seed), converse(lambda: ModelConnection(model), seed)
        steps = []
        for real_step, modelled_step in zip(real, modelled, strict=True):
            steps.append(str(real_step))
            assert modelled_step == real_step, "\n".join([*steps, f"the model: {modelled_step}"])


ODD_TEXTS = (
    *(b"\n", b"\0", b"\t", b"\x7f", b"\xc2\x85", b"\xff", b"\xc0\x80", b"\xed\xa0\x80", b"\xef\xbf\xbf"),
    *(b" ", "\u00e4\ufeff".encode(), b"+", b"#", b"/+", b"/#", b"/#/x", b"/" * 200, b"/" * 201),
)


def draw_mistaken_packets(random, name):
    """A login and a request, of which any part may be wrong in a way that a client's author could get it wrong."""

    def either(usual, mistakes):
        return random.choice(mistakes) if random.random() < 0.07 else usual

    def text(usual):
        return mqtt_packets.length_prefixed(either(usual, [b"", b"", *(usual + odd for odd in ODD_TEXTS)]))

    flags = 2 | random.choice((0, 0x04, 0x2C)) | random.choice((0, 0x80, 0xC0))
    login = either(b"\0\4MQTT\4", [b"\0\4MQTT\3", b"\0\4MQTT\6", b"\0\4mqtt\4", b"\0\6MQIsdp\4"])
    login += bytes([flags ^ either(0, [1, 4, 8, 0x10, 0x20, 0x40, 0x80]), 0, 0]) + text(name)
    for flag, field in ((0x04, name + b"-will"), (0x04, b"gone"), (0x80, b"user"), (0x40, b"password")):
        login += text(field) if flags & flag else b""
    yield mqtt_packets.build_packet(either(0x10, [0x12]), login + either(b"", [b"\0"]))
    for _ in range(6):
        packet_id = either(b"\0\1", [b"\0\0"])
        requests = [
            (either(0x30, [0x36, 0x38]), text(name) + b"value"),
            (0x32, text(name) + packet_id + b"value"),
            (
                either(0x82, [0x80, 0x8A]),
                packet_id + either(text(name + b"-in") + either(b"\1", [b"", b"\3", b"\5"]), [b""]),
            ),
            (either(0xA2, [0xA0]), packet_id + either(text(name), [b""])),
            (either(0x40, [0x42]), either(packet_id, [b"", b"\1"])),
            (either(0x62, [0x60]), packet_id),
        ]
        yield mqtt_packets.build_packet(
            *either(random.choice(requests), [(0, b""), (0xF0, b""), (0xD0, b""), (0x10, login)])
        )


def test_mistakes_of_clients_end_their_connections(port, model):
    differences, closed_count = [], 0
    for seed in range(600):
        real, modelled = RealConnection(port), ModelConnection(model)
        for packet in draw_mistaken_packets(Random(seed), b"mistake-%d" % seed):
            real.send(packet)
            modelled.send(packet)
            answers = collect(real, True), collect(modelled, True)
            if answers[0] != answers[1]:
                differences.append((packet[:70], *answers))
            if any("closed" in answer for answer in answers):
                closed_count += 1
                break
        real.close()
        modelled.close()
    assert not differences, "\n".join(map(str, differences))
    assert 200 < closed_count < 550


def test_members_of_a_shared_subscription_take_turns(port, model):
    for connect in (lambda: RealConnection(port), lambda: ModelConnection(model)):
        members = [connect(), connect()]
        for number, member in enumerate(members):
            member.send(build_login(b"member %d" % number, True))
            member.send(mqtt_packets.build_subscribe(1, [("$share/workers/jobs/#", 0)]))
            collect(member, True)
        members[0].send(mqtt_packets.build_publish(b"jobs/next", b"job") * 4)
        assert [len(collect(member, True)) for member in members] == [2, 2]
        for member in members:
            member.close()


@pytest.mark.rest
def test_silent_client_is_dropped_after_one_and_a_half_keep_alives(port, model):
    silences_s = []
    for connect, read_clock_s in (
        (lambda: RealConnection(port), time.monotonic),
        (lambda: ModelConnection(model), asyncio.get_running_loop().time),
    ):
        listener, silent = connect(), connect()
        listener.send(build_login(b"listener", True) + mqtt_packets.build_subscribe(1, [("gone", 0)]))
        collect(listener, True)
        started_s = read_clock_s()
        silent.send(build_login(b"silent", True, 0x04, b"gone", keep_alive_s=2))
        assert listener.receive().endswith(b"will of silent")
        silences_s.append(read_clock_s() - started_s)
        assert collect(silent, True)[-1] == "closed"
        listener.close()
        silent.close()
    # Releases of mosquitto count whole seconds differently, and some look only every five.
    assert silences_s[0] >= 2
    assert 3 <= silences_s[1] <= 4.1
