"""Runs that any release recorded are judged and replayed as they were then."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.history.documents import read_manifest
from brownout.history.integrity import folder_checksums

pytestmark = pytest.mark.rest

DATA_FOLDER = Path(__file__).parent / "data"
CURRENT_RELEASE = DATA_FOLDER / "448302c"
INVALID_RUNS = ("run-invariant-1.tar.gz", "run-cluster-1.tar.gz", "run-simulated-lamps-1.tar.gz")
RESUMED_RUN, UNFINISHED_RUN = "run-resumed-1.tar.gz", "run-unfinished-1.tar.gz"  # both are unknown
UNRECORDED_RUNS = ("run-outage-1.tar.gz", "run-cluster-1.tar.gz", "run-simulated-lamps-1.tar.gz", "run-server-1.tar.gz")
STORED_RUNS = [
    pytest.param(archive, id=archive.relative_to(DATA_FOLDER).as_posix(), marks=[pytest.mark.long] if is_long else [])
    for archive in sorted(DATA_FOLDER.glob("**/run-*.tar.gz"))
    if archive.name != UNFINISHED_RUN
    for is_long in ["soak" in archive.name or archive.parent.name == "acd5c3a"]  # each of its runs has a newer twin
]


def unpack(archive: Path, folder: Path) -> Path:
    """Returns the folder with the results. A run's program may lie beside it."""
    (folder / "unpacked").mkdir()
    subprocess.run(["tar", "-xzf", archive], cwd=folder / "unpacked", check=True)
    (unpacked,) = {path.parent for path in (folder / "unpacked").glob("*/*.json")}
    return unpacked


