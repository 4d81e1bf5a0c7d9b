"""Moves each function that has only one caller into that caller, which saves a board about 56 bytes of heap each time.

A comprehension is such a function too, and becomes a loop.

This rewrites whole modules, so it is only for builds without line numbers. Behaviour must not change: a function stays
if its name appears anywhere else, even in a string, or if its call cannot be replaced without reordering anything.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from copy import deepcopy

from .dead_code import is_docstring, used_names
from .interned_names import RESERVED_NAMES
from .syntax import all_nodes, dynamic_name_fragments, parse_module

# With these, a function's variables live longer than its call, or belong to another scope.
SCOPE_NODES = (ast.Yield, ast.YieldFrom, ast.Await, ast.Lambda, ast.GeneratorExp, ast.FunctionDef, ast.ClassDef)
BINDING_NODES = (ast.Global, ast.Nonlocal, ast.Import, ast.ImportFrom)
# Kind of node -> its field that is evaluated before all others, and exactly once.
FIRST_FIELDS: dict[type[ast.AST], str] = {
    ast.Expr: "value",
    ast.Assign: "value",
    ast.Return: "value",
    ast.If: "test",
    ast.For: "iter",
    ast.UnaryOp: "operand",
    ast.Compare: "left",
    ast.BinOp: "left",
    ast.BoolOp: "values",
    ast.Subscript: "value",
    ast.Attribute: "value",
}
# Kind of comprehension -> its result when it is empty, and the method that adds to that.
COLLECTIONS = {ast.ListComp: ("[]", "append"), ast.SetComp: ("set()", "add"), ast.DictComp: ("{}", "__setitem__")}
Comprehension = ast.ListComp | ast.SetComp | ast.DictComp


def inline_functions(
    modules: Mapping[str, bytes], paths: Collection[str], entry_sources: Iterable[bytes] = ()
) -> dict[str, bytes]:
    """Rewrites these paths among a board's modules (path -> text). entry_sources: sources that run with them."""
    if not paths:
        return dict(modules)
    trees = [parse_module(text) for text in (*modules.values(), *entry_sources)]
    counts = Counter(RESERVED_NAMES.split())
    for tree in trees:
        counts.update(used_names(tree))
        counts.update(node.name for node in all_nodes(tree) if isinstance(node, ast.FunctionDef))
    fragments = {fragment for tree in trees for fragment in dynamic_name_fragments(tree)}

    # Such a name appears once in its definition, and once more.
    names = {name for name, count in counts.items() if count == 2 and not any(part in name for part in fragments)}
    return {path: _inline_in_module(text, names) if path in paths else text for path, text in modules.items()}


def _inline_in_module(text: bytes, names: Collection[str]) -> bytes:
    tree = deepcopy(parse_module(text))
    owners: list[ast.Module | ast.ClassDef] = [node for node in tree.body if isinstance(node, ast.ClassDef)]
    owners.append(tree)
    all_functions = [function for owner in owners for function in _list_functions(owner)]
    for owner in owners:
        for function in _list_functions(owner):
            if function.name not in names or not _is_movable(function):
                continue
            callers = all_functions if owner is tree else _list_functions(owner)
            if any(_inline_call(caller, function, owner is not tree) for caller in callers if caller is not function):
                owner.body.remove(function)
                all_functions.remove(function)
    for function in all_functions:
        _unroll_comprehensions(function)
    return ast.unparse(ast.fix_missing_locations(tree)).encode()


def _list_functions(owner: ast.Module | ast.ClassDef) -> list[ast.FunctionDef]:
    return [node for node in owner.body if isinstance(node, ast.FunctionDef)]


def _has_node(statements: Iterable[ast.AST], kinds: type | tuple[type, ...]) -> bool:
    return any(isinstance(node, kinds) for statement in statements for node in ast.walk(statement))


def _is_movable(function: ast.FunctionDef) -> bool:
    arguments = function.args
    has_other_arguments = arguments.defaults or arguments.vararg or arguments.kwarg or arguments.kwonlyargs
    is_special = function.decorator_list or function.name.startswith("__") or "super" in used_names(function)
    names_errors = any(isinstance(node, ast.ExceptHandler) and node.name for node in ast.walk(function))
    has_other_names = names_errors or _has_node(function.body, SCOPE_NODES + BINDING_NODES)
    return not (has_other_arguments or is_special or has_other_names)


