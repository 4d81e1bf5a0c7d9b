"""Firmware of an earlier release is replayed, but no board runs it, and no report suggests that."""

import json
import shutil
import subprocess
import sys
import zipfile
from types import SimpleNamespace

import pytest
from brownout.execution.recording.firmware import FIRMWARE_ARCHIVE, FLIGHT_FOLDER, REQUIRED_MODULE
from brownout.execution.recording.rerun_command import command_for_run
from brownout.output.story.commands import list_next_commands
from cli_runner import run_brownout
from patched_firmware import copy_and_patch_firmware

pytestmark = pytest.mark.rest

COMMANDS_THAT_RUN_BOARDS = [
    ("run", "demo", "--rig", "sim"),
    ("run", "demo", "--rig", "virtual"),
    ("explore", "demo", "--rig", "sim"),
    ("exhaustive",),
]


@pytest.fixture(scope="module")
def old_copy(tmp_path_factory):
    folder = copy_and_patch_firmware(tmp_path_factory.mktemp("copy") / "firmware")
    (folder / REQUIRED_MODULE).unlink()
    return folder


@pytest.fixture(scope="module")
def new_run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("new")
    (folder / "short.toml").write_text('[campaign]\nname = "short"\nduration_s = 3\nboards = 3\n')
    run_brownout("run", "short.toml", "--rig", "sim", "--seed", "1", folder=folder)
    return next((folder / "runs").glob("*-short-1"))


@pytest.fixture
def old_run(new_run, tmp_path):
    """Its core differs from the installed one, and it lacks the required module."""
    run = shutil.copytree(new_run, tmp_path / "old")
    with (
        zipfile.ZipFile(new_run / FLIGHT_FOLDER / FIRMWARE_ARCHIVE) as source,
        zipfile.ZipFile(run / FLIGHT_FOLDER / FIRMWARE_ARCHIVE, "w") as target,
    ):
        for name in set(source.namelist()) - {REQUIRED_MODULE}:
            target.writestr(name, source.read(name))
    update_json(run / FLIGHT_FOLDER / "boards.json", source="0" * 16)
    return run


def update_json(path, **values):
    path.write_text(json.dumps(json.loads(path.read_text()) | values))


def read_refusal(*args, folder):
    (line,) = run_brownout(*map(str, args), code=2, folder=folder).stderr.splitlines()
    return line


@pytest.mark.parametrize("command", [*COMMANDS_THAT_RUN_BOARDS, ("sweep", "demo", "--rig", "sim")])
def test_old_copy_is_told_how_to_make_a_new_one(command, old_copy, tmp_path):
    assert "`brownout new example firmware" in read_refusal(*command, "--firmware", old_copy, folder=tmp_path)


def test_old_copy_does_not_replay(old_copy, new_run, tmp_path):
    assert "make a new copy" in read_refusal("replay", new_run, "--firmware", old_copy, folder=tmp_path)


@pytest.mark.parametrize("command", COMMANDS_THAT_RUN_BOARDS)
def test_firmware_of_an_old_run_is_refused(command, old_run, tmp_path):
    assert "can be replayed but no longer run" in read_refusal(*command, "--firmware", old_run, folder=tmp_path)


@pytest.mark.parametrize("command", [("shrink",), ("export", "--format", "test")])
def test_old_run_is_not_shrunk(command, old_run, tmp_path):
    assert "can be replayed but no longer run" in read_refusal(*command, old_run, folder=tmp_path)


def test_pytest_refuses_the_firmware_of_an_old_run(old_run, tmp_path):
    command = [sys.executable, "-m", "pytest", f"--firmware={old_run}"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert "can be replayed but no longer run" in result.stderr


def test_old_run_is_repeated_only_if_it_ran_the_built_in_firmware(old_run, old_copy):
    assert command_for_run(old_run).endswith("short.toml --rig sim --seed 1")
    update_json(old_run / "manifest.json", firmware=str(old_copy))
    assert command_for_run(old_run) is None


def test_shrinking_is_suggested_only_for_a_new_run(new_run, old_run):
    story = SimpleNamespace(check="voting", board="", board_on_rig="")
    assert set(list_next_commands(story, new_run)) == {"smaller", "replay"}
    assert set(list_next_commands(story, old_run)) == {"replay"}
