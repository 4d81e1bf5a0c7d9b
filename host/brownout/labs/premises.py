"""Checks what a verdict rests on, for `rig doctor`, the setup and runs. Each returns what it found, or raises RigError.

A board that cannot reach its broker, a disk that forgets, or a radio that sleeps would be blamed on the firmware.
Boards are interrupted to ask them, and their programs started again. Must not switch power, or write to a board.
"""

from __future__ import annotations

import json
import shlex
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

from ..config.rig.boards import BoardSpec, GatewaySpec
from ..config.rig.file import Rig
from ..config.rig.ledger import read_set_aside_boards
from ..config.rig.lock import BenchInUseError
from ..errors import RigError
from ..hardware.flashing.console import execute_program
from ..hardware.gateway.computers import require_lasting_files
from ..hardware.gateway.connection import GatewayUnreachableError, open_gateway
from .bench import BenchSpec
from .bench.new_rig import read_gateway_facts
from .bench.qualify import read_saved_findings
from .desk.lab import broker_host
from .kinds import DoctorCheck, lab_kind_for
from .readiness import WIFI_STATUS_ADVICE

JOIN_TIMEOUT_S, CONNECT_TIMEOUT_S = 15, 5
# It runs on MicroPython and on a Pi's Python. It prints "reached", "wifi STATUS", or "failed ADDRESS REASON".
REACH_PROGRAM = f"""
import socket, time
def reach(host, port, wifi):
    address = "-"
    try:
        import network
        radio = network.WLAN(0)
    except (ImportError, AttributeError):
        radio = None
    if wifi and radio:
        radio.active(True)
        if not radio.isconnected():
            try:
                if wifi[2]:
                    radio.config(txpower=wifi[2])
                radio.connect(wifi[0], wifi[1])
            except (OSError, RuntimeError):
                pass
            for _ in range({JOIN_TIMEOUT_S * 10}):
                if radio.isconnected():
                    break
                time.sleep(0.1)
            else:
                return "wifi %d" % radio.status()
        address = radio.ifconfig()[0] if hasattr(radio, "ifconfig") else address
    connection = socket.socket()
    try:
        connection.settimeout({CONNECT_TIMEOUT_S})
        connection.connect(socket.getaddrinfo(host, port)[0][-1])
        return "reached"
    except OSError as error:
        return "failed %s %s" % (address, error)
    finally:
        connection.close()
"""
# Prints the type of the file system that has the folder $1, and whether it lives in memory or can only be read.
DISK_SCRIPT = """
folder=$1; while [ ! -e "$folder" ]; do folder=$(dirname "$folder"); done
kind=$(stat -f -c %T "$folder"); echo "$kind"
if [ "$kind" = tmpfs ] || [ "$kind" = ramfs ]; then echo memory
elif findmnt -no OPTIONS -T "$folder" | grep -q '^ro,'; then echo read-only
fi
"""
# Prints the interface that leads to the address $1, and then what `iw` says of its power saving, if it is a radio.
RADIO_SCRIPT = """
routes=$(ip -o route get "$1"; ip -o route show default)
device=$(echo "$routes" | grep -o 'dev [^ ]*' | grep -vx 'dev lo' | head -n 1)
device=${device#dev }; echo "$device"
if command -v iw >/dev/null; then iw dev "$device" get power_save 2>/dev/null
elif [ -e "/sys/class/net/$device/wireless" ]; then echo unknown
fi; true
"""


def list_checks(rig: Rig) -> Iterator[DoctorCheck]:
    """The checks that apply to a rig with real boards."""
    yield from list_computer_checks(rig, [board.name for board in _boards_in_use(rig)])
    if any(board.model and board.mesh == "mqtt" for board in _boards_in_use(rig)):
        yield "boards' network", partial(check_boards_reach_broker, rig)
    if any(board.outlet for board in rig.boards):
        yield "times", partial(check_measured_times, rig)


def list_computer_checks(rig: Rig, boards: Sequence[str]) -> Iterator[DoctorCheck]:
    for name in (name for name in boards if name in rig.computers and rig.broker is not None):
        yield f"disk {name}", partial(check_disk, rig.gateways[name])
        yield f"radio {name}", partial(check_radio, rig, rig.gateways[name])


