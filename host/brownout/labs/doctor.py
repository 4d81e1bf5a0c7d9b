"""Checks what a rig needs. Each function returns what it found, or raises RigError with advice.

Must not change anything, and must not keep a port or a connection open.
"""

from __future__ import annotations

import importlib.util
import json
import os
import shutil
import socket
from contextlib import closing
from pathlib import Path
from typing import cast

from ..config.rig.boards import NETWORK_PORT_PREFIXES, BoardSpec, GatewaySpec
from ..config.rig.file import Rig
from ..config.rig.ledger import read_set_aside_boards
from ..config.rig.outlets import OutletsSpec, open_outlets
from ..config.rig.wired import describe_missing_wifi
from ..contracts import Adjustable
from ..errors import RigError, extra_install_command
from ..hardware.flashing.build import compiler_version
from ..hardware.gateway.computers import NFT_ADVICE, find_nft_prefix, find_remote_micropython
from ..hardware.gateway.connection import LocalGateway, SshGateway, open_gateway
from ..hardware.gateway.setup import LEASE_TOOL, SERIAL_TOOL, missing_netem_warning
from ..hardware.transport.cable import open_port
from ..util.interpreter import describe_passed_over, require_interpreter
from ..util.mosquitto import NOT_INSTALLED, describe_mosquitto_problem, find_mosquitto
from .bench import AccessPointSpec, BenchSpec, runs_only_servers
from .bench.hub_discovery import open_wired_outlets
from .bench.owner_script import network_tools_used
from .bench.power import PowerSwitch
from .bench.qualify import qualification_path, unproven_outlets
from .bench.supply import TOLERANCE_V
from .virtual.lab import VirtualLab
from .virtual.switches import lab_gateway_spec

SYSTEM_PATH = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])
ANSWER_TIMEOUT_S = 10.0
UNUSED_PORT, REFUSAL_TIMEOUT_S = 47_113, 2.0
OUTLET_STATES = {True: "on", False: "off", None: "unknown"}


def check_compiler() -> str:
    return compiler_version()


def find_micropython() -> str:
    return require_interpreter().path


def check_micropython() -> str:
    return "; ".join([require_interpreter().describe(), *describe_passed_over()])


def check_broker_installed() -> str:
    """Starts mosquitto as a lab does. If that fails, a lab uses iotcore, and the result says why."""
    problem = describe_mosquitto_problem()
    if not problem:
        return str(find_mosquitto())
    if importlib.util.find_spec("iotcore") is not None:
        return f"iotcore ({problem})" if problem == NOT_INSTALLED else f"iotcore, because {problem}"
    if problem == NOT_INSTALLED:
        raise RigError(f"no MQTT broker: install mosquitto, or {extra_install_command('virtual')}")
    raise RigError(f"no MQTT broker: {problem}; or install iotcore with: {extra_install_command('virtual')}")


def check_sshd() -> str:
    """A missing sshd is not a failure: the gateway is then local, and the result says so."""
    program = shutil.which("sshd", path=SYSTEM_PATH)
    return program or "none: the gateway of the lab will be local (openssh-server is not installed)"


def check_lab(directory: Path) -> str:
    description = VirtualLab.attach(directory).description
    with closing(open_gateway(lab_gateway_spec(description))) as gateway:
        gateway.run([str(description["labctl"]), "status"])
    return f"runs in {directory}, its gateway answers over {gateway.transport}"


def check_serial_port(board: BoardSpec) -> str:
    open_port(board.port, 115_200).close()
    return board.port


def check_port_at_gateway(rig: Rig, board: BoardSpec) -> str:
    """Checks that the serial port of a bench's board exists on its gateway."""
    with closing(open_gateway(rig.gateways[board.gateway])) as connection:
        if board.port.startswith(NETWORK_PORT_PREFIXES):
            connection.run([f"{rig.gateways[board.gateway].tools}/{SERIAL_TOOL}", "look", board.port])
        elif connection.run(["test", "-c", board.port], check=False).exit_code:
            raise RigError(
                f"no serial port {board.port} on gateway {board.gateway}; is {board.name} powered and plugged in?"
            )
        elif connection.run(["test", "-w", board.port], check=False).exit_code:
            raise RigError(
                f"no permission for {board.port} on gateway {board.gateway}; brownout rig setup --install grants it"
            )
    return f"{board.port} on {board.gateway}"


