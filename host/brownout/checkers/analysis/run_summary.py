"""Reduces a run to one number for each metric: a row of a study, and what `compare` compares.

The values within a run depend on each other, so the run is the unit of all statistics. Less is always better.
The numbers come from figures.py and traffic.py; this module only picks their medians, means and tails.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

from .confidence import median_interval, round_significant
from .distribution import Duration, duration_percentile
from .figures import STALENESS_DELAYS_MS, RunFigures
from .run_database import RunDatabase
from .traffic import measure_traffic

TAIL_PERCENTILES = (90, 99)
METRICS_WITH_MEAN = ("rumour_to_all_ms", "first_suspicion_ms")  # the literature gives means of these
# Metric -> what it is, and its unit. The metrics of operations, means and tails are named by a rule.
METRIC_LABELS = {
    "rumour_to_all_ms": "time until every board has an update, ms",
    "fault_rumour_to_all_ms": "spread of updates written during a fault, ms",
    "heal_to_agreement_ms": "catch-up of the store after a heal, ms",
    "longest_catch_up_ms": "longest catch-up of the store after a heal, ms",
    "heal_to_log_catch_up_ms": "catch-up of the log after a heal, ms",
    "repair_interval_ms": "mean time between requests to a board to compare stores, ms",
    "fault_unavailable_ms": "outage during a fault, ms",
    "longest_outage_ms": "longest outage during any fault, ms",
    "failover_commit_ms": "from the proposer's power cut to the next decision, ms",
    "failover_takeover_ms": "time until another board replaces a dead proposer, ms",
    "first_suspicion_ms": "time from a fault to the first suspicion, ms",
    "false_suspicions_per_minute": "false suspicions, per minute",
    "false_deaths_per_minute": "false declarations of death, per minute",
    "divergence_share": "share of the time in which stores differ",
    "longest_divergence_ms": "longest time in which stores differ, ms",
    **{f"stale_after_{ms}_ms_share": f"share of reads that miss a write after {ms} ms" for ms in STALENESS_DELAYS_MS},
    "residue": "share of boards that an update never reached",
    "copies_per_board": "copies of an update received, per board",
    "redundancy": "copies of updates received, per copy that was new",
    "bytes_per_decision": "traffic of the log, bytes per decision",
    "proposal_to_prevote_ms": "from a proposal to a board's first vote (prevote), ms",
    "prevote_to_precommit_ms": "from a board's first vote to its second (precommit), ms",
    "precommit_to_decision_ms": "from a board's second vote to its decision, ms",
}
_STATISTIC_PATTERN = re.compile(r"_(mean|p90|p99)(?=_ms$)")


def metric_label(name: str) -> str | None:
    """What a metric is, and its unit; None if there is no such metric."""
    base_name, statistic = _STATISTIC_PATTERN.sub("", name), _STATISTIC_PATTERN.search(name)
    operation = re.fullmatch(r"operation_(.+)_ms", base_name)
    label = f"latency of {operation[1]}, ms" if operation else METRIC_LABELS.get(base_name)
    if statistic is None:
        return label
    exists = base_name in METRICS_WITH_MEAN if statistic[1] == "mean" else _has_tails(base_name)
    return f"{statistic[1]} {label}" if exists else None


def metric_sort_key(name: str) -> tuple[int, str]:
    """Sorts metrics as in METRIC_LABELS, each before its mean and tails."""
    base_name = _STATISTIC_PATTERN.sub("", name)
    return [*METRIC_LABELS, base_name].index(base_name), name.removesuffix("_ms")


def _has_tails(name: str) -> bool:
    return name == "rumour_to_all_ms" or name.startswith("operation_")


def summarise_run_folder(folder: Path) -> dict[str, Duration]:
    with RunDatabase(folder) as database:
        return summarise_run(database.figures, measure_traffic(database))


def summarise_run(figures: RunFigures, traffic: Mapping[str, Any] | None) -> dict[str, Duration]:
    """Metric -> its value, with the marks of a Duration whatever its unit. Metrics without a case are left out."""
    metrics: dict[str, Duration | None] = {}
    for name, values in {**figures.samples, "fault_rumour_to_all_ms": figures.spreads_during_faults()}.items():
        stem = name.removesuffix("_ms")
        if "rumour_to_all" in name and figures.run.store and figures.run.store.holdings.unreported_count:
            values = [value._replace(is_uncertain=True) for value in values]  # whole updates are missing
        metrics[name] = duration_percentile(values, 50)
        if name in METRICS_WITH_MEAN and values:
            metrics[f"{stem}_mean_ms"] = _mean_duration(values)
        if _has_tails(name):
            metrics |= {f"{stem}_p{rank}_ms": duration_percentile(values, rank) for rank in TAIL_PERCENTILES}
    metrics["longest_catch_up_ms"] = duration_percentile(figures.samples["heal_to_agreement_ms"], 100)
    metrics["longest_outage_ms"] = duration_percentile(figures.samples["fault_unavailable_ms"], 100)
    metrics |= _summarise_whole_run(figures)
    for name in ("repair_interval_ms", "copies_per_board", "redundancy", "bytes_per_decision"):
        metrics[name] = _mark(traffic[name], traffic["unknown"]) if traffic else None
    return {name: value._replace(ms=round_significant(value.ms) or 0.0) for name, value in metrics.items() if value}


def _summarise_whole_run(figures: RunFigures) -> dict[str, Duration | None]:
    overall, store = figures.overall, figures.run.store
    metrics = {
        f"{name}_per_minute": _mark(overall[name]["per_minute"], overall[name]["uncertain"])
        for name in ("false_suspicions", "false_deaths")
        if overall[name]
    }
    if divergence := overall["divergence"]:
        longest = divergence["longest"]
        metrics["divergence_share"] = _mark(divergence["share"], longest["uncertain"])
        metrics["longest_divergence_ms"] = Duration(longest["ms"], longest["more_than"], longest["uncertain"])
    if staleness := overall["staleness"]:
        for ms in STALENESS_DELAYS_MS:
            metrics[f"stale_after_{ms}_ms_share"] = _mark(staleness[f"after_{ms}_ms"], staleness["uncertain"])
    if store and "gossip" in figures.run.protocols:
        metrics["residue"] = _mark(store.residue(), "uncertain" in overall["spread_ms"])
    return metrics


def summarise_runs(values: Sequence[Duration]) -> dict[str, Any]:
    """The median of one value from each run, and its interval. `high` is None if unfinished cases could exceed it."""
    interval = median_interval([value.ms for value in values])
    worst_case = median_interval([float("inf") if value.is_unfinished else value.ms for value in values])
    assert interval is not None and worst_case is not None
    return {
        **interval.to_json(),
        "high": round_significant(worst_case.high),
        "more_than": worst_case.median > interval.median,
        "uncertain": any(value.is_uncertain for value in values),
    }


def _mark(value: float | None, is_uncertain: object) -> Duration | None:
    return None if value is None else Duration(value, is_uncertain=bool(is_uncertain))


def _mean_duration(durations: Sequence[Duration]) -> Duration:
    times_ms, unfinished, uncertain = zip(*durations, strict=True)
    return Duration(fmean(times_ms), any(unfinished), any(uncertain))
