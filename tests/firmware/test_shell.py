"""The board's event loop in the real MicroPython, on a pseudo-terminal and a real broker, with a tiny protocol."""

from __future__ import annotations

import hashlib
import io
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import cbor2
import pytest
from brownout.checkers import telemetry
from brownout.checkers.analysis.run.run import Run
from brownout.hardware.transport.telemetry import Telemetry
from brownout.history.types import History
from brownout_node.core import codec, schema
from brownout_node.transport import serial
from mqtt_helpers import MosquittoBroker, QueueingMqttClient, wait_until
from pty_board import (
    CLIENT_ID,
    EVENT_NAMES,
    TIMEOUT_S,
    PtyBoard,
    encode_command,
    encode_control,
    install_firmware,
    make_config,
    write_genesis_journal,
)

pytestmark = pytest.mark.system

OK_REPLY = (CLIENT_ID, 1, schema.OK, "v", 0)


@pytest.fixture
def start_board(micropython: str, tmp_path: Path) -> Iterator[Callable[..., PtyBoard]]:
    """Called with (name, **config), installs a board in its own folder and powers it; a second time: power only."""
    boards: list[PtyBoard] = []

    def power_on(name: str = "b1", **changes: Any) -> PtyBoard:
        folder = tmp_path / name
        if not folder.exists():
            install_firmware(folder, make_config(**changes))
            write_genesis_journal(folder)
        boards.append(PtyBoard(micropython, folder))
        return boards[-1]

    yield power_on
    for board in boards:
        board.kill()


def mqtt_settings(broker: MosquittoBroker) -> dict[str, Any]:
    return {"host": "127.0.0.1", "port": broker.port}


def wait_for_mqtt_events(client: QueueingMqttClient, name: str) -> list[list[Any]]:
    """The events of that name in the next message that has some."""
    while True:
        topic, payload = client.next_message()
        assert topic.split("/")[1] == "ev"
        stream = io.BytesIO(payload)
        events = []
        while stream.tell() < len(payload):
            events.append(cbor2.load(stream))
        matches = [event for event in events if EVENT_NAMES[event[4]] == name]
        if matches:
            return matches


# By cable.


def test_boot_event_reports_durable_state(start_board):
    board = start_board()
    name, event = board.events.get(timeout=10)
    boot, sequence, _now, stamp, kind, implementation, version, firmware, cause, journal, *_rest = event
    assert (name, boot, sequence, kind) == ("boot", 1, 1, schema.BOOT)
    assert implementation.startswith("micropython")
    assert version.startswith("MicroPython")
    assert (len(firmware), cause, journal) == (8, "start", schema.JOURNAL_VALID)
    board.kill()
    second_boot = start_board().wait_for_event("boot")
    assert second_boot[:2] == [2, 1]
    assert second_boot[3] > stamp
    assert second_boot[7] == firmware


def test_command_is_persisted_answered_and_broadcast(start_board):
    board = start_board()
    board.send_command(1, schema.PUT, "k", "v")
    assert board.wait_for_reply() == OK_REPLY
    to, (cluster, source, boot, _sequence, kind, fields) = board.messages.get(timeout=10)
    assert (to, cluster, source, boot, kind) == ("all", 7, 1, 1, schema.REQUEST)
    assert fields == (CLIENT_ID, 1, schema.PUT, "k", "v", None)
    board.kill()
    board = start_board()
    board.send_command(2, schema.GET, "k")
    assert board.wait_for_reply() == (CLIENT_ID, 2, schema.OK, "v", 0)


