"""Finds the slips after which a rule passes whatever the boards do.

No call can show them, since such a rule returns None, just like one whose assertions have held. So this looks at the
syntax of the functions that check_file.py has found by executing the file. A rule that only records values has none.
"""

from __future__ import annotations

import ast
from collections.abc import Collection

ALWAYS_TRUE: dict[type, str] = {ast.Tuple: "a tuple", ast.GeneratorExp: "a generator", ast.Lambda: "a function"}


def list_definitions(source: str) -> dict[str, ast.AST]:
    """The file's functions and classes, by name."""
    definitions: dict[str, ast.AST] = {}
    for statement in ast.parse(source).body:
        match statement:
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                definitions[name] = statement
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Lambda(body=result)):
                definitions[name] = ast.Return(result)
    return definitions


def list_replaced_functions(source: str) -> list[tuple[str, int]]:
    """The name and the line of each function that a later definition replaces."""
    last = list_definitions(source)
    functions = (one for one in ast.parse(source).body if isinstance(one, ast.FunctionDef))
    return [(one.name, one.lineno) for one in functions if one.lineno != getattr(last[one.name], "lineno", None)]


def find_slip(
    source: str, rule: str, used_names: Collection[str], checked_names: Collection[str]
) -> tuple[int, str] | None:
    """Returns a line and what is wrong there.

    used_names: of everything in the file that the rule can reach. checked_names: the same for `check`.
    """
    definitions = list_definitions(source)
    reached = _list_reached_nodes(source, used_names)
    shared_names = {*used_names} & {*checked_names}
    # In a class that both use, a report may be that of `check` itself.
    shared_classes = {name for name in shared_names if isinstance(definitions.get(name), ast.ClassDef)}
    if line := _find_unread_report(_list_reached_nodes(source, {*used_names} - shared_classes), shared_names):
        return line, "reports to `Findings`, which count only in check(run)"
    for node in reached:
        if isinstance(node, ast.Assert) and (kind := ALWAYS_TRUE.get(type(node.test))):
            return node.lineno, f"asserts {kind}, which is always true"
    function = definitions.get(rule)
    if not isinstance(function, ast.FunctionDef) or function.decorator_list or any(map(_may_raise, reached)):
        return None
    nodes = list(ast.walk(function))
    if any(map(_gives_result, nodes)):
        return None
    # The rule has no way to fail. That is a slip if it tests something nevertheless.
    predicates = {"all", "any", *(name for name, one in definitions.items() if any(map(_gives_result, ast.walk(one))))}
    for node in nodes:
        match node:
            case ast.Return(value=ast.Constant(value=True)) if not isinstance(function.body[-1], ast.Return):
                return node.lineno, "returns True or nothing, and so never fails"
            case ast.Expr(value=ast.Compare() | ast.UnaryOp()):
                return node.lineno, "drops the result of its test, and so never fails"
            case ast.Expr(value=ast.Call(func=ast.Name(id=name))) if name in predicates:
                return node.lineno, f"drops the result of `{name}`, and so never fails"
    return None


def _list_reached_nodes(source: str, used_names: Collection[str]) -> list[ast.AST]:
    return [node for name, one in list_definitions(source).items() if name in used_names for node in ast.walk(one)]


def _find_unread_report(nodes: Collection[ast.AST], shared_names: Collection[str]) -> int | None:
    """The line of a call of `Findings.wrong`, unless the rule or `check` looks at what it has reported."""
    attributes = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    has_own_method = any(isinstance(node, ast.FunctionDef) and node.name == "wrong" for node in nodes)
    if has_own_method or attributes & {"invalid", "verdict"}:
        return None
    called = (node.func for node in nodes if isinstance(node, ast.Call))
    reports = (one for one in called if isinstance(one, ast.Attribute) and one.attr == "wrong")
    return next((one.lineno for one in reports if ast.unparse(one.value) not in shared_names), None)


def _may_raise(node: ast.AST) -> bool:
    """Libraries assert too, as with `assertEqual` or `assert_allclose`."""
    name = node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else ""
    return isinstance(node, ast.Assert | ast.Raise) or name.startswith(("assert", "fail"))


def _gives_result(node: ast.AST) -> bool:
    """Whether it returns or yields something that may mean a failure."""
    if not isinstance(node, ast.Return | ast.Yield | ast.YieldFrom) or node.value is None:
        return False
    return not (isinstance(node.value, ast.Constant) and node.value.value in (True, None))
