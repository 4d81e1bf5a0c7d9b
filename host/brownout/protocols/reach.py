"""Follows what a function of a user's executed check file can reach: other functions, and the file's variables."""

from __future__ import annotations

import dis
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import lru_cache, partial
from types import CodeType, FunctionType, MethodType
from typing import Any

MAX_DEPTH = 6  # of nested values that are compared


def find_names_used_by(start: object, names: Mapping[str, Any]) -> set[str]:
    """The module's names for everything that this object can reach through the module's functions and containers."""
    reached = _follow_references(start, names)
    return {name for name, value in names.items() if id(value) in reached}


def find_variables_read_by(reader: str, writers: Collection[str], names: Mapping[str, Any]) -> set[str]:
    """The variables in which `reader` may expect to find what the functions `writers` have left there."""
    own_objects = _follow_references(names[reader], names)
    if called_writers := {writer for writer in writers if id(names[writer]) in own_objects}:
        return called_writers  # it fills the variables by itself, unless it only reads a writer's attributes
    # A helper that both sides call is left out, since a cache works as well with a copy for each. That also hides a
    # helper whose result depends on the other side's calls.
    common_objects = _follow_references([names[writer] for writer in writers], names)
    codes = (value for key, value in own_objects.items() if isinstance(value, CodeType) and key not in common_objects)
    # The reader itself stands for the variables of its closure, or of the object whose method it is.
    return {reader} | {name for code in codes for name in _list_loaded_names(code)}


def describe_variable(name: str, reader: str, names: Mapping[str, Any]) -> object:
    """Something that compares unequal once the variable has changed in a part that `reader` can see."""
    codes = (value for value in _follow_references(names[reader], names).values() if isinstance(value, CodeType))
    attributes = {attribute for code in codes for attribute in code.co_names}

    def describe(value: object, depth: int) -> object:
        members = _list_members(value, names["__name__"], attributes) if depth else None
        return repr(value) if members is None else [(key, describe(member, depth - 1)) for key, member in members]

    return describe(names.get(name), MAX_DEPTH)


def _list_members(value: object, module: str, attributes: Collection[str]) -> list[tuple[object, object]] | None:
    """The keys and values in a container, or in an object of that module. None for anything else."""
    if isinstance(value, dict):
        return [*value.items()]
    if isinstance(value, list | tuple):
        return [*enumerate(value)]
    if getattr(value, "__module__", None) != module:
        return None
    if isinstance(value, MethodType):
        return [("self", value.__self__)]
    members = [member for member in getattr(value, "__dict__", {}).items() if member[0] in attributes]
    with suppress(ValueError):  # a variable that is not set yet
        members += enumerate(cell.cell_contents for cell in getattr(value, "__closure__", None) or ())
    return members if hasattr(value, "__dict__") else None


@lru_cache(256)
def _list_loaded_names(code: CodeType) -> list[str]:
    return [step.argval for step in dis.get_instructions(code) if step.opname == "LOAD_GLOBAL"]


def _follow_references(start: object, names: Mapping[str, Any]) -> dict[int, object]:
    """Returns the objects by their ids."""
    reached: dict[int, object] = {}
    pending = [start]
    while pending:
        if id(value := pending.pop()) in reached:
            continue
        reached[id(value)] = value
        if isinstance(value, CodeType):
            pending += [*value.co_consts, *(names[name] for name in value.co_names if name in names)]
        elif isinstance(value, FunctionType) and value.__globals__ is names:
            pending += [value.__code__, value.__defaults__]
            with suppress(ValueError):  # a variable that is not set yet
                pending += [cell.cell_contents for cell in value.__closure__ or ()]
        elif isinstance(value, list | tuple | set | dict):
            pending += value.values() if isinstance(value, dict) else value
        elif isinstance(value, MethodType):
            pending.append(value.__func__)
        elif isinstance(value, partial):
            pending += [value.func, value.args, value.keywords]
        elif getattr(value, "__module__", None) == names["__name__"]:  # a class, its instance, or a wrapped function
            pending += [type(value), getattr(value, "__wrapped__", None), *getattr(value, "__dict__", {}).values()]
    return reached
