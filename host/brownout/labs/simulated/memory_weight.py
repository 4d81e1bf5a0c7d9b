"""Estimates the memory that a simulated board's data takes, by walking the objects that its node can reach.

The sizes are those of a 32-bit MicroPython, rounded to its blocks. They leave out the code, the links' buffers and the
unused room of lists and tables, so the sum shows how the data grows, and not how much of a real heap is free. It does
not depend on the version of Python. Must not change what it walks.
"""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Iterable, Iterator
from io import BytesIO, StringIO
from types import FunctionType, GeneratorType, MethodType
from typing import Any, NamedTuple

from brownout_node.replica import Replica
from brownout_node.storage.journal import Journal

BLOCK_BYTES, WORD_BYTES = 16, 4
MAX_SMALL_INTEGER = 2**30  # a smaller one lives in the word that refers to it
FIRMWARE_PACKAGE = "brownout_node."
SHARED_MODULES = (f"{FIRMWARE_PACKAGE}core.codec", f"{FIRMWARE_PACKAGE}core.schema")  # tables of all simulated boards
MUTABLE_TYPES = (list, dict, set, bytearray, deque)
SEQUENCE_TYPES = (list, tuple, set, frozenset, deque)


class _LikelyConstant(NamedTuple):
    """A value of a class or a module that is no list or table. It may be a part of the code, but may also grow."""

    value: Any


def weigh_node(node: Any, first_sizes: dict[str, int]) -> dict[str, int]:
    """The bytes of all that the node and its protocols hold, also in their classes and modules.

    They are given for each attribute or variable that holds them, such as `Tally.seen`.
    first_sizes: gets the size of each likely constant when it is first seen. Only what it has grown since counts.
    """
    seen_ids, seen_types, constant_names = {id(node.config)}, set(), set()
    holders: deque[tuple[str, Any]] = deque([(type(node).__name__, node)])
    sizes: dict[str, int] = {}
    while holders:
        name, held = holders.popleft()
        if isinstance(held, _LikelyConstant):
            held = None if name in constant_names else held.value
            constant_names.add(name)
        pending, total_bytes = [held], 0
        while pending:
            value = pending.pop()
            value_type = type(value)
            if value_type is int:
                if not -MAX_SMALL_INTEGER <= value < MAX_SMALL_INTEGER:
                    total_bytes += BLOCK_BYTES * (2 + value.bit_length() // (8 * BLOCK_BYTES))
            elif value is not None and value_type is not bool and id(value) not in seen_ids:
                seen_ids.add(id(value))
                content_bytes, parts = _open_object(value)
                total_bytes += BLOCK_BYTES + content_bytes + -content_bytes % BLOCK_BYTES

                # Further objects of one class are entries of whatever holds them, and count under its name.
                if isinstance(parts, dict) and (value_type not in seen_types or isinstance(value, type)):
                    seen_types.add(value_type)
                    holders += parts.items()
                else:
                    pending += parts.values() if isinstance(parts, dict) else parts
        sizes[name] = sizes.get(name, 0) + total_bytes
    return sizes | {name: max(0, sizes[name] - first_sizes.setdefault(name, sizes[name])) for name in constant_names}


def _open_object(value: Any) -> tuple[int, Iterable[Any]]:
    """The size of an object's own contents, and the objects that it refers to: as a table, if they have names."""
    if isinstance(value, (str, bytes, bytearray)):
        return len(value), ()
    if isinstance(value, SEQUENCE_TYPES):
        return WORD_BYTES * len(value), value
    if isinstance(value, dict):
        return 2 * WORD_BYTES * len(value), (*value, *value.values())
    if isinstance(value, array):
        return value.itemsize * len(value), ()
    if isinstance(value, StringIO | BytesIO) and not value.closed:
        return len(value.getvalue()), ()
    if isinstance(value, type):
        return 0, dict(_iter_shared_data(value))
    if isinstance(value, MethodType):
        return 0, (value.__self__,)
    if isinstance(value, FunctionType) and _is_firmware(value):
        return 0, (*(value.__defaults__ or ()), *_iter_closed_values(value))
    if isinstance(value, GeneratorType) and value.gi_frame is not None:
        return 0, tuple(value.gi_frame.f_locals.values())
    return _open_instance(value)


def _open_instance(value: Any) -> tuple[int, Iterable[Any]]:
    """The size of an object's table of attributes, and its attributes and classes by their names."""
    # Objects of the simulator, and the journal with its flash, are no part of a protocol's data.
    classes = [base for base in type(value).__mro__ if _is_firmware(base)]
    if not classes or isinstance(value, Journal | Replica):
        return 0, ()
    attributes = {name: getattr(value, name, None) for name in getattr(value, "__slots__", ())}
    attributes |= getattr(value, "__dict__", {})

    # A class that a function has made, such as the one that reports digests, only wraps the one that the user knows.
    owner = next((base for base in classes if "<locals>" not in base.__qualname__), classes[0])
    parts = {f"{owner.__name__}.{name}": part for name, part in attributes.items()}
    return 2 * WORD_BYTES * len(attributes), parts | {base.__name__: base for base in classes}


def _is_firmware(definition: type | FunctionType) -> bool:
    """A user's protocol is loaded as a module of the firmware too."""
    return (definition.__module__ or "").startswith(FIRMWARE_PACKAGE)


def _iter_closed_values(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        try:
            yield cell.cell_contents
        except ValueError:  # the variable has no value yet
            continue


def _iter_shared_data(firmware_class: type) -> Iterator[tuple[str, Any]]:
    """The values that a class keeps in itself, in its methods' defaults, or in its module."""
    if not _is_firmware(firmware_class) or firmware_class.__module__ in SHARED_MODULES:
        return
    methods = [member for member in vars(firmware_class).values() if isinstance(member, FunctionType)]

    # Each boot of a user's protocol has a module of its own, which only its functions know.
    module = sys.modules.get(firmware_class.__module__)
    variables = methods[0].__globals__ if methods else vars(module) if module else {}
    if variables.get("__name__") != firmware_class.__module__:  # the simulator has replaced that method
        variables = {}
    module_path = firmware_class.__module__
    module_name = module_path.rpartition(".")[2]
    for owner, table in ((firmware_class.__name__, vars(firmware_class)), (module_name, variables)):
        for name, value in table.items():
            # A method's defaults are named below, and an imported class or function belongs to its own module.
            is_code = isinstance(value, type | FunctionType)
            if not name.startswith("__") and not (is_code and (value in methods or value.__module__ != module_path)):
                yield f"{owner}.{name}", value if isinstance(value, MUTABLE_TYPES) else _LikelyConstant(value)
    for method in methods:
        for index, default in enumerate(method.__defaults__ or (), 1):
            if isinstance(default, MUTABLE_TYPES):
                yield f"{method.__qualname__}, default {index}", default
