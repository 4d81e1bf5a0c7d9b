"""The [sweep] table of a campaign: which keys a study varies, and what it shows. Must not run anything."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ...history.runs import BUNDLED_FIRMWARE
from ...history.study_folder import FIRMWARE, RIG
from ...util.toml_keys import CAMPAIGN_FILE, TEXT, TEXTS, Key, TableKeys
from ...util.toml_reader import TomlTable, short_repr

DEFAULT_SEEDS = "1-10"
SWEEP_KEYS = TableKeys(CAMPAIGN_FILE, "[sweep]",
    "The study that `brownout sweep` runs; other commands ignore it. Any further key is a key of the campaign with the"
    " values to try, such as `timing.gossip_fanout = [1, 2, 3]`.", {
    "seeds": Key(TEXT, "the first and the last seed of every cell", DEFAULT_SEEDS),
    "metrics": Key(TEXTS, "the metrics to show first; by default spread, catch-up and outage", None),
    "against": Key(TEXT, "the x axis of the charts: `boards` or a metric, instead of the first varied key", None),
    RIG: Key(TEXTS, "shipped rigs, or rig files", ("sim",)),
    FIRMWARE: Key(TEXTS, f"firmware folders, or `{BUNDLED_FIRMWARE}`", (BUNDLED_FIRMWARE,)),
})  # fmt: skip


@dataclass(frozen=True)
class SweepSpec:
    """grid: key -> its values, RIG and FIRMWARE among them."""

    grid: Mapping[str, list[Any]]
    seeds: str
    metrics: tuple[str, ...]
    against: str | None


def read_sweep(document: TomlTable) -> SweepSpec:
    table, folder = document.get_table("sweep", {}), Path(document.source).parent
    varied = {key: value for key, value in table.values.items() if "." in key or isinstance(value, dict)}
    table.reject_unknown_keys(*SWEEP_KEYS, *varied)
    grid = dict(_iter_dotted_keys(varied))
    for key, values in grid.items():
        if not isinstance(values, list) or not values:
            raise table.make_error(key, short_repr(values), "a list of the values to try")
    if RIG in table:
        grid[RIG] = [str(folder / name) if name.endswith(".toml") else name for name in table.get_text_list(RIG)]
    if FIRMWARE in table:
        names = table.get_text_list(FIRMWARE)
        grid[FIRMWARE] = [name if name == BUNDLED_FIRMWARE else str(folder / name) for name in names]
    return SweepSpec(
        grid,
        table.get_text("seeds", DEFAULT_SEEDS),
        table.get_text_list("metrics", ()),
        table.get_text("against", None),
    )


def _iter_dotted_keys(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _iter_dotted_keys(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value
