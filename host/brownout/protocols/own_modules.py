"""Gives each boot of a board on the host its own modules of the user's protocols, as it has on a real board.

    with own_modules(config.protocols):
        node = Node(copy_config(config), ...)

Otherwise all boards of a simulation or a replay would share whatever a protocol keeps in its module, in its class or in
a default argument, and that would also outlive a power cut. The firmware's own protocols keep nothing there.
"""

from __future__ import annotations

import ast
import builtins
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from functools import lru_cache, partial
from types import CodeType, ModuleType, SimpleNamespace
from typing import Any

from brownout_node import core

from .coverage import add_marks, is_recording, list_limit_names
from .hooks import board_source
from .registry import PROTOCOLS

MUTABLE_TABLES = ("names", "boards", "neighbours", "keys")  # for 1,000 boards, copying them all takes much memory
MAX_CACHED_FILES = 64
_lock = threading.RLock()  # the firmware finds its modules in sys.modules, which all threads share


@contextmanager
def own_modules(
    protocols: Iterable[str], codes: Mapping[str, CodeType] | None = None, earlier: Sequence[ModuleType] = ()
) -> Iterator[list[ModuleType]]:
    """Inside the block, importing one of these protocols gives a module that has just been executed.

    codes: by protocol, what to execute in place of its source. earlier: modules to use again instead.
    """
    sources = {name: source for name in protocols if name in PROTOCOLS and (source := PROTOCOLS[name].source)}
    modules: dict[str, ModuleType] = {}
    with _lock:
        registered = {full_name: sys.modules[full_name] for full_name in map(_full_name, sources)}
        try:
            sys.modules.update({module.__name__: module for module in earlier})
            for name, source in () if earlier else sources.items():
                module = sys.modules[_full_name(name)] = modules[name] = ModuleType(_full_name(name))
                module.__package__ = core.__name__
                if len(sources) > 1:
                    vars(module)["__builtins__"] = {**vars(builtins), "__import__": partial(_import_sibling, modules)}
                exec(codes[name] if codes else _compile_protocol(name, source, is_recording()), vars(module))
            yield [*earlier, *modules.values()]
        finally:
            sys.modules.update(registered)


def copy_config(config: Any) -> Any:
    """The configuration for one boot. Tables that a user's protocol names, and so may change, are copied too."""
    own = copy(config)
    for name in config.protocols:
        source = PROTOCOLS[name].source if name in PROTOCOLS else None
        for table in (table for table in MUTABLE_TABLES if source and f".{table}" in source and hasattr(config, table)):
            setattr(own, table, copy(getattr(config, table)))
    return own


def _full_name(name: str) -> str:
    return f"{core.__name__}.{name}"


@lru_cache(MAX_CACHED_FILES)
def _compile_protocol(name: str, source: str, has_marks: bool) -> CodeType:
    file = f"{name}.py"
    if not has_marks:
        return compile(board_source(file, source), file, "exec", dont_inherit=True)
    tree = ast.parse(source)
    add_marks(file, tree, list_limit_names(tree))
    # The appended code keeps its line numbers, which lie beyond those of the user's.
    tree.body += ast.parse("\n" * source.count("\n") + board_source(file, source).removeprefix(source)).body
    return compile(ast.fix_missing_locations(tree), file, "exec", dont_inherit=True)


def _import_sibling(
    modules: dict[str, ModuleType], name: str, scope: Any = None, _locals: Any = None, members: Sequence[str] = (),
    level: int = 0,
) -> Any:  # fmt: skip
    """Replaces `__import__`, so that an import inside a method also finds the modules of its own board."""
    imported = builtins.__import__(name, scope, None, members, level)
    if imported is core and members and not modules.keys().isdisjoint(members):
        return SimpleNamespace(**{**vars(core), **modules})
    return modules.get(imported.__name__.removeprefix(f"{core.__name__}."), imported)
