"""Takes a snapshot of what a user's rule remembers, to tell whether two orders of calls have left it in one state."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable
from types import BuiltinFunctionType, FunctionType, ModuleType

from ..history.observation_reports import ReportedObservation
from ..protocols.check_file import ObservedMetric

PLAIN_TYPES = (type(None), int, float, str, bytes, ModuleType)
MODULE_NAMES = ("__builtins__", "__annotations__", "annotations")  # Python puts these into a module


def snapshot_memory(rule: object, file: str) -> Hashable:
    """Follows the rule's closures and defaults, and the variables of its file. Containers are compared as values.

    An object that cannot be looked into makes the snapshot differ from every other.
    """
    visited_ids: set[int] = set()

    def freeze(value: object) -> Hashable:
        if isinstance(value, PLAIN_TYPES):
            return value
        if isinstance(value, ReportedObservation):
            return ReportedObservation, id(value)
        if isinstance(value, (list, tuple, deque)):
            return type(value).__name__, *map(freeze, value)
        if isinstance(value, (set, frozenset)):
            return frozenset(map(freeze, value))
        if isinstance(value, dict):
            return dict, frozenset(map(freeze, value.items()))
        if isinstance(value, FunctionType):
            return freeze_function(value)
        if isinstance(value, ObservedMetric):  # no rule calls it
            return None
        # An imported class or function is the same object in each execution of the file; the file's own is not.
        return value if isinstance(value, (type, BuiltinFunctionType)) else object()

    def freeze_function(function: FunctionType) -> Hashable:
        if id(function) in visited_ids:
            return function.__code__
        visited_ids.add(id(function))
        cells = [cell.cell_contents for cell in function.__closure__ or ()]
        parts: list[object] = [cells, function.__defaults__, function.__kwdefaults__, vars(function)]
        if function.__code__.co_filename == file and id(function.__globals__) not in visited_ids:
            visited_ids.add(id(function.__globals__))
            parts.append({name: value for name, value in function.__globals__.items() if name not in MODULE_NAMES})
        return function.__code__, freeze(parts)

    try:
        return freeze(rule)
    except (RecursionError, ValueError):  # a container that holds itself, or a closure's variable without a value
        return object()
