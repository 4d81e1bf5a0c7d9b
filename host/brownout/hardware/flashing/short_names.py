"""Shortens the names in the firmware's modules to save heap: a board keeps in RAM every name that is not in flash.

Names that only these modules use are replaced by words that every MicroPython has in flash (interned_names.py), or by
one or two letters when those run out. Private fields (`self._x`), arguments and private functions (`_x`) can reuse the
same new names in every module; a shared name gets one new name everywhere. Fields keep their sort order, and line
numbers are preserved for tracebacks. Behaviour must not change, so any doubtful name is left alone.

MicroPython's name table doubles at the 621st name, which costs 7.5 KiB. Renaming keeps boards below that. According to
`tools/heap.py --minutes 1`, an ESP32 with the default protocols retains 9 KiB more with the original names, and
is then over its limit. Once the firmware has room for the original names, this file can be removed.
"""

from __future__ import annotations

import ast
import builtins
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, count, islice, pairwise, product
from keyword import iskeyword
from string import ascii_letters

from .interned_names import RESERVED_NAMES, REUSABLE_NAMES
from .syntax import SourceEdit, all_nodes, apply_edits, dynamic_name_fragments, parse_module

PACKAGE = "brownout_node"
# MicroPython modules whose objects use only names that are in flash. Objects from other modules may use any name.
STANDARD_MODULES = (
    "asyncio array binascii builtins collections errno gc hashlib io json micropython os random select struct sys time"
)
IDENTIFIER = re.compile(r"[A-Za-z_]\w*")
AVAILABLE_NAMES = tuple(REUSABLE_NAMES.split())
INTERNED_NAMES = frozenset((*AVAILABLE_NAMES, *RESERVED_NAMES.split()))


@dataclass
class ModuleNames:
    """The names in one module. fixed_names: those that must not be renamed."""

    tree: ast.Module
    nodes: list[ast.AST]  # every node of the tree
    arguments: set[str] = field(default_factory=set)
    private_members: set[str] = field(default_factory=set)  # names used as self._x
    bare_names: set[str] = field(default_factory=set)  # all `x`
    attributes: set[str] = field(default_factory=set)  # all `object.x` but self._x
    private_globals: set[str] = field(default_factory=set)  # the module's private globals, except constants
    shared_names: set[str] = field(default_factory=set)  # its public globals, and names from `from ... import`
    # functions, classes, methods and fields that other modules may use
    public_names: set[str] = field(default_factory=set)
    fields: set[str] = field(default_factory=set)  # public instance fields, as in `self.x = 1`
    imported_names: set[str] = field(default_factory=set)  # names from `from ... import`, of any module
    fixed_names: set[str] = field(default_factory=set)
    name_fragments: set[str] = field(default_factory=set)  # fragments of names that are built at run time
    base_modules: set[str] = field(default_factory=set)  # modules that this one takes base classes from


