"""brownout rig new: writes a rig file for the boards found on a machine's serial ports."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..errors import RigError, UsageError
from ..history.secret_search import WIFI_PASSWORD_VARIABLE
from ..util.outputs import require_output, write_output
from ..util.plurals import format_count
from .common import NEW_FILE, PATH, split_names
from .printing import echo_line, format_shell_command

if TYPE_CHECKING:
    from ..config.rig.boards import GatewaySpec
    from ..labs.bench.new_rig import GatewayFacts
    from ..labs.desk.ports import PortIdentity

BENCH_GATEWAY_NAME = "pi"
DEFAULT_KNOWN_HOSTS = Path("~/.ssh/known_hosts")
TOOLS_FOLDER = ".brownout/bin"
NO_PORTS_MESSAGE = "no USB serial port found; is a board plugged in, with a cable that carries data?"
NO_BOARDS_MESSAGE = "no port has a board that can be used"
UNKNOWN_MODEL_MESSAGE = "MicroPython answered, but not on a board that Brownout knows"
WIRELESS_TWINS = {"pico": ("pico-w", "Pico W"), "pico-2": ("pico-2-w", "Pico 2 W")}  # model -> (model, its name)


@click.command()
@click.option(
    "--wifi",
    "ssid",
    help="The Wi-Fi network for boards that have Wi-Fi. Prompts for its password, unless the environment variable "
    "BROWNOUT_WIFI_PASSWORD is set.",
)
@click.option(
    "--port", "places", multiple=True, help="Look only at this serial port, or folder of serial ports. May be repeated."
)
@click.option(
    "--ask", is_flag=True, help="Also interrupt boards that are printing, to detect MicroPython. --wifi implies this."
)
@click.option(
    "--gateway",
    "where",
    help="Look for the boards on another computer, named as for ssh: [USER@]HOST[:PORT], or an alias in ~/.ssh/config.",
)
@click.option(
    "--pi",
    "pi_lists",
    multiple=True,
    metavar="NAMES",
    help="Add Raspberry Pis as boards, by their SSH names, separated by commas. May be repeated. Implies --bench. "
    "Without --gateway, the first Pi also runs the broker, and no serial ports are looked at.",
)
@click.option(
    "--key",
    type=PATH,
    help="The private SSH key for --gateway and --pi; by default those that ssh would try.",
)
@click.option(
    "--known-hosts",
    type=PATH,
    default=DEFAULT_KNOWN_HOSTS,
    show_default=True,
    help="The known_hosts file with the host keys, unless ~/.ssh/config names another.",
)
@click.option(
    "--out", "path", type=NEW_FILE, default=Path("rig.toml"), show_default=True, help="The rig file to write."
)
@click.option(
    "--bench",
    is_flag=True,
    help="With --gateway: describe a permanent bench, in which that computer runs the MQTT broker and switches the "
    "boards' power through a USB hub.",
)
@click.option(
    "--yes",
    "assume_yes",
    is_flag=True,
    help="With --bench: do not ask before switching USB hub ports, or before letting boards with too little memory "
    "for TLS connect without it.",
)
@click.option("--force", is_flag=True, help="Overwrite an existing file.")
def new(
    ssid: str | None,
    places: tuple[str, ...],
    where: str | None,
    key: Path | None,
    known_hosts: Path,
    path: Path,
    force: bool,
    ask: bool = False,
    bench: bool = False,
    assume_yes: bool = False,
    pi_lists: tuple[str, ...] = (),
) -> None:
    """Write a rig file for this machine's boards.

    The command looks at each USB serial port that belongs to a supported kind of board or adapter, and asks before it
    touches any other. It sends nothing to a board whose firmware prints a line at 115200 baud within 1.5 s and does not
    look like MicroPython, unless you give --ask, --wifi or --bench. The others get Ctrl-C, and then a reset if they do
    not answer. If MicroPython answers, the command reads the board's model and restarts its program.

    With --bench, it also asks for the Wi-Fi network if a MicroPython board has Wi-Fi and you give no --wifi. It then
    finds out which USB hub port powers each board. For that, it asks your permission, and switches the boards' ports
    off and on, on external hubs that can switch single ports. docs/tutorials/bench-tutorial.md has all steps, and
    docs/guides/raspberry-pis.md those for --pi.
    """
    from ..config.rig.file import parse_rig
    from ..hardware.flashing.install_advice import describe_drives_awaiting_image
    from ..labs.desk import ports
    from ..util.toml_reader import TomlTable, parse_toml

    if path.exists() and not force:
        raise UsageError(f"--out: {path} already exists; allowed: another name, or --force")
    require_output(path)
    gateway = None if where is None else _parse_ssh_gateway("--gateway", where, key, known_hosts)
    pis = [_parse_ssh_gateway("--pi", name, key, known_hosts) for names in pi_lists for name in split_names(names)]
    has_ports, bench = gateway is not None or not pis, bench or bool(pis)
    if not has_ports and places:
        raise UsageError(
            "--port beside --pi needs --gateway, the machine that has those ports; it may be one of the Pis"
        )
    gateway = gateway or next(iter(pis), None)
    pis = _prepare_pis(pis)
    if bench:
        if gateway is None:
            raise UsageError("--bench needs --gateway USER@HOST, the machine that has the boards")
        gateway, gateway_facts = _prepare_bench_gateway(gateway)
    identify_port = ports.identify_by_prompt if ask or bench or ssid is not None else ports.identify_by_listening
    if gateway is None:
        identities = ports.identify_ports(ports.list_ports(places, confirm=_confirm_port), identify_port)
    else:
        identities = ports.identify_remote_ports(gateway, places, identify_port, _confirm_port) if has_ports else []
    for identity in identities:
        _print_port(identity)
    _print_wireless_image_hints([identity for identity in identities if identity.can_be_flashed])
    for message in describe_drives_awaiting_image() if gateway is None else ():
        echo_line(message, err=True)
    boards = [identity for identity in identities if identity.can_be_flashed]
    boards += [identity for identity in identities if identity.is_foreign]
    if not boards and not pis:
        raise RigError(_explain_missing_boards(identities))
    wifi = _ask_for_wifi(ssid, boards, asks_for_network=bench)
    if bench:
        assert gateway is not None
        text = _interview_for_bench(gateway, gateway_facts, boards, wifi, assume_yes, pis)
    else:
        text = ports.format_rig_file(boards, wifi, gateway)
    parse_rig(TomlTable(parse_toml(text.encode(), str(path)), str(path)))  # refuses a name that is too long
    write_output(path, text, private=True)
    echo_line(f"written   {path}: {format_count(len(boards) + len(pis), 'board')}")
    if bench:
        echo_line(f"next      {format_shell_command('rig', 'setup', '--install', '--rig', path)}")
    else:
        _print_next_steps(identities, path, has_only_listened=identify_port is ports.identify_by_listening)


def _print_port(identity: PortIdentity) -> None:
    if identity.model:
        echo_line(f"{identity.port}: {identity.model}, MicroPython {identity.version.split('MicroPython ')[-1]}")
        if old_release := identity.describe_old_release():
            echo_line(f"{'warning: ' if identity.can_be_flashed else ''}{identity.port}: {old_release}", err=True)
        if unused_psram := identity.describe_unused_psram():
            echo_line(f"{identity.port}: {unused_psram}", err=True)
        if identity.has_radio and not identity.has_room_for_wifi:
            echo_line(f"{identity.port}: too little memory for Wi-Fi, so it will use its USB cable", err=True)
    elif identity.is_foreign and identity.output.trouble is not None:
        echo_line(identity.output.explain(f"{identity.port}: its own firmware"))
    elif identity.is_foreign:
        output = repr(identity.console_line) if identity.console_line else "nothing"
        echo_line(f"{identity.port}: its own firmware, which prints {output}")
    if identity.problem:
        echo_line(identity.describe_problem(), err=True)


def _print_wireless_image_hints(identities: Sequence[PortIdentity]) -> None:
    """A Pico W runs the plain Pico's image too, and then calls itself a Pico."""
    from ..config.rig.boards import load_board_model
    from ..hardware.flashing.install_advice import format_install_advice

    for plain_model, (wireless_model, product_name) in WIRELESS_TWINS.items():
        if ports := [board.port for board in identities if board.model == plain_model and not board.has_radio]:
            advice = format_install_advice(load_board_model(wireless_model), "b1", "")
            echo_line(
                f"{', '.join(ports)}: this MicroPython has no Wi-Fi, so the board will use its USB cable."
                f" Is it a {product_name}? {advice}",
                err=True,
            )


