"""The long run that analysis and report are measured on is a run that they take for one: nothing in it collapses."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from brownout.cli.benchmarks.reporting import write_repeated_run
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run


@pytest.mark.rest
@pytest.mark.schedule_only
def test_tripled_run_has_triple_counts(tmp_path: Path, run_folder: Callable[[str, Path], Path]) -> None:
    original = run_folder("chips", tmp_path)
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
