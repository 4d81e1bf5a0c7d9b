"""Reads the metrics of stored runs for `compare`, so that all of them follow one definition. Must not judge.

Earlier releases differ in two ways. Their median of an even number of values was the lower of the two in the middle.
And they ended a fault at its record `healed`, which on boards, and for a flapping link, came after its true end.
A run that has its folder is measured again. A simulated run of a study has none, so the other runs are brought to its
median, which every study stores beside the usual one. What still cannot be compared is left out.

Later releases also summarised faults in another way (earlier_summaries.py). Every study now stores both summaries, so
that it can be compared with theirs. The same holds for the downtime, which they also took from quiet heals.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.own_metrics import SAMPLE_COUNT
from ...checkers.analysis.stats.distribution import UNKNOWN_ERROR, Duration, Figure
from ...checkers.analysis.timeline.run_index import FLAPPING_LINK_KINDS
from ...history.documents import read_manifest, read_verdict
from ...history.failed_test import TEST_FAILED, read_failed_test
from ...history.folder import MANIFEST, VERDICT
from ...history.study_folder import (
    EARLIER_SUMMARIES,
    ERRORS,
    LOWER_MEDIANS,
    MARK_COLUMNS,
    SCHEDULED_DOWNTIMES,
    SLOW_TAILS,
)
from ...subject_table import find_subject
from ..degradation.costs import measure_costs
from ..metrics.fault_summary import FaultRow, is_downtime, list_own_faults, set_aside_loaded_heals
from ..metrics.figures import RunFigures
from ..metrics.kind_metrics import summarise_scheduled_downtimes
from ..metrics.metric_table import find_metric, list_kind_metrics, metric_label, name_statistic
from ..metrics.run_database import RunDatabase
from ..metrics.traffic import measure_traffic
from .earlier_summaries import is_fault_summary, summarise_as_earlier
from .kept_metrics import keep_metrics, read_kept_metrics
from .long_run_summary import name_main_downtime, summarise_long_run, summarise_verdict
from .run_summary import (
    LowerMedians,
    add_own_lower_medians,
    add_own_tails,
    list_lower_medians,
    list_tails,
    read_own_metrics,
    round_figure,
    summarise_run,
)
from .samples import Samples, list_run_samples

# The metrics that count from the beginning or the end of a fault.
DATED_METRICS = frozenset(
    (
        *("store_catch_up_ms", "log_catch_up_ms", "own_catch_up_ms", "longest_catch_up_ms", "fault_spread_ms"),
        *("downtime_ms", "log_downtime_ms", "gossip_downtime_ms", "longest_downtime_ms"),
    )
)
LOWER_MEDIAN_NOTE = (
    "some runs were measured by an earlier release, and their medians cannot be computed again. So all groups use its"
    " median of a run, the lower of two middle values; repeat those runs to get the usual one"
)
NO_KINDS_NOTE = "kinds of fault cannot be compared, since the runs of the earlier release do not tell them apart"
EARLIER_SUMMARY_NOTE = (
    "some runs were measured by an earlier release. So all groups use its catch-up and downtime, which count faults"
    " that left nothing to catch up on, and the clients' waits; repeat those runs to get today's"
)
OTHER_SUMMARY_NOTE = (
    "catch-up and downtime cannot be compared: an earlier release summarised them in another way, and some runs are"
    " too long to be measured again"
)
SCHEDULED_DOWNTIME_NOTE = (
    "some runs were measured by an earlier release. So all groups use its downtime, which a quiet heal can hide;"
    " repeat those runs to get today's"
)
LATE_DATES_NOTE = (
    "catch-up and downtime cannot be compared: an earlier release dated the faults of some runs too late, and those"
    " runs cannot be measured again"
)


@dataclass
class StoredMetrics:
    """The metrics of one run, and what is known about their definition."""

    figures: dict[str, Figure]
    lower_medians: LowerMedians = field(default_factory=dict)  # of those whose usual median differs from it
    earlier_names: set[str] = field(default_factory=set)  # those that have the earlier median
    has_kinds: bool = True  # whether it has the metrics of each kind of fault
    is_dated_late: bool = False
    has_earlier_summaries: bool = False  # `figures` has its faults summarised as earlier releases did
    earlier_summaries: Mapping[str, Figure] | None = None  # otherwise those summaries, if they are known
    has_scheduled_downtimes: bool = False  # `figures` has the downtimes of all heals of the schedule, quiet or not
    scheduled_downtimes: Mapping[str, Figure] = field(default_factory=dict)  # otherwise those downtimes
    own_details: Mapping[str, Any] = field(default_factory=dict)  # about the metrics of a user's check
    tails: Mapping[str, float] = field(default_factory=dict)  # the slow tails that `figures` lacks
    samples: Samples = field(default_factory=dict)  # without faults, unless these have today's definitions
    fault_counts: Mapping[str, int] = field(default_factory=dict)  # kind -> how many were judged
    verdict: str = "none"
    catches_up_like_log: bool = False  # its one catch-up is stored as the store's, but belongs beside the log's

    def list_figures(self) -> dict[str, Figure]:
        """Its figures, and their slow tails. A tail has the error and the marks of its median."""
        tails = {
            name_statistic(name): figure._replace(value=self.tails[name_statistic(name)])
            for name, figure in self.figures.items()
            if name_statistic(name) in self.tails
        }
        return tails | self.figures


def read_run_metrics(folder: Path, *, prefers_verdict: bool = False) -> StoredMetrics:
    """Measures a run from its folder. Only its verdict has the metrics of a user's check, and those of a long run.

    prefers_verdict: a run that was judged in pieces is not analysed again, even if it fits into memory.
    """
    verdict: Mapping[str, Any] = read_verdict(folder, verify=False) if (folder / VERDICT).exists() else {}
    own_values, own_details = read_own_metrics(verdict.get("checks", ()))
    is_verdict_enough = prefers_verdict and "pieces" in verdict and "costs" in verdict["metrics"]
    if values := summarise_verdict(verdict["metrics"]) if is_verdict_enough else summarise_long_run(folder):
        metrics = _read_long_run(values, verdict["metrics"])
    elif kept := read_kept_metrics(folder):
        metrics = StoredMetrics(**kept)
    else:
        with RunDatabase(folder) as database:
            figures = database.figures
            metrics = _measure_run(figures, measure_traffic(database), measure_costs(figures.run))
    metrics.verdict = str(verdict.get("verdict", "none"))
    if metrics.verdict != "invalid" and read_failed_test(folder) is not None:
        metrics.verdict = TEST_FAILED
    metrics.tails = add_own_tails(metrics.tails, own_details)
    metrics.figures |= own_values
    metrics.lower_medians = add_own_lower_medians(metrics.lower_medians, own_values, own_details)
    metrics.own_details = own_details
    metrics.catches_up_like_log = _catches_up_like_log(folder)
    for name, details in own_details.items():
        if "quantiles" in details and SAMPLE_COUNT not in details:
            metrics.earlier_names.add(name)
    return metrics


def _read_long_run(figures: dict[str, Figure], stored: Mapping[str, Any]) -> StoredMetrics:
    """stored: the `metrics` of its verdict."""
    metrics, rows = StoredMetrics(figures), set_aside_loaded_heals(stored["faults"])
    metrics.is_dated_late = any("lasted_error_ms" not in row for row in stored["faults"])
    metrics.has_earlier_summaries = any("states" not in row for row in stored["faults"])
    if metrics.is_dated_late or metrics.has_earlier_summaries:
        rows = []
    _add_samples(metrics, rows, name_main_downtime(stored), stored.get("costs"))
    return metrics


def keep_run_metrics(
    folder: Path, figures: RunFigures, traffic: Mapping[str, Any] | None, costs: Mapping[str, Any] | None
) -> None:
    """For the report, which has measured most of this already."""
    metrics = _measure_run(figures, traffic, costs)
    names = ("figures", "lower_medians", "earlier_summaries", "scheduled_downtimes", "tails", "samples", "fault_counts")
    keep_metrics(folder, {name: getattr(metrics, name) for name in names})


def _measure_run(
    figures: RunFigures, traffic: Mapping[str, Any] | None, costs: Mapping[str, Any] | None
) -> StoredMetrics:
    """All that does not come from the run's verdict."""
    metrics = StoredMetrics(
        summarise_run(figures, traffic, costs), list_lower_medians(figures), tails=list_tails(figures)
    )
    metrics.earlier_summaries = summarise_as_earlier(figures)
    _add_samples(metrics, figures.study_fault_rows, figures.main_downtime, costs)
    return metrics


