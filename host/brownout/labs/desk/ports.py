"""Identifies the boards on this machine's serial ports, and writes a rig file for them.

A board with MicroPython reports its platform, machine name and unique id. Any other board keeps its firmware and gets
no model. Must not change a board's files.
"""

from __future__ import annotations

import json
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from brownout_node.transport.serial import HostDecoder
from mpremote.transport import TransportError

from ...config.rig.boards import (
    COMPUTER_MODEL,
    NETWORK_PORT_PREFIXES,
    BoardSpec,
    GatewaySpec,
    load_board_model,
    load_board_models,
)
from ...contracts import Gateway
from ...errors import RigError
from ...hardware.flashing.board_heap import MIN_PSRAM_BYTES, STOCK_ESP32_RAM_BYTES, BoardHeap
from ...hardware.flashing.board_output import MAX_OUTPUT_BYTES, BoardOutput, Trouble, make_line_safe, read_board_output
from ...hardware.flashing.board_port import PortGoneError, PortTracker, classify_port_failure
from ...hardware.flashing.console import describe_lost_connection
from ...hardware.flashing.firmware_fit import has_room_for_connection
from ...hardware.flashing.fitness import FITNESS_CODE, Fitness, read_fitness
from ...hardware.flashing.install_advice import detect_esp32_model, format_install_advice, format_remedy
from ...hardware.flashing.prompt import (
    INTERRUPT_RESPONSE,
    READ_BYTES,
    BoardBusyError,
    BoardPrompt,
    InterruptIgnoredError,
    NoPromptError,
)
from ...hardware.flashing.releases import OLDEST_LOADING_VERSION, describe_old_release, is_older_than, name_interpreter
from ...hardware.gateway.connection import LocalGateway
from ...hardware.transport.cable import PORT_ERRORS, open_port, require_local_port
from ...on_gateway.serial_agent import GatewayPort
from ...util.serial_path import SerialPath, control_line_states
from ...util.toml_writer import format_table
from .discover import DiscoveredBoard, discover_boards
from .port_forwarding import PortForwarder

IDENTIFY_SCRIPT = """
import gc, json, sys
from binascii import hexlify
said = {"platform": sys.platform, "version": sys.version, "radio": False}
said["release"] = list(sys.implementation.version)
try:
    said["machine"] = sys.implementation._machine
except AttributeError:  # before 1.19
    import os
    said["machine"] = os.uname().machine
said["heap"], said["bits"] = gc.mem_alloc() + gc.mem_free(), 64 if sys.maxsize >> 31 else 32
try:
    import machine
    said["id"] = hexlify(machine.unique_id()).decode()
except (ImportError, AttributeError):
    pass
try:
    import network
    said["radio"] = hasattr(network, "WLAN")
except ImportError:
    pass
try:
    import esp32
    said["ram"] = sum(region[0] for region in esp32.idf_heap_info(esp32.HEAP_DATA))
except (ImportError, AttributeError):
    pass
try:
    import brownout_rom
    said["platform"] = "virtual"
except ImportError:
    pass
print("<identity %s>" % json.dumps(said))
"""
IDENTITY_PATTERN = re.compile(r"<identity (\{.*\})>")  # a timer may print before and after it
RIG_FILE_HEADER = """\
# docs/guides/boards.md explains the keys, and how to add switched power.
[rig]
name = "desk"
description = "boards at this machine"
"""
LISTEN_S = 1.5  # how long to listen to a port before sending anything
LOOP_LISTEN_S = 8.0  # how much longer to listen to a board that has failed, to see whether it keeps restarting
RETURN_TIMEOUT_S = 5.0  # opening a port resets some chips, and their own USB port is gone meanwhile
SEARCH_LISTEN_S, POLL_S = 9.0, 0.2  # Brownout's firmware repeats an event that nobody has acknowledged every 8 s
PortQuestion = Callable[[str], bool]


