"""Writes the rig file of a bench with one gateway, from what was found there. Must not ask or switch anything."""

from __future__ import annotations

import ipaddress
import itertools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ...config.faults.kinds import BROKER_FAULTS
from ...config.rig.boards import (
    COMPUTER_MODEL,
    FIRST_LINK_PORT,
    BoardSpec,
    GatewaySpec,
    load_board_model,
)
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
fit_campaigns = true  # a campaign that names more boards runs with these, and says so
"""
PLAIN_COMMENT = """\
# tls = false: the board has no memory for TLS, and uses plain MQTT with its own password and access list. Whoever can
# read its Wi-Fi traffic can learn that password, and act as that board. See docs/concepts/security.md.
"""
FAULTS_COMMENT = "# What this wiring can do. `brownout campaign list` shows which campaigns that allows.\n"
BROKER_PORT = 8883
# Interfaces of VPNs and containers, where no board is. Tailscale also shows by its range of addresses.
TUNNEL_PATTERN = re.compile(
    r"(tailscale|wg|tun|tap|zt|nebula|ppp|wt|nordlynx|docker|veth|virbr|podman|cni|br-[0-9a-f]{12})"
)
SHARED_ADDRESS_SPACE = ipaddress.ip_network("100.64.0.0/10")
# Prints three lines of facts. Then come the addresses, the default route, the sockets, the ports in the configuration
# of the owner's mosquitto, and those of an earlier setup, which are not in anybody's way.
FACTS_SCRIPT = """
printf "%s\\n" "$HOME" "$SSH_CONNECTION" "$(command -v nft)"
ip -4 -o address show scope global; ip -4 -o route show default; cat /proc/net/tcp /proc/net/tcp6
folder=${ROOT-}/etc/mosquitto
grep -hE --exclude=brownout.conf '^ *(listener|port) ' "$folder"/mosquitto.conf "$folder"/conf.d/*.conf
grep -h '^listener' "$folder"/brownout.conf "$folder"/conf.d/brownout.conf | sed 's/^/own /'
python3 -IS -c 'import json, sys
for port in json.load(open(sys.argv[1]))["ports"].values(): print("own listener", port)' ~/.brownout/links/settings.json
true"""


@dataclass(frozen=True)
class GatewayFacts:
    """What the rig file needs to know of a gateway."""

    address: str  # for the boards: an IPv4 address, since they cannot look up names such as pi.local
    home: str  # of its user
    has_nftables: bool
    candidates: tuple[str, ...] = field(default=(), compare=False)  # addresses that boards might reach, the best first
    ssh_address: str = field(default="", compare=False)  # where this machine has reached it, if that is IPv4
    taken_ports: frozenset[int] = frozenset()  # by programs other than Brownout's

    @property
    def is_address_in_doubt(self) -> bool:
        """Whether this machine comes by another way than the boards, and there are several that they might take."""
        return self.ssh_address not in ("", *self.candidates) and len(self.candidates) > 1


def read_gateway_facts(gateway: Gateway) -> GatewayFacts:
    home, connection, nft, details = gateway.run(["sh", "-c", FACTS_SCRIPT]).stdout.split("\n", 3)
    devices = {address: device for device, address in re.findall(r"^\d+: (\S+)\s+inet ([\d.]+)", details, re.MULTILINE)}
    default_devices = re.findall(r"^default .*?\bdev (\S+)", details, re.MULTILINE)
    reached = [
        text for text in connection.split()[2:3] if ":" not in text and not ipaddress.ip_address(text).is_loopback
    ]
    # First choice: the address at which this machine has reached it. Then the one that leads to the router.
    addresses = list(
        dict.fromkeys([*reached, *sorted(devices, key=lambda address: devices[address] not in default_devices)])
    )
    if not addresses:
        raise RigError(f"gateway {gateway.name}: it has no IPv4 address at which boards could reach it")
    candidates = tuple(address for address in addresses if not _is_tunnel(address, devices.get(address, "")))
    best_address = (*candidates, *addresses)[0]
    return GatewayFacts(best_address, home.rstrip("/"), bool(nft), candidates, "".join(reached), _taken_ports(details))


def _is_tunnel(address: str, device: str) -> bool:
    is_usual_device = device.startswith(("eth", "en", "wl"))
    return bool(TUNNEL_PATTERN.match(device)) or (
        not is_usual_device and ipaddress.ip_address(address) in SHARED_ADDRESS_SPACE
    )


def _taken_ports(details: str) -> frozenset[int]:
    listening = {int(port, 16) for port in re.findall(r":([0-9A-F]{4}) [0-9A-F]+:0000 0A ", details)}
    own = {int(port) for port in re.findall(r"^own listener (\d+)", details, re.MULTILINE)}
    configured = {int(port) for port in re.findall(r"^ *(?:listener|port) +(\d+)", details, re.MULTILINE)}
    return frozenset((listening - own) | configured)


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
    broker_port = next(port for port in itertools.count(BROKER_PORT) if port not in facts.taken_ports)
    link_ports = (port for port in itertools.count(FIRST_LINK_PORT) if port not in {*facts.taken_ports, broker_port})
    broker = {"host": facts.address, "port": broker_port, "gateway": gateway.name}
    broker["through_ssh"] = True if facts.ssh_address not in ("", facts.address) else None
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
    for board, mqtt_port in zip(boards, link_ports, strict=False):
        keys = {"name": board.name, "model": board.model or None, "gateway": gateway.name, "port": board.port}
        options = {"mesh": None if board.mesh == "mqtt" else board.mesh, "tls": None if board.tls else False}
        options["psram"] = board.psram or None
        sections.append(
            format_table("[[board]]", keys | {"outlet": outlets.get(board.name), "mqtt_port": mqtt_port} | options)
        )
    for pi, mqtt_port in zip(pis, link_ports, strict=False):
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
