"""Reads TOML documents strictly: every mistake raises a UsageError that names the file, the key and the allowed values.

A TomlTable wraps one table of a document with its location, and returns validated values. Callers first declare
the allowed keys, then read them. Must not depend on the meaning of any document.
"""

from __future__ import annotations

import math
import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction
from pathlib import Path
from typing import Any, Final

from ..errors import UsageError
from .misspelling import find_intended_name
from .text_decoding import decode_text, explain_typographic_characters

MAX_DOCUMENT_BYTES = 32_000_000  # 100,000 operations of a campaign take 9 MB; with long values three times as much
MAX_DEPTH = 200
_KEY_PART = r"""(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+\.[ \t]*+"""
_DEEP_KEY_PATTERN = re.compile(rf"(?:^|[\[{{,])[ \t]*+(?:{_KEY_PART}){{{MAX_DEPTH}}}", re.MULTILINE)
MAX_SEED = 2**63 - 1
_TYPE_NAMES = {
    str: "text",
    bool: "a boolean",
    int: "an integer",
    float: "a number",
    list: "a list",
    dict: "a table",
}

TIME_FORMAT_HELP = "a number, or a time such as 500ms, 90s, 20m, 8h"
_TIME_PATTERN = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([a-z]*)")
_PERCENT_PATTERN = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?%")
_FRACTION_PATTERN = re.compile(r"-?\.[0-9]{1,9}")
SECONDS_PER_UNIT = {
    "ms": Fraction(1, 1000),
    "s": Fraction(1),
    "m": Fraction(60),
    "min": Fraction(60),
    "h": Fraction(3600),
}


class _RequiredMarker:
    """Marks a key without a default."""


REQUIRED: Final = _RequiredMarker()


def spelling_hint(name: str, allowed: Iterable[str]) -> str:
    """Returns a hint for a misspelt name, such as " (did you mean 'x'?)", or an empty string."""
    intended = find_intended_name(name, allowed)
    return f" (did you mean {intended!r}?)" if intended else ""


def short_repr(value: Any) -> str:
    """Formats a value for a message, shortened to fit on one line."""
    text = repr(value).replace("\n", " ")
    return text if len(text) <= 60 else text[:57] + "..."


def parse_seed(text: object) -> int:
    """Parses a seed given on the command line."""
    digits = str(text)
    if not (digits.isascii() and digits.isdigit() and len(digits) <= 19 and int(digits) <= MAX_SEED):
        raise UsageError(f"seed: {short_repr(text)} is not a seed; allowed: an integer from 0 to 2**63 - 1")
    return int(digits)


def parse_duration(text: str, unit: str = "s") -> float:
    """Converts a time such as 500ms to `unit` (ms, s, m or h), the default for bare numbers. ValueError if invalid."""
    match = _TIME_PATTERN.fullmatch(text.strip())
    if match is None or (match[2] or unit) not in SECONDS_PER_UNIT:
        raise ValueError(f"{short_repr(text)} is not a time; allowed: {TIME_FORMAT_HELP}")
    # Fractions are exact: 1.005s is 1005 ms, and 500ms equals 0.5.
    return float(Fraction(match[1]) * SECONDS_PER_UNIT[match[2] or unit] / SECONDS_PER_UNIT[unit])


def time_unit_of_key(name: str) -> str:
    """Returns the time unit that a key's name ends with, or an empty string if the key is not a time."""
    if name.endswith("_per_s"):
        return ""
    return next((unit for unit in ("ms", "s") if name == unit or name.endswith(f"_{unit}")), "")


def parse_quantity(name: str, value: Any) -> Any:
    """Converts a text such as 1s, 10% or .5 to a number in the unit of the key `name`. Returns all else as it is."""
    if not isinstance(value, str):
        return value
    if unit := time_unit_of_key(name):
        try:
            number = parse_duration(value, unit)
        except ValueError:
            return value
    elif name.endswith("percent") and (match := _PERCENT_PATTERN.fullmatch(value)):
        number = float(match[1])
    elif _FRACTION_PATTERN.fullmatch(value):
        number = float(value)
    else:
        return value
    return int(number) if number.is_integer() else number


