"""The folder of a run: what was appended reads back, finished or killed, and a torn line costs only itself."""

from __future__ import annotations

import json
import threading
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import duckdb
import pytest
import tickets
from brownout.errors import UsageError
from brownout.history.folder import RunFolder, create_events_view, load_history, read_faults, sort_events
from brownout.history.types import BoardEvent, FaultRecord, FaultStage, Gap, Operation, Outcome
from brownout.history.writer import EventWriter, encode_event_lines
from brownout.verdicts import check_run_folder
from hypothesis import example, given
from hypothesis import strategies as st


def make_event(
    board: str = "b1", boot: int = 1, sequence: int = 1, received_ns: int = 10, **fields: object
) -> BoardEvent:
    kind = str(fields.pop("kind", "decided"))
    return BoardEvent(board, boot, sequence, 5, 77, kind, fields, received_ns, "serial")


def make_operation(client: int = 1000, request: int = 1) -> Operation:
    return Operation(1, client, request, "put", "k", "v", None, "b1", 100)


def test_finished_run_round_trips(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "blackout", 7)
    folder.write_manifest({"seed": 7, "finished": False})
    folder.write_plan({"faults": []})
    first, second = make_operation(), make_operation(request=2)
    folder.append_operation_invoke(first)
    folder.append_operation_invoke(second)
    first.finished_ns, first.outcome, first.result, first.height = 250, Outcome.OK, "x", 3
    first.answered = "b2"
    folder.append_operation_complete(first)
    record = FaultRecord("f01", "cut", FaultStage.APPLIED, 5, 4, ("b1",), "injected", {"pid": None})
    folder.append_fault(record)
    folder.append_events([make_event(sequence=2, value_id="ab"), make_event(kind="boot", version="1.24 'x'")])
    folder.append_events([make_event(sequence=2, value_id="ab")])  # twice: telemetry is sent again
    gap = Gap("b1", 1, 3, 4, "ring overflow")
    folder.finish({"seed": 7, "finished": True}, [gap])

    history = load_history(folder.path)
    assert history.operations == [first, second]
    assert history.operations[1].outcome is Outcome.INFO and history.operations[1].finished_ns is None
    assert history.faults == [record] == read_faults(folder.path)
    assert history.gaps == [gap]
    assert history.events == [make_event(kind="boot", version="1.24 'x'"), make_event(sequence=2, value_id="ab")]
    assert set(history.manifest.pop("files")) == {
        "plan.json",
        "history.jsonl",
        "faults.jsonl",
        "gaps.jsonl",
        "events.parquet",
    }
    assert history.manifest == {"seed": 7, "finished": True, "operations": 2}
    assert not (folder.path / "events.jsonl").exists()


def test_killed_run_loads_up_to_torn_line(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "blackout", 7)
    folder.write_manifest({"seed": 7, "finished": False})
    folder.append_operation_invoke(make_operation())
    folder.append_events([make_event(), make_event(sequence=2)])
    folder.flush()
    for name in ("history.jsonl", "events.jsonl", "faults.jsonl"):
        with (folder.path / name).open("ab") as file:
            file.write(b'{"type":"ok","ind')
    history = load_history(folder.path)
    assert len(history.operations) == 1 and len(history.events) == 2 and history.faults == []
    assert [line.split(" ")[0] for line in history.manifest["damage"]] == [
        "history.jsonl",
        "faults.jsonl",
        "events.jsonl",
    ]
    with duckdb.connect() as connection:
        create_events_view(connection, folder.path)
        assert connection.execute("SELECT count(*) FROM events").fetchall() == [(2,)]


def test_torn_line_is_reported_after_parquet_conversion(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "blackout", 7)
    folder.append_events([make_event(), make_event(sequence=2)])
    folder.flush()
    with (folder.path / "events.jsonl").open("ab") as file:
        file.write(b'{"board":"b1","boot":1,"seq')
    folder.finish({"finished": False})
    assert not (folder.path / "events.jsonl").exists()
    history = load_history(folder.path)
    assert len(history.events) == 2
    assert history.manifest["damage"] == ["events.jsonl line 3 is torn: 27 bytes dropped"]


def test_unconvertible_events_stay_in_jsonl(tmp_path: Path) -> None:
    """As they would if DuckDB left any out, for whatever reason: the original goes only once all are counted."""
    folder = RunFolder.create(tmp_path, "blackout", 7)
    folder.write_plan({"faults": []})
    folder.append_events([make_event(), make_event(received_ns=2**63, sequence=2), make_event(sequence=3)])
    folder.finish({"finished": True})
    assert [path.name for path in folder.path.glob("*events*")] == ["events.jsonl"]
    history = load_history(folder.path)
    assert [event.sequence for event in history.events] == [1, 2, 3]
    assert history.manifest["damage"] == ["events.jsonl: only 2 of its 3 events could be turned into events.parquet"]


def test_run_without_events_finishes(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "x", 1)
    folder.write_plan({"faults": []})
    folder.finish({"finished": True})
    folder.finish({"finished": True})
    assert load_history(folder.path).events == []