def _has_other_scope(function: ast.FunctionDef) -> bool:
    """Then nothing is moved into it. A generator would keep the new variables for as long as it runs."""
    return _has_node(function.body, (*SCOPE_NODES, ast.Global, ast.Nonlocal))


def _find_stored_names(function: ast.FunctionDef) -> set[str]:
    nodes = ast.walk(function)
    return {node.id for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load)}


def _find_local_names(function: ast.FunctionDef) -> set[str]:
    names = _find_stored_names(function)
    for node in ast.walk(function):
        if isinstance(node, ast.arg):
            names.add(node.arg)
        elif isinstance(node, ast.alias):
            names.add(node.asname or node.name.partition(".")[0])
        elif isinstance(node, ast.ExceptHandler) and node.name:
            names.add(node.name)
    return names


def _inline_call(caller: ast.FunctionDef, function: ast.FunctionDef, is_method: bool) -> bool:
    """Replaces the call of that function, if this caller has it and that is safe. Returns whether it did."""
    callee_text = f"self.{function.name}" if is_method else function.name
    calls = (node for node in ast.walk(caller) if isinstance(node, ast.Call) and function.name in _name_callee(node))
    call = next((call for call in calls if ast.unparse(call.func) == callee_text), None)
    if call is None or call.keywords or _has_node(call.args, ast.Starred):
        return False
    arguments = [ast.Name("self", ast.Load())] * is_method + call.args
    global_names = {node.id for node in ast.walk(function) if isinstance(node, ast.Name)} - _find_local_names(function)
    is_shadowed = not global_names.isdisjoint(_find_local_names(caller))
    if len(arguments) != len(function.args.args) or is_shadowed or _has_other_scope(caller):
        return False
    body = _bind_arguments(function, arguments, _find_local_names(caller))
    if len(body) == 1 and isinstance(body[0], ast.Return) and body[0].value is not None:
        _Replacer({call: body[0].value}).visit(caller)
        return True
    for statements in _iter_statement_lists(caller):
        for index, statement in enumerate(statements):
            if call in _find_first_evaluated(statement):
                replacement = _merge_into_statement(body, call, statement, f"{function.name}_result")
                statements[index : index + 1] = replacement or [statement]
                return replacement is not None
    return False


def _name_callee(call: ast.Call) -> tuple[str, str]:
    return getattr(call.func, "id", ""), getattr(call.func, "attr", "")


def _bind_arguments(function: ast.FunctionDef, arguments: list[ast.expr], caller_names: set[str]) -> list[ast.stmt]:
    """A copy of the function's body that has variables of its own, and begins by setting them to these arguments."""
    new_names = {name: f"{function.name}_{name}" for name in _find_local_names(function)}
    stored_names = _find_stored_names(function)
    assignments: list[ast.stmt] = []
    for parameter, argument in zip(function.args.args, arguments, strict=True):
        if isinstance(argument, ast.Name) and argument.id in caller_names and parameter.arg not in stored_names:
            new_names[parameter.arg] = argument.id
        else:
            assignments.append(ast.Assign([ast.Name(new_names[parameter.arg], ast.Store())], argument))
    body = [deepcopy(statement) for statement in function.body if not is_docstring(statement)]
    for node in (node for statement in body for node in ast.walk(statement)):
        if isinstance(node, ast.Name):
            node.id = new_names.get(node.id, node.id)
    return assignments + body


def _iter_statement_lists(function: ast.FunctionDef) -> Iterator[list[ast.stmt]]:
    for node in ast.walk(function):
        if isinstance(node, ast.stmt | ast.ExceptHandler):
            yield from (getattr(node, name, []) for name in ("body", "orelse", "finalbody"))


def _find_first_evaluated(node: ast.AST | None) -> Iterator[ast.AST]:
    """Yields this node, the part of it that is evaluated before all others, the same part of that, and so on."""
    while node is not None:
        yield node
        # A constant, or the name of a function, is the same whenever it is looked up.
        if isinstance(node, ast.Call):
            node = node.args[0] if isinstance(node.func, ast.Name) and node.args else node.func
        elif isinstance(node, ast.BinOp) and isinstance(node.left, ast.Constant):
            node = node.right
        else:
            first = getattr(node, FIRST_FIELDS.get(type(node), ""), None)
            node = first[0] if isinstance(first, list) else first


