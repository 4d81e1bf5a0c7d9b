"""The summaries of a run's faults as earlier releases made them, so that a baseline of theirs can still be used.

Each fault's catch-up was a sample, whatever its state. A downtime was the time in which any request waited, also at a
board that could not answer. Only stored_metrics.py shows these.
"""

from __future__ import annotations

from ...checkers.analysis.service.waiting import Waits
from ...checkers.analysis.stats.confidence import round_significant
from ...checkers.analysis.stats.distribution import Duration, Figure
from ..metrics.fault_figures import CATCH_UPS, DOWNTIMES
from ..metrics.fault_summary import name_key
from ..metrics.figures import RunFigures
from ..metrics.kind_metrics import summarise_samples
from ..metrics.metric_table import list_kind_metrics

METRICS = frozenset(
    (
        *(f"{name_key(figure)}_ms" for figure in (*CATCH_UPS, *DOWNTIMES.values())),
        *("downtime_ms", "longest_catch_up_ms", "longest_downtime_ms"),
    )
)
LATER_METRICS = (
    *("recovery_ms", "boot_ms", "join_ms", "all_suspect_ms", "first_cleared_ms", "all_cleared_ms"),
    *("calm_write_ms", "fault_write_ms", "onset_downtime_ms", "leaderless_time_ms"),
    *("calm_messages_per_s", "calm_bytes_per_s", "erases_per_hour", "flash_life_days"),
    *("journal_bytes", "journal_fill_share", "memory_bytes", "least_free_memory_bytes"),
)


def is_fault_summary(name: str) -> bool:
    """Whether earlier releases gave this metric another value, or none."""
    return name in METRICS or name in LATER_METRICS or name in list_kind_metrics()


def _measure_faults(figures: RunFigures) -> dict[str, dict[str, Duration]]:
    """Metric -> fault -> its value."""
    run = figures.run
    durations = {f"{name_key(figure)}_ms": figures.list_durations(figure) for figure in CATCH_UPS}
    for name, figure in DOWNTIMES.items():
        waits = Waits(run.waits[name].requests)
        downtimes = {fault.fault: waits.measure_downtime(*run.span_ns(fault)) for fault in run.outages}
        durations[f"{name_key(figure)}_ms"] = {fault: downtime for fault, downtime in downtimes.items() if downtime}
    durations["downtime_ms"] = durations[f"{name_key(figures.main_downtime)}_ms"]
    return durations


def list_earlier_samples(figures: RunFigures) -> dict[str, list[Duration]]:
    return {metric: list(by_fault.values()) for metric, by_fault in _measure_faults(figures).items()}


def summarise_as_earlier(figures: RunFigures) -> dict[str, Figure]:
    """Metric -> its value. The errors are left out."""
    durations = _measure_faults(figures)
    kinds = {fault.fault: fault.kind for fault in figures.run.outages}
    samples_by_kind: dict[str, dict[str, list[Duration]]] = {kind: {} for kind in kinds.values()}
    for metric, by_fault in durations.items():
        for fault, duration in by_fault.items():
            samples_by_kind[kinds[fault]].setdefault(metric, []).append(duration)
    samples = {metric: list(by_fault.values()) for metric, by_fault in durations.items()}
    summaries = summarise_samples(samples, samples_by_kind)
    return {
        name: Figure(round_significant(value) or 0.0, is_lower_bound, is_uncertain, is_upper_bound)
        for name, (value, is_lower_bound, is_uncertain, is_upper_bound, *_) in summaries.items()
    }
