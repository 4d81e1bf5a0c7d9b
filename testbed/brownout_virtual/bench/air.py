"""A gateway's access point: which boards are connected to it, and a stand-in for hostapd_cli that controls it.

A disconnected board really is cut off: the gateway's end of its link is down. Arguments, output and exit codes follow
hostapd_cli 2.10, which exits with 0 whatever hostapd answered. Must not know about namespaces.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence

from .standins import Answer

DEVICE = "wlan0"
ADDRESS = re.compile(r"[0-9A-Fa-f]{1,2}(:[0-9A-Fa-f]{1,2}){5}")
BACK_AFTER_S = 0.5  # a station that was kicked off, but not denied, reconnects after this delay
UNKNOWN = "Failed to connect to hostapd - wpa_ctrl_open: No such file or directory\n"


class Air:
    """stations: MAC address -> board. link(board, up) sets its radio link. later(seconds, f) schedules a call."""

    def __init__(
        self,
        stations: Mapping[str, str],
        link: Callable[[str, bool], None],
        later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        self._stations = dict(stations)
        self._link = link
        self._later = later
        self.restart()

    def restart(self) -> None:
        """Resets to the state after a boot: hostapd is enabled, no station is denied, and all are connected."""
        self._enabled = True
        # Accepted and denied stations, with their VLANs. The accept list takes precedence.
        self._lists: dict[str, dict[str, int]] = {"accept_acl": {}, "deny_acl": {}}
        self._on = set(self._stations)

    def _settle(self) -> None:
        """Connects and disconnects stations to match the current settings."""
        accepted, denied = self._lists.values()
        on = {name for name in self._stations if self._enabled and (name in accepted or name not in denied)}
        for station in sorted(on ^ self._on):
            self._link(self._stations[station], station in on)
        self._on = on

    def _throw_out(self, station: str) -> None:
        if station in self._on:
            self._on.discard(station)
            self._link(self._stations[station], False)
            self._later(BACK_AFTER_S, self._settle)

    def run(self, words: Sequence[str]) -> Answer:
        """hostapd_cli [-p PATH] [-i INTERFACE] COMMAND [WORD...]"""
        words, device = list(words), DEVICE
        while words and words[0][:2] in ("-p", "-i", "-s"):
            option = words.pop(0)
            value = option[2:] or (words.pop(0) if words else "")
            device = value if option[:2] == "-i" else device
        if device != DEVICE:
            return 255, UNKNOWN
        command, rest = (words[0], words[1:]) if words else ("", [])
        if command == "status":
            state = "ENABLED" if self._enabled else "DISABLED"
            return 0, f"state={state}\nchannel=6\nbss[0]={DEVICE}\nssid[0]=bench\nnum_sta[0]={len(self._on)}\n"
        if command == "all_sta":
            return 0, "".join(f"{station}\nflags=[AUTH][ASSOC][AUTHORIZED]\naid=1\n" for station in sorted(self._on))
        if command in ("enable", "disable"):
            if self._enabled == (command == "enable"):
                return 0, "FAIL\n"
            self._enabled = command == "enable"
            self._settle()
            return 0, "OK\n"
        if command in ("deauthenticate", "disassociate"):
            if not rest:
                return 0, f"Invalid '{command}' command - exactly one argument, STA address, is required.\n"
            if not ADDRESS.match(rest[0]):
                return 0, "FAIL\n"
            self._throw_out(rest[0].lower())
            return 0, "OK\n"
        if command in self._lists:
            if not rest:
                return 0, f"Invalid {command.upper()} command - at least 1 argument is required.\n"
            return 0, self._change(self._lists[command], *rest)
        return 0, f"Unknown command '{command}'\n"

    def _change(self, listed: dict[str, int], action: str, station: str = "", vlan: str = "") -> str:
        station = station.lower()
        if action == "SHOW":
            return "".join(f"{name} VLAN_ID={listed[name]}\n" for name in sorted(listed))
        if action not in ("ADD_MAC", "DEL_MAC") or not station:
            return "OK\n"
        if not ADDRESS.match(station):
            return "FAIL\n"
        if action == "ADD_MAC":
            listed.setdefault(station, int(vlan.removeprefix("VLAN_ID=") or 0))
        else:
            listed.pop(station, None)
        self._settle()
        return "OK\n"
