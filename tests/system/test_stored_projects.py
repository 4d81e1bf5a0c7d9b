"""A run keeps the project that it has tested, so that its failure survives an edit and can be sent away."""

from __future__ import annotations

import json
import shutil
import tarfile
import zipfile
from pathlib import Path

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.under_test import UnderTest
from brownout.errors import UsageError
from brownout.history.stand_ins import StandIns
from brownout.history.stored_program import PROGRAM_ARCHIVE, read_stored_program
from brownout.subjects.own_firmware.projects.project import load_project
from brownout.subjects.own_firmware.projects.stored import ProjectCopy, unpack_if_changed
from cli_runner import run_in_process

pytestmark = pytest.mark.rest

BOOTS_ONCE = "import os, secrets, time\nos.mkdir('data')\nwhile True:\n    print('tick')\n    time.sleep(1)\n"
CAMPAIGN = """
campaign = { name = "app", duration_s = 2, boards = 1 }
under_test = { program = "app", works = { line = "^tick" }, every_s = 1, back_within_s = 3, by_kind = true }
fault = [{ kind = "cycle", at_s = 1 }]
"""


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")


def test_bundle_can_be_shrunk_without_the_project(tmp_path):
    here, there = tmp_path / "here", tmp_path / "there"
    files = {"app/main.py": BOOTS_ONCE, "app/secrets.py": "KEY = 1", "app/env/pyvenv.cfg": "", "app/env/lib/a.py": ""}
    write_files(here, {"app.toml": CAMPAIGN, **files})
    assert run_in_process("run", "app.toml", "--rig", "sim", "--seed", "1", folder=here).returncode == 1
    stderr = run_in_process("bundle", folder=here).stderr
    assert "your project: main.py, secrets.py\n" in stderr
    with tarfile.open(next(here.glob("*.tar.gz"))) as archive:
        for member in archive:
            (there / member.name).parent.mkdir(parents=True, exist_ok=True)
            (there / member.name).write_bytes(archive.extractfile(member).read())
    shutil.rmtree(here)

    # Its code is known by its contents, so a change on the way is noticed.
    with zipfile.ZipFile(there / "power-cut" / PROGRAM_ARCHIVE, "a") as archive:
        archive.writestr("1/app/boot.py", f"# {tmp_path}")
    assert f"not run before: {PROGRAM_ARCHIVE}" in run_in_process("shrink", "power-cut", folder=there).stderr
    result = run_in_process("shrink", "power-cut", "--trust-code", folder=there)
    assert result.returncode == 1, result.stderr
    program = Path(load_campaign(str(there / "minimal.toml")).under_test.program)
    assert (program / "main.py").read_text() == BOOTS_ONCE


def test_copy_gives_each_role_the_same_board(tmp_path):
    write_files(tmp_path, {"p/pico/main.py": "import both, config", "p/hub/main.py": "import both", "p/both.py": ""})
    programs = {"b1": str(tmp_path / "p/pico"), "others": str(tmp_path / "p/hub")}
    under_test = UnderTest(works=("line", "x"), program=programs["b1"], programs=programs)
    originals = {board: load_project(Path(path)) for board, path in programs.items()}
    (tmp_path / "manifest.json").write_text(json.dumps({"opened_files": {"b1": [], "b2": []}}))
    ProjectCopy(under_test).store(tmp_path)
    assert unpack_if_changed(under_test, tmp_path, StandIns()) == {}

    write_files(tmp_path, {"p/both.py": "edited = True"})
    copies = unpack_if_changed(under_test, tmp_path, StandIns())["programs"]
    for board, original in originals.items():
        copy = load_project(Path(copies[board]))
        assert ([*copy.files.items()], copy.guess_board()) == ([*original.files.items()], original.guess_board())

    write_files(Path(copies["b1"]), {"boot.py": ""})
    with pytest.raises(UsageError, match="differs from the run's"):
        unpack_if_changed(under_test, tmp_path, StandIns())


@pytest.mark.parametrize("name", ["../main.py", "/main.py", "1\\..\\..\\main.py"])
def test_path_out_of_the_archive_is_refused(tmp_path, name):
    with zipfile.ZipFile(tmp_path / PROGRAM_ARCHIVE, "w") as archive:
        archive.writestr(name, "")
    with pytest.raises(UsageError, match="leads out"):
        read_stored_program(tmp_path)


@pytest.mark.parametrize("first_line", ["", "# a comment\n"])
def test_byte_order_mark_is_named(tmp_path, first_line):
    campaign = CAMPAIGN.replace(", by_kind = true", "")
    write_files(tmp_path, {"app.toml": campaign, "app/main.py": f"\ufeff{first_line}{BOOTS_ONCE}"})
    result = run_in_process("run", "app.toml", "--rig", "sim", "--seed", "1", folder=tmp_path)
    assert "byte order mark at the start of main.py; save as UTF-8 without" in result.stdout
