"""What `replay`, `export` and `compare` make of a run without loading it is what they make of it when they do."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from brownout.execution.recording import on_disk, recording, stream
from brownout.history.folder import RunFolder
from brownout.measuring.comparing.long_run_summary import summarise_long_run
from brownout.measuring.comparing.stored_metrics import read_run_metrics
from brownout.output.export import shiviz
from brownout.output.replay.engine import RunReplay
from brownout.output.replay.stepper import ReplayStepper
from brownout.output.replay.verdict import replay_summary
from brownout.verdicts.streaming.stored import judge_in_pieces
from long_campaigns import cut_at_random

CAMPAIGN = """
[campaign]
name = "stretches"
duration_s = 40
voters = 3
[workload]
operations_per_s = 3
rumours_per_s = 2
[nemesis]
kinds = ["cut", "isolate"]
every_s = [3, 5]
for_s = [0.5, 2]
"""
pytestmark = pytest.mark.rest


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory, run_folder) -> Path:
    home = tmp_path_factory.mktemp("stretches")
    (home / "c.toml").write_text(CAMPAIGN)
    return run_folder(str(home / "c.toml"), home / "runs")


def read_both_ways(folder: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[recording.Recording, recording.Recording]:
    loaded = recording.read_recording(folder)
    monkeypatch.setattr(recording, "MIN_EVENTS_ON_DISK", 0)
    monkeypatch.setattr(stream, "STEPS_PER_BLOCK", 7)
    stored = recording.read_recording(folder)
    assert loaded.events_on_disk is None and {event.kind for event in stored.history.events} == {"boot"}
    return loaded, stored


def test_replay_from_disk_equals_replay_from_memory(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    summaries = []
    for recorded in read_both_ways(folder, monkeypatch):
        replay = RunReplay(recorded)
        summaries.append(replay_summary(recorded, replay, replay.run()))
    assert summaries[0] == summaries[1] and summaries[0]["replay"] == "faithful" and len(summaries[0]["boots"]) > 4


def test_stepping_back_over_boots_gives_the_state_of_a_fresh_replay(folder: Path, monkeypatch) -> None:
    loaded, stored = read_both_ways(folder, monkeypatch)
    board = max(loaded.boards.values(), key=lambda record: len(record.boots))
    stepper = ReplayStepper(stored, board.name)
    first_count = len(board.boots[0].steps)
    assert stepper.go_to_time(39.0)
    for step in (stepper.step - 5, first_count + 1, first_count, 3):
        fresh = ReplayStepper(loaded, board.name)
        assert stepper.go_to_step(step) and fresh.go_to_step(step)
        assert (stepper.at_s, stepper.board.results) == (fresh.at_s, fresh.board.results)
        assert repr(stepper.board_state()["vote"]["catchup.register.values"]) == repr(
            fresh.board_state()["vote"]["catchup.register.values"]
        )


def test_messages_with_one_checksum_are_both_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(on_disk, "crc32", len)
    store = on_disk.MessagesOnDisk()
    store.add_tapped((1, data) for data in (b"early", b"1", *[b"xx"] * 10, b"333", b"later"))
    found = [store.find_by_crc(1, crc).data for crc in (1, 5, 3, 5)]
    assert found == [b"1", b"early", b"333", b"later"] and store.find_by_crc(2, 5) is None


def test_shiviz_in_stretches_has_the_same_clocks(folder: Path, tmp_path: Path, monkeypatch) -> None:
    whole = shiviz.export(folder, tmp_path / "whole").read_text().splitlines()
    for name, value in (("MIN_STREAMED_EVENTS", 0), ("STRETCH_NS", 3 * 10**9), ("HELD_UP_NS", 5 * 10**9)):
        monkeypatch.setattr(shiviz, name, value)
    streamed = shiviz.export(folder, tmp_path / "streamed").read_text().splitlines()

    def count_steps(lines: list[str]) -> Counter:
        clocks = [
            (host, *sorted(json.loads(clock).items())) for host, clock in (one.split(" ", 1) for one in lines[::2])
        ]
        return Counter(zip(clocks, lines[1::2], strict=True))

    assert count_steps(streamed) == count_steps(whole) and len(whole) > 2000


def test_metrics_from_a_verdict_are_those_of_the_whole_run(folder: Path, tmp_path: Path) -> None:
    verdict = judge_in_pieces(folder, should_cut=cut_at_random(1))
    copy = shutil.copytree(folder, tmp_path / "copy")
    RunFolder(copy).write_verdict(verdict)
    assert summarise_long_run(copy, fits=lambda _count: True) is None
    picked, computed = summarise_long_run(copy, fits=lambda _count: False), read_run_metrics(folder).figures
    assert verdict["pieces"] > 1 and len(picked) > 25
    for name, figure in picked.items():
        assert figure.value == pytest.approx(computed[name].value, rel=0.01, abs=0.01), name
        assert figure.is_lower_bound == computed[name].is_lower_bound, name


def test_recordings_that_arrived_as_events_are_the_same_from_disk(root: Path, tmp_path: Path, monkeypatch) -> None:
    """Real and virtual boards send theirs as events, which simulated ones do not."""
    subprocess.run(["tar", "-xzf", root / "tests/released/data/68cec10/run-demo-1.tar.gz"], cwd=tmp_path, check=True)
    (path,) = tmp_path.rglob("flight/boards.json")
    assert json.loads(path.read_text())["by_events"]

    def list_boots(recorded: recording.Recording) -> list[tuple]:
        boots = [boot for board in recorded.boards.values() for boot in board.boots]
        return [
            (boot.number, boot.stream, boot.gap_offset, boot.offset_ns, boot.last_ms, [*boot.steps]) for boot in boots
        ]

    loaded, stored = map(list_boots, read_both_ways(path.parents[1], monkeypatch))
    assert loaded == stored and any(boot[1] for boot in loaded)
