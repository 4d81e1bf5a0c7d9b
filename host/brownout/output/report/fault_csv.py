"""Writes `faults.csv`: one line for each fault of a run, with its main figures. Must not compute any."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...checkers.analysis.fault_summary import MAIN_FIGURES, FaultRow
from ...checkers.analysis.run import Run
from ...history.study_folder import FAULTS_CSV, write_table
from .timelines import fault_rows

CURRENT_COLUMNS = {f"{name.replace(' ', '_').replace('-', '_')}_ms": read for name, read in MAIN_FIGURES.items()}
ERROR_COLUMNS = {column: f"{column.removesuffix('_ms')}_error_ms" for column in CURRENT_COLUMNS}
MARKS = ("more_than", "uncertain", "at_most")
LATER_COLUMNS = ("boot_ms", "join_ms", "is_judged")  # these come later, so that the others keep their places
FORMER_COLUMNS = {"log_outage_ms": "log_downtime_ms", "gossip_outage_ms": "gossip_downtime_ms"}
FIGURE_COLUMNS = CURRENT_COLUMNS | {former: CURRENT_COLUMNS[current] for former, current in FORMER_COLUMNS.items()}
COLUMNS = (
    *("fault", "kind", "boards", "applied_s", "is_proven", "lasted_ms"),
    *(column for column in CURRENT_COLUMNS if column not in LATER_COLUMNS),
    *MARKS,
)


def list_fault_columns(*, has_names: bool) -> list[str]:
    """has_names: the user has given the boards names of their own."""
    names = ["names"] if has_names else []
    return [*COLUMNS, *names, *LATER_COLUMNS, *FORMER_COLUMNS, "lasted_error_ms", *ERROR_COLUMNS.values()]


def list_fault_lines(run: Run, figure_rows: Sequence[FaultRow]) -> list[dict[str, Any]]:
    """Column -> value, for each fault. An unknown value is left out."""
    figures_by_fault = {row["fault"]: row for row in figure_rows}
    own_names = run.history.manifest.get("own_names", {})
    lines = []
    for fault in fault_rows(run):
        line = {"fault": fault["id"], "kind": fault["kind"], "boards": " ".join(fault["boards"])}
        if own_names:
            line["names"] = ", ".join(own_names.get(board, board) for board in fault["boards"])
        line["is_proven"] = "true" if fault["proven_ns"] is not None and not fault["unproven"] else "false"
        is_judged = line["is_proven"] == "true" and not run.timeline.mishaps_touching(fault["id"])
        line["is_judged"] = "true" if is_judged else "false"
        if fault["id"] in figures_by_fault:
            line["applied_s"] = round(run.since_s(fault["applied_ns"]), 3)
            line |= _read_figures(figures_by_fault[fault["id"]])
        lines.append(line)
    return lines


def _read_figures(figures: FaultRow) -> dict[str, Any]:
    """The columns MARKS name the columns whose values have that mark."""
    cells = {"lasted_ms": figures["lasted_ms"], "lasted_error_ms": figures.get("lasted_error_ms")}
    values = {column: value for column, read in FIGURE_COLUMNS.items() if (value := read(figures))}
    for column, value in values.items():
        cells[column] = value["ms"]
        if column in ERROR_COLUMNS:
            cells[ERROR_COLUMNS[column]] = value.get("error_ms")
    for mark in MARKS:
        cells[mark] = " ".join(column for column, value in values.items() if value.get(mark))
    return cells


def write_fault_csv(folder: Path, run: Run, figure_rows: Sequence[FaultRow]) -> None:
    columns = list_fault_columns(has_names=bool(run.history.manifest.get("own_names")))
    rows = [map(line.get, columns) for line in list_fault_lines(run, figure_rows)]
    write_table(folder / FAULTS_CSV, [columns, *rows])
