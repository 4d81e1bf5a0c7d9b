"""Strips what boards do not need from the firmware's modules before compilation, which saves 13 KiB of heap.

Removes the names of schema rows and fields, which only hosts and people use, and the rows of protocols that a board
does not load. Inlines the integer constants of schema.py. Line numbers are preserved, so that tracebacks match the
sources. Behaviour must not change.
"""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from .syntax import all_nodes, apply_edits, parse_module, replace_statement

CORE_FOLDER = "brownout_node/core/"
SCHEMA_PATH = CORE_FOLDER + "schema.py"
CORE_INIT_PATH = CORE_FOLDER + "__init__.py"  # emptied for boards; it lets hosts find protocols
# The message and event kinds that schema.py defines for optional protocols.
SCHEMA_KINDS = {"membership": range(16, 32), "gossip": range(32, 48), "vote": range(48, 64)}
FIELD_NAME = re.compile(rb"\b([a-z][a-z0-9_]*):(?=[a-z\[])")
ROW_NAME = re.compile(rb'(\(\s*\w+,\s*|^\s*)"[a-z_]+"(?=,)')


def strip_schemas(modules: Mapping[str, bytes], entry_sources: Iterable[bytes] = ()) -> dict[str, bytes]:
    """Strips all of a board's modules (path -> text). entry_sources: other sources that run alongside them."""
    modules = {**modules, **({CORE_INIT_PATH: b""} if CORE_INIT_PATH in modules else {})}
    runtime_fields = {field_name for text in modules.values() for field_name in _runtime_field_names(text)}
    unloaded_kinds = _kinds_of_unloaded_protocols(modules)
    stripped = {
        name: strip_row_names(text, runtime_fields, unloaded_kinds if name == SCHEMA_PATH else ())
        for name, text in modules.items()
    }
    if not runtime_fields:
        stripped = {name: _pack_rows_into_string(text) for name, text in stripped.items()}
    if SCHEMA_PATH not in modules:
        return stripped
    constants = _integer_constants(modules[SCHEMA_PATH])
    stripped = {name: _qualify_schema_constants(text, constants) for name, text in stripped.items()}
    imported_names = {name for text in stripped.values() for name in _imported_names(text)}
    imported_names |= {match.decode() for text in entry_sources for match in re.findall(rb"schema\.(\w+)", text)}
    inlined = {name: inline_constants(text, constants) for name, text in stripped.items()}
    accessed_names = {match.decode() for text in inlined.values() for match in re.findall(rb"\.(\w+)", text)}
    return {
        name: _inline_local_constants(text, imported_names | accessed_names if name != SCHEMA_PATH else imported_names)
        for name, text in inlined.items()
    }


def _inline_local_constants(source: bytes, used_elsewhere: Collection[str]) -> bytes:
    """Inlines a module's own integer constants, and removes those that no other module uses."""
    constants = _integer_constants(source)
    return _remove_assignments(
        inline_constants(source, constants, bare_names=True), set(constants) - set(used_elsewhere)
    )


# Numbers.


def _integer_constants(source: bytes) -> dict[str, int]:
    """A module's integer constants: name -> value."""
    constants = {}
    name_nodes = [node for node in _parse_all_nodes(source) if isinstance(node, ast.Name)]
    assignment_counts = Counter(node.id for node in name_nodes if not isinstance(node.ctx, ast.Load))
    reassigned = {name for node in _parse_all_nodes(source) if isinstance(node, ast.Global) for name in node.names}
    reassigned |= {name for name, count in assignment_counts.items() if count > 1}
    for node in _top_level_assignments(source):
        value = _integer_literal(node.value)
        name = node.targets[0].id if isinstance(node.targets[0], ast.Name) else ""
        if value is not None and name.isupper() and name not in reassigned and len(node.targets) == 1:
            constants[name] = value
    return constants


def _integer_literal(node: ast.expr) -> int | None:
    try:
        value = ast.literal_eval(node)
    except ValueError:
        return None
    return value if type(value) is int else None


def _imported_names(source: bytes) -> set[str]:
    return {alias.name for node in _parse_all_nodes(source) if isinstance(node, ast.ImportFrom) for alias in node.names}


def _qualify_schema_constants(source: bytes, constants: Mapping[str, int]) -> bytes:
    """Replaces NAME, imported from schema.py, by `schema.NAME`, which `inline_constants` can inline."""
    schema_imports = [
        node for node in parse_module(source).body if isinstance(node, ast.ImportFrom) and node.module == "schema"
    ]
    names = {
        alias.name for node in schema_imports for alias in node.names if alias.name in constants and not alias.asname
    }
    if not names:
        return source
    uses = [node for node in _parse_all_nodes(source) if isinstance(node, ast.Name) and node.id in names]
    edits = ((node.lineno - 1, node.col_offset, node.col_offset, "schema.") for node in uses)
    lines = apply_edits(source, edits).splitlines(keepends=True)
    for statement in schema_imports:
        remaining_aliases = [alias for alias in statement.names if alias.name not in names]
        replace_statement(
            lines,
            statement,
            ast.unparse(ast.ImportFrom("schema", remaining_aliases, statement.level)) if remaining_aliases else "",
        )
    return b"".join(lines)


def inline_constants(source: bytes, constants: Mapping[str, int], *, bare_names: bool = False) -> bytes:
    """Replaces `schema.NAME` by its value. With `bare_names`, replaces a module's own bare NAME instead."""
    edits = []
    for node in _parse_all_nodes(source):
        if bare_names:
            name = node.id if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) else None
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "schema":
            name = node.attr
        else:
            name = None
        if name is not None and name in constants and isinstance(node, ast.expr) and node.lineno == node.end_lineno:
            edits.append((node.lineno - 1, node.col_offset, node.end_col_offset or 0, str(constants[name])))
    return apply_edits(source, edits)


