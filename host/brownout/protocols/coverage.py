"""Notes which parts of a user's protocol a search has reached: its blocks, both ways of each `if`, and its limits.

    with record_coverage() as reached:
        ...  # boards that boot here run code with marks

A limit is a constant `MAX_...` or `_MAX_...` that is only compared. It is reached when the other side is as large.
The marks change neither what the code does, nor its line numbers.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache
from typing import Any, NamedTuple

LIMIT_NAME = re.compile(r"_?MAX_[A-Z0-9_]+")
BLOCK, SKIP, LIMIT = "block", "skip", "limit"
REACHED: dict[str, bool] = {}  # by the key of each place; the marked code writes to it
_IMPORT = f"from {__name__} import REACHED as _brownout_reached, WatchedLimit as _brownout_limit"
_recordings: list[set[str]] = []


class Place(NamedTuple):
    """A BLOCK of lines; an `if` whose condition is false, so that the code will SKIP its block; or a named LIMIT."""

    file: str
    sort: str
    first_line: int
    last_line: int
    name: str = ""

    @property
    def key(self) -> str:
        return " ".join(map(str, self))


def _noticing(compare: Callable[[int, Any], bool]) -> Callable[[WatchedLimit, Any], bool]:
    def method(self: WatchedLimit, other: Any) -> bool:
        if int.__le__(self, other) is True:
            REACHED[self.key] = True
        return compare(self, other)

    return method


class WatchedLimit(int):
    """A number that notes under its key when it is compared with one that is as large."""

    key: str
    __lt__, __le__, __eq__, __ne__, __gt__, __ge__ = map(
        _noticing, (int.__lt__, int.__le__, int.__eq__, int.__ne__, int.__gt__, int.__ge__)
    )
    __hash__ = int.__hash__

    @classmethod
    def of(cls, value: Any, key: str) -> Any:
        if type(value) is not int:
            return value
        limit = cls(value)
        limit.key = key
        return limit


def list_limit_names(tree: ast.AST) -> list[str]:
    """The limits that can be watched. One that is passed on or stored cannot, since it could get into a message."""
    compared: set[str] = set()
    passed_on: set[str] = set()
    for parent in ast.walk(tree):
        for child in ast.iter_child_nodes(parent):
            if isinstance(child, ast.Name) and isinstance(child.ctx, ast.Load) and LIMIT_NAME.fullmatch(child.id):
                if isinstance(parent, ast.Compare):
                    compared.add(child.id)
                elif not isinstance(parent, (ast.BinOp, ast.UnaryOp, ast.Slice)):
                    passed_on.add(child.id)
    return sorted(compared - passed_on)


def add_marks(file: str, tree: ast.Module, limit_names: Sequence[str]) -> list[Place]:
    """Changes the tree, and returns the places that it has marked. Statements without a line are not the user's."""
    places: list[Place] = []

    def make_mark(place: Place) -> ast.stmt:
        places.append(place)
        target = ast.Subscript(ast.Name("_brownout_reached", ast.Load()), ast.Constant(place.key), ast.Store())
        return ast.Assign([target], ast.Constant(True))

    def mark_block(block: list[ast.stmt]) -> None:
        own = [statement for statement in block if hasattr(statement, "lineno")]
        is_docstring = isinstance(own[0], ast.Expr) and isinstance(own[0].value, ast.Constant)
        place = Place(file, BLOCK, own[0].lineno, own[-1].end_lineno or own[-1].lineno)
        block.insert(int(is_docstring), make_mark(place))

    # What stands outside the functions, such as a guarded import, is the same in every run.
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    for node in dict.fromkeys(part for function in functions for part in ast.walk(function)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.If | ast.For | ast.While | ast.ExceptHandler):
            mark_block(node.body)
        if isinstance(node, ast.If) and node.orelse:
            mark_block(node.orelse)
        elif isinstance(node, ast.If):
            node.orelse = [make_mark(Place(file, SKIP, node.lineno, node.lineno))]

    for statement in tree.body:
        if isinstance(statement, ast.Assign) and (name := ast.unparse(statement.targets[0])) in limit_names:
            places.append(Place(file, LIMIT, statement.lineno, statement.lineno, name))
            watch = ast.Attribute(ast.Name("_brownout_limit", ast.Load()), "of", ast.Load())
            statement.value = ast.Call(watch, [statement.value, ast.Constant(places[-1].key)], [])
    tree.body[:0] = ast.parse(_IMPORT).body
    return places


@lru_cache(16)
def list_places(file: str, source: str) -> list[Place]:
    tree = ast.parse(source)
    return sorted(add_marks(file, tree, list_limit_names(tree)), key=lambda place: place.first_line)


def is_recording() -> bool:
    return bool(_recordings)


@contextmanager
def record_coverage() -> Iterator[set[str]]:
    """Yields a set, which afterwards has the keys of the places that were reached."""
    REACHED.clear()
    _recordings.append(set())
    try:
        yield _recordings[-1]
    finally:
        _recordings.pop().update(REACHED)
