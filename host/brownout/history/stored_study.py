"""Reads a stored study, and brings one of an older format to today's. It works in memory, and never rewrites a folder.

Format 1 has no number. It has eleven metrics under a former name, either alone or beside today's.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ..errors import UsageError
from . import table_files
from .integrity import read_json_object, translate_read_errors
from .study_folder import MARK_COLUMNS, RUNS_PARQUET, SUMMARY
from .upgrade import FIRST_FORMAT, apply_steps

QUIET_HEALS_KEY = "has_quiet_heals"  # in the summary
SETUP_KEY = "setup"  # in a cell: how its runs were set up, with the keys of a manifest. Earlier releases lack it.
FORMER_METRIC_NAMES = {  # the former name -> today's
    "rumour_to_all_ms": "spread_ms",
    "rumour_to_all_mean_ms": "spread_mean_ms",
    "rumour_to_all_p90_ms": "spread_p90_ms",
    "rumour_to_all_p99_ms": "spread_p99_ms",
    "fault_rumour_to_all_ms": "fault_spread_ms",
    "heal_to_agreement_ms": "store_catch_up_ms",
    "heal_to_log_catch_up_ms": "log_catch_up_ms",
    "fault_unavailable_ms": "downtime_ms",
    "longest_outage_ms": "longest_downtime_ms",
    "log_outage_ms": "log_downtime_ms",
    "store_outage_ms": "gossip_downtime_ms",
}


class StoredStudy(NamedTuple):
    """The results of a study, as read from its folder.

    rows: one for each run. own_metrics: those of a user's check -> `unit` and `better`.
    cells: as in its summary.
    """

    rows: list[dict[str, Any]]
    own_metrics: dict[str, Any]
    main_metrics: list[str]
    has_quiet_heals: bool = False
    cells: Sequence[Mapping[str, Any]] = ()


def read_study(folder: Path | str) -> list[dict[str, Any]]:
    """Returns the rows of a study's runs.csv, with numbers as numbers and None for empty cells."""
    return open_study(Path(folder)).rows


def open_study(folder: Path) -> StoredStudy:
    """Raises UsageError if the study has no table of runs yet, or a newer format."""
    summary = read_json_object(folder, SUMMARY) if (folder / SUMMARY).exists() else {}
    _require_known_format(folder, summary)
    study = StoredStudy(_read_rows(folder), summary.get("own_metrics", {}), summary.get("main_metrics", []))
    study = study._replace(has_quiet_heals=summary.get(QUIET_HEALS_KEY, False), cells=summary.get("cells", ()))
    return apply_steps(study, int(summary.get("format", FIRST_FORMAT)), STUDY_STEPS)


def require_continuable(folder: Path) -> None:
    """Raises UsageError if the folder has a study of a newer format. A damaged summary is simply written anew."""
    summary: Mapping[str, Any] = {}
    with suppress(UsageError):
        summary = read_json_object(folder, SUMMARY)
    _require_known_format(folder, summary)


def _require_known_format(folder: Path, summary: Mapping[str, Any]) -> None:
    number = summary.get("format", 1)
    if number not in range(1, STUDY_FORMAT + 1):
        raise UsageError(
            f"{folder} is a study of format {number!r}, and this Brownout reads formats up to {STUDY_FORMAT};"
            " upgrade Brownout to open it"
        )


def _read_rows(folder: Path) -> list[dict[str, Any]]:
    path = folder / RUNS_PARQUET
    if not path.exists():
        raise UsageError(f"{folder} has no {RUNS_PARQUET}; `brownout sweep` writes it when it ends")
    with translate_read_errors(path), table_files.connect_to_shared_database() as database:
        table = database.sql(f"SELECT * FROM {table_files.read_parquet_sql(path)}")
        return [dict(zip(table.columns, row, strict=True)) for row in table.fetchall()]


def _translate_former_names(study: StoredStudy) -> StoredStudy:
    rows = [_translate_row(row, study.own_metrics) for row in study.rows]
    main_metrics = [_translate_name(name, study.own_metrics) for name in study.main_metrics]
    return StoredStudy(rows, study.own_metrics, main_metrics)


STUDY_STEPS = [_translate_former_names]  # a new format adds its step here
STUDY_FORMAT = FIRST_FORMAT + len(STUDY_STEPS)


def _translate_row(row: Mapping[str, Any], own_names: Container[str]) -> dict[str, Any]:
    translated: dict[str, Any] = {}
    for column, value in row.items():
        translated.setdefault(_translate_name(column, own_names), value)
    for column in MARK_COLUMNS:
        if row.get(column):
            names = [_translate_name(name, own_names) for name in row[column].split()]
            translated[column] = " ".join(dict.fromkeys(names))
    return translated


def _translate_name(name: str, own_names: Container[str]) -> str:
    """If the user's check has taken today's name, the former one is the only name of that column, and stays."""
    current_name = FORMER_METRIC_NAMES.get(name, name)
    return name if current_name in own_names else current_name
