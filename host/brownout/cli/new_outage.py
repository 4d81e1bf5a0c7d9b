"""brownout new outage: listens to boards that run the user's firmware, asks a few questions, and writes a campaign."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import RigError, UsageError, require_writable_file
from ..util.plurals import format_count
from ..util.toml_writer import format_table
from .common import NEW_FILE, TimeParamType, bench_rig_option, find_local_rig_files
from .printing import echo_line, format_shell_command
from .rig_new import NO_PORTS_MESSAGE

if TYPE_CHECKING:
    from ..config.campaign.under_test import UnderTest
    from ..config.rig.file import Rig
    from ..labs.outage.field_outages import FaultTargets
    from ..labs.outage.listening import OutputCapture
    from ..labs.outage.trial_run import TrialOptions
    from ..labs.outage.wizard import Interview, PatternOptions

DEFAULT_LISTEN_S = 15.0
MAX_IDLE_SHARE = 0.1  # of a processor, for boards that mostly wait
DEFAULT_VALUE = click.core.ParameterSource.DEFAULT
PEM_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
RIG_FILE = Path("rig.toml")
NO_POWER_SWITCH_NOTE = (
    "the boards have no power switch, so no power is cut; docs/guides/boards.md explains how to add one"
)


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
@click.option("--program", type=click.Path(exists=True, path_type=Path), metavar="FOLDER|FILE",
              help="Run this MicroPython project on virtual boards.")  # fmt: skip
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
    help="With --run or --program: the number of boards, by default 1. It takes three to detect that boards all "
    "retry their connections at the same moments.",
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
    program: Path | None = None,
    board_count: int | None = None,
    library: str = "",
    board_kind: str | None = None,
    certificate: Path | None = None,
    key: Path | None = None,
    long_outage_min: float | None = None,
    alone: str | None = None,
    baud_rate: int | None = None,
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
    from ..config.campaign.under_test import UnderTest
    from ..config.rig.file import load_rig
    from ..config.rig.ledger import read_set_aside_boards
    from ..labs.outage import listening, wizard
    from ..labs.outage.trial_run import TrialOptions
    from ..labs.virtual import VirtualSpec
    from ..util.atomic_write import write_text

    if path.exists() and not force:
        raise UsageError(f"--out: {path} already exists; allowed: another name, or --force")
    require_writable_file(path)
    given_patterns = wizard.PatternOptions(works, promised, found, alone)
    if program is None and (library or board_kind):
        raise UsageError("--library and --board need --program")
    if baud_rate and (program or command or flash):
        raise UsageError("--baud-rate is for serial ports; virtual boards need none")
    if (certificate is None) != (key is None):
        raise UsageError("--certificate and --key must be given together")
    long_outage_s = 60 * (long_outage_min or 0.0)
    lab_settings = UnderTest(("line", ""))
    if certificate and key:
        lab_settings = replace(lab_settings, certificate=str(certificate.absolute()), key=str(key.absolute()))
    is_patient = works is None and click.get_current_context().get_parameter_source("for_s") is DEFAULT_VALUE
    trial = TrialOptions(for_s, is_patient, under_test=lab_settings)
    write_for_virtual_boards = partial(
        _write_campaign_for_virtual_boards,
        given_patterns=given_patterns,
        trial=trial,
        long_outage_s=long_outage_s,
        path=path,
        night=night,
        board_count=board_count or 1,
    )
    if program is not None:
        if command is not None or flash is not None or _has_rig_options():
            raise UsageError("--program uses virtual boards: leave out --run, --flash, --rig, --port and --broker")
        write_for_virtual_boards(load_rig("virtual"), trial=_add_project(trial, program, library, board_kind))
        return
    if command is not None or flash is not None:
        rig_text = _format_command_rig_file(command, flash, force=force)
        write_for_virtual_boards(_parse_rig_text(rig_text), rig_text)
        return
    if rig_name is None and _rig_file_runs_command():
        rig_name = str(RIG_FILE)
    if rig_name is not None and (places or broker):
        raise UsageError(f"--port and --broker are for a new rig file, but {rig_name} exists; edit it, or remove it")
    if rig_name is not None and baud_rate:
        raise UsageError(f"--baud-rate is for a new rig file; in {rig_name}, set `baud_rate` in the board's table")
    rig = _rig_from_serial_ports(places, broker, baud_rate) if rig_name is None else load_rig(rig_name)
    if isinstance(rig.place, VirtualSpec) and rig.place.command is not None:
        write_for_virtual_boards(rig)
        return
    if certificate is not None:
        raise UsageError("--certificate needs --run or --program; for real boards, set it in [under_test]")
    if board_count is not None:
        raise UsageError("--boards needs --run or --program; real boards are listed in the rig file")
    if not rig.boards:
        raise UsageError(
            f"{rig.source}: there are no boards to listen to; `brownout run outage --rig {rig.name}` has some,"
            " and --program runs yours"
        )
    set_aside_boards = read_set_aside_boards(rig.source)
    rig = replace(rig, chosen=tuple(board.name for board in rig.boards if board.name not in set_aside_boards))
    observations = listening.listen_to_boards(rig, for_s, lambda message: echo_line(message, err=True))
    remedy = "give it with --baud-rate" if rig_name is None else f"set `baud_rate` in its table in {rig_name}"
    for board, symptom in observations.describe_unreadable_consoles().items():
        echo_line(
            f"note      {board} printed {symptom} at {rig.board(board).console_baud_rate} baud. If its console has"
            f" another rate, such as 9600, 57600 or 74880, {remedy}",
            err=True,
        )
    interview = _interview_user(observations, given_patterns)
    under_test, idle_boards = interview.under_test, interview.idle_boards
    if rig_name is None:
        rig = replace(rig, boards=tuple(board for board in rig.boards if board.name not in idle_boards))
    for board in idle_boards:
        consequence = "is left out" if rig_name is None else "will fail; `brownout rig set-aside` leaves a board out"
        echo_line(f"{board} shows no recurring console line or MQTT topic, and {consequence}", err=True)
    fault_targets = _find_fault_targets(
        rig,
        observations,
        [name for name, identity in under_test.boards.items() if identity.client_id or identity.address],
    )
    fault_targets = _adapt_fault_targets(fault_targets, observations, interview, long_outage_s)
    campaign = wizard.build_campaign(under_test, fault_targets, night=night)
    if rig_name is None:
        write_text(RIG_FILE, _format_rig_file(rig, fault_targets))
    write_text(path, wizard.format_campaign_file(campaign, str(path), rig_name or str(RIG_FILE)))
    if "power_flap" in campaign.kinds:
        echo_line(
            "note      the run ends with quick power cycles, which some firmware takes for a factory reset", err=True
        )
    if not rig.can_switch_all_chips:
        reset_text = (
            f"{', '.join(fault_targets.resettable)} can be reset"
            if fault_targets.resettable
            else "no cable can reset its board"
        )
        echo_line(f"note      {NO_POWER_SWITCH_NOTE}; {reset_text}", err=True)
    _print_next_steps(fault_targets, path, rig_name)


def _rig_file_runs_command() -> bool:
    """Whether this folder's rig file has boards that are a command, as after --run."""
    from ..util.toml_reader import read_toml

    virtual_table = read_toml(RIG_FILE).get("virtual") if RIG_FILE.is_file() else None
    return isinstance(virtual_table, dict) and "run" in virtual_table


