"""A board whose link goes silent, under the real MicroPython and in virtual time: its writes, its loop, its radio."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from lwip_board import IDLE_SETTINGS, ScriptRunner, run_board_script
from mqtt_helpers import MosquittoBroker

pytestmark = pytest.mark.rest


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize(("chip", "max_segments"), [("esp32", 4), ("rp2", 8)])
@pytest.mark.parametrize("silent_s", [2, 9, 16, 60])
def test_silent_peer_never_stalls_the_loop(
    run_micropython: ScriptRunner, chip: str, max_segments: int, silent_s: int
) -> None:
    script = f"""
board = boot()

def chatter():  # as under load
    while True:
        board.node.send(2, shell.schema.DESCRIBE, (1,))
        board.run_step()
        yield 20

board.jobs.append([0, chatter()])
Link.silent = (3000, {3000 + 1000 * silent_s})
longest_ms = run(board, Link.silent[1] + 8000)
Link.published.clear()
run(board, Link.now_ms + 2000)
messages = len([1 for topic, _ in Link.published if topic.startswith(b"bed/g/")])
report(longest_ms=longest_ms, max_held=Link.max_held, messages=messages, dropped=board.mqtt.dropped)
"""
    lines, results = run_board_script(run_micropython, chip, script)
    assert results["longest_ms"] < 1000
    assert max_segments // 2 < results["max_held"] <= max_segments + 2
    assert results["messages"] > 0, "it goes on afterwards"
    assert results["dropped"] > 0 or silent_s == 2
    assert not [line for line in lines if "restarting" in line]


def test_step_sends_messages_in_one_write(run_micropython: ScriptRunner) -> None:
    script = f"""
board = boot({IDLE_SETTINGS})
run(board, 1200)
Link.writes.clear()
Link.published.clear()
for peer in range(2, 6):
    board.node.send(peer, shell.schema.DESCRIBE, (peer,))
board.run_step()
writes = len(Link.writes)
run(board, Link.now_ms + 100)
report(writes=writes, topics=[topic.decode() for topic, _ in Link.published])
"""
    _lines, results = run_board_script(run_micropython, "rp2", script)
    assert results == {"writes": 1, "topics": [f"bed/g/b1/b{peer}" for peer in range(2, 6)]}


@pytest.mark.parametrize(("memory", "max_unread"), [("port_module.esp_memory", 1), ("None", 10)])
def test_esp32_empties_socket_during_long_step(run_micropython: ScriptRunner, memory: str, max_unread: int) -> None:
    script = f"""
port_module.esp_memory.divide = list
Port.memory = {memory}
board = boot({IDLE_SETTINGS})
run(board, 1200)
PACKET = b"\\x30\\x0e\\0\\x0bbed/g/b2/b1x"
connection, unread = board.mqtt._socket, []

def receive_slowly(source, data, now_ms):  # another packet arrives meanwhile
    lwip.sleep_ms(20)
    if len(unread) < 30:
        connection.answers += PACKET
    unread.append(connection.answers.count(PACKET))

board.node.receive = receive_slowly
connection.answers += 10 * PACKET
run(board, 3000)
report(max_unread=max(unread), received=len(unread))
"""
    assert run_board_script(run_micropython, "esp32", script)[1] == {"max_unread": max_unread, "received": 40}


BUSY_ESP32_PREAMBLE = """
port_module.esp_memory.divide = list
Port.memory = port_module.esp_memory
PEER_PACKET = b"\\x30\\x0e\\0\\x0bbed/g/b2/b1x"
HOST_PACKET = b"\\x30\\x0d\\0\\x0abed/cmd/b1x"
"""


def test_overloaded_esp32_drops_peer_messages_instead_of_holding_packets(run_micropython: ScriptRunner) -> None:
    script = f"""
board = boot({IDLE_SETTINGS})
run(board, 1200)
connection, unread, sources = board.mqtt._socket, [], []
dropped_before = board.mqtt.dropped

def receive_slowly(source, data, now_ms):  # three more arrive meanwhile
    lwip.sleep_ms(20)
    if len(sources) < 100:
        connection.answers += 3 * PEER_PACKET + (b"" if len(sources) % 10 else HOST_PACKET)
    sources.append(source)
    unread.append(connection.answers.count(b"bed/"))

