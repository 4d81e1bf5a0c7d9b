"""Failures as the field has them: the tables [churn] and [outages], which both become ordinary faults."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil, inf
from pathlib import Path
from random import Random

from ...errors import UsageError
from ...util.toml_keys import BOOLEAN, CAMPAIGN_FILE, PATH, TIME, Key, TableKeys, number_in, one_of, seconds_in
from ...util.toml_reader import REQUIRED, TomlTable
from ..faults.kinds import FOR_GOOD, RUN_TIME_SELECTORS
from .fault_spec import AN_END, MIN_FAULT_S, SELECTOR, FaultSpec, Selector
from .log_times import DATE_ORDERS
from .network import abbreviate_boards
from .outage_events import OUTAGE_KINDS as LOGGED_KINDS
from .outage_events import RESET, FieldOutage
from .outage_file import read_outage_file

CHURN = "churn"
OUTAGE_KINDS = ("cut", "isolate", "wipe")
MAX_CHURN_FAULTS = 10_000
MAX_MEAN_S = 1e9
LEAD_S = 1.0  # before the first outage of a file with the times of a clock
_KIND_KEY = Key(
    one_of(OUTAGE_KINDS), "what an outage is: a loss of power, of the network, or of power and journal", "cut"
)
CHURN_KEYS = TableKeys(CAMPAIGN_FILE, "[churn]",
    "Boards [fail and return at random](../guides/field-failures.md), each by itself, until the campaign ends.", {
    "up_s": Key(seconds_in(0, MAX_MEAN_S),
        "the mean time for which a board runs. Both times are exponentially distributed, and if either is 0, there is"
        " no churn", stretch=TIME),
    "down_s": Key(seconds_in(0, MAX_MEAN_S),
        "the mean length of an outage; required without `for_good`",
        None, stretch=TIME, needs=replace(AN_END, description="`for_good = false`", idle_value=0)),
    FOR_GOOD: Key(BOOLEAN, "boards that fail never return", False),
    "select": Key(SELECTOR, "the boards that take part, as in `[[fault]]`", "all"),
    "kind": _KIND_KEY,
})  # fmt: skip
OUTAGES_KEYS = TableKeys(CAMPAIGN_FILE, "[outages]",
    "Replays [a record of outages](../guides/field-failures.md#replay-recorded-outages) as faults.", {
    "file": Key(PATH,
        "a CSV file with the columns board, start, end and perhaps kind, or time, board and event; or mosquitto's log"),
    "speed": Key(number_in(0.001, 1e6), "how many times faster than in the file the outages come and go", 1),
    "dates": Key(one_of(DATE_ORDERS), "how to read a date such as 03/01/2026, if the file does not show it", None),
    "kind": Key(one_of(LOGGED_KINDS),
        "what an outage is if its line does not say so: a loss of power, of the network, a restart, or a loss of power"
        " and journal", "cut"),
})  # fmt: skip


@dataclass(frozen=True)
class OutageLog:
    """What [outages] has read. citations: by a fault's `place`, that place with its times in the file."""

    faults: tuple[FaultSpec, ...] = ()
    citations: Mapping[str, str] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True)
class Churn:
    up_s: float
    down_s: float
    for_good: bool
    select: Selector
    kind: str

    def draw_faults(self, boards: Sequence[str], duration_s: float, seed: int, source: str) -> list[FaultSpec]:
        """Each board has its own random stream, so more boards or more time leave the other outages as they are."""
        faults = []
        for board in boards:
            random, end_s = Random(f"{CHURN} {seed} {board}"), 0.0
            while (start_s := end_s + random.expovariate(1 / self.up_s)) < duration_s - 2 * MIN_FAULT_S:
                end_s = inf if self.for_good else min(duration_s, start_s + random.expovariate(1 / self.down_s))
                faults.append(_make_outage(CHURN, self.kind, board, start_s, end_s))
                if len(faults) > MAX_CHURN_FAULTS:
                    raise UsageError(f"{source}: churn: makes more than {MAX_CHURN_FAULTS:,} outages; raise up_s")
        return faults


def _make_outage(place: str, kind: str, board: str, start_s: float, end_s: float) -> FaultSpec:
    at_s = round(start_s, 3)
    if kind == RESET:
        return FaultSpec(place, kind, at_s, 0.0, select=(board,))
    if end_s == inf:
        kind = "cut" if kind == "wipe" else kind  # the journal of a dead board does not matter
        return FaultSpec(place, kind, at_s, MIN_FAULT_S, select=(board,), parameters={FOR_GOOD: True})
    return FaultSpec(place, kind, at_s, max(MIN_FAULT_S, round(end_s - at_s, 3)), select=(board,))


def read_churn(table: TomlTable) -> Churn | None:
    for_good = CHURN_KEYS.get(table, FOR_GOOD)
    churn = Churn(**CHURN_KEYS.with_defaults(down_s=0.0 if for_good else REQUIRED).read(table))
    if churn.select in RUN_TIME_SELECTORS:
        raise table.make_error("select", f"{churn.select!r} changes during a run", "other selectors")
    return churn if churn.up_s and (churn.down_s or for_good) else None


def read_outages(table: TomlTable, duration_s: float) -> OutageLog:
    values = OUTAGES_KEYS.read(table)
    path, speed = Path(values["file"]), values["speed"]
    outages, is_by_clock, warnings = read_outage_file(path, values.get("dates"), values["kind"])
    lead_s = LEAD_S * is_by_clock
    faults = [
        _make_outage(f"{path.name}:{line}", kind, board, lead_s + start_s / speed, lead_s + end_s / speed)
        for board, start_s, end_s, line, kind, _times in outages
    ]
    last = max(faults, key=lambda fault: fault.end_s)
    if (end_s := last.end_s) > duration_s:
        raise UsageError(
            f"{path.parent / last.place}: this outage lasts until {end_s:g} s, and the campaign ends at"
            f" {duration_s:g} s; set campaign.duration_s = {ceil(end_s)}, or raise outages.speed"
        )
    citations = {
        fault.place: f"{fault.place}, {_describe_times(outage)}" for fault, outage in zip(faults, outages, strict=True)
    }
    return OutageLog(tuple(faults), citations, tuple(warnings))


def _describe_times(outage: FieldOutage) -> str:
    """Such as `2026-04-30 22:15:40 to 23:41:03`, in which the end leaves out a date that the start has."""
    start, end = outage.times
    if outage.kind == RESET or not end:
        return f"{'at' if outage.kind == RESET else 'from'} {start}"
    date = re.match(r"[^:]*[ T](?=\d{1,2}:)", start)
    return f"{start} to {end.removeprefix(date[0] if date else '')}"


def derive_field_names(labels: Iterable[str], board_count: int, source: str) -> tuple[str, ...]:
    """What files call the first board, the second, and so on. Empty if they say b1, b2 and so on."""
    names = sorted(set(labels), key=lambda name: (re.sub(r"\d+", lambda match: match[0].zfill(20), name), name))
    if 2 * sum(bool(re.fullmatch(r"b[1-9]\d*", name)) for name in names) >= len(names) and "b0" not in names:
        return ()
    numbered = [str(number + ("0" not in names)) for number in range(board_count)]
    if set(names) <= set(numbered):
        return tuple(numbered)
    if len(names) > board_count:
        raise UsageError(
            f"{source}: its links and outages name {len(names)} boards ({abbreviate_boards(names)}), and it has"
            f" {board_count}; set campaign.boards = {len(names)}"
        )
    return tuple(names)
