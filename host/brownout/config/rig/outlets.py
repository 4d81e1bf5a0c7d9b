"""Finds the power drivers that rig files name: those in drivers/, and the user's own files beside a rig file.

A driver is a module that defines three names. OPTIONS: its own keys in [power.NAME]. PROVES: what reading back an
outlet proves. DRIVER: a class that implements contracts.Outlets, constructed from a device and the options. Ours also
define OUTLETS, the range of their outlets' numbers or a function of the options that returns it, and NUMBERING, which
says that in words and names its source. This module must not switch anything.
"""

from __future__ import annotations

import importlib
import pkgutil
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

from ... import drivers
from ...contracts import Outlets
from ...errors import RigError, UsageError
from ...protocols.registry import error_location, execute_source
from ...util.text_decoding import decode_text
from ...util.toml_keys import RIG_FILE, TEXT, Key, TableKeys
from ...util.toml_reader import MAX_DOCUMENT_BYTES, REQUIRED, TomlTable, short_repr, spelling_hint

MIN_VOLTS, DEFAULT_VOLTS, MAX_VOLTS = 0.5, 3.3, 60.0
CUSTOM_DRIVER_HINT = "a file of your own beside the rig file, such as my_switch.py"
ANY_OUTLET = range(65536)  # for a user's driver that declares none
REQUIRED_NAMES = {  # the names that a driver module must define
    "OPTIONS": "a tuple with the names of its own keys in [power.NAME]",
    "PROVES": "a string that says what reading back an outlet proves",
    "DRIVER": "a class with the methods switch, query and read",
    "OUTLETS": "if at all, as the range of its outlets' numbers, such as range(1, 9)",
}


@dataclass(frozen=True)
class OutletsSpec:
    """One switch with outlets. driver: a name in DRIVERS, or the path of a file. options: the driver's own keys.

    volts: the boards' normal voltage, if the switch can set it.
    """

    name: str
    driver: str
    gateway: str
    device: str
    options: Mapping[str, object] = field(default_factory=dict)
    volts: float | None = None


_BUNDLED_DRIVERS = {
    info.name: importlib.import_module(f"{drivers.__name__}.{info.name}")
    for info in sorted(pkgutil.iter_modules(drivers.__path__), key=lambda info: info.name)
}
DRIVERS: Mapping[str, tuple[str, ...]] = {name: tuple(module.OPTIONS) for name, module in _BUNDLED_DRIVERS.items()}


POWER_KEYS = TableKeys(RIG_FILE, "[power.NAME]",
    "A power switch with numbered outlets. [Its driver](power-drivers.md) may have further keys.", {
    "driver": Key(TEXT, "the name of a driver, or a Python file of your own"),
    "gateway": Key(TEXT, "the gateway that operates the switch; a local rig may leave it out"),
    "device": Key(TEXT, "identifies the switch to its driver, such as a hub's location or a plug's address"),
})  # fmt: skip


def read_driver_name(table: TomlTable) -> str:
    """Which driver a [power.NAME] table names: one of DRIVERS, or the path of a file."""
    allowed = f"{', '.join(DRIVERS)}, or {CUSTOM_DRIVER_HINT}"
    if "driver" not in table:
        raise table.make_error("driver", "is missing", allowed)
    name: str = table.get_text("driver")
    if name in DRIVERS:
        return name
    path = Path(table.source).parent / name
    if path.suffix != ".py":
        raise table.make_error("driver", f"unknown driver {short_repr(name)}{spelling_hint(name, DRIVERS)}", allowed)
    if not path.stem.isidentifier():
        raise table.make_error("driver", short_repr(name), "a Python file whose name has only letters, digits and _")
    return str(path)


def driver_option_names(driver: str) -> tuple[str, ...]:
    """The keys that a driver takes in its [power.NAME] table."""
    return tuple(_driver_module(driver).OPTIONS)


def can_set_voltage(driver: str) -> bool:
    """Whether the driver implements contracts.Adjustable, in which case `volts` is one of its keys."""
    return hasattr(_driver_module(driver).DRIVER, "measured")


def describe_readback_guarantee(driver: str) -> str:
    return str(_driver_module(driver).PROVES)


def list_outlet_numbers(driver: str, options: Mapping[str, object]) -> range:
    """The outlets that the driver can switch one by one. Another number may be an order to all of them, or worse."""
    outlets = getattr(_driver_module(driver), "OUTLETS", ANY_OUTLET)
    numbers: range = outlets(options) if callable(outlets) else outlets
    return numbers


def describe_numbering(driver: str) -> str:
    return str(getattr(_driver_module(driver), "NUMBERING", ""))


def read_board_outlet(table: TomlTable, key: str, document: TomlTable) -> str:
    """Reads a board's `outlet`, which must be one that its switch has."""
    text: str = table.get_text(key)
    if not text:
        return text
    name, _, number = text.rpartition("/")
    switch = document.get_named_tables("power").get(name)
    if switch is None or not re.fullmatch("[0-9]{1,20}", number):
        raise table.make_error(key, short_repr(text), "NAME/NUMBER, an outlet of a table [power.NAME]")
    driver = read_driver_name(switch)
    numbers = list_outlet_numbers(driver, switch.values)
    if int(number) not in numbers:
        allowed = describe_numbering(driver) or f"{numbers.start} to {numbers.stop - 1}"
        raise table.make_error(key, f"{text!r}: the driver {Path(driver).name} has no outlet {int(number)}", allowed)
    return text


