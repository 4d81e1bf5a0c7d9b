"""Picks the values of the metrics of faults from a run's table of faults (fault_summary.py).

`store_catch_up_ms` covers all faults of a run, and `store_catch_up_after_split_ms` only its splits.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from ...checkers.analysis.service.waiting import DOWNTIME_OF
from ...checkers.analysis.stats.distribution import Duration, Figure, duration_percentile
from .fault_summary import (
    LONGEST_DOWNTIME,
    FaultRow,
    group_by_kind,
    is_downtime,
    list_own_faults,
    list_part_figures,
    list_samples,
    name_key,
    name_service_downtime,
    read_sample,
    select_samples,
)
from .metric_table import FAULT, METRICS, is_divided_by_kind, name_kind_metric, split_kind_metric

MAX_SHOWN_KINDS = 4
# A run's median of these is not that of its faults, but that of all their boards, updates or fail-overs.
_MEASURED_APART = ("first_suspicion_ms", "fault_spread_ms", "failover_commit_ms", "failover_takeover_ms")


def list_shown_kinds(names: Iterable[str]) -> list[str]:
    """The kinds of fault that a summary of these metrics tells apart: none if there is only one, or too many."""
    kinds = sorted({divided[1] for name in names if (divided := split_kind_metric(name))})
    return kinds if 1 < len(kinds) <= MAX_SHOWN_KINDS else []


def divide_by_kind(metric: str, names: Collection[str]) -> list[str]:
    """Those of `names` that show this metric for one kind each; empty if a summary does not divide it."""
    if not is_divided_by_kind(metric):
        return []
    divided = [name_kind_metric(metric, kind) for kind in list_shown_kinds(names)]
    return [name for name in divided if name in names]


def _list_stored_figures(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, str]:
    """Each metric of faults -> its figure. main_downtime: the figure that `downtime_ms` stands for."""
    figures = {name: metric.figure for name, metric in METRICS.items() if metric.sampled == FAULT}
    figures |= {f"{name_key(figure)}_ms": figure for figure in list_part_figures(rows)}
    return figures | {"downtime_ms": main_downtime}


def _list_figures(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, str]:
    """The same, but without a downtime that blurs the parts of a protocol into one. Reports show none of those."""
    figures = _list_stored_figures(rows, main_downtime)
    if name_service_downtime(rows, main_downtime) == LONGEST_DOWNTIME:
        figures["downtime_ms"] = figures["log_downtime_ms"] = LONGEST_DOWNTIME
        if len(list_part_figures(rows, DOWNTIME_OF)) > 1:
            del figures["onset_downtime_ms"]
    return figures


def list_metric_samples(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, list[Duration]]:
    """Metric -> its samples among these faults."""
    figures = _list_figures(rows, main_downtime)
    return {name: list_samples(rows, figure) for name, figure in figures.items() if name not in _MEASURED_APART}


def list_fault_samples(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, dict[str, Figure]]:
    """Metric -> fault -> its sample, in the order of the run, for the metrics of all faults and of each kind."""
    samples: dict[str, dict[str, Figure]] = {}
    rows = sorted(rows, key=lambda row: row["began_s"])
    for name, figure in _list_figures(rows, main_downtime).items():
        values = {sample.row["fault"]: Figure(*sample.duration) for sample in select_samples(rows, figure)}
        if rows:
            samples[name] = values
        for kind, kind_rows in group_by_kind(rows).items() if is_divided_by_kind(name) else ():
            faults = (row["fault"] for row in kind_rows)
            samples[name_kind_metric(name, kind)] = {fault: values[fault] for fault in faults if fault in values}
    return samples


def summarise_scheduled_downtimes(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, Figure]:
    """The downtimes as in the studies of earlier releases: of all the campaign's faults, however they were healed."""
    figures = {name: one for name, one in _list_stored_figures(rows, main_downtime).items() if is_downtime(one)}

    def list_downtimes(some_rows: Sequence[FaultRow]) -> dict[str, list[Duration]]:
        return {name: list(filter(None, (read_sample(row, one) for row in some_rows))) for name, one in figures.items()}

    rows_by_kind = group_by_kind(list_own_faults(rows))
    return summarise_samples(list_downtimes(rows), {kind: list_downtimes(own) for kind, own in rows_by_kind.items()})


def summarise_faults(rows: Sequence[FaultRow], main_downtime: str) -> dict[str, Figure]:
    """Metric -> its value, for all the metrics that a run's table of faults gives."""
    samples_by_kind = {kind: list_metric_samples(own, main_downtime) for kind, own in group_by_kind(rows).items()}
    return summarise_samples(list_metric_samples(rows, main_downtime), samples_by_kind)


def summarise_samples(
    samples: Mapping[str, Sequence[Duration]], samples_by_kind: Mapping[str, Mapping[str, Sequence[Duration]]]
) -> dict[str, Figure]:
    """The median of each metric, of all faults and of each kind, and the longest catch-up and downtime."""
    times = {metric: duration_percentile(durations, 50) for metric, durations in samples.items()}
    times["longest_catch_up_ms"] = duration_percentile(samples.get("store_catch_up_ms", ()), 100)
    times["longest_downtime_ms"] = duration_percentile(samples["downtime_ms"], 100)
    for kind, kind_samples in samples_by_kind.items():
        for metric in filter(is_divided_by_kind, kind_samples):
            times[name_kind_metric(metric, kind)] = duration_percentile(kind_samples[metric], 50)
    return {name: Figure(*time) for name, time in sorted(times.items()) if time}
