"""Stand-ins for the tools that switch power on a bench's gateways, with the real tools' arguments and output.

They imitate uhubctl 2.5.0 and usbrelay 1.0 from Debian 12; gpioset and gpioget are in gpio_tools.py. Formats follow the
source code: https://github.com/mvp/uhubctl, https://github.com/darrylb123/usbrelay. The help texts are our own. Pure,
except for the supply that they switch. Must not know about namespaces or processes.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from functools import partial
from itertools import product
from typing import NamedTuple

from .gpio_tools import gpioget, gpioget_v1, gpioset, gpioset_v1
from .physics import Outlet, Supply
from .tool_io import Enumeration, ToolReply, ToolUsageError, format_help, parse_options

Answer = tuple[int, str]  # exit code, text
Tool = Callable[[Sequence[str], Supply, Enumeration], ToolReply]

UHUBCTL_VERSION = "2.5.0-1"
UHUBCTL_OPTIONS = {
    "location=": "l", "vendor=": "n", "search=": "s", "level=": "L", "ports=": "p", "action=": "a", "delay=": "d",
    "repeat=": "r", "wait=": "w", "exact": "e", "force": "f", "nodesc": "N", "nosysfs": "S", "reset": "R",
    "version": "v", "help": "h",
}  # fmt: skip
MAX_PORTS = 14
USAGE_HINT = "Run with -h to get usage info.\n"
ACTIONS = {"0": "off", "1": "on", "2": "cycle", "3": "toggle"}

USBRELAY_VERSION = "1.0-2.1+b2"
USBRELAY_OPTIONS = {
    "debug": "d", "quiet": "q", "export-id=": "e", "help": "?", "usage": "usage", "version": "V",
}  # fmt: skip
USAGE_EXIT_CODE = 64  # argp's exit code


class PortWrite(NamedTuple):
    """One write to a port of a hub, as Linux sees hubs."""

    hub: str
    write: Callable[[], object]


def uhubctl(words: Sequence[str], supply: Supply, usb: Enumeration) -> ToolReply:
    """uhubctl on a hub that takes no time."""
    steps = iter_uhubctl_steps(words, supply, usb)
    try:
        while True:
            next(steps).write()
    except StopIteration as end:
        reply: ToolReply = end.value
        return reply


def iter_uhubctl_steps(words: Sequence[str], supply: Supply, usb: Enumeration) -> Generator[PortWrite, None, ToolReply]:
    """uhubctl [-l LOCATION] [-p PORTS] [-a off|on|cycle|toggle|0|1|2|3] [-N] [-e] ...

    Yields each write to a port, for the caller to carry out, and then returns the reply.
    """
    try:
        options, operands = parse_options("uhubctl", words, "l:L:n:a:p:d:r:w:s:hvefRNS", UHUBCTL_OPTIONS)
        ports = _parse_port_list(options.get("p", "all"))
    except ToolUsageError as error:
        return ToolReply(1, stderr=f"{error}" if str(error).startswith("Bad") else f"{error}{USAGE_HINT}")
    if "v" in options:
        return ToolReply(stdout=f"{UHUBCTL_VERSION}\n")
    if "h" in options:
        return ToolReply(
            1, format_help("uhubctl", (f"-{letter}, --{name}" for name, letter in UHUBCTL_OPTIONS.items()))
        )
    if operands:
        return ToolReply(1, stderr=f"Invalid command line syntax!\n{USAGE_HINT}")
    hubs = [device for device in supply.devices() if "-" in device and device[0].isdigit()]
    location = options.get("l", "")
    matching_hubs = [hub for hub in hubs if location in ("", hub, *_usb3_hub_half_names(hub, supply))]
    if not matching_hubs:
        return ToolReply(
            1, stderr=f"No compatible devices detected{f' at location {location}' if location else ''}!\n{USAGE_HINT}"
        )
    action = ACTIONS.get(options.get("a", "").lower(), options.get("a", "").lower())
    if action not in ACTIONS.values():
        action = ""
    if action and len(matching_hubs) > 1:
        return ToolReply(
            1,
            stderr="Error: changing port state for multiple hubs at once is not supported.\n"
            "Use -l to limit operation to one hub!\n",
        )
    exact_half = location if "e" in options else ""
    power_states = {"cycle": (False, True), "off": (False,), "on": (True,)}.get(action, (None,))
    output = ""
    for on, hub in product(power_states, matching_hubs):
        outlets = [outlet for outlet in supply.of(hub) if outlet.number in ports]
        requested_states = [not outlet.on if action == "toggle" else on for outlet in outlets]
        for half in [exact_half] if exact_half else _usb3_hub_half_names(hub, supply):
            format_status = partial(_format_hub_status, half, supply.of(hub), outlets, usb, "N" not in options)
            output += f"Current status for hub {format_status()}"
            if not action:
                continue
            for outlet, is_on in zip(outlets, requested_states, strict=True):
                if not outlet.halves:
                    yield PortWrite(half, partial(supply.switch, hub, outlet.number, bool(is_on)))
                elif outlet.halves[half] != is_on:
                    yield PortWrite(half, partial(supply.switch_usb3_port_half, outlet, half, bool(is_on)))
            output += f"Sent power {'on' if [on, *requested_states][-1] else 'off'} request\n"
            output += f"New status for hub {format_status()}"
    return ToolReply(stdout=output)


def _parse_port_list(text: str) -> set[int]:
    """Parses a list of ports such as 1,3-5."""
    if text.lower() == "all" or not text:
        return set(range(1, MAX_PORTS + 1))
    ports: set[int] = set()
    for port_range in text.split(","):
        first, _, last = port_range.partition("-")
        start = int(first) if first.isdigit() else 0
        end = start if "-" not in port_range else int(last) if last.isdigit() else 0
        if start > end:
            raise ToolUsageError(f"Bad port spec {start}-{end}, first port must be less than last\n")
        if not 0 < start <= end <= MAX_PORTS:
            raise ToolUsageError(f"Bad port spec {start}-{end}, port numbers must be from 1 to {MAX_PORTS}\n")
        ports |= set(range(start, end + 1))
    return ports


def _usb3_hub_half_names(hub: str, supply: Supply) -> list[str]:
    """The hubs that Linux sees for this hub; a USB 3 hub appears as two."""
    return list(supply.of(hub)[0].halves) or [hub]


def _format_hub_status(
    half: str,
    all_ports: Sequence[Outlet],
    selected_ports: Sequence[Outlet],
    usb: Enumeration,
    with_descriptions: bool,
) -> str:
    is_usb3 = half != all_ports[0].device
    name = "2109:0817" if is_usb3 else "2109:2817"
    if with_descriptions:
        name += f" VIA Labs, Inc. USB{3 if is_usb3 else 2}.0 Hub"
    lines = [f"{half} [{name}, USB {'3.20' if is_usb3 else '2.10'}, {len(all_ports)} ports, ppps]"]
    for outlet in selected_ports:
        state = _usb3_port_status(outlet, half) if is_usb3 else _usb2_port_status(outlet, half, usb, with_descriptions)
        lines.append(f"  Port {outlet.number}: {state}")
    return "\n".join(lines) + "\n"


def _usb2_port_status(outlet: Outlet, half: str, usb: Enumeration, with_descriptions: bool) -> str:
    """The status of a port's USB 2 half, which is the one that boards use."""
    if not outlet.halves.get(half, outlet.on):
        return "0000 off"
    if outlet.board is None or not usb.is_present(outlet.board):
        return "0100 power"
    name = f" Silicon Labs CP2102 USB to UART Bridge Controller {outlet.board}" if with_descriptions else ""
    return f"0103 power enable connect [10c4:ea60{name}]"


