"""Finds out which port of which USB hub powers each board of a gateway.

Linux names a USB device after the hubs and ports that lead to it: 1-1.2.3 is port 3 of hub 1-1.2. So the candidates are
known before anything is switched. Must switch only a port that has a board on it, and must leave it on.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from ...config.rig.boards import BoardSpec
from ...config.rig.outlets import OutletsSpec, open_outlets
from ...contracts import Gateway, Outlets
from ...drivers.uhubctl import Uhubctl
from ...errors import RigError
from ...hardware.gateway.sudo import Sudo
from ...util.plurals import inflect
from ..lab import wait_until

USB_DEVICE_PATTERN = re.compile(r"^DEVPATH=.*/(\d+-[\d.]+)\.(\d+):\d+\.\d+/", re.MULTILINE)  # not at a root hub
HUB_PATTERN = re.compile(r"^Current status for hub (\S+) \[([0-9a-f]{4}:[0-9a-f]{4})", re.MULTILINE)
# The hubs inside Raspberry Pis. They switch several sockets at once, among them that of a boot disk or the network.
# External hubs have the same chips, so their place counts too: chip -> the ports that lead to it.
BUILT_IN_HUBS = {"0424:9514": ("1",), "0424:2514": ("1", "1.1"), "2109:3431": ("1",)}
MODEL_FILES = ("/proc/device-tree/model", "/sys/class/dmi/id/sys_vendor")
PI_WITH_HUB_PATTERN = re.compile(r"Raspberry Pi (Model B|[234])")
COMMAND_BY_PACKAGE = {"udev": ["udevadm", "--version"], "uhubctl": ["uhubctl", "-N"]}  # they change nothing
COMMAND_NOT_FOUND = 127
OFF_TIMEOUT_S, ON_TIMEOUT_S = 4.0, 15.0
POLL_INTERVAL_S = 0.1
LIST_EXISTING_SCRIPT = 'for port; do [ ! -e "$port" ] || printf "%s\\0" "$port"; done'


@dataclass(frozen=True)
class HubPort:
    hub: str  # its location, as uhubctl's -l takes it
    number: int

    def __str__(self) -> str:
        return f"port {self.number} of hub {self.hub}"


def locate_port(gateway: Gateway, port: str) -> HubPort | None:
    """The hub port of a serial port's device; None if it is not there, or not behind a hub."""
    properties = gateway.run(["udevadm", "info", "--query=property", f"--name={port}"], check=False).stdout
    match = USB_DEVICE_PATTERN.search(properties)
    return HubPort(match[1], int(match[2])) if match else None


def _path_of(hub: str) -> str:
    """The ports that lead to a hub, which unlike the number of its bus stay the same at a reboot."""
    return hub.partition("-")[2]


def find_current_hub(gateway: Gateway, hub: str, ports_by_outlet: Mapping[int, str]) -> str:
    """The location that this hub has now. ports_by_outlet: the serial ports of the boards that it powers.

    A board that is on shows the bus. Otherwise a hub at the same ports of another bus counts, if there is only one.
    """
    if not _path_of(hub):
        return hub
    for number, port in ports_by_outlet.items():
        location = locate_port(gateway, port)
        if location is not None and (_path_of(location.hub), location.number) == (_path_of(hub), number):
            return location.hub
    listing = gateway.run(["uhubctl", "-N"], check=False).stdout
    hubs = {match[1]: match[0] for match in re.finditer(rf"{HUB_PATTERN.pattern}.*", listing, re.MULTILINE)}
    twins = [other for other, line in hubs.items() if _path_of(other) == _path_of(hub) and "USB 3" not in line]
    return twins[0] if hub not in hubs and len(twins) == 1 else hub


class RenumberedHub(Uhubctl):
    """A hub whose location is looked up at its first use, and again after it has failed to report its ports."""

    def __init__(self, find_location: Callable[[], str]) -> None:
        self.device, self._find_location = "", find_location
        self._is_located = False

    def _build_uhubctl_commands(self, ports: Sequence[int], *action_args: str) -> list[list[str]]:
        if not self._is_located:
            self.device, self._is_located = self._find_location(), True
        return super()._build_uhubctl_commands(ports, *action_args)

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        try:
            return super().read(texts, numbers)
        except RigError:
            self._is_located = False
            raise


