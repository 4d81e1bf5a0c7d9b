"""Changes keys of a campaign without editing its file: `--set KEY=VALUE`.

A key is named as in error messages: `timing.gossip_fanout`, `fault[0].for_s`. `fault.loss.percent` means every fault of
that kind, and `fault.for_s` every fault. Settings change the document before it is parsed, so file.py validates them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from copy import deepcopy
from dataclasses import replace
from typing import Any

from ...errors import UsageError
from ...util.toml_keys import SHARE
from ...util.toml_reader import TomlTable, parse_quantity, parse_toml, short_repr
from ..faults.kinds import KINDS, canonical_kind_name
from .file import Campaign, find_campaign_file, list_campaign_tables, load_campaign, parse_campaign

TABLE_ARRAYS = ("fault", "operation", "load", "wait", "step")
AMOUNT_KEYS = ("percent", "ms", "ppm", "copies", "times")
MAX_RANGE_LENGTH = 1000
MAX_DEPTH = 32
_RANGE_PATTERN = re.compile(r"([0-9]{1,18})\.\.([0-9]{1,18})")
_TOKEN_PATTERN = re.compile(r""""(?:[^"\\]|\\.)*"|'[^']*'|.""", re.DOTALL)


def load_campaign_with_settings(name: str, arguments: Iterable[str]) -> Campaign:
    """Like `load_campaign`, with arguments such as `campaign.voters=4`."""
    settings = {}
    for key, values in parse_settings(arguments, expand_ranges=False).items():
        if len(values) > 1:
            raise UsageError(
                f"--set: {key} has {len(values)} values; `brownout sweep` tries several, and [a,b] is a list"
            )
        settings[key] = values[0]
    return apply_settings(TomlTable.read(find_campaign_file(name)), settings)


def load_campaign_without_settings(name: str) -> Campaign | None:
    """The campaign as its file has it. None if only the settings of `--set` make that file valid."""
    try:
        return load_campaign(name)
    except UsageError:
        return None


def parse_settings(arguments: Iterable[str], *, expand_ranges: bool = True) -> dict[str, list[Any]]:
    """Parses arguments such as `campaign.voters=4,8` or `campaign.voters=3..5` into key -> values."""
    settings: dict[str, list[Any]] = {}
    for argument in arguments:
        key, text = _split_at_equals_sign(argument)
        if not key or not all(_split_at_commas(text)):
            raise UsageError(f"--set: {short_repr(argument)}; allowed: KEY=VALUE, such as timing.gossip_fanout=3")
        if key in settings:
            raise UsageError(f"--set: {key} is given twice")
        settings[key] = [
            value
            for part in _split_at_commas(text)
            for value in (_parse_values(part) if expand_ranges else [_parse_value(part)])
        ]
    return settings


def _split_at_equals_sign(argument: str) -> tuple[str, str]:
    """Splits at the first one outside quotes."""
    tokens = _TOKEN_PATTERN.findall(argument)
    index = tokens.index("=") if "=" in tokens else len(tokens)
    return "".join(tokens[:index]).strip(), "".join(tokens[index + 1 :]).strip()


def split_key(key: str) -> list[str]:
    """The names in a key such as `fault[0].for_s`. A quoted part is one name, as in TOML."""
    names = [""]
    for token in _TOKEN_PATTERN.findall(key):
        if token in (".", "["):
            names.append("")
        elif token != "]":
            names[-1] += str(_parse_value(token)) if len(token) > 1 else token.strip()
    return names


def _parse_values(text: str) -> list[Any]:
    """Reads one value, or the integers of a range such as 1..3."""
    if (match := _RANGE_PATTERN.fullmatch(text)) is None:
        return [_parse_value(text)]
    first, last = int(match[1]), int(match[2])
    if not 0 <= last - first < MAX_RANGE_LENGTH:
        raise UsageError(f"--set: {text}; allowed: A..B with A <= B, and at most {MAX_RANGE_LENGTH:,} values")
    return list(range(first, last + 1))


def _split_at_commas(text: str) -> list[str]:
    """Splits at the commas outside quotes and brackets."""
    parts, depth = [""], 0
    for token in _TOKEN_PATTERN.findall(text):
        depth += (token in ("[", "{")) - (token in ("]", "}"))
        if depth > MAX_DEPTH:
            raise UsageError(f"--set: {short_repr(text)} is nested too deeply")
        if token == "," and not depth:
            parts.append("")
        else:
            parts[-1] += token
    return [part.strip() for part in parts]


