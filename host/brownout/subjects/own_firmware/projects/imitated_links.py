"""The stand-ins of a virtual board for a link. A lab names one only if no other board was at its far end."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

ESP_NOW, UDP, TCP, WEB = "ESP-NOW", "UDP", "TCP between boards", "HTTP"
# The name by which a stand-in reports its use -> the link.
LINKS_BY_STAND_IN = {
    "ESPNow": ESP_NOW,
    "BLE": "Bluetooth",
    "UDP": UDP,
    "web server": WEB,
    "a server without visitors": TCP,
}
NTP_SERVER = "NTP server"
RADIO_BUSES = ("SPI", "UART")  # by which a board drives a module such as an nRF24L01, or one for LoRa
# In the manifest: each such bus that was opened -> the boards that did so -> whether they may wait for data there.
BUS_USERS_KEY = "bus_users"
IMITATED_LINK_NOTE = "had only a stub, with no real peer"


def list_imitated_links(stand_ins: Iterable[str]) -> list[str]:
    return [LINKS_BY_STAND_IN[name] for name in stand_ins if name in LINKS_BY_STAND_IN]


def list_radio_buses(stand_ins: Iterable[str]) -> list[str]:
    return [name for name in stand_ins if name in RADIO_BUSES]


def list_possible_bus_links(manifest: Mapping[str, Any]) -> list[str]:
    """A link needs a bus on two boards, and a reader. Displays, which only take data, are none."""
    if BUS_USERS_KEY not in manifest:  # an older run does not say who used them
        return list_radio_buses(manifest.get("stand_ins", ()))
    users_by_bus = manifest[BUS_USERS_KEY]
    boards = {board for users in users_by_bus.values() for board in users}
    return sorted(bus for bus, users in users_by_bus.items() if len(boards) > 1 and any(users.values()))


def describe_unknown_peers(peers: Sequence[str]) -> str:
    """peers: the MACs and addresses to which boards have sent, and which no board has. Empty if there are none."""
    if not peers:
        return ""
    keys = " or ".join(dict.fromkeys("`mac`" if ":" in peer else "`address`" for peer in peers))
    advice = f"if one should, set {keys} in [under_test.boards.NAME]"
    return f"no board has {', '.join(peers)}, to which the program sends; {advice}"