def _confirm_port(port: str) -> bool:
    """Whether a device that may be a modem or a printer may be written to."""
    echo_line(f"{port} does not look like a supported board", err=True)
    is_at_terminal = sys.stdin is not None and sys.stdin.isatty()
    if is_at_terminal and click.confirm("Send it Ctrl-C, and perhaps reset it?", err=True):
        return True
    echo_line("it is left alone; if it is a board, name it and the others with --port", err=True)
    return False


def _explain_missing_boards(identities: Sequence[PortIdentity]) -> str:
    if any(identity.version and not identity.model for identity in identities):
        return UNKNOWN_MODEL_MESSAGE
    return NO_BOARDS_MESSAGE if identities else NO_PORTS_MESSAGE


def _ask_for_wifi(ssid: str | None, boards: Sequence[PortIdentity], *, asks_for_network: bool) -> dict[str, str] | None:
    """The rig file's table for Wi-Fi; None if the boards will use none."""
    if not any(board.has_radio for board in boards):
        if ssid is not None:
            echo_line(f"no board here has Wi-Fi, so the file leaves out {ssid}", err=True)
        return None
    if ssid is None and asks_for_network:
        prompt = "Wi-Fi network for the boards (2.4 GHz; none: press Enter)"
        ssid = click.prompt(prompt, default="", show_default=False, err=True, value_proc=_check_typed_name) or None
    if ssid is None:
        return None
    password = os.environ.get(WIFI_PASSWORD_VARIABLE)
    if password is None:
        prompt = f"password of {ssid} (none: press Enter)"
        password = click.prompt(prompt, default="", show_default=False, hide_input=True, err=True)
    return {"ssid": ssid, "password": password}


