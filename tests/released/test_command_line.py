"""Every command of each release is there, with its arguments and each of its options."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click
import pytest
from brownout.cli import brownout, main
from brownout.cli.common import RenamedOption
from brownout.cli.explore import LEGACY_OPTION_COMMANDS, translate_legacy_options

DATA_FOLDER = Path(__file__).parent / "data"
RELEASED_COMMANDS = [
    pytest.param(command_path, interface, id=f"{file.parent.name}-{command_path}")
    for file in sorted(DATA_FOLDER.glob("**/command-line.json"))
    for command_path, interface in json.loads(file.read_text()).items()
]


def find_command(command_path: str) -> click.Command:
    command: click.Command = brownout
    for name in command_path.split():
        assert isinstance(command, click.Group), f"{command_path}: has no commands below it any more"
        subcommand = command.get_command(click.Context(command), name)
        assert subcommand is not None, f"brownout {command_path}: is no command any more"
        command = subcommand
    return command


@pytest.mark.rest
@pytest.mark.parametrize(("command_path", "interface"), RELEASED_COMMANDS)
def test_command_keeps_released_options_and_arguments(
    command_path: str, interface: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    command = find_command(command_path)
    options = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    options |= {parameter.former_name for parameter in command.params if isinstance(parameter, RenamedOption)}
    if command_path == "explore":  # whose options for other searches lead to commands of their own
        options |= {*LEGACY_OPTION_COMMANDS, "--script"} | {
            name
            for search in LEGACY_OPTION_COMMANDS.values()
            for option in find_command(search).params
            for name in option.opts
        }
    missing = set(interface["options"]) - options
    assert not missing, f"brownout {command_path}: no longer knows {', '.join(sorted(missing))}"
    arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    required = [parameter.name for parameter in arguments if parameter.required]
    released_count = interface["arguments"]
    assert len(required) <= released_count <= len(arguments), (
        f"brownout {command_path}: took {released_count} arguments, now {arguments}"
    )
    assert main([*command_path.split(), "--help"]) == 0
    assert f"{command_path} [OPTIONS]" in capsys.readouterr().out.splitlines()[0]


def test_exhaustive_json_keeps_its_keys(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explore", "--exhaustive", "--depth", "2", "--json"]) == 0
    keys = "scope ended states transitions levels locals messages runs seconds broken spared rounds locked_rounds"
    assert {*keys.split(), "completed"} <= json.loads(capsys.readouterr().out).keys()


def test_old_explore_options_still_work(capsys: pytest.CaptureFixture[str]) -> None:
    old_args = ["--power-cuts=RPI.uf2", "--script", "app.py", "--script", "lib.py", "--lasts", "2s"]
    new_args = ["power-cuts", "--has-to-end", "--image", "RPI.uf2", "app.py", "lib.py", "--lasts", "2s"]
    assert translate_legacy_options(old_args) == new_args
    assert translate_legacy_options(["demo", "--sag", "--trials", "4"]) == ["sag", "demo", "--trials", "4"]
    assert translate_legacy_options(["demo", "--all"]) == ["explore", "demo", "--all"]
    assert main(["explore", "--exhaustive", "--depth", "3", "--boards", "2", "--crashes", "0", "--timeouts", "0"]) == 0
    assert "2 boards, 1 command, 0 crashes, 0 time-outs: " in capsys.readouterr().out
    assert main(["explore", "--help"]) == 0
    assert "--boards" not in capsys.readouterr().out
