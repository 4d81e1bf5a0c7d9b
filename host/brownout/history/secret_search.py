"""Finds the secrets that a user's files state. It leans towards finding too many, since that changes no verdict."""

from __future__ import annotations

import ast
import os
import re
import warnings
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from .stand_ins import is_own_word

WIFI_PASSWORD_VARIABLE = "BROWNOUT_WIFI_PASSWORD"  # in the environment
SECRET_NAME = re.compile(
    r"(?i)(?!.*(?:file|path|url|topic|name|prompt|type)$).*?(?:pass(?:word|wd|phrase|code)|secret|token|credential"
    r"|authorization|ap[ip][_-]?(?:key|id)|(?:(?<!com)(?<!by)pass|pwd?|psk|auth|signature|(?<![a-z])sig)(?![a-z]))"
)
KEY_NAME = re.compile(r"(?i).*keys?(?:[_-]?(?:\d+|hex|b64))?$")  # which may also be that of a dictionary
TOPIC = re.compile(r"[a-z\d_-]+(?:/[a-z\d_#+-]+)+")
LOGIN_NAME = re.compile(r"(?i)wi-?fi|wlan|network|ssid|connect|login|cred|auth")  # of a name and its password
PLACEHOLDER = re.compile(r"(?i)\{\w*\}|password")
CONVERSIONS = ("const", "bytes", "bytearray", "str", "unhexlify", "fromhex", "a2b_base64", "b64decode")
LITERAL = r"""(?:"((?:\\.|[^"\\\n])*)"|'((?:\\.|[^'\\\n])*)')"""
# In any text: NAME = "value", NAME=value, "name": "value", and Name: Bearer value.
SETTING = re.compile(
    r"(?<![\w-])([\w-]{1,64})[\"']?[ \t]*[:=][ \t]*"
    rf"""(?:b?{LITERAL}|(?:Basic |Bearer |[Tt]oken )?([^\s"']{{1,999}}+)(?=["']|[ \t\r]*(?:$|#)))""",
    re.MULTILINE,
)
QUERY = re.compile(r"[?&]([\w-]+)=([^\s&\"'<]+)")
PATTERN_BY_PLACE = {
    "login": re.compile(r"""://[^\s:/@"']*:([^\s/"']+)@"""),
    "bearer": re.compile(r"\bBearer ([\w.~+/-]{8,})"),
    "private key": re.compile(r"PRIVATE KEY-----([\w+/=\s\\]+)-----END"),
    # Whatever its name, a text that keeps changing between letters and digits was made by a machine.
    "generated": re.compile(r"""["'](?=[\w+/=-]{16,200}["'])(?=(?:[^"']*?\d[A-Za-z]){3})([^"']+)"""),
}
URL_PATH = re.compile(r"""(?:://[^\s/"']+|^|(?<=GET )|(?<=POST ))(/[^\s"'<>]{1,999})""", re.MULTILINE)
URL_TOKEN = re.compile(r"(?<![\w-])(?=[\w-]*(?:\d[A-Za-z]|[A-Za-z]\d|[a-z][A-Z]))[\w-]{12,}")


def find_secrets(files: Mapping[str, bytes], further_names: Collection[str] = ()) -> dict[str, str]:
    """Returns each secret with the place that states it. further_names: of settings that are secret too."""
    places: dict[str, str] = {}
    for path, data in files.items():
        file_name = path.rpartition("/")[2]
        for name, value in _list_secrets(file_name.endswith(".py"), data, tuple(further_names)):
            # Each line of a key is written in its own way, and a program relies on the padding of Base64.
            for line in re.sub(r"^(?:Basic|Bearer|[Tt]oken) |-----.*?-----", "", value).splitlines():
                if not PLACEHOLDER.fullmatch(line) and line.lower() != name.lower():
                    places.setdefault(line.strip().rstrip("="), f"{file_name} {name}")
    return places


def list_environment_secrets() -> dict[str, str]:
    return {os.environ.get(WIFI_PASSWORD_VARIABLE, ""): "wifi"}


def list_campaign_texts(under_test: Mapping[str, Any]) -> dict[str, bytes]:
    """What an [under_test] table, as a plan has it, gives to the boards. They count as files of the project."""
    texts = {f"campaign {name}": text for name, text in under_test.get("files", {}).items()}
    for name, by_board in under_test.get("board_files", {}).items():
        texts |= {f"campaign {board} {name}": text for board, text in by_board.items()}
    texts["web_answer"], texts["ask"] = under_test.get("web_answer", ""), (under_test.get("ask") or {}).get("text", "")
    return {name: text.encode() for name, text in texts.items()}


