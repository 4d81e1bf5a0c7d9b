"""What messages cost is counted as it was: by hand on a record made here, and beside what simulated boards received."""

from __future__ import annotations

import json
import struct
from collections import Counter
from pathlib import Path

import pytest
from board_transcripts import TranscriptRecorder, received_messages
from brownout import runner
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.execution.recording import tap
from brownout.execution.recording.tap import HOST, RecordingWriter
from brownout.execution.session import EXAMINING
from brownout.labs.simulated.runs import simulate
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run
from brownout.measuring.metrics.traffic import measure_traffic, summarise_message
from brownout.protocols import registry
from brownout_node.core import codec, recorder, schema
from brownout_node.storage.journal import crc32
from eventful_runs import write_run_folder
from history_builder import booted_builder
from hypothesis import given
from hypothesis import strategies as st

GOSSIP_ITEM = ("colour", "red", 5, 1, 1)


def received_entry(source: int, data: bytes) -> bytes:
    """An entry of a board's recording, as core/recorder.py makes it."""
    entry = bytearray([recorder.HEARD | recorder.FIRST])
    recorder.put_number(entry, source + 2)
    return bytes(entry + struct.pack(">I", crc32(data)))


def encode_board_message(source: int, sequence: int, kind: int, *fields: object) -> bytes:
    return codec.encode_message(1, source, 1, sequence, kind, fields)


@pytest.fixture
def recorded_run(tmp_path: Path) -> tuple[Path, dict[str, bytes]]:
    """Two decisions and one update on three boards, of which b3 left a hole in its recording.

    b2 hears the update three times, twice in one message; b3 hears it once, and a vote that lies behind the hole.
    """
    builder = booted_builder()
    builder.decide([(1000, 1, "put", "k", "v", None)])
    builder.decide([(1000, 2, "put", "k", "w", None)])
    written = builder.write("b1", "colour", "red", merged_by=["b2", "b3"])
    assert written
    folder = write_run_folder(builder.history(), tmp_path)
    sent = {
        "rumour": encode_board_message(1, 1, schema.RUMOUR, (GOSSIP_ITEM,)),
        "repair": encode_board_message(1, 2, schema.REPAIR, 1, True, (GOSSIP_ITEM, GOSSIP_ITEM), ((1, 1),), 9),
        "prevote": encode_board_message(1, 3, schema.PREVOTE, 1, 0, b"12345678"),
        "proposal": encode_board_message(3, 1, schema.PROPOSAL, 1, 0, -1, b"value"),
    }
    command = encode_board_message(1000, 1, schema.COMMAND, 1, schema.PUT, "k", "v", None)
    recording_writer = RecordingWriter(folder, lambda: 0, by_events=False)
    for number in (1, 2, 3):
        recording_writer.add_board({"name": f"b{number}", "board": number})
    for name in ("rumour", "repair", "prevote"):
        recording_writer.record_message(1, sent[name])
    recording_writer.record_message(3, sent["proposal"])
    recording_writer.record_message(HOST, command)
    # what clients ask is no traffic between boards
    recording_writer.record_chunk(1, 1, 0, received_entry(schema.HOST, command))
    first_chunk = received_entry(1, sent["rumour"])
    recording_writer.record_chunk(
        2,
        1,
        len(first_chunk),
        received_entry(1, sent["repair"]) + received_entry(1, sent["prevote"]) + received_entry(3, b"never tapped"),
    )
    recording_writer.record_chunk(2, 1, 0, first_chunk)  # pieces may come in any order
    recording_writer.record_chunk(3, 1, 0, received_entry(1, sent["rumour"]))
    recording_writer.record_chunk(3, 1, 100, received_entry(1, sent["prevote"]))
    recording_writer.close()
    return folder, sent


def test_traffic_counts_match_hand_calculation(recorded_run: tuple[Path, dict[str, bytes]]) -> None:
    folder, sent = recorded_run
    with RunDatabase(folder) as database:
        measurements = analyse_run(database)
    counts = measurements["traffic"]
    # Three copies came to b2 and one to b3; each of them merged it once.
    assert (counts["copies"], counts["useful"], counts["redundancy"]) == (4, 2, 2.0)
    # One prevote was heard, in two decisions; the proposal by nobody, the second prevote behind a hole.
    assert counts["decisions"] == 2
    assert counts["bytes_per_decision"] == len(sent["prevote"]) / 2
    total_bytes = 2 * len(sent["rumour"]) + len(sent["repair"]) + len(sent["prevote"])
    assert counts["all_bytes_per_decision"] == total_bytes / 2
    assert counts["unknown"] == 1
    rows = {row["kind"]: row for row in counts["kinds"]}
    assert {kind: (row["sent"], row["heard"]) for kind, row in rows.items()} == {
        "rumour": (1, 2),
        "repair": (1, 1),
        "prevote": (1, 1),
        "proposal": (1, 0),
    }
    assert rows["proposal"]["sent_bytes"] == len(sent["proposal"])
    assert measurements["metrics"]["redundancy"]["median"] == 2.0
    assert measurements["metrics"]["bytes_per_decision"]["count"] == 1


