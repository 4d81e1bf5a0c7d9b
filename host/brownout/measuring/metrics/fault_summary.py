"""The table of a run's faults, from which every summary of them is made, for runs and for studies.

fault_row.py declares a row. Each of its figures has one of five states:

    measured      it is a sample
    cut short     another fault came before it had ended; the time until then is a sample, as a lower bound
    nothing       there was nothing to measure, as when a split has left no board behind; it is only counted
    under load    a request may have ended this catch-up or recovery, so it is a lower bound; it is only counted
    not judged    the fault was not proven, or a mishap touched it; it is only counted

Must not measure.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from ...checkers.analysis.service.waiting import DOWNTIME_OF
from ...checkers.analysis.stats.confidence import median_interval
from ...checkers.analysis.stats.distribution import Duration, pick_statistic, summarise_durations
from .downtime_samples import Sample, choose_downtime_samples

FaultRow = Mapping[str, Any]
DurationJson = Mapping[str, Any]
MEASURED, CUT_SHORT, NOTHING, NOT_JUDGED = "measured", "cut_short", "nothing", "not_judged"
UNDER_LOAD = "under_load"
CUT_SHORT_KEY = "cut_short_after_ms"  # in a figure that was cut short
RECOVERY, ONSET_DOWNTIME = "recovery", "onset downtime"
LEADERLESS = "leaderless time"
RECOVERY_FIGURES = (RECOVERY, "store catch-up", "log catch-up", "own catch-up")
DOWNTIME_FIGURES = (ONSET_DOWNTIME, "log downtime", "gossip downtime")
LONGEST_DOWNTIME = "longest downtime of a part"  # of a user's protocol; no row stores it
CATCH_UP_OF = "catch-up of "  # and a kind of data
FAULT_WRITE, FAULT_SPREAD = "latency of a write during a fault", "spread during a fault"
FAILOVER_COMMIT, FAILOVER_TAKEOVER = "time until the next decision after a fail-over", "take-over"
MEDIAN_INTERVAL_KEY = "p50_interval_ms"  # in a summary
RECOVERY_PARTS = {"booting_ms": "booting", "connecting_ms": "connecting", "exchanging_ms": "exchanging data"}


def _read_view(row: FaultRow, change: str, which: str) -> DurationJson | None:
    views = row["membership"][change]
    return views[which] if views else None


# Figure -> its value in a row, as `Duration.to_json` gives it; None if the fault has no case of it.
MAIN_FIGURES: Mapping[str, Callable[[FaultRow], DurationJson | None]] = {
    "log downtime": lambda row: row["during"]["outage"]["log"],
    "gossip downtime": lambda row: row["during"]["outage"]["gossip"],
    "store catch-up": lambda row: row["catch_up"]["store"],
    "log catch-up": lambda row: row["catch_up"]["log"],
    "boot": lambda row: row["boot"],
    "join": lambda row: row["join"],
}
FIGURES: Mapping[str, Callable[[FaultRow], DurationJson | None]] = {
    ONSET_DOWNTIME: lambda row: row.get("onset_downtime"),
    **MAIN_FIGURES,
    RECOVERY: lambda row: row.get(RECOVERY),
    "own catch-up": lambda row: row.get("own_catch_up"),
    "first suspicion": lambda row: _read_view(row, "fault", "first"),
    "all suspect": lambda row: _read_view(row, "fault", "last"),
    "first cleared": lambda row: _read_view(row, "heal", "first"),
    "all cleared": lambda row: _read_view(row, "heal", "last"),
    LEADERLESS: lambda row: row.get("leaderless_time"),
}


def _read_median_spread(row: FaultRow) -> DurationJson | None:
    summary = row["during"].get("spread_ms", {})
    return Duration(*pick_statistic(summary, "p50")).to_json() if summary.get("count") else None


# These have no state of their own: each judged fault that has one gives a sample. Earlier releases' rows have none.
STATELESS_FIGURES: Mapping[str, Callable[[FaultRow], DurationJson | None]] = {
    FAULT_WRITE: lambda row: row["during"].get("write"),
    FAULT_SPREAD: _read_median_spread,
    FAILOVER_COMMIT: lambda row: row.get("failover", {}).get("commit"),
    FAILOVER_TAKEOVER: lambda row: row.get("failover", {}).get("takeover"),
}


def name_key(figure: str) -> str:
    """A figure's name in JSON and CSV files: `store catch-up` is `store_catch_up`."""
    return re.sub(r"\W+", "_", figure).rstrip("_")


def is_part_figure(figure: str) -> bool:
    return figure.startswith((DOWNTIME_OF, CATCH_UP_OF))


