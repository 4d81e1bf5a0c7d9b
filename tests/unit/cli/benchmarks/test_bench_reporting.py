"""The long run that analysis and report are measured on is a run that they take for one: nothing in it collapses."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout import load_campaign, load_rig, run
from brownout.cli.benchmarks.reporting import write_repeated_run
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run
from sim_runner import without_further_round


@pytest.mark.rest
def test_tripled_run_has_triple_counts(tmp_path: Path) -> None:
    original = run(without_further_round(load_campaign("chips")), load_rig("sim"), 1, tmp_path).folder
    with RunDatabase(original) as database:
        before = analyse_run(database)
    tripled = write_repeated_run(original, tmp_path / "thrice", 3 * before["events"])
    with RunDatabase(tripled) as database:
        after = analyse_run(database)
    assert after["events"] == 3 * before["events"]
    assert len(after["faults"]) == 3 * len(before["faults"])
    for name in ("precommit_to_decision_ms", "operation_put_ms", "spread_ms"):
        assert after["metrics"][name]["count"] == 3 * before["metrics"][name]["count"]
        # A time between two boards depends on the estimate of their clocks, which takes all of a run into account.
        error_ms = before["metrics"][name].get("error_ms", 0.001)
        assert after["metrics"][name]["median"] == pytest.approx(before["metrics"][name]["median"], abs=error_ms)