def check_computer(rig: Rig, board: BoardSpec) -> str:
    """Checks that a board that is a computer answers, has its interpreter, and runs its systemd unit."""
    with closing(open_gateway(rig.gateways[board.gateway])) as connection:
        _path, version = find_remote_micropython(connection)
        if connection.run(["test", "-c", board.port], check=False).exit_code:
            raise RigError(f"{version} on {board.name}, and no port: brownout rig setup-gateway {board.name}")
    return f"{version} at {rig.gateways[board.gateway].host}"


def check_pi_for_servers(rig: Rig, name: str) -> str:
    """Checks what only servers need of a Pi. So this fails only on a rig that is meant for them."""
    with closing(open_gateway(rig.gateways[name])) as connection:
        problems = [] if find_nft_prefix(connection) is not None else [f"{NFT_ADVICE}, if nftables is installed"]
        # The address of the Pi itself, unless the rig file names another, is the one at which SSH has reached it.
        ssh_ends = connection.run(["sh", "-c", 'echo "$SSH_CONNECTION"']).stdout.split()
    address = rig.board(name).address or (ssh_ends[-2] if len(ssh_ends) >= 4 else "")
    if address and not _is_port_unfiltered(address):
        problems.append(
            f"a firewall or a missing route keeps this computer from the ports of {address}, so a server would look"
            " dead; with ufw, run there: sudo ufw allow from YOUR_NETWORK/24"
        )
    if problems and runs_only_servers(rig):
        raise RigError("; ".join(problems))
    return f"only if it is to run servers: {'; '.join(problems)}" if problems else "may use nft, and has no firewall"


def _is_port_unfiltered(address: str) -> bool:
    """A machine refuses a connection to a port at which nothing listens. A firewall drops it, or rejects it by ICMP."""
    try:
        socket.create_connection((address, UNUSED_PORT), REFUSAL_TIMEOUT_S).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


def check_qualification(rig: Rig) -> str:
    """Checks the result of `brownout rig qualify`."""
    boards_in_use = {board.name for board in rig.boards} - set(read_set_aside_boards(rig.source))
    unproven_reasons = {
        board: reason for board, reason in unproven_outlets(rig.source).items() if board in boards_in_use
    }
    if unproven_reasons:
        raise RigError("; ".join(f"{board} {reason}" for board, reason in unproven_reasons.items()))
    if not qualification_path(rig.source).exists():
        raise RigError("its switches have not been verified: brownout rig qualify")
    return str(qualification_path(rig.source))


def check_wifi(rig: Rig) -> str:
    """Checks that boards that need Wi-Fi are given a network."""
    if problem := describe_missing_wifi(rig):
        raise RigError(problem)
    return "no board needs it" if rig.wifi is None else f"boards join {rig.wifi['ssid']}"


def check_link_proxy(rig: Rig) -> str:
    """Checks that a bench's proxy runs, and tells which boards are logged in through it."""
    links = cast("BenchSpec", rig.place).links
    with closing(open_gateway(rig.gateways[links.gateway])) as connection:
        result = connection.run([links.control, "link", "state"], check=False)
    if result.exit_code:
        raise RigError(f"{result.stderr.strip()[-200:]}; brownout rig setup --install installs and starts it")
    connected = [board for board, is_connected in json.loads(result.stdout)["connected"].items() if is_connected]
    return f"logged in: {', '.join(connected)}" if connected else "running; no board is connected to it just now"


def check_nftables(rig: Rig) -> str:
    """Checks that the gateways' users may run nft."""
    names = [name for name in rig.gateways if "nft" in network_tools_used(rig, name)]
    for name in names:
        with closing(open_gateway(rig.gateways[name])) as connection:
            result = connection.run(["nft", "list tables"], check=False)
        if result.exit_code:
            raise RigError(
                f"{name}: {result.stderr.strip()[-200:]}; install nftables, then brownout rig setup --install"
            )
    return f"may be used on {', '.join(names)}"