def test_message_names_come_from_recording(
    recorded_run: tuple[Path, dict[str, bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(registry.MESSAGES, schema.PREVOTE)  # as of a protocol of one's own, which no reader loads
    with RunDatabase(recorded_run[0]) as database:
        counts = measure_traffic(database)
    assert counts is not None
    assert {row["kind"] for row in counts["kinds"]} == {"rumour", "repair", "prevote", "proposal"}


def test_large_run_is_extrapolated_from_sampled_boards(
    recorded_run: tuple[Path, dict[str, bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("brownout.measuring.metrics.traffic.MAX_RECORDING_BYTES", 10)
    with RunDatabase(recorded_run[0]) as database:
        counts = measure_traffic(database)
    assert counts is not None
    assert (counts["boards"], counts["copies"], counts["useful"]) == (2, 3, 1)
    assert {row["kind"]: row["heard"] for row in counts["kinds"]}["repair"] == round(1 * 3 / 2)


def test_run_without_recording_has_no_traffic(tmp_path: Path) -> None:
    builder = booted_builder()
    with RunDatabase(write_run_folder(builder.history(), tmp_path)) as database:
        measurements = analyse_run(database)
    assert measurements["traffic"] is None and "redundancy" not in measurements["metrics"]


@given(st.binary(max_size=40))
def test_message_inspection_accepts_arbitrary_bytes(data: bytes) -> None:
    assert summarise_message(data).size_bytes == len(data)


@pytest.mark.rest
def test_traffic_matches_simulated_board_transcripts(tmp_path: Path) -> None:
    rig = load_rig("sim")
    (tmp_path / "calm.toml").write_text("[campaign]\nname = 'calm'\nduration_s = 2.0\nvoters = 3\n", encoding="utf-8")
    campaign = load_campaign(str(tmp_path / "calm.toml"))
    folder = runner.run(campaign, rig, 1, tmp_path).folder
    with RunDatabase(folder) as database:
        counts = measure_traffic(database)
    assert counts is not None and counts["unknown"] == 0
    # The same run again, bit for bit, with somebody at each board's ear.
    transcript_recorder = TranscriptRecorder()
    item_counts: dict[object, int] = {}  # of each transcript, when the load was over

    def note_end_of_load(phase: str, step: int, _step_count: int) -> None:
        if (phase, step) == (EXAMINING, 0):
            item_counts.update({key: len(one.items) for key, one in transcript_recorder.transcripts.items()})

    parts = transcript_recorder.create_recording_factories
    history = simulate(plan(campaign, rig, 1), rig, parts=parts, progress=note_end_of_load).history
    message_counts: Counter[str] = Counter()
    bytes_by_kind: Counter[str] = Counter()
    copy_count = 0
    for key, transcript in transcript_recorder.transcripts.items():
        for data in received_messages(transcript.items[: item_counts[key]]):
            _, source, _, _, kind, fields = codec.decode_message(data)
            if source >= schema.FIRST_CLIENT or kind in (schema.TRAP, schema.DESCRIBE, schema.TELEMETRY_ACK):
                continue  # of the host
            name = registry.MESSAGES[kind][1]
            message_counts[name] += 1
            bytes_by_kind[name] += len(data)
            copy_count += (
                len(fields[0 if kind == schema.RUMOUR else 2]) if kind in (schema.RUMOUR, schema.REPAIR) else 0
            )
    rows = {row["kind"]: (row["heard"], row["heard_bytes"]) for row in counts["kinds"] if row["heard"]}
    assert rows.keys() == message_counts.keys()
    for name, (
        received_count,
        received_bytes,
    ) in rows.items():  # the last few lie in pieces that boards had not left yet
        assert message_counts[name] - 5 <= received_count <= message_counts[name]
        assert bytes_by_kind[name] - 5 * schema.MAX_MESSAGE <= received_bytes <= bytes_by_kind[name]
    assert counts["copies"] == copy_count > 100
    assert counts["useful"] == sum(event.kind == "merged" for event in history.events)
    assert counts["decisions"] == len({event.fields["height"] for event in history.events if event.kind == "decided"})
    assert counts["redundancy"] > 1


def count_written_bytes() -> int:
    """Returns how many bytes this thread has passed to the kernel for writing."""
    counters = dict(line.split(": ") for line in Path("/proc/thread-self/io").read_text().splitlines())
    return int(counters["wchar"])


@pytest.mark.needs("/proc/thread-self/io")
def test_each_board_config_is_written_once(tmp_path: Path) -> None:
    """What is written grows with what is kept: each board names all others, and each is written once."""
    recording_writer = RecordingWriter(tmp_path, lambda: 0, by_events=False)
    roster = [[number, f"b{number}", 1] for number in range(1, 199)]
    bytes_before = count_written_bytes()
    for number, name, _weight in roster:
        recording_writer.add_board({"name": name, "board": number, "roster": roster})
    recording_writer.add_board({"name": "b1", "board": 1, "roster": roster[:1]})  # flashed anew
    written_bytes = count_written_bytes() - bytes_before
    recording_writer.close()
    boards = tap.read_board_configs(tmp_path)["boards"]
    assert [config["board"] for config in boards.values()] == list(range(1, 199))
    assert len(boards["b1"]["roster"]) == 1 and len(boards["b198"]["roster"]) == 198
    kept_bytes = len(json.dumps(boards))
    assert kept_bytes / 2 < written_bytes < 2 * kept_bytes
