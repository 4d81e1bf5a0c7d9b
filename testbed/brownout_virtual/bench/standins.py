"""Stand-ins for the tools that switch power on a bench's gateways, with the real tools' arguments and output.

They imitate uhubctl 2.5.0 and usbrelay 1.0 from Debian 12; gpioset and gpioget are in gpio_tools.py. Formats follow the
source code: https://github.com/mvp/uhubctl, https://github.com/darrylb123/usbrelay. The help texts are our own. Pure,
except for the supply that they switch. Must not know about namespaces or processes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from .gpio_tools import gpioget, gpioget_1, gpioset, gpioset_1
from .physics import Outlet, Supply
from .spoken import Enumeration, Refused, Said, help_of, read_options

Answer = tuple[int, str]  # exit code, text
Tool = Callable[[Sequence[str], Supply, Enumeration], Said]

UHUBCTL = "2.5.0-1"
UHUBCTL_OPTIONS = {
    "location=": "l", "vendor=": "n", "search=": "s", "level=": "L", "ports=": "p", "action=": "a", "delay=": "d",
    "repeat=": "r", "wait=": "w", "exact": "e", "force": "f", "nodesc": "N", "nosysfs": "S", "reset": "R",
    "version": "v", "help": "h",
}  # fmt: skip
MOST_PORTS = 14
ADVICE = "Run with -h to get usage info.\n"
ACTIONS = {"0": "off", "1": "on", "2": "cycle", "3": "toggle"}

USBRELAY = "1.0-2.1+b2"
USBRELAY_OPTIONS = {
    "debug": "d", "quiet": "q", "export-id=": "e", "help": "?", "usage": "usage", "version": "V",
}  # fmt: skip
BAD_USAGE = 64  # argp's exit code


def uhubctl(words: Sequence[str], supply: Supply, usb: Enumeration) -> Said:
    """uhubctl [-l LOCATION] [-p PORTS] [-a off|on|cycle|toggle|0|1|2|3] [-N] [-e] ..."""
    try:
        options, rest = read_options("uhubctl", words, "l:L:n:a:p:d:r:w:s:hvefRNS", UHUBCTL_OPTIONS)
        wanted = _ports(options.get("p", "all"))
    except Refused as error:
        return Said(1, err=f"{error}" if str(error).startswith("Bad") else f"{error}{ADVICE}")
    if "v" in options:
        return Said(out=f"{UHUBCTL}\n")
    if "h" in options:
        return Said(1, help_of("uhubctl", (f"-{letter}, --{name}" for name, letter in UHUBCTL_OPTIONS.items())))
    if rest:
        return Said(1, err=f"Invalid command line syntax!\n{ADVICE}")
    hubs = [device for device in supply.devices() if "-" in device and device[0].isdigit()]
    location = options.get("l", "")
    chosen = [hub for hub in hubs if location in ("", hub, *_halves(hub, supply))]
    if not chosen:
        return Said(1, err=f"No compatible devices detected{f' at location {location}' if location else ''}!\n{ADVICE}")
    action = ACTIONS.get(options.get("a", "").lower(), options.get("a", "").lower())
    if action not in ACTIONS.values():
        action = ""
    if action and len(chosen) > 1:
        return Said(
            1,
            err="Error: changing port state for multiple hubs at once is not supported.\n"
            "Use -l to limit operation to one hub!\n",
        )
    exact = location if "e" in options else ""
    steps = {"cycle": (False, True), "off": (False,), "on": (True,)}.get(action, (None,))
    return Said(
        out="".join(
            _work(hub, supply, usb, wanted, on, exact, toggles=action == "toggle", described="N" not in options)
            for on in steps
            for hub in chosen
        )
    )


def _ports(text: str) -> set[int]:
    """Parses a list of ports such as 1,3-5."""
    if text.lower() == "all" or not text:
        return set(range(1, MOST_PORTS + 1))
    ports: set[int] = set()
    for piece in text.split(","):
        first, _, last = piece.partition("-")
        begin = int(first) if first.isdigit() else 0
        end = begin if "-" not in piece else int(last) if last.isdigit() else 0
        if begin > end:
            raise Refused(f"Bad port spec {begin}-{end}, first port must be less than last\n")
        if not 0 < begin <= end <= MOST_PORTS:
            raise Refused(f"Bad port spec {begin}-{end}, port numbers must be from 1 to {MOST_PORTS}\n")
        ports |= set(range(begin, end + 1))
    return ports


def _halves(hub: str, supply: Supply) -> list[str]:
    """The hubs that Linux sees for this hub; a USB 3 hub appears as two."""
    return list(supply.of(hub)[0].halves) or [hub]


def _work(
    hub: str,
    supply: Supply,
    usb: Enumeration,
    ports: set[int],
    on: bool | None,
    exact: str,
    *,
    toggles: bool,
    described: bool,
) -> str:
    """Shows a hub's status; if asked to, switches it and shows it again. exact: act on this half only."""
    outlets = [outlet for outlet in supply.of(hub) if outlet.number in ports]
    halves = [exact] if exact else _halves(hub, supply)
    before = {half: _status(half, supply.of(hub), outlets, usb, described) for half in halves}
    if on is None and not toggles:
        return "".join(f"Current status for hub {text}" for text in before.values())
    last = on
    for outlet in outlets:
        last = not outlet.on if toggles else on
        if exact and outlet.halves:
            supply.switch_half(outlet, exact, bool(last))
        else:
            supply.switch(hub, outlet.number, bool(last))
    return "".join(
        f"Current status for hub {text}Sent power {'on' if last else 'off'} request\n"
        f"New status for hub {_status(half, supply.of(hub), outlets, usb, described)}"
        for half, text in before.items()
    )


