"""The process that records messages between boards: complete, in order, and gone with its host."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest
from brownout.errors import RigError
from brownout.execution.recording.listener import TapListener
from brownout.execution.recording.tap import RecordingWriter, read_tap
from brownout.execution.recording.tap_header import HOST
from mqtt_helpers import MosquittoBroker, QueueingMqttClient, free_port, wait_until

pytestmark = pytest.mark.needs("mosquitto")
MAX_MESSAGE_BYTES = 512


def test_listener_records_board_and_client_messages(broker: MosquittoBroker, tmp_path: Path) -> None:
    writer = RecordingWriter(tmp_path, time.monotonic_ns, by_events=True)
    batches: list[bytes] = []
    start_ns = time.monotonic_ns()

    def on_records(records: bytes) -> None:
        writer.append_packed_records(records)
        batches.append(records)

    listener = TapListener(
        "bed", [("127.0.0.1", broker.port)], {"b1": 1, "b2": 2}, start_ns, MAX_MESSAGE_BYTES, on_records
    )
    sender = QueueingMqttClient("sender", broker.port)
    expected = []
    for number in range(100):
        expected += [(1, b"%d" % number), (2, b"%d" % number * 100), (HOST, b"")]
        sender.publish("bed/g/b1/all", b"%d" % number)
        sender.publish("bed/g/stranger/all", b"no board of this run")
        sender.publish("bed/g/b1/all", b"." * (MAX_MESSAGE_BYTES + 1))
        sender.publish("bed/g/b2/b1", b"%d" % number * 100)
        sender.publish("bed/cmd/b1", b"")
    sender.publish("bed/g/b2/all", b"the end")
    wait_until(lambda: b"".join(batches).endswith(b"the end"), "the last one is kept")
    sender.close()
    listener.close()
    writer.close()
    recorded = list(read_tap(tmp_path))
    assert [(record.board, record.data) for record in recorded] == [*expected, (2, b"the end")]
    assert 0 < recorded[0].at_ns <= recorded[-1].at_ns < time.monotonic_ns() - start_ns


@pytest.mark.rest
def test_missing_broker_raises_rig_error() -> None:
    with pytest.raises(RigError, match="no MQTT broker answers"):
        TapListener("bed", [("127.0.0.1", free_port())], {}, 0, MAX_MESSAGE_BYTES, lambda _records: None)


def test_listener_exits_when_host_is_killed(broker: MosquittoBroker) -> None:
    script = (
        "from brownout.execution.recording.listener import TapListener\n"
        f"print(TapListener('bed', [('127.0.0.1', {broker.port})], {{}}, 0, 1, print).pid, flush=True)\n"
        "input()"
    )
    with subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as host:
        assert host.stdout is not None
        stat_file = Path(f"/proc/{int(host.stdout.readline())}/stat")
        assert stat_file.exists()
        host.kill()
    wait_until(lambda: not stat_file.exists() or ") Z " in stat_file.read_text(), "it has ended")
