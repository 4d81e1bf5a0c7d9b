"""Finds in a project's code what is worth trying, or naming to the user. No verdict may rest on it."""

from __future__ import annotations

import ast
import re
from collections import Counter

from .project import Project, parse_source
from .settings import PLACEHOLDER_MAC

PAGE_PATH = re.compile(r"""["'](?:GET )?(/[a-zA-Z][\w./-]*) ?["']""")
# Such as "192.168.x.x", "YOUR_SERVER_IP", "<receiver mac>" or "http://<server>".
PLACEHOLDER = re.compile(
    rf"""{PLACEHOLDER_MAC.pattern}|\b(?:(?:\d+|x+)\.){{3}}x+\b"""
    r"""|["'/](?:<|your|enter|insert)[\w -]{0,30}(?<![a-z])(?:ip|mac|host|address)\b"""
    r"|://<",
    re.IGNORECASE,
)
CONSOLE_QUESTION = re.compile(r"(?<![\w.])input\(")
MAX_NAMED_LINES = 3


def find_lines(project: Project, pattern: re.Pattern[str]) -> list[str]:
    """The first places in its own code and settings that match outside a comment, such as `main.py:7`."""
    source = project.source
    settings = [name for name in project.files if name.endswith(".json") and name in source]
    places = []
    for name in _list_own_modules(project) + settings:
        for number, line in enumerate(project.files[name].splitlines(), 1):
            if pattern.search(line.decode(errors="replace").partition("#")[0]):
                places.append(f"{name}:{number}")
    return places[:MAX_NAMED_LINES]


def describe_placeholders(project: Project) -> str:
    """Empty if it seems to have none for a MAC or an address."""
    places = find_lines(project, PLACEHOLDER)
    return f"There seems to be a placeholder at {' and '.join(places)}" if places else ""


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
