"""Declares the keys of a table in a rig or campaign file, next to the code that reads them.

    WIFI_KEYS = TableKeys(RIG_FILE, "[wifi]", "The boards' network.", {"ssid": Key(TEXT, "the network's name")})
    table.reject_unknown_keys(*WIFI_KEYS)

tools/reference.py finds every TableKeys that a module holds in a global name, and writes the reference from them. Must
not read a document.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from .toml_reader import REQUIRED

RIG_FILE, CAMPAIGN_FILE, MODEL_FILE = "rig-file", "campaign-file", "model-file"
TEXT, PATH, INTEGER, NUMBER, BOOLEAN = "text", "path", "integer", "number", "boolean"
TEXTS, INTERVAL, TABLE, PATTERN = "list of texts", "[least, most]", "table", "regular expression"
UNITS_BY_SUFFIX = {"per_s": "1/s", "s": "s", "ms": "ms", "mhz": "MHz", "bytes": "bytes", "volts": "V"}


@dataclass(frozen=True)
class Key:
    """type: one of the names above, or the allowed texts. unit: only if the key's name does not end with it.

    default: the value of a key that is left out. None if no value says the same; `meaning` then tells what happens.
    """

    type: str | tuple[str, ...]
    meaning: str
    default: Any = REQUIRED
    unit: str = ""


@dataclass(frozen=True)
class TableKeys:
    """The keys of one table; iterating gives their names. file: the kind of file that the table is in."""

    file: str
    header: str
    summary: str
    keys: Mapping[str, Key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys)

    def unit_of(self, name: str) -> str:
        units = (unit for suffix, unit in UNITS_BY_SUFFIX.items() if f"_{name}".endswith(f"_{suffix}"))
        return self.keys[name].unit or next(units, "")