def test_peer_messages_arrive_and_foreign_are_rejected(start_board):
    board = start_board()
    fields = (2, 5, schema.PUT, "k", "v", None)
    peer_message = codec.encode_message(7, 2, 1, 1, schema.REQUEST, fields)
    board.send(serial.mesh_payload("b2", peer_message))
    assert board.wait_for_event("submitted")[5:] == [2, 5, schema.PUT]
    board.send(serial.mesh_payload("host", encode_command(6, schema.GET, "k")))
    assert board.wait_for_reply()[1] == 6
    for name, message in (
        ("b1", peer_message),  # its own name: an echo, not even looked at
        ("b9", peer_message),
        ("b2", codec.encode_message(8, 2, 1, 1, schema.REQUEST, fields)),
        ("host", peer_message),
        ("b2", b"\x00\xff rubbish"),
        ("b2", codec.encode_message(7, 2, 1, 1, schema.PING, (1, ()))),
    ):
        board.send(serial.mesh_payload(name, message))
    reasons = [board.wait_for_event("rejected")[6] for _ in range(5)]
    assert reasons[:3] == ["forged source", "foreign cluster", "forged source"]
    assert reasons[4] == "no protocol takes kind 16"
    board.send(bytes([serial.MESH]))
    board.send(bytes([99, 1, 2]))
    board.send_command(7, schema.GET, "k")
    assert board.wait_for_reply()[1] == 7


@pytest.mark.long
def test_events_are_resent_until_acknowledged(start_board):
    board = start_board(metrics_period_ms=600000)
    board.wait_for_event("boot")
    board.send_command(1, schema.PUT, "k", "v")
    board.wait_for_event("submitted")
    wait_until(lambda: len(board.event_frames) >= 4, "sent again")
    assert board.event_frames[0] == (0, [1])
    assert board.event_frames[1] == (1, [2])
    assert board.event_frames[2:4] == [(0, [1, 2])] * 2
    board.send_control(schema.TELEMETRY_ACK, 1, 1)
    wait_until(lambda: board.event_frames[-1] == (0, [2]), "only what is left")
    board.send_control(schema.TELEMETRY_ACK, 2, 2)  # another boot
    board.send(serial.mesh_payload("b2", codec.encode_message(7, 2, 1, 1, schema.TELEMETRY_ACK, (1, 2))))  # a board
    frame_count = len(board.event_frames)
    wait_until(lambda: len(board.event_frames) > frame_count + 1, "it is still sent")
    board.send_control(schema.TELEMETRY_ACK, 1, 2)
    board.send_command(2, schema.PUT, "k", "w")
    wait_until(lambda: board.event_frames[-1] == (0, [3]), "nothing older is kept")


def test_unread_cable_reports_loss_without_blocking(start_board):
    board = start_board(metrics_period_ms=600000)
    board.wait_for_event("boot")
    board.reading_enabled.clear()
    for request in range(1, 31):
        board.send_command(request, schema.CAS, "k", "90")
        time.sleep(0.1)  # the point is that nothing happens at the cable meanwhile, and much on the board
    board.reading_enabled.set()
    host_telemetry = Telemetry("bed")

    def is_loss_reported() -> bool:
        while not board.event_payloads.empty():
            previous, events = board.event_payloads.get()
            host_telemetry.ingest("b1", events, previous=previous)
        # Only what has arrived: the event that names the lost ones may have any number.
        board.send_control(schema.TELEMETRY_ACK, *(host_telemetry.acknowledged_position("b1") or (1, 0)))
        return any(event.kind == "lost_events" for event in host_telemetry.events())

    wait_until(is_loss_reported, "the board tells what was lost")
    # Much of it may have left by the cable before: how much depends on the kernel's buffer.
    assert {gap.reason for gap in host_telemetry.gaps()} <= {"fell out of the board's ring"}
    board.send_command(99, schema.GET, "k")
    wait_until(lambda: [reply for reply in list(board.replies.queue) if reply[1][5][1] == 99], "the board works")