def _status(half: str, ports: Sequence[Outlet], shown: Sequence[Outlet], usb: Enumeration, described: bool) -> str:
    second = half != ports[0].device
    name = "2109:0817" if second else "2109:2817"
    if described:
        name += f" VIA Labs, Inc. USB{3 if second else 2}.0 Hub"
    lines = [f"{half} [{name}, USB {'3.20' if second else '2.10'}, {len(ports)} ports, ppps]"]
    for outlet in shown:
        state = _fast(outlet, half) if second else _slow(outlet, half, usb, described)
        lines.append(f"  Port {outlet.number}: {state}")
    return "\n".join(lines) + "\n"


def _slow(outlet: Outlet, half: str, usb: Enumeration, described: bool) -> str:
    """The status of a port's USB 2 half, which is the one that boards use."""
    if not outlet.halves.get(half, outlet.on):
        return "0000 off"
    if outlet.board is None or not usb.present(outlet.board):
        return "0100 power"
    name = f" Silicon Labs CP2102 USB to UART Bridge Controller {outlet.board}" if described else ""
    return f"0103 power enable connect [10c4:ea60{name}]"


def _fast(outlet: Outlet, half: str) -> str:
    return "02a0 power 5gbps Rx.Detect" if outlet.halves[half] else "0080 off"


def usbrelay(words: Sequence[str], supply: Supply, usb: Enumeration) -> Said:
    """usbrelay [-q] [SERIAL_NUMBER=0|1...]: prints the state of every relay, unless -q is given, then switches."""
    try:
        options, actions = read_options("usbrelay", words, "dqe:?V", USBRELAY_OPTIONS)
    except Refused as error:
        return Said(BAD_USAGE, err=f"{error}Try `usbrelay --help' or `usbrelay --usage' for more information.\n")
    if "V" in options:
        return Said(out=f"libusbrelay: {USBRELAY}\nusbrelay: {USBRELAY}\n")
    if "?" in options or "usage" in options:
        return Said(out=help_of("usbrelay", map("--{}".format, USBRELAY_OPTIONS)))
    for action in actions:
        name, _, value = action.partition("=")
        if action.count("=") != 1 or action.count("_") != 1 or "_" in value:
            return Said(1, err=f"Invalid relay specification: {action}\n")
    modules = [device for device in supply.devices() if not device[0].isdigit() and not device.startswith("gpiochip")]
    if "e" in options:
        return Said(1, err=f"relay '{options['e']}' not found\n")
    relays = [outlet for device in modules for outlet in supply.of(device)]
    states = "" if "q" in options else "".join(f"{relay.device}_{relay.number}={int(relay.on)}\n" for relay in relays)
    code, complaint = 0, ""
    for at, action in enumerate(actions):
        name, _, value = action.partition("=")
        device, _, number = name.partition("_")
        if device not in modules:
            code += at > 0  # usbrelay ignores this in the first argument, and exits with 0
        elif not supply.switch(device, _number(number), _number(value) != 0):
            code += 1
            complaint += "operate_relay() Unable to write or unknown relay\nError: Success\n"
    return Said(code, states, complaint)


def _number(text: str) -> int:
    """C's atoi, as far as it matters."""
    return int(text) if text.isascii() and text.isdigit() else 0


TOOLS: dict[str, Tool] = {"uhubctl": uhubctl, "usbrelay": usbrelay, "gpioset": gpioset, "gpioget": gpioget}


def tools_of(libgpiod: int) -> dict[str, Tool]:
    """The tools of a gateway with this libgpiod, 1 or 2."""
    return {**TOOLS, "gpioset": gpioset_1, "gpioget": gpioget_1} if libgpiod == 1 else TOOLS