def _add_samples(
    metrics: StoredMetrics, rows: Sequence[FaultRow], main_downtime: str, costs: Mapping[str, Any] | None
) -> None:
    metrics.samples = list_run_samples(rows, main_downtime, costs["stretches"] if costs else {})
    metrics.fault_counts = Counter(row["kind"] for row in list_own_faults(rows) if row["is_judged"])
    scheduled_downtimes = summarise_scheduled_downtimes(rows, main_downtime)
    metrics.scheduled_downtimes = {name: round_figure(figure) for name, figure in scheduled_downtimes.items()}


def _catches_up_like_log(folder: Path) -> bool:
    """That is so if only the clients' reads show what the boards hold, as with a server."""
    if not (folder / MANIFEST).exists():
        return False
    subject = find_subject(read_manifest(folder))
    return not (subject.is_seen_from_outside or subject.reports_state)


def read_row_metrics(study_folder: Path, row: Mapping[str, Any], own_names: Container[str]) -> StoredMetrics:
    """The metrics of one row of a study's table of runs."""
    marked_names = [(row.get(column) or "").split() for column in MARK_COLUMNS]
    errors_ms = json.loads(row.get(ERRORS) or "{}")
    figures = {}
    for name, value in row.items():
        if value is not None and (name in own_names or metric_label(name)):
            is_lower_bound, is_uncertain, is_upper_bound = (name in names for names in marked_names)
            error_ms = errors_ms.get(name, UNKNOWN_ERROR)
            figures[name] = Figure(value, is_lower_bound, is_uncertain, is_upper_bound, error_ms)
    lower_medians = json.loads(row.get(LOWER_MEDIANS) or "{}")
    earlier_summaries = json.loads(row.get(EARLIER_SUMMARIES) or "null")
    if earlier_summaries is not None or not figures:
        earlier_figures = {name: Figure(*entry) for name, entry in (earlier_summaries or {}).items()}
        metrics = StoredMetrics(figures, lower_medians, earlier_summaries=earlier_figures)
        metrics.tails = json.loads(row.get(SLOW_TAILS) or "{}")
        scheduled = json.loads(row.get(SCHEDULED_DOWNTIMES) or "null")
        metrics.has_scheduled_downtimes = scheduled is None and bool(figures)
        metrics.scheduled_downtimes = {
            name: Figure(*Duration.from_json(one)) for name, one in (scheduled or {}).items()
        }
        metrics.catches_up_like_log = bool(row.get("folder")) and _catches_up_like_log(study_folder / row["folder"])
        return metrics

    # An earlier release wrote this row.
    if row["folder"] and (study_folder / row["folder"] / MANIFEST).exists():
        return read_run_metrics(study_folder / row["folder"])
    if LOWER_MEDIANS in row:
        return StoredMetrics(figures, lower_medians, has_earlier_summaries=True)
    # A simulated run gets a folder only if it is not valid, so a valid one that has lost its folder ran on boards.
    ran_on_boards = bool(row["folder"]) and row["verdict"] == "valid"
    return StoredMetrics(
        figures, earlier_names=set(figures), has_kinds=False, is_dated_late=ran_on_boards, has_earlier_summaries=True
    )