def describe_failures(checks: Sequence[DoctorCheck]) -> list[str]:
    """Runs the checks at once, and returns a line for each that fails."""

    def describe_failure(check: DoctorCheck) -> str:
        try:
            check[1]()
        except GatewayUnreachableError:  # that says nothing about what was to be checked
            return ""
        except RigError as error:
            return f"{check[0]}: {error}"
        return ""

    with ThreadPoolExecutor(max(1, len(checks))) as pool:
        return list(filter(None, pool.map(describe_failure, checks)))


def _boards_in_use(rig: Rig) -> list[BoardSpec]:
    set_aside_boards = read_set_aside_boards(rig.source)
    return [board for board in rig.boards if board.name not in set_aside_boards]


def _format_remote_command(spec: GatewaySpec, command: str) -> str:
    destination = f"{spec.user}@{spec.host}" if spec.user else spec.host
    return shlex.join(["ssh", "-t", *(["-p", str(spec.port)] if spec.has_port else []), destination, command])


def check_disk(spec: GatewaySpec) -> str:
    """Checks that the folder with a Pi's journal survives a power cut."""
    with closing(open_gateway(spec)) as gateway:
        require_lasting_files(gateway, spec.tools)
        kind, *problems = gateway.run(["sh", "-c", DISK_SCRIPT, "sh", spec.tools], check=False).stdout.split() or ["?"]
    if problems:
        state = "can only be read" if problems == ["read-only"] else f"is in memory ({kind})"
        raise RigError(
            f"{spec.tools} {state}, so it cannot keep a journal; in its [board.ssh], name a folder on a disk: "
            'tools = "/var/tmp/brownout"'
        )
    return f"{spec.tools} keeps files ({kind})"


def check_radio(rig: Rig, spec: GatewaySpec) -> str:
    """Checks that a Pi's Wi-Fi does not sleep, which delays single packets by up to seconds."""
    assert rig.broker is not None
    with closing(open_gateway(spec)) as gateway:
        output = gateway.run(["sh", "-c", RADIO_SCRIPT, "sh", rig.broker.host], check=False).stdout
    device, _, power_saving = output.strip().partition("\n")
    if power_saving == "unknown":
        remedy = _format_remote_command(spec, "sudo apt install iw")
        raise RigError(f"without iw, it cannot tell whether {device} sleeps: {remedy}")
    if power_saving.endswith(": on"):
        connection = f'"$(nmcli -g GENERAL.CONNECTION device show {device})"'
        command = f"sudo iw dev {device} set power_save off; sudo nmcli connection modify {connection} wifi.powersave 2"
        remedy = _format_remote_command(spec, command)
        raise RigError(f"its Wi-Fi sleeps between packets, which delays them by up to seconds: {remedy}")
    return f"{device} does not sleep" if power_saving else f"{device or 'its network'} is no radio"


def check_measured_times(rig: Rig) -> str:
    """Tells what `rig qualify` has measured. Fails if a board boots more slowly than a run allows."""
    names = {board.name for board in _boards_in_use(rig)}
    findings = {board: entry for board, entry in read_saved_findings(rig.source).items() if board in names}
    boots_s = {board: entry["boot_ms"] / 1000 for board, entry in findings.items() if entry.get("boot_ms")}
    switches_s = {board: entry["switch_ms"] / 1000 for board, entry in findings.items() if entry.get("switch_ms")}
    for board, boot_s in boots_s.items():
        if boot_s > (allowed_s := rig.boots_within_s(board, boot_s)):
            raise RigError(
                f"{board} takes {boot_s:.0f} s to boot, and may take {allowed_s:g}; in its [[board]], set: "
                f"boots_within_s = {2 * boot_s:.0f}"
            )
    parts = [
        f"the slowest {what} takes {max(times_s.values()):.1f} s ({max(times_s, key=times_s.__getitem__)})"
        for what, times_s in (("boot", boots_s), ("switch", switches_s))
        if times_s
    ]
    parts += [
        f"the switch of {board} acts {entry['late_ms'] / 1000:.1f} s after its answer"
        for board, entry in findings.items()
        if entry.get("late_ms")
    ]
    return "; ".join(parts) or "not measured yet: brownout rig qualify"


