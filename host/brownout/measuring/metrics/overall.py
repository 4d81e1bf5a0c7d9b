"""Adds up the figures that `RunFigures.measure_period` gives for each piece of a run. Gives no verdicts."""

from __future__ import annotations

from itertools import chain
from operator import or_
from typing import Any

from ...checkers.analysis.holdings.gossip_spread import UNCERTAIN_FROM_SHARE
from ...checkers.analysis.stats.distribution import TOUCHED_BY_KEY, summarise_durations
from ...checkers.analysis.stats.totals import add_up_stretches, gather_durations
from .figures import STALENESS_DELAYS_MS, RunFigures


def add_up_overall(figures: RunFigures) -> dict[str, Any]:
    """Like `RunFigures.overall` without the spread, for the run until the end of this piece."""
    run, piece = figures.run, figures.run.piece
    span_ns = from_ns, until_ns = max(run.zero_ns, piece.from_ns), min(run.measured_until_ns, piece.until_ns)
    period = figures.measure_period(*span_ns)
    judged_ns = max(1, piece.add_up("judged time", run.judged_time.length_ns(*span_ns)))

    def add_up_marks(name: str, figure: dict[str, Any] | None) -> dict[str, Any] | None:
        """The figure of the latest piece that has one; uncertain if that of any piece is."""
        is_uncertain = piece.add_up(f"{name} uncertain", bool(figure and figure["uncertain"]), or_)
        latest = piece.add_up(f"{name} latest", figure, lambda earlier, later: later or earlier)
        return latest and {**latest, "uncertain": is_uncertain}

    totals: dict[str, Any] = {"staleness": None, "divergence": None, "outage": {}, "latency_ms": {}}
    if staleness := add_up_marks("staleness", period["staleness"]):
        counts = [(0, 0)] * len(STALENESS_DELAYS_MS)
        if run.store:
            counts = run.store.count_stale_reads(chain(*figures.list_judged_writes(*span_ns)), STALENESS_DELAYS_MS)
        for ms, (stale_count, read_count) in zip(STALENESS_DELAYS_MS, counts, strict=True):
            stale_count, read_count = piece.add_up(f"stale {ms}", stale_count), piece.add_up(f"reads {ms}", read_count)
            staleness[f"after_{ms}_ms"] = round(stale_count / read_count, 6) if read_count else None
        totals["staleness"] = staleness
    if longest := add_up_marks("divergence", period["divergence"] and period["divergence"]["longest"]):
        periods_ns = figures.divergence.periods_ns if figures.divergence else ()
        first_ns = piece.add_up("divergence from", figures.spread_from_ns, min)
        own_from_ns = max(first_ns, piece.from_ns)
        total_ns, longest_ns, _ = add_up_stretches(piece, "divergence", periods_ns, own_from_ns, until_ns)
        longest["ms"] = round(longest_ns / 1e6, 3)
        own_doubt_ms = figures.divergence.measure_doubt_ms(own_from_ns, until_ns)[0] if figures.divergence else 0.0
        length_ns = judged_ns + run.zero_ns - first_ns
        is_doubted = piece.add_up("divergence doubt", own_doubt_ms) * 1e6 >= UNCERTAIN_FROM_SHARE * length_ns
        is_uncertain = piece.add_up("divergence touched", TOUCHED_BY_KEY in longest, or_) or is_doubted
        totals["divergence"] = {"share": round(total_ns / length_ns, 6), "uncertain": is_uncertain, "longest": longest}
    for name, waits in run.waits.items():
        longest_ms = round(run.add_up_longest_downtime_ns(name) / 1e6, 3)
        worst = piece.add_up(f"{name} worst outage", period["outage"][name], _choose_longer)
        totals["outage"][name] = worst and {**worst, "ms": longest_ms}
        latencies = (request.latency for request in figures.select_judged(waits.planned_between(from_ns, until_ns)))
        totals["latency_ms"][name] = summarise_durations(gather_durations(piece, f"{name} latency", latencies))
    for name in ("false_suspicions", "false_deaths"):
        alarms, count = add_up_marks(name, period[name]), piece.add_up(name, (period[name] or {"count": 0})["count"])
        totals[name] = alarms and {**alarms, "count": count, "per_minute": round(count * 60e9 / judged_ns, 3)}
    return totals | {"has_log": period["has_log"]}


def _choose_longer(*durations: dict[str, Any] | None) -> dict[str, Any] | None:
    return max(filter(None, durations), key=lambda duration: duration["ms"], default=None)