def _check_typed_name(name: str) -> str:
    """Makes the prompt ask again if a key such as an arrow has left its escape sequence in the name."""
    if not name.isprintable():
        raise click.UsageError(f"{name!r} has characters that cannot be printed, perhaps from an arrow key")
    return name


def _print_next_steps(identities: Sequence[PortIdentity], path: Path, *, has_only_listened: bool) -> None:
    """For boards on a desk: the first test that they can run, or what they lack for one."""
    from ..config.campaign.fit import MIN_VOTERS

    supported_count = sum(identity.can_be_flashed for identity in identities)
    if supported_count >= MIN_VOTERS:
        echo_line(f"next      {format_shell_command('run', 'demo', '--rig', path)}")
    elif any(identity.is_foreign for identity in identities):
        echo_line(f"next      {format_shell_command('new', 'outage', '--rig', path)}")
        if has_only_listened:
            command = format_shell_command("rig", "new", "--ask", "--force", "--out", path)
            echo_line(f"          if they have MicroPython: {command}")
    else:
        silent_count = len(identities) - supported_count
        silent_ports_hint = f", or fix the {silent_count} that cannot be used" if silent_count else ""
        echo_line(f"next      the built-in replicas need {MIN_VOTERS} boards: connect more{silent_ports_hint}, then")
        echo_line(f"          {format_shell_command('rig', 'new', '--force', '--out', path)}")
        echo_line(f"          your own firmware needs only one: {format_shell_command('new', 'outage', '--rig', path)}")


