"""The [sweep] table of a campaign: which keys a study varies, and what it shows. Must not run anything."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ...history.runs import BUNDLED_FIRMWARE
from ...history.stored_study import FORMER_METRIC_NAMES
from ...history.study_folder import FIRMWARE, RIG
from ...util.toml_keys import CAMPAIGN_FILE, TABLE, TEXT, TEXTS, Key, TableKeys
from ...util.toml_reader import TomlTable, short_repr
from .file import find_campaign_file

DEFAULT_SEEDS = "1-10"
TEXT_TABLES = ("formulas", "labels")
MAX_TEXT_LENGTH = 300
SWEEP_KEYS = TableKeys(CAMPAIGN_FILE, "[sweep]",
    "A [study](../guides/studies.md), which only `brownout sweep` runs. To vary a key of the campaign, add it here "
    "with its values, such as `timing.gossip_fanout = [1, 2, 3]`.", {
    "seeds": Key(TEXT, "the range of random seeds; each combination of values runs once with each seed", DEFAULT_SEEDS),
    "metrics": Key(TEXTS,
        "the [metrics](metrics.md) to show first; by default spread, catch-up and downtime", ()),
    "against": Key(TEXT, "what the x axis of the charts shows: `boards` (their number) or a metric. By default, and in"
                   " that metric's own chart, it shows the first varied key", None),
    "formulas": Key(TABLE,
        "for each metric, a [formula](../guides/studies.md#your-own-formula) to show beside the measurements, such as"
        ' `{ consensus = "(boards - 1)^2 / boards" }`', None),
    "labels": Key(TABLE,
        'what charts and tables call a metric or a varied key, such as `{ campaign.boards = "N" }`', None),
    RIG: Key(TEXTS, "the rigs to compare: names of shipped ones, such as `sim` (the simulator), or rig"
             " files; by default the current folder's rig file with real boards if there is exactly one, otherwise"
             " `sim`", None),
    FIRMWARE: Key(TEXTS, f"the firmware versions to compare: folders, or `{BUNDLED_FIRMWARE}` for the built-in one",
                  (BUNDLED_FIRMWARE,)),
})  # fmt: skip


@dataclass(frozen=True)
class SweepSpec:
    """grid: key -> its values, RIG and FIRMWARE among them."""

    grid: Mapping[str, list[Any]]
    seeds: str
    metrics: tuple[str, ...]
    against: str | None
    formulas: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)


def read_campaign_sweep(name: str) -> SweepSpec:
    """name: a campaign's file, or that of a shipped campaign or study."""
    return read_sweep(TomlTable.read(find_campaign_file(name)))


def read_sweep(document: TomlTable) -> SweepSpec:
    table, folder = document.get_table("sweep", {}), Path(document.source).parent
    varied = {
        key: value
        for key, value in table.values.items()
        if ("." in key or isinstance(value, dict)) and key not in TEXT_TABLES
    }
    table.reject_unknown_keys(*SWEEP_KEYS, *varied)
    grid = dict(iter_dotted_keys(varied))
    for key, values in grid.items():
        if not isinstance(values, list) or not values:
            raise table.make_error(key, short_repr(values), "a list of the values to try")
    if RIG in table:
        grid[RIG] = [str(folder / name) if name.endswith(".toml") else name for name in SWEEP_KEYS.get(table, RIG)]
    if FIRMWARE in table:
        names = SWEEP_KEYS.get(table, FIRMWARE)
        grid[FIRMWARE] = [name if name == BUNDLED_FIRMWARE else str(folder / name) for name in names]
    settings = {name: SWEEP_KEYS.get(table, name) for name in SWEEP_KEYS.without(RIG, FIRMWARE, *TEXT_TABLES)}
    settings |= {name: _read_texts(table.get_table(name, {})) for name in TEXT_TABLES}
    return _rename_former_metrics(SweepSpec(grid, **settings))


def _rename_former_metrics(spec: SweepSpec) -> SweepSpec:
    """A campaign file is stored data, and may name metrics as they were called when it was written."""

    def rename(name: str) -> str:
        return FORMER_METRIC_NAMES.get(name, name)

    return replace(
        spec,
        metrics=tuple(map(rename, spec.metrics)),
        against=spec.against and rename(spec.against),
        formulas={rename(name): text for name, text in spec.formulas.items()},
        labels={rename(name): text for name, text in spec.labels.items()},
    )


def _read_texts(table: TomlTable) -> dict[str, str]:
    texts = dict(iter_dotted_keys(table.values))
    for key, text in texts.items():
        if not isinstance(text, str) or not 0 < len(text) <= MAX_TEXT_LENGTH:
            raise table.make_error(key, short_repr(text), f"a text of up to {MAX_TEXT_LENGTH} characters")
    return texts


def iter_dotted_keys(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from iter_dotted_keys(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value
