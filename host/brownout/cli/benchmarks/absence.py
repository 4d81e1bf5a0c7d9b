"""Measures what clients notice when a minority of five voters goes without warning. Times are simulated."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from ... import load_rig, plan, simulate
from ...checkers.analysis.stats.distribution import percentile
from ...config.campaign.file import Campaign, parse_campaign
from ...errors import RigError
from ...measuring.metrics.fault_summary import FAULT_WRITE, list_samples
from ...measuring.metrics.figures import measure_run
from ...util.toml_reader import TomlTable
from .measurements import Measurement

FAULTS_PER_RUN = 5
FAULT_PERIOD_S = 6.0
FAULT_LENGTH_S = 3.0  # about as long as membership takes to declare a death
MAX_MEDIAN_DOWNTIME_MS = 60.0
MAX_SLOWDOWN = 2.0


@dataclass(frozen=True)
class Absence:
    """A kind of fault, and the target for the 90th percentile of its downtime."""

    name: str
    fault: Mapping[str, Any]
    max_p90_ms: float


ABSENCES = (
    Absence("a power cut", {"kind": "cut", "select": "one"}, 150.0),
    Absence("a split", {"kind": "split", "shape": "majority-minority"}, 450.0),
)


def measure_absence(absence: Absence, seeds: Iterable[int]) -> list[Measurement]:
    """Returns the median downtime, its 90th percentile, and the median write during a fault beside a calm one."""
    rig = load_rig("sim")
    downtimes_ms: list[float] = []
    fault_writes_ms: list[float] = []
    calm_writes_ms: list[float] = []
    for seed in seeds:
        run = simulate(plan(_make_campaign(absence), rig, seed), rig, traced=False)
        if run.verdict != "valid":
            raise RigError(f"the run with {absence.name} is {run.verdict} for seed {seed}")
        figures = measure_run(run.history)
        downtimes_ms += [downtime.ms for downtime in list_samples(figures.study_fault_rows, "log downtime")]
        fault_writes_ms += [write.ms for write in list_samples(figures.study_fault_rows, FAULT_WRITE)]
        calm_writes_ms += [write.ms for write in figures.calm_writes()]
    name = f"downtime after {absence.name}"
    p90_ms = percentile(sorted(downtimes_ms), 90)
    calm = ("a baseline write", calm_writes_ms)
    return [
        Measurement.from_values(name, downtimes_ms, "ms", MAX_MEDIAN_DOWNTIME_MS),
        Measurement.from_values(
            f"{name}, 90th percentile", p90_ms, "ms", absence.max_p90_ms, samples=len(downtimes_ms)
        ),
        Measurement.from_values(f"median write during {absence.name}", fault_writes_ms, "ms", MAX_SLOWDOWN, calm),
    ]


def _make_campaign(absence: Absence) -> Campaign:
    faults = []
    for number in range(FAULTS_PER_RUN):
        faults.append(
            {**absence.fault, "at_s": 2.0 + number * FAULT_PERIOD_S, "for_s": FAULT_LENGTH_S, "jitter_s": 0.5}
        )
    document = {
        "campaign": {"name": "absence", "duration_s": 2.0 + FAULTS_PER_RUN * FAULT_PERIOD_S, "voters": 5},
        "workload": {"clients": 3, "operations_per_s": 20.0, "rumours_per_s": 0.0, "mix": {"put": 1}},
        "fault": faults,
    }
    return parse_campaign(TomlTable(document, "bench"))
