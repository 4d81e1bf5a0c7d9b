"""Puts the boards of a lab on the air: gives each its MAC and its address, and starts the switches between them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from .....on_gateway.devices.proxy import DeviceProxy
from .....on_gateway.links.rules import HOST
from ...projects.activity import READ_FROM_BROKER
from ...projects.chip_table import CHIPS
from ..program_board import ProgramBoard
from .air import DEFAULT_SUBNET, Air, Radio, subnet_of
from .datagrams import SOCKET_NAME, DatagramServer, DatagramSwitch
from .streams import StreamSwitch
from .visits import interrupt_visit

OFFERED_NAME = re.compile(r"""\.config\([^)]*?\be?ssid\s*=\s*(?:b?["']([^"'\n]+)["']|(?:\w+\.)*(\w+))""")


def assign_addresses(boards: Sequence[str], chosen: Mapping[str, str]) -> dict[str, str]:
    """Gives each board without a chosen address a free one, in the subnet of the first that has one."""
    subnet = next(map(subnet_of, chosen.values()), DEFAULT_SUBNET)
    candidates = (f"{subnet}.{number}" for number in (*range(101, 255), *range(2, 101)))
    free = (address for address in candidates if address not in chosen.values())
    return {board: chosen.get(board) or next(free) for board in boards}


def find_offered_names(source: str) -> set[str]:
    """The names that a project gives to its own access points, so that no board joins the router under one of them.

    A project that uses MQTT needs the router, and offers an access point only to be set up.
    """
    names = set()
    for literal, variable in OFFERED_NAME.findall(source) if "mqtt" not in source.lower() else ():
        names |= {literal} if literal else {*re.findall(rf"""\b{variable}\s*=\s*b?["']([^"'\n]+)["']""", source)}
    return names


class DirectLinks:
    """identities: board -> its `mac`, `address` and `client_id`, as far as the campaign has chosen them."""

    def __init__(self, proxy: DeviceProxy, identities: Mapping[str, Mapping[str, str]], seed: int) -> None:
        rules = proxy.rules
        self.air, self._proxy = Air(rules, seed), proxy
        self.air.witness.record = proxy.record_radio_event
        self._identities = identities
        chosen = {board: identity["address"] for board, identity in identities.items() if identity.get("address")}
        self._addresses = assign_addresses(rules.boards, chosen)
        self.datagrams = DatagramSwitch(self.air)
        self.streams = StreamSwitch(self.air)
        self.air.before_router_goes = partial(interrupt_visit, self.streams)
        self._datagram_server: DatagramServer | None = None
        self.stream_port = 0

    async def start(self) -> None:
        """Opens the switches to boards that run in real time."""
        self._datagram_server = DatagramServer(self.datagrams)
        self.stream_port = await self.streams.start()

    def close(self) -> None:
        if self._datagram_server is not None:
            self._datagram_server.close()
        self.streams.close()

    def complete_settings(self, board: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Adds to a board's `settings` what it needs to reach the others. An ESP32's unique id is its MAC."""
        mac = settings["unique_id"][-12:]
        access_point_mac = "06" + mac[2:]
        if chosen_mac := self._identities.get(board, {}).get("mac", "").replace(":", ""):
            mac, access_point_mac = (
                chosen_mac,
                f"{chosen_mac[:10]}{(int(chosen_mac[10:], 16) + 1) % 256:02x}",
            )  # as on an ESP32
        return {
            **settings,
            "unique_id": settings["unique_id"][:-12] + mac,
            "access_point_mac": access_point_mac,
            "name": board,
            "radio_socket": f"../{SOCKET_NAME}",  # from the folder of the ROM, since a socket's path must be short
            "stream_port": self.stream_port,
        }

    def add_board(self, board: ProgramBoard, source: str) -> None:
        """source: of its project. A station may look for an access point before any board has opened it."""
        air = self.air
        air.radios[board.name] = Radio(board.name, board, self._addresses[board.name], board.platform, board.activity)
        self._proxy.wifi_notice_s[board.name] = CHIPS[board.platform].notice_s
        self._proxy.client_id_suffixes[board.name] = self._identities.get(board.name, {}).get("client_id", "")
        board.on_radio, board.used_links = partial(air.set_radio, board.name), air.used_links
        board.on_read = partial(air.note_frame_read, board.name)
        board.on_missing_uplink = partial(air.rules.count_affected_connection, "offline", board.name, HOST)
        board.on_web_call = partial(air.witness.note_web_call, board.name)
        board.on_stream_read = partial(self._note_stream_read, board.name)
        self._proxy.has_unread_messages[board.name] = False
        if len(air.rules.boards) > 1:
            air.own_names |= find_offered_names(source)
        air.refresh()

    def _note_stream_read(self, board: str, address: str) -> None:
        if address:
            self.air.witness.note_stream_read(board, address)
        elif self._proxy.has_unread_messages[board]:
            self._proxy.has_unread_messages[board] = False
            self._proxy.record_radio_event(board, READ_FROM_BROKER, {})

    def describe(self) -> dict[str, Any]:
        return {"direct_links": sorted(self.air.used_links), "unknown_peers": sorted(self.air.unknown_peers)}