def check_boards_reach_broker(rig: Rig) -> str:
    """Has each board join its network, and connect to the address that a run would give it."""
    boards = [board for board in _boards_in_use(rig) if board.model and board.mesh == "mqtt"]
    with ExitStack() as stack:
        try:
            lab = stack.enter_context(lab_kind_for(rig).open_lab("rig doctor"))
        except BenchInUseError as error:
            return f"not tested: {error}"
        if isinstance(rig.place, BenchSpec):
            addresses = {board.name: lab.broker_address(board.name) for board in boards}
        else:  # a desk has a broker only during a run, so a bare socket stands at its address
            addresses = dict.fromkeys([board.name for board in boards], _listen_at_desk(rig, stack))
        with suppress(RigError):  # this waits for a gateway's ports; a busy one is named with its board below
            lab.require_free_ports([board.name for board in boards if not board.computer])
        with ThreadPoolExecutor(len(boards)) as pool:
            ask = partial(_ask_board, rig, lab.serial_port, addresses)
            answers = dict(zip([board.name for board in boards], pool.map(ask, boards), strict=True))
    boards_by_problem: dict[str, list[str]] = {}
    for name, answer in answers.items():
        if answer.startswith(("wifi ", "failed ")):
            boards_by_problem.setdefault(_explain_answer(answer, addresses[name][0]), []).append(name)
    if boards_by_problem:
        problems = "; ".join(f"{', '.join(names)} {problem}" for problem, names in boards_by_problem.items())
        has_no_path = any(answer.startswith("failed ") for answer in answers.values())
        raise RigError(problems + (f". {suggest_broker_address(rig, addresses)}" if has_no_path else ""))
    reached = [name for name, answer in answers.items() if answer == "reached"]
    parts = [f"{', '.join(reached)} reached {addresses[reached[0]][0]}"] if reached else []
    return "; ".join([*parts, *(f"{name} not tested: {text}" for name, text in answers.items() if text != "reached")])


def _listen_at_desk(rig: Rig, stack: ExitStack) -> tuple[str, int]:
    host = broker_host(rig, allow_loopback=False)
    try:
        return host, stack.enter_context(socket.create_server((host, 0))).getsockname()[1]
    except OSError as error:
        raise RigError(f"`host` of [broker], {host}, is no address of this machine: {error.strerror}") from error


def _ask_board(
    rig: Rig, port_for_board: Callable[[str], str], addresses: Mapping[str, tuple[str, int]], board: BoardSpec
) -> str:
    """Returns what REACH_PROGRAM prints, or why it could not be run."""
    wifi = None
    if rig.wifi is not None and not board.computer:
        txpower = board.txpower_dbm or rig.wifi.get("txpower") or 0
        wifi = [rig.wifi["ssid"], rig.wifi["password"], txpower if board.model.startswith("esp32") else int(txpower)]
    host, port = addresses[board.name]
    program = f"{REACH_PROGRAM}print(reach({json.dumps(host)}, {port}, {wifi!r}))\n"
    try:
        if board.computer:
            with closing(open_gateway(rig.gateways[board.name])) as gateway:
                return gateway.run(["python3", "-IS", "-c", program], timeout_s=3 * CONNECT_TIMEOUT_S).stdout.strip()
        output, error_output = execute_program(board.name, port_for_board(board.name), program, restart=True)
    except RigError as error:
        return str(error)
    return (output + error_output).strip().rpartition("\n")[2]


def _explain_answer(answer: str, host: str) -> str:
    kind, detail, *reason = answer.split(" ", 2)
    if kind == "wifi":
        return f"cannot join the Wi-Fi: {WIFI_STATUS_ADVICE.get(detail, f'its status is {detail}')}"
    return f"cannot reach {host}{'' if detail == '-' else f' from {detail}'}: {' '.join(reason)}"


def suggest_broker_address(rig: Rig, addresses: Mapping[str, tuple[str, int]]) -> str:
    """What to try if boards are on their network, and do not get to the broker."""
    if not isinstance(rig.place, BenchSpec):
        return 'If no firewall of this machine blocks them, name the address that they can reach: [broker] host = "..."'
    assert rig.broker is not None
    spec, ports = rig.gateways[rig.place.broker.gateway], [port for _host, port in addresses.values()]
    port_range = f"{min(ports)}:{max(ports)}" if len(ports) > 1 else str(ports[0])
    firewall = _format_remote_command(spec, f"sudo ufw allow {port_range}/tcp")
    advice = f"Keep them out of a guest network, and open the ports if the gateway has a firewall: {firewall}"
    with suppress(RigError), closing(open_gateway(spec)) as gateway:
        if others := [address for address in read_gateway_facts(gateway).candidates if address != rig.broker.host]:
            return (
                f'If they are on the network of {others[0]}, set host = "{others[0]}" and through_ssh = true in '
                f"[broker], and run: brownout rig setup --install. Otherwise: {advice}"
            )
    return advice
