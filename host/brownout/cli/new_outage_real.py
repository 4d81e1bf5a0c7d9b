"""`brownout new outage` for real boards, which a rig file lists or which are at this machine's serial ports."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from ..config.campaign.under_test import DEFAULT_FOUND_PATTERN, DEFAULT_PROMISED_PATTERN, UnderTest
from ..config.rig.file import BrokerSpec, Rig
from ..config.rig.ledger import read_set_aside_boards
from ..errors import RigError, UsageError
from ..labs.desk import DeskSpec, ports
from ..labs.desk.lab import has_reset_pin
from ..subjects.own_firmware.wizard import listening, wizard
from ..subjects.own_firmware.wizard.field_outages import FaultTargets
from ..subjects.own_firmware.wizard.listening import OutputCapture
from ..util.outputs import write_output
from ..util.plurals import format_count
from ..util.toml_writer import format_table
from .new_outage_steps import (
    RIG_FILE,
    CampaignOptions,
    adapt_fault_targets,
    interview_with_notes,
    parse_rig_text,
    print_next_steps,
)
from .printing import echo_line
from .rig_new import NO_PORTS_MESSAGE

NO_POWER_SWITCH_NOTE = (
    "the boards have no power switch, so no power is cut; docs/guides/boards.md explains how to add one"
)


def write_campaign(rig: Rig, rig_name: str | None, listen_s: float, options: CampaignOptions) -> None:
    """rig_name: None if the rig has no file yet. That file is then written too."""
    if not rig.boards:
        raise UsageError(
            f"{rig.source}: there are no boards to listen to; `brownout run outage --rig {rig.name}` has some,"
            " and --program runs yours"
        )
    set_aside_boards = read_set_aside_boards(rig.source)
    rig = replace(rig, chosen=tuple(board.name for board in rig.boards if board.name not in set_aside_boards))
    observations = listening.listen_to_boards(rig, listen_s, lambda message: echo_line(message, err=True))
    _print_unreadable_consoles(rig, rig_name, observations)

    interview = interview_with_notes(observations, options.patterns)
    rig = _leave_out_idle_boards(rig, rig_name, interview.idle_boards)
    identities = interview.under_test.boards
    connected_boards = [name for name, identity in identities.items() if identity.client_id or identity.address]
    fault_targets = _find_fault_targets(rig, observations, connected_boards)
    fault_targets = adapt_fault_targets(fault_targets, observations, interview, options.long_outage_s)
    under_test = interview.under_test
    if not (options.patterns.promised or options.patterns.found):
        under_test = _leave_out_untestable_values(under_test, fault_targets)
    campaign = wizard.build_campaign(under_test, fault_targets, night=options.night)

    if rig_name is None:
        write_output(RIG_FILE, _format_rig_file(rig, fault_targets))
    text = wizard.format_without_secrets(campaign, str(options.path), rig_name or str(RIG_FILE), options.stand_ins)
    write_output(options.path, text)
    _print_power_notes(rig, campaign.kinds, fault_targets)
    print_next_steps(fault_targets, options.path, rig_name)


def _leave_out_untestable_values(under_test: UnderTest, fault_targets: FaultTargets) -> UnderTest:
    """A campaign that names stored values, but restarts no board, could only end `unknown`."""
    plain = replace(under_test, promised=DEFAULT_PROMISED_PATTERN, found=DEFAULT_FOUND_PATTERN)
    if fault_targets.supports("cut") or fault_targets.resettable or plain == under_test:
        return under_test
    echo_line("note      stored values are left out, since nothing can restart these boards", err=True)
    return plain


def _print_unreadable_consoles(rig: Rig, rig_name: str | None, observations: OutputCapture) -> None:
    remedy = "give it with --baud-rate" if rig_name is None else f"set `baud_rate` in its table in {rig_name}"
    for board, symptom in observations.describe_unreadable_consoles().items():
        echo_line(
            f"note      {board} printed {symptom} at {rig.board(board).console_baud_rate} baud. If its console has"
            f" another rate, such as 9600, 57600 or 74880, {remedy}",
            err=True,
        )


def _leave_out_idle_boards(rig: Rig, rig_name: str | None, idle_boards: Collection[str]) -> Rig:
    """Only a new rig file goes without them. An existing one is the user's, who is told what to do."""
    consequence = "is left out" if rig_name is None else "will fail; `brownout rig set-aside` leaves a board out"
    for board in idle_boards:
        echo_line(f"{board} shows no recurring console line or MQTT topic, and {consequence}", err=True)
    if rig_name is not None:
        return rig
    return replace(rig, boards=tuple(board for board in rig.boards if board.name not in idle_boards))


def _print_power_notes(rig: Rig, fault_kinds: Collection[str], fault_targets: FaultTargets) -> None:
    if "power_flap" in fault_kinds:
        echo_line(
            "note      the run ends with quick power cycles, which some firmware takes for a factory reset", err=True
        )
    if not rig.can_switch_all_chips:
        resettable = ", ".join(fault_targets.resettable)
        reset_text = f"{resettable} can be reset" if resettable else "no cable can reset its board"
        echo_line(f"note      {NO_POWER_SWITCH_NOTE}; {reset_text}", err=True)


def rig_from_serial_ports(port_paths: Sequence[str], broker: str | None, baud_rate: int | None = None) -> Rig:
    """Builds a rig from this machine's serial ports, without writing its file yet."""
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
    rig = parse_rig_text(ports.format_rig_file([*map(ports.PortIdentity, serial_ports)], None))
    for board in rig.boards:
        echo_line(f"  {board.name}  {board.port}", err=True)
    boards = tuple(replace(board, mqtt_port=int(port), baud_rate=baud_rate or 0) for board in rig.boards)
    return replace(rig, boards=boards, broker=BrokerSpec(host) if host else None)


def _format_rig_file(rig: Rig, fault_targets: FaultTargets) -> str:
    """Returns the rig file's text. Boards that never connected are serial-only, so need no free MQTT port."""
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
