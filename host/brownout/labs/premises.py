"""Checks what a verdict rests on, for `rig doctor`, the setup and runs. Each returns what it found, or raises RigError.

A board that cannot reach its broker, a disk that forgets, or a radio that sleeps would be blamed on the firmware.
Boards are interrupted to ask them, and their programs started again. Must not switch power, or write to a board.
"""

from __future__ import annotations

import json
import re
import shlex
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from functools import partial

from ..config.rig.boards import BoardSpec, GatewaySpec, load_board_model
from ..config.rig.file import Rig
from ..config.rig.ledger import read_set_aside_boards
from ..config.rig.lock import BenchInUseError
from ..errors import RigError
from ..hardware.flashing.board_output import join_problems, list_passwords, make_line_safe
from ..hardware.flashing.console import execute_program
from ..hardware.flashing.fitness import FITNESS_CODE, read_fitness
from ..hardware.flashing.install_advice import format_install_advice, format_remedy
from ..hardware.flashing.prompt import UnresponsiveError
from ..hardware.flashing.releases import PRINT_RELEASE_CODE, describe_old_release
from ..hardware.gateway.computers import require_lasting_files
from ..hardware.gateway.connection import GatewayUnreachableError, open_gateway
from ..hardware.gateway.wifi_profiles import require_lasting_wifi
from .bench import BenchSpec
from .bench.new_rig import read_gateway_facts
from .bench.qualify import read_saved_findings
from .desk.lab import broker_host
from .kinds import DoctorCheck, NotTestedError, SkippedCheck, lab_kind_for
from .lab import Lab
from .readiness import WIFI_STATUS_ADVICE

JOIN_TIMEOUT_S = 10  # the firmware begins anew after this long, so a slower network is of no use to it
CONNECT_TIMEOUT_S = 5
ROUTE_TRIES, ROUTE_PAUSE_S = 3, 2  # a board that has just got power may have no route yet
REACH_TIMEOUT_S = ROUTE_TRIES * (CONNECT_TIMEOUT_S + ROUTE_PAUSE_S)
ANSWER_TIMEOUT_S = JOIN_TIMEOUT_S + REACH_TIMEOUT_S + 20  # looking up a name has no limit of its own
REACH_ANSWER = re.compile(r"^(?:reached|wifi -?\d+|failed \S+ .*)$", re.MULTILINE)  # a timer may print around it
# It runs on MicroPython and on a Pi's Python. It prints "reached", "wifi STATUS", or "failed ADDRESS REASON".
REACH_PROGRAM = f"""
import errno, socket, time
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
    for tries_left in range({ROUTE_TRIES - 1}, -1, -1):
        connection = socket.socket()
        try:
            connection.settimeout({CONNECT_TIMEOUT_S})
            connection.connect(socket.getaddrinfo(host, port)[0][-1])
            return "reached"
        except OSError as error:
            if error.errno != errno.EHOSTUNREACH or not tries_left:
                return "failed %s %s" % (address, error)
        finally:
            connection.close()
        time.sleep({ROUTE_PAUSE_S})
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
    if _boards_on_serial_only(rig):
        yield "serial boards", partial(check_serial_boards_answer, rig)
    if any(board.outlet for board in rig.boards):
        yield "times", partial(check_measured_times, rig)


def list_computer_checks(rig: Rig, boards: Sequence[str]) -> Iterator[DoctorCheck]:
    for name in (name for name in boards if name in rig.computers and rig.broker is not None):
        yield f"disk {name}", partial(check_disk, rig.gateways[name], bool(rig.board(name).outlet))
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


def _boards_on_serial_only(rig: Rig) -> list[BoardSpec]:
    return [board for board in _boards_in_use(rig) if board.model and board.mesh != "mqtt" and not board.computer]


def _format_remote_command(spec: GatewaySpec, command: str) -> str:
    destination = f"{spec.user}@{spec.host}" if spec.user else spec.host
    return shlex.join(["ssh", "-t", *(["-p", str(spec.port)] if spec.has_port else []), destination, command])


def check_disk(spec: GatewaySpec, has_outlet: bool = False) -> str:
    """Checks that the folder with a Pi's journal survives a power cut, and with an outlet also its Wi-Fi profile."""
    with closing(open_gateway(spec)) as gateway:
        require_lasting_files(gateway, spec.tools)
        if has_outlet:
            require_lasting_wifi(gateway)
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
    return "; ".join(parts) or SkippedCheck("not measured yet: brownout rig qualify")


@dataclass(frozen=True)
class _Answer:
    """What a board said to a program. text: its last line, or with `is_missing`, why there is none."""

    text: str
    is_missing: bool = False
    has_failed: bool = False  # the board has shown that it does not work
    warning: str = ""


def check_boards_reach_broker(rig: Rig) -> str:
    """Has each board join its network, and connect to the address that a run would give it."""
    boards = [board for board in _boards_in_use(rig) if board.model and board.mesh == "mqtt"]
    with ExitStack() as stack:
        lab = _open_lab(rig, stack)
        if isinstance(rig.place, BenchSpec):
            addresses = {board.name: lab.broker_address(board.name) for board in boards}
        else:  # a desk has a broker only during a run, so a bare socket stands at its address
            addresses = dict.fromkeys([board.name for board in boards], _listen_at_desk(rig, stack))
        answers = _ask_boards(rig, lab, boards, lambda board: _build_reach_program(rig, board, *addresses[board.name]))
    reached, has_no_path = [], False
    boards_by_problem: dict[str, list[str]] = {}
    for name, answer in answers.items():
        if answer.text == "reached":
            reached.append(name)
        elif answer.text.startswith(("wifi ", "failed ")):
            boards_by_problem.setdefault(_explain_answer(answer.text, addresses[name][0]), []).append(name)
            has_no_path = has_no_path or answer.text.startswith("failed ")
        else:  # the program itself has failed, if it has run at all
            answers[name] = replace(answer, is_missing=True)
    if boards_by_problem:
        problems = "; ".join(f"{', '.join(names)} {problem}" for problem, names in boards_by_problem.items())
        problems += f". {suggest_broker_address(rig, addresses)}" if has_no_path else ""
        raise RigError(join_problems([problems, *_list_remarks(answers)]))
    return _conclude(f"{', '.join(reached)} reached {addresses[reached[0]][0]}" if reached else "", answers)


