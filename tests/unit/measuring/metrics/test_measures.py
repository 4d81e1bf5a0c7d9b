"""What is measured in a record is what was put into it."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from brownout.labs.simulated.runs import Simulated
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run, metric_samples
from eventful_runs import write_run_folder
from history_builder import booted_builder

pytestmark = pytest.mark.rest


def test_decision_phase_delays_sum_to_total(tmp_path: Path) -> None:
    builder = booted_builder()
    builder.decide([(1000, 1, "put", "k", "v", None)])
    with RunDatabase(write_run_folder(builder.history(), tmp_path)) as database:
        sampled = metric_samples(database)
        decided_ms = {
            row[0]: row[1] for row in database.fetch_rows("SELECT board, now_ms FROM votes WHERE kind = 'decided'")
        }
        prevoted_ms = {
            row[0]: row[1] for row in database.fetch_rows("SELECT board, now_ms FROM votes WHERE kind = 'prevoted'")
        }
    total_ms = sum(sampled["prevote_to_precommit_ms"]) + sum(sampled["precommit_to_decision_ms"])
    assert total_ms == sum(decided_ms[board] - prevoted_ms[board] for board in decided_ms) > 0
    assert len(sampled["proposal_to_prevote_ms"]) == 3


def test_rumour_curve_and_residue_are_measured(tmp_path: Path) -> None:
    builder = booted_builder(4)
    for colour, receivers in (("red", ["b2", "b3", "b4"]), ("blue", [])):
        written = builder.write("b1", f"of {colour}", colour, merged_by=[])
        for board in receivers:
            builder.advance_time(0.1)
            builder.merge(board, written)
    builder.advance_time(6.0)
    with RunDatabase(write_run_folder(builder.history(), tmp_path)) as database:
        measurements = analyse_run(database)
    assert measurements["rumours"]["updates"] == 2
    assert measurements["rumours"]["residue"] == 3 / 8  # three boards of four never got the second
    fractions = [point["share"] for point in measurements["rumours"]["curve"]]
    expected = [point["expected"] for point in measurements["rumours"]["curve"]]
    assert fractions[0] == expected[0] == 0.25 and fractions[-1] == pytest.approx(5 / 8)
    assert fractions == sorted(fractions) and expected == sorted(expected)
    # Two others of three are told in a round: one board of four comes to three.
    assert expected[1] == pytest.approx(0.75)


@pytest.mark.long
@pytest.mark.parametrize("name", ["split-brain", "breaker"])
def test_simulated_run_yields_all_measurements(
    tmp_path: Path, name: str, simulated_run: Callable[..., Simulated]
) -> None:
    history = simulated_run(name).history
    with RunDatabase(write_run_folder(history, tmp_path)) as database:
        measurements = analyse_run(database)
    assert json.loads(json.dumps(measurements, allow_nan=False)) == measurements
    assert measurements["events"] == len(history.events)
    for metric in ("proposal_to_prevote_ms", "prevote_to_precommit_ms", "operation_put_ms"):
        interval = measurements["metrics"][metric]
        assert interval["low"] is interval["high"] is None and interval["count"] > 1, "one run has no interval"
    planned_ids = {fault["id"] for fault in history.plan["faults"]}
    own_rows = [row for row in measurements["faults"] if row["fault"] in planned_ids]
    assert len(own_rows) == len(planned_ids)
    for fault in own_rows:
        assert fault["during"]["outage"]["log"]["ms"] >= 0  # it may outlast its fault
    if name == "split-brain":
        assert measurements["rumours"]["residue"] == 0
        assert measurements["metrics"]["spread_ms"]["count"] > 10
        assert measurements["divergence"][-1][1] == 1
        # The splits that leave boards behind follow each other too closely for a quiet heal.
        assert {fault["states"]["store_catch_up"] for fault in own_rows} == {"under_load", "nothing"}
    else:  # boards without gossip; one of them is dark for longer than it takes to be suspected
        assert measurements["rumours"]["updates"] == 0 and measurements["divergence"] == []
        assert measurements["detection"]["first_ms"]["count"] >= 1
        assert measurements["detection"]["false_suspicions"] == 0


def test_duckdb_progress_bar_is_disabled(tmp_path: Path) -> None:
    builder = booted_builder()
    with RunDatabase(write_run_folder(builder.history(), tmp_path)) as database:
        assert database.fetch_rows("SELECT current_setting('enable_progress_bar')") == [(False,)]