def _interview_user(observations: OutputCapture, given_patterns: PatternOptions) -> Interview:
    """Also prints notes. Raises UsageError if one of the user's patterns is too slow for a line that was heard."""
    from ..labs.outage.field_outages import MAX_WATCHED_KEEP_ALIVE_S
    from ..labs.outage.health import describe_unsupported_protocol
    from ..labs.outage.storage_patterns import describe_stored_value_coverage
    from ..labs.outage.wizard import interview_user
    from ..subjects.projects.imitated_links import IMITATED_LINK_NOTE, list_imitated_links

    for protocol in sorted(observations.unsupported_protocols):
        echo_line(f"note      {describe_unsupported_protocol(protocol)}", err=True)
    interview = interview_user(observations, given_patterns, _prompt_for_choice)
    notes = list(describe_stored_value_coverage(interview.under_test, observations.distinct_lines))
    if notice_s := interview.under_test.notice_within_s:
        notes.append(f"a board gets {notice_s:g} s to notice a dead connection; `notice_within_s` changes that")
    if any(client.keep_alive_s > MAX_WATCHED_KEEP_ALIVE_S for client in observations.clients.values()):
        notes.append("the pauses around `isolate` are too short to show endless reconnects at this keep-alive")
    if observations.stand_ins:
        notes.append(f"the program used stand-ins, with steady values: {', '.join(observations.stand_ins)}")
    if links := list_imitated_links(observations.stand_ins):
        consequence = "" if observations.clients else ". With no other link, a run cannot be valid"
        notes.append(f"not tested: {' and '.join(links)} {IMITATED_LINK_NOTE}{consequence}")
    if line := interview.possible_local_work:
        notes.append(
            f"no line was seen to go on without a network; if {line.example!r} should, add"
            f" --alone {shlex.quote(line.health_check[1])}"
        )
    if observations.is_harmed_by_requests:
        notes.append("each test message made the program raise an exception; put a message that it accepts in `ask`")
    if any(map(interview.under_test.works_by_delivery, observations.lines)):
        notes.append("a board shows no work, so the run checks only that the broker can pass it a message")
    if request := interview.under_test.ask:
        notes.append(f"the run sends {request.text!r} to {request.topic} every {request.every_s:g} s")
    if command := interview.retained_command:
        notes.append(f"for a while, it leaves {command[1]!r} retained on {command[0]}")
    for note in notes:
        echo_line(f"note      {note}", err=True)
    return interview


