"""Finds the secrets that a user's files state. It leans towards finding too many, since that changes no verdict."""

from __future__ import annotations

import ast
import os
import re
import warnings
from base64 import b64encode
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple

from ..errors import UsageError
from .common_words import is_common_word
from .secret_forms import HEX_KEY, NUMBER, NUMBER_MARK
from .stand_ins import MIN_LENGTH

WIFI_PASSWORD_VARIABLE = "BROWNOUT_WIFI_PASSWORD"  # in the environment
SECRET_NAME = re.compile(
    r"(?i)(?!.*(?:file|path|url|topic|name|prompt|type)$).*?(?:pass(?:word|wd|phrase|code)|secret|token|credential"
    r"|authorization|ap[ip][_-]?(?:key|id)|(?:(?<!com)(?<!by)pass|pwd?|psk|auth|signature|(?<![a-z])sig)(?![a-z]))"
)
KEY_NAME = re.compile(r"(?i).*keys?(?:[_-]?(?:\d+|hex|b64))?$")  # which may also be that of a dictionary
PIN_NAME = re.compile(r"(?i:(?:^|[_-])pin(?:[_-]?code)?)$|[a-z]Pin(?:Code)?$")  # which may also be that of a wire
HARDWARE_PIN = re.compile(r"(?i)[a-z_]*(?:gp|io|led|adc|pin)[a-z_]*\d{0,2}|p?[a-z]\d{1,2}|p\d[_.]\d{1,2}")
NUMBER_NAME = re.compile(rf"(?i:pass(?:word|wd|code))$|{PIN_NAME.pattern}")  # a number of four digits is no wire
TOPIC = re.compile(r"[a-z\d_-]+(?:/[a-z\d_#+-]+)+")
LOGIN_NAME = re.compile(r"(?i)wi-?fi|wlan|network|ssid|connect|login|cred|auth")  # of a name and its password
PLACEHOLDER = re.compile(r"(?i)\{\w*\}|password")
CONVERSIONS = ("const", "int", "float", "bytes", "bytearray", "str", "unhexlify", "fromhex", "a2b_base64", "b64decode")
LITERAL = r"""(?:"((?:\\.|[^"\\\n])*)"|'((?:\\.|[^'\\\n])*)')"""
# In any text: NAME = "value", NAME=value, "name": "value", and Name: Bearer value.
SETTING = re.compile(
    r"(?<![\w-])([\w-]{1,64})[\"']?[ \t]*[:=][ \t]*"
    rf"""(?:b?{LITERAL}|(?:Basic |Bearer |[Tt]oken )?([^\s"']{{1,999}}+)(?=["']|[ \t\r]*(?:$|#)))""",
    re.MULTILINE,
)
NUMBER_AT_END = re.compile(r"^(\d+)[,}\]]+$")  # of a line or a table in JSON
QUERY = re.compile(r"[?&]([\w-]+)=([^\s&\"'<]+)")
PATTERN_BY_PLACE = {
    "login": re.compile(r"""://[^\s:/@"']*:([^\s/"']+)@"""),
    "bearer": re.compile(r"\bBearer ([\w.~+/-]{8,})"),
    "private key": re.compile(r"PRIVATE KEY-----([\w+/=\s\\]+)-----END"),
    # Whatever its name, a text that keeps changing between letters and digits was made by a machine.
    "generated": re.compile(r"""["'](?=[\w+/=-]{16,200}["'])(?=(?:[^"']*?\d[A-Za-z]){3})([^"']+)"""),
}
URL_PATH = re.compile(r"""(?:://[^\s/"']+|^|(?<=GET )|(?<=POST ))(/[^\s"'<>]{1,999})""", re.MULTILINE)
# A generated word may stand beside others. Addresses are searched apart, and a certificate is public.
NO_PROSE = re.compile(r"://[^\s\"'?]*|-----BEGIN [A-Z ]+-----[^-]*|\\[nrt]")
LONG_WORD = re.compile(r"(?<![\w+/-])[\w+/-]{16,200}(?![\w+/-])", re.ASCII)
MIN_DIGIT_CHANGES = 3
MAX_MEAN_RUN_LENGTH = 3  # of the runs of letters or digits in a generated word; those in a name are longer
MIN_HEX_KEY_LENGTH = 20  # more digits than a number of 64 bits has
UNKNOWN_VALUE = "\0"  # of a setting that the program computes
URL_TOKEN = re.compile(r"(?<![\w-])(?=[\w-]*(?:\d[A-Za-z]|[A-Za-z]\d|[a-z][A-Z]))[\w-]{12,}")


