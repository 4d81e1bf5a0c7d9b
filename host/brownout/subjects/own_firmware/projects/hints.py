"""Finds in a project's code what is worth trying, or naming to the user. No verdict may rest on it."""

from __future__ import annotations

import ast
import re
from collections import Counter
from collections.abc import Collection, Iterator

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
PIN_READING = re.compile(r"\.value\(\)")
COMMAND_WORD = re.compile(r"(?!(?:exit|quit|q|end|bye|reset|restart|reboot)$)[a-z\d][\w -]{0,15}", re.IGNORECASE)
WIFI_NAME = re.compile(r"""(?:ssid\w*["'\]]*\s*[:=]|\.connect\()\s*b?["']([^"'\n]{1,32})["']""", re.IGNORECASE)
WIFI_VARIABLE = re.compile(r"(?:ssid|network|wi_?fi|wlan|(?<![a-z])ap)s?(?:_?(?:name|list|cred\w*)s?)?$", re.IGNORECASE)
MAX_NAMED_LINES = 3
MAX_WIFI_NAMES = 8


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


def describe_placeholders(project: Project, host_names: Collection[str] = ()) -> str:
    """Empty if it seems to have none for a MAC or an address. host_names: those that it was seen to look up."""
    patterns = [PLACEHOLDER.pattern, *(f"[\"'/]{re.escape(name)}[\"':/]" for name in host_names)]
    places = find_lines(project, re.compile("|".join(patterns), re.IGNORECASE))
    return f"There seems to be a placeholder at {' and '.join(places)}" if places else ""


def _list_own_modules(project: Project) -> list[str]:
    return [name for name in project.modules if name.endswith(".py") and not name.startswith("lib/")]


def list_page_paths(project: Project) -> list[str]:
    """What may be the paths of its pages."""
    texts = (project.files[name].decode(errors="replace") for name in _list_own_modules(project))
    return list(dict.fromkeys(path for text in texts for path in PAGE_PATH.findall(text)))


def _iter_own_nodes(project: Project) -> Iterator[ast.AST]:
    for name in _list_own_modules(project):
        yield from ast.walk(parse_source(project.files[name]))


def _iter_texts(node: ast.AST | None) -> Iterator[str]:
    """Yields the texts of a constant or a collection. Of a dictionary, only the keys count."""
    match node:
        case ast.Constant(str(text)):
            yield text
        case ast.Constant(bytes(data)):
            yield data.decode(errors="replace")
        case ast.Tuple() | ast.List() | ast.Set() | ast.Dict():
            for entry in node.keys if isinstance(node, ast.Dict) else node.elts:
                yield from _iter_texts(entry)


def list_command_words(project: Project) -> list[str]:
    """The words with which it compares something, and then its dictionaries' keys. Leaves out `quit` and its like."""
    nodes = list(_iter_own_nodes(project))
    places = [operand for node in nodes if isinstance(node, ast.Compare) for operand in (node.left, *node.comparators)]
    places += [node for node in nodes if isinstance(node, ast.Dict)]
    return [text for place in places for text in _iter_texts(place) if COMMAND_WORD.fullmatch(text)]


def list_wifi_names(project: Project) -> list[str]:
    """What may be the names of the networks that it looks for in a scan."""
    texts = [data.decode(errors="replace") for name, data in project.files.items() if name.endswith((".py", ".json"))]
    names = WIFI_NAME.findall("\n".join(texts))
    # Parsing takes time, and only a program that scans will see the names.
    for node in _iter_own_nodes(project) if ".scan(" in project.source else ():
        if isinstance(node, ast.Assign) and WIFI_VARIABLE.search(ast.unparse(node.targets[0])):
            names += filter(None, _iter_texts(node.value))
    return list(dict.fromkeys(names))[:MAX_WIFI_NAMES]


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
