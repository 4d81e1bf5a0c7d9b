"""The command line: exit codes and messages for everything foreseeable, documents on standard output alone."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.cli.progress import LiveProgress
from brownout.util import resources
from patched_firmware import copy_and_patch_firmware


@pytest.fixture(autouse=True)
def isolate_user_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No lab of the user's own is looked at."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)


def assert_command_fails(arguments: Sequence[str], code: int, capsys: pytest.CaptureFixture[str]) -> str:
    assert main(arguments) == code
    captured = capsys.readouterr()
    assert "Traceback" not in captured.err
    assert captured.out == ""
    return captured.err


CAMPAIGN = '[campaign]\nname = "x"\nduration_s = 5.0\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[campaign\n", "not valid TOML"),
        (CAMPAIGN + "durations = 3\n", "campaign.durations: unknown key (did you mean 'duration_s'?)"),
        (CAMPAIGN + "[[fault]]\nkind = 'zap'\nat_s = 1\n", "fault[0].kind: unknown kind 'zap'"),
        (CAMPAIGN + "[[fault]]\nkind = 'cut'\nat_s = -1\nfor_s = 1\n", "fault[0].at_s: -1; allowed"),
        (CAMPAIGN + "[[fault]]\nkind = 'cut'\nat_s = 1\nfor_s = 1\nselect = ['b9']\n", "unknown board 'b9'"),
        (CAMPAIGN + "learners = 100\n", "needs 105 boards (5 voters, 100 learners); rig 'virtual' has 60"),
    ],
)
def test_invalid_campaign_exits_2_with_reason(
    text: str, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "c.toml").write_text(text)
    stderr = assert_command_fails(["run", "c.toml", "--seed", "1"], 2, capsys)
    assert message in stderr
    assert not (tmp_path / "runs").exists()


def test_unflashable_firmware_exits_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    stderr = assert_command_fails(["run", "demo", "--firmware", str(tmp_path)], 2, capsys)
    assert f"{tmp_path} has no boot.py" in stderr
    stderr = assert_command_fails(["run", "demo", "--rig", "sim", "--firmware", str(tmp_path)], 2, capsys)
    assert f"{tmp_path} has no brownout_node" in stderr
    assert not (tmp_path / "runs").exists()


def test_invalid_run_arguments_exit_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert "did you mean 'blackout'?" in assert_command_fails(["run", "blackot"], 2, capsys)
    assert "no such file" in assert_command_fails(["run", "none.toml"], 2, capsys)
    assert "is a folder" in assert_command_fails(["run", f"{tmp_path}/"], 2, capsys)
    (tmp_path / "binary.toml").write_bytes(bytes(range(256)))
    assert "not a text file" in assert_command_fails(["run", "binary.toml"], 2, capsys)
    for seed in ("-1", "1.5", "x", str(2**63)):
        assert "is not a seed; allowed" in assert_command_fails(["run", "demo", f"--seed={seed}"], 2, capsys)
    assert "unknown rig 'bench'" in assert_command_fails(["run", "demo", "--rig", "bench"], 2, capsys)
    assert "--sed" in assert_command_fails(["run", "demo", "--sed", "1"], 2, capsys)
    assert "No such command" in assert_command_fails(["rn"], 2, capsys)
    assert "Missing argument" in assert_command_fails(["run"], 2, capsys)


def test_unsupported_campaign_exits_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "poor.toml").write_text(
        '[rig]\nname = "poor"\nrung = "virtual"\n[virtual]\n[faults]\ncut = "physical"\n'
    )
    stderr = assert_command_fails(["run", "blackout", "--rig", "poor.toml"], 2, capsys)
    assert "needs the faults blackout, which rig 'poor' cannot do; it can do: cut" in stderr


def test_non_run_folder_exits_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for command in ("check", "report", "heal"):
        assert "nowhere" in assert_command_fails([command, "nowhere"], 2, capsys)
        assert str(tmp_path) in assert_command_fails([command, str(tmp_path)], 2, capsys)


@pytest.mark.parametrize("out_path", ["file", "file/below", "/proc/runs"])
def test_unwritable_output_folder_exits_2(out_path: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").touch()
    assert "runs cannot be saved there" in assert_command_fails(
        ["run", "demo", "--rig", "sim", "--out", out_path], 2, capsys
    )


def test_missing_lab_exits_4(capsys: pytest.CaptureFixture[str]) -> None:
    for command in (["power", "off", "b1"], ["flash"], ["link", "clear"], ["console", "b1"], ["heal", "--rig", "lab"]):
        assert "no lab is running" in assert_command_fails(command, 4, capsys)


def test_manual_commands_require_persistent_lab(capsys: pytest.CaptureFixture[str]) -> None:
    for command in (["power", "off", "b1"], ["flash"], ["console", "b1"]):
        assert "brownout lab up" in assert_command_fails([*command, "--rig", "virtual"], 2, capsys)


def test_missing_serial_port_exits_4(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "bench.toml").write_text(
        '[rig]\nname = "bench"\nrung = "bench"\n[[board]]\nname = "b1"\nmodel = "pico-w"\nport = "/dev/none"\n'
    )
    stderr = assert_command_fails(["console", "b1", "--rig", "bench.toml", "--exec", "1"], 4, capsys)
    assert "serial port /dev/none does not exist; is the board plugged in" in stderr


def test_rig_list_and_show_support_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["rig", "list", "--json"]) == 0
    assert {"lab", "virtual"} <= {row["name"] for row in json.loads(capsys.readouterr().out)}
    assert main(["rig", "show", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["faults"]["cut"] == "physical"
    assert main(["rig", "list"]) == 0
    assert main(["rig", "show"]) == 0
    assert "fault cut" in capsys.readouterr().out


def test_help_imports_no_heavy_modules() -> None:
    program = (
        "import sys; from brownout.cli import main; code = main(['run', '--help']);"
        "heavy = {'fabric', 'duckdb', 'paho', 'rich', 'serial'} & set(sys.modules);"
        "assert not heavy, heavy; sys.exit(code)"
    )
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    assert "CAMPAIGN" in result.stdout


@pytest.mark.rest
@pytest.mark.parametrize("argv", [["rig", "show", "virtual"], ["--help"], ["run", "--help"]])
def test_closed_pipe_exits_141_without_traceback(argv: list[str]) -> None:
    read_fd, write_fd = os.pipe()
    os.close(read_fd)
    command = [sys.executable, "-c", "import sys; from brownout.cli import main; sys.exit(main(sys.argv[1:]))", *argv]
    result = subprocess.run(command, stdout=write_fd, stderr=subprocess.PIPE, timeout=60, check=False)
    os.close(write_fd)
    assert result.returncode == 141
    assert result.stderr == b""


@pytest.mark.long
def test_printed_commands_quote_special_paths(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """In a folder whose name has what shells and consoles take for something else."""
    folder = tmp_path / "it's [red] here"
    folder.mkdir()
    assert main(["new", "protocol", "last", "--out", str(folder / "last")]) == 0
    for label in ("run it    ", "run again "):
        line = next(text for text in capsys.readouterr().out.splitlines() if text.startswith(label))
        program, *argv = shlex.split(line.removeprefix(label))
        assert program == "brownout"
        assert main(argv) == 0


def test_multiple_runs_error_names_newest(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runs = [tmp_path / f"2026010{day}T000000Z-demo-1" for day in (1, 2, 3)]
    for run in runs:
        run.mkdir()
        (run / "manifest.json").touch()
    for command in ("replay", "shrink", "report"):
        assert main([command, *map(str, runs)]) == 2
        assert f"takes only one. The newest is: {runs[2]}" in capsys.readouterr().err
        assert main([command, str(runs[0]), "more"]) == 2
        assert "newest" not in capsys.readouterr().err


@pytest.mark.long
def test_rerun_command_names_pythonpath_firmware(tmp_path: Path) -> None:
    firmware = copy_and_patch_firmware(tmp_path / "my own")
    argv = [sys.executable, "-m", "brownout", "run", "commit", "--rig", "sim", "--seed", "1", "--out", str(tmp_path)]
    environment = {**os.environ, "PYTHONPATH": str(firmware)}
    process = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=120, check=True)
    assert "run again brownout run commit --rig sim --seed 1 --firmware 'my own'" in process.stdout


@pytest.mark.rest
def test_firmware_import_error_shows_file_and_line(tmp_path: Path) -> None:
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", "class Vote", "undone\n\n\nclass Vote")
    argv = [sys.executable, "-m", "brownout", "run", "demo", "--rig", "sim", "--firmware", str(firmware)]
    process = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    assert process.returncode == 2 and "Traceback" not in process.stderr
    assert re.search(r"--firmware: .*/core/vote.py:\d+: NameError: name 'undone'", process.stderr)


@pytest.mark.rest
def test_interrupt_reaches_command_with_custom_firmware(tmp_path: Path) -> None:
    """It is the same process: whoever ends it by its number ends the search."""
    firmware = copy_and_patch_firmware(tmp_path / "firmware")
    argv = [sys.executable, "-m", "brownout", "explore", "commit", "--jobs", "1", "--firmware", str(firmware)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        assert process.stderr.readline() == "rig       sim, the default\n"
        assert any("explore commit" in line for line in process.stderr)
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=120)
    assert process.returncode == 130
    assert "ended by: interrupted" in output


EXTRA_COMMANDS_SCRIPT = """
import os, signal, sys, threading
import click, duckdb
from brownout.cli import brownout, main