def shorten_names(modules: Mapping[str, bytes], entry_sources: Iterable[bytes] = ()) -> dict[str, bytes]:
    """Shortens the names in a board's modules (path -> text). entry_sources: other sources, whose names are kept."""
    path_parts = {part for path in modules for part in path.removesuffix(".py").split("/")}
    try:
        names_by_path = {path: _collect_names(parse_module(text), path_parts) for path, text in modules.items()}
        entry_modules = [_collect_names(parse_module(text), path_parts) for text in entry_sources]
    except SyntaxError:
        return dict(modules)  # the compiler will report the error, with file and line
    if any(
        isinstance(node, ast.keyword) and node.arg is None
        for module_names in names_by_path.values()
        for node in module_names.nodes
    ):
        return dict(modules)  # with f(**table), any string could be an argument name
    all_modules = list(names_by_path.values())
    reserved = _union(module_names.fixed_names for module_names in all_modules) | set(dir(builtins)) | {"self"}
    for module_names in entry_modules:  # their local names do not matter here
        reserved |= (
            (module_names.fixed_names - module_names.bare_names)
            | module_names.attributes
            | module_names.private_members
            | module_names.shared_names
            | module_names.imported_names
        )
    fragments = _union(module_names.name_fragments for module_names in all_modules)
    reserved |= {
        name
        for module_names in all_modules
        for name in module_names.public_names | module_names.private_members
        if any(part in name for part in fragments)
    }
    public_renames = _public_name_renames(all_modules, reserved)
    # An instance of a class derived from another module's class has the private fields of both.
    _add_indirect_bases(names_by_path)
    family_fields = {
        path: _union(names_by_path[name].private_members for name in _inheritance_family(path, names_by_path))
        - INTERNED_NAMES
        for path in names_by_path
    }
    private_renames = _private_field_renames(
        family_fields, reserved, _union(module_names.attributes for module_names in all_modules)
    )
    shortened = {}
    for path, text in modules.items():
        module = names_by_path[path]
        bare_renames = {name: public_renames[name] for name in module.shared_names if name in public_renames}
        local_names = module.arguments - set(bare_renames) - reserved - INTERNED_NAMES
        local_names |= (
            module.private_globals
            - reserved
            - _union(module_names.attributes | module_names.imported_names for module_names in all_modules)
            - module.arguments
        )
        used_names = module.bare_names | module.arguments | set(bare_renames.values())
        bare_renames |= zip(sorted(local_names), _unused_non_builtin_names(used_names), strict=False)
        shortened[path] = apply_edits(text, _rename_edits(module, bare_renames, public_renames | private_renames[path]))
    return shortened


def _union(collections: Iterable[Collection[str]]) -> set[str]:
    return set(chain.from_iterable(collections))


def _public_name_renames(modules: Sequence[ModuleNames], reserved: Collection[str]) -> dict[str, str]:
    """Returns new names for the names that modules share."""
    defined = {name for name in _union(module.public_names for module in modules) if not name.startswith("_")}
    renamable = {name for name in defined - INTERNED_NAMES if name not in reserved and not name.endswith("Error")}
    used_names = _union(
        module.bare_names | module.arguments | module.attributes | module.public_names for module in modules
    ) | set(reserved)
    fields = _union(module.fields for module in modules)
    field_renames = _order_preserving_renames(fields & renamable, fields - renamable, used_names)
    # Names that start with a capital are reserved for private fields, which must sort before all others.
    free_names = (name for name in _unused_non_builtin_names(used_names | set(field_renames.values())) if name > "`")
    return field_renames | dict(zip(sorted(renamable - fields), free_names, strict=False))


def _private_field_renames(
    fields_by_path: Mapping[str, Collection[str]], reserved: Collection[str], external_fields: Collection[str]
) -> dict[str, dict[str, str]]:
    """Returns path -> new names for private fields. They keep their order, start with capitals and recur in modules.

    external_fields: fields that other code accesses. Each gets one new name everywhere; the rest sort around them.
    """
    all_fields = _union(fields_by_path.values())
    # later names are kept, since capitals would sort before this one
    first_reserved = min(all_fields & set(reserved), default="`")
    anchors = sorted(name for name in all_fields & set(external_fields) if name < first_reserved)
    # These never run out, and each sorts after the one before: _A to _z, then _zA to _zz, and so on.
    made_up_names = (f"_{'z' * length}{letter}" for length in count() for letter in sorted(ascii_letters))
    candidates = chain(sorted(name for name in AVAILABLE_NAMES if name < "_"), made_up_names)
    free_names = (name for name in candidates if not hasattr(builtins, name))
    renames: dict[str, dict[str, str]] = {path: {} for path in fields_by_path}
    for lower, upper in pairwise(["_", *anchors, first_reserved]):
        names_between = {
            path: sorted(name for name in names if lower < name < upper) for path, names in fields_by_path.items()
        }
        new_names = list(islice(free_names, max(map(len, names_between.values()), default=0)))
        anchor_rename = {upper: next(free_names)} if upper in anchors else {}
        for path, names in names_between.items():
            renames[path] |= dict(zip(names, new_names, strict=False)) | anchor_rename
    return renames


