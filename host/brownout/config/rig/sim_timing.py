"""The times of the simulator's models. A rig file has them in [sim], and a campaign's [sim] overrides them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

from ...util.toml_keys import RIG_FILE, TableKeys, declare, integer_in, interval_in, keys_of, number_in, one_of
from ...util.toml_reader import TomlTable
from .boards import MAX_SIMULATED_BOARDS
from .paces import PACES

LATENCY_DISTRIBUTIONS = ("constant", "uniform", "exponential")
MAX_MS = 60_000
DURATION = number_in(0, MAX_MS, description="milliseconds")


def _read_latency(table: TomlTable, name: str) -> Any:
    is_interval = isinstance(table.values[name], list)
    return table.get_interval(name, 0, MAX_MS) if is_interval else (DURATION.read(table, name),) * 2


@dataclass(frozen=True)
class SimSettings:
    # fmt: off
    most_boards: int = declare(integer_in(1, MAX_SIMULATED_BOARDS),
        "the most boards that a campaign may ask for", MAX_SIMULATED_BOARDS)
    pace_of: str = declare(one_of(PACES),
        "a board whose times to boot, join and write replace the defaults of `boot_ms`, `connect_ms`, `program_ms` and"
        " `erase_ms`", "")
    latency: str = declare(one_of(LATENCY_DISTRIBUTIONS),
        "the distribution of the latency between a board and the broker", "uniform")
    latency_ms: tuple[float, float] = declare(interval_in(0, MAX_MS).read_by(_read_latency),
        "that latency as `[a, b]`, with b at least a: always a (`constant`), between a and b (`uniform`), or a plus a"
        " random delay with the mean b (`exponential`). One number stands for both",
        (0.2, 0.8))
    serial_ms: float = declare(DURATION, "the time that a message takes over a serial cable", 1.0)
    boot_ms: float = declare(DURATION,
        "the time from power-on until the firmware starts, before a random delay is added", 150.0)
    connect_ms: float = declare(DURATION, "the time from then until the first attempt to connect", 15.0)
    work_ms: float = declare(DURATION, "the time that a board takes to process one message", 0.3)
    program_ms: float = declare(DURATION, "the duration of one flash write", 0.1)
    erase_ms: float = declare(DURATION, "the duration of one flash erase", 0.5)
    switch_ms: float = declare(DURATION,
        "the time that a switch takes to apply or undo a fault. A MicroPython project's switches act at once, unless"
        " the rig changes this key or the campaign sets it", 10.0)
    # fmt: on

    def list_changed_times(self) -> dict[str, Any]:
        """The keys that differ from their defaults, as a campaign's [sim] would have them."""
        values = {name: getattr(self, name) for name in SIM_KEYS.without("most_boards")}
        return {name: value for name, value in values.items() if value != getattr(SimSettings, name)}

    def resolve(self, campaign_times: Mapping[str, Any], **own_defaults: float) -> Self:
        """The times of a run. The campaign's come first, then those that the rig changes, then the subject's own."""
        return replace(self, **{**own_defaults, **self.list_changed_times(), **campaign_times})


SIM_KEYS = TableKeys(RIG_FILE, "[sim]",
    "Simulated boards. A campaign may have this table too, without `most_boards`. A MicroPython project uses only"
    " `latency`, `latency_ms`, `boot_ms`, which `pace_of` sets too, and `switch_ms`.",
    keys_of(SimSettings))  # fmt: skip


def read_sim_timing(table: TomlTable) -> dict[str, Any]:
    """Returns the keys that a campaign's [sim] has, and the times of its `pace_of`."""
    times = {name: value for name, value in SIM_KEYS.without("most_boards").read(table).items() if name in table}
    return list_pace_times(times.get("pace_of", "")) | times


def list_pace_times(pace: str) -> dict[str, Any]:
    return PACES[pace].to_sim_times() if pace else {}
