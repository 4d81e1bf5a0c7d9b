"""Computes metrics from a history: coverage, and the speed of decisions, operations and gossip. Gives no verdicts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any

from ...history.types import FaultStage, History
from ...subjects.protocols.registry import vote_steps_by_event
from ...subjects.protocols.votes import DECISION, HEIGHT_SUBJECT
from .anomalies import anomaly_metrics
from .distribution import summarise_distribution, summarise_durations
from .failover import failover_metrics
from .figures import DURING, RunFigures, measure_run
from .node_traffic import node_metrics
from .recovery import time_recoveries
from .reroutes import reroute_metrics

__all__ = ["compute_coverage", "compute_metrics"]


def compute_metrics(history: History, figures: RunFigures | None = None) -> dict[str, Any]:
    """The metrics of verdict.json, in milliseconds. figures: those of this history, if the caller has them."""
    figures = figures or measure_run(history)
    decisions, spreads = figures.decisions, figures.spreads
    latencies = figures.latencies_by_operation()
    return {
        "decision_ms_on_the_proposers_clock": summarise_distribution(decision.proposer_ms for decision in decisions),
        "decision_ms_until_all_voters": summarise_durations(figures.decision_spreads()),
        "rounds": _count_values(decision.round for decision in decisions),
        "operation_ms": {name: summarise_durations(durations) for name, durations in latencies.items()},
        "gossip_ms_to_half": figures.summarise_spreads(spread.half for spread in spreads),
        "gossip_ms_to_nine_tenths": figures.summarise_spreads(spread.nine_tenths for spread in spreads),
        "gossip_ms_to_all": figures.overall["spread_ms"],
        "gossip_items": {
            "written": len(spreads),
            "on_all": sum(not spread.all.is_unfinished for spread in spreads),
            **{name: count for name, count in figures.overall["spread_ms"].items() if name == "uncertain"},
        },
        "overall": figures.overall,
        "faults": figures.fault_rows(DURING),
        "recovery": [recovery.to_json() for recovery in time_recoveries(figures.run)],
        "failover": failover_metrics(history, figures.failovers),
        "anomalies": anomaly_metrics(history, figures.run),
        **({"reroutes": reroute_metrics(history)} if history.plan.get("sites") else {}),
        **node_metrics(history),
    }


def compute_coverage(history: History) -> dict[str, Any]:
    """Counts what the run exercised: boots, events, operations, faults and heights."""
    event_counts = Counter(event.kind for event in history.events)
    outcome_counts_by_operation: dict[str, Counter[str]] = {}
    for operation in history.operations:
        outcome_counts_by_operation.setdefault(operation.operation, Counter())[str(operation.outcome)] += 1
    stage_counts_by_kind: dict[str, Counter[str]] = {}
    for record in history.faults:
        stage_counts_by_kind.setdefault(record.kind, Counter())[str(record.stage)] += 1
    boots = {(event.board, event.boot) for event in history.events}
    steps = vote_steps_by_event(history.plan).values()
    decision_kinds = {step.event for step in steps if step.name == DECISION and step.subject == HEIGHT_SUBJECT}
    return {
        "boards": len({event.board for event in history.events}),
        "boots": len(boots),
        "reset_causes": _count_values(event.fields["reset_cause"] for event in history.events if event.kind == "boot"),
        "events": dict(sorted(event_counts.items())),
        "operations": {
            name: dict(sorted(counts.items())) for name, counts in sorted(outcome_counts_by_operation.items())
        },
        "faults": {name: dict(sorted(counts.items())) for name, counts in sorted(stage_counts_by_kind.items())},
        "faults_proven": sum(record.stage is FaultStage.PROVEN for record in history.faults),
        "heights": len({event.fields["height"] for event in history.events if event.kind in decision_kinds}),
        "highest_round": max((event.fields["round"] for event in history.events if event.kind == "round"), default=0),
    }


def _count_values(values: Any) -> Mapping[str, int]:
    return dict(sorted(Counter(str(value) for value in values).items()))
