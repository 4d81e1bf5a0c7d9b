"""Writes `faults.csv`: one line for each fault of a run, with its parameters and figures. Must not compute any."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.distribution import TOUCHED_BY_KEY
from ...history.study_folder import FAULTS_CSV, write_table
from ...measuring.metrics.fault_summary import (
    CUT_SHORT,
    CUT_SHORT_KEY,
    FIGURES,
    LEADERLESS,
    MAIN_FIGURES,
    MEASURED,
    NOT_JUDGED,
    ONSET_DOWNTIME,
    RECOVERY,
    RECOVERY_PARTS,
    FaultRow,
    list_part_figures,
    name_key,
    read_figure,
    read_state,
    select_samples,
)
from .timelines import fault_rows

MAIN_COLUMNS = [f"{name_key(name)}_ms" for name in MAIN_FIGURES]
ERROR_COLUMNS = {column: f"{column.removesuffix('_ms')}_error_ms" for column in MAIN_COLUMNS}
NOT_USED = "not_used"
MARKS = ("more_than", "uncertain", "at_most")
LATER_COLUMNS = ("boot_ms", "join_ms", "is_judged")  # these come later, so that the others keep their places
FURTHER_COLUMNS = [f"{name_key(name)}_ms" for name in FIGURES if name not in MAIN_FIGURES]
FURTHER_ERROR_COLUMNS = {column: f"{column.removesuffix('_ms')}_error_ms" for column in FURTHER_COLUMNS}
STATE_COLUMNS = {figure: f"{name_key(figure)}_state" for figure in FIGURES}
CUT_SHORT_COLUMNS = {figure: f"{name_key(figure)}_{CUT_SHORT_KEY}" for figure in FIGURES}
COLUMNS = (
    *("fault", "kind", "boards", "applied_s", "is_proven", "lasted_ms"),
    *(column for column in MAIN_COLUMNS if column not in LATER_COLUMNS),
    *MARKS,
)


def list_fault_columns(lines: Iterable[Mapping[str, Any]], *, has_names: bool) -> list[str]:
    """lines: they may add the columns of the parts of a user's protocol.

    has_names: the user has given the boards names of their own.
    """
    names = ["names"] if has_names else []
    columns = [
        *(*COLUMNS, *names, *LATER_COLUMNS, "lasted_error_ms", *ERROR_COLUMNS.values()),
        *("shape", "parameters", *FURTHER_COLUMNS, *RECOVERY_PARTS, "slowest_board", TOUCHED_BY_KEY),
        *(*FURTHER_ERROR_COLUMNS.values(), *STATE_COLUMNS.values(), *CUT_SHORT_COLUMNS.values()),
    ]
    # The newer figures come last, so that the columns of earlier releases keep their places.
    prefixes = name_key(LEADERLESS), name_key(ONSET_DOWNTIME)
    columns.sort(key=lambda column: [column.startswith(prefix) for prefix in prefixes])
    of_parts = (column for line in lines for column in line if column != "is_further")
    return list(dict.fromkeys([*columns, "is_quiet", *of_parts, "is_further"]))


def list_fault_lines(run: Run, figure_rows: Sequence[FaultRow]) -> list[dict[str, Any]]:
    """Column -> value, for each fault. An unknown value is None, or left out."""
    figures_by_fault = {row["fault"]: row for row in figure_rows}
    own_names = run.history.manifest.get("own_names", {})
    lines = []
    for fault in fault_rows(run):
        line = {"fault": fault["id"], "kind": fault["kind"], "boards": " ".join(fault["boards"])}
        if own_names:
            line["names"] = ", ".join(own_names.get(board, board) for board in fault["boards"])
        line["is_proven"] = "true" if fault["proven_ns"] is not None and not fault["unproven"] else "false"
        line["is_judged"] = "true" if figures_by_fault.get(fault["id"], {}).get("is_judged") else "false"
        line["is_further"] = "true" if fault["is_further"] else "false"
        line |= dict.fromkeys(STATE_COLUMNS.values(), NOT_JUDGED)
        if fault["id"] in figures_by_fault:
            line["applied_s"] = round(run.since_s(fault["applied_ns"]), 3)
            line |= _read_figures(figures_by_fault[fault["id"]])
        lines.append(line)
    _mark_unused_figures(lines, figure_rows)
    return lines


def _mark_unused_figures(lines: Sequence[dict[str, Any]], figure_rows: Sequence[FaultRow]) -> None:
    """Whether a figure is a sample may depend on other faults. The file says so, so that it yields every summary."""
    for figure in (*FIGURES, *list_part_figures(figure_rows)):
        column = f"{name_key(figure)}_state"
        sampled_ids = {sample.row["fault"] for sample in select_samples(figure_rows, figure)}
        for line in lines:
            if line.get(column) in (MEASURED, CUT_SHORT) and line["fault"] not in sampled_ids:
                line[column] = NOT_USED


def _read_figures(figures: FaultRow) -> dict[str, Any]:
    """The columns MARKS name the columns whose values have that mark."""
    cells = {"lasted_ms": figures["lasted_ms"], "lasted_error_ms": figures.get("lasted_error_ms")}
    cells["is_quiet"] = "true" if figures.get("is_quiet") else "false"
    values = {}
    for figure in dict.fromkeys((*MAIN_FIGURES, *FIGURES, *list_part_figures([figures]))):
        key, value = name_key(figure), read_figure(figures, figure) or {}
        cells |= {f"{key}_ms": value.get("ms"), f"{key}_error_ms": value.get("error_ms")}
        cells |= {f"{key}_state": read_state(figures, figure), f"{key}_{CUT_SHORT_KEY}": value.get(CUT_SHORT_KEY)}
        values[f"{key}_ms"] = value
    if recovery := figures[RECOVERY]:
        cells |= {part: recovery[part] for part in RECOVERY_PARTS} | {"slowest_board": recovery["board"]}
    if parameters := figures["parameters"]:
        cells |= {"shape": parameters.get("shape"), "parameters": json.dumps(parameters, sort_keys=True)}
    for mark in MARKS:
        cells[mark] = " ".join(column for column, value in values.items() if value.get(mark))
    causes = {cause for value in values.values() for cause in value.get(TOUCHED_BY_KEY, ())}
    cells[TOUCHED_BY_KEY] = "; ".join(sorted(causes))
    return cells


def write_fault_csv(folder: Path, run: Run, figure_rows: Sequence[FaultRow]) -> None:
    lines = list_fault_lines(run, figure_rows)
    columns = list_fault_columns(lines, has_names=bool(run.history.manifest.get("own_names")))
    write_table(folder / FAULTS_CSV, [columns, *(map(line.get, columns) for line in lines)])
