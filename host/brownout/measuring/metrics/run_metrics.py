"""The analysis of a stored run: its figures (figures.py), and what only its folder has: traffic, energy and clocks.

This module must not judge a run, and computes no figure of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ...checkers.analysis.stats import theory
from ...checkers.analysis.stats.confidence import round_significant
from ...checkers.analysis.stats.distribution import Duration, Figure, duration_percentile, pick_statistic
from ...checkers.analysis.timeline import clocks
from ...history.gc_tuning import disable_gc
from ...history.verdict import VerdictDocument
from . import energy
from .figures import RunFigures
from .run_database import RunDatabase
from .traffic import measure_traffic

TRAFFIC_METRICS = ("redundancy", "bytes_per_decision")


def analyse_run(database: RunDatabase) -> dict[str, Any]:
    """Returns the analysis of a run as a JSON document."""
    return compute_samples_and_analysis(database)[1]


def metric_samples(database: RunDatabase) -> dict[str, list[float]]:
    """Metric -> its values. Names that end in _ms are milliseconds; the three delays add up to the time to decide."""
    return compute_samples_and_analysis(database)[0]


@disable_gc()
def compute_samples_and_analysis(database: RunDatabase) -> tuple[dict[str, list[float]], dict[str, Any]]:
    """(`metric_samples`, the document), computed together."""
    figures, traffic = database.figures, measure_traffic(database)
    costs = {name: [Duration(traffic[name])] for name in TRAFFIC_METRICS if traffic and traffic[name] is not None}
    analysis = analyse_figures(figures)
    analysis["metrics"] |= {name: median_json(values) for name, values in costs.items()}
    return {name: [value.ms for value in values] for name, values in {**figures.samples, **costs}.items()}, {
        "events": database.event_count,
        "clocks": clocks.summarise_clocks(database.clocks, database.run.zero_ns),
        **analysis,
        "traffic": traffic,
        "energy": energy.energy_by_board(database, energy.read_power_samples(database)),
    }


def analyse_figures(figures: RunFigures) -> dict[str, Any]:
    """The part of the analysis that needs no folder."""
    state_counts = figures.divergence.counts if figures.divergence else ()
    false_suspicions = figures.overall["false_suspicions"]
    medians: dict[str, Any] = {name: median_json(values) for name, values in figures.samples.items()}
    if figures.run.store:  # whole updates may be missing
        medians["spread_ms"] = median_json(figures.samples["spread_ms"], figures.run.store.holdings.unreported_count)
    return {
        "metrics": medians,
        "rumours": figures.measure_rumours(),
        "divergence": [[round(figures.run.since_s(at_ns), 3), count] for at_ns, count in state_counts if count],
        "faults": figures.fault_rows(),
        "detection": {
            "first_ms": median_json(figures.samples["first_suspicion_ms"]),
            **_expected_failure_detection_time(figures),
            "false_suspicions": false_suspicions and false_suspicions["count"],
            "uncertain": bool(false_suspicions and false_suspicions["uncertain"]),
        },
    }


def outline_analysis(verdict: VerdictDocument) -> dict[str, Any]:
    """For a run whose events do not fit into memory: the keys of `analyse_run`, with what its verdict knows."""
    metrics = verdict["metrics"]
    summaries = {f"operation_{name}_ms": summary for name, summary in metrics["operation_ms"].items()}
    summaries["spread_ms"] = metrics["overall"]["spread_ms"]
    suspicions = metrics["overall"]["false_suspicions"] or {"count": None, "uncertain": False}
    return {
        "events": sum(verdict["coverage"]["events"].values()),
        "metrics": {
            name: {"median": summary["p50"], "low": None, "high": None, "count": summary["count"]}
            | pick_statistic(summary, "p50").marks
            for name, summary in summaries.items()
            if summary["count"]
        },
        "rumours": {"updates": metrics["gossip_items"]["written"], "residue": None, "round_ms": None, "curve": []},
        "faults": metrics["faults"],
        "detection": dict.fromkeys(("first_ms", "expected_periods", "expected_ms"))
        | {"false_suspicions": suspicions["count"], "uncertain": suspicions["uncertain"]},
        "clocks": [],
        "divergence": [],
        "traffic": None,
        "energy": None,
    }


def median_json(values: Sequence[Duration], missing_count: int = 0) -> dict[str, Any] | None:
    """The median of one run's values. They depend on each other, so it has no interval: `low` and `high` are None."""
    middle = duration_percentile(values, 50, missing_count)
    if middle is None:
        return None
    summary = {"median": round_significant(middle.ms), "low": None, "high": None, "count": len(values)}
    return {**summary, **Figure(*middle).marks}


def _expected_failure_detection_time(figures: RunFigures) -> dict[str, Any]:
    """expected_periods: until a dead board is probed. expected_ms: until it is suspected."""
    board_count = len(figures.run.boards)
    if board_count < 2:
        return {"expected_periods": None, "expected_ms": None}
    expected_ms = figures.run.setting("probe_period_ms") * theory.expected_first_suspicion_periods(board_count)
    return {
        "expected_periods": round_significant(theory.expected_detection_periods(board_count)),
        "expected_ms": round_significant(expected_ms),
    }
