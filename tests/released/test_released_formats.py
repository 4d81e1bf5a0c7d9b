"""A run's documents are read through history/documents.py, which upgrades older formats and refuses newer ones."""

from __future__ import annotations

import ast
import importlib
import json
import shutil
import subprocess
import sys
from pathlib import Path

import brownout
import pytest
from brownout.cli import main
from brownout.history import upgrade
from brownout.history.documents import read_manifest, read_plan, read_verdict
from brownout.history.integrity import file_checksum
from brownout.output.live.run_registry import RunRegistry
from small_campaign import write_small_campaign

pytestmark = pytest.mark.rest

DATA_FOLDER = Path(__file__).parent / "data"
PACKAGE_FOLDER = Path(brownout.__file__).parent
DOCUMENT_NAMES = {"MANIFEST", "PLAN", "VERDICT", "manifest.json", "plan.json", "verdict.json"}
READING_CALLS = {"read_json_object", "read_text", "read_bytes", "open", "load", "loads"}
REFUSAL = "a newer Brownout has recorded this run in format 3"


def unpack_tally(release: str, folder: Path) -> Path:
    shutil.unpack_archive(DATA_FOLDER / release / "run-tally-1.tar.gz", folder)
    return folder / "tally-1"


def edit_json(path: Path, **entries: object) -> None:
    path.write_text(json.dumps(json.loads(path.read_text()) | entries))


def read_all_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def list_words(node: ast.AST) -> set[object]:
    """The names, attributes and constants in an expression."""
    words = set()
    for part in ast.walk(node):
        if isinstance(part, ast.Constant):
            words.add(part.value)
        words.update(getattr(part, field, None) for field in ("id", "attr"))
    return words


def has_raw_read(source: str) -> bool:
    calls = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)]
    return any(list_words(call.func) & READING_CALLS and list_words(call) & DOCUMENT_NAMES for call in calls)


def test_only_one_module_reads_the_documents() -> None:
    assert has_raw_read('json.loads((run / "plan.json").read_text())')
    assert has_raw_read("integrity.read_json_object(run, integrity.VERDICT)")
    sources = {path: path.read_text(encoding="utf-8") for path in PACKAGE_FOLDER.rglob("*.py")}
    candidates = [path for path, source in sources.items() if any(name in source for name in DOCUMENT_NAMES)]
    assert [path for path in candidates if has_raw_read(sources[path])] == [PACKAGE_FOLDER / "history" / "documents.py"]


def test_documents_are_read_without_importing_the_firmware() -> None:
    """Otherwise `replay` and --firmware would silently use the installed one."""
    script = "import sys, brownout.execution.recording.firmware, brownout.history.documents; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert "brownout.history.upgrade" in modules and "brownout_node" not in modules


def test_new_run_has_its_format_and_needs_no_upgrade(tmp_path: Path) -> None:
    campaign = brownout.load_campaign(str(write_small_campaign(tmp_path)))
    run = brownout.run(campaign, brownout.load_rig("sim"), 1, tmp_path).folder
    assert read_manifest(run)["format"] == 2
    for name, read in (("manifest", read_manifest), ("plan", read_plan), ("verdict", read_verdict)):
        assert read(run) == json.loads((run / f"{name}.json").read_text())


@pytest.mark.parametrize(
    "command",
    [
        *("check RUN", "report RUN", "report RUN --format json", "replay RUN", "shrink RUN", "bundle RUN"),
        *("export RUN --format test", "export RUN --format csv", "calibrate RUN", "heal RUN", "watch RUN --once"),
        *("compare RUN OTHER", "compare OTHER RUN", "run demo --rig sim --firmware RUN"),
    ],
)
def test_newer_run_is_refused_and_left_alone(command: str, tmp_path: Path, monkeypatch, capfd) -> None:
    monkeypatch.chdir(tmp_path)
    folders = {name: unpack_tally("acd5c3a", tmp_path / name) for name in ("RUN", "OTHER")}
    edit_json(folders["RUN"] / "manifest.json", format=3)
    files = read_all_files(folders["RUN"])
    assert main([str(folders.get(word, word)) for word in command.split()]) == 2
    assert REFUSAL in capfd.readouterr().err
    assert read_all_files(folders["RUN"]) == files


