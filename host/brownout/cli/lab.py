"""brownout lab: starts a virtual lab that keeps running until `lab down`."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import click

from ..errors import RigError, UsageError
from .common import PATH, json_option, split_names, warn_of_idle_options
from .printing import echo_line, print_json, print_result, rich_console

directory_option = click.option(
    "--directory",
    type=PATH,
    help="The folder for the lab's state. By default it is `brownout/lab` in XDG_STATE_HOME or `~/.local/state`, "
    "where `--rig lab` looks for it.",
)


def _lab_directory(override: Path | None) -> Path:
    from ..labs.kept import default_lab_directory

    return (override or default_lab_directory()).expanduser().absolute()


@click.group()
def lab() -> None:
    """Start and stop a persistent virtual lab.

    A virtual lab is a set of MicroPython processes that act as boards, with an MQTT broker. It keeps running between
    commands, so that you can experiment by hand. Other commands reach it with `--rig lab`, or with a rig file if it
    imitates a bench or is not in the default folder.
    """


@lab.command()
@click.option(
    "--boards",
    default="5",
    show_default=True,
    help="The number of boards (named b1, b2, ..), or their names separated by commas.",
)
@click.option(
    "--serial-only", default="", help="The boards that have only a serial cable and no network, separated by commas."
)
@click.option(
    "--heap",
    default="224k",
    show_default=True,
    help="The size of each board's MicroPython heap, from 64k to 256m (KiB and MiB). Virtual boards are 64-bit, so a "
    "program needs more heap on them than on a 32-bit chip, where the built-in firmware takes about 70 % as much. "
    "The values `esp32`, `esp32-psram`, `pico-w` and `pico-2-w` imitate the memory of that board; `esp32` has "
    "that of MicroPython 1.30, and `esp32-1.29` the smaller one before it. "
    "With --bench the default is 320k, and with --bare `esp32`.",
)
@click.option(
    "--real-timings",
    is_flag=True,
    help="Slow the flash down to resemble a real one: 0.4 ms per page written, and 45 ms per block erased. "
    "The ESP32s of a mock bench are that slow unless you give --instant.",
)
@click.option("--erase", is_flag=True, help="Erase any flash contents that an earlier lab left.")
@click.option("--local-gateway", is_flag=True, help="Switch power and links with local commands instead of over SSH.")
@click.option(
    "--bench",
    is_flag=True,
    help="Imitate a bench in network namespaces, with SSH servers, a TLS broker and a firewall. Needs root.",
)
@click.option(
    "--bare",
    is_flag=True,
    help="With --bench: start with one gateway that is not set up and no rig file, to practise the bench tutorial. "
    "The boards have an ESP32's memory, except those of --pi, which get the SSH names pi1, pi2 and so on.",
)
@click.option(
    "--instant",
    is_flag=True,
    help="With --bench: let switches and boots take no time. Otherwise a hub takes 1.4 s for each port, a board 2 s "
    "to load its firmware and 3 s to join its Wi-Fi, and a Raspberry Pi 25 s to boot.",
)
@click.option(
    "--gateways",
    type=click.IntRange(1, 4),
    default=2,
    show_default=True,
    help="With --bench: the number of gateways. A lab never gets more gateways than boards.",
)
@click.option(
    "--pi",
    "computers",
    default="",
    help="With --bench: the boards that imitate Raspberry Pi computers, reached over SSH. Separate them with commas.",
)
@click.option(
    "--sudo-password",
    metavar="TEXT",
    help="With --pi: they log in the ordinary user pi instead of root, and its sudo wants this password.",
)
@click.option(
    "--liar",
    help="With --bench: give this board a faulty USB hub, which reports that the power is off but leaves it on.",
)
@click.option(
    "--weak-hub",
    help="With --bench: give this gateway (they are named east, west, north and south, in that order) a weak USB hub. "
    "Its boards briefly lose power when two of them start at once.",
)
@directory_option
@json_option
def up(
    boards: str,
    serial_only: str,
    heap: str,
    real_timings: bool,
    erase: bool,
    local_gateway: bool,
    bench: bool,
    gateways: int,
    computers: str,
    liar: str | None,
    weak_hub: str | None,
    directory: Path | None,
    as_json: bool,
    bare: bool = False,
    instant: bool = False,
    sudo_password: str | None = None,
) -> None:
    """Start a lab and leave it running.

    With --bench, the lab imitates a bench of real boards, with its gateways: the computers that the boards are plugged
    into.
    """
    from ..labs import cluster_file

    if instant and not bench:
        raise UsageError("--instant needs --bench")
    if bare and (not bench or weak_hub):
        raise UsageError("--bare needs --bench, and cannot be used with --weak-hub")
    if bench:
        warn_of_idle_options(("serial_only", "erase", "local_gateway"), "--bench brings its own boards")
        warn_of_idle_options(["gateways"] if bare else [], "--bare has one gateway")
        features: dict[str, Any] = {
            "computers": split_names(computers),
            "sudo_password": sudo_password,
            "liar": liar,
            "weak_hub": weak_hub,
            "real_timings": real_timings,
            "instant": instant,
        }
        features |= {"bare": True, "heap": "esp32"} if bare else {}
        if click.get_current_context().get_parameter_source("heap") is not click.core.ParameterSource.DEFAULT:
            features["heap"] = heap
        _start_bench(
            _parse_boards_option(boards), 1 if bare else gateways, features, _lab_directory(directory), as_json
        )
        return
    from ..config.rig.file import load_rig
    from ..labs.virtual.lab import LabOptions
    from ..labs.virtual.lab import start_persistent_lab as start_lab

    warn_of_idle_options(("gateways", "computers", "sudo_password", "liar", "weak_hub"), "it belongs to --bench")
    options = LabOptions(
        boards=_parse_boards_option(boards),
        serial_only=split_names(serial_only),
        bed=load_rig("virtual").bed,
        heap=heap,
        real_timings=real_timings,
        erase=erase,
        local_gateway=local_gateway,
    )
    if erase:
        cluster_file.remove_incarnation(_lab_directory(directory))
    document = start_lab(_lab_directory(directory), options, partial(echo_line, err=True))
    print_result(as_json, document, [f"the lab runs in {document['directory']}; next: brownout flash"])


def _start_bench(
    boards: tuple[str, ...], gateway_count: int, features: Mapping[str, Any], directory: Path, as_json: bool
) -> None:
    from ..config.rig.file import load_rig
    from ..labs.virtual.lab import BenchOptions, distribute_boards_over_gateways
    from ..labs.virtual.lab import start_persistent_lab as start_lab

    boards_by_gateway = {
        name: names for name, names in distribute_boards_over_gateways(boards, gateway_count).items() if names
    }
    if features["weak_hub"] not in (None, *boards_by_gateway):
        raise UsageError(f"--weak-hub: no gateway {features['weak_hub']!r}; there are {', '.join(boards_by_gateway)}")
    options = BenchOptions(gateways=boards_by_gateway, bed=load_rig("virtual").bed, **features)
    document = start_lab(directory, options, partial(echo_line, err=True))
    program = f"sudo {sys.argv[0]}" if "SUDO_USER" in os.environ else "brownout"
    next_command = f"{program} run demo --rig {document['rig']}"
    if options.bare:
        next_command = f"in a root shell, run . {shlex.quote(document['env'])}"
    print_result(as_json, document, [f"the bench runs in {document['directory']}; next: {next_command}"])


def _parse_boards_option(count_or_names: str) -> tuple[str, ...]:
    from ..config.rig.boards import MAX_BOARDS

    if not (count_or_names.isascii() and count_or_names.isdigit()):
        return tuple(count_or_names.split(","))
    if not (len(count_or_names) <= 4 and 1 <= int(count_or_names) <= MAX_BOARDS):
        raise UsageError(f"--boards: {count_or_names}; allowed: 1 to {MAX_BOARDS}, or names separated by commas")
    return tuple(f"b{number}" for number in range(1, int(count_or_names) + 1))


@lab.command()
@directory_option
@click.option("--force", is_flag=True, help="Stop it even if a run or another command is using it.")
def down(directory: Path | None, force: bool = False) -> None:
    """Stop the lab."""
    from ..labs.virtual.lab import stop_persistent_lab as stop_lab

    if not force and (holder := _find_lab_user(_lab_directory(directory))):
        raise RigError(f"the lab is in use: {holder}; wait for that to end, or use --force")
    echo_line(stop_lab(_lab_directory(directory)))


def _find_lab_user(directory: Path) -> str:
    """The process that is using this virtual lab or mock bench; empty if there is none."""
    from ..labs.lock import current_holder
    from ..on_gateway.lock_agent import read_process_lock

    locks = filter(None, map(read_process_lock, directory.glob("gateways/*/**/links/lock.json")))
    return current_holder(directory) or ", ".join(f"{lock['purpose']}, process {lock['pid']}" for lock in locks)


@lab.command()
@directory_option
@json_option
def status(directory: Path | None, as_json: bool) -> None:
    """Show whether a lab runs, and its boards."""
    from ..labs.virtual.lab import lab_status as query_status

    document = query_status(_lab_directory(directory))
    if as_json:
        print_json(document)
        return
    console = rich_console()
    if not document["running"]:
        console.print(f"no lab is running in {document['directory']}; start one: brownout lab up")
        return
    if document.get("kind") == "bench":
        console.print(f"bench {document['directory']}, process {document['pid']}, rig file {document['rig']}")
        for name, board in document["boards"].items():
            console.print(f"{name:12} gateway {board['gateway']:8} {board['address']:15} {board['serial']}")
        return
    state = document["state"]
    console.print(f"{document['directory']}, process {document['pid']}, gateway {document['gateway']['transport']}")
    mqtt = document["mqtt"]
    console.print(f"broker {mqtt['broker']} {mqtt['version']} at {mqtt['host']}:{mqtt['port']}")
    for name, board in state["boards"].items():
        power = "on" if board["on"] else "off"
        cable = "plugged" if board["plugged"] else "unplugged"
        network = "connected" if board["connected"] else "-"
        console.print(f"{name:12} {power:4} {cable:10} {network:10} {document['boards'][name]['serial']}")
    rules = sorted({count["rule"] for count in state["links"]})
    if rules:
        console.print(f"link rules: {', '.join(rules)}")