def read_toml(path: Path) -> dict[str, Any]:
    """Reads a TOML file."""
    try:
        if path.is_dir():
            raise UsageError(f"{path}: this is a folder; a TOML file is needed")
        if path.exists() and not path.is_file():
            raise UsageError(f"{path}: not a regular file; a TOML file is needed")
        with path.open("rb") as file:
            data = file.read(MAX_DOCUMENT_BYTES + 1)
    except FileNotFoundError:
        raise UsageError(f"{path}: no such file") from None
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise UsageError(f"{str(path)!r}: cannot be read: {reason}") from None
    if len(data) > MAX_DOCUMENT_BYTES:
        raise UsageError(f"{path}: larger than {MAX_DOCUMENT_BYTES} bytes; too large for a Brownout document")
    return parse_toml(data, str(path))


def _require_shallow(document: dict[str, Any]) -> dict[str, Any]:
    level: list[Any] = [document]
    for _ in range(MAX_DEPTH):
        children = (child for parent in level for child in (parent.values() if isinstance(parent, dict) else parent))
        if not (level := [child for child in children if isinstance(child, dict | list)]):
            return document
    raise RecursionError


def parse_toml(data: bytes, source: str) -> dict[str, Any]:
    """Parses a TOML document. source: its name in error messages."""
    try:
        text = decode_text(data, MAX_DOCUMENT_BYTES)
    except UsageError as error:
        raise UsageError(f"{source}: {error}") from None
    try:
        if _DEEP_KEY_PATTERN.search(text):  # the parser's time and memory grow with the square of a key's parts
            raise RecursionError
        return _require_shallow(tomllib.loads(text))
    except RecursionError:
        raise UsageError(f"{source}: nested too deeply to be read as TOML") from None
    except ValueError as error:  # bad TOML, or a number of thousands of digits
        line_match = re.search(r"\(at line (\d+)", str(error))
        line = text.split("\n")[int(line_match[1]) - 1].strip() if line_match else ""
        typography_hint = explain_typographic_characters(line)
        reason = (
            f"line {line_match[1]}: {typography_hint}" if line_match and typography_hint else f"not valid TOML: {error}"
        )
        raise UsageError(f"{source}: {reason}" + (f": {short_repr(line)}" if line else "")) from None