def list_part_figures(rows: Iterable[FaultRow], prefix: str = "") -> list[str]:
    """The figures of the parts of a user's protocol. prefix: DOWNTIME_OF or CATCH_UP_OF, for only those."""
    figures = dict.fromkeys(figure for row in rows for figure in row.get("parts", ()))
    return [figure for figure in figures if figure.startswith(prefix)]


def read_figure(row: FaultRow, figure: str) -> DurationJson | None:
    """figure: one of FIGURES, or that of a part."""
    return FIGURES[figure](row) if figure in FIGURES else row.get("parts", {}).get(figure)


def read_state(row: FaultRow, figure: str) -> str:
    """The rows of earlier releases have no states, or lack the newer ones. They count every figure that they have."""
    if name_key(figure) in row.get("states", ()):
        return str(row["states"][name_key(figure)])
    return MEASURED if read_figure(row, figure) else NOTHING


def set_aside_loaded_heals(rows: Iterable[FaultRow]) -> list[FaultRow]:
    """For a comparison of stored rows. Those of earlier releases count catch-ups that a request may have ended."""
    states = {name_key(figure): UNDER_LOAD for figure in RECOVERY_FIGURES}
    return [row if "is_quiet" in row else {**row, "states": {**row.get("states", {}), **states}} for row in rows]


def read_sample(row: FaultRow, figure: str) -> Duration | None:
    """What the fault by itself gives of that figure. `select_samples` may prefer another fault's downtime."""
    if row.get("is_further") and figure not in RECOVERY_FIGURES and not figure.startswith(CATCH_UP_OF):
        return None  # the campaign has not asked for it
    return _read_value(row, figure)


def _read_value(row: FaultRow, figure: str) -> Duration | None:
    if figure in STATELESS_FIGURES:
        value = STATELESS_FIGURES[figure](row) if row.get("is_judged") else None
        return Duration.from_json(value) if value else None
    value, state = read_figure(row, figure), read_state(row, figure)
    if value is None or state in (NOTHING, UNDER_LOAD, NOT_JUDGED):
        return None
    duration = Duration.from_json(value)
    if state == CUT_SHORT:
        return duration._replace(ms=value[CUT_SHORT_KEY], is_unfinished=True, is_upper_bound=False)
    return duration


def list_own_faults(rows: Iterable[FaultRow]) -> list[FaultRow]:
    """Those of the campaign, which are the ones that are counted."""
    return [row for row in rows if not row.get("is_further")]


def is_downtime(figure: str) -> bool:
    return figure in DOWNTIME_FIGURES or figure.startswith(DOWNTIME_OF) or figure == LONGEST_DOWNTIME


def select_samples(rows: Sequence[FaultRow], figure: str) -> list[Sample]:
    """The faults that a summary of that figure covers, in the order of the rows."""
    if not is_downtime(figure):
        return [Sample(row, duration) for row in rows if (duration := read_sample(row, figure)) is not None]
    samples_by_fault: dict[str, Sample] = {}
    for kind_rows in group_by_kind(rows).values():
        # Parts may take their samples from different faults, so the one that was down longest stands for a whole kind.
        figures = list_part_figures(kind_rows, DOWNTIME_OF) if figure == LONGEST_DOWNTIME else [figure]
        choices = [choose_downtime_samples(_list_downtimes(kind_rows, name)) for name in figures]
        chosen = max(choices, key=_find_longest_ms, default=[])
        samples_by_fault |= {sample.row["fault"]: sample for sample in chosen}
    return [samples_by_fault[row["fault"]] for row in rows if row["fault"] in samples_by_fault]


def _find_longest_ms(samples: Iterable[Sample]) -> float:
    return max((sample.duration.ms for sample in samples), default=-1.0)


def _list_downtimes(rows: Iterable[FaultRow], figure: str) -> list[Sample]:
    return [
        Sample(row, duration, figure in row.get("downtimes_at_heal", ()))
        for row in rows
        if (duration := _read_value(row, figure)) is not None
    ]


def list_samples(rows: Iterable[FaultRow], figure: str) -> list[Duration]:
    return [sample.duration for sample in select_samples(list(rows), figure)]


def summarise_figure(rows: Sequence[FaultRow], figure: str) -> dict[str, Any]:
    """What `summarise_durations` gives for the samples, and under `states` how many of the campaign's faults have each.

    With enough samples it also has the median's interval of 95 %, which gets narrower as the faults get more.
    """
    samples = list_samples(rows, figure)
    state_counts = Counter(read_state(row, figure) for row in list_own_faults(rows))
    summary = {**summarise_durations(samples), "states": dict(sorted(state_counts.items()))}

    # A sample with a mark counts as short as it may be for the one end, and as long as it may be for the other.
    lowest = median_interval([0.0 if one.is_uncertain or one.is_upper_bound else one.ms for one in samples])
    highest = median_interval([math.inf if one.is_uncertain or one.is_unfinished else one.ms for one in samples])
    if lowest is not None and highest is not None and math.isfinite(highest.high):
        summary[MEDIAN_INTERVAL_KEY] = [round(lowest.low, 3), round(highest.high, 3)]
    return summary


