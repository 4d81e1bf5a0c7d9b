"""Computes metrics from a history: coverage, and the speed of decisions, operations and gossip. Gives no verdicts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from operator import or_
from typing import Any

from ..checkers.analysis.run.anomalies import anomaly_metrics
from ..checkers.analysis.stats.distribution import Duration, summarise_durations
from ..checkers.analysis.stats.totals import count_heights, gather_durations
from ..checkers.analysis.timeline.delays import summarise_path_delays
from ..history.stored_plan import StoredPlan
from ..history.types import FaultStage, History
from ..protocols.registry import vote_steps_by_event
from ..protocols.votes import DECISION, HEIGHT_SUBJECT
from .degradation.costs import measure_costs
from .degradation.slow_cases import has_many_faults, note_slow_cases
from .degradation.trend import measure_trend
from .metrics.failover import failover_metrics
from .metrics.figures import RunFigures, measure_run
from .metrics.node_traffic import node_metrics
from .metrics.overall import add_up_overall
from .metrics.recovery import time_recoveries
from .metrics.reroutes import reroute_metrics

__all__ = ["compute_coverage", "compute_metrics"]


def compute_metrics(history: History, figures: RunFigures | None = None) -> dict[str, Any]:
    """The metrics of verdict.json, in milliseconds. figures: those of this history, if the caller has them."""
    figures = figures or measure_run(history)
    run, piece, decisions = figures.run, history.piece, figures.decisions
    spreads = [spread for spread in figures.judged_spreads if piece.has(spread.update.at_ns)]
    latencies = figures.latencies_by_operation()

    def summarise(name: str, durations: Iterable[Duration]) -> dict[str, Any]:
        return summarise_durations(gather_durations(piece, name, durations))

    half, nine_tenths, everybody = (
        figures.summarise_spreads(gather_durations(piece, f"spread to {name}", (getattr(one, name) for one in spreads)))
        for name in ("half", "nine_tenths", "all")
    )
    proposer_times = (
        run.timeline.delays.mark(Duration(decision.proposer_ms), decision.decided_ns - int(decision.proposer_ms * 1e6))
        for decision in decisions
        if decision.proposer_ms is not None
    )
    failovers = [failover for failover in figures.failovers if run.is_fault_in_piece(failover.fault)]
    fault_rows = piece.add_up("fault rows", figures.study_fault_rows)
    slow_cases = note_slow_cases(run, figures.study_fault_rows)
    recoveries = piece.add_up("recoveries", [recovery.to_json() for recovery in time_recoveries(run)])
    other_outages = piece.add_up("outages without fault", figures.list_outages_without_fault())
    spreads_by_kind = {
        kind: summarise(
            f"spread of {kind}",
            (spread.all for spread in figures.spreads_by_kind.get(kind, ()) if piece.has(spread.update.at_ns)),
        )
        for kind in sorted(piece.add_up("kinds of data", set(figures.spreads_by_kind), or_))
    }
    return {
        "decision_ms_on_the_proposers_clock": summarise("decision on the proposer", proposer_times),
        "decision_ms_until_all_voters": summarise("decision on all voters", figures.decision_spreads()),
        "rounds": _count_values(history, "rounds", (decision.round for decision in decisions)),
        "operation_ms": {
            name: summarise(f"operation {name}", latencies.get(name, ()))
            for name in sorted(piece.add_up("timed operations", set(latencies), or_))
        },
        "gossip_ms_to_half": half,
        "gossip_ms_to_nine_tenths": nine_tenths,
        "gossip_items": {
            "written": everybody["count"],
            "on_all": everybody["count"] - everybody.get("unfinished", 0),
            **{name: count for name, count in everybody.items() if name == "uncertain"},
        },
        "overall": figures.overall if piece.is_whole else {"spread_ms": everybody, **add_up_overall(figures)},
        **({"spread_ms_by_kind": spreads_by_kind} if spreads_by_kind else {}),
        "faults": fault_rows if piece.is_last else [],
        **({"slow_cases": slow_cases} if has_many_faults(fault_rows) and piece.is_last else {}),
        **({"outages_without_fault": other_outages} if other_outages else {}),
        "recovery": recoveries if piece.is_last else [],
        "failover": failover_metrics(history, piece.add_up("failovers", failovers)),
        "anomalies": anomaly_metrics(history, run),
        **({"trend": trend} if (trend := measure_trend(figures)) else {}),
        **({"costs": costs} if (costs := measure_costs(run)) else {}),
        **({"reroutes": reroute_metrics(history)} if StoredPlan.of(history).sites else {}),
        **({"bench_delay": summarise_path_delays(run.path_delays)} if run.path_delays else {}),
        **node_metrics(history),
    }


def compute_coverage(history: History) -> dict[str, Any]:
    """Counts what the run exercised: boots, events, operations, faults and heights."""
    piece = history.piece
    events = piece.select(history.events)
    outcomes = ((entry.operation, entry.outcome) for entry in history.operations if piece.has(entry.invoked_ns))
    stages = [(record.kind, record.stage) for record in history.faults if piece.has(record.at_ns)]
    boots = piece.add_up("boots", {(event.board, event.boot) for event in events}, or_)
    steps = vote_steps_by_event(history.plan).values()
    decision_kinds = {step.event for step in steps if step.name == DECISION and step.subject == HEIGHT_SUBJECT}
    reset_causes = (event.fields["reset_cause"] for event in events if event.kind == "boot")
    heights = (event.fields["height"] for event in events if event.kind in decision_kinds)
    highest_round = max((event.fields["round"] for event in events if event.kind == "round"), default=0)
    return {
        "boards": len({board for board, _ in boots}),
        "boots": len(boots),
        "reset_causes": _count_values(history, "reset causes", reset_causes),
        "events": _count_values(history, "events", (event.kind for event in events)),
        "operations": _count_pairs(history, "outcomes", outcomes),
        "faults": _count_pairs(history, "fault stages", stages),
        "faults_proven": piece.add_up("proofs", sum(stage is FaultStage.PROVEN for _, stage in stages)),
        "heights": count_heights(piece, "heights", heights),
        "highest_round": piece.add_up("highest round", highest_round, max),
    }


def _count_values(history: History, name: str, values: Iterable[object]) -> Mapping[str, int]:
    return dict(sorted(history.piece.add_up(name, Counter(map(str, values))).items()))


def _count_pairs(history: History, name: str, pairs: Iterable[tuple[str, str]]) -> dict[str, dict[str, int]]:
    counts: dict[str, dict[str, int]] = {}
    for (first, second), count in sorted(history.piece.add_up(name, Counter(pairs)).items()):
        counts.setdefault(first, {})[str(second)] = count
    return counts