def _align_summaries(runs: Sequence[StoredMetrics], own_names: Container[str]) -> list[str]:
    """If some runs have only the earlier summaries of their faults, gives those to all. Returns notes."""
    names = {name for run in runs for name in run.figures if is_fault_summary(name) and name not in own_names}
    later_runs = [run for run in runs if not run.has_earlier_summaries]
    names |= {name for run in later_runs for name in run.earlier_summaries or () if name not in own_names}
    if not names or len(later_runs) in (0, len(runs)):
        return []
    are_known = all(run.earlier_summaries is not None for run in later_runs)
    for run in later_runs if are_known else runs:
        run.figures = {name: figure for name, figure in run.figures.items() if name not in names}
        if are_known:
            run.figures |= {name: figure for name, figure in (run.earlier_summaries or {}).items() if name in names}
    return [EARLIER_SUMMARY_NOTE if are_known else OTHER_SUMMARY_NOTE]


def _align_downtimes(runs: Sequence[StoredMetrics], own_names: Container[str]) -> list[str]:
    """If some runs have only the downtimes of their schedule, gives those to all. Returns notes."""
    if not any(run.has_scheduled_downtimes for run in runs):
        return []

    def is_ours(name: str) -> bool:
        metric = find_metric(name)
        return metric is not None and is_downtime(metric.figure) and name not in own_names

    notes = []
    for run in (run for run in runs if not (run.has_scheduled_downtimes or run.has_earlier_summaries)):
        current = {name: figure for name, figure in run.figures.items() if is_ours(name)}
        scheduled = {name: figure for name, figure in run.scheduled_downtimes.items() if is_ours(name)}
        if {name: one.value for name, one in current.items()} != {name: one.value for name, one in scheduled.items()}:
            run.figures = {name: figure for name, figure in run.figures.items() if name not in current} | scheduled
            notes = [SCHEDULED_DOWNTIME_NOTE]
    for run in runs if notes else ():  # the tails of that definition are not stored
        run.tails = {name: value for name, value in run.tails.items() if not is_ours(name)}
    return notes


def align_definitions(runs: Sequence[StoredMetrics], own_names: Container[str]) -> list[str]:
    """Changes the figures of these runs so that each metric has one definition. Returns what the user should know."""
    notes = _align_downtimes(runs, own_names) + _align_summaries(runs, own_names)
    earlier_names = {name for run in runs for name in run.earlier_names}
    if earlier_names:
        notes.append(LOWER_MEDIAN_NOTE)
    for run in runs:
        for name in earlier_names & run.lower_medians.keys() & run.figures.keys():
            value, is_lower_bound = run.lower_medians[name]
            run.figures[name] = run.figures[name]._replace(value=value, is_lower_bound=is_lower_bound)

    names = {name for run in runs for name in run.figures if name not in own_names}
    kind_names = names & list_kind_metrics().keys()
    lacks_kinds = not all(run.has_kinds for run in runs)
    has_flaps = any(list_kind_metrics()[name][1] in FLAPPING_LINK_KINDS for name in kind_names)
    has_mixed_dates = len({run.is_dated_late for run in runs}) > 1 or (lacks_kinds and has_flaps)
    left_out: set[str] = set()
    if has_mixed_dates and names & DATED_METRICS:
        left_out = kind_names | (names & DATED_METRICS)
        notes.append(LATE_DATES_NOTE)
    elif lacks_kinds and kind_names:
        left_out = kind_names
        notes.append(NO_KINDS_NOTE)
    for run in runs:
        run.figures = {name: figure for name, figure in run.figures.items() if name not in left_out}
    return notes
