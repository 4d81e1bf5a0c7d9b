"""Says in words how fast the boards recovered from a run's faults, for the page and for the terminal.

Takes its numbers from the table of faults (measuring/metrics/fault_summary.py). Must not measure.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...checkers.analysis.stats.distribution import duration_to_json
from ...measuring.metrics.fault_summary import (
    CUT_SHORT,
    LEADERLESS,
    MEASURED,
    NOT_JUDGED,
    NOTHING,
    ONSET_DOWNTIME,
    RECOVERY,
    RECOVERY_PARTS,
    UNDER_LOAD,
    FaultRow,
    group_by_kind,
    keeps_log,
    list_own_faults,
    name_longest_part,
    read_sample,
    read_state,
    summarise_by_kind,
    summarise_figure,
)
from .convergence import (
    NO_VALUE,
    Table,
    add_part_columns,
    format_coverage,
    format_median_interval,
    format_ms,
    format_statistic,
    format_time,
    mark_further_fault,
    name_column,
)

UNSAMPLED_WORDS = {NOTHING: "left nobody behind", UNDER_LOAD: "healed under load", NOT_JUDGED: "not judged"}
MEDIAN_FIGURES = (RECOVERY, "store catch-up", "log catch-up", LEADERLESS, ONSET_DOWNTIME, "log downtime")
MAX_NAMED_KINDS = 4


def name_kind(kind: str) -> str:
    return kind.replace("_", " ")


def name_fault(row: FaultRow) -> str:
    """`f12 split (ring)`."""
    shape = row["parameters"].get("shape")
    shape_text = f" ({shape})" if shape not in (None, "groups") else ""
    return f"{row['fault']} {name_kind(row['kind'])}{shape_text}{mark_further_fault(row)}"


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
    fault_count = len(list_own_faults(rows))
    if not summary["count"]:
        return f"No recovery could be measured. Of {fault_count} faults, {' and '.join(left_out)}."
    covered_count = counts.get(MEASURED, 0) + counts.get(CUT_SHORT, 0)
    text = (
        f"The boards agreed again in a median of {_list_medians_by_kind(rows)};"
        f" the longest took {format_statistic(summary, 'max')}. That covers {covered_count} of {fault_count} faults"
    )
    if CUT_SHORT in counts:
        text += f", {counts[CUT_SHORT]} of them cut short by the next"
    if further_count := summary["count"] - covered_count:
        text += f", and {further_count} of the further round"
    return text + "".join(f"; {clause}" for clause in left_out) + "."


def explain_untested_recovery(rows: Sequence[FaultRow]) -> str:
    """Why no fault has a recovery time. Empty if one has, or if the boards show no state that could recover."""
    tested_rows = [row for row in rows if row.get("is_quiet") or not row.get("is_further")]
    states = {read_state(row, RECOVERY) for row in tested_rows if row.get(RECOVERY)}
    if not states or not states.isdisjoint((MEASURED, CUT_SHORT)):
        return ""
    return "no board had to catch up" + (" while the clients were quiet" if states - {NOTHING} else "")


def _list_medians_by_kind(rows: Sequence[FaultRow]) -> str:
    """`90 ms after isolate and 2.10 s after cut`. A median of all kinds together could be a time that no fault had."""
    summaries = {kind: summarise_figure(kind_rows, RECOVERY) for kind, kind_rows in group_by_kind(rows).items()}
    kinds = sorted((kind for kind in summaries if summaries[kind]["count"]), key=lambda kind: summaries[kind]["p50"])
    *first, last = (f"{format_statistic(summaries[kind], 'p50')} after {name_kind(kind)}" for kind in kinds)
    if len(kinds) > MAX_NAMED_KINDS:
        return f"between {first[0]} and {last}, depending on the kind of fault"
    return f"{', '.join(first)} and {last}" if first else last


def median_table(rows: Sequence[FaultRow], names: Sequence[str] = MEDIAN_FIGURES) -> Table:
    """One row for each kind of fault, with its medians and the number of recoveries that they cover."""
    summaries, rows_by_kind = summarise_by_kind(rows), group_by_kind(rows)
    columns = add_part_columns(names, rows)
    figures = [figure for figure in columns if any(summary[figure]["count"] for summary in summaries.values())]
    table_rows = []
    for kind, summary in summaries.items():
        coverage = format_coverage(rows_by_kind[kind], figures[0]) if figures else NO_VALUE
        medians = [format_statistic(summary[figure], "p50") for figure in figures]
        if ONSET_DOWNTIME in figures and (interval := format_median_interval(summary[ONSET_DOWNTIME])):
            medians[figures.index(ONSET_DOWNTIME)] += f" {interval}"
        table_rows.append([kind, coverage, *medians])
    headings = [name_column(figure, keeps_log(rows)) for figure in figures]
    return Table(["medians", "faults", *headings], table_rows if figures else [])