def _unused_names(used_names: Collection[str]) -> Iterator[str]:
    """Yields free names: words in flash, then short ones."""
    short_names = ("".join(letters) for length in (1, 2) for letters in product(ascii_letters, repeat=length))
    return (name for name in chain(AVAILABLE_NAMES, short_names) if name not in used_names and not iskeyword(name))


def _unused_non_builtin_names(used_names: Collection[str]) -> Iterator[str]:
    """Yields free names that do not shadow a builtin."""
    return (name for name in _unused_names(used_names) if not hasattr(builtins, name))


def _order_preserving_renames(
    names: Collection[str], fixed_names: Iterable[str], used_names: Collection[str]
) -> dict[str, str]:
    """Returns new lower-case names that sort like the old ones, also relative to `fixed_names`, which are not renamed.

    A board's flight recorder and its replay on the host both visit an object's fields in sorted order.
    """
    renames: dict[str, str] = {}
    for lower, upper in pairwise(["`", *sorted(name for name in fixed_names if name > "`"), "{"]):
        names_between = sorted(name for name in names if lower < name < upper)
        candidates = chain(
            _unused_names(used_names), (lower + letter for letter in ascii_letters if lower + letter not in used_names)
        )
        # Both sources can offer the same name, and two fields must not get that.
        fitting_names = dict.fromkeys(name for name in candidates if lower < name < upper)
        new_names = sorted(islice(fitting_names, len(names_between)))
        if len(new_names) == len(names_between):
            renames.update(zip(names_between, new_names, strict=True))
    return renames


# Reading a module's names.


def _collect_names(tree: ast.Module, path_parts: Collection[str]) -> ModuleNames:
    """Collects a module's names. path_parts: names of packages and modules."""
    module = ModuleNames(tree, list(all_nodes(tree)))
    for statement in tree.body:
        bound_names = _bound_names(statement)
        if _defines_global(statement):
            module.private_globals |= set(filter(_is_private, bound_names))
            module.public_names |= bound_names - module.private_globals
            module.shared_names |= bound_names - module.private_globals
        else:
            module.fixed_names |= bound_names
    class_statements = [
        (node, member) for node in module.nodes if isinstance(node, ast.ClassDef) for member in node.body
    ]
    for _, statement in class_statements:
        bound_names = _bound_names(statement)
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):
            module.private_members |= set(filter(_is_private, bound_names))
            module.public_names |= bound_names - module.private_members
        else:
            module.fixed_names |= bound_names
    renamable_definitions = {*tree.body, *(statement for _, statement in class_statements)}
    external_imports = dict(chain.from_iterable(map(_external_imports, module.nodes)))
    has_nonstandard_imports = not set(STANDARD_MODULES.split()).issuperset(external_imports.values())
    if has_nonstandard_imports:
        module.fixed_names |= module.public_names
    for node in module.nodes:
        if isinstance(node, ast.ImportFrom):
            module.imported_names |= {alias.name for alias in node.names}
        if isinstance(node, ast.arg):
            module.arguments.add(node.arg)
            module.fixed_names |= _annotation_names(node.annotation)
        elif isinstance(node, ast.Name):
            module.bare_names.add(node.id)
        elif isinstance(node, ast.Attribute):
            _collect_attribute(module, node, external_imports, has_nonstandard_imports)
        elif isinstance(node, ast.ImportFrom) and _is_firmware_import(node):
            module.shared_names |= {alias.name for alias in node.names if alias.name not in path_parts}
            module.fixed_names |= {
                alias.asname or alias.name for alias in node.names if alias.asname or alias.name in path_parts
            }
        elif isinstance(node, ast.Import | ast.ImportFrom):
            module.fixed_names |= {
                name for alias in node.names for name in (*alias.name.split("."), alias.asname) if name
            }
        elif (
            not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
            or node not in renamable_definitions
        ):
            module.fixed_names |= _unrenamable_names(node)
    module.fixed_names |= _names_in_strings(module.nodes)
    module.name_fragments |= set(dynamic_name_fragments(tree))
    module.base_modules = _base_class_modules(module.nodes)
    return module