@dataclass(frozen=True)
class PortIdentity:
    """The result for one port: a board, or why there is none."""

    port: str
    model: str = ""
    has_radio: bool = False
    unique_id: str = ""
    version: str = ""
    problem: str = ""
    console_line: str = ""  # a line that the user's own firmware printed
    is_foreign: bool = False  # it keeps its own firmware
    has_room_for_tls: bool = True
    has_room_for_wifi: bool = True  # beside the default protocols
    has_psram: bool = False
    output: BoardOutput = BoardOutput()  # what the board printed, if it has its own firmware or a trouble
    is_remote: bool = False
    fitness: Fitness = Fitness()
    hardware_model: str = ""  # the model that a board with another interpreter would be with MicroPython

    def describe_problem(self) -> str:
        """The problem, with what the board printed and the remedy."""
        model_name = self.model or self.hardware_model
        model = load_board_model(model_name) if model_name else None
        local_port = "" if self.is_remote else self.port
        if not self.output.has_lasting_trouble and (problem := self.fitness.describe_problem(model, "b1", local_port)):
            return f"port {self.port}: {problem}"
        return self.output.explain(self.problem, format_remedy(self.output, model, local_port))

    def describe_old_release(self) -> str:
        """Empty unless the board's MicroPython is too old."""
        if not self.model:
            return ""
        advice = format_install_advice(load_board_model(self.model), "b1", "" if self.is_remote else self.port)
        return describe_old_release(self.version, advice)

    def describe_unused_psram(self) -> str:
        return self.fitness.describe_unused_psram(load_board_model(self.model))

    @property
    def can_be_flashed(self) -> bool:
        return bool(self.model) and not is_older_than(self.version, OLDEST_LOADING_VERSION)


def list_ports(
    paths: Sequence[str] = (), gateway: Gateway | None = None, confirm: PortQuestion | None = None
) -> list[str]:
    """Lists the ports of a gateway (default: this machine) by stable names, or those in `paths` (ports or folders).

    confirm: decides on each port that was not named, and whose USB device does not look like a supported board.
    """
    is_local = gateway is None
    if gateway is None:
        for path in paths:
            require_local_port(path)
        gateway, paths = LocalGateway(), [str(Path(path).absolute()) for path in paths]
        if missing := [path for path in paths if not Path(path).exists()]:
            raise RigError(f"port {', '.join(missing)} does not exist; is the board plugged in?")
    if not paths:
        discovered = discover_boards({gateway.name: gateway})
        return [
            board.port
            for board in discovered
            if board.model != COMPUTER_MODEL
            and (confirm is None or _looks_like_board(board, is_local) or confirm(board.port))
        ]
    servers = [path for path in paths if path.startswith(NETWORK_PORT_PREFIXES)]
    if not (paths := [path for path in paths if path not in servers]):
        return servers
    listing = gateway.run(["find", "-H", *paths, "-maxdepth", "1", "-not", "-type", "d", "-print0"]).stdout
    return list(dict.fromkeys([*sorted(port for port in listing.split("\0") if port), *servers]))


def _looks_like_board(board: DiscoveredBoard, is_local: bool) -> bool:
    """Goes by the USB device's description alone."""
    return bool(board.model) or "MicroPython" in board.port or (is_local and is_micropython(board.port, b""))


def is_micropython(port: str, output: bytes) -> bool:
    """Whether the port's USB name or its output shows MicroPython, with or without Brownout's firmware."""
    has_frames = any(is_frame and data for is_frame, data in HostDecoder().feed(output))
    is_python = has_frames or any(marker in output for marker in (b"brownout: ", b'Type "help()"', b"\n>>> "))
    return (
        is_python
        or INTERRUPT_RESPONSE.search(output) is not None
        or GatewayPort(port).read_usb_attribute("manufacturer") == "MicroPython"
    )


def identify_by_listening(port: str) -> PortIdentity:
    """Listens first. Sends nothing to a port that prints lines of other firmware, and queries any other port."""
    return _identify_wherever_it_returns(port, _listen_and_ask)


def _identify_wherever_it_returns(port: str, identify: Callable[[str], PortIdentity]) -> PortIdentity:
    """Tries once more if the port goes away and comes back. Whatever else a port does becomes its `problem`."""
    tracker = PortTracker(port)
    try:
        try:
            return identify(port)
        except PortGoneError:
            if not (new_port := tracker.wait_for_port(RETURN_TIMEOUT_S)):
                raise
        return identify(new_port)
    except RigError as error:
        return PortIdentity(port, problem=str(error).replace("board  at", "port"))
    except (TransportError, OSError) as error:
        return PortIdentity(port, problem=f"port {port}: {describe_lost_connection(error)}")


