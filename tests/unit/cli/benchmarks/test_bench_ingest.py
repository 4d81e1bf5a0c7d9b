"""The load of `brownout benchmark ingest` is what boards told, and the host's record has all of it."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.cli.benchmarks.ingest import _time_ingestion, encode_event_messages
from brownout.hardware.transport.events import decode_events
from brownout.history.types import BoardEvent
from mqtt_helpers import MosquittoBroker


def connected_event(board: str, sequence: int, received_ns: int, boot: int = 1) -> BoardEvent:
    return BoardEvent(board, boot, sequence, 5, 9, "connected", {"transport": "mqtt"}, received_ns, "serial")


def test_simultaneous_events_are_batched_per_board() -> None:
    events = [
        connected_event("b2", 1, 10),
        connected_event("b1", 1, 10),
        connected_event("b1", 2, 10),
        connected_event("b1", 1, 40, boot=2),
    ]
    batches = encode_event_messages(events)
    assert [(board, count) for board, _payload, count in batches] == [("b1", 2), ("b2", 1), ("b1", 1)]
    assert [event[:2] for event in decode_events(batches[0][1])] == [(1, 1), (1, 2)]


@pytest.mark.needs("mosquitto")
@pytest.mark.rest
def test_host_ingests_every_event(broker: MosquittoBroker, tmp_path: Path) -> None:
    events = [connected_event(f"b{board}", sequence, sequence) for board in (1, 2) for sequence in range(1, 1001)]
    elapsed_s, recorded_count = _time_ingestion(
        broker.port, encode_event_messages(events), len(events), tmp_path / "run"
    )
    assert recorded_count == 2000 and elapsed_s > 0