class _Statement(NamedTuple):
    """is_setting: the file gives the name this value, and does not only mention the two together."""

    name: str
    value: str
    is_setting: bool = False


def find_secrets(files: Mapping[str, bytes], further_names: Collection[str] = ()) -> dict[str, str]:
    """Returns each secret with the place that states it. further_names: of settings that are secret too."""
    places: dict[str, str] = {}
    for path, data in files.items():
        file_name = path.rpartition("/")[2]
        for name, value, _ in _list_statements(file_name.endswith(".py"), data, tuple(further_names)):
            # Each line of a key is written in its own way, and a program relies on the padding of Base64.
            for line in re.sub(r"^(?:Basic|Bearer|[Tt]oken) |-----.*?-----", "", value).splitlines():
                is_placeholder = PLACEHOLDER.fullmatch(line) or line.lower() == name.lower()
                if line != UNKNOWN_VALUE and (name in further_names or not is_placeholder):
                    places.setdefault(line.strip().rstrip("="), _mark_if_number(f"{file_name} {name}", line))
    return places


def find_named_secrets(files: Mapping[str, bytes], entries: Collection[str]) -> dict[str, str]:
    """As `find_secrets`, with the entries of a campaign's `secrets`. Raises UsageError if one cannot be masked."""
    places = find_secrets(files, entries)
    statements = [
        statement
        for path, data in files.items()
        for statement in _list_statements(path.endswith(".py"), data, tuple(entries))
    ]
    for entry in entries:
        named = [statement for statement in statements if statement.name == entry]
        values = [statement.value for statement in named if statement.is_setting]
        if entry in os.environ or not named:
            values = [text for text in values if text != UNKNOWN_VALUE]
            values.append(text := os.environ.get(entry, entry))
            places.setdefault(text, _mark_if_number("secrets", text))

        is_stated = entry in os.environ or any(len(statement.value) >= MIN_LENGTH for statement in named)
        label = entry if named or entry in os.environ else "an entry"
        if any(value != UNKNOWN_VALUE and 0 < len(value) < MIN_LENGTH for value in values):
            raise UsageError(
                f"[under_test] secrets: {label} has a value of fewer than {MIN_LENGTH} characters, which cannot be"
                " masked; allowed: longer values, so test with another, or take it out of `secrets`"
            )
        if UNKNOWN_VALUE in values and not is_stated:
            raise UsageError(
                f"[under_test] secrets: {entry} is not written out as a text or a number, so it cannot be masked;"
                " allowed: the setting that it is computed from, or an environment variable with its value"
            )
    return places


def _mark_if_number(place: str, secret: str) -> str:
    """A hexadecimal key that happens to have only digits is no number: its stand-in has to keep its length."""
    is_hex_key = len(secret) >= MIN_HEX_KEY_LENGTH and HEX_KEY.fullmatch(secret)
    return NUMBER_MARK + place if NUMBER.fullmatch(secret) and not is_hex_key else place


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
def _list_statements(is_python: bool, data: bytes, further_names: tuple[str, ...]) -> list[_Statement]:
    source, nodes = data.decode("utf-8-sig", "replace"), []
    with suppress(SyntaxError, ValueError, RecursionError, MemoryError), warnings.catch_warnings(action="ignore"):
        nodes = list(ast.walk(ast.parse(source)))  # JSON and simple TOML are Python too.

    # In a module, a word without quotes is a variable. So only its strings and comments are searched as text.
    strings_and_comments = "\n".join([*filter(None, map(_read_constant, nodes)), *re.findall("#.*", source)])
    text = strings_and_comments if is_python and nodes else source
    settings = QUERY.findall(text) + [(name, "".join(rest)) for name, *rest in SETTING.findall(QUERY.sub("", text))]
    statements = [
        _Statement(name, NUMBER_AT_END.sub(r"\1", value), is_setting=not nodes)
        for name, value in settings
        if _is_secret(name, value, further_names)
    ]

    lines = source.encode().splitlines(keepends=True)
    statements += (statement for node in nodes for statement in _iter_statements(node, lines, further_names))
    for place, pattern in PATTERN_BY_PLACE.items():
        statements += [_Statement(place, value.replace("\\n", "\n")) for value in pattern.findall(f"{text}\n{source}")]
    statements += [_Statement("address", token) for path in URL_PATH.findall(text) for token in URL_TOKEN.findall(path)]
    if "\0" not in source:  # Any binary file has words that look generated.
        prose = NO_PROSE.sub(" ", strings_and_comments if nodes else source)
        statements += [_Statement("generated", word) for word in LONG_WORD.findall(prose) if _looks_generated(word)]
    return statements