@lru_cache(maxsize=256)
def _list_secrets(is_python: bool, data: bytes, further_names: tuple[str, ...]) -> list[tuple[str, str]]:
    """Returns pairs of a name and a value."""
    source, nodes = data.decode("utf-8-sig", "replace"), []
    with suppress(SyntaxError, ValueError, RecursionError, MemoryError), warnings.catch_warnings(action="ignore"):
        nodes = list(ast.walk(ast.parse(source)))  # JSON and simple TOML are Python too.

    # In a module, a word without quotes is a variable. So only its strings and comments are searched as text.
    text = source
    if is_python and nodes:
        text = "\n".join([*filter(None, map(_read_constant, nodes)), *re.findall("#.*", source)])
    settings = QUERY.findall(text) + [(name, "".join(rest)) for name, *rest in SETTING.findall(QUERY.sub("", text))]
    secrets = [(name, value) for name, value in settings if _is_secret(name, value, further_names)]

    for name, expression in (pair for node in nodes for pair in _iter_named_values(node)):
        for constant in _iter_constants(expression):
            if _is_secret(name, value := _read_constant(constant), further_names):
                # The source may spell it with escapes, or in several pieces.
                pieces = re.findall(LITERAL, ast.get_source_segment(source, constant) or "")
                secrets += [(name, value), *((name, "".join(piece).removesuffix("\\n")) for piece in pieces)]
    for place, pattern in PATTERN_BY_PLACE.items():
        secrets += [(place, value.replace("\\n", "\n")) for value in pattern.findall(f"{text}\n{source}")]
    return secrets + [("address", token) for path in URL_PATH.findall(text) for token in URL_TOKEN.findall(path)]


def _is_secret(name: str, value: str, further_names: Collection[str]) -> bool:
    is_key = KEY_NAME.match(name) and not (TOPIC.fullmatch(value) or is_own_word(value))
    return bool(is_key or name in further_names or SECRET_NAME.match(name))


def _iter_named_values(node: ast.AST) -> Iterator[tuple[str, ast.AST | None]]:
    """Yields each expression to which this node gives a name."""
    pairs: list[tuple[ast.AST | None, ast.AST | None]] = []
    match node:
        case ast.Assign():
            pairs = [(target, node.value) for target in node.targets]
        case ast.AnnAssign() | ast.AugAssign() | ast.NamedExpr():
            pairs = [(node.target, node.value)]
        case ast.keyword():
            pairs = [(node, node.value)]
        case ast.Dict():
            pairs = list(zip(node.keys, node.values, strict=True))
        case ast.arguments():
            pairs = list(zip(reversed([*node.posonlyargs, *node.args]), reversed(node.defaults), strict=False))
            pairs += zip(node.kwonlyargs, node.kw_defaults, strict=True)
        case ast.Compare(ops=[ast.Eq() | ast.NotEq()], comparators=[right]):
            pairs = [(node.left, right), (right, node.left)]
        case ast.Call(args=items) | ast.Tuple(elts=items) if len(items) == 2:  # as in get("password", "default")
            pairs = [(items[0], items[1])] if isinstance(items[0], ast.Constant) else []
    if isinstance(node, ast.Call):
        pairs += [] if "get" in _read_name(node.func) else [(node.func, ast.Tuple(node.args))]
        yield from (("password", item) for item in node.args[4:5] if _read_name(node.func) == "MQTTClient")

    for target, value in pairs:  # which grows
        if isinstance(target, ast.Tuple | ast.List) and isinstance(value, ast.Tuple | ast.List):
            pairs += [*zip(target.elts, value.elts, strict=False)]
        yield _read_name(target), value
        if value is not None and LOGIN_NAME.search(_read_name(target)):
            groups = (group.elts for group in ast.walk(value) if isinstance(group, ast.Tuple | ast.List))
            yield from (("password", items[1]) for items in groups if len(items) == 2)


def _read_name(node: ast.AST | None) -> str:
    """The last name in `wifi.password` or `config["password"]`."""
    node = node.slice if isinstance(node, ast.Subscript) else node
    return next(filter(None, (getattr(node, field, "") for field in ("id", "attr", "arg"))), _read_constant(node))


def _read_constant(node: ast.AST | None) -> str:
    value = node.value if isinstance(node, ast.Constant) else None
    return value.decode(errors="replace") if isinstance(value, bytes) else value if isinstance(value, str) else ""


def _iter_constants(node: ast.AST | None) -> Iterator[ast.Constant]:
    """Those that the value is made of. The ones in `open("file")` or `config["name"]` only say where it is."""
    parts: list[ast.AST] = []
    match node:
        case ast.Constant():
            yield node
        case ast.Call(func=function):
            parts = [*node.args[:1]] if _read_name(function) in CONVERSIONS else [*ast.iter_child_nodes(function)]
            parts += node.args[1:] if _read_name(function) in ("get", "getenv") else ()
        case ast.Dict():
            parts = [*node.values]
        case ast.Tuple() | ast.List() | ast.Set() | ast.BinOp() | ast.BoolOp() | ast.IfExp() | ast.JoinedStr():
            parts = [*ast.iter_child_nodes(node)]
    for part in parts:
        yield from _iter_constants(part)
