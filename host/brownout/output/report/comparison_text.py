"""Says in words what a comparison has found, for the page and for the terminal. Must not compute statistics."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER
from ...measuring.comparing.compare import read_sides
from ...measuring.comparing.compare_nights import FAULTS, RISEN_MEAN, STRETCHES, find_sample_key
from ...measuring.comparing.night_limits import find_negligible_change, is_mean_worse
from ...measuring.comparing.run_summary import metric_label
from ...measuring.metrics.kind_metrics import KIND_PHRASES, list_kind_metrics
from .convergence import format_ms, format_number, format_time, mark_figure
from .cost_text import format_bytes

KIND_WORDS = KIND_PHRASES | {"isolate": "an isolation", "loss": "a loss of messages"}
FAULT_FIGURE_WORDS = {
    "recovery_ms": "recovery after {}",
    "store_catch_up_ms": "catch-up of the store after {}",
    "log_catch_up_ms": "catch-up of the log after {}",
    "onset_downtime_ms": "downtime at the onset of {}",
    "downtime_ms": "longest downtime during {}",
}
STRETCH_FIGURE_WORDS = {
    "spread_ms": "spread of an update between faults",
    "calm_messages_per_s": "messages of the busiest board between faults",
    "erases_per_hour": "flash erases of the busiest board",
    "journal_bytes": "data in the fullest journal",
    "memory_bytes": "memory in use on the fullest board",
}
UNITS = {"_ms": "ms", "_per_s": "a second", "_per_hour": "an hour", "_per_minute": "a minute", "_bytes": "bytes"}
MIN_TOLD_PERCENT = 5  # a smaller change between two nights is left to the table
MAX_TOLD_CHANGES = 6  # for the better, and as many for the worse


def name_row(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """A row's metric, with its cell and its group if there are several."""
    return _add_place(comparison, row, row["metric"])


def name_row_in_words(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """The same for people: `recovery after a power cut`."""
    name = row["metric"]
    if FAULTS in row:
        metric, kind = list_kind_metrics()[name]
        words = FAULT_FIGURE_WORDS[metric].format(KIND_WORDS.get(kind, f"the fault {kind.replace('_', ' ')}"))
    elif STRETCHES in row:
        operation = name.removeprefix("operation_").removesuffix("_ms")
        words = STRETCH_FIGURE_WORDS.get(name, f"latency of {operation} between faults")
    else:
        words = (metric_label(name) or name).removesuffix(", ms").removesuffix(", bytes").removesuffix(", per second")
    return _add_place(comparison, row, words)


def _add_place(comparison: Mapping[str, Any], row: Mapping[str, Any], name: str) -> str:
    details = ", ".join(filter(None, [row["cell"], row["group"] * (len(comparison["groups"]) > 2)]))
    return f"{name} ({details})" if details else name


def find_unit(row: Mapping[str, Any]) -> str:
    return str(row["unit"] or next((unit for ending, unit in UNITS.items() if row["metric"].endswith(ending)), ""))


def format_side(row: Mapping[str, Any], side: Mapping[str, Any]) -> str:
    """The median of one group, with its unit and its marks."""
    unit = find_unit(row)
    if unit == "ms":
        return format_time({**side, "ms": side["median"]})
    text = format_bytes(side["median"]) if unit == "bytes" else f"{format_number(side['median'], 3)} {unit}".rstrip()
    return mark_figure(text, side)


def format_change(row: Mapping[str, Any], change: float) -> str:
    """A shift or an end of its interval, with its sign and without a unit."""
    return "+" * (change > 0) + format_number(change, 3 if find_sample_key(row) else 4)


def describe_change(comparison: Mapping[str, Any], row: Mapping[str, Any]) -> str:
    """`recovery after a power cut, from 200 ms to 1.80 s (+800 %)`."""
    if _has_only_mean_risen(row):
        before, after = (format_ms(row[RISEN_MEAN][side]) for side in ("before", "after"))
        return f"{name_row_in_words(comparison, row)}, on average from about {before} to about {after}"
    before, after = (format_side(row, side) for side in read_sides(row))
    amount = f"{format_change(row, row['shift'])} {find_unit(row)}".rstrip()
    if row["percent"] is not None:
        amount = f"{round(row['percent']):+} %"
    elif find_unit(row) == "ms" and "≤" in before + after:  # the shift is not the difference of two bounds
        return f"{name_row_in_words(comparison, row)}, by about {format_time({'ms': abs(row['shift'])})}"
    return f"{name_row_in_words(comparison, row)}, from {before} to {after} ({amount})"


def list_changes(comparison: Mapping[str, Any]) -> list[tuple[str, str]]:
    """(`worse`, `better` or `changed`; what), with the largest significant changes of each sort first."""
    rows_by_sort: dict[str, list[Mapping[str, Any]]] = {"worse": [], "better": [], "changed": []}
    for row in filter(_is_worth_telling, comparison["metrics"]):
        is_better = (row["shift"] > 0) == (row["better"] == HIGHER) and not _has_only_mean_risen(row)
        rows_by_sort["changed" if not row["better"] else "better" if is_better else "worse"].append(row)
    changes = []
    for sort, rows in rows_by_sort.items():
        rows.sort(key=lambda row: -abs(row["shift"]) / (abs(read_sides(row)[0]["median"]) or 1e-9))
        changes += [(sort, describe_change(comparison, row)) for row in rows[:MAX_TOLD_CHANGES]]
        if len(rows) > MAX_TOLD_CHANGES:
            changes.append((sort, f"and {len(rows) - MAX_TOLD_CHANGES} more"))
    return changes


def _has_only_mean_risen(row: Mapping[str, Any]) -> bool:
    return is_mean_worse(row, MIN_TOLD_PERCENT) and not _has_median_moved(row)


def _is_worth_telling(row: Mapping[str, Any]) -> bool:
    return _has_median_moved(row) or _has_only_mean_risen(row)


def _has_median_moved(row: Mapping[str, Any]) -> bool:
    if not (row["moved"] and row["shift"] and all(read_sides(row))):
        return False
    if not find_sample_key(row):
        return True
    least_change = MIN_TOLD_PERCENT / 100 * read_sides(row)[0]["median"]
    return bool(abs(row["shift"]) > max(least_change, find_negligible_change(row["metric"])))


def describe_no_change(comparison: Mapping[str, Any]) -> str:
    """What stands in the place of the changes if there are none."""
    if comparison["too_few"] and not comparison["nights"]:
        return str(comparison["too_few"])
    if comparison["nights"]:
        return "no figure is clearly better or worse"
    return "no metric changed significantly"


def list_difference_lines(comparison: Mapping[str, Any]) -> list[str]:
    noun = "nights" if comparison["nights"] else "runs"
    return [f"the {noun} differ in their {entry['aspect']}: {entry['detail']}" for entry in comparison["differences"]]
