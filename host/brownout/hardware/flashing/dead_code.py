"""Removes unused functions, methods, classes and imports from the firmware's modules.

The host uses some of these modules too, but a board should carry only what it needs itself. A name counts as used if it
appears anywhere in the code, even in a string. Line numbers are preserved. Behaviour must not change.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import PurePosixPath

from .interned_names import RESERVED_NAMES
from .syntax import all_nodes, dynamic_name_fragments, parse_module, replace_statement

IDENTIFIER = re.compile(r"[A-Za-z_]\w*")
CONST_IMPORT_GUARD = "try:\n    from micropython import const\nexcept ImportError:\n    const = int"
Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef


def remove_dead_code(modules: Mapping[str, bytes], entry_sources: Iterable[bytes] = ()) -> dict[str, bytes]:
    """Returns a board's modules (path -> text) without unused code. entry_sources: sources that run with them."""
    modules = {path: text if "/core/" in path else _remove_coroutines(text) for path, text in modules.items()}
    trees = {path: parse_module(text) for path, text in modules.items()}
    entry_trees = [parse_module(text) for text in entry_sources]
    use_counts = Counter(RESERVED_NAMES.split())
    for tree in (*trees.values(), *entry_trees):
        use_counts.update(used_names(tree))
    name_fragments = {fragment for tree in trees.values() for fragment in dynamic_name_fragments(tree)}
    remaining_definitions = [
        (path, node, Counter(used_names(node))) for path, tree in trees.items() for node in _iter_definitions(tree)
    ]
    removed_by_path: dict[str, list[Definition]] = {path: [] for path in modules}
    while True:
        unused_definitions = [
            candidate
            for candidate in remaining_definitions
            if use_counts[candidate[1].name] == candidate[2][candidate[1].name]
        ]
        unused_definitions = [
            candidate
            for candidate in unused_definitions
            if not any(fragment in candidate[1].name for fragment in name_fragments)
        ]
        if not unused_definitions:
            break
        for path, node, names in unused_definitions:
            is_in_removed_class = any(
                outer.lineno < node.lineno <= (outer.end_lineno or 0) for outer in removed_by_path[path]
            )
            removed_by_path[path].append(node)
            if not is_in_removed_class:  # otherwise its names were already subtracted with its class
                use_counts.subtract(names)
        remaining_definitions = [
            candidate for candidate in remaining_definitions if candidate not in unused_definitions
        ]
    imported_names: dict[str, set[str]] = {}
    for tree in (*trees.values(), *entry_trees):
        for module, name in _names_used_from_modules(tree):
            imported_names.setdefault(module, set()).add(name)
    return {
        path: _remove_statements_and_imports(
            text, trees[path], removed_by_path[path], imported_names.get(PurePosixPath(path).stem, ())
        )
        for path, text in modules.items()
    }


def _remove_coroutines(source: bytes) -> bytes:
    """Removes a module's coroutines. They are for programs that use asyncio, which the firmware itself does not."""
    lines = source.splitlines(keepends=True)
    for node in _iter_definitions(parse_module(source)):
        if isinstance(node, ast.AsyncFunctionDef):
            replace_statement(lines, node)
    return b"".join(lines)


def _iter_definitions(tree: ast.Module) -> Iterator[Definition]:
    """Yields a module's functions and classes, and the methods of those classes."""
    for node in tree.body:
        if isinstance(node, Definition):
            yield node
        if isinstance(node, ast.ClassDef):
            yield from (
                member for member in node.body if isinstance(member, Definition) and not member.name.startswith("__")
            )


def used_names(tree: ast.AST) -> list[str]:
    """Returns every name that the code uses, once per use. Words in docstrings do not count."""
    names: list[str] = []
    docstrings = {node.value for node in all_nodes(tree) if isinstance(node, ast.Expr)}
    for node in all_nodes(tree):
        if isinstance(node, ast.Name):
            names.append(node.id)
        elif isinstance(node, ast.Attribute):
            names.append(node.attr)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            names += IDENTIFIER.findall(node.value)
        elif isinstance(node, ast.alias):
            names += node.name.split(".")
    return names


def is_docstring(node: ast.AST) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def _names_used_from_modules(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yields (module, name) for each name that this module takes from another."""
    for node in all_nodes(tree):
        if isinstance(node, ast.ImportFrom):
            yield from (((node.module or "").split(".")[-1], alias.name) for alias in node.names)
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            yield node.value.id, node.attr


def _remove_statements_and_imports(
    source: bytes, tree: ast.Module, removed: Collection[ast.stmt], used_by_importers: Collection[str]
) -> bytes:
    """Removes the statements in `removed`, and any imports that neither this module nor its importers still use."""
    lines = source.splitlines(keepends=True)
    for node in removed:
        replace_statement(lines, node)
    for node in tree.body:
        if isinstance(node, ast.ClassDef) and all(member in removed or is_docstring(member) for member in node.body):
            replace_statement(lines, node.body[0], "pass")
    remaining_tree = parse_module(b"".join(lines))
    use_counts = Counter(node.id for node in all_nodes(remaining_tree) if isinstance(node, ast.Name))
    use_counts.update(used_by_importers)
    guards = [
        node for node in remaining_tree.body if isinstance(node, ast.Try) and ast.unparse(node) == CONST_IMPORT_GUARD
    ]
    constants = [
        statement
        for statement in remaining_tree.body
        if isinstance(statement, ast.Assign) and _is_const_call(statement.value)
    ]
    if use_counts["const"] == len(guards) + len(constants):  # the compiler resolves these itself, so no call remains
        del use_counts["const"]
    for node in remaining_tree.body:
        if node in guards and not use_counts["const"]:
            replace_statement(lines, node)
        elif isinstance(node, ast.ImportFrom) and node.level:
            used_aliases = [alias for alias in node.names if use_counts[alias.asname or alias.name]]
            firmware_aliases = [alias for alias in used_aliases if alias.name != "const"]
            if len(firmware_aliases) < len(node.names):
                imports = [ast.ImportFrom(node.module, firmware_aliases, node.level)] if firmware_aliases else []
                # const is still called, but core/__init__.py has been emptied
                if len(firmware_aliases) < len(used_aliases):
                    imports.append(
                        ast.ImportFrom(
                            "micropython", [alias for alias in used_aliases if alias not in firmware_aliases], 0
                        )
                    )
                replace_statement(lines, node, "; ".join(map(ast.unparse, imports)))
    return b"".join(lines)


def _is_const_call(node: ast.expr) -> bool:
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "const"