def _iter_statements(node: ast.AST, lines: list[bytes], further_names: Collection[str]) -> Iterator[_Statement]:
    """Yields the secrets to which this node gives a name, in each way in which they may be spelt."""
    is_setting = not isinstance(node, ast.Compare | ast.Call | ast.Tuple)
    for name, expression in _iter_named_values(node):
        constants = list(_iter_constants(expression))
        if name in further_names and expression is not None and _is_computed(expression, constants):
            yield _Statement(name, UNKNOWN_VALUE, is_setting)
            continue
        for constant in constants:
            if _is_number(constant):
                if constant.value and (name in further_names or NUMBER_NAME.search(name)):
                    yield _Statement(name, str(constant.value), is_setting)
                    yield _Statement(name, _read_source(constant, lines))
            elif _is_secret(name, value := _read_constant(constant), further_names):
                yield _Statement(name, value, is_setting)
                # The source may spell it with escapes, or in several pieces.
                for piece in re.findall(LITERAL, _read_source(constant, lines)):
                    yield _Statement(name, "".join(piece).removesuffix("\\n"))
                if isinstance(constant.value, bytes) and not (value.isascii() and value.isprintable()):
                    yield from (_Statement(name, text) for text in _list_printed_forms(constant.value))


def _is_computed(expression: ast.AST, constants: list[ast.Constant]) -> bool:
    """Whether the value is neither a text nor a number that stands in the file. An empty one hides nothing."""
    if isinstance(expression, ast.BinOp) and any(map(_is_number, constants)):
        return True
    is_empty_collection = isinstance(expression, ast.List | ast.Tuple | ast.Dict) and not any(
        ast.iter_child_nodes(expression)
    )
    return not is_empty_collection and all(isinstance(constant.value, bool) for constant in constants)


def _list_printed_forms(data: bytes) -> list[str]:
    """Bytes that are no text can be shown only with escapes, or encoded."""
    return [repr(data)[2:-1], data.hex(), b64encode(data).decode()] if len(data) >= MIN_LENGTH else []


def _read_source(node: ast.Constant, lines: list[bytes]) -> str:
    """As `ast.get_source_segment`, which splits the whole file again for each node."""
    *first_lines, last_line = lines[node.lineno - 1 : node.end_lineno]
    if not first_lines:
        return last_line[node.col_offset : node.end_col_offset].decode(errors="replace")
    return b"".join([*first_lines, last_line[: node.end_col_offset]])[node.col_offset :].decode(errors="replace")


def _is_secret(name: str, value: str, further_names: Collection[str]) -> bool:
    if name in further_names or SECRET_NAME.match(name):
        return True
    if PIN_NAME.search(name):
        return not (HARDWARE_PIN.fullmatch(value) or TOPIC.fullmatch(value) or is_common_word(value)) or value.isdigit()
    return bool(KEY_NAME.match(name)) and not (TOPIC.fullmatch(value) or is_common_word(value))


def _looks_generated(word: str) -> bool:
    """Whether it keeps changing between letters and digits, or between those and both cases."""
    if len(re.findall(r"\d[A-Za-z]", word)) >= MIN_DIGIT_CHANGES:
        return True
    runs = re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+", word)  # A word with a capital is one run.
    has_all_kinds = all(re.search(kind, word) for kind in ("[a-z]", "[A-Z]", r"\d"))
    return has_all_kinds and sum(map(len, runs)) <= MAX_MEAN_RUN_LENGTH * len(runs) and word.isalnum()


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
            # In a pair that ends with a number, that is a port.
            logins = (items for items in groups if len(items) == 2 and not _is_number(items[1]))
            yield from (("password", items[1]) for items in logins)


def _is_number(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and type(node.value) in (int, float)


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
        case ast.UnaryOp():
            parts = [node.operand]
    for part in parts:
        yield from _iter_constants(part)
