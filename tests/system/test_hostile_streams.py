"""Damaged and hostile events by cable and by broker: nothing ends for them, and what is sound between them is kept."""

from __future__ import annotations

import logging
import os
import select
import threading
from collections import Counter
from pathlib import Path
from random import Random

import malformed_telemetry
import pytest
from brownout import verdicts
from brownout.hardware.transport.cables import SerialHub
from brownout.hardware.transport.events import EventError, decode_events
from brownout.hardware.transport.telemetry import Telemetry
from brownout.history import outliers
from brownout.history.folder import RunFolder, load_history
from brownout.history.types import BoardEvent
from brownout_node.transport import serial
from hypothesis import given
from hypothesis import strategies as st
from mqtt_helpers import MosquittoBroker, QueueingMqttClient, wait_until

pytestmark = pytest.mark.rest

VALID_BOOT_ID = 0x15A17C0D  # a boot that nobody hits upon by chance
VALID_EVENT_INTERVAL = 50
MILLION_MESSAGES = pytest.param(1_000_000, marks=[pytest.mark.long, pytest.mark.minutes, pytest.mark.timeout(3600)])


class TelemetrySink:
    """A run's folder that takes what telemetry hears, and counts it."""

    def __init__(self, telemetry: Telemetry, runs_dir: Path) -> None:
        self.telemetry = telemetry
        self.folder = RunFolder.create(runs_dir, "hostile", 1)
        self.folder.write_plan({"faults": []})
        self.counts_by_boot: Counter[int] = Counter()
        self.event_count = 0
        telemetry.subscribe(self._on_events)

    def _on_events(self, events: list[BoardEvent]) -> None:
        self.folder.append_events(events)
        self.event_count += len(events)
        self.counts_by_boot.update(event.boot for event in events)

    def assert_record_complete(self, valid_count: int) -> None:
        """All that was heard is in the folder, what is sound among it is complete, and there is a verdict."""
        assert self.counts_by_boot[VALID_BOOT_ID] == valid_count
        gaps = self.telemetry.gaps()
        assert not [gap for gap in gaps if gap.boot == VALID_BOOT_ID]
        manifest = {"finished": True, "roster": [[1, "b1", 1]], **self.telemetry.malformed_summary()}
        self.folder.finish(manifest, gaps)
        history = load_history(self.folder.path)
        outlier_gaps = [gap for gap in history.gaps if gap.reason == outliers.GAP_REASON]
        assert len(history.events) + len(outlier_gaps) == self.event_count and "damage" not in history.manifest
        assert [event.sequence for event in history.events if event.boot == VALID_BOOT_ID] == list(
            range(1, valid_count + 1)
        )
        checks = {check["name"]: check for check in verdicts.check_run_folder(self.folder.path)["checks"]}
        assert checks["telemetry"]["metrics"]["malformed"] == self.telemetry.malformed_count > 0


@given(st.integers(0, 2**32))
def test_only_schema_valid_events_are_ingested(seed: int) -> None:
    rng = Random(seed)
    telemetry = Telemetry("bed", lambda: 0, boards=["b1"])
    for _ in range(20):
        data = malformed_telemetry.random_damaged_message(rng)
        new_events = telemetry.ingest(
            "b1", data, rng.choice(("serial", "mqtt")), previous=rng.choice((None, 0, 2**32 - 1))
        )
        try:
            assert len(new_events) <= len(decode_events(data))
        except EventError as error:
            assert len(new_events) <= len(error.events) and error.count > 0
        for gap in telemetry.gaps():
            assert 0 <= gap.first <= gap.last < 2**63
    assert telemetry.ingest("b9", malformed_telemetry.encode_valid_event(1, 1)) == []


@pytest.mark.system
@pytest.mark.parametrize("message_count", [5_000, MILLION_MESSAGES])
def test_valid_events_survive_hostile_serial_stream(
    message_count: int, tmp_path: Path, caplog: pytest.LogCaptureFixture, terminal: tuple[int, str]
) -> None:
    """The host's answers are read, as a board does; sound events come in frames that carry on from the last one."""
    rng = Random(message_count)
    board_fd, port = terminal
    telemetry = Telemetry("bed", boards=["b1"])
    sink = TelemetrySink(telemetry, tmp_path)
    hub = SerialHub("bed", 1, {"b1": port}, telemetry, directory=tmp_path / "serial")
    hub.start()
    stop_event = threading.Event()
    reader = threading.Thread(target=_drain_until_stopped, args=(board_fd, stop_event))
    reader.start()
    valid_count = 0
    try:
        for number in range(message_count):
            if number % VALID_EVENT_INTERVAL == 0:
                valid_count += 1
                payload = serial.events_payload(
                    valid_count - 1, malformed_telemetry.encode_valid_event(VALID_BOOT_ID, valid_count)
                )
                _write_all(board_fd, b"\0" + serial.encode_to_host(payload))
            _write_all(board_fd, malformed_telemetry.random_serial_bytes(rng))
        wait_until(lambda: sink.counts_by_boot[VALID_BOOT_ID] == valid_count, "all sound events have arrived")
        assert hub.is_open("b1") and hub.traffic_counts()["b1"]["damaged"] > 0
    finally:
        hub.close()
        stop_event.set()
        reader.join()
    sink.assert_record_complete(valid_count)
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


def _write_all(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]


def _drain_until_stopped(fd: int, stop_event: threading.Event) -> None:
    while not stop_event.is_set():
        if select.select([fd], [], [], 0.1)[0]:
            os.read(fd, 65536)


@pytest.mark.system
@pytest.mark.needs("mosquitto")
@pytest.mark.parametrize("message_count", [5_000, MILLION_MESSAGES])
def test_valid_events_survive_hostile_mqtt_stream(
    message_count: int, broker: MosquittoBroker, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """A sound event after every few others: a broker drops what waits for a host beyond a bound of its own."""
    rng = Random(message_count)
    telemetry = Telemetry("bed", boards=["b1"])
    sink = TelemetrySink(telemetry, tmp_path)
    telemetry.connect("127.0.0.1", broker.port)
    foreign_client = QueueingMqttClient("stranger", broker.port)
    valid_count = 0
    valid_arrivals = threading.Semaphore(0)

    def count_valid_events(batch):
        for event in batch:
            if event.boot == VALID_BOOT_ID:
                valid_arrivals.release()

    telemetry.subscribe(count_valid_events)
    try:
        for number in range(message_count):
            topic = rng.choice(("ev/b1", "ev/b1", "ev/b1", "ev/b9", "ev/", "up/b1", "up/b9"))
            foreign_client.publish(f"bed/{topic}", malformed_telemetry.random_damaged_message(rng))
            if number % VALID_EVENT_INTERVAL == 0:
                valid_count += 1
                foreign_client.publish(
                    "bed/ev/b1", malformed_telemetry.encode_valid_event(VALID_BOOT_ID, valid_count), qos=1
                )
                assert valid_arrivals.acquire(timeout=30)
        assert telemetry.is_connected
    finally:
        foreign_client.close()
        telemetry.close()
    sink.assert_record_complete(valid_count)
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]