def test_ring_overflow_keeps_essential_events(start_board):
    board = start_board(metrics_period_ms=600000)
    board.wait_for_event("boot")
    board.reading_enabled.clear()
    for request in range(1, 44):
        board.send_command(request, schema.CAS, "rounds" if request < 41 else "k", "30")
        time.sleep(0.1)  # the point is that nothing happens at the cable meanwhile, and much on the board
    board.reading_enabled.set()
    host_telemetry = Telemetry("bed")

    def has_all_essential_events() -> bool:
        while not board.event_payloads.empty():
            previous, events = board.event_payloads.get()
            host_telemetry.ingest("b1", events, previous=previous)
        board.send_control(schema.TELEMETRY_ACK, *(host_telemetry.acknowledged_position("b1") or (1, 0)))
        return (
            host_telemetry.is_complete() and sum(event.kind == "submitted" for event in host_telemetry.events()) == 90
        )

    wait_until(has_all_essential_events, "all that a verdict rests on arrives")
    manifest = {"finished": True, "roster": [[1, "b1", 1]], "checks": {"operations_at_least": 0}}
    check = telemetry.check(Run(History([], host_telemetry.events(), [], host_telemetry.gaps(), manifest, {})))
    round_event_count = sum(event.kind == "round" for event in host_telemetry.events())
    assert check.verdict == "valid", check.detail
    assert f"no safety check needs: {1200 - round_event_count} of kind round" in check.detail


def test_fragmented_heap_shrinks_frames(start_board):
    board = start_board(metrics_period_ms=600000)
    boot = board.wait_for_event("boot")[0]
    board.send_command(1, schema.GET, "pieces", "400")
    board.wait_for_reply()
    event_names: dict[int, str] = {}
    for request in (2, 3):
        board.send_command(request, schema.CAS, "k", "30")
        assert board.wait_for_reply()[1:3] == (request, schema.OK)
        while len(event_names) < 30 * (request - 1):
            name, event = board.events.get(timeout=TIMEOUT_S)
            event_names[event[1]] = name
        # No piece holds a list of more than 32: without this the oldest would give way, sent or not.
        board.send_control(schema.TELEMETRY_ACK, boot, max(event_names))
    assert event_names == dict.fromkeys(range(2, 62), "submitted")


def test_describe_lists_file_hashes(start_board):
    board = start_board()
    firmware = board.wait_for_event("boot")[7]
    board.send_control(schema.DESCRIBE, 77)
    files: dict[str, bytes] = {}
    while True:
        name, event = board.events.get(timeout=10)
        if name == "file":
            files[event[5]] = event[6]
        elif name == "described":
            assert event[5:] == [77, len(files)]
            break
    on_disk = {
        str(path.relative_to(board.folder)): hashlib.sha256(path.read_bytes()).digest()[:8]
        for path in board.folder.rglob("*.*py")
    }
    assert files == on_disk
    combined_hash = hashlib.sha256(b"".join(name.encode() + b"\0" + files[name] for name in sorted(files)))
    assert firmware == combined_hash.digest()[:8]


def test_ticks_are_bucketed_by_lateness(start_board):
    board = start_board(tick_ms=20)
    first_metrics = board.wait_for_event("metrics")
    while first_metrics[7] < 10:  # the journal is looked after in the first of them
        first_metrics = board.wait_for_event("metrics")
    second_metrics = board.wait_for_event("metrics")
    used_bytes, free_bytes, tick_count, *lateness_buckets = second_metrics[5:13]
    assert used_bytes + free_bytes > 200_000
    assert tick_count == sum(lateness_buckets)
    # 10 to a report; a machine that is busy makes them fewer, and later
    assert 1 <= tick_count - first_metrics[7] <= 15
    assert second_metrics[-3:] == first_metrics[-3:]  # nothing was written meanwhile


def test_protocol_exception_stops_board_immediately(start_board):
    board = start_board()
    board.wait_for_event("boot")
    board.send(bytes([serial.CLIENT]) + encode_command(1, schema.PUT, "crash", "v"))
    board.send_command(2, schema.GET, "k")
    board.wait_for_text(b"ValueError: a mistake")
    assert (board.folder / "brownout_node.failed").read_text() == "ValueError: a mistake"
    assert board.replies.empty()


