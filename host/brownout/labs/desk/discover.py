"""Finds boards on a rig's gateways by the stable names of their serial ports, and writes rig file tables for them.

Names under /dev/serial/by-id include the USB serial number, whereas /dev/ttyUSB0 may be another board after the next
power cut. Adapters with no number (CH340), or the same one for all (CP2102), share a by-id name that may point to any
of them. Those are named by their USB port instead, under /dev/serial/by-path. Raspberry Pis are recognised by the
vendor prefix of the MAC addresses in a gateway's neighbour table. Must not open a port, since that may reset the board.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from ...config.rig.boards import COMPUTER_MODEL
from ...config.rig.usb_ports import find_usb_port_kind
from ...contracts import Gateway
from ...util.toml_writer import format_table

BY_PATH_COMMENT = "# This adapter has no serial number, so it is named by its USB port: leave it plugged in there.\n"
BY_ID_FOLDER = "/dev/serial/by-id"  # by-path is in the same folder


# https://standards-oui.ieee.org: Raspberry Pi Foundation, Raspberry Pi (Trading) Ltd
PI_MAC_PREFIXES = ("b8:27:eb", "dc:a6:32", "e4:5f:01", "28:cd:c1", "d8:3a:dd", "2c:cf:67", "88:a2:9e")


@dataclass(frozen=True)
class DiscoveredBoard:
    gateway: str
    port: str  # for a Raspberry Pi, its IP address
    model: str | None  # None if it is not recognised


def discover_boards(gateways: Mapping[str, Gateway], known_addresses: Collection[str] = ()) -> list[DiscoveredBoard]:
    """Lists each gateway's USB serial ports by unique names, and the Raspberry Pis not at `known_addresses`."""
    boards = []
    for name, gateway in gateways.items():
        boards += [DiscoveredBoard(name, port, model) for port, model in _list_serial_ports(gateway)]
        neighbours = gateway.run(["ip", "-4", "neighbour"], check=False).stdout
        seen_addresses = {*known_addresses, *(board.port for board in boards)}
        boards += [
            DiscoveredBoard(name, address, COMPUTER_MODEL)
            for address in parse_pi_addresses(neighbours)
            if address not in seen_addresses
        ]
    return boards


def _list_serial_ports(gateway: Gateway) -> list[tuple[str, str | None]]:
    """(name, model) of each USB serial port. The name is its by-id name if that is unique, else its by-path name."""
    folders = (BY_ID_FOLDER, posixpath.join(posixpath.dirname(BY_ID_FOLDER), "by-path"))
    listing = gateway.run(["find", *folders, "-maxdepth", "1", "-type", "l", "-printf", r"%p\0%l\0"], check=False)
    fields = listing.stdout.split("\0")
    by_id_names: dict[str, str] = {}  # device -> its name by-id
    # udev may give a device several by-path names; the shortest is the oldest format
    by_path_names: dict[str, str] = {}
    for name, device in sorted(zip(fields[::2], fields[1::2], strict=False), key=lambda pair: (len(pair[0]), pair[0])):
        (by_id_names if posixpath.dirname(name) == BY_ID_FOLDER else by_path_names).setdefault(
            posixpath.basename(device), name
        )
    devices_without_id_name = set(by_path_names) - set(by_id_names)
    ports = {device: (name, guess_model_from_port_name(name)) for device, name in by_id_names.items()}
    if devices_without_id_name:  # another device has taken their by-id name
        serials = {device: _udev_serial_id(gateway, name) for device, name in by_path_names.items()}
        ambiguous_serials = {serials[device] for device in devices_without_id_name}
        models = {guess_model_from_port_name(name) for name in by_id_names.values()}
        common_model = models.pop() if len(models) == 1 else None
        for device, name in by_path_names.items():
            if serials[device] in ambiguous_serials:
                ports[device] = name, guess_model_from_port_name(serials[device]) if serials[device] else common_model
    return sorted(ports.values(), key=lambda port: port[0])


def _udev_serial_id(gateway: Gateway, port: str) -> str:
    """The properties from which udev builds a device's by-id name; empty if it reports none."""
    output = gateway.run(["udevadm", "info", "--query=property", f"--name={port}"], check=False).stdout
    properties = dict(line.partition("=")[::2] for line in output.splitlines())
    serial, interface = properties.get("ID_SERIAL", ""), properties.get("ID_USB_INTERFACE_NUM", "")
    return f"{serial}-if{interface}" if serial else ""


def parse_pi_addresses(neighbour_table: str) -> list[str]:
    """Finds the addresses of Raspberry Pis in lines such as `192.0.2.7 dev eth0 lladdr b8:27:eb:1:2:3 REACHABLE`."""
    matches = [re.match(r"([0-9.]+) dev \S+ lladdr (\S{8})", line) for line in neighbour_table.splitlines()]
    return [match[1] for match in matches if match and match[2].lower() in PI_MAC_PREFIXES]


def guess_model_from_port_name(port: str) -> str | None:
    kind = find_usb_port_kind(port)
    return None if kind is None else kind.likely_model


def format_board_tables(boards: list[DiscoveredBoard]) -> str:
    """[[board]] tables, with the keys that are still to be filled in as comments."""
    sections = []
    for number, board in enumerate([board for board in boards if board.model], 1):
        keys = {"name": f"b{number}", "model": board.model, "# outlet": "hub/1", "mqtt_port": 9000 + number}
        if board.model == COMPUTER_MODEL:
            ssh_keys = {"host": board.port, "user": "brownout", "key": "keys/host", "known_hosts": "keys/known_hosts"}
            sections.append(format_table("[[board]]", keys) + format_table("[board.ssh]", ssh_keys))
        else:
            cable_keys = {"# address": "192.0.2.101", "gateway": board.gateway, "port": board.port}
            sections.append(
                format_table("[[board]]", keys | cable_keys) + (BY_PATH_COMMENT if "/by-path/" in board.port else "")
            )
    for unknown_board in [board for board in boards if not board.model]:
        sections.append(
            f"# {unknown_board.gateway}: {re.sub(r'[^ -~]', '?', unknown_board.port)} is not a known board\n"
        )
    return "\n".join(sections)