def _remove_assignments(source: bytes, names: Collection[str]) -> bytes:
    """Replaces the assignments of these names by empty lines."""
    lines = source.splitlines(keepends=True)
    for node in _top_level_assignments(source, names):
        replace_statement(lines, node)
    return b"".join(lines)


def _parse_all_nodes(source: bytes) -> tuple[ast.AST, ...]:
    return all_nodes(parse_module(source))


# Rows.


def _runtime_field_names(source: bytes) -> list[str]:
    """Returns a module's FIELD_NAMES: the field names that it looks up at run time."""
    for node in _top_level_assignments(source, ("FIELD_NAMES",)):
        if isinstance(node.value, ast.Constant):
            return str(node.value.value).split()
    return []


def strip_row_names(source: bytes, runtime_fields: Collection[str] = (), unloaded_kinds: Collection[int] = ()) -> bytes:
    """Removes the names in a module's rows, except for `runtime_fields`, and empties tables that only hosts read.

    Line numbers are preserved. In MESSAGES and EVENTS, `(3, "ping", "probe:u")` becomes `(3, "", ":u")`, and the rows
    of the kinds in `unloaded_kinds` become empty lines.
    """
    lines = source.splitlines(keepends=True)
    for node in _top_level_assignments(source, ("MESSAGES", "EVENTS")):
        for row in node.value.elts if isinstance(node.value, ast.Tuple) else ():
            is_on_separate_lines = node.lineno < row.lineno and (row.end_lineno or 0) < (node.end_lineno or 0)
            if is_on_separate_lines and unloaded_kinds and _row_kind(source, row) in unloaded_kinds:
                replace_statement(lines, row)
    for node in _row_assignments(source):
        for line_index in range(node.lineno - 1, node.end_lineno or node.lineno):
            lines[line_index] = FIELD_NAME.sub(
                lambda match: match[0] if match[1].decode() in runtime_fields else b":", lines[line_index]
            )
            lines[line_index] = ROW_NAME.sub(rb'\1""', lines[line_index])
    for node in _top_level_assignments(source, ("OPERATIONS", "STATUSES", "VOTES", "ABOUT")):
        replace_statement(lines, node, f"{ast.unparse(node.targets[0])} = ()")
    return b"".join(lines)


def _pack_rows_into_string(source: bytes) -> bytes:
    """Packs a module's rows (kinds and types) into one string like " 16:u[uuu]8 17:u ", in a sixth of the heap."""
    constants = {
        node.targets[0].id: node.value.value
        for node in _top_level_assignments(source)
        if isinstance(node.targets[0], ast.Name) and isinstance(node.value, ast.Constant)
    }
    lines = source.splitlines(keepends=True)
    for node in _top_level_assignments(source, ("MESSAGES", "EVENTS")):
        rows = node.value.elts if isinstance(node.value, ast.Tuple) else ()
        row_elements = [row.elts if isinstance(row, ast.Tuple) else () for row in rows]
        kinds_and_fields = [
            (_constant_value(elements[0], constants), _constant_value(elements[2], constants))
            for elements in row_elements
            if len(elements) == 3
        ]
        if (
            kinds_and_fields
            and len(kinds_and_fields) == len(rows)
            and all(isinstance(kind, int) and isinstance(text, str) for kind, text in kinds_and_fields)
        ):
            types = [
                f"{kind}:{''.join(field.split(':')[1] for field in str(text).split())}"
                for kind, text in kinds_and_fields
            ]
            replace_statement(lines, node, f'{ast.unparse(node.targets[0])} = " {" ".join(types)} "')
    return b"".join(lines)


def _constant_value(node: ast.expr, constants: Mapping[str, object]) -> object:
    if isinstance(node, ast.Name):
        return constants.get(node.id)
    return node.value if isinstance(node, ast.Constant) else None


def _kinds_of_unloaded_protocols(modules: Collection[str]) -> set[int]:
    """The kinds of the protocols in schema.py that a board with these modules cannot load."""
    return {kind for name, kinds in SCHEMA_KINDS.items() if f"{CORE_FOLDER}{name}.py" not in modules for kind in kinds}


def _row_kind(source: bytes, row: ast.expr) -> int | None:
    """Returns the kind in a row's first column, which must be a constant of the module; otherwise None."""
    first_column = row.elts[0] if isinstance(row, ast.Tuple) and row.elts else None
    if not isinstance(first_column, ast.Name):
        return None
    for node in _top_level_assignments(source, (first_column.id,)):
        if isinstance(node.value, ast.Constant) and isinstance(node.value.value, int):
            return node.value.value
    return None


def _row_assignments(source: bytes) -> list[ast.Assign]:
    """Returns the assignments of row tables, and of strings that list a row's fields."""
    field_lists = [
        node
        for node in _top_level_assignments(source)
        if isinstance(node.value, ast.Constant)
        and isinstance(node.value.value, str)
        and re.fullmatch(r"([a-z][a-z0-9_]*:[a-z0-9\[\]]+ ?)+", node.value.value)
    ]
    return [*_top_level_assignments(source, ("MESSAGES", "EVENTS")), *field_lists]


def _top_level_assignments(source: bytes, names: Collection[str] | None = None) -> list[ast.Assign]:
    """Returns a module's top-level assignments to these names, or all of them if `names` is None."""
    return [
        node
        for node in parse_module(source).body
        if isinstance(node, ast.Assign)
        and any(isinstance(target, ast.Name) and (names is None or target.id in names) for target in node.targets)
    ]