def check_switch(rig: Rig, spec: OutletsSpec) -> str:
    """Checks that a switch answers, and tells how its boards' outlets are set."""
    feeds = [(board.name, *board.outlet.rpartition("/")[::2]) for board in rig.boards]
    numbers = {name: int(number) for name, switch, number in feeds if switch == spec.name}
    if not numbers:
        return "it powers no board"
    with closing(open_gateway(rig.gateways[spec.gateway]) if spec.gateway else LocalGateway()) as gateway:
        states = PowerSwitch(gateway, open_wired_outlets(spec, gateway, rig.boards)).read_outlets([*numbers.values()])
    return ", ".join(f"{name} {OUTLET_STATES[states[number]]}" for name, number in numbers.items())


def check_gateway(spec: GatewaySpec) -> str:
    with closing(open_gateway(spec)) as connection:
        duration_ms = connection.run(["true"]).duration_ms
    return f"answers over {connection.transport} in {duration_ms:.0f} ms"


def check_supply(rig: Rig, spec: OutletsSpec) -> str:
    """Checks that a supply gives each of its boards either the rig's voltage or none."""
    outlets = cast("Adjustable", open_outlets(spec))
    feeds = [(board.name, *board.outlet.rpartition("/")[::2]) for board in rig.boards]
    outlet_numbers = {name: int(number) for name, switch, number in feeds if switch == spec.name}
    gateway = open_gateway(rig.gateways[spec.gateway]) if spec.gateway else LocalGateway()
    with closing(gateway):
        power_switch = PowerSwitch(gateway, outlets)
        readings = {
            name: outlets.measured(power_switch.run(outlets.measure(number)).stdout, number)
            for name, number in outlet_numbers.items()
        }
    summary = ", ".join(f"{name} has {reading.volts:.2f} V" for name, reading in readings.items())
    if any(min(reading.volts, abs(reading.volts - outlets.volts)) > TOLERANCE_V for reading in readings.values()):
        raise RigError(f"{summary}, but the rig file says {outlets.volts:g}: brownout heal restores that")
    return summary or "it powers no board"


def check_netem(rig: Rig, gateway_name: str) -> str:
    """Checks that a gateway's kernel supports the faults that the rig file assigns to tc."""
    with closing(open_gateway(rig.gateways[gateway_name])) as connection:
        problem = missing_netem_warning(connection, rig.gateways[gateway_name].tools)
    if problem:
        raise RigError(problem)
    return f"the kernel of {gateway_name} has it"


def check_access_point(rig: Rig, spec: AccessPointSpec) -> str:
    """Checks that hostapd answers and that its access point is on."""
    with closing(open_gateway(rig.gateways[spec.gateway])) as connection:
        tool = f"{rig.gateways[spec.gateway].tools}/{LEASE_TOOL}"
        output = connection.run([tool, "counts", f"air,{spec.device}"]).stdout
    if output.strip() != "{}":
        raise RigError(f"{spec.device} on {spec.gateway} is off; if a run left it off, brownout heal switches it on")
    return f"{spec.device} on {spec.gateway} is on"


def check_bench_broker(rig: Rig) -> str:
    """Checks the broker by the way that runs take to it, which may lead through a jump host."""
    assert rig.broker is not None
    if isinstance(rig.place, BenchSpec):
        with closing(open_gateway(rig.gateways[rig.place.broker.gateway])) as gateway:
            if isinstance(gateway, SshGateway) and (gateway.login.is_indirect or rig.place.broker.through_ssh):
                gateway.open_tcp_channel(rig.broker.host, rig.broker.port).close()
                return f"{rig.broker.host}:{rig.broker.port}"
    return check_broker_reachable(rig.broker.host, rig.broker.port)


def check_broker_reachable(host: str, port: int) -> str:
    try:
        socket.create_connection((host, port), ANSWER_TIMEOUT_S).close()
    except OSError as error:
        raise RigError(f"no MQTT broker answers at {host}:{port} ({error}); is it running?") from None
    return f"{host}:{port}"