def _collect_attribute(
    module: ModuleNames, node: ast.Attribute, external_imports: Collection[str], has_nonstandard_imports: bool
) -> None:
    is_on_self = isinstance(node.value, ast.Name) and node.value.id == "self"
    if is_on_self and _is_private(node.attr):
        module.private_members.add(node.attr)
        return
    module.attributes.add(node.attr)
    if is_on_self and isinstance(node.ctx, ast.Store):
        module.public_names.add(node.attr)
        module.fields.add(node.attr)
    if has_nonstandard_imports or (isinstance(node.value, ast.Name) and node.value.id in external_imports):
        module.fixed_names.add(node.attr)


def _annotation_names(annotation: ast.expr | None) -> set[str]:
    """Returns the types in an annotation, such as `ptr8`. The machine code compiler recognises them by name."""
    return {node.id for node in all_nodes(annotation) if isinstance(node, ast.Name)} if annotation else set()


def _is_private(name: str) -> bool:
    return name.startswith("_") and not name.startswith("__")


def _is_firmware_import(node: ast.ImportFrom) -> bool:
    return node.level > 0 or (node.module or "").split(".")[0] == PACKAGE


def _external_imports(node: ast.AST) -> list[tuple[str, str]]:
    """Returns (name, module) for everything that a statement imports from MicroPython's own modules."""
    if isinstance(node, ast.Import):
        names = [(alias.asname or alias.name, alias.name) for alias in node.names]
    elif isinstance(node, ast.ImportFrom) and not _is_firmware_import(node):
        names = [(alias.asname or alias.name, node.module or "") for alias in node.names]
    else:
        return []
    return [(name.split(".")[0], module.split(".")[0]) for name, module in names]


def _defines_global(node: ast.AST) -> bool:
    """True if the node defines a module's function, class or variable. `_X = const(1)` does not: it is inlined."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return True
    if not isinstance(node, ast.Assign) or not isinstance(node.targets[0], ast.Name) or len(node.targets) > 1:
        return False
    return not (_is_private(node.targets[0].id) and ast.unparse(node.value).startswith("const("))


def _bound_names(statement: ast.stmt) -> set[str]:
    """Returns the names that a statement binds in its module or class."""
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return {statement.name}
    return {node.id for node in all_nodes(statement) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}


def _unrenamable_names(node: ast.AST) -> set[str]:
    """Returns a node's names that must be kept: keywords, inner functions, exceptions, globals, names in f-strings."""
    if isinstance(node, ast.keyword | ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.ExceptHandler):
        name = node.arg if isinstance(node, ast.keyword) else node.name
        return {name} if name else set()
    if isinstance(node, ast.Global | ast.Nonlocal):
        return set(node.names)
    if isinstance(node, ast.JoinedStr):  # before 3.12, Python gives no source positions for an f-string's parts
        return {name.id for name in all_nodes(node) if isinstance(name, ast.Name)} | {
            name.attr for name in all_nodes(node) if isinstance(name, ast.Attribute)
        }
    return set()


def _names_in_strings(nodes: Sequence[ast.AST]) -> set[str]:
    """Returns the words in strings, which may be passed to getattr. In prose, only lone words and _names count."""
    prose_nodes: set[ast.AST] = set()
    for node in nodes:
        if isinstance(node, ast.Expr):
            prose_nodes.add(node.value)
        elif isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mod):
            prose_nodes.add(node.left)
        elif isinstance(node, ast.Raise):
            prose_nodes.update(ast.walk(node))
    names: set[str] = set()
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            words = node.value.split()
            identifier_like = {word for word in words if len(words) == 1 or word.startswith("_")}
            names |= identifier_like if node in prose_nodes else set(IDENTIFIER.findall(node.value))
    return names


