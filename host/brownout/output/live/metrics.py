"""Prometheus metrics of the followed runs, in the text format of prometheus-client.

Each series is labelled with its run's campaign, seed and folder. Must not keep state: each scrape reads it anew.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import generate_latest
from prometheus_client.registry import Collector

from ...checkers.analysis.stats.distribution import does_error_matter
from .follow import RunFollower
from .time_series import LATENCY_BOUNDS_MS

if TYPE_CHECKING:
    from .state import LiveState

RUN_LABELS = ("run", "campaign", "seed")
BOARD_STATES = ("not heard", "up", "off")
FAULT_STAGES = ("to come", "planned", "applied", "proven", "unproven", "healed")
GAUGE, COUNTER, HISTOGRAM = GaugeMetricFamily, CounterMetricFamily, HistogramMetricFamily
METRIC_FAMILIES = (  # type, name, help text, and any labels in addition to RUN_LABELS
    (GAUGE, "run_going", "1 while the run is in progress"),
    (GAUGE, "boards", "Boards by power state", "state"),
    (GAUGE, "board_up", "1 if the board has power and has booted", "board"),
    (GAUGE, "board_height", "Latest height that the board decided", "board"),
    (COUNTER, "events_received", "Events received from boards, without duplicates"),
    (COUNTER, "events_lost", "Upper bound of the events overwritten in the boards' ring buffers"),
    (GAUGE, "events_missing", "Events that have not arrived although later ones of the same boot have"),
    (COUNTER, "decisions", "Heights, keys and transactions decided"),
    (COUNTER, "conflicts", "Violated checks of decisions: `agreement`, or that of another protocol that votes"),
    (GAUGE, "violations", "Checks that have been violated so far"),
    (GAUGE, "check_violated", "1 for each of those checks", "check"),
    (GAUGE, "judging_lag_seconds", "How far the judging is behind the newest event"),
    (GAUGE, "last_fault_seconds", "Downtime and catch-up of the last fault that was measured, if exact", "figure"),
    (COUNTER, "operations", "Client operations by outcome", "outcome"),
    (GAUGE, "faults", "Faults by stage", "stage"),
    (GAUGE, "different_digests", "Distinct states among the running boards; 1 if they agree", "protocol"),
    (GAUGE, "ingestion_lag_seconds", "From the host's receipt of the newest event until it was read here, last batch"),
    (HISTOGRAM, "decision_latency_seconds", "From a proposal to its decision, on the proposer's clock"),
)
METRIC_NAME_BY_TOTAL = {"received": "events_received", "lost": "events_lost", "missing": "events_missing"}
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"  # what generate_latest writes, in every release


class RunMetricsCollector(Collector):
    def __init__(self, followers: Iterable[RunFollower]) -> None:
        self._followers = list(followers)

    def collect(self) -> Iterator[Metric]:
        families = _create_metric_families()
        for follower in self._followers:
            follower.call_with_state(partial(_add_run_metrics, families, follower))
        yield from families.values()


def render_metrics(followers: Iterable[RunFollower]) -> bytes:
    registry = CollectorRegistry(auto_describe=False)
    registry.register(RunMetricsCollector(followers))
    return generate_latest(registry)


def _create_metric_families() -> dict[str, Any]:
    return {
        name: family_class(f"brownout_{name}", help_text, labels=(*RUN_LABELS, *labels))
        for family_class, name, help_text, *labels in METRIC_FAMILIES
    }


def _add_run_metrics(families: dict[str, Any], follower: RunFollower, live_state: LiveState) -> None:
    run_labels = [str(live_state.run.get(key, "")) for key in ("name", "campaign", "seed")]

    def add_sample(name: str, value: float, *labels: str) -> None:
        families[name].add_metric([*run_labels, *labels], value)

    totals = live_state.snapshot()["totals"]
    add_sample("run_going", not follower.has_ended)
    states = [board["state"] for board in live_state.boards.values()]
    for state in BOARD_STATES:
        add_sample("boards", states.count(state), state)
    for name, board in live_state.boards.items():
        add_sample("board_up", board["state"] == "up", name)
        if board["height"] is not None:
            add_sample("board_height", board["height"], name)
    for name in ("received", "lost", "missing", "decisions", "conflicts"):
        add_sample(METRIC_NAME_BY_TOTAL.get(name, name), totals[name])
    for outcome in ("ok", "fail", "info"):
        add_sample("operations", totals[outcome], outcome)
    run = live_state.run
    violated = [check["name"] for check in run["checks"] if check["verdict"] == "invalid"]
    violated = violated if run["verdict"] else [violation["check"] for violation in run["violations"]]
    if run["verdict"] or run["judged_s"] is not None:
        add_sample("violations", len(violated))
    for name in violated:
        add_sample("check_violated", 1, name)
    if run["behind_s"] is not None and not run["verdict"]:
        add_sample("judging_lag_seconds", run["behind_s"])
    for name in ("outage", "catch_up"):
        figure = live_state.last_fault_figures.get(name)
        if not figure or does_error_matter(figure["ms"], figure.get("error_ms")):
            continue
        if not any(figure.get(mark) for mark in ("more_than", "uncertain", "at_most")):
            add_sample("last_fault_seconds", figure["ms"] / 1000, name)
    stages = [fault["stage"] for fault in live_state.faults.values()]
    for stage in FAULT_STAGES:
        add_sample("faults", stages.count(stage), stage)
    for protocol, board_digests in live_state.digests.items():
        add_sample("different_digests", len(set(board_digests.values())), protocol)
    add_sample("ingestion_lag_seconds", follower.lag_s)
    histogram, cumulative_count, buckets = live_state.decision_latency, 0, []
    for bound_ms, count in zip(LATENCY_BOUNDS_MS, histogram.counts, strict=False):
        cumulative_count += count
        buckets.append((str(bound_ms / 1000), cumulative_count))
    buckets.append(("+Inf", cumulative_count + histogram.counts[-1]))
    families["decision_latency_seconds"].add_metric(run_labels, buckets=buckets, sum_value=histogram.sum_ms / 1000)
