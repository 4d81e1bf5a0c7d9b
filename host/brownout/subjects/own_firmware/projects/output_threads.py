"""Finds the threads of a project that nothing can notice: they drive outputs for ever, as one that scans a display.

The simulator lets such a thread take naps, since each of its many steps would cost as much as one of the program.
Nothing shows at run time who reads a variable, so this reads the source. It goes by names, and so may take two things
for one. Whatever it cannot follow counts against the thread, which then runs at its full pace.
"""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from .project import parse_source

OUTPUT_CALLS = frozenset(("value", "on", "off", "high", "low", "toggle", "duty", "duty_u16"))
HARMLESS_CALLS = frozenset(
    ("sleep", "sleep_ms", "sleep_us", "range", "len", "enumerate", "reversed", "zip", "int", "bool", "min", "max")
)
HIDDEN_READS = frozenset(("getattr", "globals", "eval", "exec", "__dict__"))
Function = ast.FunctionDef


@lru_cache(maxsize=8)  # a search makes the same boards for each seed
def find_output_threads(sources: tuple[bytes, ...], expressions: tuple[str, ...]) -> list[str]:
    """The names of their functions. expressions: those that the campaign evaluates on the board."""
    if not any(b"start_new_thread" in source for source in sources):
        return []
    trees = [parse_source(source) for source in (*sources, *map(str.encode, expressions))]
    nodes = [node for tree in trees for node in ast.walk(tree)]
    starts = [node for node in nodes if isinstance(node, ast.Call) and _name(node.func) == "start_new_thread"]
    targets = [start.args[0] for start in starts if start.args]
    if any(_name(node) in HIDDEN_READS for node in nodes):
        return []
    return sorted({_name(target) for target in targets if _is_unnoticed(target, nodes)})


def _name(node: ast.AST) -> str:
    """The last name of `a.b.name` or of `name[0]`. It is empty for any other node."""
    if isinstance(node, ast.Subscript):
        return _name(node.value)
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def _is_unnoticed(target: ast.expr, nodes: Sequence[ast.AST]) -> bool:
    functions = _list_called_functions(_name(target), nodes)
    if not functions or not all(_is_endless(one) for one in functions if one.name == _name(target)):
        return False
    own_nodes = {node for function in functions for node in ast.walk(function)}
    other_nodes = [node for node in nodes if node not in own_nodes and node is not target]

    # It may change only what no other code reads. Other code that calls one of its functions may read through that.
    changed_names = {name for function in functions for name in _iter_changed_names(function)}
    private_names = changed_names | {function.name for function in functions} if changed_names else set()
    read_names = {_name(node) for node in other_nodes if isinstance(getattr(node, "ctx", None), ast.Load)}
    read_names |= {_name(node.target) for node in other_nodes if isinstance(node, ast.AugAssign)}
    if "" in changed_names or not private_names.isdisjoint(read_names):
        return False

    # An output can be read back, under any name. So other code may read only pins that are inputs.
    input_names = _list_input_names(nodes)
    return input_names.issuperset(_iter_read_pins(other_nodes))


def _list_called_functions(name: str, nodes: Sequence[ast.AST]) -> list[Function]:
    """That function and all that it calls. Empty if one of them does anything but sleep, count and set outputs."""
    functions: list[Function] = []
    waiting_names, seen_names = [name], set()
    while waiting_names:
        name = waiting_names.pop()
        definitions = [node for node in nodes if isinstance(node, Function) and node.name == name]
        if not definitions and name not in OUTPUT_CALLS | HARMLESS_CALLS:
            return []
        seen_names.add(name)
        functions += definitions
        inner_nodes = [node for definition in definitions for node in ast.walk(definition)]
        if any(isinstance(node, (ast.With, ast.Raise, ast.Assert, ast.Nonlocal)) for node in inner_nodes):
            return []
        called_names = {_name(node.func) for node in inner_nodes if isinstance(node, ast.Call)}
        waiting_names += called_names - seen_names - set(waiting_names)
    return functions


def _is_endless(function: Function) -> bool:
    """Other code could wait for a thread's end."""
    loop = function.body[-1]
    is_endless_loop = isinstance(loop, ast.While) and isinstance(loop.test, ast.Constant) and bool(loop.test.value)
    return is_endless_loop and not any(isinstance(node, (ast.Break, ast.Return)) for node in ast.walk(function))


def _iter_changed_names(function: Function) -> Iterator[str]:
    """Its globals and attributes that it assigns. An item of a list has an empty name, since that may have many."""
    nodes = list(ast.walk(function))
    global_names = {name for node in nodes if isinstance(node, ast.Global) for name in node.names}
    for node in nodes:
        if not isinstance(getattr(node, "ctx", None), (ast.Store, ast.Del)):
            continue
        if isinstance(node, ast.Subscript):
            yield ""
        elif isinstance(node, ast.Attribute) or _name(node) in global_names:
            yield _name(node)


def _list_input_names(nodes: Iterable[ast.AST]) -> set[str]:
    """The names that are assigned something like `Pin(4, Pin.IN)`."""
    assignments = (node for node in nodes if isinstance(node, ast.Assign) and isinstance(node.value, ast.Call))
    inputs = (one for one in assignments if any(_name(node) == "IN" for node in ast.walk(one.value)))
    return {_name(target) for assignment in inputs for target in assignment.targets}


def _iter_read_pins(nodes: Iterable[ast.AST]) -> Iterator[str]:
    """The names of the pins in calls such as `button.value()`."""
    methods = (node.func for node in nodes if isinstance(node, ast.Call) and not node.args)
    for method in methods:
        if isinstance(method, ast.Attribute) and method.attr in ("value", "duty", "duty_u16"):
            yield _name(method.value)
