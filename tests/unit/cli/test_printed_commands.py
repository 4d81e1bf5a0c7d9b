"""Each command that is printed after a violation finds the same violation, as it is printed and where it was.

The firmware has a bug, its folder a name that shells would take apart, and nobody says PYTHONPATH.
"""

from __future__ import annotations

import html
import json
import re
import shlex
import shutil
import subprocess
import sys
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from brownout import load_campaign, load_rig, runner
from brownout.cli import main
from brownout.execution.recording import rerun_command
from brownout.output.export import bundle
from patched_firmware import copy_and_patch_firmware

pytestmark = pytest.mark.rest

CAMPAIGN = """
[campaign]
name = "quorum"
duration_s = 1.0
voters = 4
[workload]
operations_per_s = 10.0
[[fault]]
kind = "isolate"
at_s = 0.3
for_s = 0.3
jitter_s = 0.2
[checks]
progress_within_s = 1.0
converge_within_s = 1.0
"""
TEST_SOURCE = "def test_quorum(campaign):\n    assert campaign('quorum.toml', seed=3).verdict == 'valid'\n"
VIOLATION_MESSAGE = "with weight 2 of 4, which is no majority"
BROWNOUT_ARGV = [sys.executable, "-m", "brownout"]


RUN_ARGS = ("run", "quorum.toml", "--rig", "sim", "--seed", "3", "--firmware", "it's broken")


