"""Combines several runs into one table, one page and one exit code. A run that fails does not stop the others."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..errors import RigError, UsageError
from ..util.plurals import format_count, inflect
from .printing import echo_line, print_json, rich_console
from .runs import print_run_rows

if TYPE_CHECKING:
    from ..runner import RunResult

FAILED_VERDICT = "failed"  # replaces the verdict of a run that could not be carried out
EXIT_CODES_BY_PRIORITY = ((FAILED_VERDICT, 4), ("unknown", 3), ("valid", 0))  # by priority; "invalid" outranks them all


def run_series(
    planned_runs: Sequence[tuple[str, int]],
    folder: Path,
    run_once: Callable[[str, int], RunResult],
    *,
    as_json: bool,
    stop_at_violation: bool = False,
) -> tuple[int, list[dict[str, Any]]]:
    """Runs each (campaign, seed) pair and prints the results. Returns the exit code and one row per run.

    After Ctrl-C, the results so far are still printed.
    """
    rows: list[dict[str, Any]] = []
    try:
        for number, (campaign, seed) in enumerate(planned_runs, 1):
            echo_line(f"run {number} of {len(planned_runs)}: {campaign}, seed {seed}", err=True)
            rows.append(_run_and_summarise(campaign, seed, run_once))
            if stop_at_violation and rows[-1]["verdict"] == "invalid":
                break
    finally:
        if as_json:
            print_json(rows)
        elif rows:
            print_run_rows(rows)
            not_valid_count = sum(row["verdict"] != "valid" for row in rows)
            summary = (
                f"{not_valid_count} of {format_count(len(rows), 'run')} {inflect(not_valid_count, 'is', 'are')} not"
                " valid"
                if not_valid_count
                else inflect(len(rows), "the run is valid", f"all {len(rows)} runs are valid")
            )
            rich_console().print(summary)
            rich_console().print(f"page      {write_series_page(rows, summary, folder)}")
    return combine_exit_codes(row["verdict"] for row in rows), rows


def run_summary_row(result: RunResult) -> dict[str, Any]:
    from ..history.documents import read_manifest
    from ..history.runs import summarize_run

    return summarize_run(result.folder, read_manifest(result.folder), result.document)


def failed_run_row(campaign: str, seed: int, error: Exception) -> dict[str, Any]:
    row = {"campaign": campaign, "seed": seed, "verdict": FAILED_VERDICT, "found": str(error), "name": None}
    return row | dict.fromkeys(("firmware", "rig", "started"), "")


def _run_and_summarise(campaign: str, seed: int, run_once: Callable[[str, int], RunResult]) -> dict[str, Any]:
    try:
        result = run_once(campaign, seed)
    except (UsageError, RigError) as error:
        return failed_run_row(campaign, seed, error)
    return run_summary_row(result)


def combine_exit_codes(verdicts: Iterable[str]) -> int:
    seen_verdicts = set(verdicts)
    return (
        1
        if "invalid" in seen_verdicts
        else next((code for verdict, code in EXIT_CODES_BY_PRIORITY if verdict in seen_verdicts), 0)
    )


def write_series_page(rows: Sequence[Mapping[str, Any]], summary: str, folder: Path) -> Path:
    """Writes a page that links to each run's report. It sits next to the runs' folders, so its links are relative."""
    from ..output.report import templates
    from ..util.atomic_write import write_text

    path = folder / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-series.html"
    folder.mkdir(parents=True, exist_ok=True)
    write_text(path, templates.create_environment().get_template("series.html").render(rows=rows, summary=summary))
    return path


def run_notify_command(
    command: str,
    exit_code: int,
    rows: Sequence[Mapping[str, Any]],
    folder: Path,
    *,
    as_json: bool = False,
    missed: str = "",
    is_running: bool = False,
) -> None:
    """Runs the user's shell command with the worst run in its environment. Its failure changes no verdict.

    missed: the expected violations that were not found, if that is why the command fails.
    """
    worst_row = next((row for row in rows if row["verdict"] == "invalid"), None)
    worst_row = worst_row or next((row for row in rows if row["verdict"] != "valid"), {})
    environment_variables = {
        "BROWNOUT_VERDICT": str(worst_row.get("verdict", "")),
        "BROWNOUT_CAMPAIGN": str(worst_row.get("campaign", "")),
        "BROWNOUT_SEED": str(worst_row.get("seed", "")),
        "BROWNOUT_FOUND": missed or str(worst_row.get("found", "")),
        "BROWNOUT_REPORT": str((folder / worst_row["name"] / "report.html").absolute())
        if worst_row.get("name")
        else "",
        "BROWNOUT_EXIT_CODE": str(exit_code),
        "BROWNOUT_RUNNING": "1" if is_running else "",
    }
    process = subprocess.run(
        command,
        shell=True,
        env={**os.environ, **environment_variables},
        stdout=sys.__stderr__ if as_json else None,
        check=False,
    )
    if process.returncode:
        echo_line(f"--notify: {command} exited with {process.returncode}", err=True)