def _prepare_bench_gateway(spec: GatewaySpec) -> tuple[GatewaySpec, GatewayFacts]:
    from ..hardware.gateway.connection import open_gateway
    from ..labs.bench.new_rig import read_gateway_facts

    spec = replace(spec, name=BENCH_GATEWAY_NAME)
    with closing(open_gateway(spec)) as gateway:
        facts = read_gateway_facts(gateway)
    return replace(spec, tools=f"{facts.home}/{spec.tools}"), facts


def _interview_for_bench(
    spec: GatewaySpec,
    facts: GatewayFacts,
    identities: Sequence[PortIdentity],
    wifi: Mapping[str, str] | None,
    assume_yes: bool,
    pis: Sequence[GatewaySpec],
) -> str:
    """Returns the text of the rig file."""
    from ..hardware.gateway.connection import open_gateway
    from ..labs.bench.new_rig import format_bench_rig_file
    from .rig_new_bench import choose_broker_address, choose_connections, find_hub_ports

    facts = choose_broker_address(facts, assume_yes=assume_yes)
    boards = choose_connections(identities, wifi, assume_yes=assume_yes)
    with closing(open_gateway(spec)) as gateway:
        hub_ports = find_hub_ports(gateway, spec, boards, assume_yes=assume_yes)
    pis = [replace(pi, name=f"b{number}") for number, pi in enumerate(pis, len(boards) + 1)]
    for pi in pis:
        echo_line(f"{pi.name:9} {pi.host}, restarted through its service; only power faults need an outlet")
    return format_bench_rig_file(spec, facts, boards, hub_ports, wifi, pis)


def _prepare_pis(specs: Sequence[GatewaySpec]) -> list[GatewaySpec]:
    """Logs in to each. Raises RigError if one cannot be a board, and UsageError if two names lead to one machine."""
    from ..hardware.gateway.connection import open_gateway
    from ..hardware.gateway.service import find_python
    from ..labs.bench.new_rig import read_gateway_facts

    pis: dict[str, GatewaySpec] = {}
    for spec in specs:
        with closing(open_gateway(replace(spec, name=spec.host))) as pi:
            find_python(pi)
            facts = read_gateway_facts(pi)
        if facts.address in pis:
            raise UsageError(f"--pi: {pis[facts.address].host} and {spec.host} are one machine, at {facts.address}")
        pis[facts.address] = replace(spec, tools=f"{facts.home}/{spec.tools}")
    return list(pis.values())


def _parse_ssh_gateway(option: str, destination: str, key: Path | None, known_hosts: Path) -> GatewaySpec:
    """What the command line does not say is left to ~/.ssh/config, at each login."""
    from ..hardware.gateway.ssh_config import parse_destination

    spec = parse_destination("there", destination)
    if spec is None:
        raise UsageError(f"{option}: {destination!r}; allowed: [USER@]HOST[:PORT], or an alias in ~/.ssh/config")
    if key is not None:
        spec = replace(spec, key=str(key.expanduser().absolute()), agent=_has_passphrase(key.expanduser()))
    if known_hosts != DEFAULT_KNOWN_HOSTS:
        spec = replace(spec, known_hosts=str(known_hosts.expanduser().absolute()))
    return replace(spec, tools=TOOLS_FOLDER)


def _has_passphrase(key: Path) -> bool:
    """Such a key can be used only through ssh-agent."""
    from cryptography.hazmat.primitives.serialization import load_ssh_private_key

    try:
        load_ssh_private_key(key.read_bytes(), None)
    except (OSError, ValueError, TypeError) as error:
        return "password" in str(error).lower()
    return False