def _listen_and_ask(port: str) -> PortIdentity:
    data, output = _listen(port)
    is_other_firmware = bool(output.lines) and not output.is_blank_chip and not is_micropython(port, data)
    if output.trouble is Trouble.DAMAGED_FILES or is_other_firmware:
        return _identify_by_output(port, output)
    return _ask_at_prompt(port, try_boot_loader=output.is_blank_chip)


def _listen(port: str) -> tuple[bytes, BoardOutput]:
    """Listens until it is clear where the board ends up."""
    with open_port(port, 115_200, keep_input=True) as cable:
        try:
            cable.timeout = LISTEN_S
            data = cable.read(READ_BYTES)
            output = read_board_output(data)
            cable.timeout = POLL_S
            deadline_s = time.monotonic() + LOOP_LISTEN_S
            while _is_undecided(output) and not is_micropython(port, data) and time.monotonic() < deadline_s:
                data = (data + cable.read(READ_BYTES))[-MAX_OUTPUT_BYTES:]
                output = read_board_output(data)
        except PORT_ERRORS as error:
            raise classify_port_failure(cable, port) from error
    return data, output


def _is_undecided(output: BoardOutput) -> bool:
    return output.is_worth_more_listening or (output.is_starting and not output.has_lasting_trouble)


def _identify_by_output(port: str, output: BoardOutput) -> PortIdentity:
    """A device that prints and gives no prompt runs its own firmware, unless it shows that it does not work."""
    if output.has_lasting_trouble:
        return PortIdentity(port, problem=f"port {port}: the board does not run", output=output)
    return PortIdentity(
        port, console_line=output.lines[-1].strip() if output.lines else "", is_foreign=True, output=output
    )


def identify_if_micropython(port: str) -> PortIdentity:
    """Queries a port only if it shows MicroPython by itself. It may be a printer or a modem, which must get nothing."""
    output = b""
    if not is_micropython(port, output):
        with suppress(RigError, *PORT_ERRORS), open_port(port, 115_200, keep_input=True) as cable:
            cable.timeout = POLL_S
            deadline_s = time.monotonic() + SEARCH_LISTEN_S
            while time.monotonic() < deadline_s and not is_micropython(port, output):
                output = output[-READ_BYTES:] + cable.read(READ_BYTES)
    return identify_by_prompt(port, try_boot_loader=False) if is_micropython(port, output) else PortIdentity(port)


def identify_by_prompt(port: str, *, try_boot_loader: bool = True) -> PortIdentity:
    """Interrupts the board and queries it, then restarts its program, which its owner may need.

    try_boot_loader: whether to try an ESP32's boot loader if nothing answers. That resets the chip.
    """
    return _identify_wherever_it_returns(port, partial(_ask_at_prompt, try_boot_loader=try_boot_loader))


def _ask_at_prompt(port: str, *, try_boot_loader: bool) -> PortIdentity:
    prompt = BoardPrompt("", port)
    port = prompt.device_name
    try:
        with prompt:
            # This order gives an answer also if another interpreter lacks a module that the second part needs.
            answer, error_output = prompt.exec_raw(FITNESS_CODE + IDENTIFY_SCRIPT)
            output = prompt.restart_program()
    except BoardBusyError as error:
        problem = f"{error.problem}; ask again".replace("board  at", "port")
        return PortIdentity(port, problem=problem, output=error.output)
    except InterruptIgnoredError as error:
        return _identify_by_output(port, error.output)
    except NoPromptError as error:
        problem = _probe_for_install_advice(port) if try_boot_loader else ""
        return PortIdentity(port, problem=problem) if problem else _identify_by_output(port, error.output)
    except TransportError as error:
        return PortIdentity(
            port, problem=f"port {port}: {describe_lost_connection(error)}", output=prompt.read_last_words()
        )
    text = answer.decode(errors="replace")
    fitness, description = read_fitness(text), _parse_description(text)
    if fitness.has_other_interpreter:
        hardware_model = model_for_machine(description.get("machine", ""), re.IGNORECASE)
        problem = f"port {port}: it does not run MicroPython"
        return PortIdentity(port, problem=problem, fitness=fitness, hardware_model=hardware_model)
    if not description:
        reason = error_output.decode(errors="replace").strip().rpartition("\n")[2] or "its answer is garbled"
        advice = "close any serial monitor that has the port open, press its RESET button, and try again"
        return PortIdentity(port, problem=f"port {port}: {make_line_safe(reason)}; {advice}")
    return _identify_by_description(port, description, fitness, output)


