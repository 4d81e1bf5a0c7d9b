"""Measures how often the true offset of a virtual board's clock lies within the bound that the analysis gives.

All boards run on this machine, and their boot ROM can record a reading of the board's clock together with the
machine's. That gives the true offset, even under clock faults. Must not use it for an estimate.
"""

from __future__ import annotations

import bisect
from dataclasses import dataclass
from pathlib import Path

from ... import load_campaign, load_rig, plan
from ...checkers.analysis.timeline.clocks import ClockWindow
from ...execution.session import RunSession
from ...history.folder import RunFolder
from ...labs.kinds import open_testbed
from ...labs.testbed import Testbed
from ...labs.virtual.switches import VirtualConditions
from ...measuring.metrics.run_database import RunDatabase
from .measurements import Measurement, SampleSummary
from .workbench import Workbench

SEED = 1
MIN_INSIDE_PERCENT = 99.0
BOOT_MARGIN_NS = 200_000_000  # a reading this close before a boot may belong to the previous boot
BOOT_STARTS_QUERY = "SELECT board, boot, min(received_ns - now_ms * 1000000) FROM events GROUP BY ALL"
# Delays and losses affect MQTT but not the telemetry on the cables, so latency differs between the two directions.
DELAYED_CAMPAIGN = """
[campaign]
name = "clocks-delayed"
duration_s = 16.0
voters = 5

[workload]
clients = 6
operations_per_s = 60.0

[[fault]]
kind = "delay"
select = ["b1", "b2"]
ms = 120
at_s = 2.0
for_s = 6.0

[[fault]]
kind = "loss"
select = ["b3"]
percent = 30
at_s = 3.0
for_s = 4.0

[[fault]]
kind = "cut"
select = ["b4"]
at_s = 9.0
for_s = 0.8

[[fault]]
kind = "delay"
select = ["b5"]
ms = 400
at_s = 11.0
for_s = 3.0
"""


@dataclass(frozen=True)
class BoardClockReading:
    """A reading of a board's clock, and the time of the run at which it was taken."""

    board: str
    at_ns: int
    board_time_ms: int


@dataclass(frozen=True)
class OffsetComparison:
    """The error of the estimate at one reading, and the bound that the analysis gave for it."""

    board: str
    error_ns: int
    bound_ns: int

    @property
    def is_inside_bound(self) -> bool:
        return abs(self.error_ns) <= self.bound_ns


def measure(workbench: Workbench) -> list[Measurement]:
    delayed_file = workbench.folder / "clocks-delayed.toml"
    delayed_file.write_text(DELAYED_CAMPAIGN, encoding="utf-8")
    measurements = []
    for name in (str(delayed_file), "clocks"):
        workbench.progress(f"reading clocks, {Path(name).stem}", 0, 1)
        folder, readings = run_with_clock_readings(name, workbench.folder / "clocks")
        with RunDatabase(folder) as database:
            comparisons = compare_readings_with_estimates(
                readings, database.clocks, database.fetch_rows(BOOT_STARTS_QUERY)
            )
        measurements.append(_bound_coverage_measurement(Path(name).stem, comparisons, len(readings)))
    return measurements


def _bound_coverage_measurement(name: str, comparisons: list[OffsetComparison], reading_count: int) -> Measurement:
    inside_count = sum(comparison.is_inside_bound for comparison in comparisons)
    error_summary = SampleSummary.from_values([abs(comparison.error_ns) / 1e6 for comparison in comparisons])
    bound_summary = SampleSummary.from_values([comparison.bound_ns / 1e6 for comparison in comparisons])
    name = f"true offsets inside the bound, {name}"
    note = (
        f"{inside_count} of {len(comparisons)} readings,"
        f" {reading_count - len(comparisons)} more without a bound or near a boot; "
        f"error {error_summary.median:.1f} ms (p99 {error_summary.p99:.0f}),"
        f" bound {bound_summary.median:.1f} ms (p99 {bound_summary.p99:.0f})"
    )
    inside_percent = 100 * inside_count / len(comparisons)
    return Measurement.from_values(
        name, inside_percent, "%", MIN_INSIDE_PERCENT, samples=len(comparisons), at_least=True, note=note
    )


def run_with_clock_readings(campaign: str, runs_folder: Path) -> tuple[Path, list[BoardClockReading]]:
    """Runs a campaign on virtual boards, reading their clocks a few times a second. Returns (folder, readings)."""
    rig = load_rig("virtual")
    run_plan = plan(load_campaign(campaign), rig, SEED)
    folder = RunFolder.create(runs_folder, run_plan.campaign, SEED)
    folder.write_plan(run_plan.to_document())
    testbed = open_testbed(run_plan, rig, folder.path.absolute())
    assert isinstance(testbed, Testbed)
    # by time, because a board without power keeps returning its last reading
    readings: dict[tuple[str, int], BoardClockReading] = {}

    def read_clocks(what: str, done: int, total: int) -> None:
        if what.startswith("campaign "):
            assert isinstance(testbed.conditions, VirtualConditions)
            for board, (monotonic_ns, board_time_ms) in testbed.conditions.sample_clocks(testbed.names).items():
                readings[board, monotonic_ns] = BoardClockReading(
                    board, monotonic_ns - testbed.started_ns, board_time_ms
                )

    RunSession(run_plan, rig, folder, testbed, read_clocks).run()
    return folder.path, list(readings.values())


def compare_readings_with_estimates(
    readings: list[BoardClockReading], windows: list[ClockWindow], boots: list[tuple[str, int, int]]
) -> list[OffsetComparison]:
    """Compares each reading with its estimate. boots: (board, boot, time in ns at or just after its clock began)."""
    comparisons = []
    for reading in readings:
        boot_starts = sorted((at_ns, boot) for board, boot, at_ns in boots if board == reading.board)
        if any(at_ns - BOOT_MARGIN_NS < reading.at_ns <= at_ns for at_ns, _ in boot_starts):
            continue
        boot_index = bisect.bisect_right(boot_starts, (reading.at_ns, 1 << 62)) - 1
        if boot_index < 0:
            continue
        boot = boot_starts[boot_index][1]
        boot_windows = [
            window
            for window in windows
            if (window.board, window.boot) == (reading.board, boot) and window.from_ms <= reading.board_time_ms
        ]
        window = max(boot_windows, key=lambda window: window.from_ms, default=None)
        if window is not None and window.bound_ns is not None:
            error_ns = window.base_ns + reading.board_time_ms * 1_000_000 - reading.at_ns
            comparisons.append(OffsetComparison(reading.board, error_ns, window.bound_ns))
    return comparisons