def test_listings_go_on_without_a_newer_run(tmp_path: Path, capfd) -> None:
    newer = shutil.copytree(unpack_tally("acd5c3a", tmp_path), tmp_path / "newer")
    edit_json(newer / "manifest.json", format=3, finished=False)
    assert main(["runs", str(tmp_path), "--json"]) == 0
    output = capfd.readouterr()
    assert [row["name"] for row in json.loads(output.out)] == ["tally-1"]
    assert REFUSAL in output.err
    assert main(["heal", str(tmp_path)]) == 0
    assert REFUSAL in capfd.readouterr().out

    registry = RunRegistry(tmp_path)
    assert [row["name"] for row in registry.run_rows()] == ["tally-1"]
    with pytest.raises(brownout.UsageError, match=REFUSAL):
        registry.get_follower("newer")


@pytest.mark.parametrize("value", ["2", 0, 2.5, None, True])
def test_format_that_is_no_number_is_refused(value: object, tmp_path: Path) -> None:
    (tmp_path / "manifest.json").write_text(json.dumps({"format": value}))
    with pytest.raises(brownout.UsageError, match="not the number of a format"):
        read_manifest(tmp_path)


def test_healed_older_run_keeps_its_format_and_its_verdict(tmp_path: Path) -> None:
    """Its check imports modules that have moved, so it would fail if the folder claimed today's format."""
    run = unpack_tally(".", tmp_path)
    edit_json(run / "manifest.json", unhealed="b1 is off", rig_file="/gone/brownout/shipped/rigs/sim.toml")
    plan = (run / "plan.json").read_bytes()
    assert main(["heal", str(run)]) == 0
    assert {"format", "unhealed"}.isdisjoint(json.loads((run / "manifest.json").read_text()))
    assert (run / "plan.json").read_bytes() == plan
    assert main(["check", str(run), "--trust-code"]) == 0


@pytest.mark.parametrize(("format_entry", "exit_code"), [({}, 0), ({"format": 2}, 2)])
def test_moved_imports_are_replaced_only_in_older_runs(format_entry, exit_code: int, tmp_path: Path) -> None:
    run = unpack_tally("acd5c3a", tmp_path)
    sources, checksums = read_plan(run)["sources"], read_manifest(run)["files"]
    sources["check_tally.py"] += (
        "from brownout.checkers.analysis.boots import Boot\n"
        "from brownout.checkers.analysis.run import STATUS_NAMES\n"
        "from brownout.history import finding_kinds\n"
    )
    edit_json(run / "plan.json", sources=sources)
    edit_json(run / "manifest.json", files=checksums | {"plan.json": file_checksum(run / "plan.json")}, **format_entry)
    assert main(["check", str(run), "--trust-code"]) == exit_code


def test_third_format_adds_one_step_to_the_chain(monkeypatch: pytest.MonkeyPatch) -> None:
    def mark(document: upgrade.Document) -> upgrade.Document:
        return document | {"had_protocols": "protocols" in document}

    monkeypatch.setattr(upgrade, "RUN_STEPS", [*upgrade.RUN_STEPS, upgrade.RunStep(mark, mark)])
    assert [upgrade.upgrade_plan({}, number).get("had_protocols") for number in (1, 2, 3)] == [True, False, None]
    assert ["had_protocols" in upgrade.upgrade_manifest({"format": number}) for number in (2, 3)] == [True, False]


def test_moved_modules_are_where_the_upgrade_says() -> None:
    for name in upgrade.MOVED_MODULES.values():
        assert importlib.import_module(name).__name__ == name