def check_serial_boards_answer(rig: Rig) -> str:
    """Asks each board that uses only its cable for its prompt. A frozen board still has a port."""
    with ExitStack() as stack:
        answers = _ask_boards(rig, _open_lab(rig, stack), _boards_on_serial_only(rig), lambda _board: "")
    answering = [name for name, answer in answers.items() if not answer.is_missing]
    return _conclude(f"{', '.join(answering)} gave a prompt" if answering else "", answers)


def _open_lab(rig: Rig, stack: ExitStack) -> Lab:
    try:
        return stack.enter_context(lab_kind_for(rig).open_lab("rig doctor"))
    except BenchInUseError as error:
        raise NotTestedError(f"not tested: {error}") from error


def _list_remarks(answers: Mapping[str, _Answer]) -> list[str]:
    warnings = [f"warning: {name}: {answer.warning}" for name, answer in answers.items() if answer.warning]
    return warnings + [
        answer.text if answer.has_failed else f"{name} not tested: {answer.text}"
        for name, answer in answers.items()
        if answer.is_missing
    ]


def _conclude(success: str, answers: Mapping[str, _Answer]) -> str:
    """Returns a check's result. Raises RigError if a board has failed, or NotTestedError if one gave no answer."""
    result = join_problems([*filter(None, [success]), *_list_remarks(answers)])
    if any(answer.has_failed for answer in answers.values()):
        raise RigError(result)
    if missing_boards := [name for name, answer in answers.items() if answer.is_missing]:
        raise NotTestedError(result, missing_boards)
    return result


def _listen_at_desk(rig: Rig, stack: ExitStack) -> tuple[str, int]:
    host = broker_host(rig, allow_loopback=False)
    try:
        return host, stack.enter_context(socket.create_server((host, 0))).getsockname()[1]
    except OSError as error:
        raise RigError(f"`host` of [broker], {host}, is no address of this machine: {error.strerror}") from error


def _build_reach_program(rig: Rig, board: BoardSpec, host: str, port: int) -> str:
    wifi = None
    if rig.wifi is not None and not board.computer:
        txpower = board.txpower_dbm or rig.wifi.get("txpower") or 0
        wifi = [rig.wifi["ssid"], rig.wifi["password"], txpower if board.model.startswith("esp32") else int(txpower)]
    return f"{REACH_PROGRAM}print(reach({json.dumps(host)}, {port}, {wifi!r}))\n"


def _ask_boards(
    rig: Rig, lab: Lab, boards: Sequence[BoardSpec], program_for: Callable[[BoardSpec], str]
) -> dict[str, _Answer]:
    """Runs a program on each of these boards, all at once."""
    chips = [board.name for board in boards if not board.computer]
    with suppress(RigError):  # this waits for a gateway's ports; a busy one is named in its board's answer
        lab.require_free_ports(chips)
        if lab.ports_appear_late:  # a weak gateway opens them one after the other
            lab.wait_for_ports(chips)
    with ThreadPoolExecutor(len(boards)) as pool:
        answers = pool.map(lambda board: _ask_board(rig, lab, board, program_for(board)), boards)
        return dict(zip([board.name for board in boards], answers, strict=True))


def _ask_board(rig: Rig, lab: Lab, board: BoardSpec, program: str) -> _Answer:
    model, secrets = load_board_model(board.model), list_passwords(rig.wifi)
    gateway_spec = rig.gateways.get(board.gateway)
    local_port = board.port if gateway_spec is None or gateway_spec.transport == "local" else ""
    try:
        if board.computer:
            with closing(open_gateway(rig.gateways[board.name])) as gateway:
                result = gateway.run(["python3", "-IS", "-c", program], timeout_s=REACH_TIMEOUT_S + 10)
            return _Answer(result.stdout.strip())
        output, error_output = execute_program(
            board.name,
            lab.serial_port(board.name),
            FITNESS_CODE + PRINT_RELEASE_CODE + program,
            baud_rate=board.console_baud_rate,
            secrets=secrets,
            must_restart=True,
            timeout_s=ANSWER_TIMEOUT_S,
        )
    except UnresponsiveError as error:
        remedy = format_remedy(error.output, model, local_port)
        return _Answer(
            error.output.explain(error.problem, remedy), is_missing=True, has_failed=error.output.has_lasting_trouble
        )
    except RigError as error:
        return _Answer(str(error), is_missing=True)
    fitness = read_fitness(output)
    if problem := fitness.describe_problem(model, board.name, local_port):
        return _Answer(f"{board.name}: {problem}", is_missing=True, has_failed=True)
    reach_answer = REACH_ANSWER.search(output)
    last_line = reach_answer[0] if reach_answer else (output + error_output).strip().rpartition("\n")[2]
    warning = describe_old_release(output, format_install_advice(model, board.name, local_port))
    return _Answer(
        make_line_safe(last_line, secrets), warning=warning or fitness.warning or fitness.describe_unused_psram(model)
    )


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
