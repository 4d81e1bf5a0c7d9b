"""Writes `faults.csv`: one line for each fault of a run, with its main figures. Must not compute any."""

from __future__ import annotations

import csv
import io
from collections.abc import Sequence
from pathlib import Path

from ...checkers.analysis.fault_summary import MAIN_FIGURES, FaultRow
from ...checkers.analysis.run import Run
from ...history.study_folder import guard_against_formula
from ...util.atomic_write import write_text
from .timelines import fault_rows

FAULTS_CSV = "faults.csv"
FIGURE_COLUMNS = {f"{name.replace(' ', '_').replace('-', '_')}_ms": read for name, read in MAIN_FIGURES.items()}
MARKS = ("more_than", "uncertain", "at_most")
LATER_COLUMNS = ("boot_ms", "join_ms", "is_judged")  # these come last, so that the others keep their places
FORMER_COLUMNS = {"log_outage_ms": "log_downtime_ms", "gossip_outage_ms": "gossip_downtime_ms"}
FIGURE_COLUMNS |= {former: FIGURE_COLUMNS[current] for former, current in FORMER_COLUMNS.items()}
COLUMNS = (
    *("fault", "kind", "boards", "applied_s", "is_proven", "lasted_ms"),
    *(column for column in FIGURE_COLUMNS if column not in (*LATER_COLUMNS, *FORMER_COLUMNS)),
    *MARKS,
)


def write_fault_csv(folder: Path, run: Run, figure_rows: Sequence[FaultRow]) -> None:
    """The columns MARKS name the columns whose values have that mark. An unknown value stays empty."""
    figures_by_fault = {row["fault"]: row for row in figure_rows}
    text = io.StringIO()
    own_names = run.history.manifest.get("own_names", {})
    writer = csv.DictWriter(
        text, (*COLUMNS, *["names"] * bool(own_names), *LATER_COLUMNS, *FORMER_COLUMNS), lineterminator="\n"
    )
    writer.writeheader()
    for fault in fault_rows(run):
        line = {"fault": fault["id"], "kind": fault["kind"], "boards": " ".join(fault["boards"])}
        if own_names:
            line["names"] = guard_against_formula(", ".join(own_names.get(board, board) for board in fault["boards"]))
        line["is_proven"] = "true" if fault["proven_ns"] is not None and not fault["unproven"] else "false"
        is_judged = line["is_proven"] == "true" and not run.timeline.mishaps_touching(fault["id"])
        line["is_judged"] = "true" if is_judged else "false"
        if (figures := figures_by_fault.get(fault["id"])) is not None:
            values = {column: value for column, read in FIGURE_COLUMNS.items() if (value := read(figures))}
            line |= {"applied_s": round(run.since_s(fault["applied_ns"]), 3), "lasted_ms": figures["lasted_ms"]}
            line |= {column: value["ms"] for column, value in values.items()}
            for mark in MARKS:
                line[mark] = " ".join(column for column, value in values.items() if value.get(mark))
        writer.writerow(line)
    write_text(folder / FAULTS_CSV, text.getvalue())
