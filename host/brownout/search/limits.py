"""Measures which limits of the firmware a simulated run reaches. The code behind any other limit is untested.

A limit is a module's constant `MAX_...` or `_MAX_...`. If the code compares with it, it is replaced during a run by an
equal number that notices when the other side is as large. Limits that are passed on or stored cannot be measured in
this way, since the replacement could get into a message. protocols/coverage.py watches those of users' protocols.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from types import ModuleType

from ..protocols.coverage import LIMIT_NAME, REACHED, WatchedLimit, list_limit_names
from ..protocols.registry import custom_protocols

PACKAGE = "brownout_node"
BOARD_MODULES = ("replica", "core.node", "telemetry", "storage.journal")  # a board runs these whatever its protocols
REPLACED_MODULE = f"{PACKAGE}.core.codec"  # simulated boards have a faster one
LIMIT_DEFINITION = re.compile(rf"\n({LIMIT_NAME.pattern}) = ")


@contextmanager
def watch_limits(protocols: Iterable[str]) -> Iterator[dict[str, bool | None]]:
    """Yields a table that afterwards says for each limit, such as `vote._MAX_VALUES`, whether it was reached.

    It has None for a limit that cannot be measured.
    """
    modules = _find_modules(protocols)
    limits = [
        (module, name, WatchedLimit.of(value, _qualify(module, name)))
        for module in modules
        for name in _find_limit_names(module)
        if type(value := getattr(module, name, None)) is int
    ]
    is_reached_by_name: dict[str, bool | None] = {
        _qualify(module, name): None for module in modules for name in LIMIT_DEFINITION.findall(_read_source(module))
    }
    for module, name, limit in limits:
        setattr(module, name, limit)
        REACHED.pop(limit.key, None)
    try:
        yield is_reached_by_name
    finally:
        for module, name, limit in limits:
            setattr(module, name, int(limit))
            is_reached_by_name[limit.key] = REACHED.pop(limit.key, False)


def _qualify(module: ModuleType, name: str) -> str:
    return f"{module.__name__.rpartition('.')[2]}.{name}"


def _find_modules(protocols: Iterable[str]) -> list[ModuleType]:
    """The loaded modules of the firmware that boards with these protocols use. Each board has its own of a user's."""
    protocols = [name for name in protocols if not custom_protocols([name])]
    pending = [f"{PACKAGE}.{name}" for name in (*BOARD_MODULES, *(f"core.{name}" for name in protocols))]
    modules: dict[str, ModuleType] = {}
    while pending:
        name = pending.pop()
        if name not in modules and name != REPLACED_MODULE and (module := sys.modules.get(name)):
            modules[name] = module
            pending += _find_imported_modules(module)
    return list(modules.values())


@cache
def _find_imported_modules(module: ModuleType) -> list[str]:
    names = (
        value.__name__ if isinstance(value, ModuleType) else getattr(value, "__module__", "")
        for value in ([] if hasattr(module, "__path__") else vars(module).values())
    )
    return [name for name in names if str(name).startswith(f"{PACKAGE}.")]


@cache
def _read_source(module: ModuleType) -> str:
    return Path(str(module.__file__)).read_text(encoding="utf-8")


@cache
def _find_limit_names(module: ModuleType) -> list[str]:
    """The limits that can be measured."""
    source = _read_source(module)
    return list_limit_names(ast.parse(source)) if "MAX_" in source else []
