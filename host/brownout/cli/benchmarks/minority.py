"""Measures what clients lose while a minority of five voters is down. absence.py measures the first seconds of that."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ... import load_rig, plan, simulate
from ...checkers.analysis.stats.distribution import percentile
from ...config.campaign.file import parse_campaign
from ...errors import RigError
from ...history.types import Operation, Outcome
from ...util.toml_reader import TomlTable
from .absence import ABSENCES, measure_absence
from .measurements import Measurement
from .workbench import Workbench

SEEDS = range(1, 11)
CUT_AT_S = 31.0
WINDOW_S = 30.0  # the length of both periods that are compared
DETECTION_S = 5.0
# two in a row are the worst case: one height may meet both as proposers
DOWN_BOARDS_BY_CASE = {"one": ("b2",), "two": ("b2", "b3")}


def measure(workbench: Workbench) -> list[Measurement]:
    workbench.progress("simulated runs with a minority down", 0, 1)
    measurements = []
    for absence in ABSENCES:
        measurements += measure_absence(absence, SEEDS)
    for name, boards in DOWN_BOARDS_BY_CASE.items():
        measurements += measure_minority_outage(name, boards, SEEDS)
    return measurements


def measure_minority_outage(case_name: str, boards: Sequence[str], seeds: Iterable[int]) -> list[Measurement]:
    """Returns throughput and latency while `boards` are off, each beside its value before the cut."""
    latencies_before_ms: list[float] = []
    latencies_during_ms: list[float] = []
    seeds = list(seeds)
    for seed in seeds:
        operations = _simulate_outage(boards, seed)
        latencies_before_ms += _window_latencies_ms(operations, CUT_AT_S - WINDOW_S)
        latencies_during_ms += _window_latencies_ms(operations, CUT_AT_S + DETECTION_S)
    total_window_s, case_label, baseline_label = (
        WINDOW_S * len(seeds),
        f"{case_name} of five voters down",
        "before the cut",
    )
    rate_during, rate_before = len(latencies_during_ms) / total_window_s, len(latencies_before_ms) / total_window_s
    p90_during_ms, p90_before_ms = (
        percentile(sorted(latencies_during_ms), 90),
        percentile(sorted(latencies_before_ms), 90),
    )
    return [
        Measurement.from_values(
            f"operations completed, {case_label}", rate_during, "/s", 0.9, (baseline_label, rate_before), at_least=True
        ),
        Measurement.from_values(
            f"90th percentile of latency, {case_label}", p90_during_ms, "ms", 3.0, (baseline_label, p90_before_ms)
        ),
    ]


def _simulate_outage(boards: Sequence[str], seed: int) -> list[Operation]:
    outage_s = DETECTION_S + WINDOW_S
    campaign_table = {
        "campaign": {"name": "minority", "duration_s": CUT_AT_S + outage_s + 5.0, "voters": 5},
        "workload": {"clients": 3, "operations_per_s": 20.0, "rumours_per_s": 0.0},
        "fault": [{"kind": "cut", "select": list(boards), "at_s": CUT_AT_S, "for_s": outage_s}],
    }
    rig = load_rig("sim")
    run = simulate(plan(parse_campaign(TomlTable(campaign_table, "bench")), rig, seed), rig)
    if run.verdict != "valid":
        raise RigError(f"the run with {', '.join(boards)} down is {run.verdict} for seed {seed}")
    return run.history.operations


def _window_latencies_ms(operations: Iterable[Operation], from_s: float) -> list[float]:
    """The latency of each operation that began in the window and was decided, even as a mismatch."""
    return [
        (operation.finished_ns - operation.invoked_ns) / 1e6
        for operation in operations
        if operation.finished_ns is not None
        and (operation.outcome is Outcome.OK or operation.status == "mismatch")
        and from_s <= operation.invoked_ns / 1e9 < from_s + WINDOW_S
    ]
