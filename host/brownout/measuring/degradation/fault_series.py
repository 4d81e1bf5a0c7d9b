"""Takes from a run's table of faults the series in which recovery_patterns.py looks for patterns. Must not measure.

A series is one figure of one kind of fault, in the order of the night.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median
from typing import NamedTuple

from ...checkers.analysis.stats.distribution import Duration
from ..metrics.fault_summary import RECOVERY, RECOVERY_PARTS, FaultRow, group_by_kind, read_sample

DOWNTIMES = ("log downtime", "gossip downtime")
OUTAGE_SHARE = 0.8  # a downtime that is this share of its fault's length has lasted as long as the fault


class Case(NamedTuple):
    row: FaultRow
    duration: Duration


class Series(NamedTuple):
    """figure: a key of RECOVERY_PARTS, or a figure of faults. kind: empty if the cases are of several kinds.

    is_beyond_fault: the times are the part of a downtime that exceeds its fault's length.
    """

    figure: str
    kind: str
    cases: Sequence[Case]
    is_beyond_fault: bool = False


def list_series(rows: Sequence[FaultRow]) -> list[Series]:
    rows_by_kind = group_by_kind(sorted(rows, key=lambda row: row["began_s"]))
    all_series = []
    for figure in (*RECOVERY_PARTS, *DOWNTIMES):
        for kind, kind_rows in rows_by_kind.items():
            if cases := list_cases(kind_rows, figure):
                series = Series(figure, kind, cases)
                all_series.append(_subtract_lengths(series) if figure in DOWNTIMES else series)
    return all_series


def list_cases(rows: Sequence[FaultRow], figure: str) -> list[Case]:
    return _select_telling(list(_iter_cases(rows, figure)))


def _iter_cases(rows: Sequence[FaultRow], figure: str) -> Iterator[Case]:
    for row in rows:
        sample = read_sample(row, RECOVERY if figure in RECOVERY_PARTS else figure)
        if sample is not None:
            # A part has the marks and the error of its whole.
            yield Case(row, sample._replace(ms=row[RECOVERY][figure]) if figure in RECOVERY_PARTS else sample)


def _select_telling(cases: Sequence[Case]) -> list[Case]:
    """Leaves out the times that may be wrong, and the lower bounds that are too low to say anything.

    The slowest cases are the likeliest to be cut short, so a high lower bound counts.
    """
    certain = [case for case in cases if not case.duration.is_uncertain]
    finished_ms = [case.duration.ms for case in certain if not case.duration.is_unfinished]
    usual_ms = median(finished_ms) if finished_ms else 0.0
    return [case for case in certain if not case.duration.is_unfinished or case.duration.ms >= usual_ms]


def _subtract_lengths(series: Series) -> Series:
    """Some kinds, such as a blackout, stop the service while they last. Then only the rest of a downtime is news."""
    shares = [case.duration.ms / max(1.0, case.row["lasted_ms"]) for case in series.cases]
    if median(shares) < OUTAGE_SHARE or _do_times_ignore_lengths(series.cases):
        return series
    cases = [Case(row, time._replace(ms=max(0.0, time.ms - row["lasted_ms"]))) for row, time in series.cases]
    return series._replace(cases=cases, is_beyond_fault=True)


def _do_times_ignore_lengths(cases: Sequence[Case]) -> bool:
    """Whether the times scatter less than what remains of them without the lengths, as those of a fixed timeout do."""
    times_ms = [case.duration.ms for case in cases]
    remainders_ms = [case.duration.ms - case.row["lasted_ms"] for case in cases]
    return _measure_scatter(times_ms) <= _measure_scatter(remainders_ms)


def _measure_scatter(values: Sequence[float]) -> float:
    middle = median(values)
    return median(abs(value - middle) for value in values)


def merge_kinds(kinds: Sequence[Series]) -> Series:
    """One series of all kinds, in which each kind's times are scaled to the median of all."""
    all_ms = [case.duration.ms for series in kinds for case in series.cases]
    common_ms = median(all_ms) if all_ms else 0.0
    cases = []
    for series in (series for series in kinds if series.cases):
        factor = max(1.0, common_ms) / max(1.0, median(case.duration.ms for case in series.cases))
        for row, time in series.cases:
            cases.append(Case(row, time._replace(ms=factor * time.ms, error_ms=factor * time.error_ms)))
    return Series(kinds[0].figure, "", sorted(cases, key=lambda case: case.row["began_s"]))