@pytest.mark.parametrize("archive", STORED_RUNS)
def test_stored_run_keeps_its_verdict_and_replays(
    archive: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    run_dir = unpack(archive, tmp_path)
    recorded = json.loads((run_dir / "verdict.json").read_text())
    assert main(["report", str(run_dir)]) == 0  # of the verdict that was written then
    capfd.readouterr()
    is_invalid = archive.name in INVALID_RUNS
    verdict, exit_code = (
        ("invalid", 1) if is_invalid else ("unknown", 3) if archive.name == RESUMED_RUN else ("valid", 0)
    )
    assert main(["check", str(run_dir), "--json", "--trust-code"]) == exit_code
    checked = json.loads(capfd.readouterr().out)
    assert checked["verdict"] == recorded["verdict"] == verdict
    assert recorded.keys() <= checked.keys()
    assert {check["name"] for check in recorded["checks"]} <= {check["name"] for check in checked["checks"]}
    if archive.name in UNRECORDED_RUNS:  # users' own firmware and servers make no recording
        return
    program_args = ["--program-folder", str(archive.parent / "counter")] if "program" in archive.name else []
    assert main(["replay", str(run_dir), "--json", "--trust-code", *program_args]) == 0  # with the run's firmware
    replayed = json.loads(capfd.readouterr().out)
    assert replayed["replay"] == "faithful"
    assert replayed["replayed"] == replayed["steps"] > (0 if is_invalid else 1000)


def test_stored_unfinished_run_opens(tmp_path: Path) -> None:
    run_dir = unpack(DATA_FOLDER / "3b08c69" / UNFINISHED_RUN, tmp_path)
    assert main(["report", str(run_dir)]) == 0
    assert main(["check", str(run_dir)]) == 3


def test_stored_script_still_shows_its_bug(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    folder = shutil.copytree(DATA_FOLDER / "5567d7b" / "script", tmp_path / "script")
    args = ["run", str(folder / "minimal.toml"), "--rig", "sim", "--seed", "1", "--out", str(tmp_path / "runs")]
    assert main(args) == 1, capfd.readouterr()


def test_report_of_stored_run_repeats_it_with_its_firmware(tmp_path: Path) -> None:
    run_dir = unpack(CURRENT_RELEASE / "run-blackout-4.tar.gz", tmp_path)
    # Whether or not the firmware has changed since that release, this run's differs from the installed one.
    boards_file = run_dir / "flight" / "boards.json"
    boards_file.write_text(json.dumps(json.loads(boards_file.read_text()) | {"source": "0" * 16}))
    manifest = read_manifest(run_dir) | {"files": folder_checksums(run_dir)}
    (run_dir / "manifest.json").write_text(json.dumps(manifest))
    assert main(["report", str(run_dir)]) == 0
    assert re.findall(r"<code>(brownout run .*?)</code>", (run_dir / "report.html").read_text()) == [
        f"brownout run blackout --rig sim --seed 4 --firmware {run_dir}"
    ]


@pytest.mark.parametrize("name", ["tally", "lab-tests"])
def test_released_program_passes_its_tests(name: str, tmp_path: Path) -> None:
    folder = shutil.copytree(CURRENT_RELEASE / name, tmp_path / name)
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=folder, check=True)


@pytest.mark.parametrize(
    ("release", "spreads_ms"),
    [
        ("2bcbe19", "173.8 +3.156"),
        ("672187d", "156.7 +3.264"),
        ("acd5c3a", "156.7 +3.264"),
        ("448302c", "156.7 +3.264"),
    ],
)
def test_stored_study_is_compared(
    release: str, spreads_ms: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["compare", str(unpack(DATA_FOLDER / release / "study" / "study.tar.gz", tmp_path)), "--json"]) == 0
    row = next(row for row in json.loads(capfd.readouterr().out)["metrics"] if row["metric"] == "spread_ms")
    assert re.fullmatch(spreads_ms, f"{row['before']['median']:.4g} {row['after']['median']:.4g}")


@pytest.mark.system
@pytest.mark.parametrize(("cut", "exit_code"), [("4.1", 0), ("5.1", 1), ("9.1", 1)])
def test_cuts_of_stored_search_keep_their_names(
    cut: str, exit_code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sample = DATA_FOLDER / "9b73c6d" / "power-cuts"
    search = unpack(sample / "search.tar.gz", tmp_path)
    result = json.loads((search / "result.json").read_text())
    assert main(["report", str(search)]) == 0
    assert (cut in {finding["cut"] for finding in result["broken"]}) == bool(exit_code)
    shutil.copy(sample / "odometer.py", tmp_path)
    monkeypatch.chdir(tmp_path)
    assert main([*shlex.split(result["command"])[1:], "--cut", cut]) == exit_code


def test_stored_search_is_listed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    search = unpack(DATA_FOLDER / "9b73c6d" / "power-cuts" / "search.tar.gz", tmp_path)
    assert main(["runs", str(search.parent)]) == 0
    listing = capsys.readouterr().out
    assert "invalid  power-cuts" in listing and "cuts did damage" in listing
    for options, count in (([], 0), (["--campaign", "power-cuts"], 1)):
        assert main(["runs", str(search.parent), "--json", *options]) == 0
        assert len(json.loads(capsys.readouterr().out)) == count


@pytest.mark.long
@pytest.mark.parametrize("release", ["acd5c3a", "448302c"])
def test_stored_soak_runs_are_compared(release: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    for seed in (1, 2):
        shutil.unpack_archive(DATA_FOLDER / release / f"run-soak-{seed}.tar.gz", tmp_path)
    assert main(["compare", str(tmp_path / "soak-1"), str(tmp_path / "soak-2")]) == 0
    assert "spread" in capfd.readouterr().out


def test_run_killed_before_upgrade_is_healed(tmp_path: Path) -> None:
    """Its manifest names a bundled rig by a path that the upgrade has removed."""
    manifest = {"rig_file": str(tmp_path / "site-packages/brownout/shipped/rigs/sim.toml")}
    (tmp_path / "manifest.json").write_text(json.dumps(manifest), encoding="utf-8")
    assert main(["heal", str(tmp_path)]) == 0
    assert "healed afterwards" in json.loads((tmp_path / "manifest.json").read_text(encoding="utf-8"))["reason"]
