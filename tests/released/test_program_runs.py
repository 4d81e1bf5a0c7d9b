"""Stored runs of programs replay faithfully, whichever release recorded them, and a changed program is noticed."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig, run
from brownout.cli import main
from brownout.execution.recording import recording
from brownout.output.replay.engine import RunReplay

pytestmark = pytest.mark.rest

DATA_FOLDER = Path(__file__).parent / "data"
RELEASES = ("732726a", "448302c")
CURRENT_VERSION = "today"
PROGRAM_CHANGES = {
    "store": ("say(store={key: kept[key]})", "say(store={key: kept[key], 'more': 1})"),
    "message": ('to_all("ask", asked["key"], [top, me])', 'to_all("ask", asked["key"], [top, me], 0)'),
    "reply": ("value=value)", "value='other')"),
    "wake": ("wake_ms=100 +", "wake_ms=900 +"),
    "digest": ("        majority = ", "        say(digest='other')\n        majority = "),
}


def prepare_program_run(release: str, folder: Path) -> Path:
    """Puts the program into `folder`/counter, and returns the folder of a run of it."""
    shutil.copytree(
        DATA_FOLDER / (RELEASES[0] if release == CURRENT_VERSION else release) / "counter", folder / "counter"
    )
    if release == CURRENT_VERSION:
        return run(load_campaign(str(folder / "counter" / "counter.toml")), load_rig("sim"), 1, folder).folder
    subprocess.run(["tar", "-xzf", DATA_FOLDER / release / "run-program-1.tar.gz"], cwd=folder, check=True)
    return folder / "program-1"


def has_replay_difference(stored_run: Path) -> bool:
    return any(result.difference for result in RunReplay(recording.read_recording(stored_run)).run())


@pytest.mark.parametrize("release", [RELEASES[0], pytest.param(CURRENT_VERSION, marks=pytest.mark.rest)])
@pytest.mark.repeats(keep=1)
def test_replay_notices_each_changed_effect(release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stored_run = prepare_program_run(release, tmp_path)
    monkeypatch.chdir(tmp_path / "counter")
    source = Path("counter.py").read_text()
    assert not has_replay_difference(stored_run)
    for effect, (old, new) in PROGRAM_CHANGES.items():
        assert source.count(old) == 1, effect
        Path("counter.py").write_text(source.replace(old, new))
        assert has_replay_difference(stored_run), effect


@pytest.mark.parametrize("is_absolute", [False, pytest.param(True, marks=pytest.mark.rest)])
@pytest.mark.repeats(keep=1)
def test_moved_program_replays_with_its_folder_named(
    is_absolute: bool, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    program = Path(shutil.copytree(DATA_FOLDER / RELEASES[-1] / "counter", tmp_path / "counter"))
    campaign = program / "counter.toml"
    if is_absolute:
        campaign.write_text(campaign.read_text().replace('"counter.py"', f'"{program.resolve()}/counter.py"'))
    stored_run = run(load_campaign(str(campaign)), load_rig("sim"), 1, tmp_path).folder
    moved = program.rename(tmp_path / "other machine")
    assert main(["replay", str(stored_run)]) == 2
    assert "--program-folder" in capfd.readouterr().err
    assert main(["replay", str(stored_run), "--program-folder", str(moved)]) == 0
    assert "faithful" in capfd.readouterr().out


def test_replay_ignores_attributes_of_host_objects(tmp_path: Path) -> None:
    replay = RunReplay(recording.read_recording(prepare_program_run(CURRENT_VERSION, tmp_path)))
    for board in replay.boards.values():
        board.on_boot = lambda booted: vars(booted.node.targets()[0]).update(added_later=7)  # type: ignore[union-attr]
    results = replay.run()
    assert sum(result.replayed for result in results) > 1000
    assert [result.difference for result in results if result.difference] == []
