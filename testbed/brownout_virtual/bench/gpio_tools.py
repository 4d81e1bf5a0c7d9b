"""Stand-ins for gpioset and gpioget from libgpiod 2.2 (Debian 13) and, with the suffix `_1`, 1.6 (Debian 12).

A process that sets or reads a pin holds it while it runs; others get a "busy" error. The output follows the tools'
source code: https://git.kernel.org/pub/scm/libs/libgpiod/libgpiod.git. Must not know about processes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from .physics import Outlet, Supply
from .spoken import Enumeration, Refused, Said, help_of, read_options

# A tool's body: takes its options, other arguments and the supply. It raises Refused to report an error.
Work = Callable[[dict[str, str], list[str], Supply], Said]
BUSY = "Device or resource busy"
VALUES = {"0": False, "inactive": False, "off": False, "false": False}
VALUES |= {"1": True, "active": True, "on": True, "true": True}
COMMON = {"bias=": "b", "by-name": "B", "chip=": "c", "consumer=": "C", "help": "h", "active-low": "l"}
COMMON |= {"hold-period=": "p", "strict": "s", "unquoted": "Q", "version": "v"}
SET = {**COMMON, "banner": "-", "daemonize": "z", "drive=": "d", "interactive": "i", "toggle=": "t"}
GET = {**COMMON, "as-is": "a", "numeric": "N"}
FIRST = {"active-low": "l", "bias=": "B", "help": "h", "version": "v"}  # of libgpiod 1
SET_1 = {**FIRST, "drive=": "D", "mode=": "m", "sec=": "s", "usec=": "u", "background": "b"}
MODES_1 = ("exit", "wait", "time", "signal")


def _chip(name: str) -> str:
    """The name of a chip, from its number, name or path."""
    name = name.removeprefix("/dev/")
    return f"gpiochip{name}" if name.isdigit() else name


def _pins(supply: Supply, chip: str, numbers: Sequence[str]) -> list[Outlet | None]:
    found = {str(outlet.number): outlet for outlet in supply.of(_chip(chip))}
    return [found.get(number) for number in numbers]


def _tool(
    name: str, version: str, letters: str, names: dict[str, str]
) -> Callable[[Work], Callable[[Sequence[str], Supply, Enumeration], Said]]:
    """A decorator that turns a body into a tool: parses the options (`letters`, `names`) and prints errors."""

    def made(work: Work) -> Callable[[Sequence[str], Supply, Enumeration], Said]:
        def run(words: Sequence[str], supply: Supply, usb: Enumeration) -> Said:
            try:
                options, others = read_options(name, words, letters, names, mixed=False)
            except Refused as error:
                return Said(1, err=f"{error}{name}: try {name} --help\n")
            if "h" in options:
                return Said(out=help_of(name, map("--{}".format, names)))
            if "v" in options:
                return Said(out=f"{name} (libgpiod) v{version}\n")
            try:
                return work(options, others, supply)
            except Refused as error:
                return Said(1, err="".join(f"{name}: {line}\n" for line in str(error).splitlines()))

        return run

    return made


def _found(supply: Supply, chip: str, numbers: Sequence[str]) -> list[Outlet]:
    """Looks up the pins given to a libgpiod 2 tool."""
    if not supply.of(_chip(chip)):
        raise Refused(
            f"cannot find GPIO chip character device '{chip}'" if chip else f"cannot find line '{numbers[0]}'"
        )
    pins = _pins(supply, chip, numbers)
    missing = [number for number, pin in zip(numbers, pins, strict=True) if pin is None]
    if missing:
        raise Refused("\n".join(f"offset {number} is out of range on chip '{chip}'" for number in missing))
    return [pin for pin in pins if pin is not None]


def _set(supply: Supply, pins: Sequence[Outlet], levels: Sequence[bool]) -> tuple[str, tuple[int, ...]]:
    device, numbers = pins[0].device, tuple(pin.number for pin in pins)
    supply.hold(device, numbers, held=True)
    for pin, level in zip(pins, levels, strict=True):
        supply.switch(device, pin.number, level)
    return device, numbers


@_tool("gpioset", "2.2.1", "b:c:C:d:hilp:st:vz", SET)
def gpioset(options: dict[str, str], values: list[str], supply: Supply) -> Said:
    """gpioset [--daemonize] [-t0] -c CHIP LINE=VALUE...: holds the lines until it ends."""
    if not values:
        raise Refused("at least one GPIO line value must be specified")
    levels = []
    for word in values:
        _line, equals, value = word.partition("=")
        if not equals or value not in VALUES:
            raise Refused(f"invalid line value: '{value if equals else word}'")
        levels.append(VALUES[value] != ("l" in options))
    chip = options.get("c", "")
    pins = _found(supply, chip, [word.partition("=")[0] for word in values])
    if any(pin.held for pin in pins):
        raise Refused(f"unable to request lines on chip '/dev/{_chip(chip)}': {BUSY}")
    holds = _set(supply, pins, levels)
    if options.get("t") == "0":
        supply.hold(*holds, held=False)
        return Said()
    return Said(holds=holds, stays="z" not in options, splits=True)


@_tool("gpioget", "2.2.1", "ab:c:C:hlp:sv", GET)
def gpioget(options: dict[str, str], lines: list[str], supply: Supply) -> Said:
    """gpioget [--as-is] [--numeric] -c CHIP LINE..."""
    if not lines:
        raise Refused("at least one GPIO line must be specified")
    pins = _found(supply, options.get("c", ""), lines)
    if any(pin.held for pin in pins):
        raise Refused(f"unable to request lines: {BUSY}")
    levels = [pin.on != ("l" in options) for pin in pins]
    if "N" in options:
        return Said(out=" ".join(str(int(level)) for level in levels) + "\n")
    quote = "" if "Q" in options else '"'
    named = zip(lines, levels, strict=True)
    return Said(out=" ".join(f"{quote}{line}{quote}={'active' if on else 'inactive'}" for line, on in named) + "\n")


def _first(supply: Supply, chip: str, lines: Sequence[str], doing: str) -> list[Outlet]:
    """Looks up the pins given to a libgpiod 1 tool."""
    pins = _pins(supply, chip, lines)
    why = "No such file or directory" if not supply.of(_chip(chip)) else "Invalid argument" if None in pins else ""
    there = [pin for pin in pins if pin is not None]
    if why or any(pin.held for pin in there):
        raise Refused(f"error {doing}: {why or BUSY}")
    return there


def _pair(word: str) -> tuple[str, bool]:
    """LINE=VALUE as C's sscanf reads it."""
    found = re.match(r"([+-]?\d+)=([+-]?\d+)", word)
    if found is None:
        raise Refused(f"invalid offset<->value mapping: {word}")
    line, level = int(found[1]), int(found[2])
    if level not in (0, 1):
        raise Refused(f"value must be 0 or 1: {word}")
    if line < 0:
        raise Refused(f"invalid offset: {word}")
    return str(line), level == 1