def _unroll_comprehensions(function: ast.FunctionDef) -> None:
    if _has_other_scope(function):
        return
    count = 0
    for statements in list(_iter_statement_lists(function)):
        for statement in list(statements):
            node = next((node for node in _find_first_evaluated(statement) if isinstance(node, Comprehension)), None)
            if node is not None and len(node.generators) == 1:
                count += 1
                index, name = statements.index(statement), f"collection_{count}"
                statements[index:index] = _build_loop(node, name)
                _Replacer({node: ast.Name(name, ast.Load())}).visit(statement)


def _build_loop(comprehension: Comprehension, name: str) -> list[ast.stmt]:
    """Statements that leave the same collection in the variable `name`. The loop has variables of its own."""
    (clause,) = comprehension.generators
    own_names = {node.id for node in ast.walk(clause.target) if isinstance(node, ast.Name)}
    results = (
        [comprehension.key, comprehension.value] if isinstance(comprehension, ast.DictComp) else [comprehension.elt]
    )
    for part in (clause.target, *clause.ifs, *results):
        for node in ast.walk(part):
            if isinstance(node, ast.Name) and node.id in own_names:
                node.id = f"{name}_{node.id}"
    empty, method = COLLECTIONS[type(comprehension)]
    add = ast.Attribute(ast.Name(name, ast.Load()), method, ast.Load())
    body: ast.stmt = ast.Expr(ast.Call(add, results, []))
    for condition in reversed(clause.ifs):
        body = ast.If(condition, [body], [])
    return [*deepcopy(parse_module(f"{name} = {empty}".encode())).body, ast.For(clause.target, clause.iter, [body], [])]


def _merge_into_statement(
    body: list[ast.stmt], call: ast.Call, statement: ast.stmt, result_name: str
) -> list[ast.stmt] | None:
    """What replaces the statement that begins with this call; None if the body returns from within a loop or so."""
    if isinstance(statement, ast.Return) and statement.value is call:
        return body if _always_exits(body) else [*body, ast.Return(None)]
    if isinstance(statement, ast.Expr) and statement.value is call:
        return _replace_returns(body, lambda value: [] if isinstance(value, ast.Constant) else [ast.Expr(value)])
    merged = _replace_returns(body, lambda value: [ast.Assign([ast.Name(result_name, ast.Store())], value)])
    if merged is None:
        return None
    _Replacer({call: ast.Name(result_name, ast.Load())}).visit(statement)
    return [*merged, statement]


def _always_exits(body: list[ast.stmt]) -> bool:
    last = body[-1] if body else None
    if isinstance(last, ast.If):
        return _always_exits(last.body) and _always_exits(last.orelse)
    return isinstance(last, ast.Return | ast.Raise)


def _replace_returns(body: list[ast.stmt], use_result: Callable[[ast.expr], list[ast.stmt]]) -> list[ast.stmt] | None:
    """The body without `return`: what follows an early one moves into the other branch. None if that is impossible."""
    index = next((index for index, statement in enumerate(body) if _has_node([statement], ast.Return)), None)
    if index is None:
        return [*body, *use_result(ast.Constant(None))] or [ast.Pass()]
    start, statement, rest = body[:index], body[index], body[index + 1 :]
    if isinstance(statement, ast.Return):
        return [*start, *use_result(statement.value or ast.Constant(None))] or [ast.Pass()]
    if not isinstance(statement, ast.If):
        return None
    branches = (statement.body, statement.orelse)
    if rest and not any(map(_always_exits, branches)):
        return None
    then, otherwise = (_replace_returns(part if _always_exits(part) else part + rest, use_result) for part in branches)
    return None if then is None or otherwise is None else [*start, ast.If(statement.test, then, otherwise)]


class _Replacer(ast.NodeTransformer):
    def __init__(self, replacements: Mapping[ast.AST, ast.expr]) -> None:
        self._replacements = replacements

    def visit(self, node: ast.AST) -> ast.AST:
        return self._replacements.get(node) or self.generic_visit(node)
