"""Converts the values in the firmware's objects to hashable tuples, and back.

Must not know what a value means.
"""

from __future__ import annotations

from typing import Any

ATOMS = frozenset({type(None), bool, int, str, bytes})


class Dict(tuple[Any, ...]):
    __slots__ = ()


class List(tuple[Any, ...]):
    __slots__ = ()


def frozen(value: Any) -> Any:
    """Returns a hashable copy of a value. Dictionaries are sorted, since MicroPython's have no order."""
    kind = type(value)
    if kind in ATOMS:
        return value
    if kind is dict:
        return Dict(sorted([(key, frozen(part)) for key, part in value.items()]))
    if kind is tuple or kind is list:
        return (List if kind is list else tuple)([part if type(part) in ATOMS else frozen(part) for part in value])
    raise TypeError(f"a state of the firmware holds a {kind.__name__}")


def thawed(value: Any) -> Any:
    kind = type(value)
    if kind in ATOMS:
        return value
    if kind is Dict:
        return {key: thawed(part) for key, part in value}
    return (list if kind is List else tuple)([part if type(part) in ATOMS else thawed(part) for part in value])
