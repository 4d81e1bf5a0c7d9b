"""Writes TOML for the files that Brownout creates for people to edit: campaigns and rig files.

Lists and inner tables stay on one line, and regular expressions keep their backslashes. Libraries that write TOML do
neither.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any


def format_table(header: str, entries: Mapping[str, Any]) -> str:
    """Returns a table such as `[[board]]`, without the keys whose value is None. A key after `# ` is commented out."""
    lines = [f"{key} = {_format_value(value)}\n" for key, value in entries.items() if value is not None]
    return f"{header}\n{''.join(lines)}"


def format_inline_tables(name: str, tables: Iterable[Mapping[str, Any]]) -> str:
    """The same as a series of `[[name]]` tables, with one line for each. It must stand before the first header."""
    rows = [_format_value({key: value for key, value in table.items() if value is not None}) for table in tables]
    return "".join([f"{name} = [\n", *(f"  {row},\n" for row in rows), "]\n"]) if rows else ""


def format_toml_string(text: str) -> str:
    """Returns a TOML string. Characters beyond 16 bits stay as they are, since TOML lacks JSON's escapes for them."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def _format_key(key: str) -> str:
    is_bare = key.isascii() and key.replace("_", "").replace("-", "").isalnum()
    return key if is_bare else format_toml_string(key)


def _format_value(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_format_key(key)} = {_format_value(entry)}" for key, entry in value.items()) + " }"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_format_value, value)) + "]"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return repr(round(value, 6))
    if isinstance(value, str) and "\\" in value and "'" not in value and value.isprintable():
        return f"'{value}'"
    return str(value) if isinstance(value, int) else format_toml_string(str(value))