def test_crash_after_healthy_start_begins_new_count(micropython, start_board):
    board = start_board()
    board.wait_for_event("boot")
    board.kill()
    failures = board.folder / "brownout_node.failed"
    failures.write_text("OSError: 5\nOSError: 5")
    board = PtyBoard(micropython, board.folder)
    try:
        wait_until(lambda: not failures.exists(), "the start counts as healthy", 30.0)
        board.send(bytes([serial.CLIENT]) + encode_command(1, schema.PUT, "crash", "v"))
        wait_until(lambda: failures.exists() and bool(failures.read_text()), "the crash is noted", 30.0)
    finally:
        board.kill()
    assert failures.read_text() == "ValueError: a mistake"


# Traps.


def test_trap_cuts_power_between_persist_and_send(start_board):
    board = start_board()
    board.wait_for_event("boot")
    board.send_control(schema.TRAP, schema.AFTER_PERSIST, 2, schema.POWER_OFF)
    board.send_command(1, schema.PUT, "k", "one")
    assert board.wait_for_reply()[1] == 1
    board.send_command(2, schema.PUT, "k", "two")
    board.send_command(3, schema.GET, "k")
    trapped = board.wait_for_event("trapped")
    assert trapped[5:] == [schema.AFTER_PERSIST, 2, schema.POWER_OFF]
    numbers = sorted({number for _previous, numbers in board.event_frames for number in numbers})
    assert numbers == list(range(1, trapped[1] + 1))  # no gap, although the step's own events never left
    board.wait_for_text(b">>> ")  # `-i`: the process would have ended
    assert board.replies.empty()
    board.kill()
    board = start_board()
    board.send_command(4, schema.GET, "k")
    assert board.wait_for_reply()[3] == "two"


def test_halt_trap_after_send_keeps_prompt_reachable(start_board):
    board = start_board()
    board.wait_for_event("boot")
    board.send_control(schema.TRAP, schema.AFTER_SEND, 1, schema.HALT)
    board.send_command(1, schema.PUT, "k", "v")
    assert board.wait_for_reply() == OK_REPLY
    assert board.wait_for_event("trapped")[5:] == [schema.AFTER_SEND, 1, schema.HALT]
    board.send_command(2, schema.GET, "k")
    frame_count = len(board.event_frames)
    time.sleep(0.5)  # metrics would have come, and the answer
    assert (len(board.event_frames), board.replies.qsize()) == (frame_count, 0)
    board.type_text(b"\x03")
    board.wait_for_text(b"this is the prompt")


def test_zero_count_disarms_and_peers_cannot_arm(start_board):
    board = start_board()
    board.wait_for_event("boot")
    board.send_control(schema.TRAP, schema.AFTER_PERSIST, 1, schema.HALT)
    board.send_control(schema.TRAP, schema.AFTER_PERSIST, 0, schema.HALT)
    trap = codec.encode_message(7, 2, 1, 1, schema.TRAP, (schema.AFTER_PERSIST, 1, schema.HALT))
    board.send(serial.mesh_payload("b2", trap))
    board.send_command(1, schema.PUT, "k", "v")
    assert board.wait_for_reply() == OK_REPLY


# By MQTT.


