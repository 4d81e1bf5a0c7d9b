"""A study's folder: the results of its runs as they arrive, and the tables that are written from them.

A result is stored under the fingerprint of everything that it depends on, and under its seed. So a killed study
continues where it stopped, and results of another campaign or firmware are never found. Must not run or measure.
"""

from __future__ import annotations

import csv
import json
import sqlite3
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Any

from ..errors import UsageError
from ..util.atomic_write import replace_atomically
from ..util.terminal_escape import escape_for_terminal
from . import table_files

RESULTS, SUMMARY, RUNS_CSV, RUNS_PARQUET, RUNS = "results.sqlite", "study.json", "runs.csv", "runs.parquet", "runs"
RIG, FIRMWARE, BOARDS = "rig", "firmware", "boards"  # columns that every study has
MARK_COLUMNS = ("lower_bounds", "uncertain", "upper_bounds")  # each names the metrics with one mark of a Figure
TEXT_COLUMNS = (*MARK_COLUMNS[:2], "found", "folder", "command", *MARK_COLUMNS[2:])
SLOWDOWN = "slowdown"
# Tables by metric.
JSON_COLUMNS = ("metric_errors_ms", "lower_medians", "earlier_summaries", "slow_tails", "scheduled_downtimes")
ERRORS, LOWER_MEDIANS, EARLIER_SUMMARIES, SLOW_TAILS, SCHEDULED_DOWNTIMES = JSON_COLUMNS
FIXED_COLUMNS = (RIG, FIRMWARE, BOARDS, SLOWDOWN, "seed", "verdict", *TEXT_COLUMNS, *JSON_COLUMNS)
STUDIES_FOLDER = Path("studies")
CURVES_CSV, FAULTS_CSV = "curves.csv", "faults.csv"
STUDY_FILES = (SUMMARY, RUNS_CSV, RUNS_PARQUET, CURVES_CSV, FAULTS_CSV, "report.html")
FAILED = "failed"  # the verdict of a run that could not be carried out


@dataclass(frozen=True)
class RunRow:
    """The result of one run. metrics: name -> its value and its marks, as in a Figure.

    is_expected: it is valid, or violates only checks that its campaign `expects` it to.
    folder: relative to the study's; empty if the run has none.
    expected: for each check that its campaign `expects` to fail, whether it did.
    details: metric -> its unit, direction, distribution or series; see checkers/analysis/run/own_metrics.py.
    """

    seed: int
    verdict: str
    is_expected: bool = False
    found: str = ""
    metrics: Mapping[str, tuple[Any, ...]] = field(default_factory=dict)
    folder: str = ""
    expected: Mapping[str, str] = field(default_factory=dict)
    details: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    slowdown: float | None = None  # by which its times were stretched; unknown if the rig failed
    demands: Mapping[str, bool] = field(default_factory=dict)  # whether it has tested each
    missing_tests: Sequence[str] = ()  # the demands for whose sake alone it is unknown
    faults: Sequence[Mapping[str, Any]] = ()  # the lines of its faults.csv
    lower_medians: Mapping[str, tuple[float, bool]] = field(default_factory=dict)  # see stored_metrics.py
    earlier_summaries: Mapping[str, Sequence[Any]] | None = None  # the same; None if `metrics` has those
    read_files: Mapping[str, str] = field(default_factory=dict)  # path -> hash, of what the user's code has read
    slow_tails: Mapping[str, float] = field(default_factory=dict)  # those that `metrics` lacks, for comparisons
    scheduled_downtimes: Mapping[str, Mapping[str, Any]] | None = None  # None if `metrics` has those


