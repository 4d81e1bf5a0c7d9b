"""Programs that follow the manual of the current release find its commands, options and public names."""

from __future__ import annotations

import inspect
import json
from enum import Enum
from pathlib import Path

import brownout
import click
import pytest
from brownout import cli

RELEASE_FOLDER = Path(__file__).parent / "data" / "448302c"
COMMANDS = json.loads((RELEASE_FOLDER / "command-line.json").read_text())
PUBLIC_NAMES = json.loads((RELEASE_FOLDER / "public.json").read_text())
# That release had these, and its manual did not show them.
FORMER_COMMANDS = {"link partition"}
FORMER_MEMBERS = {"Outage": {"end_error_ms"}}


def find_command(command_path: str) -> click.Command:
    command: click.Command = cli.brownout
    for name in command_path.split():
        assert isinstance(command, click.Group), f"{command_path}: has no commands below it any more"
        subcommand = command.get_command(click.Context(command), name)
        assert subcommand is not None, f"brownout {command_path}: is no command any more"
        command = subcommand
    return command


@pytest.mark.rest
@pytest.mark.parametrize("command_path", sorted(COMMANDS.keys() - FORMER_COMMANDS))
def test_command_keeps_its_options_and_arguments(command_path: str, capsys: pytest.CaptureFixture[str]) -> None:
    command, interface = find_command(command_path), COMMANDS[command_path]
    options = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
    missing = set(interface["options"]) - options
    assert not missing, f"brownout {command_path}: no longer knows {', '.join(sorted(missing))}"
    arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    required = [parameter.name for parameter in arguments if parameter.required]
    released_count = interface["arguments"]
    assert len(required) <= released_count <= len(arguments), (
        f"brownout {command_path}: took {released_count} arguments, now {arguments}"
    )
    assert cli.main([*command_path.split(), "--help"]) == 0
    assert f"{command_path} [OPTIONS]" in capsys.readouterr().out.splitlines()[0]


def list_members(value: object) -> set[str]:
    """Also those that only an instance has, since `__init__` sets them."""
    members = {*dir(value), *getattr(value, "__dataclass_fields__", ())}
    for base in getattr(value, "__mro__", ()):
        if inspect.isfunction(base.__init__):
            members.update(base.__init__.__code__.co_names)
    return members


@pytest.mark.rest
@pytest.mark.parametrize("name", PUBLIC_NAMES)
def test_public_name_keeps_its_parameters_and_members(name: str) -> None:
    value, interface = getattr(brownout, name), PUBLIC_NAMES[name]
    is_enum = inspect.isclass(value) and issubclass(value, Enum)  # its signature is Python's
    if "parameters" in interface and not is_enum:
        released = interface["parameters"]
        assert [parameter for parameter in inspect.signature(value).parameters if parameter in released] == released
    promised = set(interface.get("members", ())) - FORMER_MEMBERS.get(name, set())
    assert promised - list_members(value) == set()