@_tool("gpioset", "1.6.3", "hvlB:D:m:s:u:b", SET_1)
def gpioset_1(options: dict[str, str], words: list[str], supply: Supply) -> Said:
    """gpioset [--mode=exit|wait|time|signal] [--background] CHIP LINE=VALUE..."""
    mode = options.get("m", "exit")
    if mode not in MODES_1:
        raise Refused(f"invalid mode: {mode}")
    if "b" in options and mode not in ("signal", "time"):
        raise Refused("can't daemonize in this mode")
    if not words:
        raise Refused("gpiochip must be specified")
    chip, *values = words
    if not values:
        raise Refused("at least one GPIO line offset to value mapping must be specified")
    pairs = [_pair(word) for word in values]
    pins = _first(supply, chip, [line for line, _level in pairs], "setting the GPIO line values")
    holds = _set(supply, pins, [level != ("l" in options) for _line, level in pairs])
    if mode == "exit":
        supply.hold(*holds, held=False)
        return Said()
    return Said(holds=holds, stays="b" not in options)


@_tool("gpioget", "1.6.3", "hvlB:", FIRST)
def gpioget_1(options: dict[str, str], words: list[str], supply: Supply) -> Said:
    """gpioget CHIP LINE...: configures the lines as inputs, and prints 0 or 1 for each."""
    if not words:
        raise Refused("gpiochip must be specified")
    chip, *lines = words
    if not lines:
        raise Refused("at least one GPIO line offset must be specified")
    wrong = next((word for word in lines if not re.fullmatch(r"\+?\d+", word)), None)
    if wrong is not None:
        raise Refused(f"invalid GPIO offset: {wrong}")
    pins = _first(supply, chip, lines, "reading GPIO values")
    return Said(out=" ".join(str(int(pin.on != ("l" in options))) for pin in pins) + "\n")
