"""Names the metrics that a study has of a run's faults, and picks their values from its table (fault_summary.py).

`store_catch_up_ms` covers all faults of a run, and `store_catch_up_after_split_ms` only its splits.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from ...checkers.analysis.stats.distribution import Duration, Figure, duration_percentile
from ...config.faults.kinds import KINDS
from .fault_summary import FIGURES, FaultRow, group_by_kind, list_median_writes, list_samples, name_key

# The metric of all faults -> the name and the label of the same metric for one kind.
KIND_METRICS = {
    "store_catch_up_ms": ("store_catch_up_after_{}_ms", "catch-up of the store after {}, ms"),
    "log_catch_up_ms": ("log_catch_up_after_{}_ms", "catch-up of the log after {}, ms"),
    "onset_downtime_ms": ("onset_downtime_of_{}_ms", "downtime at the onset or the end of {}, ms"),
    "downtime_ms": ("downtime_during_{}_ms", "downtime during {}, ms"),
    "fault_write_ms": ("write_during_{}_ms", "latency of a write during {}, ms"),
    "recovery_ms": ("recovery_after_{}_ms", "time until the boards agree after {}, ms"),
    "all_suspect_ms": ("all_suspect_during_{}_ms", "time until all boards suspect during {}, ms"),
    "all_cleared_ms": ("all_cleared_after_{}_ms", "time until all suspicions are cleared after {}, ms"),
}
# A user's check may have taken one of these names before Brownout had it, and then keeps it.
LATER_METRICS = (
    *("recovery_ms", "boot_ms", "join_ms", "all_suspect_ms", "first_cleared_ms", "all_cleared_ms"),
    *("calm_write_ms", "fault_write_ms", "onset_downtime_ms", "leaderless_time_ms"),
    *("calm_messages_per_s", "erases_per_hour", "flash_life_days", "journal_bytes", "journal_fill_share"),
    *("memory_bytes", "least_free_memory_bytes"),
)
MAX_SHOWN_KINDS = 4
# In a title, these names would say nothing to the reader of a paper.
KIND_PHRASES = {"split": "a partition", "cut": "a power cut", "cycle": "a power cycle", "blackout": "a blackout"}
# The metrics by which two nights are compared, in the order in which they are shown.
NIGHT_METRICS = ("recovery_ms", "store_catch_up_ms", "log_catch_up_ms", "onset_downtime_ms", "downtime_ms")


class FaultSamples(NamedTuple):
    """A run's faults. counts: kind -> how many were judged. samples: the metric of one kind -> its samples in order."""

    counts: Mapping[str, int] = {}
    samples: Mapping[str, Sequence[Duration]] = {}


def name_kind_metric(metric: str, kind: str) -> str:
    return KIND_METRICS[metric][0].format(kind)


@cache
def list_kind_metrics() -> dict[str, tuple[str, str]]:
    """The name of each such metric -> (the metric of all faults, the kind)."""
    return {name_kind_metric(metric, kind): (metric, kind) for metric in KIND_METRICS for kind in KINDS}


def list_shown_kinds(names: Iterable[str]) -> list[str]:
    """The kinds of fault that a summary of these metrics tells apart: none if there is only one, or too many."""
    kinds = sorted({list_kind_metrics()[name][1] for name in names if name in list_kind_metrics()})
    return kinds if 1 < len(kinds) <= MAX_SHOWN_KINDS else []


def divide_by_kind(metric: str, names: Collection[str]) -> list[str]:
    """Those of `names` that show this metric for one kind each; empty if a summary does not divide it."""
    if metric not in KIND_METRICS:
        return []
    divided = [name_kind_metric(metric, kind) for kind in list_shown_kinds(names)]
    return [name for name in divided if name in names]


def label_kind_metric(name: str) -> str:
    metric, kind = list_kind_metrics()[name]
    return KIND_METRICS[metric][1].format(KIND_PHRASES.get(kind, f"the fault {kind.replace('_', ' ')}"))


def list_metric_samples(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, list[Duration]]:
    """Metric -> its samples among these faults. main_downtime: the figure that `downtime_ms` stands for."""
    figure_by_metric = {f"{name_key(figure)}_ms": figure for figure in FIGURES}
    del figure_by_metric["first_suspicion_ms"]  # it has a sample for each board, not for each fault
    figure_by_metric["downtime_ms"] = main_downtime
    samples = {metric: list_samples(rows, figure) for metric, figure in figure_by_metric.items()}
    return {**samples, "fault_write_ms": list_median_writes(rows)}


def list_fault_samples(rows: Sequence[FaultRow], main_downtime: str) -> FaultSamples:
    counts = {}
    samples: dict[str, list[Duration]] = {}
    for kind, kind_rows in group_by_kind(sorted(rows, key=lambda row: row["began_s"])).items():
        counts[kind] = sum(row["is_judged"] for row in kind_rows)
        kind_samples = list_metric_samples(kind_rows, main_downtime)
        samples |= {name_kind_metric(metric, kind): kind_samples[metric] for metric in NIGHT_METRICS}
    return FaultSamples(counts, samples)


def summarise_faults(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, Figure]:
    """Metric -> its value, for all the metrics that a run's table of faults gives."""
    samples_by_kind = {kind: list_metric_samples(own, main_downtime) for kind, own in group_by_kind(rows).items()}
    return summarise_samples(list_metric_samples(rows, main_downtime), samples_by_kind)


def summarise_samples(
    samples: Mapping[str, Sequence[Duration]], samples_by_kind: Mapping[str, Mapping[str, Sequence[Duration]]]
) -> dict[str, Figure]:
    """The median of each metric, of all faults and of each kind, and the longest catch-up and downtime."""
    times = {metric: duration_percentile(durations, 50) for metric, durations in samples.items()}
    times["longest_catch_up_ms"] = duration_percentile(samples["store_catch_up_ms"], 100)
    times["longest_downtime_ms"] = duration_percentile(samples["downtime_ms"], 100)
    for kind, kind_samples in samples_by_kind.items():
        for metric in KIND_METRICS.keys() & kind_samples.keys():
            times[name_kind_metric(metric, kind)] = duration_percentile(kind_samples[metric], 50)
    return {name: Figure(*time) for name, time in sorted(times.items()) if time}