@brownout.command()
def slip():
    return 1 // 0

@brownout.command()
def count():
    tables = duckdb.connect()
    threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT)).start()
    many = "range(10000000)"
    tables.execute(f"SELECT count(*) FROM {many} a, {many} b WHERE a.range % 7 = b.range % 5").fetchall()

@brownout.command()
def tell():
    click.echo("a document")

sys.exit(main(sys.argv[1:]))
"""


def run_extra_command(command: str, stdout: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
    """A command that a test adds, in a process of its own."""
    argv = [sys.executable, "-c", EXTRA_COMMANDS_SCRIPT, command]
    return subprocess.run(argv, stdout=stdout, stderr=subprocess.PIPE, text=True, timeout=60, check=False)


@pytest.mark.rest
def test_errors_and_signals_avoid_verdict_exit_codes() -> None:
    """1 says that a run violated something; Python and click end with it as well."""
    crashed = run_extra_command("slip")
    assert crashed.returncode == 70
    assert "ZeroDivisionError" in crashed.stderr and "not a verdict" in crashed.stderr
    interrupted = run_extra_command("count")
    assert (interrupted.returncode, interrupted.stderr) == (130, "\nbrownout: interrupted\n")
    read_fd, write_fd = os.pipe()
    os.close(read_fd)
    broken_pipe = run_extra_command("tell", write_fd)
    os.close(write_fd)
    assert (broken_pipe.returncode, broken_pipe.stderr) == (141, "")


EARLY_INTERRUPT_SCRIPT = """
import signal, sys
import brownout

