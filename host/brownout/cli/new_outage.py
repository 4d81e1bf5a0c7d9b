"""brownout new outage: listens to boards that run the user's firmware, asks a few questions, and writes a campaign."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..errors import UsageError
from ..util.outputs import require_output
from .common import NEW_FILE, TimeParamType, bench_rig_option
from .printing import MASK_KEY

if TYPE_CHECKING:
    from ..config.rig.file import Rig
    from ..subjects.own_firmware.wizard.trial_run import TrialOptions

DEFAULT_LISTEN_S = 15.0
DEFAULT_VALUE = click.core.ParameterSource.DEFAULT
PEM_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command()
@bench_rig_option(optional=True)
@click.option("--port", "places", multiple=True, help="For a new rig file: a serial port, or a folder of ports.")
@click.option(
    "--broker",
    metavar="[HOST:]PORT",
    help="For a new rig file: the TCP port, and optionally the address, at which the boards expect their MQTT "
    "broker; by default port 1883.",
)
@click.option(
    "--baud-rate",
    type=click.IntRange(300, 10_000_000),
    metavar="RATE",
    help="For a new rig file: the speed of the boards' serial consoles; by default 115200.",
)
@click.option(
    "--run", "command", metavar="COMMAND", help="For a new rig file: run this emulator or program as the board."
)
@click.option(
    "--flash", metavar="FILE|SIZE", help="With --run: the board's flash, as an image to copy or as a size such as 64k."
)
@click.option("--program", type=click.Path(exists=True, path_type=Path), metavar="FOLDER|FILE", multiple=True,
              help="Run this MicroPython project without hardware. Repeat it for each role.")  # fmt: skip
@click.option(
    "--library",
    metavar="FOLDER|URL",
    default="",
    help="With --program: where to get the micropython-lib packages that the project imports; by default from the "
    "index of mip, MicroPython's package installer.",
)
@click.option(
    "--board",
    "board_kind",
    type=click.Choice(["esp32", "pico-w"]),
    help="With --program: the board that the project is written for; by default guessed from its code.",
)
@click.option(
    "--web-answer",
    metavar="TEXT",
    default="",
    help="With --program: the body with which the web server answers each of its requests; by default `{}`.",
)
@click.option(
    "--certificate",
    type=PEM_FILE,
    help="With --run or --program: make the broker use TLS, with the certificate in this PEM file.",
)
@click.option("--key", type=PEM_FILE, help="The private key for --certificate, as a PEM file.")
@click.option(
    "--long-outage",
    "long_outage_min",
    type=TimeParamType(0.5, 50, "min"),
    help="Include an outage of the MQTT broker of at least this length, such as 90s or 5m, if the boards use it. "
    "A plain number is in minutes. With --night, the default is 5m.",
)
@click.option(
    "--boards",
    "board_count",
    type=click.IntRange(1, 60),
    metavar="N",
    help="With --run or --program: the number of boards, by default 1, or up to 3 for a project that calls "
    "others. It takes two to test agreement, and three to detect that boards retry at the same moments.",
)
@click.option("--night", is_flag=True, help="Plan eight hours of random faults, about one a minute.")
@click.option("--works", help="A regular expression for the console line that shows a board is working.")
@click.option(
    "--alone",
    help="A regular expression for the console line that shows the work which must go on without a network. By "
    "default, a line that virtual boards were seen to print without one.",
)
@click.option(
    "--promised",
    help="A regular expression for the console line that reports a stored value, with the groups `(?P<key>...)` and "
    "`(?P<value>...)`.",
)
@click.option(
    "--found",
    help="A regular expression for the line that reports the value loaded after a restart, with the same groups as "
    "--promised.",
)
@click.option(
    "--listen",
    "for_s",
    type=TimeParamType(0.1, 3600),
    default=DEFAULT_LISTEN_S,
    show_default=True,
    help="How long to listen to the boards, such as 90s. Virtual boards are started at least twice, for half of this "
    "time each; without --listen and --works, they get longer if they are slow to show activity.",
)
@click.option("--out", "path", type=NEW_FILE, default=Path("outage.toml"),
              show_default=True, help="The campaign to write.")  # fmt: skip
@click.option("--force", is_flag=True, help="Overwrite an existing file.")
def outage(
    rig_name: str | None,
    works: str | None,
    promised: str | None,
    found: str | None,
    for_s: float,
    path: Path,
    force: bool,
    places: tuple[str, ...] = (),
    broker: str | None = None,
    night: bool = False,
    command: str | None = None,
    flash: str | None = None,
    program: Path | tuple[Path, ...] | None = None,
    board_count: int | None = None,
    library: str = "",
    board_kind: str | None = None,
    certificate: Path | None = None,
    key: Path | None = None,
    long_outage_min: float | None = None,
    alone: str | None = None,
    baud_rate: int | None = None,
    web_answer: str = "",
) -> None:
    """Create a campaign for your own firmware.

    The campaign tests whether unmodified firmware recovers from power and network outages. The command listens to the
    boards' consoles and MQTT topics. Unless you give --works, it asks which line or topic shows that a board is
    working. If there is no rig file, it writes one for this machine's serial ports. If all boards have a power switch,
    they are restarted first. Nothing is sent to a console.

    With --run or --program you need no board. In the command of --run, {flash} stands for the file that holds the
    board's flash, {host} and {port} for the MQTT broker, {name} and {number} for the board (b1 and 1), and {free} for a
    free TCP port. See docs/guides/emulators.md.
    """
    from ..config.rig.file import load_rig
    from ..labs.virtual import VirtualSpec
    from ..runner.rig_secrets import list_rig_secrets
    from ..subjects.own_firmware.projects.stored import find_project_secrets
    from ..subjects.own_firmware.wizard.wizard import PatternOptions
    from . import new_outage_real, new_outage_virtual
    from .new_outage_steps import CampaignOptions, parse_rig_text

    if path.exists() and not force:
        raise UsageError(f"--out: {path} already exists; allowed: another name, or --force")
    require_output(path)
    programs = [program] if isinstance(program, Path) else list(program or ())
    program = programs[0] if programs else None
    patterns = PatternOptions(works, promised, found, alone)
    options = CampaignOptions(path, patterns, long_outage_s=60 * (long_outage_min or 0.0), night=night)
    _refuse_conflicting_options(program, command, flash, baud_rate, has_project_options=bool(library or board_kind))
    _require_usable_web_answer(web_answer, program)
    trial = _make_trial_options(for_s, works, certificate, key)
    trial = replace(trial, under_test=replace(trial.under_test, web_answer=web_answer))

    rig_text = None
    if program is not None:
        rig = load_rig("virtual")
        trial = new_outage_virtual.add_project(trial, programs, library, board_kind)
    elif command is not None:
        rig_text = new_outage_virtual.format_command_rig_file(command, flash, force=force)
        rig = parse_rig_text(rig_text)
    else:
        rig, rig_name = _find_rig(rig_name, places, broker, baud_rate)

    # What the boards print is shown to the user, and quoted in the campaign.
    stand_ins = find_project_secrets(trial.under_test).add(list_rig_secrets(rig))
    options = replace(options, stand_ins=stand_ins)
    click.get_current_context().meta[MASK_KEY] = stand_ins.mask
    with stand_ins.mask_errors():
        if program is not None or (isinstance(rig.place, VirtualSpec) and rig.place.command is not None):
            new_outage_virtual.write_campaign(rig, board_count, trial, options, rig_text)
        else:
            _refuse_virtual_board_options(certificate, board_count)
            new_outage_real.write_campaign(rig, rig_name, for_s, options)


def _refuse_conflicting_options(
    program: Path | None, command: str | None, flash: str | None, baud_rate: int | None, *, has_project_options: bool
) -> None:
    sources = map(click.get_current_context().get_parameter_source, ("rig_name", "places", "broker"))
    has_rig_options = click.core.ParameterSource.COMMANDLINE in sources
    has_command_options = command is not None or flash is not None
    if program is None and has_project_options:
        raise UsageError("--library and --board need --program")
    if baud_rate and (program or has_command_options):
        raise UsageError("--baud-rate is for serial ports; virtual boards need none")
    if program is not None and (has_command_options or has_rig_options):
        raise UsageError("--program uses virtual boards: leave out --run, --flash, --rig, --port and --broker")
    if has_command_options and (command is None or has_rig_options):
        raise UsageError("--flash needs --run, and --run writes a new rig file: leave out --rig, --port and --broker")


def _require_usable_web_answer(web_answer: str, program: Path | None) -> None:
    from ..config.campaign.under_test import MAX_WEB_ANSWER_LENGTH

    if web_answer and program is None:
        raise UsageError("--web-answer needs --program")
    if len(web_answer) > MAX_WEB_ANSWER_LENGTH:
        raise UsageError(f"--web-answer: {len(web_answer)} characters; allowed: at most {MAX_WEB_ANSWER_LENGTH}")


def _refuse_virtual_board_options(certificate: Path | None, board_count: int | None) -> None:
    if certificate is not None:
        raise UsageError("--certificate needs --run or --program; for real boards, set it in [under_test]")
    if board_count is not None:
        raise UsageError("--boards needs --run or --program; real boards are listed in the rig file")


def _make_trial_options(listen_s: float, works: str | None, certificate: Path | None, key: Path | None) -> TrialOptions:
    """How virtual boards are started and listened to."""
    from ..config.campaign.under_test import UnderTest
    from ..subjects.own_firmware.wizard.trial_run import TrialOptions

    if (certificate is None) != (key is None):
        raise UsageError("--certificate and --key must be given together")
    settings = UnderTest(("line", ""))
    if certificate and key:
        settings = replace(settings, certificate=str(certificate.absolute()), key=str(key.absolute()))
    is_patient = works is None and click.get_current_context().get_parameter_source("for_s") is DEFAULT_VALUE
    return TrialOptions(listen_s, is_patient, under_test=settings)


def _find_rig(
    rig_name: str | None, places: tuple[str, ...], broker: str | None, baud_rate: int | None
) -> tuple[Rig, str | None]:
    """Returns the rig and its name. Without a rig file, it is made of this machine's serial ports, and has no name."""
    from ..config.rig.file import load_rig
    from .new_outage_real import rig_from_serial_ports
    from .new_outage_steps import RIG_FILE
    from .new_outage_virtual import rig_file_runs_command

    if rig_name is None and rig_file_runs_command():
        rig_name = str(RIG_FILE)
    if rig_name is None:
        return rig_from_serial_ports(places, broker, baud_rate), None
    if places or broker:
        raise UsageError(f"--port and --broker are for a new rig file, but {rig_name} exists; edit it, or remove it")
    if baud_rate:
        raise UsageError(f"--baud-rate is for a new rig file; in {rig_name}, set `baud_rate` in the board's table")
    return load_rig(rig_name), rig_name