board.node.receive = receive_slowly
connection.answers += PEER_PACKET
run(board, 10000)
dropped = board.mqtt.dropped - dropped_before
report(max_unread=max(unread), from_host=sources.count(shell.schema.HOST), from_peer=sources.count(2) + dropped)
"""
    _lines, results = run_board_script(run_micropython, "esp32", BUSY_ESP32_PREAMBLE + script)
    assert results == {"max_unread": 4, "from_host": 10, "from_peer": 301}


def test_esp32_empties_socket_while_hashing_files(run_micropython: ScriptRunner) -> None:
    script = f"""
import builtins, os
board = boot({IDLE_SETTINGS})
run(board, 1200)
os.mkdir("brownout_node")
for number in range(15):
    open("brownout_node/%d.mpy" % number, "w").close()
connection, unread, open_file = board.mqtt._socket, [], open

def open_slowly(path, mode):  # another packet arrives meanwhile
    lwip.sleep_ms(100)
    connection.answers += PEER_PACKET
    unread.append(connection.answers.count(PEER_PACKET))
    return open_file(path, mode)

class SlowOs:
    listdir = os.listdir
    def ilistdir(folder):
        for entry in os.ilistdir(folder):
            lwip.sleep_ms(100)
            yield entry

from brownout_node import inventory
builtins.open, inventory.os = open_slowly, SlowOs
board._describe_id = 1
longest_ms = run(board, 20000)
report(unread=unread, longest_ms=longest_ms)
"""
    results = run_board_script(run_micropython, "esp32", BUSY_ESP32_PREAMBLE + script)[1]
    assert results["unread"] == [1] * 15
    assert results["longest_ms"] <= 500 + 100, "a tick's wait and one file, which keeps the watchdog fed"


@pytest.mark.parametrize("accepted_bytes", [64, 0], ids=["115,200 baud", "no reader"])
def test_esp32_sends_event_backlog_between_long_steps(run_micropython: ScriptRunner, accepted_bytes: int) -> None:
    script = f"""