def _parse_description(text: str) -> dict[str, Any]:
    """What IDENTIFY_SCRIPT has printed. Empty if any of it is missing."""
    match = IDENTITY_PATTERN.search(text)
    try:
        description: dict[str, Any] = json.loads(match[1]) if match else {}
    except ValueError:
        return {}
    return description if description.keys() >= {"platform", "version", "radio", "machine", "heap", "bits"} else {}


def _identify_by_description(
    port: str, description: Mapping[str, Any], fitness: Fitness, output: BoardOutput
) -> PortIdentity:
    model = "virtual" if description["platform"] == "virtual" else model_for_machine(description["machine"])
    problem = "" if model else f"port {port}: {description['machine']} is not a board that Brownout knows"
    if output.has_lasting_trouble:
        problem = problem or f"port {port}: the board does not start its program"
    if fitness.files in ("none", "full"):
        problem = problem or f"port {port}: {fitness.warning or 'it cannot store a file'}"
    ram_bytes = description.get("ram")
    has_psram = ram_bytes is not None and ram_bytes > MIN_PSRAM_BYTES
    if model == "virtual" and ram_bytes is not None and not has_psram:  # it imitates a stock ESP32
        ram_bytes = STOCK_ESP32_RAM_BYTES
    heap = BoardHeap(description["heap"], description["bits"])
    has_machine_code = bool(load_board_model(model).architecture)
    return PortIdentity(
        port,
        model,
        bool(description["radio"]),
        str(description.get("id", "")),
        name_interpreter(str(description["version"]), description.get("release", ())),
        problem,
        has_room_for_tls=has_room_for_connection(heap, ram_bytes, has_machine_code, tls=True),
        has_room_for_wifi=has_room_for_connection(heap, ram_bytes, has_machine_code, tls=False),
        has_psram=has_psram,
        output=output,
        fitness=fitness,
    )


def model_for_machine(machine: str, flags: re.RegexFlag = re.NOFLAG) -> str:
    """Parses a machine name such as `Generic ESP32P4 module with WIFI module of external ESP32C6 with ESP32P4`."""
    # Only the last "with" names the board's own chip, so a match must reach into that part.
    chip_offset = machine.rfind(" with ")
    for model in load_board_models():
        matches = re.finditer(model.machine, machine, flags) if model.machine else ()
        if any(match.end() > chip_offset + 1 for match in matches):
            return model.name
    return ""


def _probe_for_install_advice(port: str) -> str:
    """Advice on which image to write, if an ESP32's boot loader identifies the chip."""
    model = detect_esp32_model(port)
    return (
        f"port {port}: an {model.name.upper()} without MicroPython. {format_install_advice(model, 'b1', port)}"
        if model
        else ""
    )


def _identify_into_future(identify: Callable[[str], PortIdentity], port: str, future: Future[PortIdentity]) -> None:
    try:
        future.set_result(identify(port))
    except Exception as error:
        future.set_exception(error)


def identify_ports(
    ports: Sequence[str], identify: Callable[[str], PortIdentity] = identify_by_prompt
) -> list[PortIdentity]:
    """Queries all ports in parallel. An id that several boards report is discarded.

    Uses daemon threads, so that Ctrl-C does not have to wait for a silent port to time out.
    """
    futures: dict[str, Future[PortIdentity]] = {port: Future() for port in ports}
    for port, future in futures.items():
        threading.Thread(target=_identify_into_future, args=(identify, port, future), daemon=True).start()
    identities = [future.result() for future in futures.values()]
    id_counts = Counter(identity.unique_id for identity in identities)
    return [
        replace(identity, unique_id="") if id_counts[identity.unique_id] > 1 else identity for identity in identities
    ]