def open_wired_outlets(spec: OutletsSpec, gateway: Gateway, boards: Sequence[BoardSpec]) -> Outlets:
    """Opens a switch's driver. That of a USB hub follows it to another bus number, which a reboot may bring."""
    if spec.driver != "uhubctl":
        return open_outlets(spec)
    feeds = [(board, *board.outlet.rpartition("/")[::2]) for board in boards if board.gateway == spec.gateway]
    ports = {int(number): board.port for board, switch, number in feeds if switch == spec.name}
    return RenumberedHub(partial(find_current_hub, gateway, spec.device, ports))


class HubFinder:
    """ports: board -> its serial port on the gateway. problems: board -> why no hub port is known to power it."""

    def __init__(self, gateway: Gateway, sudo: Sudo, ports: Mapping[str, str]) -> None:
        self._gateway, self._sudo, self._ports = gateway, sudo, ports
        self._run_uhubctl: Callable[[Sequence[str]], str] = lambda argv: gateway.run(argv).stdout
        self.problems: dict[str, str] = {}

    def find_candidates(self) -> dict[str, HubPort]:
        """Returns the hub port that each board is plugged into, if uhubctl can switch it. Switches nothing."""
        self._require_packages()
        locations = {board: locate_port(self._gateway, port) for board, port in self._ports.items()}
        hub_ids = self._list_switchable_hubs({location.hub for location in locations.values() if location})
        candidates = {}
        for board, location in locations.items():
            if location is None or self._is_built_in(location.hub, hub_ids.get(location.hub, "")):
                self.problems[board] = "it is plugged into the gateway itself, not into a hub"
            elif location.hub not in hub_ids:
                self.problems[board] = f"uhubctl cannot switch single ports of hub {location.hub}"
            else:
                candidates[board] = location
        return candidates

    def _require_packages(self) -> None:
        """Starts each tool, since one may be on the path and still lack its package or a library."""
        missing = [
            package
            for package, argv in COMMAND_BY_PACKAGE.items()
            if self._gateway.run(argv, check=False).exit_code == COMMAND_NOT_FOUND
        ]
        if missing:
            problem = f"{' and '.join(missing)} {inflect(len(missing), 'is', 'are')} missing"
            raise RigError(f"gateway {self._gateway.name}: {problem}; run there: sudo apt install {' '.join(missing)}")

    def _is_built_in(self, hub: str, hub_id: str) -> bool:
        if _path_of(hub) not in BUILT_IN_HUBS.get(hub_id, ()):
            return False
        model = self._gateway.run(["cat", *MODEL_FILES], check=False).stdout
        return not model.strip() or PI_WITH_HUB_PATTERN.search(model) is not None

    def _list_switchable_hubs(self, wanted_hubs: set[str]) -> dict[str, str]:
        """Returns location -> vendor:product. Until the gateway is set up, only root may open its hubs."""
        result = self._gateway.run(["uhubctl", "-N"], check=False)
        hub_ids = dict(HUB_PATTERN.findall(result.stdout))
        if wanted_hubs <= set(hub_ids) or "permission" not in result.stdout + result.stderr:
            return hub_ids
        self._run_uhubctl = self._sudo.run
        return dict(HUB_PATTERN.findall(self._sudo.run(["sh", "-c", "uhubctl -N 2>&1 || true"])))

    def confirm(self, board: str, candidate: HubPort) -> bool:
        """Switches the port off and on. True if this board's serial port went away, and no other."""
        before = self._existing_boards()
        try:
            self._switch(candidate, on=False)
            wait_until(lambda: board not in self._existing_boards(), OFF_TIMEOUT_S, POLL_INTERVAL_S)
            gone = before - self._existing_boards()
        finally:
            self._switch(candidate, on=True)
        if not wait_until(lambda: before <= self._existing_boards(), ON_TIMEOUT_S, POLL_INTERVAL_S):
            missing = ", ".join(sorted(before - self._existing_boards()))
            raise RigError(f"{missing} did not come back after {candidate} was switched; plug the hub in again")
        if board not in gone:
            self.problems[board] = f"it stays connected while {candidate} is off"
        elif gone != {board}:
            self.problems[board] = f"{candidate} also switches {', '.join(sorted(gone - {board}))}"
        return gone == {board}

    def _switch(self, port: HubPort, *, on: bool) -> None:
        for argv in Uhubctl(port.hub, {}).switch([port.number], on):
            self._run_uhubctl(argv)

    def _existing_boards(self) -> set[str]:
        existing = self._gateway.run(["sh", "-c", LIST_EXISTING_SCRIPT, "sh", *self._ports.values()]).stdout.split("\0")
        return {board for board, port in self._ports.items() if port in existing}
