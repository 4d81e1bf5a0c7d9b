"""Writes all events of a run as one table, for the CSV and Parquet exports.

at_ns is the board's time converted to host nanoseconds, and bound_ns its possible error (empty if unbounded). at_s is
the same moment as reports give it. Events never pass through Python. This module must not judge a run.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from ...checkers.analysis.timeline.timebase import campaign_start_ns
from ...history import table_files
from ...measuring.metrics.run_database import RunDatabase
from ...util.atomic_write import replace_atomically

COLUMNS = "at_ns, bound_ns, board, boot, sequence, now_ms, kind, fields, received_ns, channel"


@contextmanager
def open_frugal_database(run_folder: Path) -> Iterator[RunDatabase]:
    """For one pass over a run of any length. What does not fit into its little memory is sorted on disk."""
    with ExitStack() as stack:
        spill_folder = ""  # on a full disk there is none, and a short run needs none
        with suppress(OSError):
            spill_folder = stack.enter_context(TemporaryDirectory(prefix="brownout-export-"))
        connection = stack.enter_context(table_files.create_database(*table_files.FRUGAL_SETTINGS))
        connection.execute("SET temp_directory = ?", [spill_folder])
        yield RunDatabase(run_folder, connection)


def write_event_table(run_folder: Path, output_path: Path, copy_options: str) -> Path:
    with open_frugal_database(run_folder) as database, replace_atomically(output_path) as draft:
        at_s = f"round((at_ns - {campaign_start_ns(database.history):d}) / 1e9, 6) AS at_s"
        query = f"SELECT {COLUMNS}, {at_s} FROM timed ORDER BY at_ns, board, boot, sequence"
        database.connection.execute(table_files.copy_to_file_sql(query, draft, copy_options))
    return output_path
