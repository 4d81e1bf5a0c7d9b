"""What `brownout benchmark` makes of measured numbers: ratios, targets, bounds, ideals; and its usage."""

from __future__ import annotations

import io
import json
import shutil
import statistics
from pathlib import Path

import pytest
from brownout.cli.benchmarks import BENCHMARKS, BenchmarkTable, main, simulator
from brownout.cli.benchmarks.fleet import _quantile_bound_ms
from brownout.cli.benchmarks.measurements import (
    Measurement,
    SampleSummary,
    measurements_to_json,
    print_table,
)
from brownout.cli.benchmarks.workbench import Workbench
from brownout.errors import RigError, UsageError
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console

DURATIONS = st.lists(st.floats(0.001, 1000, allow_nan=False), min_size=1, max_size=60)


@given(DURATIONS)
@pytest.mark.rest
def test_sample_has_the_usual_median_and_a_measured_p99(values):
    sample = SampleSummary.from_values(values)
    assert sample.count == len(values)
    assert sample.median == pytest.approx(statistics.median(values)) and sample.p99 in values
    assert min(values) <= sample.median <= sample.p99 <= max(values)


@given(DURATIONS, DURATIONS)
def test_comparison_is_ratio_of_medians(values, baseline_values):
    measurement = Measurement.from_values("x", values, "ms", 1.5, ("y", baseline_values))
    assert measurement.ratio == pytest.approx(
        SampleSummary.from_values(values).median / SampleSummary.from_values(baseline_values).median
    )
    assert measurement.meets_target == (measurement.ratio <= 1.5)


@pytest.mark.parametrize(
    ("options", "value", "meets_target", "target_text"),
    [
        ({}, 20.0, True, "≤ 20 ms"),
        ({}, 20.1, False, "≤ 20 ms"),
        ({"strict": True}, 20.0, False, "< 20 ms"),
        ({"strict": True}, 19.9, True, "< 20 ms"),
        ({"exact": True}, 20.0, True, "= 20 ms"),
        ({"exact": True}, 19.0, False, "= 20 ms"),
        ({"at_least": True}, 20.0, True, "≥ 20 ms"),
        ({"at_least": True}, 19.9, False, "≥ 20 ms"),
        ({"at_least": True}, None, False, "≥ 20 ms"),
        ({}, None, False, "≤ 20 ms"),
    ],
)
def test_target_comparison_follows_target_kind(options, value, meets_target, target_text):
    measurement = Measurement("lateness", value, "ms", 20.0, 5, measure="value", **options)
    assert measurement.meets_target == meets_target
    assert measurement.target_text == target_text


def test_figure_without_target_misses_none():
    measurement = Measurement.from_values("x", 5.0, "ms", None, ("y", 1.0))
    assert measurement.meets_target and measurement.to_json()["target_value"] is None


def test_ratio_without_baseline_misses_target():
    assert not Measurement("x", 1.0, "ms", 1.5, 3).meets_target
    assert not Measurement("x", 1.0, "ms", 1.5, 3, compared_value=0.0).meets_target


def test_missed_target_appears_in_table_and_json():
    missed = Measurement("flashing again", 0.24, "s", 0.2, 3, compared_to="the first", compared_value=1.0, note="why")
    unmeasured = Measurement("gossip", None, "rounds", 1.25, 0, note="none spread")
    output = io.StringIO()
    print_table([missed, unmeasured], "2 cores", Console(file=output, width=170))
    assert output.getvalue().count("missed") == 2
    assert "flashing again: why" in output.getvalue() and "gossip: none spread" in output.getvalue()
    entries = json.loads(json.dumps(measurements_to_json([missed, unmeasured], "2 cores")))["figures"]
    assert [entry["reached"] for entry in entries] == [False, False]
    assert entries[0]["ratio"] == 0.24 and entries[1]["value"] is None


@pytest.mark.parametrize(
    ("counts", "bound"),
    [
        ([100, 0, 0, 0, 0], 1.0),
        ([98, 2, 0, 0, 0], 5.0),
        ([99, 0, 0, 0, 1], 1.0),
        ([0, 0, 0, 99, 1], 100.0),
        ([98, 0, 0, 0, 2], 340.0),
    ],
)
def test_histogram_percentile_is_bin_upper_bound(counts, bound):
    assert _quantile_bound_ms(counts, 0.99, worst_ms=340) == bound


def test_unknown_benchmark_error_lists_allowed_names():
    with pytest.raises(UsageError, match="unknown measurement 'speed'; allowed: heap, decision") as raised:
        main(["decision", "speed"], as_json=False)
    assert all(name in str(raised.value) for name in BENCHMARKS)


def fake_measurements(name: str) -> list[Measurement]:
    return [Measurement(f"{name} [ms]", 1.0, "ms", 2.0, 3, measure="value")]


@pytest.mark.parametrize(("error", "code"), [(RigError("the lab did not start [b1]"), 4), (ValueError("odd"), 70)])
def test_failing_benchmark_does_not_stop_others(
    error: Exception, code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    """And each part's rows are there before the next one begins."""
    output = io.StringIO()

    def late_benchmark(bench: Workbench) -> list[Measurement]:
        assert "early [ms]" in output.getvalue()
        return fake_measurements("late")

    def failing_benchmark(bench: Workbench) -> list[Measurement]:
        raise error

    benchmarks: BenchmarkTable = {
        "early": lambda bench: fake_measurements("early"),
        "bad": failing_benchmark,
        "late": late_benchmark,
    }
    assert main([], as_json=False, console=Console(file=output), benchmarks=benchmarks) == code
    assert output.getvalue().count("reached") == 2 and "late [ms]" in output.getvalue()
    stderr = capsys.readouterr().err
    assert f"bad failed: {type(error).__name__}: {error}" in stderr
    assert main(["early", "bad"], as_json=True, benchmarks=benchmarks) == code
    document = json.loads(capsys.readouterr().out)
    assert [measurement["name"] for measurement in document["figures"]] == ["early [ms]"]
    assert document["failed"] == {"bad": f"{type(error).__name__}: {error}"}


def test_interrupt_still_prints_finished_measurements(capsys: pytest.CaptureFixture[str]) -> None:
    def interrupted_benchmark(bench: Workbench) -> list[Measurement]:
        raise KeyboardInterrupt

    benchmarks: BenchmarkTable = {"early": lambda bench: fake_measurements("early"), "long": interrupted_benchmark}
    with pytest.raises(KeyboardInterrupt):
        main([], as_json=True, benchmarks=benchmarks)
    assert len(json.loads(capsys.readouterr().out)["figures"]) == 1


def test_workbench_creates_fresh_testbed_per_call() -> None:
    with Workbench(lambda description, done, total: None) as bench:
        first = bench.make_testbed("vote", 1)
        assert bench.make_testbed("vote", 1).directory != first.directory


@pytest.mark.rest
def test_baseline_checkout_uses_its_own_modules(root: Path, tmp_path: Path) -> None:
    """The copy cannot simulate: it is no second look at this very tree."""
    with pytest.raises(UsageError, match="not a checkout"):
        simulator._compare_speed_with_checkout(tmp_path)
    for source_dir in ("firmware", "host", "testbed"):
        shutil.copytree(root / source_dir, tmp_path / source_dir, ignore=shutil.ignore_patterns("*.pyc.*"))
    (tmp_path / "host/brownout/labs/simulated/world.py").write_text("raise OSError('its own')", encoding="utf-8")
    with pytest.raises(RigError, match="OSError: its own"):
        simulator._measure_seeds_per_s([tmp_path / source_dir for source_dir in ("firmware", "host", "testbed")])
