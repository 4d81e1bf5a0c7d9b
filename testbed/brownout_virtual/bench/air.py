"""A gateway's access point: which boards are connected to it, and a stand-in for hostapd_cli that controls it.

A disconnected board really is cut off: the gateway's end of its link is down. Arguments, output and exit codes follow
hostapd_cli 2.10, which exits with 0 whatever hostapd answered. Must not know about namespaces.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from .standins import Answer

DEVICE = "wlan0"
MAC_ADDRESS = re.compile(r"[0-9A-Fa-f]{1,2}(:[0-9A-Fa-f]{1,2}){5}")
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
        self._set_link = link
        self._call_later = later
        self._joining_stations: Counter[str] = Counter()  # those that have just got power -> how many times
        self.restart()

    def restart(self) -> None:
        """Resets to the state after a boot: hostapd is enabled, no station is denied, and all are connected."""
        self._is_enabled = True
        # Accepted and denied stations, with their VLANs. The accept list takes precedence.
        self._access_lists: dict[str, dict[str, int]] = {"accept_acl": {}, "deny_acl": {}}
        self._connected_stations = set(self._stations)

    def _update_connections(self) -> None:
        """Connects and disconnects stations to match the current settings."""
        accepted, denied = self._access_lists.values()
        connected = {
            station
            for station in self._stations.keys() - self._joining_stations
            if self._is_enabled and (station in accepted or station not in denied)
        }
        for station in sorted(connected ^ self._connected_stations):
            self._set_link(self._stations[station], station in connected)
        self._connected_stations = connected

    def join_after(self, station: str, delay_s: float) -> None:
        """Keeps a station that has just got power off the air for a while."""

        def join() -> None:
            self._joining_stations -= Counter([station])
            self._update_connections()

        self._joining_stations[station] += 1
        self._update_connections()
        self._call_later(delay_s, join)

    def _deauthenticate(self, station: str) -> None:
        if station in self._connected_stations:
            self._connected_stations.discard(station)
            self._set_link(self._stations[station], False)
            self._call_later(BACK_AFTER_S, self._update_connections)

    def run(self, words: Sequence[str]) -> Answer:
        """hostapd_cli [-p PATH] [-i INTERFACE] COMMAND [WORD...]"""
        words, device = list(words), DEVICE
        while words and words[0][:2] in ("-p", "-i", "-s"):
            option = words.pop(0)
            value = option[2:] or (words.pop(0) if words else "")
            device = value if option[:2] == "-i" else device
        if device != DEVICE:
            return 255, UNKNOWN
        command, args = (words[0], words[1:]) if words else ("", [])
        if command == "status":
            state = "ENABLED" if self._is_enabled else "DISABLED"
            return (
                0,
                f"state={state}\nchannel=6\nbss[0]={DEVICE}\nssid[0]=bench\nnum_sta[0]={len(self._connected_stations)}\n",
            )
        if command == "all_sta":
            return 0, "".join(
                f"{station}\nflags=[AUTH][ASSOC][AUTHORIZED]\naid=1\n" for station in sorted(self._connected_stations)
            )
        if command in ("enable", "disable"):
            if self._is_enabled == (command == "enable"):
                return 0, "FAIL\n"
            self._is_enabled = command == "enable"
            self._update_connections()
            return 0, "OK\n"
        if command in ("deauthenticate", "disassociate"):
            if not args:
                return 0, f"Invalid '{command}' command - exactly one argument, STA address, is required.\n"
            if not MAC_ADDRESS.match(args[0]):
                return 0, "FAIL\n"
            self._deauthenticate(args[0].lower())
            return 0, "OK\n"
        if command in self._access_lists:
            if not args:
                return 0, f"Invalid {command.upper()} command - at least 1 argument is required.\n"
            return 0, self._run_acl_command(self._access_lists[command], *args)
        return 0, f"Unknown command '{command}'\n"

    def _run_acl_command(self, access_list: dict[str, int], action: str, station: str = "", vlan: str = "") -> str:
        station = station.lower()
        if action == "SHOW":
            return "".join(f"{name} VLAN_ID={access_list[name]}\n" for name in sorted(access_list))
        if action not in ("ADD_MAC", "DEL_MAC") or not station:
            return "OK\n"
        if not MAC_ADDRESS.match(station):
            return "FAIL\n"
        if action == "ADD_MAC":
            access_list.setdefault(station, int(vlan.removeprefix("VLAN_ID=") or 0))
        else:
            access_list.pop(station, None)
        self._update_connections()
        return "OK\n"