class TomlTable:
    """One table of a document. `source` is the file, `key_path` the dotted path of the table within it."""

    def __init__(self, values: Mapping[str, Any], source: str, key_path: str = "") -> None:
        self.values = values
        self.source = source
        self.key_path = key_path

    @classmethod
    def read(cls, path: Path) -> TomlTable:
        return cls(read_toml(path), str(path))

    def qualified_key(self, name: str) -> str:
        return f"{self.key_path}.{name}" if self.key_path else name

    def make_error(self, name: str, problem: str, allowed: str) -> UsageError:
        """Builds the error for the key `name` of this table."""
        return UsageError(f"{self.source}: {self.qualified_key(name)}: {problem}; allowed: {allowed}")

    def reject_unknown_keys(self, *names: str) -> None:
        """Raises UsageError if the table has any other key."""
        for name in self.values:
            if name not in names:
                raise self.make_error(
                    name, f"unknown key{spelling_hint(name, names)}", ", ".join(sorted(names)) or "none"
                )

    def __contains__(self, name: str) -> bool:
        return name in self.values

    def _get_raw(self, name: str, default: Any, allowed: str) -> Any:
        """Returns a key's raw value, or its default. allowed: goes into the error if a required key is missing."""
        if name in self.values:
            return self.values[name]
        if default is REQUIRED:
            raise self.make_error(name, "is missing", allowed)
        return default

    def _require_type(self, name: str, value: Any, types: tuple[type, ...], allowed: str) -> Any:
        if not isinstance(value, types) or (isinstance(value, bool) and bool not in types):
            type_name = _TYPE_NAMES.get(type(value), type(value).__name__)
            raise self.make_error(name, f"{short_repr(value)} is {type_name}", allowed)
        return value

    def convert_duration(self, name: str, value: Any, allowed: str) -> Any:
        """Converts a time, or another number given as text, to the unit of its key; returns all else as it is."""
        quantity = parse_quantity(name, value)
        if isinstance(quantity, str) and time_unit_of_key(name):
            raise self.make_error(
                name, f"{short_repr(value)} is not a time", f"{allowed}, or a time such as 500ms or 90s"
            )
        return quantity

    # Values.

    def get_text(self, name: str, default: Any = REQUIRED, *, min_length: int = 1, max_length: int = 256) -> Any:
        allowed = f"text of {min_length} to {max_length} characters"
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(name, self._get_raw(name, default, allowed), (str,), allowed)
        if not min_length <= len(value) <= max_length:
            raise self.make_error(name, f"{short_repr(value)} has {len(value)} characters", allowed)
        return value

    def get_identifier(self, name: str, default: Any = REQUIRED) -> Any:
        """Reads a name that is safe to use in topics, file names and ids."""
        value = self.get_text(name, default, max_length=32)
        if name in self.values:
            self._check_identifier(name, value)
        return value

    def _check_identifier(self, name: str, value: str) -> None:
        if not value.isascii() or not value.replace("-", "").replace("_", "").isalnum() or value != value.lower():
            raise self.make_error(name, short_repr(value), "lower-case letters a-z, digits, - and _, at most 32")
        if value.startswith("-"):  # the name is passed to programs, which would parse it as an option
            raise self.make_error(name, short_repr(value), "a name that does not begin with -")

    def get_choice(self, name: str, choices: Sequence[str], default: Any = REQUIRED) -> Any:
        allowed = ", ".join(choices)
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(name, self._get_raw(name, default, allowed), (str,), allowed)
        if value not in choices:
            raise self.make_error(name, f"unknown {name} {short_repr(value)}{spelling_hint(value, choices)}", allowed)
        return value

    def get_boolean(self, name: str, default: Any = REQUIRED) -> Any:
        return self._require_type(name, self._get_raw(name, default, "true or false"), (bool,), "true or false")

    def get_integer(
        self, name: str, low: int, high: int, default: Any = REQUIRED, *, description: str = "an integer"
    ) -> Any:
        allowed = f"{description} from {low} to {high}"
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(
            name, self.convert_duration(name, self._get_raw(name, default, allowed), allowed), (int,), allowed
        )
        if not low <= value <= high:
            raise self.make_error(name, short_repr(value), allowed)
        return value

    def get_number(
        self, name: str, low: float, high: float, default: Any = REQUIRED, *, description: str = "a number"
    ) -> Any:
        allowed = f"{description} from {low:g} to {high:g}"
        if name not in self.values and default is not REQUIRED:
            return default
        return self._validate_number(
            name, self.convert_duration(name, self._get_raw(name, default, allowed), allowed), low, high, allowed
        )

    def get_seconds(self, name: str, low: float, high: float, default: Any = REQUIRED) -> Any:
        return self.get_number(name, low, high, default, description="a number of seconds")

    def _validate_number(self, name: str, raw: Any, low: float, high: float, allowed: str) -> float:
        value = self._require_type(name, raw, (int, float), allowed)
        if isinstance(value, float) and not math.isfinite(value) or not low <= value <= high:
            raise self.make_error(name, short_repr(value), allowed)
        return float(value)

    def get_interval(self, name: str, low: float, high: float, default: Any = REQUIRED) -> Any:
        """Reads a range of times, [least, most]."""
        unit = "milliseconds" if name.endswith("_ms") else "seconds"
        allowed = f"[least, most], two numbers of {unit} from {low:g} to {high:g}"
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(name, self._get_raw(name, default, allowed), (list,), allowed)
        if len(value) != 2:
            raise self.make_error(name, f"{short_repr(value)} has {len(value)} elements", allowed)
        times = [self.convert_duration(name, entry, allowed) for entry in value]
        minimum, maximum = (
            self._validate_number(f"{name}[{index}]", entry, low, high, allowed) for index, entry in enumerate(times)
        )
        if minimum > maximum:
            raise self.make_error(name, f"{short_repr(value)} is the wrong way round", allowed)
        return minimum, maximum

    def get_text_list(
        self, name: str, default: Any = REQUIRED, *, choices: Sequence[str] | None = None, description: str = ""
    ) -> Any:
        """Reads a non-empty list of distinct strings, each one of `choices` if those are given."""
        allowed = description or ("a list of " + (", ".join(choices) if choices else "texts"))
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(name, self._get_raw(name, default, allowed), (list,), allowed)
        return self._validate_text_list(name, value, choices, allowed)

    def _validate_text_list(
        self, name: str, value: list[Any], choices: Sequence[str] | None, allowed: str
    ) -> tuple[str, ...]:
        if not value:
            raise self.make_error(name, "the list is empty", allowed)
        for index, entry in enumerate(value):
            entry_key = f"{name}[{index}]"
            self._require_type(entry_key, entry, (str,), allowed)
            if choices is not None and entry not in choices:
                raise self.make_error(entry_key, f"unknown {short_repr(entry)}{spelling_hint(entry, choices)}", allowed)
            if entry in value[:index]:
                raise self.make_error(entry_key, f"{short_repr(entry)} appears twice", allowed)
        return tuple(value)

    def get_board_groups(self, name: str, default: Any = REQUIRED) -> Any:
        """Reads two or more lists of strings, in which no string appears twice."""
        allowed = 'two or more lists of board names, such as [["b1"], ["b2", "b3"]], no board twice'
        if name not in self.values and default is not REQUIRED:
            return default
        value = self._require_type(name, self._get_raw(name, default, allowed), (list,), allowed)
        if len(value) < 2:
            raise self.make_error(name, f"{short_repr(value)} has {len(value)} elements", allowed)
        seen: list[str] = []
        groups = []
        for index, entry in enumerate(value):
            entry_key = f"{name}[{index}]"
            group = self._validate_text_list(
                entry_key, self._require_type(entry_key, entry, (list,), allowed), None, allowed
            )
            for member in group:
                if member in seen:
                    raise self.make_error(entry_key, f"{short_repr(member)} appears twice", allowed)
                seen.append(member)
            groups.append(group)
        return tuple(groups)

    # Nested tables.

    def get_table(self, name: str, default: Any = REQUIRED) -> TomlTable:
        """Returns a nested table. If it is absent and a default is given, the result is an empty table."""
        value = self._require_type(name, self._get_raw(name, default, "a table"), (dict,), "a table")
        return TomlTable(value, self.source, self.qualified_key(name))

    def get_table_array(self, name: str) -> list[TomlTable]:
        """Returns the tables of an array such as [[fault]], or an empty list if it is absent."""
        allowed = f"an array of tables, each starting with [[{self.qualified_key(name)}]]"
        value = self._require_type(name, self.values.get(name, []), (list,), allowed)
        for index, entry in enumerate(value):
            self._require_type(f"{name}[{index}]", entry, (dict,), allowed)
        return [
            TomlTable(entry, self.source, f"{self.qualified_key(name)}[{index}]") for index, entry in enumerate(value)
        ]

    def get_named_tables(self, name: str) -> dict[str, TomlTable]:
        """Returns the tables [name.x], keyed and sorted by x."""
        outer = self.get_table(name, {})
        tables = {}
        for key in sorted(outer.values):
            outer._check_identifier(key, key)
            tables[key] = outer.get_table(key)
        return tables