def _adapt_fault_targets(
    targets: FaultTargets, observations: OutputCapture, interview: Interview, long_outage_s: float
) -> FaultTargets:
    clients = observations.clients.values()
    return replace(
        targets,
        connect_s=max(observations.connect_times_s.values(), default=targets.connect_s),
        retained_command=interview.retained_command,
        keep_alive_s=max((client.keep_alive_s for client in clients), default=0),
        holds_connection=all(client.holds_connection for client in clients),
        subscribes=any(client.subscriptions for client in clients),
        period_s=interview.period_s,
        long_outage_s=long_outage_s,
        writes_flash=observations.has_written_flash and targets.supports("cut_mid_write"),
    )


def _print_next_steps(fault_targets: FaultTargets, path: Path, rig_name: str | None) -> None:
    """Prints what the campaign leaves out, the files written and the next command. rig_name: None for a new rig."""
    if not fault_targets.connected:
        echo_line("note      no board connected to the rig's broker, so there are no network faults", err=True)
    echo_line(f"written   {'' if rig_name else f'{RIG_FILE}, '}{path}")
    echo_line(f"next      {format_shell_command('run', path, '--rig', rig_name or RIG_FILE)}")


def _has_rig_options() -> bool:
    context = click.get_current_context()
    return click.core.ParameterSource.COMMANDLINE in map(context.get_parameter_source, ("rig_name", "places", "broker"))


def _add_project(trial: TrialOptions, path: Path, library: str, board_kind: str | None) -> TrialOptions:
    """Returns the options with which virtual boards run this project, and says what they get beside its files."""
    from ..config.campaign.file import load_campaign
    from ..subjects.projects.library import is_index_url
    from ..subjects.projects.project import load_project

    if library and not is_index_url(library):
        if not Path(library).is_dir():
            raise UsageError(f"--library: {library} is no folder; allowed: a folder, or the URL of an index for mip")
        library = str(Path(library).absolute())
    project, bundled = load_project(path, library), load_campaign("outage").under_test
    assert bundled is not None
    board = board_kind or project.guess_board()
    for note in [*project.notes, *([] if board_kind else [f"assuming --board {board}"])]:
        echo_line(f"note      {note}", err=True)
    # A settings.json is written for a program that reads one and has none, or has one with {host} or {port} in it.
    texts = {
        name: project.files.get(name, text.encode()).decode(errors="replace") for name, text in bundled.files.items()
    }
    files = {name: text for name, text in texts.items() if name in project.source and re.search("{host}|{port}", text)}
    settings = replace(trial.under_test, program=str(path.absolute()), library=library, board=board, files=files)
    return replace(trial, under_test=settings, needs_broker=project.has_mqtt_client)