def read_outlets(name: str, table: TomlTable, gateways: Sequence[str], default_gateway: Any = REQUIRED) -> OutletsSpec:
    """Reads one [power.NAME] table."""
    driver = read_driver_name(table)
    option_names = driver_option_names(driver)
    table.reject_unknown_keys(*POWER_KEYS, *option_names)
    if table.get_text("device").startswith("-"):
        raise table.make_error("device", repr(table.get_text("device")), "a name that cannot be mistaken for an option")
    return OutletsSpec(
        name=name,
        driver=driver,
        gateway=table.get_choice("gateway", gateways, default_gateway),
        device=table.get_text("device"),
        options={key: table.values[key] for key in option_names if key in table},
        volts=table.get_number("volts", MIN_VOLTS, MAX_VOLTS, DEFAULT_VOLTS) if can_set_voltage(driver) else None,
    )


def open_outlets(spec: OutletsSpec) -> Outlets:
    driver_class: Callable[[str, Mapping[str, object]], Outlets] = _driver_module(spec.driver).DRIVER
    return (
        driver_class(spec.device, spec.options)
        if spec.driver in _BUNDLED_DRIVERS
        else _CustomDriverWrapper(spec, driver_class)
    )


def _driver_module(driver: str) -> ModuleType:
    return _BUNDLED_DRIVERS[driver] if driver in _BUNDLED_DRIVERS else _load_custom_driver(driver)


def _load_custom_driver(path: str) -> ModuleType:
    """Loads a user's driver as if it were in drivers/, so that a copy of one works. Raises UsageError if invalid."""
    try:
        source = decode_text(Path(path).read_bytes(), MAX_DOCUMENT_BYTES)
    except (OSError, UsageError) as error:
        raise UsageError(f"{path}: cannot read the power driver: {error}") from None
    module = ModuleType(f"{drivers.__name__}.own {path}")
    module.__package__ = drivers.__name__
    sys.modules[module.__name__] = module  # dataclasses look up their module there
    try:
        execute_source(path, source, module)
    except SystemExit as error:
        raise UsageError(f"{path}: SystemExit: a power driver is imported, not run") from error
    options, required_methods = getattr(module, "OPTIONS", None), ("switch", "query", "read")
    outlets = getattr(module, "OUTLETS", ANY_OUTLET)
    is_valid_by_name = {
        "OPTIONS": isinstance(options, tuple | list) and all(isinstance(name, str) for name in options),
        "PROVES": isinstance(getattr(module, "PROVES", None), str),
        "DRIVER": all(callable(getattr(getattr(module, "DRIVER", None), name, None)) for name in required_methods),
        "OUTLETS": isinstance(outlets, range) or callable(outlets),
    }
    missing = [f"{name}, {REQUIRED_NAMES[name]}" for name, is_valid in is_valid_by_name.items() if not is_valid]
    if missing:
        raise UsageError(f"{path}: not a power driver; it must define {'; '.join(missing)}")
    return module


class _CustomDriverWrapper:
    """Wraps a user's driver, so that its exceptions and malformed results are reported with its file name."""

    def __init__(self, spec: OutletsSpec, driver_class: Callable[[str, Mapping[str, object]], Outlets]) -> None:
        self.device = spec.device
        self._file = spec.driver
        try:
            self._outlets = driver_class(spec.device, spec.options)
        except (RigError, UsageError):
            raise
        except Exception as error:
            raise UsageError(self._format_error(error)) from error

    def __getattr__(self, name: str) -> Any:
        """Forwards what only some drivers have: `advice`, and the methods that set a voltage."""
        attribute = getattr(self._outlets, name)
        return partial(self._call_driver, attribute) if callable(attribute) else attribute

    def _format_error(self, error: Exception) -> str:
        return f"{error_location(error, self._file)}: {type(error).__name__}: {error}"

    def _call_driver(self, method: Callable[..., Any], *arguments: object) -> Any:
        try:
            return method(*arguments)
        except (RigError, UsageError):
            raise
        except Exception as error:
            raise RigError(self._format_error(error), definite=False) from error

    def _validate_commands(self, method_name: str, commands: Any) -> list[list[str]]:
        if not isinstance(commands, list) or not all(
            isinstance(argv, list) and argv and all(isinstance(argument, str) for argument in argv) for argv in commands
        ):
            expected = 'a list of commands, each a list of words such as [["relay", "1", "on"]]'
            raise RigError(f"{self._file}: {method_name} returned {short_repr(commands)}; it must return {expected}")
        return commands

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        return self._validate_commands("switch", self._call_driver(self._outlets.switch, numbers, on))

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        return self._validate_commands("query", self._call_driver(self._outlets.query, numbers))

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        states = self._call_driver(self._outlets.read, texts, numbers)
        if not isinstance(states, dict) or not all(
            number in states and isinstance(states[number], bool | None) for number in numbers
        ):
            expected = "True or False for each outlet, such as {1: True}"
            raise RigError(
                f"{self._file}: read returned {short_repr(states)}; it must return {expected}", definite=False
            )
        return states
