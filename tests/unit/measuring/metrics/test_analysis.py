"""Figures are worked out from histories whose answer is known by hand."""

from __future__ import annotations

import statistics
from pathlib import Path

import pytest
from brownout import open_tables
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.analysis.service.latency import operation_latencies_ms
from brownout.checkers.analysis.stats.distribution import percentile, summarise_distribution
from brownout.history.folder import load_history
from brownout.measuring.metrics.figures import measure_run
from brownout.measuring.metrics.recovery import time_recoveries
from brownout.measuring.metrics.tables import board_metrics, count_events_by_board
from brownout.measuring.verdict_metrics import compute_coverage, compute_metrics
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import HistoryBuilder, booted_builder, build_healthy_run, event_matcher
from hypothesis import given
from hypothesis import strategies as st


def test_only_the_median_lies_between_measured_values() -> None:
    assert [percentile([1, 2, 3, 4], percent) for percent in (1, 25, 50, 75, 99, 100)] == [1, 1, 2.5, 3, 4, 4]
    assert summarise_distribution([]) == {"count": 0}
    assert summarise_distribution([5.0]) == {"count": 1, "min": 5.0, "p50": 5.0, "p90": 5.0, "p99": 5.0, "max": 5.0}


@given(st.lists(st.floats(0, 1e6), min_size=1))
def test_percentile_covers_requested_fraction_of_values(values: list[float]) -> None:
    values.sort()
    for percent in (50, 90, 99):
        # The median of an even number of values is the mean of the middle two.
        assert percentile(values, percent) in ([pytest.approx(statistics.median(values))] if percent == 50 else values)
        assert sum(value <= percentile(values, percent) for value in values) * 100 >= percent * len(values)


def test_decision_latency_uses_proposer_clock() -> None:
    builder = booted_builder()
    builder.decide([(1000, 1, "put", "k", "v", None)])
    (decision,) = measure_run(builder.history()).decisions
    # Steps of a millisecond: proposal, 3 prevotes, 3 precommits, then each board decides and applies.
    assert (decision.height, decision.round, decision.proposer) == (1, 0, "b1")
    assert (decision.proposer_ms, decision.all_voters_ms) == (7.0, 11.0)


def test_decision_without_proposal_has_no_latency() -> None:
    builder = booted_builder()
    builder.decide([(1000, 1, "put", "k", "v", None)])
    builder.drop_events(event_matcher("b1", "proposed"))
    (decision,) = measure_run(builder.history()).decisions
    assert decision.proposer_ms is None and decision.all_voters_ms is None


def test_unfinished_spread_is_a_lower_bound() -> None:
    builder = booted_builder(4)
    written = builder.write("b1", "colour", "red", merged_by=[])
    for wait_s, board in ((0.009, "b3"), (0.009, "b2"), (0.979, "b4")):
        builder.advance_time(wait_s)
        builder.merge(board, written)
    builder.write("b2", "colour", "blue", merged_by=["b1"])
    builder.advance_time(2.0)
    first, second = measure_run(builder.history()).spreads
    # answering the client takes a millisecond too
    assert [time.ms for time in first[1:]] == pytest.approx([11.0, 1001.0, 1001.0], abs=1)
    assert second.all.is_unfinished and second.all.ms > 2000 and not second.half.is_unfinished
    summary = compute_metrics(builder.history())["overall"]["spread_ms"]
    assert (summary["count"], summary["unfinished"], summary["more_than"]) == (2, 1, ["p50", "p90", "p99", "max"])


def test_operation_latency_uses_client_times() -> None:
    builder = booted_builder()
    builder.invoke_operation("put", "k", "unanswered")
    operation = builder.run_operation("put", "k", "v")
    assert operation_latencies_ms(builder.history()) == {"put": [(operation.finished_ns - operation.invoked_ns) / 1e6]}


def test_recovery_is_timed_from_heal() -> None:
    builder = build_healthy_run()
    (recovery,) = time_recoveries(Run(builder.history()))
    assert (recovery.fault, recovery.kind) == ("f01", "cut")
    assert recovery.first_decision_s == pytest.approx(0.009, abs=0.005) and recovery.first_operation_s == pytest.approx(
        0.015
    )
    assert recovery.caught_up_s == {"b3": 0.0}
    builder.cut_power("f02", "b1")
    last = time_recoveries(Run(builder.history()))[-1]
    assert last.first_decision_s is None and last.to_json()["first_operation_s"] is None


def test_metrics_and_coverage_summarise_full_run() -> None:
    history = build_eventful_history(operation_count=40).history()
    metrics, run_coverage = compute_metrics(history), compute_coverage(history)
    assert metrics["decision_ms_on_the_proposers_clock"]["count"] > 40
    assert set(metrics["operation_ms"]) >= {"put", "get", "write"}
    assert run_coverage["faults"]["split"] == {"applied": 1, "healed": 1, "planned": 1, "proven": 1}
    assert run_coverage["boots"] == 5 + 1 + 5
    assert run_coverage["operations"]["put"]["info"] >= 4


@pytest.mark.parametrize("finished", [True, False])
def test_run_folder_is_queryable_with_sql(tmp_path: Path, finished: bool) -> None:
    history = build_eventful_history(operation_count=40).history()
    folder = write_run_folder(history, tmp_path, finished=finished)
    assert (folder / "events.parquet").exists() is finished
    with open_tables(str(folder)) as tables:
        (event_count,) = tables.execute("SELECT count(*) FROM events").fetchone() or (0,)
        (put_count,) = tables.execute("SELECT count(*) FROM operations WHERE operation = 'put'").fetchone() or (0,)
        (proven_fault_count,) = tables.execute(
            "SELECT count(DISTINCT id) FROM faults WHERE stage = 'proven'"
        ).fetchone() or (0,)
    assert (event_count, proven_fault_count) == (len(history.events), 4)
    assert put_count == sum(operation.operation == "put" for operation in history.operations)
    assert sum(count for _, _, count in count_events_by_board(folder)) == len(history.events)
    assert load_history(folder).events == history.events


def test_board_counters_are_summed_across_boots(tmp_path: Path) -> None:
    builder = HistoryBuilder(1)
    metrics = {"heap_free": 90, "late_worst_ms": 3, "received": 5, "sent": 5, "persists": 2, "programs": 2, "erases": 0}
    builder.boot()
    builder.emit("b1", "metrics", **metrics)
    builder.emit("b1", "metrics", **{**metrics, "received": 9, "heap_free": 70})
    builder.boot()
    builder.emit("b1", "metrics", **{**metrics, "late_worst_ms": 8, "system_least": 868})
    assert board_metrics(write_run_folder(builder.history(), tmp_path)) == {
        "b1": {
            "received": 14,
            "sent": 10,
            "persists": 4,
            "programs": 4,
            "erases": 0,
            "least_heap_free": 70,
            "least_system_free": 868,
            "late_worst_ms": 8,
        }
    }


def test_acknowledged_takes_one_name_as_well_as_a_list():
    run = Run(build_healthy_run().history())
    assert run.acknowledged("put") == run.acknowledged(["put"]) != []
