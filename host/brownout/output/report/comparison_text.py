"""Says in words and in one table what a comparison has found, for the page and for the terminal.

Must not compute statistics.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER
from ...measuring.comparing.limits import CANNOT_BE_TOLD, NO_WORSE, WORSE, is_beyond_limit, is_unchanged
from ...measuring.metrics.metric_table import FAULT, RUN, STRETCH, find_metric
from ...util.plurals import format_count
from .convergence import NO_VALUE, Table, format_number, mark_figure, pick_shown_error

HEADER = ("metric", "baseline", "candidate", "change", "95 % interval", "samples", "result")
BETTER = "better"
SAMPLE_NOUNS = {RUN: "run", FAULT: "fault", STRETCH: "interval"}
MIN_TOLD_PERCENT = 5  # a smaller change is left to the table
MAX_TOLD_CHANGES = 2  # of each sort
NIGHTS_NOTE = "the 95 % intervals cover the scatter within these runs, and not what differs from run to run"


def name_row(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """A row's metric, with its cell and its group if there are several."""
    return _add_place(comparison, row, row["metric"])


def name_row_in_words(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """The same for people: `catch-up of the store after a power cut`."""
    metric = find_metric(row["metric"])
    words = metric.words if metric else row["metric"]
    if row["over"] == STRETCH and find_unit(row) == "ms":
        words += " between faults"
    return _add_place(comparison, row, words)


def _add_place(comparison: Mapping[str, Any], row: Mapping[str, Any], name: str) -> str:
    details = ", ".join(filter(None, [row["cell"], row["group"] * (len(comparison["groups"]) > 2)]))
    return f"{name} ({details})" if details else name


def find_unit(row: Mapping[str, Any]) -> str:
    metric = find_metric(row["metric"])
    return str(row["unit"] or (metric.unit if metric else ""))


def format_side(side: Mapping[str, Any] | None, unit: str = "") -> str:
    """The typical value of the baseline or of the candidate, with its marks, and with its error if that is large."""
    if not side:
        return NO_VALUE
    error = pick_shown_error(side, "typical")
    error_text = f" ± {error}" if error else ""
    return mark_figure(f"{format_number(side['typical'])}{error_text} {unit}".rstrip(), side)


def _format_change(row: Mapping[str, Any], change: float) -> str:
    """With its sign, and as a percentage of the baseline unless that is zero."""
    if baseline := abs(row["before"]["typical"]):
        return f"{round(100 * change / baseline):+}".replace("+0", "0")
    return "+" * (change > 0) + format_number(change)


def _format_changes(row: Mapping[str, Any], *keys: str) -> str:
    if row[keys[0]] is None:
        return NO_VALUE
    return " .. ".join(_format_change(row, row[key]) for key in keys) + " %" * bool(row["before"]["typical"])


def name_result(row: Mapping[str, Any]) -> str:
    if row["result"] == NO_WORSE and is_worth_telling(row) and _is_better(row):
        return BETTER
    if row["result"] == CANNOT_BE_TOLD and not row["better"]:
        return "not judged"
    return str(row["doubt"] or row["result"])


def tabulate(comparison: Mapping[str, Any], rows: Sequence[Mapping[str, Any]]) -> Table:
    return Table(list(HEADER), [_format_row(comparison, row) for row in rows])


def _format_row(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> list[str]:
    old_count, new_count = (len(row["values"][side]) for side in ("before", "after"))
    counts = str(old_count) if old_count == new_count else f"{old_count} and {new_count}"
    noun = SAMPLE_NOUNS[row["over"]] + ("" if counts == "1" else "s")
    return [
        ", ".join(
            filter(None, [name_row(comparison, row), row["unit"], "higher is better" * (row["better"] == HIGHER)])
        ),
        format_side(row["before"]),
        format_side(row["after"]),
        _format_changes(row, "shift"),
        _format_changes(row, "low", "high"),
        f"{counts} {noun}",
        name_result(row),
    ]


def _is_better(row: Mapping[str, Any]) -> bool:
    return bool((row["shift"] > 0) == (row["better"] == HIGHER))


def is_worth_telling(row: Mapping[str, Any]) -> bool:
    return bool(row["moved"] and abs(row["shift"]) > MIN_TOLD_PERCENT / 100 * abs(row["before"]["typical"]))


def describe_change(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """`catch-up of the store after a power cut, from 200 ms to 1800 ms (+800 %)`."""
    before, after = (format_side(row[side], find_unit(row)) for side in ("before", "after"))
    return f"{name_row_in_words(comparison, row)}, from {before} to {after} ({_format_changes(row, 'shift')})"


def list_changes(comparison: Mapping[str, Any]) -> list[tuple[str, str]]:
    """(`worse`, `looks worse`, `better` or `changed`; what), with the largest changes of each sort first."""
    rows_by_sort: dict[str, list[Mapping[str, Any]]] = {WORSE: [], "looks worse": [], BETTER: [], "changed": []}
    for row in comparison["metrics"]:
        if row["doubt"] and is_beyond_limit(row):
            rows_by_sort["looks worse"].append(row)
        elif row["result"] == WORSE:
            rows_by_sort[WORSE].append(row)
        elif is_worth_telling(row) and row["better"] and _is_better(row):
            rows_by_sort[BETTER].insert(0, row)  # the best row comes last
        elif is_worth_telling(row):
            rows_by_sort["changed"].append(row)
    return [
        (sort, describe_change(comparison, row))
        for sort, rows in rows_by_sort.items()
        for row in rows[:MAX_TOLD_CHANGES]
    ]


def describe_no_change(comparison: Mapping[str, Any]) -> str:
    """What stands in the place of the changes if there are none."""
    if comparison["metrics"] and all(map(is_unchanged, comparison["metrics"])):
        return "every metric has the same values in the candidate as in the baseline"
    if comparison["too_few"] and all(row["low"] is None for row in comparison["metrics"]):
        return str(comparison["too_few"])
    return "no metric changed significantly"


def list_sides(comparison: Mapping[str, Any]) -> list[tuple[str, str]]:
    """(`baseline` or `candidate`; its name and its number of runs)."""
    return [
        ("candidate" if index else "baseline", f"{name} ({format_count(count, 'run')})")
        for index, (name, count) in enumerate(comparison["groups"].items())
    ]


def list_method_lines(comparison: Mapping[str, Any]) -> list[str]:
    """How the runs differ, and how they were compared."""
    lines = [f"the runs differ in their {entry['aspect']}: {entry['detail']}" for entry in comparison["differences"]]
    if any(row["paired"] for row in comparison["metrics"]):
        lines.append(
            "runs with the same faults are paired" if comparison["nights"] else "runs with equal seeds are paired"
        )
    return [*lines, NIGHTS_NOTE] if comparison["nights"] else lines
