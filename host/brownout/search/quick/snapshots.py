"""Copies the objects of a running board, with the closures in its timers and the variables of its modules."""

from __future__ import annotations

import io
import pickle
from collections.abc import Iterable
from types import CellType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from brownout_node.core.config import Config

DECLARATIONS = ("ABOUT", "OPERATIONS")  # tables that no protocol changes
CONSTANT_TYPES = (type, FunctionType, ModuleType, staticmethod, classmethod, property)
Variable = tuple[Any, str]  # an object, and the name of one of its attributes
_shared: list[Any] = []  # those of the snapshot that is being loaded


def _find_shared(index: int) -> Any:
    return _shared[index]


def _make_closure(template: FunctionType, defaults: tuple[Any, ...] | None, cells: tuple[Any, ...]) -> FunctionType:
    function = FunctionType(template.__code__, template.__globals__, template.__name__, defaults, cells)
    function.__kwdefaults__ = template.__kwdefaults__
    return function


def _make_method(function: FunctionType, owner: object) -> MethodType:
    return MethodType(function, owner)


def _make_cell() -> CellType:
    return CellType()


def _fill_cell(cell: CellType, state: tuple[Any]) -> None:
    (cell.cell_contents,) = state


class Shared(NamedTuple):
    """Wraps a function that the copy is to share, although it is a closure."""

    function: FunctionType


class BoardPickler(pickle.Pickler):
    """Each boot has its own classes and functions, which no name leads to. So the copy refers to them by number."""

    shared: list[Any]

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if kind is MethodType:
            return _make_method, (value.__func__, value.__self__)
        if kind is FunctionType:
            if value.__globals__ is globals() or value.__module__ == "copyreg":
                return NotImplemented
            if value.__closure__ or value.__defaults__:
                return _make_closure, (Shared(value), value.__defaults__, value.__closure__)
        elif kind is CellType:
            return _make_cell, (), (value.cell_contents,), None, None, _fill_cell
        elif not isinstance(value, type | Shared | Config | ModuleType):
            return NotImplemented
        self.shared.append(value.function if kind is Shared else value)
        return _find_shared, (len(self.shared) - 1,)


class Snapshot(NamedTuple):
    data: bytes
    shared: list[Any]
    variables: list[Variable]

    @classmethod
    def take(cls, objects: Any, variables: list[Variable]) -> Snapshot:
        """Raises an error for what cannot be copied, such as a generator."""
        stream = io.BytesIO()
        pickler = BoardPickler(stream, pickle.HIGHEST_PROTOCOL)
        pickler.shared = []
        pickler.dump((objects, [getattr(owner, name) for owner, name in variables]))
        return cls(stream.getvalue(), pickler.shared, variables)

    def load(self) -> Any:
        """Returns a copy of the objects, and sets the variables back."""
        _shared[:] = self.shared
        objects, values = pickle.loads(self.data)
        for (owner, name), value in zip(self.variables, values, strict=True):
            setattr(owner, name, value)
        return objects


def list_variables(module: ModuleType, assigned_names: Iterable[str]) -> list[Variable]:
    """What may change in a module that has just been executed, in its classes, and in their default arguments."""
    variables: list[Variable] = []
    owners: list[Any] = [module]
    for owner in owners:
        for name, value in vars(owner).items():
            if getattr(value, "__module__", None) == module.__name__ and isinstance(value, type | FunctionType):
                if isinstance(value, type) and value not in owners:
                    owners += [base for base in value.__mro__ if base.__module__ == module.__name__]
                elif _is_mutable(getattr(value, "__defaults__", None)):
                    variables.append((value, "__defaults__"))
            elif name.startswith(("__", "_brownout")) or name in DECLARATIONS or isinstance(value, CONSTANT_TYPES):
                continue
            elif name in assigned_names or _is_mutable(value):
                variables.append((owner, name))
    return variables


def _is_mutable(value: object) -> bool:
    if type(value) is tuple:
        return any(map(_is_mutable, value))
    return not isinstance(value, int | float | str | bytes | frozenset | None) and not callable(value)
