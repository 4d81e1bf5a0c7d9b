"""`--help`: short, whole, and with examples that do what they say."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from itertools import islice
from pathlib import Path

import click
import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout.cli import HELP_SECTIONS, brownout, main
from brownout.cli.completion import SHELLS
from brownout.cli.explore import parse_seed_range, seeds_to_try
from brownout.cli.help import EXAMPLES, iter_leaf_commands
from brownout.errors import UsageError
from brownout.protocols.registry import PROTOCOLS
from click.shell_completion import ShellComplete

COMMANDS = dict(iter_leaf_commands(brownout))
MAX_SUMMARY_CHARS = 45  # of a command's first sentence
# These need neither a rig that is up nor minutes; test_manual.py carries out `run blackout --rig sim --seed 7`.
RUNNABLE_EXAMPLES = (
    "campaign list",
    "campaign show split-brain",
    "campaign show my.toml",
    "watch runs/*-demo-1 --once",
    "heal",
    "check runs/*-demo-1",
    "report runs/*-demo-1",
    "report runs/*-demo-1 --format md",
    "replay runs/*-demo-1",
    "replay runs/*-demo-1 --board b1 --until 2.5s",
    "export runs/*-demo-1 --format csv",
    "bundle runs/*-demo-1",
    "rig list",
    "rig show virtual",
    'rig show rig.toml --where "pico-w or esp32"',
    "rig who",
    'rig set-aside b7 --why "loose cable"',
    "rig take-back b7",
    'rig lock --purpose "overnight runs" --for 10h',
    "rig unlock",
    "new protocol tally",
    "completion",
)


@pytest.fixture
def example_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with what the examples name."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.setenv("SHELL", "/bin/bash")
    for name in ("XDG_STATE_HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(name, raising=False)
    (tmp_path / "home").mkdir()
    (tmp_path / "rig.toml").write_text(MINIMAL_BENCH_RIG)
    (tmp_path / "my.toml").write_text('[campaign]\nname = "mine"\nduration_s = "2s"\n')
    for name in ("firmware.bin", "firmware.uf2", "b1.littlefs", "history.edn"):
        (tmp_path / name).touch()
    return tmp_path


def shell_split(text: str) -> list[str]:
    """As a shell splits it; `*` is what is there."""
    return [
        arg
        for token in shlex.split(text)
        for arg in (sorted(map(str, Path().glob(token))) if "*" in token else [token])
    ]


def test_help_is_grouped_and_fits_small_terminal(monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert main(["--help"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) <= 47
    assert max(map(len, lines)) <= 80
    headings = [line[2:14].strip() for line in lines if re.match(r"  [A-Z][a-z ]{1,9} {2,}[a-z]", line)]
    assert headings == list(HELP_SECTIONS) == ["Run", "Understand", "Search", "By hand", "Set up"]
    for name, command in brownout.commands.items():
        assert command.hidden or any(re.match(rf".{{14}}{name} +[A-Z]", line) for line in lines), name


def test_every_command_has_short_summary() -> None:
    groups = {name: command for name, command in brownout.commands.items() if isinstance(command, click.Group)}
    for command_name, command in {**groups, **COMMANDS}.items():
        summary = re.split(r"(?<=\.)\s", (command.help or "").strip())[0]
        assert summary.endswith(".") and len(summary) < MAX_SUMMARY_CHARS, (
            f"brownout {command_name}: {summary} ({len(summary)} letters)"
        )
        assert command.get_short_help_str(MAX_SUMMARY_CHARS) == summary, f"brownout {command_name}: is cut off in lists"


def test_every_command_help_shows_examples(capsys: pytest.CaptureFixture[str]) -> None:
    assert set(EXAMPLES) == set(COMMANDS)
    for command_name, examples in EXAMPLES.items():
        assert main([*command_name.split(), "--help"]) == 0
        help_lines = capsys.readouterr().out.splitlines()
        for example in examples:
            assert f"    brownout {command_name} {example}".rstrip() in help_lines[: help_lines.index("Options:")]


def test_every_example_parses(example_dir: Path) -> None:
    (example_dir / "runs" / "now-demo-1").mkdir(parents=True)
    for command_name, examples in EXAMPLES.items():
        for example in examples:
            COMMANDS[command_name].make_context(command_name, shell_split(example))


@pytest.mark.rest
def test_runnable_examples_succeed(
    example_dir: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    run_folder: Callable[[str, Path], Path],
) -> None:
    monkeypatch.delitem(PROTOCOLS, "tally", raising=False)  # another test of this process may have one
    all_examples = {
        f"{command_name} {example}".rstrip() for command_name, examples in EXAMPLES.items() for example in examples
    }
    assert set(RUNNABLE_EXAMPLES) <= all_examples
    run_folder("chips", example_dir / "runs").rename(example_dir / "runs" / "now-demo-1")
    for example in RUNNABLE_EXAMPLES:
        code = main(shell_split(example))
        assert code == 0, f"brownout {example}: {code}\n{capsys.readouterr().err}"


@pytest.mark.parametrize("name", ["backup", "restore"])
def test_backups_do_not_default_to_real_boards(name: str, example_dir: Path) -> None:
    assert COMMANDS[name].make_context(name, shell_split(EXAMPLES[name][0])).params["rig_name"] == "lab"


@pytest.mark.rest
def test_bash_completion_installs_and_works(example_dir: Path) -> None:
    """The script is installed by one command, once, and a new shell has it."""
    (example_dir / "home" / ".bashrc").write_text("PS1=x")
    assert main(["completion"]) == main(["completion"]) == 0
    assert (example_dir / "home" / ".bashrc").read_text().count("completion.bash") == 1
    program = (
        ". ~/.bashrc; complete -p brownout;"
        "for words in 'ca' 'campaign s' 'run split-' 'rig show vir'; do"
        "  COMP_WORDS=(brownout $words); COMP_CWORD=$((${#COMP_WORDS[@]} - 1));"
        "  COMPREPLY=(); _brownout_completion brownout; echo ${COMPREPLY[@]}; done"
    )
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    process = subprocess.run(
        ["bash", "-c", program], env=environment, capture_output=True, text=True, check=True, timeout=100
    )
    registration, *completions = process.stdout.splitlines()
    assert "-F _brownout_completion brownout" in registration
    assert [line.split() for line in completions][:3] == [["calibrate", "campaign"], ["show"], ["split-brain"]]


@pytest.mark.parametrize("shell", SHELLS)
def test_every_shell_has_completion_script(shell: str, example_dir: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["completion", shell, "--show"]) == 0
    script = capsys.readouterr().out
    assert f"_BROWNOUT_COMPLETE={shell}_complete" in script
    assert main(["completion", shell]) == 0
    script_path = Path(capsys.readouterr().out.splitlines()[0].removeprefix("written   "))
    assert script_path.is_relative_to(example_dir / "home") and script_path.read_text() == script.removesuffix("\n")


def test_unknown_shell_is_rejected(
    example_dir: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SHELL", "/bin/tcsh")
    assert main(["completion"]) == 2
    assert "allowed: bash, zsh, fish" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("argv", "prefix", "expected"),
    [(["run"], "full", "full-flash"), (["explore"], "demo", "demo"), (["run", "demo", "--rig"], "si", "sim")],
)
def test_campaigns_and_rigs_are_completed(argv: list[str], prefix: str, expected: str) -> None:
    completions = ShellComplete(brownout, {}, "brownout", "X").get_completions(argv, prefix)
    assert expected in [completion.value for completion in completions]
    assert "file" in [completion.type for completion in completions]


def test_seed_range_accepts_dash_or_dots() -> None:
    assert parse_seed_range("1-3") == parse_seed_range("1..3") == (1, 3)
    assert parse_seed_range("7") == (7, 7)
    for invalid in ("3-1", "1-", "-1", "1...3", "1-2-3", "٣-٤"):
        with pytest.raises(UsageError, match="--seeds"):
            parse_seed_range(invalid)


def test_time_limit_alone_makes_seeds_unbounded() -> None:
    assert list(islice(seeds_to_try(1, 3, False, 9.0), 5)) == [1, 2, 3, 4, 5]
    assert list(seeds_to_try(1, 3, True, 9.0)) == list(seeds_to_try(1, 3, False, None)) == [1, 2, 3]
