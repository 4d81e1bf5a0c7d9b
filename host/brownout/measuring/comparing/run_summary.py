"""Reduces a run to one number for each metric: a row of a study, and what `compare` compares.

The values within a run depend on each other, so the run is the unit of all statistics.
The numbers come from figures.py and traffic.py; this module only picks their medians, means and tails.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from statistics import fmean, median_low
from typing import Any

from ...checkers.analysis.run.own_metrics import Measure, pick_quantiles
from ...checkers.analysis.stats.confidence import mean_interval, median_interval, round_significant
from ...checkers.analysis.stats.distribution import Duration, Figure, bound_percentile_errors, duration_percentile
from ...history.study_folder import FIXED_COLUMNS
from ..degradation.costs import measure_costs, summarise_costs
from ..metrics.figures import STALENESS_DELAYS_MS, RunFigures
from ..metrics.kind_metrics import LATER_METRICS, label_kind_metric, list_kind_metrics, summarise_faults
from ..metrics.node_traffic import node_metrics
from .earlier_summaries import list_earlier_samples

# What a study or a comparison shows first, after the metrics of the user's own check.
MAIN_METRICS = ("spread_ms", "store_catch_up_ms", "log_catch_up_ms", "downtime_ms")
TAIL_PERCENTILES = (90, 99)
METRICS_WITH_MEAN = ("spread_ms", "first_suspicion_ms", "failover_takeover_ms")  # as in the literature
# Besides the operations' latencies.
METRICS_WITH_DISTRIBUTION = (*METRICS_WITH_MEAN, "store_catch_up_ms", "own_spread_ms")
SENT_METRICS = ("messages_sent", "bytes_sent", "messages_sent_per_s", "bytes_sent_per_s")
PER_UPDATE_METRICS = ("messages_per_update", "bytes_per_update")
RECEIVED_METRICS = ("messages_received", "bytes_received")
COST_METRICS = ("repair_interval_ms", "copies_per_board", "redundancy", "bytes_per_decision")
# Metric -> what it is, and its unit. The metrics of operations, means and tails are named by a rule.
METRIC_LABELS = {
    "spread_ms": "spread of an update to all boards, ms",
    "longest_spread_ms": "longest spread of an update to all boards, ms",
    "fault_spread_ms": "spread of updates written during a fault, ms",
    "store_catch_up_ms": "catch-up of the store after a heal, ms",
    "longest_catch_up_ms": "longest catch-up of the store after a heal, ms",
    "log_catch_up_ms": "catch-up of the log after a heal, ms",
    "recovery_ms": "time from a fault's end until the boards agree, with their boots and joins, ms",
    "boot_ms": "time from the return of the power until a fault's boards have booted, ms",
    "join_ms": "time from their boots until a fault's boards have reached their broker, ms",
    "own_spread_ms": "spread in your protocol, if it runs beside gossip or mirror, ms",
    "own_catch_up_ms": "catch-up in your protocol, if it runs beside gossip or mirror, ms",
    "repair_interval_ms": "mean time between requests to a board to compare stores, ms",
    "onset_downtime_ms": "downtime at the onset or the end of a fault, ms",
    "downtime_ms": "downtime during a fault, ms",
    "longest_downtime_ms": "longest downtime during any fault, ms",
    "log_downtime_ms": "downtime of the log or of your own operations during a fault, ms",
    "gossip_downtime_ms": "downtime of the gossip store during a fault, ms",
    "calm_write_ms": "latency of a write between faults, ms",
    "fault_write_ms": "latency of a write during a fault, ms",
    "leaderless_time_ms": "time without a leader after a fault that took the leader away, ms",
    "failover_commit_ms": "from the proposer's power cut to the next decision, ms",
    "failover_takeover_ms": "time until another board replaces a dead proposer or leader, ms",
    "first_suspicion_ms": "time from a fault to the first suspicion, ms",
    "all_suspect_ms": "time from a fault until all boards suspect those that it has put out of reach, ms",
    "first_cleared_ms": "time from a board's return until the first suspicion of it is cleared, ms",
    "all_cleared_ms": "time from a board's return until all suspicions of it are cleared, ms",
    "false_suspicions_per_minute": "false suspicions, per minute",
    "false_deaths_per_minute": "false declarations of death, per minute",
    "divergence_share": "share of the time in which stores differ",
    "longest_divergence_ms": "longest time in which stores differ, ms",
    **{f"stale_after_{ms}_ms_share": f"share of reads that miss a write after {ms} ms" for ms in STALENESS_DELAYS_MS},
    "residue": "share of boards that an update never reached",
    "messages_sent": "messages sent by all boards",
    "bytes_sent": "bytes sent by all boards",
    "messages_received": "messages received by all boards",
    "bytes_received": "bytes received by all boards",
    "messages_sent_per_s": "messages sent by all boards, per second",
    "bytes_sent_per_s": "bytes sent by all boards, per second",
    "messages_per_update": "messages sent, per update",
    "bytes_per_update": "bytes sent, per update",
    "copies_per_board": "copies of an update received, per board",
    "redundancy": "copies of updates received, per copy that was new",
    "bytes_per_decision": "traffic of the log, bytes per decision",
    "calm_messages_per_s": "messages sent by the busiest board between faults, per second",
    "erases_per_hour": "flash erases of the busiest board, per hour",
    "flash_life_days": "life of a new flash at that rate of erases, days",
    "journal_bytes": "most data in any board's journal, bytes",
    "journal_fill_share": "share of its journal that this data takes",
    "memory_bytes": "most memory in use on any board, bytes",
    "least_free_memory_bytes": "least free memory on any board, bytes",
    "proposal_to_prevote_ms": "from a proposal to a board's first vote (prevote), ms",
    "prevote_to_precommit_ms": "from a board's first vote to its second (precommit), ms",
    "precommit_to_decision_ms": "from a board's second vote to its decision, ms",
}
# A user's check may report a metric under one of these names, or those of LATER_METRICS. It then replaces Brownout's.
UNRESERVED_METRICS = (
    *("spread_ms", "spread_mean_ms", "spread_p90_ms", "spread_p99_ms", "fault_spread_ms"),
    *("store_catch_up_ms", "log_catch_up_ms"),
    *("downtime_ms", "longest_downtime_ms", "log_downtime_ms", "gossip_downtime_ms"),
)
_STATISTIC_PATTERN = re.compile(r"_(mean|p90|p99)(?=_ms$)")
LowerMedians = dict[str, tuple[float, bool]]  # metric -> its value, and whether that is only a lower bound


def metric_label(name: str) -> str | None:
    """What a metric is, and its unit; None if there is no such metric."""
    if name in list_kind_metrics():
        return label_kind_metric(name)
    base_name, statistic = _STATISTIC_PATTERN.sub("", name), _STATISTIC_PATTERN.search(name)
    operation = re.fullmatch(r"operation_(.+)_ms", base_name)
    label = f"latency of {operation[1]}, ms" if operation else METRIC_LABELS.get(base_name)
    if statistic is None:
        return label
    exists = base_name in METRICS_WITH_MEAN if statistic[1] == "mean" else _has_tails(base_name)
    return f"{statistic[1]} {label}" if exists else None


def metric_sort_key(name: str) -> tuple[int, str]:
    """Sorts metrics as in METRIC_LABELS, each before its mean, its tails and its kinds of fault."""
    base_name = list_kind_metrics()[name][0] if name in list_kind_metrics() else _STATISTIC_PATTERN.sub("", name)
    return [*METRIC_LABELS, base_name].index(base_name), name.removesuffix("_ms")


def _has_tails(name: str) -> bool:
    return name == "spread_ms" or name.startswith("operation_")


def summarise_run(figures: RunFigures, traffic: Mapping[str, Any] | None) -> dict[str, Figure]:
    """Metric -> its value. Metrics without a case are left out."""
    times: dict[str, Duration | None] = {}
    store, samples = figures.run.store, figures.study_samples
    missing_update_count = store.holdings.unreported_count if store else 0
    for name, values in samples.items():
        stem = name.removesuffix("_ms")
        missing_count = missing_update_count if name in ("spread_ms", "fault_spread_ms") else 0
        times[name] = duration_percentile(values, 50, missing_count)
        if name in METRICS_WITH_MEAN and values:
            mean = _mean_duration(values)
            times[f"{stem}_mean_ms"] = mean._replace(is_uncertain=mean.is_uncertain or missing_count > 0)
        for rank in TAIL_PERCENTILES if _has_tails(name) else ():
            times[f"{stem}_p{rank}_ms"] = duration_percentile(values, rank, missing_count)
    times["longest_spread_ms"] = duration_percentile(samples["spread_ms"], 100, missing_update_count)
    metrics = {name: Figure(*time) for name, time in times.items() if time} | _summarise_whole_run(figures)
    metrics |= summarise_faults(figures.study_fault_rows, figures.main_downtime)
    metrics |= summarise_costs(measure_costs(figures.run))
    if traffic:
        is_estimate = "kinds" in traffic  # from the boards' recordings, each of which lacks its last moments
        metrics |= {name: _mark(traffic[name], traffic["unknown"]) for name in (*COST_METRICS, *SENT_METRICS)}
        metrics |= {
            name: _mark(traffic[name], traffic["unknown"] or missing_update_count) for name in PER_UPDATE_METRICS
        }
        metrics |= {name: _mark(traffic[name], is_estimate) for name in RECEIVED_METRICS}
    elif nodes := node_metrics(figures.run.history):
        metrics["messages_sent"] = Figure(nodes["nodes"]["messages"])
    return {name: round_figure(figure) for name, figure in metrics.items() if figure}


def round_figure(figure: Figure) -> Figure:
    is_count = isinstance(figure.value, int)
    return figure._replace(value=float(figure.value) if is_count else round_significant(figure.value) or 0.0)


def _summarise_whole_run(figures: RunFigures) -> dict[str, Figure | None]:
    overall, store = figures.overall, figures.run.store
    metrics = summarise_overall(overall)
    if store:
        metrics["residue"] = _mark(store.residue(), "uncertain" in overall["spread_ms"], store.holdings.is_inferred)
    return metrics


def summarise_overall(overall: Mapping[str, Any]) -> dict[str, Figure | None]:
    """The metrics among the figures of the whole run."""
    metrics = {
        f"{name}_per_minute": _mark(overall[name]["per_minute"], overall[name]["uncertain"])
        for name in ("false_suspicions", "false_deaths")
        if overall[name]
    }
    if divergence := overall["divergence"]:
        metrics["divergence_share"] = _mark(divergence["share"], (divergence["longest"] | divergence)["uncertain"])
        metrics["longest_divergence_ms"] = Figure(*Duration.from_json(divergence["longest"]))
    if staleness := overall["staleness"]:
        for ms in STALENESS_DELAYS_MS:
            metrics[f"stale_after_{ms}_ms_share"] = _mark(
                staleness[f"after_{ms}_ms"], staleness["uncertain"], "at_most" in staleness
            )
    return metrics


def list_distributions(figures: RunFigures) -> dict[str, Measure]:
    """Metric -> the quantiles of its samples. Those that did not finish are None, and come last."""
    distributions = {}
    for name, values in figures.study_samples.items():
        if values and (name in METRICS_WITH_DISTRIBUTION or _has_tails(name)):
            finished_ms = sorted(round(value.ms, 2) for value in values if not value.is_unfinished)
            distributions[name] = {
                "quantiles": pick_quantiles([*finished_ms, *[None] * (len(values) - len(finished_ms))])
            }
    return distributions


def list_lower_medians(figures: RunFigures) -> LowerMedians:
    """The medians as earlier releases defined them, where they can differ. stored_metrics.py says what they are for."""
    medians = {}
    for name, values in (figures.study_samples | list_earlier_samples(figures)).items():
        if values and len(values) % 2 == 0:
            measured_ms = median_low(value.ms for value in values)
            worst_case_ms = median_low(math.inf if value.is_unfinished else value.ms for value in values)
            medians[name] = round_significant(measured_ms) or 0.0, worst_case_ms > measured_ms
    return medians


def add_own_lower_medians(
    medians: LowerMedians, values: Mapping[str, Figure], details: Mapping[str, Measure]
) -> LowerMedians:
    """Adds those of what `read_own_metrics` returns, and leaves out Brownout's metrics that these replace."""
    kept = {name: median for name, median in medians.items() if name not in values}
    for name, measure in details.items():
        if "quantiles" in measure:
            kept[name] = median_low(measure["quantiles"]), values[name].is_lower_bound
    return kept