def test_partially_copied_run_is_rejected(tmp_path: Path) -> None:
    """Without the plan its own check is never asked, and without the history every command is one of nobody's."""
    folder = tickets.run_ticket_campaign(tmp_path)
    for name, kept_fraction, message in (
        ("plan.json", None, "plan.json: is missing, although the run wrote it"),
        ("history.jsonl", None, "history.jsonl: is missing, although the run wrote it"),
        ("history.jsonl", 0.5, "history.jsonl: does not match its checksum in manifest.json"),
        ("events.parquet", 0.5, "events.parquet: does not match its checksum in manifest.json"),
    ):
        _assert_damage_is_rejected(folder, name, kept_fraction, message)
    manifest = json.loads((folder / "manifest.json").read_text())
    del manifest["files"]  # as former releases kept them
    (folder / "manifest.json").write_text(json.dumps(manifest))
    for name, kept_fraction, message in (
        ("plan.json", None, "its plan.json is missing, although the run wrote it"),
        ("history.jsonl", None, r"history.jsonl: has 0 of \d+ operations"),
        ("history.jsonl", 0.5, r"history.jsonl: has \d+ of \d+ operations"),
        ("events.parquet", 0.5, "events.parquet: damaged or incomplete"),
    ):
        _assert_damage_is_rejected(folder, name, kept_fraction, message)
    assert check_run_folder(folder)["verdict"] == "invalid"


def _assert_damage_is_rejected(folder: Path, name: str, kept_fraction: float | None, message: str) -> None:
    """Without that part, or with a share of it, the run is refused; then it is whole again."""
    original = (folder / name).read_bytes()
    (folder / name).unlink()
    if kept_fraction is not None:
        (folder / name).write_bytes(original[: int(len(original) * kept_fraction)])
    with pytest.raises(UsageError, match=message):
        check_run_folder(folder)
    (folder / name).write_bytes(original)


def test_runs_in_same_second_get_distinct_folders(tmp_path: Path) -> None:
    import time

    start_time = time.gmtime(0)
    paths = [RunFolder.create(tmp_path, "x", 1, at=start_time).path.name for _ in range(2)]
    assert paths == ["19700101T000000Z-x-1", "19700101T000000Z-x-1-2"]


def test_concurrent_appends_keep_lines_intact(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "x", 1)
    folder.write_manifest({"seed": 1})

    def append_events(board: str) -> None:
        for sequence in range(1, 51):
            folder.append_events([make_event(board=board, sequence=sequence, text="é" * 50)])

    threads = [threading.Thread(target=append_events, args=(f"b{number}",)) for number in range(1, 5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    folder.flush()
    history = load_history(folder.path)
    assert len(history.events) == 200 and "damage" not in history.manifest


def test_boots_order_by_count_then_by_arrival() -> None:
    late = make_event(boot=1, sequence=9, received_ns=900)  # held up in the broker
    wiped = make_event(boot=0x10000100, received_ns=500, kind="boot", journal=1)
    after_wipe = make_event(boot=0x10000101, received_ns=600, kind="boot", journal=0)
    wiped_again = make_event(boot=0x10000010, received_ns=700, kind="boot", journal=1)
    events = [wiped_again, after_wipe, make_event(boot=2, received_ns=100), late, wiped]
    assert [event.boot for event in sort_events(events)] == [1, 2, 0x10000100, 0x10000101, 0x10000010]
    assert [event.board for event in sort_events([make_event(board="b10"), make_event(board="b2")])] == ["b2", "b10"]


@pytest.mark.parametrize("content", [None, "[]", "{", "\x00"])
def test_non_run_folder_is_rejected(tmp_path: Path, content: str | None) -> None:
    if content is not None:
        (tmp_path / "manifest.json").write_text(content)
    with pytest.raises(UsageError, match=r"manifest\.json"):
        load_history(tmp_path)


def test_non_json_evidence_is_rejected(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "x", 1)
    record = FaultRecord("f01", "cut", FaultStage.PROVEN, 5, 4, ("b1",), "injected", {"dark": {"b1"}})
    with pytest.raises(TypeError, match="is a set"):
        folder.append_fault(record)
    assert read_faults(folder.path) == []


def test_verdict_file_is_valid_json(tmp_path: Path) -> None:
    folder = RunFolder.create(tmp_path, "x", 1)
    path = folder.write_verdict({"verdict": "valid"})
    assert json.loads(path.read_text()) == {"verdict": "valid"}
    assert (folder.path / "serial").is_dir()


@pytest.mark.rest
@given(st.lists(st.dictionaries(st.text(max_size=8), st.text(max_size=12) | st.integers() | st.booleans() | st.none())))
@example([{"a": '},{"board":"'}, {"b": '"},{"board":"x\\'}, {"board": "},{"}])
def test_each_event_is_one_json_line(fields: list[dict[str, Any]]) -> None:
    events = [replace(make_event(sequence=index), fields=event_fields) for index, event_fields in enumerate(fields, 1)]
    lines = encode_event_lines(events).decode().split("\n")
    assert lines.pop() == "" and [json.loads(line) for line in lines if line] == [asdict(event) for event in events]


def test_event_writer_batches_and_reports_disk_errors() -> None:
    written: list[bytes] = []
    writer = EventWriter(written.append)
    events = [make_event(sequence=sequence) for sequence in range(1, 3001)]
    for first in range(0, 3000, 3):
        writer.append(events[first : first + 3])
    writer.flush()
    assert b"".join(written) == encode_event_lines(events) and len(written) < 1000
    writer.close()
    writer.append(events[:1])
    writer.close()
    assert written[-1] == encode_event_lines(events[:1]), "one that was closed opens again"

    def write_to_full_disk(_data: bytes) -> None:
        raise OSError(28, "No space left on device")

    failing_writer = EventWriter(write_to_full_disk)
    failing_writer.append(events[:1])
    with pytest.raises(OSError, match="No space"):
        failing_writer.flush()
