"""The manual's table of exit codes holds for every command."""

import errno
import re
from pathlib import Path

import click
import pytest
from brownout.cli import brownout
from brownout.errors import RigError, UsageError
from cli_runner import run_in_process

PAGE = Path(__file__).parents[3] / "docs" / "concepts" / "verdicts.md"
CODES = {name: int(code) for code, name in re.findall(r"^\| (\d+) \| ([^:|]+):", PAGE.read_text("utf-8"), re.MULTILINE)}
FAILURES = (
    (UsageError("a wrong key"), "usage"),
    (OSError(errno.ENOSPC, "No space left on device"), "usage"),
    (RigError("no such port"), "rig failure"),
    (ZeroDivisionError(), "internal error"),
    (KeyboardInterrupt(), "interrupted"),
)


def list_commands(group, words=()):
    for name, command in sorted(group.commands.items()):
        if isinstance(command, click.Group):
            yield from list_commands(command, (*words, name))
        else:
            yield pytest.param((*words, name), command, id="-".join((*words, name)))


@pytest.mark.repeats(keep=42)
@pytest.mark.rest
@pytest.mark.parametrize(("words", "command"), list(list_commands(brownout)))
def test_every_failure_of_a_command_has_its_code(words, command, tmp_path, monkeypatch):
    def act():
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    monkeypatch.setattr(command, "params", [])
    monkeypatch.setattr(command, "callback", act)
    for outcome, meaning in (*FAILURES, (1, "invalid"), (3, "unknown"), (None, "valid")):
        assert run_in_process(*words, folder=tmp_path).returncode == CODES[meaning], outcome


@pytest.mark.parametrize(
    "line",
    [
        *(f"{name} absent" for name in ("check", "report", "replay", "shrink", "calibrate", "bundle", "compare")),
        *(f"{name} absent.toml --rig sim" for name in ("run", "sweep", "explore")),
        *(f"{name} --rig absent.toml" for name in ("flash", "heal", "power off b1", "link clear", "rig doctor")),
    ],
)
def test_missing_input_is_a_usage_error(line, tmp_path):
    assert run_in_process(*line.split(), folder=tmp_path).returncode == CODES["usage"]