def read_own_metrics(checks: Iterable[Mapping[str, Any]]) -> tuple[dict[str, Figure], dict[str, Measure]]:
    """The metrics of a user's check: (their values, all else about them). A taken name gets `check_` in front."""
    values: dict[str, Figure] = {}
    details = {}
    for check in checks:
        for written_name, measure in check.get("measures", {}).items():
            name = re.sub(r"\W+", "_", written_name)[:100] or "_"
            while _is_reserved_name(name) or name.lower() in map(str.lower, values):
                name = f"check_{name}"
            if measure["value"] is not None:
                values[name] = Figure(measure["value"], "more_than" in measure, False, "at_most" in measure)
                details[name] = {key: entry for key, entry in measure.items() if key != "value"}
    return values, details


def _is_reserved_name(name: str) -> bool:
    """Names that came after the first release are not reserved, because users' checks were free to take them."""
    is_later_name = name in UNRESERVED_METRICS or name in list_kind_metrics() or name in LATER_METRICS
    return not is_later_name and bool(metric_label(name.lower()) or name.lower() in FIXED_COLUMNS)


def summarise_runs(figures: Sequence[Figure]) -> dict[str, Any]:
    """The median of one value from each run, and its interval. `high` is None if unfinished cases could exceed it."""
    interval = median_interval([figure.value for figure in figures])
    worst_case = median_interval([float("inf") if figure.is_lower_bound else figure.value for figure in figures])
    assert interval is not None and worst_case is not None
    is_lower_bound = worst_case.median > interval.median
    is_upper_bound = not is_lower_bound and any(figure.is_upper_bound for figure in figures)
    is_uncertain = any(figure.is_uncertain for figure in figures)
    (error_ms,) = bound_percentile_errors([(figure.value, figure.error_ms) for figure in figures], [50])
    median = Figure(interval.median, is_lower_bound, is_uncertain, is_upper_bound, error_ms)
    return {**interval.to_json(), "high": round_significant(worst_case.high), **median.marks}


