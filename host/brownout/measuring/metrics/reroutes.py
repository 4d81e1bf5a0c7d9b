"""Measures route changes between sites: how long boards were cut off, and how long the log stalled.

When the first message arrives by a new route, a board reports `rerouted`, with the time since it noticed that it had no
route, by its own clock. The host measures from the fault until that event arrives. For the log, it takes the longest
gap between two decisions, and between two answers to clients, around each broker or bridge fault.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from ...checkers.analysis.stats.distribution import summarise_distribution
from ...config.faults.kinds import SITE_KINDS, kind_named
from ...config.rig.sites import Sites
from ...history.stored_plan import StoredPlan
from ...history.types import BoardEvent, FaultRecord, History
from .failover import applied_faults_with_heal_times, first_decision_per_height, log_answer_times_ns, longest_gap_ms

REROUTE_FAULT_KINDS = SITE_KINDS
MAX_CAUSE_DELAY_NS = 30_000_000_000  # a route change later than this after a fault is not attributed to it


@dataclass(frozen=True)
class Reroute:
    """One route change. gap_ms: the board's figure. heard_ms: host time since the fault that caused it, if any."""

    board: str
    at_s: float
    source: str
    target: str
    is_home: bool  # back to the board's own broker
    gap_ms: int
    fault: str | None
    heard_ms: float | None
    boot: int = 0
    sequence: int = 0

    def to_json(self) -> dict[str, Any]:
        heard_ms = None if self.heard_ms is None else round(self.heard_ms, 1)
        fields = {**vars(self), "at_s": round(self.at_s, 6), "heard_ms": heard_ms}
        json_keys = {"source": "from", "target": "to", "is_home": "home"}
        return {json_keys.get(name, name): value for name, value in fields.items()}


def find_reroutes(history: History) -> list[Reroute]:
    """All route changes that boards reported, in time order."""
    sites = Sites.from_json(StoredPlan.of(history).sites)
    site_faults = (record for record, _ in applied_faults_with_heal_times(history) if "site" in record.evidence)
    route_faults = [record for record in site_faults if kind_named(record.kind).takes_route]
    return [_build_reroute(event, sites, route_faults) for event in history.received("rerouted")]


def _build_reroute(event: BoardEvent, sites: Sites, route_faults: Iterable[FaultRecord]) -> Reroute:
    source, target = str(event.fields["from"]), str(event.fields["to"])
    is_home = target == sites.home_site(event.board)
    cause = None
    for record in route_faults:
        is_recent = record.at_ns <= event.received_ns < record.at_ns + MAX_CAUSE_DELAY_NS
        affects_board = kind_named(record.kind).stops_broker or event.board in record.boards
        if is_recent and affects_board and record.evidence["site"] == source and not is_home:
            cause = record
    fault, heard_ms = (None, None) if cause is None else (cause.id, (event.received_ns - cause.at_ns) / 1e6)
    gap_ms, at_s = int(event.fields["gap_ms"]), event.received_ns / 1e9
    return Reroute(event.board, at_s, source, target, is_home, gap_ms, fault, heard_ms, event.boot, event.sequence)


def reroute_metrics(history: History) -> dict[str, Any]:
    """The metric `reroutes` of a verdict, for runs that have sites."""
    reroutes = find_reroutes(history)
    away_from_home = [reroute for reroute in reroutes if not reroute.is_home]
    return {
        "gap_ms": summarise_distribution(reroute.gap_ms for reroute in away_from_home),
        "heard_ms": summarise_distribution(reroute.heard_ms for reroute in away_from_home),
        "home_gap_ms": summarise_distribution(reroute.gap_ms for reroute in reroutes if reroute.is_home),
        "changes": [reroute.to_json() for reroute in reroutes],
        "outages": _summarise_site_outages(history, reroutes),
    }


def _summarise_site_outages(history: History, reroutes: list[Reroute]) -> list[dict[str, Any]]:
    decisions_ns = [event.received_ns for event in first_decision_per_height(history)]
    answers_ns = log_answer_times_ns(history)
    rows = []
    for record, until_ns in applied_faults_with_heal_times(history):
        if record.kind not in REROUTE_FAULT_KINDS:
            continue
        caused_reroutes = [reroute for reroute in reroutes if reroute.fault == record.id]
        rows.append(
            {
                "fault": record.id,
                "kind": record.kind,
                "where": str(record.evidence.get("site") or " - ".join(record.evidence.get("between", ()))),
                "at_s": round(record.at_ns / 1e9, 6),
                "lasted_ms": None if until_ns is None else round((until_ns - record.at_ns) / 1e6, 1),
                "rerouted": len(caused_reroutes),
                "longest_gap_ms": max((reroute.gap_ms for reroute in caused_reroutes), default=None),
                "decision_gap_ms": _round_to_tenth(longest_gap_ms(decisions_ns, record.at_ns, until_ns)),
                "answer_gap_ms": _round_to_tenth(longest_gap_ms(answers_ns, record.at_ns, until_ns)),
            }
        )
    return rows


def _round_to_tenth(value: float | None) -> float | None:
    return None if value is None else round(value, 1)
