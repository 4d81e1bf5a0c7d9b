"""Keeps the changes of simulated boards' observations for the manifest, and reads them back.

Only `eventually` needs them, since it is known only after a run which boards were connected when.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from .observation_reports import LeftOutError

MAX_BYTES_BY_NAME = 8_000_000  # from then on that value is left out, as a growing log soon is
ENTRY_BYTES = 40  # what a change takes besides its value
LEFT_OUT = "..."

LoggedChange = tuple[int, str, dict[str, str | None]]  # time, board, and each new value as Python; None if it is gone


class ObservationLog:
    def __init__(self) -> None:
        self.changes: list[LoggedChange] = []
        self._last: dict[str, Mapping[str, Any]] = {}
        self._byte_counts = Counter[str]()

    def append(self, at_ns: int, board: str, observation: Mapping[str, Any]) -> None:
        new = {name: ... if self._byte_counts[name] > MAX_BYTES_BY_NAME else one for name, one in observation.items()}
        is_first = board not in self._last
        old, self._last[board] = self._last.get(board, {}), new
        texts: dict[str, str | None] = {name: None for name in old if name not in new}
        for name, value in new.items():
            if name not in old or old[name] != value:
                text = texts[name] = LEFT_OUT if value is ... else repr(value)
                self._byte_counts[name] += len(text) + ENTRY_BYTES
        if texts or is_first:
            self.changes.append((at_ns, board, texts))


class _PlainLiterals(ast.NodeTransformer):
    """Rewrites what `repr` gives and `literal_eval` refuses: `inf`, `nan` and `frozenset({1})`."""

    def visit_Name(self, node: ast.Name) -> ast.expr:
        return ast.Constant(float(node.id))

    def visit_Call(self, node: ast.Call) -> ast.expr:
        items: Any = frozenset(ast.literal_eval(self.visit(node.args[0])) if node.args else ())
        return ast.Constant(items) if ast.unparse(node.func) == "frozenset" else node


class LoggedValue:
    """It is parsed only if a rule asks for it."""

    def __init__(self, text: str) -> None:
        self._text = text

    @cached_property
    def value(self) -> Any:
        return ast.literal_eval(_PlainLiterals().visit(ast.parse(self._text, mode="eval")))


class PartialObservation(Mapping[str, Any]):
    """values: `...` stands for one that is not known. read_names: those that a rule has asked for."""

    def __init__(self, values: Mapping[str, Any]) -> None:
        self._values = values
        self.read_names: set[str] = set()

    def __getitem__(self, name: str) -> Any:
        stored = self._values[name]
        if (value := stored.value if isinstance(stored, LoggedValue) else stored) is ...:
            raise LeftOutError(name)
        self.read_names.add(name)
        return value

    def select_known(self, names: Iterable[str]) -> dict[str, Any]:
        known = {}
        for name in names:
            with suppress(KeyError, LeftOutError):
                known[name] = self[name]
        return known

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return repr({name: one.value if isinstance(one, LoggedValue) else one for name, one in self._values.items()})


def iter_logged_observations(changes: Iterable[LoggedChange]) -> Iterator[tuple[int, str, PartialObservation]]:
    last: dict[str, dict[str, LoggedValue]] = {}
    for at_ns, board, texts in changes:
        unchanged = {name: value for name, value in last.get(board, {}).items() if name not in texts}
        last[board] = unchanged | {name: LoggedValue(text) for name, text in texts.items() if text is not None}
        yield at_ns, board, PartialObservation(last[board])