class Console:
    packet, most, stream = 1, 64, None

    def write(self, data):
        lwip.sleep_ms({accepted_bytes} // 11)
        return min(len(data), {accepted_bytes})

Port.console = lambda port: Console()
board = boot({IDLE_SETTINGS}, telemetry="serial")
run(board, 1200)
telemetry, ring_bytes, flush_ms = board.telemetry, [], []
for height in range(30):  # as when it catches up
    lwip.sleep_ms(200)
    for _ in range(30):
        board.node.emit(shell.schema.CAUGHT_UP, (height, height + 1, 2))
    board.run_step()
    ring_bytes.append(telemetry._bytes)
    before_ms = Link.now_ms
    board._flush_telemetry()
    flush_ms.append(Link.now_ms - before_ms)
    telemetry.acknowledge(telemetry.sequence, board.now())  # only what was sent is released
report(ring_bytes=max(ring_bytes), flush_ms=max(flush_ms))
"""
    _lines, results = run_board_script(run_micropython, "esp32", BUSY_ESP32_PREAMBLE + script)
    if accepted_bytes:
        assert results["ring_bytes"] < 2000 and results["flush_ms"] < 120
    else:
        assert results["flush_ms"] == 0, "it does not wait for a console that takes nothing"


@pytest.mark.parametrize("accepted_bytes", [64, 0], ids=["115,200 baud", "no reader"])
def test_esp32_reports_its_trap_before_it_sleeps(run_micropython: ScriptRunner, accepted_bytes: int) -> None:
    script = f"""
from brownout_node import traps
written = bytearray()

class Console:
    packet, most, stream = 1, 64, None

    def write(self, data):
        written.extend(data[:{accepted_bytes}])
        return min(len(data), {accepted_bytes})

def power_off(port):
    frames = [data for is_frame, data in board.serial.HostDecoder().feed(bytes(written)) if is_frame]
    report(is_reported=any([frame.endswith(board.telemetry._cable[-1][1]) for frame in frames]))
    raise SystemExit

Port.console, Port.power_off = lambda port: Console(), power_off
board = boot({IDLE_SETTINGS}, telemetry="serial")
for height in range(60):
    board.node.emit(shell.schema.CAUGHT_UP, (height, height + 1, 2))
board.run_step()
traps.Trap((1, 1, shell.schema.POWER_OFF), board, board.now).after(1)
"""
    assert run_board_script(run_micropython, "esp32", script)[1] == {"is_reported": bool(accepted_bytes)}


TRAFFIC_SCRIPT = """
import lwip, random
from lwip import Link
lwip.install()
from brownout_node.transport.mqtt import MqttClient

def ignore(*_):
    return 0

def check(seed):
    random.seed(seed)
    Link.published, Link.max_held, Link.max_accepted = [], 0, None
    options = dict(host="10.0.0.1", port=1883, user="b1", password=None, keep_alive_s=random.choice((4, 10)), tls=None)
    client = MqttClient(options, "b1", ("up", b"0"), [("in", 0)], ignore, ignore, ignore, ignore)
    client.max_segments = random.choice((4, 8, 24))
    job = client.keep(lwip.poll())

    def wait(ms):
        for _ in range(ms // 10):
            next(job)
            lwip.sleep_ms(10)

    wait(100)
    if seed % 3 == 0:
        Link.max_accepted = lambda: random.choice((0, 500, 2000, 2000, 2000, 2000))
    accepted, refused = ([], []), 0
    for number in range(300):
        qos = int(random.random() < 0.1)
        payload = b"%04d" % number + bytes(random.choice((0, 40, 40, 40, 512, 960)))
        if client.publish("q%d" % qos, payload, qos):
            accepted[qos].append(payload)
        elif not qos:
            refused += 1
        if number % 60 == 0:
            Link.silent = (Link.now_ms, Link.now_ms + random.randint(0, 3000))
            wait(random.choice((0, 0, 3000)))
        wait(random.choice((0, 0, 10, 30)))
        if number % 60 == 59:
            wait(max(0, Link.silent[1] - Link.now_ms) + 100)
    wait(4000)
    received = [[payload for topic, payload in Link.published if topic == name] for name in (b"q0", b"q1")]
    assert client.attempts == 1 and client.unsent == 0 and client.unacknowledged == 0, seed
    assert received[0] == accepted[0] and client.dropped == refused, seed
    assert sorted(set(received[1])) == accepted[1], seed
    assert Link.max_accepted or Link.max_held <= client.max_segments + 2, seed
    return refused

print(sum([check(seed) for seed in range(30)]))
"""


def test_messages_arrive_in_order_or_are_counted(run_micropython: ScriptRunner) -> None:
    assert int(run_micropython(TRAFFIC_SCRIPT, standins=True)) > 0


@pytest.mark.parametrize("chip", ["esp32", "rp2"])
def test_unreachable_broker_restarts_radio_then_board(run_micropython: ScriptRunner, chip: str) -> None:
    script = f"""
board = boot({IDLE_SETTINGS})
Link.silent = (3000, 10**9)
run(board, 100000)
WLAN.log.clear()
try:
    run(board, 400000)
except machine.ChipHaltedError:
    port = Port()
    report(at_s=Link.now_ms // 1000, radio=WLAN.log, causes=[each.reset_cause() for each in (port, port, Port())])
"""
    lines, results = run_board_script(run_micropython, chip, script)
    assert [line for line in lines if "restarting" in line] == [
        "brownout: no broker for 90 s: restarting the radio",
        "brownout: no broker for 300 s: restarting the board",
    ]
    assert results["radio"][0] == {"esp32": "disconnect", "rp2": "deinit"}[chip]
    assert results["radio"][-1] == "connect bed"
    assert results["causes"] == ["no broker", "no broker", "pwron"], "only the next boot reports it"


def test_radio_is_restarted_at_once_if_a_lost_connection_holds_the_memory(run_micropython: ScriptRunner) -> None:
    script = f"""
from brownout_node.ports import esp_memory
esp_memory.separators = []
esp_memory.free = lambda: 17000 if Link.now_ms < 3000 else 5800
Port.memory = esp_memory
board = boot({IDLE_SETTINGS})
Link.silent = (3000, 10**9)
run(board, 30000)
report()
"""
    lines, _results = run_board_script(run_micropython, "esp32", script)
    assert [line.rpartition(": ")[2] for line in lines if "restarting" in line] == ["restarting the radio"]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("range_ms", "separator_count", "restart_count"), [((50, 200), 3, 0), ((400, 1400), 0, 0), ((1800, 2500), 0, 1)]
)
def test_board_makes_room_if_no_packet_fits(
    run_micropython: ScriptRunner, seed: int, range_ms: tuple[int, int], separator_count: int, restart_count: int
) -> None:
    """The longer the shortage lasts, the more the board gives up: nothing, its separators, its connection."""
    draw = random.Random(seed)
    start_ms, largest_bytes = draw.randint(3000, 6000), draw.randint(2048, 2559)
    end_ms = start_ms + draw.randint(*range_ms)
    script = f"""
import io
from brownout_node.ports import esp_memory
esp_memory.separators = [io.BytesIO() for _ in range(3)]
esp_memory._largest_free_block = lambda: {largest_bytes} if {start_ms} <= Link.now_ms < {end_ms} else 7168
esp_memory._measure_heap = lambda: (0, 0)
Port.memory = esp_memory
board = boot(protocols=[], tick_ms=50)
run(board, {end_ms + 2000})
report(connected=board.mqtt.connected, separators=len(esp_memory.separators))
"""
    lines, results = run_board_script(run_micropython, "esp32", script)
    restarts = [line for line in lines if "restarting" in line]
    assert restarts == ["brownout: no room for a packet: restarting the radio"] * restart_count
    assert results == {"connected": True, "separators": separator_count}


@pytest.mark.parametrize(
    ("setup", "restarts"),
    [
        ("Link.silent = (0, 120000)", ["radio"]),
        ("Link.silent = (0, 10**9); WLAN.password = None", []),
        ("Link.refusal = 5", []),
    ],
    ids=["broker returns", "no access point", "broker refuses"],
)
def test_board_restart_needs_a_silent_network(run_micropython: ScriptRunner, setup: str, restarts: list[str]) -> None:
    lines, _ = run_board_script(run_micropython, "rp2", f"{setup}\nrun(boot({IDLE_SETTINGS}), 700000)\nreport()\n")
    assert [line.split()[-1] for line in lines if "restarting" in line] == restarts


# A chip asks its name server itself.
DNS_PREAMBLE = """
sys.modules["sys"] = type("Chip", (), dict(platform="rp2"))
from brownout_node.transport import dns
del sys.modules["sys"]

def answer(query, *records):
    return query[:2] + b"\\x81\\x80\\0\\1\\0" + bytes((len(records), 0, 0, 0, 0)) + query[12:] + b"".join(records)

ALIAS = b"\\xc0\\x0c\\0\\5\\0\\1\\0\\0\\0\\x3c\\0\\4\\1x\\xc0\\x0c"
ADDRESS = b"\\1x\\xc0\\x0c\\0\\1\\0\\1\\0\\0\\0\\x3c\\0\\4\\x0a\\0\\0\\x07"
"""


def test_unanswered_dns_query_never_stalls_loop(run_micropython: ScriptRunner) -> None:
    script = f"""
Link.silent = (0, 30000)
Link.answer_query = lambda query: [answer(query, ADDRESS)]
board = boot("broker.example", {IDLE_SETTINGS})
report(longest_ms=run(board, 40000), connected=board.mqtt.connected, sockets=lwip.socket.open_count)
"""
    lines, results = run_board_script(run_micropython, "rp2", DNS_PREAMBLE + script)
    assert results["longest_ms"] < 1000
    assert (results["connected"], results["sockets"]) == (True, 1)
    assert lines == ["brownout: no broker: DNS: no answer for broker.example"]


@pytest.mark.parametrize(
    ("host", "datagrams", "server", "result"),
    [
        ("a.example", "[answer(query, ALIAS, ADDRESS)]", ["127.0.0.1", 53], "10.0.0.7"),
        ("pi.local", "[answer(query, ADDRESS)]", ["224.0.0.251", 5353], "10.0.0.7"),
        ("a.", "[b'', bytes((query[0] ^ 1,)) + query[1:], answer(query, ADDRESS)]", ["127.0.0.1", 53], "10.0.0.7"),
        ("a", "[answer(query)]", ["127.0.0.1", 53], "DNS: no address for a"),
        ("a", "[answer(query, ADDRESS)[:-1]]", ["127.0.0.1", 53], "DNS: no address for a"),
    ],
    ids=["alias", "multicast", "stray datagrams", "unknown", "cut short"],
)
def test_name_server_answers_are_parsed(
    run_micropython: ScriptRunner, host: str, datagrams: str, server: list[Any], result: str
) -> None:
    script = f"""
Link.answer_query = lambda query: {datagrams}
job = dns.resolve({host!r})
try:
    while True:
        lwip.sleep_ms(next(job))
except (StopIteration, OSError) as end:
    report(result=end.args[0], server=Link.queried[0])
"""
    assert run_board_script(run_micropython, "rp2", DNS_PREAMBLE + script)[1] == {"result": result, "server": server}


# The virtual lab's model of an ESP32's memory, with a real broker.
SILENT_ESP32_SCRIPT = """
import select, time
sys.path.insert(0, {rom!r})
import esp32
esp32.start(0, 29)
from brownout_node.ports import esp_memory
from brownout_node.transport.mqtt import MqttClient

def ignore(*_):
    return 0

ballast = []
while esp_memory.free() > 64 * 1024:  # the heap of a running board has grown once
    ballast.append(bytearray(1024))
separators = esp_memory.divide()
options = dict(host="127.0.0.1", port={port}, user="b1", password=None, keep_alive_s=10, tls=None)
client = MqttClient(options, "b1", ("up", b"0"), [("in", 0)], ignore, ignore, ignore, ignore)
client.max_segments = {max_segments}
job = client.keep(select.poll())
while not client.connected:
    next(job)
idle = esp_memory.free()
esp32.silence(60000)
for _ in range(40):
    client.publish("out", bytes(40))
    next(job)
print(idle * 7 // 10, esp_memory.free() * 7 // 10)
esp32.silence(0)
while client.unsent:
    next(job)
"""
ROM = Path(__file__).resolve().parents[2] / "testbed" / "brownout_virtual" / "rom"


@pytest.mark.needs("mosquitto")
@pytest.mark.parametrize(("max_segments", "has_enough_memory"), [("esp_memory.MAX_SEGMENTS", True), ("1000", False)])
def test_silent_esp32_needs_flow_control_for_memory(
    run_micropython: ScriptRunner, broker: MosquittoBroker, max_segments: str, has_enough_memory: bool
) -> None:
    output = run_micropython(SILENT_ESP32_SCRIPT.format(rom=str(ROM), port=broker.port, max_segments=max_segments))
    idle_free_bytes, silent_free_bytes = map(int, output.split())
    assert idle_free_bytes == pytest.approx(33316, abs=1000)
    needed_bytes = 7 * 1728 + 6400 + 8192  # a burst of packets, a piece for the heap, and the reserve
    assert (silent_free_bytes >= needed_bytes) == has_enough_memory, silent_free_bytes


REJOIN_SCRIPT = """
def connect(_socket, _address):
    if UNROUTED_ERROR and not WLAN()._is_joined:
        raise OSError(118)

lwip.socket.connect = connect
WLAN.password, Link.silent = None, (0, 10**9)
board = boot(SETTINGS)
run(board, AWAY_MS)
WLAN.password = "secret"
while not WLAN()._is_joined:
    board.poll()
joined_ms, Link.silent = Link.now_ms, (0, 0)
while not board.mqtt.connected:
    board.poll()
report(took_ms=Link.now_ms - joined_ms)
"""


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize("seed", range(24))
def test_board_connects_as_soon_as_it_has_joined(run_micropython: ScriptRunner, seed: int) -> None:
    """Without a network, an attempt either fails at once or hangs. Both happen, with one route or several."""
    draw = random.Random(seed)
    routes = ", routes=[['north'], ['south', '10.0.1.1', 1883]]" if seed % 4 == 3 else ""
    script = REJOIN_SCRIPT.replace("SETTINGS", IDLE_SETTINGS + routes).replace("UNROUTED_ERROR", str(seed % 4 > 0))
    script = script.replace("AWAY_MS", str(draw.randint(2000, 40_000)))
    _lines, results = run_board_script(run_micropython, draw.choice(["esp32", "rp2"]), script)
    assert results["took_ms"] <= 100 + 50 + 50  # to notice it, the jitter, and the handshake
