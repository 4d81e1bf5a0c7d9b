"""Names the metrics that a study has for each kind of fault, and picks their values from the rows of a run's faults.

`store_catch_up_ms` covers all faults of a run, and `store_catch_up_after_split_ms` only its splits.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import cache

from ...config.faults.kinds import KINDS
from .distribution import Duration, Figure, duration_percentile
from .fault_summary import MAIN_FIGURES, FaultRow

# The metric of all faults -> the name and the label of the same metric for one kind.
KIND_METRICS = {
    "store_catch_up_ms": ("store_catch_up_after_{}_ms", "catch-up of the store after {}, ms"),
    "log_catch_up_ms": ("log_catch_up_after_{}_ms", "catch-up of the log after {}, ms"),
    "downtime_ms": ("downtime_during_{}_ms", "downtime during {}, ms"),
}
MAX_SHOWN_KINDS = 4
# In a title, these names would say nothing to the reader of a paper.
KIND_PHRASES = {"split": "a partition", "cut": "a power cut", "cycle": "a power cycle", "blackout": "a blackout"}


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


def summarise_kinds(rows: Sequence[FaultRow], *, has_log_requests: bool) -> dict[str, Figure]:
    """Metric -> the median over this run's faults of its kind. Without requests to the log, downtime is gossip's."""
    figure_by_metric = {
        "store_catch_up_ms": "store catch-up",
        "log_catch_up_ms": "log catch-up",
        "downtime_ms": "log downtime" if has_log_requests else "gossip downtime",
    }
    samples: dict[str, list[Duration]] = defaultdict(list)
    for row in rows:
        for metric, figure in figure_by_metric.items():
            if value := MAIN_FIGURES[figure](row):
                samples[name_kind_metric(metric, row["kind"])].append(Duration.from_json(value))
    medians = {name: duration_percentile(durations, 50) for name, durations in samples.items()}
    return {name: Figure(*median) for name, median in medians.items() if median}