def _parse_value(text: str) -> Any:
    """Reads a TOML value. Text needs no quotes, since a shell would remove them."""
    try:
        return parse_toml(f"value = {text}".encode(), "--set")["value"]
    except (UsageError, ValueError):
        is_list = text.startswith("[") and text.endswith("]")
        return [_parse_value(part) for part in _split_at_commas(text[1:-1])] if is_list else text


def parse_setting_quantity(key: str, value: Any) -> Any:
    """The number that a valid setting such as 1s or 10% stands for. Returns all else as it is."""
    table, _, name = key.rpartition(".")
    keys = list_campaign_tables().get(table)
    declaration = None if keys is None else keys.keys.get(name)
    if isinstance(value, str) and declaration and declaration.type is SHARE:
        return SHARE.read(TomlTable({name: value}, "--set"), name)
    return parse_quantity(name, value)


def format_setting_value(value: Any) -> str:
    """The text that `--set` reads as this value."""
    if isinstance(value, list):
        return f"[{','.join(map(format_setting_value, value))}]"
    if isinstance(value, Mapping):
        return f"{{{','.join(f'{json.dumps(key)}={json.dumps(entry, default=str)}' for key, entry in value.items())}}}"
    is_word = isinstance(value, str) and re.fullmatch(r"[\w./:-]+", value)
    is_bare = is_word and not _RANGE_PATTERN.fullmatch(value) and _parse_value(value) == value
    return str(value) if is_bare else json.dumps(value, ensure_ascii=False, default=str)


def settings_arguments(settings: Mapping[str, Any]) -> list[str]:
    return [part for key, value in settings.items() for part in ("--set", f"{key}={format_setting_value(value)}")]


def apply_settings(document: TomlTable, settings: Mapping[str, Any]) -> Campaign:
    """Parses the campaign with these keys changed. The UsageError of a wrong key or value names the settings."""
    values = deepcopy(dict(document.values))
    owners: dict[tuple[int, str], str] = {}  # (a table's id, a name in it) -> the key that has set it
    for key, value in settings.items():
        *path, name = split_key(key)
        for table in _find_tables(values, path, key):
            if (owner := owners.setdefault((id(table), name), key)) != key:
                raise UsageError(f"--set: {owner} and {key} change the same key")
            table[name] = deepcopy(value)
    for name, rival in (("boards", "learners"), ("learners", "boards")):  # two ways to say the same
        if f"campaign.{name}" in settings and f"campaign.{rival}" not in settings:
            values["campaign"].pop(rival, None)
    if settings and isinstance(values.get("fault"), list):
        values["fault"] = [fault for fault in values["fault"] if not _is_set_to_zero(fault, owners)]
    try:
        return replace(parse_campaign(TomlTable(values, document.source)), settings=dict(settings))
    except UsageError as error:
        if not settings:
            raise
        raise UsageError(f"with {' '.join(settings_arguments(settings))}: {error}") from None


def _is_set_to_zero(fault: Any, owners: Mapping[tuple[int, str], str]) -> bool:
    """No loss, no delay, no time or no board is the baseline of a study. Such a fault could never be proven."""
    if not isinstance(fault, dict) or (kind := KINDS.get(canonical_kind_name(str(fault.get("kind"))))) is None:
        return False
    names = [parameter.name for parameter in kind.parameters if parameter.name in AMOUNT_KEYS]
    names += ["for_s"] * kind.has_duration + ["select"] * (kind.default_selector is not None)
    amounts = (parse_quantity(name, fault[name]) for name in names if (id(fault), name) in owners)
    return any(amount in (0, "random:0", "random:0%") and amount is not False for amount in amounts)


def _find_tables(values: dict[str, Any], path: list[str], key: str) -> list[dict[str, Any]]:
    """The tables that a key's path names. Missing ones are added, except to an array of tables."""
    if not path or path[0] == "sweep":
        raise UsageError(f"--set: {key}; allowed: TABLE.KEY, such as campaign.voters or fault[0].for_s")
    tables = [values]
    if path[0] in TABLE_ARRAYS:
        array_name, selector, path = path[0], path[1:2], path[2:]
        entries = [entry for entry in values.get(array_name, ()) if isinstance(entry, dict)]
        tables = [entry for index, entry in enumerate(entries) if selector in ([], [str(index)], [entry.get("kind")])]
        if not tables:
            names = [f"{array_name}[{index}] {entry.get('kind', '')}".strip() for index, entry in enumerate(entries)]
            raise UsageError(f"--set: {key}: no such {array_name}; the campaign has {', '.join(names[:20]) or 'none'}")
    for name in path:
        tables = [table.setdefault(name, {}) for table in tables]
        if not all(isinstance(table, dict) for table in tables):
            raise UsageError(f"--set: {key}: {name} is not a table")
    return tables
