"""Records every key of a campaign with its run or study, so that a comparison can name those that differ.

Must not load a campaign to read such a record: that would execute the code which it names.
"""

from __future__ import annotations

import hashlib
import json
import tomllib
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ...history.runs import SET_KEY
from ...protocols import registry
from ...util.toml_keys import EMPTY_VALUES
from ...util.toml_reader import REQUIRED
from .file import CAMPAIGN_TABLES, Campaign
from .settings import format_setting_value
from .toml_format import format_campaign

TABLES_KEY = "campaign_tables"  # in a manifest
FILES = "files"  # beside the tables: the user's protocols and check
DIGEST_PREFIX = "sha256:"
MAX_ENTRIES = 40  # of a longer array of tables, each key is recorded as one digest


def record_campaign(campaign: Campaign) -> dict[str, Any]:
    """The entries for a manifest: the campaign's tables, and what `--set` has changed in them."""
    written = replace(campaign.as_written or campaign, duration_s=campaign.duration_s)
    tables = tomllib.loads(format_campaign(written))
    tables["campaign"]["boards"] = campaign.boards
    tables["protocol"] = {
        name: registry.option_values(name, campaign.options)
        for name in campaign.protocols
        if name in registry.PROTOCOLS
    }
    tables[FILES] = {name: digest_value(text) for name, text in campaign.sources.items()}

    # These keys have done their work before a run begins, so only the file has them.
    document = campaign.document.values if campaign.document else {}
    tables["campaign"]["repeat"] = document.get("campaign", {}).get("repeat", 1)
    tables["outages"] = json.loads(json.dumps(document.get("outages", {}), default=str))
    changes = [{"name": name, "value": format_setting_value(value)} for name, value in campaign.settings.items()]
    return {TABLES_KEY: _shorten(tables)} | ({SET_KEY: changes} if changes else {})


def digest_value(value: Any) -> str:
    return DIGEST_PREFIX + hashlib.sha256(json.dumps(value, default=str).encode()).hexdigest()[:12]


def _is_table_array(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(entry, Mapping) for entry in value)


def _shorten(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {name: _shorten(entry) for name, entry in value.items() if entry != {}}
    if _is_table_array(value) and len(value) > MAX_ENTRIES:
        names = dict.fromkeys(name for entry in value for name in entry)
        return {name: digest_value([entry.get(name) for entry in value]) for name in names}
    return value


def flatten_tables(tables: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Key -> value, with the keys as `--set` takes them: `timing.tick_ms`, `fault[0].for_s`."""
    values: dict[str, Any] = {}
    for name, value in tables.items():
        if isinstance(value, Mapping):
            values |= flatten_tables(value, f"{prefix}{name}.")
        elif _is_table_array(value):
            for index, entry in enumerate(value):
                values |= flatten_tables(entry, f"{prefix}{name}[{index}].")
        elif value is not None:
            values[prefix + name] = value
    return values


def find_default(key: str) -> Any:
    """What a key of a plain table means if a campaign lacks it; None if no value says that."""
    table, _, name = key.partition(".")
    if table not in CAMPAIGN_TABLES or name not in CAMPAIGN_TABLES[table].keys or table == "sim":  # the rig sets those
        return None
    if table in ("timing", "bounds"):
        return getattr(registry.single_board_config({}), name, None)
    default = CAMPAIGN_TABLES[table].keys[name].default
    if default is REQUIRED or default in EMPTY_VALUES:
        return None
    return list(default) if isinstance(default, tuple) else default