def has_left_nobody_behind(row: FaultRow, figure: str) -> bool:
    """For a catch-up or the recovery. The row then has the time of updates that were on their usual way."""
    return read_figure(row, figure) is not None and read_state(row, figure) == NOTHING


def group_by_kind(rows: Iterable[FaultRow]) -> dict[str, list[FaultRow]]:
    rows_by_kind: dict[str, list[FaultRow]] = defaultdict(list)
    for row in rows:
        rows_by_kind[row["kind"]].append(row)
    return dict(sorted(rows_by_kind.items()))


def summarise_by_kind(rows: Sequence[FaultRow]) -> dict[str, dict[str, Any]]:
    """Kind -> its `count` in the campaign, and the summary of each figure."""
    figures = [*FIGURES, *list_part_figures(rows)]
    return {
        kind: {
            "count": len(list_own_faults(kind_rows)),
            **{figure: summarise_figure(kind_rows, figure) for figure in figures},
        }
        for kind, kind_rows in group_by_kind(rows).items()
    }


def list_slowest(rows: Iterable[FaultRow]) -> list[FaultRow]:
    """The faults whose recovery is a sample, the longest first."""
    samples = [(read_sample(row, RECOVERY), row) for row in rows]
    timed_rows = [(sample.ms, row) for sample, row in samples if sample is not None]
    return [row for _ms, row in sorted(timed_rows, key=lambda entry: -entry[0])]


def name_longest_part(recovery: DurationJson) -> str:
    """The key in RECOVERY_PARTS of the part that took longest."""
    return max(RECOVERY_PARTS, key=recovery.__getitem__)


def keeps_log(rows: Sequence[FaultRow]) -> bool:
    """If not, the figures that are stored as the log's are those of the user's own operations."""
    return all(row.get("during", {}).get("has_log", True) for row in rows[:1])


def name_service_downtime(rows: Sequence[FaultRow], main_downtime: str) -> str:
    """The figure that stands for the downtime of a run. One of all requests together would blur a protocol's parts."""
    if list_part_figures(rows, DOWNTIME_OF) and not keeps_log(rows):
        return LONGEST_DOWNTIME
    return main_downtime


def pick_main_downtime(row: FaultRow) -> DurationJson | None:
    """The longest of a user's groups of operations, or else that of the log, or else that of the gossip store."""
    of_groups = filter(None, (read_figure(row, figure) for figure in list_part_figures([row], DOWNTIME_OF)))
    longest = max(of_groups, key=lambda downtime: downtime["ms"], default=None)
    return longest or FIGURES["log downtime"](row) or FIGURES["gossip downtime"](row)


def pick_headline_figures(row: FaultRow) -> dict[str, Any]:
    """What a line about one fault shows: how long clients were not served, the spread, and the recovery."""
    catch_ups = {f"{name} catch-up": catch_up for name, catch_up in row["catch_up"].items() if catch_up}
    needed = [catch_up for figure, catch_up in catch_ups.items() if not has_left_nobody_behind(row, figure)]
    return {
        "onset_downtime": None if list_part_figures([row], DOWNTIME_OF) else row.get("onset_downtime"),
        **({"leaderless_time": row["leaderless_time"]} if read_state(row, LEADERLESS) == MEASURED else {}),
        "outage": pick_main_downtime(row),
        "spread_ms": row["during"]["spread_ms"],
        "boot": row["boot"],
        "join": row["join"],
        "catch_up": max(needed, key=lambda catch_up: catch_up["ms"], default=None),
        "left_nobody_behind": bool(catch_ups) and not needed and read_state(row, RECOVERY) == NOTHING,
    }


def rank_worst_first(rows: Sequence[FaultRow]) -> list[FaultRow]:
    """Orders by the time until the boards agreed, and then by the downtime. Faults that were not judged come last."""

    def measure_harm(row: FaultRow) -> tuple[bool, float, float]:
        samples = (read_sample(row, figure) for figure in (RECOVERY, "store catch-up", "log catch-up"))
        longest_ms = max((sample.ms for sample in samples if sample), default=0.0)
        downtime = pick_main_downtime(row)
        return row.get("is_judged", True), longest_ms, downtime["ms"] if downtime else 0.0

    return sorted(rows, key=measure_harm, reverse=True)
