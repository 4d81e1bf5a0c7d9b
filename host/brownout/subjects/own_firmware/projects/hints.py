"""Finds in a project's code what is worth trying, or naming to the user. No verdict may rest on it."""

from __future__ import annotations

import ast
import re
from collections import Counter

from .project import Project, parse_source

PAGE_PATH = re.compile(r"""["'](?:GET )?(/[a-zA-Z][\w./-]*) ?["']""")


def _list_own_modules(project: Project) -> list[str]:
    return [name for name in project.modules if name.endswith(".py") and not name.startswith("lib/")]


def list_page_paths(project: Project) -> list[str]:
    """What may be the paths of its pages."""
    texts = (project.files[name].decode(errors="replace") for name in _list_own_modules(project))
    return list(dict.fromkeys(path for text in texts for path in PAGE_PATH.findall(text)))


def list_role_constants(project: Project) -> list[str]:
    """The constants that are set once and choose between branches, each with its place. Texts come first."""
    trees = {name: parse_source(project.files[name]) for name in _list_own_modules(project)}
    nodes = [node for tree in trees.values() for node in ast.walk(tree)]
    stores = Counter(node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store))
    tested = {_find_tested_name(node.test) for node in nodes if isinstance(node, (ast.If, ast.IfExp))}
    constants = []
    for file, tree in trees.items():
        for statement in tree.body:
            match statement:
                case ast.Assign([ast.Name(name)], ast.Constant(value)) if name in tested and stores[name] == 1:
                    constants.append((not isinstance(value, str), f"{name} ({file}:{statement.lineno})"))
    return [text for _is_no_text, text in sorted(constants)]


def _find_tested_name(test: ast.expr) -> str:
    match test:
        case ast.Compare(operand, [ast.Eq() | ast.NotEq()]) | ast.UnaryOp(ast.Not(), operand):
            return _find_tested_name(operand)
        case ast.Name(name) | ast.Attribute(_, name):
            return name
    return ""
