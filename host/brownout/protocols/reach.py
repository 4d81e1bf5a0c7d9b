"""Follows what a function of a user's executed check file can reach: other functions, and the file's variables."""

from __future__ import annotations

import builtins
import dis
import gc
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from numbers import Number
from re import Pattern
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType, NoneType
from typing import Any

from .check_module import OWN_MODULES_NAME

ATOM_TYPES = (NoneType, Number, str, bytes, range, Pattern, ModuleType)
# An object of these types changes only by an assignment to one of its attributes, if at all.
STEADY_TYPES = (*ATOM_TYPES, tuple, frozenset, type, CodeType, FunctionType, BuiltinFunctionType)
ASSIGNING_STEPS = ("STORE_GLOBAL", "STORE_ATTR", "DELETE_GLOBAL", "DELETE_ATTR", "IMPORT_NAME")
# With these, code can use a variable without naming it.
INDIRECT_NAMES = frozenset(("globals", "vars", "getattr", "hasattr", "setattr", "__dict__"))


def find_names_used_by(start: object, names: Mapping[str, Any]) -> set[str]:
    """The module's names for everything that this object can reach through the module's functions and containers."""
    reached = _follow_references(start, names)
    return {name for name, value in names.items() if id(value) in reached}


def may_share_variables(
    first: Collection[str], second: Collection[str], names: Mapping[str, Any], imported_names: Iterable[str]
) -> bool:
    """False if the module's own variables hand nothing on between these groups of functions. In doubt it is True."""
    if not (first and second):
        return False
    if names[OWN_MODULES_NAME]:
        return True
    ours, theirs = (_follow_references([names[name] for name in group], names) for group in (first, second))
    # The objects of a module that was loaded before are the same for every execution, so they need no repeated calls.
    imported = _follow_references([names.get(name) for name in imported_names], names)
    if any(not isinstance(ours[key], STEADY_TYPES) for key in (ours.keys() & theirs.keys()) - imported.keys()):
        return True
    our_names, their_names = _collect_names(ours.values()), _collect_names(theirs.values())
    codes = (value for value in (ours | theirs).values() if isinstance(value, CodeType))
    assigned_names = {name for code in codes for name in _list_assigned_names(code)}
    return bool(assigned_names & our_names & their_names or INDIRECT_NAMES & (our_names | their_names))


def watch_variables(functions: Collection[str], names: Mapping[str, Any]) -> Callable[[], bool]:
    """Returns a function that tells whether anything has changed since, among what these functions can reach."""
    reached = _follow_references([names[name] for name in (*functions, OWN_MODULES_NAME)], names)
    if "globals" in _collect_names(reached.values()):
        reached = _follow_references(names, names)

    def describe_objects() -> list[object]:
        # The objects are kept alive by `reached`, so a new one never has the id of an old one.
        return [([*map(id, _list_members(value, names))], _read_raw_contents(value)) for value in reached.values()]

    at_start = describe_objects()
    return lambda: describe_objects() != at_start


def _read_raw_contents(value: Any) -> object:
    """What an object holds besides references to others, as an array or a counter does."""
    with suppress(TypeError, ValueError):
        return bytes(memoryview(value))
    return repr(value) if isinstance(value, Iterator) else None


def _collect_names(objects: Iterable[object]) -> set[str]:
    """The names of the global variables and attributes that the code among these objects uses."""
    return {name for value in objects if isinstance(value, CodeType) for name in value.co_names}


@lru_cache(256)
def _list_assigned_names(code: CodeType) -> list[str]:
    return [step.argval for step in dis.get_instructions(code) if step.opname in ASSIGNING_STEPS]


def _follow_references(start: object, names: Mapping[str, Any]) -> dict[int, object]:
    """Returns the objects by their ids."""
    reached: dict[int, object] = {}
    pending = [start]
    while pending:
        if id(value := pending.pop()) not in reached:
            reached[id(value)] = value
            pending += _list_members(value, names)
    return reached


def _list_members(value: object, names: Mapping[str, Any]) -> list[object]:
    """The objects to which this one refers. The code and classes of installed modules are not looked into."""
    own_modules = names[OWN_MODULES_NAME]
    if isinstance(value, ModuleType) and value.__name__ in own_modules:
        return [vars(value)]
    if isinstance(value, ATOM_TYPES) or value is names["__builtins__"] or value is vars(builtins):
        return []
    if type(value).__module__ == "sqlite3":  # it refers only to its caches, which a mere query changes too
        return []
    if isinstance(value, CodeType):
        return [*value.co_consts, *(names[name] for name in value.co_names if name in names)]
    if isinstance(value, FunctionType):
        # Another module's function may be a decorator's wrapper around one of this module.
        members = [*(value.__closure__ or ()), *vars(value).values()]
        if value.__globals__ is names:
            members.append(value.__code__)
        if value.__globals__ is names or value.__module__ in own_modules:
            members += [value.__defaults__, *(value.__kwdefaults__ or {}).values()]
        return members
    if isinstance(value, type):
        return (
            [*value.__bases__, *vars(value).values()] if value.__module__ in (names["__name__"], *own_modules) else []
        )
    # Python's garbage collector knows the members of any other object, except for a dictionary's keys of text.
    return [*gc.get_referents(value), *(value if isinstance(value, dict) else ())]
