"""The `run` that a user's check gets: it notes the names for which the check has asked in vain."""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches
from typing import Any

from ..history.types import BoardEvent, Operation
from .analysis.run.run import Run
from .analysis.run.verdict_part import EVENT, OPERATION, VerdictPart
from .dropped_findings import is_called_by_user


class WatchedRun:
    """Stands in for a Run."""

    def __init__(self, run: Run) -> None:
        self._watched = run
        self._empty_names: dict[tuple[str, str], None] = {}  # (EVENT or OPERATION, name), in order

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """So that `isinstance` takes it for a Run."""
        return Run

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # such as those that `copy` looks for on an empty object
            raise AttributeError(name)
        return getattr(self._watched, name)

    def of(self, *kinds: str) -> list[BoardEvent]:
        events = self._watched.of(*kinds)
        if is_called_by_user():  # our own helpers ask for whatever any protocol may have
            self._empty_names |= {(EVENT, str(kind)): None for kind in kinds if kind not in self._watched.by_kind}
        return events

    def acknowledged(self, names: Iterable[str]) -> list[Operation]:
        names = [names] if isinstance(names, str) else list(names)
        operations = self._watched.acknowledged(names)
        if is_called_by_user():
            found_names = {operation.operation for operation in operations}
            self._empty_names |= {(OPERATION, str(name)): None for name in names if name not in found_names}
        return operations

    def describe_undeclared_names(self) -> list[str]:
        """A sentence for each name that was asked for, and that no protocol declares."""
        sentences = (describe_undeclared_name(self._watched, sort, name) for sort, name in self._empty_names)
        return list(filter(None, sentences))


def describe_undeclared_name(run: Run, sort: str, name: str) -> str:
    """Empty if the name is declared. sort: EVENT or OPERATION."""
    declared = VerdictPart.of(run.subject).list_declared_names(run, sort)
    if declared is None or name in declared:
        return ""
    nearest = get_close_matches(name, declared, n=1, cutoff=0.0)
    return f"no protocol declares the {sort} `{name}`" + (f"; the nearest is `{nearest[0]}`" if nearest else "")
