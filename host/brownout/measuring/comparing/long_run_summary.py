"""Picks the metrics of run_summary.py from the verdict of a run that is too long to load. It computes no figure.

A verdict has the figures that were added up piece by piece, with percentiles to three digits. Means, traffic, and the
delays between votes need all events at once, so such a run does not have them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from ...checkers.analysis.stats.distribution import Figure, pick_statistic
from ...config.campaign.record_size import fits_in_memory
from ...history.documents import read_verdict
from ...history.folder import count_events
from ...history.integrity import VERDICT
from ..degradation.costs import summarise_costs
from ..metrics.fault_summary import set_aside_loaded_heals
from ..metrics.kind_metrics import summarise_faults
from ..metrics.metric_table import TAIL_PERCENTILES, name_kind_spread
from .run_summary import round_figure, summarise_overall

MEMORY_FACTOR = 2  # the analysis also holds an index of the messages, and tables of the events


def summarise_long_run(folder: Path, fits: Callable[[int], bool] = fits_in_memory) -> dict[str, Figure] | None:
    """Metric -> its value. None if the run fits into memory, or was not judged in pieces."""
    if not (folder / VERDICT).exists() or fits(MEMORY_FACTOR * count_events(folder)):
        return None
    verdict = read_verdict(folder)
    return summarise_verdict(verdict["metrics"]) if "pieces" in verdict else None


def summarise_verdict(metrics: Mapping[str, Any]) -> dict[str, Figure]:
    figures = summarise_overall(metrics["overall"])
    summaries = {f"operation_{name}": summary for name, summary in metrics["operation_ms"].items()}
    for kind, summary in metrics.get("spread_ms_by_kind", {}).items():
        summaries[name_kind_spread(kind).removesuffix("_ms")] = summary
    for stem, summary in (summaries | {"spread": metrics["overall"]["spread_ms"]}).items():
        figures[f"{stem}_ms"] = _pick_statistic(summary, "p50")
        figures |= {f"{stem}_p{rank}_ms": _pick_statistic(summary, f"p{rank}") for rank in TAIL_PERCENTILES}
    figures["longest_spread_ms"] = _pick_statistic(metrics["overall"]["spread_ms"], "max")
    for name in ("commit", "takeover"):
        figures[f"failover_{name}_ms"] = _pick_statistic(metrics.get("failover", {}).get(f"{name}_ms", {}), "p50")

    figures |= summarise_faults(set_aside_loaded_heals(metrics["faults"]), name_main_downtime(metrics))
    figures |= summarise_costs(metrics.get("costs"))
    return {name: round_figure(figure) for name, figure in figures.items() if figure}


def name_main_downtime(metrics: Mapping[str, Any]) -> str:
    """What `RunFigures.main_downtime` says, from the metrics of a verdict."""
    return "log downtime" if metrics["overall"]["latency_ms"]["log"]["count"] else "gossip downtime"


def _pick_statistic(summary: Mapping[str, Any], name: str) -> Figure | None:
    """summary: as `summarise_durations` returns it."""
    return pick_statistic(summary, name) if summary.get("count") else None
