"""Compares a run on boards with its simulation, and fits the simulator's delays to it.

The run's plan, with the same faults and operations, is simulated repeatedly with different times for a network hop and
for a board's work on a message. Distributions are compared by their two-sample Kolmogorov-Smirnov distance: 0 for equal
samples, 1 for samples that do not overlap. Must not write files, and must not fit anything without samples.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Any

from ..checkers.analysis.service.latency import operation_latencies_ms
from ..checkers.analysis.stats.distribution import percentile
from ..config.campaign.plan_file import parse_plan
from ..config.campaign.planner import Plan
from ..config.faults.kinds import KINDS
from ..config.rig.file import Rig
from ..config.rig.sim_timing import read_sim_timing
from ..errors import UsageError
from ..history.folder import load_history
from ..history.types import History
from ..labs.simulated import SimSpec, require_sim_spec
from ..labs.simulated.board import MAX_BOOT_JITTER_MS
from ..labs.simulated.runs import simulate
from ..measuring.metrics.fault_summary import list_samples
from ..measuring.metrics.figures import measure_run
from ..protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS, LOG_OPERATIONS
from ..util.toml_reader import TomlTable
from ..util.toml_writer import format_table
from .message_times import MessageLog, read_message_log

CONVERGENCE_SAMPLE_NAME = "gossip until all boards"
MESSAGE_SAMPLE_NAME = "messages from board to board"
MIN_SAMPLES = 10  # needed to fit a distribution
STEP_FACTORS = (2.0, 1.4, 1.15)  # the step size of each pass: a time is multiplied and divided by it
MAX_SIMULATIONS = 60
MIN_TIME_MS, MAX_TIME_MS = 0.001, 1000.0
LOG_FLOOR_MS = 0.1  # shorter times are rounded up to this before taking logarithms
START_FIGURES = {"boot_ms": "boot", "connect_ms": "join"}  # a key of [sim] -> the figure of faults that gives it
PERCENTILES = range(5, 100, 5)

DurationSamples = Mapping[str, Sequence[float]]  # name -> sorted milliseconds
Progress = Callable[[str, int, int], None]


@dataclass(frozen=True)
class SimDelays:
    """The fitted times. A hop takes low_ms plus up to spread_ms (uniform), or spread_ms on average (exponential)."""

    latency: str
    low_ms: float
    spread_ms: float
    work_ms: float

    @classmethod
    def from_spec(cls, spec: SimSpec) -> SimDelays:
        low_ms, high_ms = spec.latency_ms
        if spec.latency == "exponential":
            return cls("exponential", low_ms, high_ms, spec.work_ms)
        spread_ms = 0.0 if spec.latency == "constant" else high_ms - low_ms
        return cls("uniform", low_ms, spread_ms, spec.work_ms)

    @property
    def mean_hop_ms(self) -> float:
        """The mean time of a hop."""
        return self.low_ms + (self.spread_ms if self.latency == "exponential" else self.spread_ms / 2)

    def with_distribution(self, latency: str) -> SimDelays:
        """Switches to another latency distribution with the same mean."""
        if latency == self.latency:
            return self
        if latency == "uniform":
            return replace(self, latency=latency, spread_ms=2 * self.spread_ms)
        return replace(self, latency=latency, low_ms=self.mean_hop_ms / 3, spread_ms=2 * self.mean_hop_ms / 3)

    def scaled_by(self, factor: float, *names: str) -> SimDelays:
        """Multiplies the named times, or all if none is named."""

        def scaled_ms(name: str) -> float:
            time_ms: float = getattr(self, name)
            if names and name not in names:
                return time_ms
            return round(min(MAX_TIME_MS, max(MIN_TIME_MS, max(time_ms, MIN_TIME_MS) * factor)), 3)

        return replace(self, low_ms=scaled_ms("low_ms"), spread_ms=scaled_ms("spread_ms"), work_ms=scaled_ms("work_ms"))

    def apply_to_spec(self, spec: SimSpec) -> SimSpec:
        high_ms = self.spread_ms if self.latency == "exponential" else self.low_ms + self.spread_ms
        latency_ms = (self.low_ms, round(max(self.low_ms, high_ms), 3))  # a rig file lists the lower value first
        return replace(spec, latency=self.latency, latency_ms=latency_ms, work_ms=self.work_ms)


@dataclass(frozen=True)
class DistributionComparison:
    """One distribution on boards and in the simulator, before and after the fit."""

    name: str
    fitted_to: bool  # False if it has too few samples, and is only displayed
    samples: int
    median_ms: float
    samples_before: int
    median_before_ms: float | None
    distance_before: float
    samples_after: int
    median_after_ms: float | None
    distance_after: float


@dataclass(frozen=True)
class CalibrationResult:
    """before, after: the [sim] tables. tries: the number of simulations.

    left_out: the keys of START_FIGURES that the run has not measured.
    """

    before: SimSpec
    after: SimSpec
    comparisons: tuple[DistributionComparison, ...]
    tries: int
    left_out: tuple[str, ...] = ()


def kolmogorov_smirnov_distance(sample: Iterable[float], other_sample: Iterable[float]) -> float:
    """Returns the two-sample distance; 1 if exactly one sample is empty."""
    first, second = sorted(sample), sorted(other_sample)
    if not first or not second:
        return float(bool(first) != bool(second))
    return max(
        abs(bisect_right(first, value) / len(first) - bisect_right(second, value) / len(second))
        for value in {*first, *second}
    )


def read_reference_run(folder: Path) -> tuple[History, Plan]:
    """Raises UsageError if the run was simulated or is unfinished."""
    history = load_history(folder)
    if history.manifest.get("rung") == "sim":
        raise UsageError(f"{folder}: this run was simulated; calibrate takes a run on virtual or real boards")
    if "boards" not in history.plan or not history.manifest.get("finished"):
        raise UsageError(f"{folder}: this run did not finish; its times cannot be compared")
    return history, parse_plan(dict(history.plan))


def duration_samples(history: History) -> DurationSamples:
    """Returns all the durations that calibration compares, in milliseconds and sorted."""
    figures = measure_run(history)
    decisions = figures.decisions
    durations: dict[str, list[float]] = {
        "log operations": [],
        "gossip operations": [],
        "other operations": [],
        "decisions on the proposer's clock": [
            decision.proposer_ms for decision in decisions if decision.proposer_ms is not None
        ],
        "decisions until all voters": [
            decision.all_voters_ms for decision in decisions if decision.all_voters_ms is not None
        ],
        CONVERGENCE_SAMPLE_NAME: [spread.all.ms for spread in figures.spreads if not spread.all.is_unfinished],
    }
    for name, values in operation_latencies_ms(history).items():
        durations[f"{_operation_category(name)} operations"] += values
    return {name: sorted(values) for name, values in durations.items() if values}


def _list_samples(history: History, log: MessageLog | None) -> DurationSamples:
    message_times_ms = log.list_durations_ms(history) if log else []
    return {**duration_samples(history), **({MESSAGE_SAMPLE_NAME: message_times_ms} if message_times_ms else {})}


def _operation_category(operation: str) -> str:
    if operation in LOG_OPERATIONS:
        return "log"
    return "gossip" if operation in (*GOSSIP_OPERATIONS, *LOCAL_READ_OPERATIONS) else "other"


def calibrate(
    history: History, plan: Plan, rig: Rig, progress: Progress | None = None, folder: Path | None = None
) -> CalibrationResult:
    """Fits a simulated rig's times to a run. Raises UsageError for another kind of rig, or too few samples.

    folder: the run's, for its recording.
    """
    initial_spec = require_sim_spec(rig, "only simulated boards can be fitted")
    # Without clients, the time from board to board takes the place of the operations' latencies.
    measured_log = read_message_log(folder) if folder and not operation_latencies_ms(history) else None
    measured_samples = _list_samples(history, measured_log)
    fitted_names = [name for name, values in measured_samples.items() if len(values) >= MIN_SAMPLES]
    if not fitted_names:
        raise UsageError(f"too few samples to fit: it takes {MIN_SAMPLES} operations, decisions, updates or messages")
    start_times_ms = _measure_start_times_ms(history)
    rigs_spec, initial_spec = initial_spec, replace(initial_spec, **start_times_ms)
    simulated_plan = replace(plan, rig=rig.name, rung=rig.rung)
    samples_by_spec: dict[SimSpec, DurationSamples] = {}

    def simulated_samples(spec: SimSpec) -> DurationSamples:
        if spec not in samples_by_spec:
            log = MessageLog() if measured_log else None
            simulated = simulate(simulated_plan, replace(rig, place=spec), parts=log.create_factories if log else None)
            samples_by_spec[spec] = _list_samples(simulated.history, log)
            if progress is not None:
                progress("calibrate", min(len(samples_by_spec), MAX_SIMULATIONS - 1), MAX_SIMULATIONS)
        return samples_by_spec[spec]

    def mean_fit_error(delays: SimDelays) -> float:
        candidate_samples = simulated_samples(delays.apply_to_spec(initial_spec))
        return sum(_fit_error(measured_samples[name], candidate_samples.get(name, ())) for name in fitted_names) / len(
            fitted_names
        )

    fitted_spec = _fit_delays(
        initial_spec,
        _measured_to_simulated_ratio(measured_samples, simulated_samples(initial_spec), fitted_names),
        mean_fit_error,
        lambda: len(samples_by_spec) >= MAX_SIMULATIONS,
    )
    samples_before_and_after = simulated_samples(rigs_spec), simulated_samples(fitted_spec)
    comparisons = tuple(
        _compare_distribution(name, name in fitted_names, values, *samples_before_and_after)
        for name, values in measured_samples.items()
    )
    left_out = tuple(name for name in START_FIGURES if name not in start_times_ms)
    return CalibrationResult(rigs_spec, fitted_spec, comparisons, len(samples_by_spec), left_out)


def _measure_start_times_ms(history: History) -> dict[str, Any]:
    """The keys of START_FIGURES that the run has measured, with their medians."""
    rows = measure_run(history).fault_rows(())
    times_ms = {}
    for name, figure in START_FIGURES.items():
        samples = [sample.ms for sample in list_samples(rows, figure) if not sample.is_unfinished]
        if samples:
            added_ms = MAX_BOOT_JITTER_MS / 2 if figure == "boot" else 0.0
            times_ms[name] = round(max(0.0, median(samples) - added_ms), 1)
    return times_ms


def _fit_delays(
    initial_spec: SimSpec, median_ratio: float, fit_error: Callable[[SimDelays], float], should_stop: Callable[[], bool]
) -> SimSpec:
    """Adjusts one time after another in ever smaller steps, from the best of several starting points.

    The starting points are the rig's own times, all times scaled by the ratio of medians, and only the work time scaled
    by its square. Work and hops have much the same effect, so the fit may not separate them.
    """
    initial_delays = SimDelays.from_spec(initial_spec)
    if fit_error(initial_delays) == 0:
        return initial_spec
    scaled_starts = initial_delays.scaled_by(median_ratio), initial_delays.scaled_by(median_ratio**2, "work_ms")
    candidates = [
        delays.with_distribution(latency) for delays in scaled_starts for latency in ("uniform", "exponential")
    ]
    best = min((initial_delays, *candidates), key=fit_error)
    for factor in STEP_FACTORS:
        has_improved = True
        while has_improved and not should_stop():
            has_improved = False
            for name in ("low_ms", "spread_ms", "work_ms"):
                for candidate in (best.scaled_by(factor, name), best.scaled_by(1 / factor, name)):
                    if not should_stop() and fit_error(candidate) < fit_error(best):
                        best, has_improved = candidate, True
                        break
    return best.apply_to_spec(initial_spec) if best != initial_delays else initial_spec


def _measured_to_simulated_ratio(measured: DurationSamples, simulated: DurationSamples, names: Sequence[str]) -> float:
    """Returns how many times longer things took on boards. Ignores gossip, which mostly waits for its period."""
    comparable_names = [name for name in names if name != CONVERGENCE_SAMPLE_NAME and name in simulated]
    log_ratios = [_log_ratio(median(measured[name]), median(simulated[name])) for name in comparable_names]
    return math.exp(sum(log_ratios) / len(log_ratios)) if log_ratios else 1.0


def _log_ratio(time_ms: float, other_ms: float) -> float:
    return math.log(max(time_ms, LOG_FLOOR_MS) / max(other_ms, LOG_FLOOR_MS))


def _fit_error(measured: Sequence[float], simulated: Sequence[float]) -> float:
    """The objective of the fit: the KS distance plus the gap between percentiles, since samples may not overlap."""
    if not simulated:
        return 2.0
    log_gaps = [
        abs(_log_ratio(percentile(measured, percent), percentile(simulated, percent))) for percent in PERCENTILES
    ]
    return kolmogorov_smirnov_distance(measured, simulated) + min(1.0, sum(log_gaps) / len(log_gaps))


def _compare_distribution(
    name: str, is_fitted: bool, measured: Sequence[float], before: DurationSamples, after: DurationSamples
) -> DistributionComparison:
    samples_before, samples_after = before.get(name, ()), after.get(name, ())
    return DistributionComparison(
        name,
        is_fitted,
        len(measured),
        round(median(measured), 3),
        len(samples_before),
        round(median(samples_before), 3) if samples_before else None,
        round(kolmogorov_smirnov_distance(measured, samples_before), 3),
        len(samples_after),
        round(median(samples_after), 3) if samples_after else None,
        round(kolmogorov_smirnov_distance(measured, samples_after), 3),
    )


def _calibration_path(rig_file: str) -> Path:
    return Path(rig_file).with_suffix(".calibration.toml")


def format_saved_delays(rig_file: str, spec: SimSpec) -> tuple[Path, str]:
    """The file beside a rig's own that keeps its fitted times for `shrink --rig`, and that file's text."""
    delays = {name: getattr(spec, name) for name in ("latency", "latency_ms", "work_ms")}
    return _calibration_path(rig_file), format_table("[sim]", delays)


def read_saved_delays(rig_file: str) -> SimSpec | None:
    """None if no run on that rig has been calibrated."""
    path = _calibration_path(rig_file)
    return SimSpec(**read_sim_timing(TomlTable.read(path).get_table("sim"))) if path.is_file() else None


def calibrated_rig_text(rig: Rig, spec: SimSpec, comment: str) -> str:
    """Returns the text of a rig file with this [sim] table."""
    names = (name for name in SimSpec.__dataclass_fields__ if name not in ("model", "pace_of"))
    sim_table = {name: getattr(spec, name) for name in names}
    rig_table = {"name": "calibrated", "bed": rig.bed, "description": comment[:400]}
    support = {kind: str(rig.support[kind]) for kind in KINDS if kind in rig.support}
    return "\n".join(
        (format_table("[rig]", rig_table), format_table("[sim]", sim_table), format_table("[faults]", support))
    )
