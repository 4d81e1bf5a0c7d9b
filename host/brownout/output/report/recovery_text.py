"""Says in words how fast the boards recovered from a run's faults, for the page and for the terminal.

Takes its numbers from the table of faults (checkers/analysis/fault_summary.py). Must not measure.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...checkers.analysis.distribution import duration_to_json
from ...checkers.analysis.fault_summary import (
    CUT_SHORT,
    NOT_JUDGED,
    NOTHING,
    RECOVERY,
    RECOVERY_PARTS,
    FaultRow,
    name_longest_part,
    read_sample,
    summarise_by_kind,
    summarise_figure,
)
from ...checkers.analysis.recovery_patterns import find_common_drift, iter_drifts, iter_outliers, iter_slow_boards
from .convergence import NO_VALUE, Table, format_ms, format_statistic, format_time

UNSAMPLED_WORDS = {NOTHING: "left nobody behind", NOT_JUDGED: "not judged"}
MEDIAN_FIGURES = (RECOVERY, "store catch-up", "log catch-up", "log downtime")


def name_kind(kind: str) -> str:
    return kind.replace("_", " ")


def name_fault(row: FaultRow) -> str:
    """`f12 split (ring)`."""
    shape = row["parameters"].get("shape")
    return f"{row['fault']} {name_kind(row['kind'])}" + (f" ({shape})" if shape not in (None, "groups") else "")


def format_recovery(row: FaultRow) -> str:
    return format_time(duration_to_json(read_sample(row, RECOVERY)))


def describe_longest_part(row: FaultRow) -> str:
    """`b3 connecting for 4.10 s`."""
    recovery, part = row[RECOVERY], name_longest_part(row[RECOVERY])
    return f"{recovery['board'] or 'the boards'} {RECOVERY_PARTS[part]} for {format_ms(recovery[part])}"


def describe_case(row: FaultRow, format_moment: Callable[[float], str]) -> str:
    """format_moment: takes seconds since the campaign began."""
    moment = format_moment(row["released_s"])
    return f"{name_fault(row)}, over at {moment}, took {format_recovery(row)}, with {describe_longest_part(row)}"


def describe_typical_recovery(rows: Sequence[FaultRow]) -> str:
    """A sentence on all faults, and on those that its figures leave out."""
    summary = summarise_figure(rows, RECOVERY)
    counts = summary["states"]
    left_out = [f"{counts[state]} {words}" for state, words in UNSAMPLED_WORDS.items() if state in counts]
    if not summary["count"]:
        return f"No recovery could be measured. Of {len(rows)} faults, {' and '.join(left_out)}."
    text = (
        f"After a fault, the boards agreed again in a median of {format_statistic(summary, 'p50')};"
        f" the longest took {format_statistic(summary, 'max')}. That covers {summary['count']} of {len(rows)} faults"
    )
    if CUT_SHORT in counts:
        text += f", {counts[CUT_SHORT]} of them cut short by the next"
    return text + "".join(f"; {clause}" for clause in left_out) + "."


def list_remarks(rows: Sequence[FaultRow], format_moment: Callable[[float], str]) -> list[str]:
    """A sentence for each thing that stands out."""
    remarks = []
    for board, part, own_ms, others_ms in iter_slow_boards(rows):
        remarks.append(
            f"{board} is slow at {RECOVERY_PARTS[part]}: a median of {format_ms(own_ms)} after its restarts,"
            f" against {format_ms(others_ms)} for the other boards."
        )
    drifts = list(iter_drifts(rows))
    for change, is_growing in (("grew", True), ("fell", False)):
        clauses = [
            f"after {name_kind(kind)} from {format_ms(first_ms)} to {format_ms(last_ms)}"
            for kind, first_ms, last_ms in drifts
            if (last_ms > first_ms) == is_growing
        ]
        if clauses:
            remarks.append(f"The recovery {change} from the run's first third to its last: {', '.join(clauses)}.")
    if not drifts and (factor := find_common_drift(rows)):
        change = "grew" if factor > 1 else "fell"
        remarks.append(
            f"The recovery {change} over the run: in the last third it took {factor:.1f} times as long as at first."
        )
    for row, next_ms in iter_outliers(rows):
        remarks.append(
            f"One fault stands out: {describe_case(row, format_moment)}."
            f" No other {name_kind(row['kind'])} took more than {format_ms(next_ms)}."
        )
    return remarks


def median_table(rows: Sequence[FaultRow]) -> Table:
    """One row for each kind of fault, with its medians and the number of recoveries that they cover."""
    summaries = summarise_by_kind(rows)
    figures = [figure for figure in MEDIAN_FIGURES if any(summary[figure]["count"] for summary in summaries.values())]
    table_rows = []
    for kind, summary in summaries.items():
        count = summary[figures[0]]["count"] if figures else NO_VALUE
        medians = [format_statistic(summary[figure], "p50") for figure in figures]
        table_rows.append([kind, f"{count} of {summary['count']}", *medians])
    return Table(["medians", "faults", *figures], table_rows if figures else [])
