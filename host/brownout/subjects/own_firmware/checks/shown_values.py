"""Gives equal sets and dictionaries the same text, in whichever order a board has printed them."""

from __future__ import annotations

import ast
import warnings
from functools import lru_cache


class _Sorter(ast.NodeTransformer):
    def visit_Set(self, node: ast.Set) -> ast.Set:
        self.generic_visit(node)
        return ast.Set(sorted(node.elts, key=ast.unparse))

    def visit_Dict(self, node: ast.Dict) -> ast.Dict:
        self.generic_visit(node)
        items = sorted(zip(node.keys, node.values, strict=True), key=lambda item: ast.unparse(item[0] or item[1]))
        return ast.Dict([key for key, _ in items], [value for _, value in items])


@lru_cache(4096)
def sort_collections(text: str) -> str:
    """For Python's notation and for JSON, at any depth. Lists keep their order. The text is parsed, never executed."""
    if "{" not in text:
        return text
    try:
        with warnings.catch_warnings(action="ignore"):  # such as of JSON's escapes
            return ast.unparse(_Sorter().visit(ast.parse(text.strip(), mode="eval")))
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return text