def locate_boards(
    boards: Sequence[BoardSpec],
    identify: Callable[[Sequence[str]], list[PortIdentity]] | None = None,
    list_other_ports: Callable[[], list[str]] | None = None,
) -> dict[str, str]:
    """Maps each board to its port. A board with an `id` is found by that, even if its cable was moved.

    Ports that the rig file does not give to such a board are interrupted only if they show MicroPython. Raises RigError
    if a board is not found and another one answers at its port.
    """
    own_ports = {Path(board.port).resolve() for board in boards if board.unique_id}

    def identify_port(port: str) -> PortIdentity:
        is_own = Path(port).resolve() in own_ports
        return identify_by_prompt(port, try_boot_loader=False) if is_own else identify_if_micropython(port)

    identify = identify or partial(identify_ports, identify=identify_port)
    list_other_ports = list_other_ports or list_ports
    board_ports = {board.name: board.port for board in boards}
    boards_by_id = {board.unique_id: board for board in boards if board.unique_id}
    identities = identify([board.port for board in boards_by_id.values() if Path(board.port).exists()])
    ids_by_port = {identity.port: identity.unique_id for identity in identities}
    unmoved_boards = [board for board in boards_by_id.values() if ids_by_port.get(board.port) == board.unique_id]
    if not boards_by_id or len(unmoved_boards) == len(boards_by_id):
        return board_ports
    other_ports = [port for port in list_other_ports() if port not in ids_by_port]
    ids_by_port |= {identity.port: identity.unique_id for identity in identify(other_ports)}
    for line_levels in sorted(
        {control_line_states(board.port) for board in boards_by_id.values() if board not in unmoved_boards}
        - {(True, True)}
    ):
        silent_ports = [
            SerialPath.with_control_lines(port, *line_levels)
            for port, unique_id in ids_by_port.items()
            if not unique_id
        ]
        # they may have been held in reset
        ids_by_port |= {identity.port: identity.unique_id for identity in identify(silent_ports)}
    ports_by_id = {unique_id: port for port, unique_id in ids_by_port.items() if unique_id}
    for unique_id, board in boards_by_id.items():
        if unique_id in ports_by_id:
            board_ports[board.name] = SerialPath.with_control_lines(
                ports_by_id[unique_id], *control_line_states(board.port)
            )
        elif ids_by_port.get(board.port):
            raise RigError(
                f"board {board.name}: another board is at {board.port}, and no other port has it; plug it in"
            )
    return board_ports


def identify_remote_ports(
    spec: GatewaySpec,
    paths: Sequence[str],
    identify: Callable[[str], PortIdentity] = identify_by_prompt,
    confirm: PortQuestion | None = None,
) -> list[PortIdentity]:
    """Identifies the boards on another machine. The answers have that machine's port names."""
    forwarder = PortForwarder()
    try:
        remote_ports = list_ports(paths, forwarder.connect(spec), confirm)
        local_ports = (
            forwarder.forward_ports(spec, {f"port{number}": port for number, port in enumerate(remote_ports)})
            if remote_ports
            else {}
        )
        remote_by_local = dict(zip(local_ports.values(), remote_ports, strict=True))
        return [
            replace(
                identity,
                port=remote_by_local[identity.port],
                problem=identity.problem.replace(identity.port, remote_by_local[identity.port]),
                is_remote=True,
            )
            for identity in identify_ports(list(remote_by_local), identify)
        ]
    finally:
        forwarder.close()


def format_rig_file(
    identities: Sequence[PortIdentity], wifi: Mapping[str, str] | None, gateway: GatewaySpec | None = None
) -> str:
    """The text of a rig file with these boards. gateway: the machine that they are connected to, if not this one."""
    sections = [RIG_FILE_HEADER]
    if wifi is not None:
        sections.append(format_table("[wifi]", wifi))
    if gateway is not None:
        sections.append(format_table(f"[gateway.{gateway.name}]", {"transport": "ssh"} | gateway.login_keys))
    for number, identity in enumerate(identities, 1):
        board_keys = {
            "name": f"b{number}",
            "model": identity.model or None,
            "gateway": gateway and gateway.name,
            "port": identity.port,
            "id": identity.unique_id or None,
            "mesh": "serial" if identity.model and not is_networked(identity, wifi) else None,
            "psram": identity.has_psram or None,
        }
        sections.append(format_table("[[board]]", board_keys))
    return "\n".join(sections)


def is_networked(identity: PortIdentity, wifi: Mapping[str, str] | None) -> bool:
    """Whether the board can reach the link proxy by itself. A virtual board uses this machine's network."""
    return identity.model == "virtual" or (identity.has_radio and identity.has_room_for_wifi and wifi is not None)
