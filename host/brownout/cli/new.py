"""brownout new: creates a starter protocol, a harness for a flash library, or a campaign for existing firmware."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterable
from pathlib import Path

import click

from .common import PATH
from .new_outage import outage
from .printing import format_shell_command, rich_console

LANGUAGES = ("micropython", "python", "javascript", "go", "rust", "c")


@click.group()
def new() -> None:
    """Create a protocol, a campaign or a harness."""


@new.command()
@click.argument("name")
@click.option("--out", "folder", type=PATH, help="The new folder; by default NAME.")
@click.option("--language", type=click.Choice(LANGUAGES), help="Write a replicated key-value store in this language.")
def protocol(name: str, folder: Path | None, language: str | None = None) -> int:
    """Create a working protocol NAME.

    Writes a starting point for your own protocol (the code with which boards exchange messages), with a campaign, a
    check and a test.

    With --language, it writes a small key-value store that keeps each value on a majority of the boards, and a
    campaign. Brownout's own checks judge that store. In MicroPython, the store runs on the boards themselves. In any
    other language, it runs on this computer, as a program that takes the place of a board.
    """
    from ..protocols.skeleton import create_starter_protocol

    if language is not None:
        return _scaffold_program(name, language, folder or Path(name))
    written_paths = create_starter_protocol(name, folder or Path(name))
    _print_written_paths(written_paths)
    campaign = next(path for path in written_paths if path.suffix == ".toml")
    rich_console().print(f"run it    {format_shell_command('run', campaign, '--rig', 'sim', '--seed', 1)}")
    rich_console().print(f"search    {format_shell_command('explore', campaign, '--time-limit', '1m')}")
    return 0


@new.command()
@click.argument("name")
@click.option(
    "--bug", help="Put a known bug into the example, such as `votes-twice`; docs/tutorials/raft.md lists them."
)
@click.option("--out", "folder", type=PATH, help="The new folder; by default NAME.")
def example(name: str, bug: str | None, folder: Path | None) -> int:
    """Create an example protocol or firmware.

    NAME is `raft` (consensus, with known bugs to find), `doors` (gossip beside a vote), `trickle` (spreading a
    version), `averaging` (with metrics of its own), `broadcast` (flooding and gossip), or `voter`, `election`, `age` or
    `majority` (published experiments, each beside its formula). These come with campaigns.

    `firmware` is a copy of Brownout's own firmware, for you to change and to name with `--firmware`.
    """
    from ..subjects.protocols.examples import FIRMWARE_EXAMPLE, copy_firmware, create_example

    folder = folder or Path(name)
    if name == FIRMWARE_EXAMPLE:
        copy_firmware(folder, bug)
        command = format_shell_command("run", "demo", "--rig", "sim", "--firmware", folder)
        rich_console().print(f"wrote     {folder}\nrun it    {command}")
    else:
        _print_written_paths(create_example(name, folder, bug))
    return 0


@new.command("power-cuts")
@click.argument("name", default="power-cuts")
@click.option("--out", "folder", type=PATH, help="The new folder; by default NAME.")
def power_cuts(name: str, folder: Path | None) -> int:
    """Create a harness in C for a flash library.

    The harness lets `brownout power-cuts` test a storage library on this computer. It has a NOR flash driver and a
    workload. Fill in the three functions of store.c with calls to your library. NAME is `power-cuts` by default.
    """
    from ..protocols.skeleton import create_new_folder

    folder = folder or Path(name)
    create_new_folder(folder)
    sources = sorted((Path(__file__).parents[1] / "power_cuts" / "harness").glob("*.[ch]"))
    _print_written_paths([Path(shutil.copyfile(source, folder / source.name)) for source in sources])
    command = f"{shlex.quote(f'{folder}/app')} {{flash}}"
    rich_console().print(f"build it  (cd {shlex.quote(str(folder))} && cc -g -o app harness.c store.c)")
    rich_console().print(
        f"search    {format_shell_command('power-cuts', '--run', command, '--flash', '1k', '--sector', 256)}"
    )
    return 0


@new.command()
@click.argument("name", default="etcd")
@click.option("--out", "folder", type=PATH, help="The new folder; by default NAME.")
def server(name: str, folder: Path | None) -> int:
    """Create a campaign for an existing server.

    Writes a start script, a client and a campaign for etcd. Adapt them to test another server. A second campaign
    sets a server beside the built-in firmware. NAME is `etcd` by default.
    """
    from ..subjects.servers.scaffold import create_starter_server

    written_paths = create_starter_server(folder or Path(name))
    _print_written_paths(written_paths)
    if shutil.which("etcd") is None:
        rich_console().print("install   sudo apt install etcd-server")
    rich_console().print(f"run it    {format_shell_command('run', written_paths[-1], '--rig', 'virtual')}")
    return 0


def _print_written_paths(paths: Iterable[Path]) -> None:
    for path in paths:
        rich_console().print(f"written   {path}")


def _scaffold_program(name: str, language: str, folder: Path) -> int:
    """Writes a node in that language, and prints the commands to run next."""
    from ..subjects.programs.scaffold import create_starter_program

    node, campaign, build_command = create_starter_program(name, language, folder)
    _print_written_paths([node, campaign])
    if build_command:
        rich_console().print(f"build it  (cd {shlex.quote(str(folder))} && {build_command})")
    rich_console().print(f"run it    {format_shell_command('run', campaign, '--rig', 'sim', '--seed', 1)}")
    rich_console().print(f"search    {format_shell_command('explore', campaign, '--seeds', '1-100')}")
    return 0


new.add_command(outage)