def _base_class_modules(nodes: Sequence[ast.AST]) -> set[str]:
    """The modules that this one imports base classes from, by the last parts of their names."""
    classes = [node for node in nodes if isinstance(node, ast.ClassDef)]
    local_classes = {node.name for node in classes}
    base_names = {
        base.id if isinstance(base, ast.Name) else ast.unparse(base).split(".")[0]
        for node in classes
        for base in node.bases
    }
    modules = set()
    for node in nodes:
        if isinstance(node, ast.ImportFrom):
            for alias in node.names:
                if (alias.asname or alias.name) in base_names - local_classes:
                    modules |= {(node.module or alias.name).split(".")[-1], alias.name}
    return modules


def _add_indirect_bases(names_by_path: Mapping[str, ModuleNames]) -> None:
    """Counts a module as a base of those that have their class extended by its function, as with the hooks."""
    for path, module in names_by_path.items():
        for function in _list_deriving_functions(module):
            for user in (
                other for other in names_by_path.values() if function in other.imported_names | other.attributes
            ):
                user.base_modules.add(path.rsplit("/", 1)[-1].removesuffix(".py"))


def _list_deriving_functions(module: ModuleNames) -> list[str]:
    """The module's functions that define a derived class, whose base may come from their caller."""
    return [
        function.name
        for function in module.tree.body
        if isinstance(function, ast.FunctionDef)
        and any(isinstance(node, ast.ClassDef) and node.bases for node in all_nodes(function))
    ]


def _inheritance_family(path: str, names_by_path: Mapping[str, ModuleNames]) -> set[str]:
    """Returns this module and all modules that are related to it by class inheritance."""
    family = {path}
    while True:
        bases = set(chain.from_iterable(names_by_path[name].base_modules for name in family))
        stems = {name.rsplit("/", 1)[-1].removesuffix(".py") for name in family}
        related = {
            name
            for name in names_by_path
            if name.rsplit("/", 1)[-1].removesuffix(".py") in bases or names_by_path[name].base_modules & stems
        }
        if related <= family:
            return family
        family |= related


# Replacing them.


def _rename_edits(
    module: ModuleNames, bare_renames: Mapping[str, str], attribute_renames: Mapping[str, str]
) -> Iterator[SourceEdit]:
    """Yields the renaming edits. bare_renames: for `x`. attribute_renames: for `object.x` and `module.x`."""
    methods = {member for node in module.nodes if isinstance(node, ast.ClassDef) for member in node.body}
    top_level = set(module.tree.body)
    for node in module.nodes:
        if isinstance(node, ast.arg):
            yield from _rename_edit(node, node.arg, bare_renames)
        elif isinstance(node, ast.Name):
            yield from _rename_edit(node, node.id, bare_renames)
        elif isinstance(node, ast.Attribute) and node.attr in attribute_renames:
            end = node.end_col_offset or 0
            yield (node.end_lineno or node.lineno) - 1, end - len(node.attr.encode()), end, attribute_renames[node.attr]
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            keyword_text = {ast.FunctionDef: "def ", ast.AsyncFunctionDef: "async def ", ast.ClassDef: "class "}[
                type(node)
            ]
            renames = attribute_renames if node in methods else bare_renames if node in top_level else {}
            yield from _rename_edit(node, node.name, renames, len(keyword_text))
        elif isinstance(node, ast.ImportFrom) and _is_firmware_import(node):
            for alias in node.names:
                yield from _rename_edit(alias, alias.name, bare_renames)


def _rename_edit(
    node: ast.arg | ast.expr | ast.stmt | ast.alias, name: str, renames: Mapping[str, str], column_offset: int = 0
) -> Iterator[SourceEdit]:
    if name in renames:
        start = node.col_offset + column_offset
        yield node.lineno - 1, start, start + len(name.encode()), renames[name]