@pytest.mark.needs("mosquitto")
def test_boards_and_clients_communicate_through_broker(start_board, broker):
    client = QueueingMqttClient("client", broker.port, f"bed/re/{CLIENT_ID}", "bed/up/+")
    tap = QueueingMqttClient("tap", broker.port, "bed/g/#")
    first_board = start_board("b1", mqtt=mqtt_settings(broker))
    assert client.next_message() == ("bed/up/b1", b"1")
    second_board = start_board("b2", mqtt=mqtt_settings(broker), board=2)
    assert client.next_message() == ("bed/up/b2", b"1")
    client.publish("bed/cmd/b1", encode_command(1, schema.PUT, "k", "v"), qos=1)
    topic, reply = client.next_message()
    assert topic == f"bed/re/{CLIENT_ID}"
    assert codec.decode_message(reply)[5] == OK_REPLY
    assert second_board.wait_for_event("submitted")[5:] == [CLIENT_ID, 1, schema.PUT]
    topic, message = tap.next_message()
    assert topic == "bed/g/b1/all"
    assert codec.decode_message(message)[1] == 1
    for topic in ("bed/cmd/b1", "bed/g/b2/b1", "bed/g/b2/voters", "bed/g/nobody/all"):
        client.publish(topic, b"rubbish", qos=1)
    client.publish("bed/cmd/b1", encode_command(2, schema.GET, "k"), qos=1)
    assert codec.decode_message(client.next_message()[1])[5][1] == 2
    first_board.kill()
    assert client.next_message() == ("bed/up/b1", b"0")
    client.close()
    tap.close()


@pytest.mark.needs("mosquitto")
def test_essential_events_use_cable_others_mqtt(start_board, broker):
    listener = QueueingMqttClient("listener", broker.port, "bed/ev/b1", qos=1)
    board = start_board(mqtt=mqtt_settings(broker))
    assert wait_for_mqtt_events(listener, "connected")[0][5] == "mqtt"
    assert wait_for_mqtt_events(listener, "metrics")
    board.send_command(1, schema.PUT, "k", "v")
    board.wait_for_event("submitted")
    cable_numbers = {number for _previous, numbers in board.event_frames for number in numbers}
    assert 1 in cable_numbers
    assert wait_for_mqtt_events(listener, "metrics")[0][1] not in cable_numbers
    listener.close()


@pytest.mark.needs("mosquitto")
def test_mqtt_only_telemetry_survives_broker_restart(start_board, broker):
    listener = QueueingMqttClient("listener", broker.port, "bed/ev/b1", qos=1)
    board = start_board(mqtt=mqtt_settings(broker), telemetry="mqtt", metrics_period_ms=100)
    numbers = [event[1] for event in wait_for_mqtt_events(listener, "boot") + wait_for_mqtt_events(listener, "metrics")]
    assert numbers[0] == 1
    assert not board.event_frames, "the cable's code takes no heap where nobody listens"
    listener.close()
    broker.kill()
    time.sleep(1.0)  # some events without a broker
    broker.start()
    listener = QueueingMqttClient("listener", broker.port, "bed/ev/b1", qos=1)
    first_after_restart = wait_for_mqtt_events(listener, "metrics")[0][1]
    received: set[int] = set()
    while first_after_restart + 20 not in received:
        received |= {event[1] for event in wait_for_mqtt_events(listener, "metrics")}
    assert len(received) >= 15
    listener.close()


@pytest.mark.needs("mosquitto")
def test_cable_commands_work_while_broker_is_down(start_board, broker):
    board = start_board(mqtt=mqtt_settings(broker))
    board.wait_for_event("boot")
    broker.kill()
    time.sleep(0.2)
    board.send_control(schema.DESCRIBE, 1)
    board.send_command(1, schema.PUT, "k", "v")
    assert board.wait_for_reply() == OK_REPLY


def test_broker_error_is_printed_on_cable(start_board):
    with socket.socket() as reserved_socket:
        reserved_socket.bind(("127.0.0.1", 0))  # and nobody listens
        board = start_board(mqtt={"host": "127.0.0.1", "port": reserved_socket.getsockname()[1]})
        board.wait_for_text(b"brownout: no broker: [Errno 111] ECONNREFUSED")


def test_control_messages_match_schema():
    assert codec.decode_message(encode_control(schema.TRAP, 1, 2, 1))[4:] == (schema.TRAP, (1, 2, 1))