class Loading:
    def find_spec(self, name, path=None, target=None):
        if name == "brownout.cli.run":
            signal.raise_signal(signal.SIGINT)

sys.meta_path.insert(0, Loading())
from brownout.__main__ import main
sys.exit(main())
"""


def test_interrupt_during_import_prints_no_traceback() -> None:
    argv = [sys.executable, "-c", EARLY_INTERRUPT_SCRIPT, "run", "--help"]
    process = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert (process.returncode, process.stdout, process.stderr) == (130, "", "\nbrownout: interrupted\n")


def test_progress_without_terminal_prints_few_lines(capsys: pytest.CaptureFixture[str]) -> None:
    with LiveProgress() as progress:
        for done in range(1001):
            progress("flashing", done, 1000)
        progress("flashing", 1000, 1000)
        progress("healing", 0, 1)
        progress("healing", 1, 1)
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.splitlines() == ["flashing", "flashing 100%", "healing"]


def test_campaigns_are_listed_and_shown(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["campaign", "list", "--json"]) == 0
    listed = {row["name"]: row for row in json.loads(capsys.readouterr().out)}
    assert set(listed) == {*resources.bundled_campaigns(), *resources.bundled_outage_campaigns()}
    assert listed["fifty-boards"]["learners"] == 43
    assert main(["campaign", "show", "split-brain"]) == 0
    assert "one_way" in capsys.readouterr().out
    assert main(["campaign", "show", "breaker"]) == 0
    assert "groups b1 b2 | b3 b4 b5" in capsys.readouterr().out
    assert main(["campaign", "show", "byzantine-beyond"]) == 0
    assert "expects byzantine to fail" in capsys.readouterr().out
    (tmp_path / "untold.toml").write_text('[campaign]\nname = "untold"\nduration_s = 4\nvoters = 3\n', encoding="utf-8")
    capsys.readouterr()
    assert main(["campaign", "show", str(tmp_path / "untold.toml")]) == 0
    assert all(line.strip() for line in capsys.readouterr().out.splitlines())
    assert main(["campaign", "show", "split-brian"]) == 2
    assert "did you mean 'split-brain'?" in capsys.readouterr().err
