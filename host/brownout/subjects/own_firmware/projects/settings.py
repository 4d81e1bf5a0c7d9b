"""Makes up the module with passwords and addresses that an author kept out of the repository.

The values can be anything, since every name, password and address leads to the lab. Must not stand in for code.
"""

from __future__ import annotations

import ast
import builtins
import re
from collections.abc import Iterable
from itertools import count
from typing import Any

SETTINGS_MODULE = re.compile(
    r"(?:\w*_|my|wifi|mqtt)?(?:config(?:uration)?|conf|secrets?|credentials|creds|settings|keys)|env"
)
MADE_UP_MAC = b"\x02\0\0\0\0\x01"
PLACEHOLDER_MAC = re.compile(r"(?:xx:){5}xx|(?:\\xxx){6}", re.IGNORECASE)
BLANK_WIFI_NAME = re.compile(rb"""(ssid["']? *[:=] *)(?:""|'')(?!["'])""", re.IGNORECASE)
# Words in a name -> its value. Anything else is text.
VALUES = {
    r"topic|feed": None,  # text, whatever else is in the name
    r"port$": 1883,
    r"(?:^|_)ip(?:_addr\w*)?$": "192.168.1.50",
    r"(?:^|_)mac(?:_addr\w*)?$": MADE_UP_MAC,
    r"(?:wifi|now)_channel$": 1,
    r"keep_?alive": 60,
    r"_ms$": 5000,
    r"interval|period|delay|timeout|sleep|sec(?:ond)?s$": 5,
    r"pin$|^pin|gpio": 4,
    r"qos|offset": 0,
    r"debug|ssl$|tls$": False,
    r"country": "XX",
}


def fill_in_macs(example: bytes) -> bytes:
    """Replaces each XX:XX:XX:XX:XX:XX, which no program can use, by a MAC of its own in the same notation."""
    numbers = count(int.from_bytes(MADE_UP_MAC))

    def format_next_mac(match: re.Match[str]) -> str:
        mac = next(numbers).to_bytes(6)
        return mac.hex(":") if ":" in match[0] else "".join(f"\\x{byte:02x}" for byte in mac)

    return PLACEHOLDER_MAC.sub(format_next_mac, example.decode("latin-1")).encode("latin-1")


def fill_in_wifi(example: bytes) -> bytes:
    """A program may refuse to join a network without a name."""
    return BLANK_WIFI_NAME.sub(rb'\1"brownout"', example)


def make_up_json(tree: ast.Module) -> dict[str, Any]:
    """Has each key that this module looks up in what it has read by `json.load`."""
    variables = set()
    for node in ast.walk(tree):
        match node:
            case ast.Assign([target], ast.Call(ast.Attribute(ast.Name("json" | "ujson"), "load"))):
                variables.add(ast.unparse(target))
    paths = [keys for variable, *keys in map(_split_lookups, ast.walk(tree)) if keys and variable in variables]
    document: dict[str, Any] = {}
    # The longest come first, so that a key that holds a table gets no plain value.
    for *outer_keys, key in sorted(paths, key=len, reverse=True):
        table = document
        for outer_key in outer_keys:
            table = table.setdefault(outer_key, {})
        value = make_up_value(key)
        table.setdefault(key, value.hex(":") if isinstance(value, bytes) else value)
    return document


def _split_lookups(node: ast.AST) -> list[str]:
    """For `config["wifi"]["name"]`, these three words."""
    match node:
        case ast.Subscript(table, ast.Constant(str(key))):
            return [*_split_lookups(table), key]
        case ast.Name() | ast.Attribute():
            return [ast.unparse(node)]
    return [""]


def make_up_settings(module: str, sources: Iterable[ast.Module]) -> bytes | None:
    """Returns a module with each name that these files read from it; None if they call something in it."""
    names: dict[str, dict[str, None]] = {}  # each with its keys, if it is a dictionary
    for tree in sources:
        uses = dict(_find_uses(module, tree))
        for node in ast.walk(tree):
            if node in uses:
                names.setdefault(uses[node], {})
            if isinstance(node, ast.Call) and node.func in uses:
                return None
            if isinstance(node, ast.Subscript) and node.value in uses and isinstance(node.slice, ast.Constant):
                names.setdefault(uses[node.value], {})[str(node.slice.value)] = None
    values = {name: {key: make_up_value(key) for key in keys} or make_up_value(name) for name, keys in names.items()}
    return "".join(f"{name} = {value!r}\n" for name, value in values.items()).encode()


def _find_uses(module: str, tree: ast.Module) -> Iterable[tuple[ast.AST, str]]:
    """Yields the nodes that stand for a name of the module, with that name."""
    nodes = list(ast.walk(tree))
    aliases = {alias for node in nodes for alias in _list_module_aliases(module, node)}
    imported: dict[str, str] = {}
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module == module:
            imported |= {alias.asname or alias.name: alias.name for alias in node.names}
            yield from ((alias, alias.name) for alias in node.names if alias.name != "*")
    if "*" in imported:  # then it has every name that the file does not define
        defined = {"const", *dir(builtins)} | {name for node in nodes for name in _names_bound_by(node)}
        imported |= {node.id: node.id for node in nodes if isinstance(node, ast.Name) and node.id not in defined}
    for node in nodes:
        if isinstance(node, ast.Attribute) and aliases and ast.unparse(node.value) in aliases:
            yield node, node.attr
        elif isinstance(node, ast.Name) and node.id in imported:
            yield node, imported[node.id]


def _list_module_aliases(module: str, node: ast.AST) -> list[str]:
    """The names under which this statement imports the module as a whole."""
    if not isinstance(node, ast.Import | ast.ImportFrom):
        return []
    package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
    return [alias.asname or alias.name for alias in node.names if package + alias.name == module]


def _names_bound_by(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Name):
        return [node.id] if isinstance(node.ctx, ast.Store) else []
    return [name.partition(".")[0] for field in ("name", "asname", "arg") if (name := getattr(node, field, None))]


def make_up_value(name: str) -> object:
    value = next((value for words, value in VALUES.items() if re.search(words, name, re.IGNORECASE)), None)
    return name.lower() if value is None else value