def _format_command_rig_file(command: str | None, flash: str | None, *, force: bool) -> str:
    if command is None or _has_rig_options():
        raise UsageError("--flash needs --run, and --run writes a new rig file: leave out --rig, --port and --broker")
    if str(RIG_FILE) in find_local_rig_files():
        raise UsageError(f"{RIG_FILE} lists real boards; use --run in another folder")
    entries = {"run": command, "flash": flash}
    text = f"# Each board is this command; see docs/guides/emulators.md.\n{format_table('[virtual]', entries)}"
    if RIG_FILE.exists() and not force and not (RIG_FILE.is_file() and RIG_FILE.read_bytes() == text.encode()):
        raise UsageError(f"{RIG_FILE} already exists; allowed: --force, or --rig {RIG_FILE} instead of --run")
    return text


def _write_campaign_for_virtual_boards(
    rig: Rig,
    rig_text: str | None = None,
    *,
    given_patterns: PatternOptions,
    trial: TrialOptions,
    long_outage_s: float,
    path: Path,
    night: bool,
    board_count: int,
) -> None:
    """For boards that are a command, or run a project. rig_text: the contents of the rig file, if it is new."""
    from ..contracts import Support
    from ..labs.outage import command_for_search, wizard
    from ..labs.outage.field_outages import FaultTargets
    from ..labs.outage.trial_run import try_virtual_boards
    from ..subjects.projects.library import is_index_url
    from ..util.atomic_write import write_text

    observations = try_virtual_boards(rig, board_count, trial, partial(echo_line, err=True))
    interview = _interview_user(observations, given_patterns)
    named_boards = {  # each board has a port of its own
        name: replace(identity, client_id="")
        for name, identity in interview.under_test.boards.items()
        if identity.topic_name or identity.works
    }
    settings = trial.under_test
    paths: dict[str, Any] = {
        name: text if is_index_url(text) else os.path.relpath(text, path.parent)
        for name in ("program", "library", "certificate", "key")
        if (text := getattr(settings, name))
    }
    under_test = replace(interview.under_test, boards=named_boards, files=settings.files, board=settings.board, **paths)
    if not night:
        under_test = replace(under_test, labs=_limit_labs(rig, under_test, observations))
    boards = [*observations.lines]
    fault_targets = FaultTargets(
        boards,
        [*observations.clients],
        boards,
        rig.support,
        has_wifi_switch=bool(settings.program),
        has_uplink_switch=bool(settings.program),
    )
    fault_targets = _adapt_fault_targets(fault_targets, observations, interview, long_outage_s)
    campaign = wizard.build_campaign(under_test, fault_targets, night=night)
    if rig.support["cut_mid_write"] is Support.ABSENT:
        requirement = rig.place.describe_missing_support("cut_mid_write", ())
        echo_line(
            f"note      the power is never cut inside a write{f'; that needs {requirement}' if requirement else ''}",
            err=True,
        )
    elif not observations.has_written_flash:
        echo_line(
            "note      the flash did not change after startup, so at most one cut waits for a write;"
            " if it writes rarely, use a longer --listen",
            err=True,
        )
    with suppress(UsageError):  # without a flash there is nothing to search
        command_for_search(rig)
        campaign = wizard.add_power_cut_search(campaign)
    if rig_text is not None:
        write_text(RIG_FILE, rig_text)
    rig_name = rig.name if settings.program else rig.source
    write_text(path, wizard.format_campaign_file(campaign, str(path), rig_name))
    _print_next_steps(fault_targets, path, rig_name if rig_text is None else None)


def _limit_labs(rig: Rig, under_test: UnderTest, observations: OutputCapture) -> int:
    """How many copies of these boards can run side by side; 0 if all."""
    from ..labs.outage.storage_patterns import captured_keys
    from ..labs.virtual import VirtualSpec

    command = rig.place.command if isinstance(rig.place, VirtualSpec) else None
    is_storing = captured_keys(under_test.promised, observations.distinct_lines)
    if command is not None and is_storing and not any("{flash}" in word for word in command.words):
        count, reason = 1, "the program keeps its data outside {flash}"
    elif observations.processor_share > MAX_IDLE_SHARE:
        count = max(1, int(len(os.sched_getaffinity(0)) / 2 / observations.processor_share))
        reason = f"the boards use {observations.processor_share:.0%} of a processor"
    else:
        return 0
    echo_line(f"note      the kinds of outage run {count} at a time (`labs`), since {reason}", err=True)
    return min(count, 100)