def summarise_mean(figures: Sequence[Figure]) -> dict[str, Any]:
    """The mean of one value from each run, and its interval. One value that is a lower bound leaves no `high`."""
    values = [figure.value for figure in figures]
    mean, low, high = mean_interval(values)
    if min(values) >= 0 and math.isfinite(low):  # times and counts are not negative
        low = max(0.0, low)
    _, is_lower_bound, is_uncertain, is_upper_bound, *_ = map(any, zip(*figures, strict=True))
    error_ms = fmean(figure.error_ms for figure in figures)
    return {
        "mean": round_significant(mean),
        "low": round_significant(low),
        "high": None if is_lower_bound else round_significant(high),
        "count": len(values),
        **Figure(mean, is_lower_bound, is_uncertain, is_upper_bound and not is_lower_bound, error_ms).marks,
    }


def _mark(value: float | None, is_uncertain: object, is_upper_bound: bool = False) -> Figure | None:
    return None if value is None else Figure(value, False, bool(is_uncertain), is_upper_bound and value > 0)


def _mean_duration(durations: Sequence[Duration]) -> Duration:
    times_ms, unfinished, uncertain, upper_bounds, errors_ms, causes = zip(*durations, strict=True)
    is_upper_bound = any(upper_bounds) and not any(unfinished)
    mean = Duration(fmean(times_ms), any(unfinished), any(uncertain), is_upper_bound, fmean(errors_ms))
    return mean.mark_touched_by(set().union(*causes))
