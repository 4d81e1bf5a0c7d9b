"""The table [chance], which fixes what the simulator otherwise leaves to the run's seed. `shrink` writes it."""

from __future__ import annotations

from typing import Any

from ...util.toml_keys import BOOLEAN, CAMPAIGN_FILE, TABLE, Key, TableKeys, integer_in, number_in, seconds_in
from ...util.toml_reader import MAX_SEED, TomlTable
from .fault_spec import MAX_DURATION_S

PERCENT = number_in(0, 100, description="percent")
MILLISECONDS = number_in(1, 600_000, description="milliseconds")


def _read_percents(table: TomlTable, name: str) -> dict[str, float]:
    percents = table.get_table(name)
    return {kind: PERCENT.read(percents, kind) for kind in percents.values}


# All keys but `seed` are the fields of the simulator's NetworkNoise.
CHANCE_KEYS = TableKeys(CAMPAIGN_FILE, "[chance]",
    "Makes every simulated run of the campaign the same. `shrink` writes this table if a failure needs exact timing;"
    " on other rigs, such a campaign is never `valid`."
    " The keys after `seed` repeat what `explore` drew for a run.", {
    "seed": Key(integer_in(0, MAX_SEED), "the seed that the simulator uses in place of the run's own"),
    "loss_percent": Key(PERCENT, "the share of the messages between boards that is lost", None),
    "duplicate_percent": Key(PERCENT, "the share that arrives twice", None),
    "late_percent": Key(PERCENT, "the share that arrives late", None),
    "late_ms": Key(MILLISECONDS, "the longest delay of a late message", None),
    "lasting": Key(TABLE.read_by(_read_percents),
        "by kind of message, the percentage that is lost even when resent", None),
    "unheard_percent": Key(PERCENT, "the share of the rounds of voting in which one board is not heard", None),
    "spell_ms": Key(MILLISECONDS,
        "how long resending stays in vain after `lasting` or `unheard_percent` has dropped a message", None),
    "until_s": Key(seconds_in(0, MAX_DURATION_S), "when these faults end, counted from the boards' first start", None),
    "aged": Key(BOOLEAN, "the boards begin with clocks and counters just short of their limits", None),
})  # fmt: skip


def read_chance(document: TomlTable) -> dict[str, Any]:
    """Returns the keys that the table has; none if the campaign has no such table."""
    return CHANCE_KEYS.read(document.get_table("chance")) if "chance" in document else {}