def _parse_rig_text(text: str) -> Rig:
    """Parses the text of a rig file that has not been written yet."""
    from ..config.rig.file import parse_rig
    from ..util.toml_reader import TomlTable, parse_toml

    return parse_rig(TomlTable(parse_toml(text.encode(), str(RIG_FILE)), str(RIG_FILE)))


def _rig_from_serial_ports(port_paths: Sequence[str], broker: str | None, baud_rate: int | None = None) -> Rig:
    """Builds a rig from this machine's serial ports, without writing its file yet."""
    from ..config.rig.file import BrokerSpec
    from ..labs.desk import ports

    if RIG_FILE.exists():
        raise UsageError(f"{RIG_FILE} exists but lists no boards; name a rig file with --rig, or remove it")
    host, _, port = (broker or "1883").rpartition(":")
    if not (port.isascii() and port.isdigit() and 0 < int(port) < 65536):
        raise UsageError(f"--broker: {broker!r}; allowed: PORT or HOST:PORT, such as 192.0.2.5:1883")
    if not (serial_ports := ports.list_ports(port_paths)):
        raise RigError(NO_PORTS_MESSAGE)
    micropython_count = sum(ports.is_micropython(serial_port, b"") for serial_port in serial_ports)
    summary = format_count(len(serial_ports), "port") + (
        f", {micropython_count} of them MicroPython" if micropython_count else ""
    )
    echo_line(f"{summary}; nothing is written to any port.", err=True)
    rig = _parse_rig_text(ports.format_rig_file([*map(ports.PortIdentity, serial_ports)], None))
    for board in rig.boards:
        echo_line(f"  {board.name}  {board.port}", err=True)
    boards = tuple(replace(board, mqtt_port=int(port), baud_rate=baud_rate or 0) for board in rig.boards)
    return replace(rig, boards=boards, broker=BrokerSpec(host) if host else None)


def _format_rig_file(rig: Rig, fault_targets: FaultTargets) -> str:
    """Returns the rig file's text. Boards that never connected are serial-only, so need no free MQTT port."""
    from ..labs.desk import ports

    sections = (
        [ports.RIG_FILE_HEADER]
        if rig.broker is None
        else [ports.RIG_FILE_HEADER, format_table("[broker]", {"host": rig.broker.host})]
    )
    for board in rig.boards:
        entries = {"name": board.name, "port": board.port, "mqtt_port": board.mqtt_port}
        entries |= {"baud_rate": board.baud_rate} if board.baud_rate else {}
        sections.append(
            format_table("[[board]]", entries | {"mesh": None if board.name in fault_targets.connected else "serial"})
        )
    return "\n".join(sections)


def _find_fault_targets(rig: Rig, observations: OutputCapture, connected_boards: Sequence[str]) -> FaultTargets:
    from ..labs.desk import DeskSpec, ports
    from ..labs.desk.lab import has_reset_pin
    from ..labs.outage.field_outages import FaultTargets

    boards = rig.for_campaigns
    names = [board.name for board in boards]
    if not isinstance(rig.place, DeskSpec):  # a bench's file defines its own wiring
        has_wifi_switch = all(rig.board(name).access_point for name in connected_boards)
        return FaultTargets(names, connected_boards, names, rig.support, has_wifi_switch=has_wifi_switch)
    console_output = {name: "\n".join(text for _, text in lines).encode() for name, lines in observations.lines.items()}
    resettable_boards = [
        board.name
        for board in boards
        if board.model or "reset" in rig.place.jig or ports.is_micropython(board.port, console_output[board.name])
        or has_reset_pin(board.port)
    ]  # fmt: skip
    return FaultTargets(names, connected_boards, resettable_boards, rig.support)


def _prompt_for_choice(question: str, choices: Mapping[str, str], default: str) -> str:
    """Asks a question. An empty line or the end of the input selects the default."""
    echo_line(question, err=True)
    for answer, text in choices.items():
        echo_line(f"  {answer:>4}  {text}", err=True)
    echo_line(f"[{default}] ", err=True, end="")
    answer = sys.stdin.readline().strip() or default
    if not sys.stdin.isatty():
        echo_line(answer, err=True)
    return answer
