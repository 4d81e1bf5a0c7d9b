"""Compiles a protocol so that it reports the path of each step. Must not change what it does, or its line numbers.

A path is an integer with one bit for each branch taken, and for each outcome (less, equal or greater) of a comparison,
`min` or `max`.
"""

from __future__ import annotations

import ast
import itertools
import operator
from collections import defaultdict
from collections.abc import Callable, Hashable
from functools import lru_cache
from types import CodeType
from typing import Any

from ...protocols.coverage import add_marks, list_limit_names

PATH = [0]  # of the step that is running
MAX_CACHED_FILES = 16
_OPERATORS = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge", ast.Eq: "eq", ast.NotEq: "ne"}
_IMPORT = f"from {__name__} import PATH as _brownout_path, WATCHERS as _brownout_watchers"


def _watch_order(function: Callable[[Any, Any], Any]) -> Callable[[Any, Any, int], Any]:
    def watch(left: Any, right: Any, first_bit: int) -> Any:
        try:
            PATH[0] |= first_bit if left == right else first_bit << (1 if left < right else 2)
        except Exception:  # these values have no order, or the user's own methods object to the question
            PATH[0] |= first_bit << 2
        return function(left, right)

    return watch


def _watch_truth(value: Any, first_bit: int) -> Any:
    PATH[0] |= first_bit << 1 if value else first_bit
    return value


WATCHERS: dict[str, Callable[..., Any]] = {name: _watch_order(getattr(operator, name)) for name in _OPERATORS.values()}
WATCHERS |= {"min": _watch_order(min), "max": _watch_order(max), "truth": _watch_truth}


class Instrumenter(ast.NodeTransformer):
    def __init__(self, bit_count: int) -> None:
        self.bit_count, self.branch_bits = bit_count, 0

    def _take_bits(self, count: int) -> int:
        self.bit_count += count
        return 1 << (self.bit_count - count)

    def _watch(self, node: ast.expr, watcher: str, operands: list[ast.expr]) -> ast.expr:
        function = ast.Subscript(ast.Name("_brownout_watchers", ast.Load()), ast.Constant(watcher), ast.Load())
        first_bit = ast.Constant(self._take_bits(len(operands) + 1))
        return ast.copy_location(ast.Call(function, [*operands, first_bit], []), node)

    def visit_If(self, node: ast.If | ast.For | ast.While) -> ast.stmt:
        self.generic_visit(node)
        path = ast.Subscript(ast.Name("_brownout_path", ast.Load()), ast.Constant(0), ast.Store())
        bit = self._take_bits(1)
        self.branch_bits |= bit
        node.body.insert(0, ast.AugAssign(path, ast.BitOr(), ast.Constant(bit)))
        return node

    visit_For = visit_While = visit_If

    def visit_Compare(self, node: ast.Compare) -> ast.expr:
        # A comparison with a constant only chooses a branch, and one with the clock only adds noise.
        sides = [node.left, *node.comparators]
        is_dull = reads_clock(node) or any(map(_is_constant, sides))
        self.generic_visit(node)
        if is_dull:
            return node
        if len(node.ops) == 1 and type(node.ops[0]) in _OPERATORS:
            return self._watch(node, _OPERATORS[type(node.ops[0])], [node.left, *node.comparators])
        return self._watch(node, "truth", [node])

    def visit_Call(self, node: ast.Call) -> ast.expr:
        self.generic_visit(node)
        is_plain_pair = len(node.args) == 2 and not node.keywords and ast.Starred not in map(type, node.args)
        if isinstance(node.func, ast.Name) and node.func.id in ("min", "max") and is_plain_pair:
            return self._watch(node, node.func.id, node.args)
        return node


def _is_constant(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) or (isinstance(node, ast.Name) and node.id.isupper())


def reads_clock(node: ast.AST) -> bool:
    return any("now_ms" in (getattr(part, "attr", ""), getattr(part, "id", "")) for part in ast.walk(node))


@lru_cache(MAX_CACHED_FILES)
def compile_with_paths(file: str, source: str, appendix: str, bit_count: int) -> tuple[CodeType, int, int]:
    """Returns the code, how many bits are then in use, and those of its branches. appendix: reports nothing."""
    instrumenter = Instrumenter(bit_count)
    tree = ast.parse(source)
    limit_names = list_limit_names(tree)
    tree = instrumenter.visit(tree)
    add_marks(file, tree, limit_names)
    tree.body = ast.parse(_IMPORT).body + tree.body + ast.parse(appendix).body
    code = compile(ast.fix_missing_locations(tree), file, "exec", dont_inherit=True)
    return code, instrumenter.bit_count, instrumenter.branch_bits


def make_bit_table(used_count: int) -> defaultdict[Hashable, int]:
    """A table that gives each new key a bit of its own, beyond those that are in use."""
    numbers = itertools.count(used_count)
    return defaultdict(lambda: 1 << next(numbers))
