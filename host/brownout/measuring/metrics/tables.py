"""Opens a run's folder as the DuckDB tables `events`, `operations` and `faults`, and computes some counts in SQL.

Works on finished and on interrupted runs. Use it for questions that no report answers:

    with open_tables("runs/...") as tables:
        tables.sql("SELECT board, count(*) FROM events WHERE kind = 'prevoted' GROUP BY board")
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ...history import table_files
from ...history.documents import read_manifest
from ...history.folder import FAULTS, create_events_view
from ...history.integrity import verify_checksums
from ...history.table_files import Connection
from .run_database import create_operations_table

FAULT_COLUMNS = {
    **dict.fromkeys(("id", "kind", "stage", "support"), "VARCHAR"),
    **dict.fromkeys(("at_ns", "planned_ns"), "BIGINT"),
    "boards": "VARCHAR[]",
    "evidence": "JSON",
}
SUMMED_METRICS = ("received", "sent", "persists", "programs", "erases")
BOARD_METRIC_NAMES = (*SUMMED_METRICS, "late_worst_ms", "least_heap_free", "least_system_free")


def open_tables(folder: Path | str) -> Connection:
    """Returns an in-memory DuckDB connection to a run, with the tables `events`, `operations` and `faults`."""
    folder = Path(folder)
    verify_checksums(folder, read_manifest(folder))
    connection = table_files.create_database()
    create_events_view(connection, folder)
    create_operations_table(connection, folder)
    faults = table_files.read_json_lines_sql(folder / FAULTS, FAULT_COLUMNS)
    connection.execute(f"CREATE TABLE faults AS SELECT * FROM {faults} WHERE id IS NOT NULL")
    return connection


def count_events_by_board(folder: Path) -> list[tuple[str, str, int]]:
    """(board, kind, number of events), sorted by board and kind."""
    with table_files.connect_to_shared_database() as connection:
        create_events_view(connection, folder)
        return connection.execute("SELECT board, kind, count(*) FROM events GROUP BY ALL ORDER BY ALL").fetchall()


def board_metrics(folder: Path) -> dict[str, dict[str, Any]]:
    """Board -> its counters summed over all boots, its worst tick delay, its lowest free heap, and the lowest memory
    that an ESP32's system had left for Wi-Fi (None on other boards)."""
    sums_sql = ", ".join(f"sum(CAST(last->>'{name}' AS BIGINT)) AS {name}" for name in SUMMED_METRICS)
    with table_files.connect_to_shared_database() as connection:
        create_events_view(connection, folder)
        rows = connection.execute(
            f"SELECT board, {sums_sql}, max(late), min(heap), min(system) FROM"
            " (SELECT board, arg_max(fields, sequence) AS last, max(CAST(fields->>'late_worst_ms' AS BIGINT)) AS late,"
            " min(CAST(fields->>'heap_free' AS BIGINT)) AS heap,"
            " min(nullif(CAST(fields->>'system_least' AS BIGINT), 0)) AS system"
            " FROM events WHERE kind = 'metrics' GROUP BY board, boot) GROUP BY board ORDER BY board"
        ).fetchall()
    return {
        board: dict(zip(BOARD_METRIC_NAMES, (None if value is None else int(value) for value in values), strict=True))
        for board, *values in rows
    }