@pytest.fixture(scope="module")
def workdir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Where somebody works: a campaign, a test, and the firmware with its bug."""
    folder = tmp_path_factory.mktemp("printed")
    copy_and_patch_firmware(folder / "it's broken", "core/vote.py", "return 2 * weight >", "return 3 * weight >")
    (folder / "quorum.toml").write_text(CAMPAIGN)
    (folder / "test_quorum.py").write_text(TEST_SOURCE)
    return folder


def command_output(workdir: Path, *argv: str, code: int = 1) -> str:
    process = subprocess.run(argv, cwd=workdir, capture_output=True, text=True, timeout=300, check=False)
    assert process.returncode == code, f"{shlex.join(argv)}: {process.stdout}{process.stderr}"
    return process.stdout


@pytest.fixture(scope="module")
def violating_run(workdir: Path) -> tuple[Path, str]:
    """A run that violates, and what the terminal said."""
    output = command_output(workdir, *BROWNOUT_ARGV, *RUN_ARGS, "--out", "first")
    (run,) = (workdir / "first").iterdir()
    return run, output


def assert_commands_reproduce_violation(workdir: Path, commands: Iterable[str]) -> None:
    """Let a shell carry them out."""
    for command in dict.fromkeys(commands):
        assert command.startswith("brownout ")
        shell_command = command.replace("brownout", shlex.join(BROWNOUT_ARGV), 1)
        output = command_output(workdir, "sh", "-c", shell_command)
        assert "invalid    voting" in output and VIOLATION_MESSAGE in output, f"{command}: {output}"


@pytest.mark.long
def test_terminal_and_report_commands_reproduce_run(
    workdir: Path, violating_run: tuple[Path, str], capsys: pytest.CaptureFixture[str]
) -> None:
    run, output = violating_run
    (command,) = re.findall(r"^run again (.*)$", output, re.MULTILINE)
    assert command == """brownout run quorum.toml --rig sim --seed 3 --firmware 'it'"'"'s broken'"""
    page_commands = [
        html.unescape(code) for code in re.findall(r"<code>(brownout .*?)</code>", (run / "report.html").read_text())
    ]
    assert [shlex.split(page_command)[1] for page_command in page_commands] == ["shrink", "replay", "run", "check"]
    assert main(["report", str(run), "--format", "junit"]) == 0
    junit = ElementTree.fromstring(capsys.readouterr().out)
    failures = [str(failure.text) for failure in junit.iter("failure")]
    assert failures and all("\nagain: brownout run " in text for text in failures)
    assert main(["report", str(run), "--format", "md"]) == 0
    (markdown_command,) = re.findall(r"`(brownout run .*)`", capsys.readouterr().out)
    # Reports are read elsewhere: they name the same files from the root.
    absolute_argv = [str(workdir / arg) if (workdir / arg).exists() else arg for arg in shlex.split(command)]
    rerun_commands = {page_commands[2], markdown_command, *(text.rpartition("\nagain: ")[2] for text in failures)}
    assert [shlex.split(rerun) for rerun in rerun_commands] == [absolute_argv]
    assert_commands_reproduce_violation(workdir, [command, page_commands[3]])
    (replay_command,) = re.findall(r"^replay    brownout (.*)$", output, re.MULTILINE)
    replayed = subprocess.run([*BROWNOUT_ARGV, *shlex.split(replay_command)], cwd=workdir, capture_output=True)
    assert replayed.returncode == 0 and b"vote.total_weight = 4" in replayed.stdout


@pytest.mark.long
def test_explore_command_reproduces_seed(workdir: Path) -> None:
    argv = ("explore", "quorum.toml", "--seeds", "1-50", "--jobs", "1", "--firmware", "it's broken")
    (violation, *_) = json.loads(command_output(workdir, *BROWNOUT_ARGV, *argv, "--json"))["violations"]
    assert "voting" in violation["violated"]
    output = command_output(
        workdir, "sh", "-c", violation["replay"].replace("brownout", shlex.join(BROWNOUT_ARGV), 1) + " --out drawn"
    )
    (command,) = re.findall(r"^run again (.*)$", output, re.MULTILINE)
    assert command == violation["replay"]
    (run,) = (workdir / "drawn").iterdir()
    (_shrink, _replay, page_command, _check) = re.findall(
        r"<code>(brownout .*?)</code>", (run / "report.html").read_text()
    )
    absolute_argv = [str(workdir / arg) if (workdir / arg).exists() else arg for arg in shlex.split(command)]
    assert shlex.split(html.unescape(page_command)) == absolute_argv
    assert "invalid    voting" in output


@pytest.mark.long
def test_pytest_failure_command_reproduces_run(workdir: Path) -> None:
    argv = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_quorum.py", "--runs", "tested")
    output = command_output(workdir, *argv, "--firmware", "it's broken")
    assert_commands_reproduce_violation(workdir, re.findall(r"^again: (.*)$", output, re.MULTILINE))


@pytest.mark.long
def test_shrink_command_uses_firmware_saved_in_run(workdir: Path, violating_run: tuple[Path, str]) -> None:
    """Also when its folder has been mended since: then it is the run that has that firmware."""
    run, _output = violating_run
    vote_path = workdir / "it's broken" / "brownout_node" / "core" / "vote.py"
    buggy_source = vote_path.read_text()
    vote_path.write_text(buggy_source.replace("return 3 * weight >", "return 2 * weight >"))
    try:
        output = command_output(workdir, *BROWNOUT_ARGV, "shrink", str(run), "--check", "voting")
    finally:
        vote_path.write_text(buggy_source)
    (command,) = re.findall(r"^run it +(.*)$", output, re.MULTILINE)
    assert shlex.split(command)[-2:] == ["--firmware", str(run.relative_to(workdir))]
    assert_commands_reproduce_violation(workdir, [command])


def test_modified_campaign_is_saved_for_rerun(workdir: Path, tmp_path: Path) -> None:
    campaign = load_campaign(str(workdir / "quorum.toml"))
    smaller = replace(campaign, voters=3, duration_s=0.8)
    run = runner.run(smaller, load_rig("sim"), 3, tmp_path).folder
    assert rerun_command.command_for_run(run) == f"brownout run {run / 'campaign.toml'} --rig sim --seed 3"
    assert replace(load_campaign(str(run / "campaign.toml")), source=campaign.source) == smaller
    assert rerun_command.command_for_run(runner.run(campaign, load_rig("sim"), 3, tmp_path).folder) == (
        f"brownout run {workdir / 'quorum.toml'} --rig sim --seed 3"
    )


def test_rerun_finds_saved_campaign_after_run_is_bundled_or_moved(workdir: Path, tmp_path: Path) -> None:
    smaller = replace(load_campaign(str(workdir / "quorum.toml")), voters=3, duration_s=0.8)
    run = runner.run(smaller, load_rig("sim"), 3, tmp_path).folder
    archive = bundle.export(run, tmp_path / "run.tar.gz")
    shutil.unpack_archive(archive, tmp_path / "unpacked")
    for copy in (tmp_path / "unpacked" / run.name, run.rename(tmp_path / "moved")):
        assert rerun_command.command_for_run(copy) == f"brownout run {copy / 'campaign.toml'} --rig sim --seed 3"