def _usb3_port_status(outlet: Outlet, half: str) -> str:
    return "02a0 power 5gbps Rx.Detect" if outlet.halves[half] else "0080 off"


def usbrelay(words: Sequence[str], supply: Supply, usb: Enumeration) -> ToolReply:
    """usbrelay [-q] [SERIAL_NUMBER=0|1...]: prints the state of every relay, unless -q is given, then switches."""
    try:
        options, actions = parse_options("usbrelay", words, "dqe:?V", USBRELAY_OPTIONS)
    except ToolUsageError as error:
        return ToolReply(
            USAGE_EXIT_CODE, stderr=f"{error}Try `usbrelay --help' or `usbrelay --usage' for more information.\n"
        )
    if "V" in options:
        return ToolReply(stdout=f"libusbrelay: {USBRELAY_VERSION}\nusbrelay: {USBRELAY_VERSION}\n")
    if "?" in options or "usage" in options:
        return ToolReply(stdout=format_help("usbrelay", map("--{}".format, USBRELAY_OPTIONS)))
    for action in actions:
        name, _, value = action.partition("=")
        if action.count("=") != 1 or action.count("_") != 1 or "_" in value:
            return ToolReply(1, stderr=f"Invalid relay specification: {action}\n")
    relay_modules = [
        device for device in supply.devices() if not device[0].isdigit() and not device.startswith("gpiochip")
    ]
    if "e" in options:
        return ToolReply(1, stderr=f"relay '{options['e']}' not found\n")
    relays = [outlet for device in relay_modules for outlet in supply.of(device)]
    states = "" if "q" in options else "".join(f"{relay.device}_{relay.number}={int(relay.on)}\n" for relay in relays)
    exit_code, errors = 0, ""
    for index, action in enumerate(actions):
        name, _, value = action.partition("=")
        device, _, number = name.partition("_")
        if device not in relay_modules:
            exit_code += index > 0  # usbrelay ignores this in the first argument, and exits with 0
        elif not supply.switch(device, _atoi(number), _atoi(value) != 0):
            exit_code += 1
            errors += "operate_relay() Unable to write or unknown relay\nError: Success\n"
    return ToolReply(exit_code, states, errors)


def _atoi(text: str) -> int:
    """C's atoi, as far as it matters."""
    return int(text) if text.isascii() and text.isdigit() else 0


TOOLS: dict[str, Tool] = {"uhubctl": uhubctl, "usbrelay": usbrelay, "gpioset": gpioset, "gpioget": gpioget}


def power_tools_for(libgpiod_version: int) -> dict[str, Tool]:
    """The tools of a gateway with this libgpiod, 1 or 2."""
    return {**TOOLS, "gpioset": gpioset_v1, "gpioget": gpioget_v1} if libgpiod_version == 1 else TOOLS
