"""The client that takes another route, in the real MicroPython: two brokers that die, stall and return; a cable."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from mqtt_board import FIRMWARE, MqttBoardProcess
from mqtt_helpers import MosquittoBroker, QueueingMqttClient

pytestmark = pytest.mark.system

# A board that answers what it is told in `bed/cmd/b1` on `bed/g/b1/all`, and prints what happens to it.
ROUTED_CLIENT_PROGRAM = """
import asyncio, json, sys, time
sys.path.insert(0, sys.argv[1])
from brownout_node.transport.routes import RoutedClient
from brownout_node.transport.serial import MESH, read_mesh

rows = json.loads(sys.argv[2])
first = rows[0]
rows[0] = first[:1]
options = dict(host="127.0.0.1", port=first[1], user="b1", password=None, keep_alive_s=1, tls=None)

class Link:
    def on_payload(self, payload):
        print("frame", payload[1:])

    def send(self, payload):
        print("cable", *read_mesh(payload))
        return True

def on_message(topic, payload):
    if topic == "bed/cmd/b1":
        print("message", payload)
        client.publish("bed/g/b1/all", b"heard " + payload)

def emit(kind, fields):
    print("rerouted", *fields)

async def cable():
    # Something comes by the cable all the time: it counts only while that is the route.
    while True:
        await asyncio.sleep_ms(100)
        client._on_frame(bytes((MESH,)) + b"b2")
        if client.routes.by_cable:
            client.publish("bed/g/b1/b2", b"by cable")

async def main():
    if rows[-1][0] == "serial":
        asyncio.create_task(cable())
    await client.run()

link = Link()
topics = (("bed/g/+/all", 0), ("bed/cmd/b1", 1))
client = RoutedClient(
    rows, link, time.ticks_ms, emit, options, "b1", ("bed/up/b1", b"0"), topics, on_message, lambda: None,
    lambda: print("connected", client.routes.names[client.routes.at]), lambda n: time.ticks_us() % n,
)
asyncio.run(main())
"""


@pytest.fixture
def start_board(micropython: str, tmp_path: Path) -> Iterator[Callable[..., MqttBoardProcess]]:
    boards: list[MqttBoardProcess] = []

    def start(*routes: Any) -> MqttBoardProcess:
        boards.append(MqttBoardProcess(micropython, tmp_path, ROUTED_CLIENT_PROGRAM, routes))
        return boards[-1]

    yield start
    for board in boards:
        board.kill()


@pytest.fixture
def brokers(tmp_path: Path) -> Iterator[tuple[MosquittoBroker, MosquittoBroker]]:
    started_brokers = []
    for name in ("north", "south"):
        (tmp_path / name).mkdir()
        started_brokers.append(MosquittoBroker(tmp_path / name))
        started_brokers[-1].start()
    yield started_brokers[0], started_brokers[1]
    for broker in started_brokers:
        broker.kill()


def assert_round_trip(broker: MosquittoBroker, board: MqttBoardProcess, text: bytes) -> None:
    """The board hears what it is told by this broker, and is heard: its subscriptions stand here too."""
    peer = QueueingMqttClient("peer", broker.port, "bed/g/b1/+")
    try:
        peer.publish("bed/cmd/b1", text, qos=1)
        board.wait_for_line(f"message {text!r}")
        assert peer.next_message() == ("bed/g/b1/all", b"heard " + text)
    finally:
        peer.close()


@pytest.mark.needs("mosquitto")
def test_board_fails_over_and_returns_to_primary(start_board, brokers):
    north, south = brokers
    board_process = start_board(("north", north.port), ("south", "127.0.0.1", south.port))
    board_process.wait_for_line("connected north")
    assert_round_trip(north, board_process, b"at home")
    north.kill()
    board_process.wait_for_line("connected south")
    assert_round_trip(south, board_process, b"abroad")
    start_s = time.monotonic()
    north.start()
    board_process.wait_for_line("connected north", 10.0)
    assert time.monotonic() - start_s > 1.9, "three looks in a row, a second apart"
    assert_round_trip(north, board_process, b"home again")


@pytest.mark.needs("mosquitto")
def test_reroute_is_reported_on_first_message(start_board, brokers):
    north, south = brokers
    board_process = start_board(("north", north.port), ("south", "127.0.0.1", south.port))
    board_process.wait_for_line("connected north")
    assert_round_trip(north, board_process, b"at home")
    north.kill()
    board_process.wait_for_line("connected south")
    peer = QueueingMqttClient("peer", south.port, "bed/g/b1/+")
    try:
        peer.publish("bed/g/b1/all", b"its own, which comes back")
        peer.next_message()
        assert "rerouted" not in " ".join(board_process.lines.queue), "nothing has come by it yet"
        peer.publish("bed/cmd/b1", b"first", qos=1)
        source, target, gap_ms = board_process.wait_for_line("rerouted").split()[1:]
        assert (source, target) == ("north", "south") and 50 <= int(gap_ms) < 3000
    finally:
        peer.close()


@pytest.mark.long
@pytest.mark.needs("mosquitto")
def test_stalled_broker_is_avoided_until_resumed(start_board, brokers):
    north, south = brokers
    board_process = start_board(("north", north.port), ("south", "127.0.0.1", south.port))
    board_process.wait_for_line("connected north")
    north.send_signal(signal.SIGSTOP)  # its kernel goes on accepting connections
    board_process.wait_for_line("connected south", 15.0)
    with pytest.raises(AssertionError, match="no line"):
        board_process.wait_for_line("connected north", 4.0)
    north.send_signal(signal.SIGCONT)
    board_process.wait_for_line("connected north", 10.0)


@pytest.mark.needs("mosquitto")
def test_cable_is_last_resort_route(start_board, brokers):
    north, south = brokers
    board_process = start_board(("north", north.port), ("south", "127.0.0.1", south.port), ("serial",))
    board_process.wait_for_line("connected north")
    assert_round_trip(north, board_process, b"at home")
    south.kill()
    north.kill()
    assert board_process.wait_for_line("rerouted").split()[1:3] == ["north", "serial"]
    assert board_process.wait_for_line("cable") == "cable b2 b'by cable'"
    south.start()
    board_process.wait_for_line("connected south", 10.0)
    assert_round_trip(south, board_process, b"the better of the two that answer")


def test_single_route_does_not_import_routes(micropython: str) -> None:
    program = (
        "import sys; sys.path.insert(0, sys.argv[1]); import brownout_node.shell, brownout_node.transport.mqtt\n"
        "print(sorted(name for name in sys.modules if 'transport' in name))"
    )
    command = [micropython, "-X", "heapsize=300k", "-c", program, str(FIRMWARE)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    assert "transport.mqtt" in result.stdout and "routes" not in result.stdout, result.stdout + result.stderr
