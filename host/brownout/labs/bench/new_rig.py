"""Writes the rig file of a bench with one gateway, from what was found there. Must not ask or switch anything."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ...config.faults.kinds import BROKER_FAULTS
from ...config.rig.boards import COMPUTER_MODEL, FIRST_LINK_PORT, BoardSpec, GatewaySpec, load_board_model
from ...config.rig.usb_ports import can_reset_by_rts
from ...config.rig.wired import desk_fault_support
from ...contracts import Gateway, Support
from ...errors import RigError
from ...hardware.gateway.setup import SERIAL_TOOL
from ...util.toml_writer import format_table
from .hub_discovery import HubPort

HEADER = """\
# Written by `brownout rig new --bench`. docs/reference/rig-file.md explains every key.
[rig]
name = "bench"
rung = "bench"
fit_campaigns = true  # a campaign that names more boards runs with these, and says so
"""
PLAIN_COMMENT = """\
# tls = false: the board has no memory for TLS, and uses plain MQTT with its own password and access list. Whoever can
# read its Wi-Fi traffic can learn that password, and act as that board. See docs/concepts/security.md.
"""
FAULTS_COMMENT = "# What this wiring can do. `brownout campaign list` shows which campaigns that allows.\n"
BROKER_PORT = 8883


@dataclass(frozen=True)
class GatewayFacts:
    """address: its IPv4 address, since boards cannot look up names such as pi.local. home: that of its user."""

    address: str
    home: str
    has_nftables: bool


def read_gateway_facts(gateway: Gateway) -> GatewayFacts:
    script = 'printf "%s\\n" "$HOME" "$SSH_CONNECTION" "$(command -v nft)"; ip -4 -o address show scope global || true'
    home, connection, nft, *interfaces = gateway.run(["sh", "-c", script]).stdout.split("\n")
    # First choice: the address at which this machine has reached it.
    addresses = [*connection.split()[2:3], *re.findall(r"\binet ([\d.]+)", "\n".join(interfaces))]
    usable = [address for address in addresses if ":" not in address and not ipaddress.ip_address(address).is_loopback]
    if not usable:
        raise RigError(f"gateway {gateway.name}: it has no IPv4 address at which boards could reach it")
    return GatewayFacts(usable[0], home.rstrip("/"), bool(nft))


def format_bench_rig_file(
    gateway: GatewaySpec,
    facts: GatewayFacts,
    boards: Sequence[BoardSpec],
    hub_ports: Mapping[str, HubPort],
    wifi: Mapping[str, str] | None,
    pis: Sequence[GatewaySpec] = (),
) -> str:
    """hub_ports: board -> the port that is known to switch it. pis: the logins of further boards, with their names."""
    hubs = sorted({port.hub for port in hub_ports.values()})
    hub_names = {hub: f"hub{number}" for number, hub in enumerate(hubs, 1)}
    outlets = {board: f"{hub_names[port.hub]}/{port.number}" for board, port in hub_ports.items()}
    uses_nftables = facts.has_nftables and bool(boards)  # a firewall would also cut the SSH connection to a Pi
    broker = {"host": facts.address, "port": BROKER_PORT, "gateway": gateway.name}
    links = {"gateway": gateway.name, "control": f"{facts.home}/.brownout/links/bin/linkctl"}
    sections = [
        HEADER,
        *([format_table("[wifi]", wifi)] if wifi else []),
        format_table(f"[gateway.{gateway.name}]", {"transport": "ssh", **gateway.login_keys, "tools": gateway.tools}),
        format_table("[broker]", broker | {"ca": "secrets/ca.pem", "passwords": "secrets/passwords.json"}),
        format_table("[links]", links | {"isolate": "nftables-port" if uses_nftables else "proxy"}),
        *(
            format_table(f"[power.{name}]", {"driver": "uhubctl", "gateway": gateway.name, "device": hub})
            for hub, name in hub_names.items()
        ),
    ]
    platforms = {load_board_model(board.model).platform for board in boards}
    if "esp32" in platforms:
        sections.append(format_table("[jig]", {"reset": [f"{gateway.tools}/{SERIAL_TOOL}", "reset", "{port}"]}))
    if not all(board.tls for board in boards):
        sections.append(PLAIN_COMMENT)
    for mqtt_port, board in enumerate(boards, FIRST_LINK_PORT):
        keys = {"name": board.name, "model": board.model or None, "gateway": gateway.name, "port": board.port}
        options = {"mesh": None if board.mesh == "mqtt" else board.mesh, "tls": None if board.tls else False}
        sections.append(
            format_table("[[board]]", keys | {"outlet": outlets.get(board.name), "mqtt_port": mqtt_port} | options)
        )
    for mqtt_port, pi in enumerate(pis, FIRST_LINK_PORT + len(boards)):
        sections.append(
            format_table("[[board]]", {"name": pi.name, "model": COMPUTER_MODEL, "mqtt_port": mqtt_port})
            + format_table("[board.ssh]", {**pi.login_keys, "tools": pi.tools})
        )
    # Power faults are listed for Pis too, so that giving them outlets is enough. They hit only boards that have one.
    wired_boards = [BoardSpec(board.name, outlet=outlets.get(board.name, "")) for board in boards]
    support = desk_fault_support(wired_boards or [BoardSpec("pi", outlet="any/1")], (), {})
    support |= dict.fromkeys((*BROKER_FAULTS, *(["isolate"] if uses_nftables else [])), Support.PHYSICAL)
    has_only_reset_pins = platforms == {"esp32"} and not pis and all(map(can_reset_by_rts, boards))
    support["reset"] = Support.PHYSICAL if has_only_reset_pins else Support.INJECTED
    faults = {kind: str(level) for kind, level in support.items() if level is not Support.ABSENT}
    return "\n".join([*sections, FAULTS_COMMENT + format_table("[faults]", faults)])
