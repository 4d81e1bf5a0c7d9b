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

from ...checkers.analysis.run.own_metrics import HIGHER, Measure, pick_quantiles
from ...checkers.analysis.stats.confidence import mean_interval, median_interval, round_significant
from ...checkers.analysis.stats.distribution import (
    Duration,
    Figure,
    bound_percentile_errors,
    duration_percentile,
    percentile,
)
from ...history.study_folder import FIXED_COLUMNS
from ..degradation.costs import measure_costs, summarise_costs
from ..metrics.figures import RunFigures
from ..metrics.kind_metrics import summarise_faults
from ..metrics.metric_table import (
    METRICS,
    RECEIVED,
    SENT,
    SENT_PER_UPDATE,
    STALENESS_DELAYS_MS,
    TAIL_PERCENTILES,
    find_metric,
    has_distribution,
    is_part_metric,
    list_kind_metrics,
    list_statistics,
    metric_label,
    name_statistic,
)
from ..metrics.node_traffic import node_metrics
from .earlier_summaries import LATER_METRICS, list_earlier_samples

# What a study or a comparison shows first, after the metrics of the user's own check.
MAIN_METRICS = ("spread_ms", "recovery_ms", "store_catch_up_ms", "log_catch_up_ms", "downtime_ms")
MAX_MISSING_SHARE = 0.05  # of the updates; if more were not reported, a cost per update is uncertain
# A user's check may report a metric under one of these names, since they came later. It then replaces Brownout's.
UNRESERVED_METRICS = (
    *("spread_ms", "spread_mean_ms", "spread_p90_ms", "spread_p99_ms", "fault_spread_ms"),
    *("store_catch_up_ms", "log_catch_up_ms"),
    *("downtime_ms", "longest_downtime_ms", "log_downtime_ms", "gossip_downtime_ms"),
    *LATER_METRICS,
)
LowerMedians = dict[str, tuple[float, bool]]  # metric -> its value, and whether that is only a lower bound


def list_main_metrics(names: Iterable[str]) -> list[str]:
    """MAIN_METRICS, after the medians among these names that belong to the parts of a user's protocol."""
    parts = [name for name in names if is_part_metric(name) and (metric := find_metric(name)) and not metric.part_of]
    return [*dict.fromkeys(parts), *MAIN_METRICS]


def summarise_run(
    figures: RunFigures, traffic: Mapping[str, Any] | None, costs: Mapping[str, Any] | None = None
) -> dict[str, Figure]:
    """Metric -> its value. Metrics without a case are left out. costs: that metric, if the caller has it."""
    times: dict[str, Duration | None] = {}
    store, samples = figures.run.store, figures.study_samples
    missing_update_count = store.holdings.unreported_count if store else 0
    for name, values in samples.items():
        stem = name.removesuffix("_ms")
        missing_count = missing_update_count if name in ("spread_ms", "fault_spread_ms") else 0
        times[name] = duration_percentile(values, 50, missing_count)
        if "mean" in list_statistics(name) and values:
            mean = _mean_duration(values)
            times[f"{stem}_mean_ms"] = mean._replace(is_uncertain=mean.is_uncertain or missing_count > 0)
        for rank in TAIL_PERCENTILES if "p90" in list_statistics(name) else ():
            times[f"{stem}_p{rank}_ms"] = duration_percentile(values, rank, missing_count)
    times["longest_spread_ms"] = duration_percentile(samples["spread_ms"], 100, missing_update_count)
    metrics = {name: Figure(*time) for name, time in times.items() if time} | _summarise_whole_run(figures)
    metrics |= summarise_faults(figures.study_fault_rows, figures.main_downtime)
    metrics |= summarise_costs(costs or measure_costs(figures.run))
    if traffic:
        lacks_updates = store is not None and missing_update_count > MAX_MISSING_SHARE * len(store.holdings.updates)
        metrics |= _summarise_traffic(traffic, lacks_updates)
    elif nodes := node_metrics(figures.run.history):
        metrics["messages_sent"] = Figure(nodes["nodes"]["messages"])
    return {name: round_figure(figure) for name, figure in metrics.items() if figure}


def _summarise_traffic(traffic: Mapping[str, Any], lacks_updates: bool) -> dict[str, Figure | None]:
    is_uncertain = {
        SENT: traffic["unknown"],
        SENT_PER_UPDATE: traffic["unknown"] or lacks_updates,
        RECEIVED: "kinds" in traffic,  # from the boards' recordings, each of which lacks its last moments
    }
    sources = {name: metric.counted_from for name, metric in METRICS.items() if metric.counted_from}
    return {name: _mark(traffic[name], is_uncertain[source]) for name, source in sources.items()}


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
        if values and has_distribution(name):
            finished_ms = sorted(round(value.ms, 2) for value in values if not value.is_unfinished)
            distributions[name] = {
                "quantiles": pick_quantiles([*finished_ms, *[None] * (len(values) - len(finished_ms))])
            }
    return distributions


def list_tails(figures: RunFigures) -> dict[str, float]:
    """The slow tails that `compare` gates, but for which a study has no column."""
    tails = {}
    for name, samples in figures.study_samples.items():
        if samples and "p90" not in list_statistics(name):
            tails[name_statistic(name)] = round(percentile(sorted(sample.ms for sample in samples), 90), 3)
    return tails


def add_own_tails(tails: Mapping[str, float], details: Mapping[str, Measure]) -> dict[str, float]:
    """Adds the worst tenth's edge of each metric that a user's check has given as samples, in place of Brownout's."""
    own_names = set(map(name_statistic, details))
    joined = {name: value for name, value in tails.items() if name not in own_names}
    for name, measure in details.items():
        if "quantiles" in measure and measure.get("better"):
            joined[name_statistic(name)] = percentile(measure["quantiles"], 10 if measure["better"] == HIGHER else 90)
    return joined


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
    is_later_name = name in UNRESERVED_METRICS or name in list_kind_metrics() or is_part_metric(name)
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
