"""USB hubs with switched ports, through uhubctl 2.5 or later: https://github.com/mvp/uhubctl

    [power.hub]
    driver = "uhubctl"
    gateway = "east"
    device = "1-1"            # the hub's location; `uhubctl` lists it

Linux sees a USB 3 hub as two hubs, such as 1-1 and 2-1, which share one supply. A port is off only if both halves are
off, and uhubctl switches both automatically. Proves: the state that the hub reports for each port.
Some hubs report `off` but keep supplying power; `brownout rig qualify` detects that.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from ..errors import RigError

OPTIONS: tuple[str, ...] = ()
PROVES = "the port state that the hub reports"
OUTLETS = range(1, 15)
NUMBERING = "1 to 14 (`MAX_HUB_PORTS` in uhubctl.c)"
UDEV = (  # access to the hubs and, from Linux 6.0, to the sysfs files that switch their ports
    'SUBSYSTEM=="usb", DRIVER=="hub|usb", MODE="0664", GROUP="dialout"',
    'SUBSYSTEM=="usb", DRIVER=="hub|usb", '
    "RUN+=\"/bin/sh -c 'cd $sys$devpath; chgrp -f dialout *port*/disable; chmod -f 660 *port*/disable; true'\"",
)
PERMISSION_ADVICE = "the user lacks permission; see the udev rules in docs/reference/power-drivers.md"
_PORT_LINE_PATTERN = re.compile(r"^  Port (\d+): ([0-9a-f]{4})( .*)?$", re.MULTILINE)
_HUB_START_PATTERN = re.compile(r"^(?=Current status for hub )", re.MULTILINE)
_PORT_COUNT_PATTERN = re.compile(r"Current status for hub .*, (\d+) ports")
_HUB_VERSION_PATTERN = re.compile(r"^Current status for hub .*, USB (\d)", re.MULTILINE)


class Uhubctl:
    """Satisfies contracts.Outlets."""

    advice = {
        "invalid option -- 'N'": "uhubctl 2.5 or later is needed there",
        "permission problems while accessing USB": PERMISSION_ADVICE,
        "Failed to set port status": PERMISSION_ADVICE,
    }

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device

    def _build_uhubctl_commands(self, ports: Sequence[int], *action_args: str) -> list[list[str]]:
        """-N skips device descriptions, which block on a hung device. Never use `-e`: it leaves half a port on."""
        return [["uhubctl", "-N", "-l", self.device, "-p", ",".join(str(number) for number in ports), *action_args]]

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        return self._build_uhubctl_commands(numbers, "-a", "on" if on else "off")

    def drops_ports_early(self, switch_output: str) -> bool:
        """Whether the USB 2 half was switched first, so that boards left the bus while the other still fed them."""
        versions = _HUB_VERSION_PATTERN.findall(switch_output)
        return "3" in versions and versions[0] != "3"

    def power_on_shares(self, switch_output: str, numbers: Sequence[int]) -> dict[int, float]:
        """Port -> how far into the command its power returned; empty if its board's port shows that moment.

        The ports of one half are switched in turn, then those of the other, and the first half brings the power.
        """
        if "3" not in _HUB_VERSION_PATTERN.findall(switch_output):
            return {}
        return {number: index / (2 * len(numbers)) for index, number in enumerate(sorted(numbers))}

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return self._build_uhubctl_commands(numbers)

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool]:
        """A port is on if any half of the hub says so, and off only if each half says so.

        If a half does not answer, uhubctl prints a negative status or no line for the port, and still exits with 0.
        """
        halves = [half for text in texts for half in _HUB_START_PATTERN.split(text) if half.strip()]
        reports = {number: _list_port_states(halves, number) for number in numbers}
        missing = [str(number) for number, states in reports.items() if True not in states and states != {False}]
        if missing:
            raise RigError(f"uhubctl: hub {self.device} does not report port {', '.join(missing)}", definite=False)
        return {number: True in states for number, states in reports.items()}


def _list_port_states(halves: Sequence[str], number: int) -> set[bool | None]:
    """What the halves that have this port say of its power; None for one that says nothing."""
    states: set[bool | None] = set()
    for half in halves:
        flags_by_port = {int(port): flags for port, _status, flags in _PORT_LINE_PATTERN.findall(half)}
        if number in flags_by_port:
            states.add("power" in flags_by_port[number].split(" [")[0].split())
        elif (port_count := _PORT_COUNT_PATTERN.match(half)) and number <= int(port_count[1]):
            states.add(None)
    return states


DRIVER = Uhubctl
