"""Estimates of virtual boards' clocks against the truth that boot ROMs note, while clocks and links misbehave."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.cli.benchmarks.clocks import BOOT_STARTS_QUERY, compare_readings_with_estimates, run_with_clock_readings
from brownout.measuring.metrics.run_database import RunDatabase

CAMPAIGN = """
[campaign]
name = "offsets"
duration_s = 9.0
voters = 4

[workload]
clients = 4
operations_per_s = 40.0

[[fault]]
kind = "delay"
select = ["b1"]
ms = 150
at_s = 1.0
for_s = 4.0

[[fault]]
kind = "drift"
select = ["b2"]
ppm = 200_000
at_s = 1.5
for_s = 2.0

[[fault]]
kind = "jump"
select = ["b3"]
ms = 3000
at_s = 4.0

[[fault]]
kind = "cut"
select = ["b4"]
at_s = 5.0
for_s = 0.8
"""


@pytest.mark.long  # `brownout benchmark clocks` measures the same
@pytest.mark.system
@pytest.mark.timeout(120)
def test_99_percent_of_offsets_are_within_bound(tmp_path: Path) -> None:
    campaign_file = tmp_path / "offsets.toml"
    campaign_file.write_text(CAMPAIGN)
    folder, samples = run_with_clock_readings(str(campaign_file), tmp_path / "runs")
    with RunDatabase(folder) as database:
        estimates = compare_readings_with_estimates(samples, database.clocks, database.fetch_rows(BOOT_STARTS_QUERY))
    # The faults of b2 and b3 falsify their clocks, so no bound may be claimed for those.
    assert len(estimates) >= 30 and {estimate.board for estimate in estimates} == {"b1", "b4"}
    out_of_bound = [estimate for estimate in estimates if not estimate.is_inside_bound]
    assert len(out_of_bound) <= 0.01 * len(estimates), out_of_bound
    steady_clock_bounds_ns = sorted(estimate.bound_ns for estimate in estimates)
    assert steady_clock_bounds_ns[len(steady_clock_bounds_ns) // 2] < 100_000_000, (
        "a bound that is wide enough for anything would say nothing"
    )