class ResultStore:
    """The results in a study's folder. Only one process at a time can open them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        table_files.require_readable_path(folder)
        try:
            if not (folder / RESULTS).exists() and any((folder / name).exists() for name in STUDY_FILES):
                raise UsageError(f"{folder} holds files that a study would overwrite; choose another --out")
            folder.mkdir(parents=True, exist_ok=True)
            self._database = sqlite3.connect(folder / RESULTS, timeout=0, isolation_level=None)
            self._database.executescript(
                "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;"
                "CREATE TABLE IF NOT EXISTS results (fingerprint, seed, row, PRIMARY KEY (fingerprint, seed))"
            )
        except (OSError, sqlite3.Error) as error:
            is_busy = getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY
            reason = "another sweep is using it" if is_busy else getattr(error, "strerror", error)
            raise UsageError(f"{folder}: the study cannot be saved there ({reason}); choose another --out") from None

    def add_row(self, fingerprint: str, row: RunRow) -> None:
        self._execute("REPLACE INTO results VALUES (?, ?, ?)", fingerprint, row.seed, json.dumps(vars(row)))

    def read_rows(self, fingerprint: str, seeds: range) -> list[RunRow]:
        query = "SELECT row FROM results WHERE fingerprint = ? AND seed BETWEEN ? AND ? ORDER BY seed"
        return [RunRow(**json.loads(text)) for (text,) in self._execute(query, fingerprint, seeds[0], seeds[-1])]

    def remove_row(self, fingerprint: str, seed: int) -> None:
        self._execute("DELETE FROM results WHERE fingerprint = ? AND seed = ?", fingerprint, seed)

    def count_other_rows(self, fingerprints: set[str]) -> int:
        counts = self._execute("SELECT fingerprint, count(*) FROM results GROUP BY fingerprint")
        return sum(count for fingerprint, count in counts if fingerprint not in fingerprints)

    def _execute(self, query: str, *parameters: Any) -> list[Any]:
        try:
            return self._database.execute(query, parameters).fetchall()
        except sqlite3.Error as error:
            raise UsageError(f"{self.folder / RESULTS}: {error}") from None

    def close(self) -> None:
        self._database.close()


def write_run_tables(folder: Path, columns: Mapping[str, str], rows: Iterable[Mapping[str, Any]]) -> None:
    """Writes runs.csv and runs.parquet. columns: name -> SQL type."""
    with tempfile.TemporaryDirectory(prefix=".tables-", dir=folder) as scratch:
        plain_csv = Path(scratch, RUNS_CSV)  # the Parquet file keeps every text as it is
        with (
            replace_atomically(folder / RUNS_CSV) as draft,
            draft.open("w", encoding="utf-8", errors="replace", newline="") as guarded_file,
            plain_csv.open("w", encoding="utf-8", errors="replace", newline="") as plain_file,
        ):
            guarded_writer = csv.DictWriter(guarded_file, columns, lineterminator="\n")
            plain_writer = csv.DictWriter(plain_file, columns, lineterminator="\n")
            for row in chain([{name: name for name in columns}], rows):
                guarded_writer.writerow({name: guard_against_formula(value) for name, value in row.items()})
                plain_writer.writerow(row)
        query = f"SELECT * FROM {table_files.read_csv_sql(plain_csv, columns)}"
        with replace_atomically(folder / RUNS_PARQUET) as draft, table_files.create_database("threads = 1") as database:
            database.execute(table_files.copy_to_file_sql(query, draft, table_files.PARQUET_OPTIONS))


def write_table(path: Path, rows: Iterable[Iterable[Any]]) -> None:
    """Writes a CSV file. rows: the header first."""
    with (
        replace_atomically(path) as draft,
        draft.open("w", encoding="utf-8", errors="replace", newline="") as file,
    ):
        csv.writer(file, lineterminator="\n").writerows(map(_make_harmless, row) for row in rows)


def _make_harmless(value: Any) -> Any:
    """A cell may hold a name from a log, and people open the file in a spreadsheet or print it on a terminal."""
    return guard_against_formula(escape_for_terminal(value)) if isinstance(value, str) else value


def guard_against_formula(value: Any) -> Any:
    """Puts an apostrophe before a text that a spreadsheet would evaluate."""
    return f"'{value}" if isinstance(value, str) and value.lstrip().startswith(("=", "+", "-", "@")) else value


def is_study_folder(folder: Path) -> bool:
    return (folder / SUMMARY).exists() or (folder / RESULTS).exists()
