"""Opens a run's folder for analysis, with its events as DuckDB tables alongside its operations and faults.

A run may have millions of events, so only those of LOADED_KINDS are loaded into Python, as a History, until
the figures are asked for. This module must not judge a run or produce text for people.
"""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from typing import Any

from brownout_node.core.config import Config

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline import clocks
from ...checkers.analysis.timeline.clock_faults import find_clock_changes
from ...history import table_files
from ...history.examination import examination_start_ns
from ...history.folder import OPERATIONS, create_events_view, load_history, read_manifest_and_plan
from ...history.in_progress import is_run_in_progress
from ...history.table_files import Connection
from ...history.types import BOOT_TIMES_KEY, History
from ...protocols.registry import single_board_config, vote_steps_by_event
from ...protocols.votes import step_sql_expressions
from .figures import RunFigures, measure_run

LOADED_KINDS = ("boot", "file", "described", "safe_mode", "lost_events")
MEMORY_LIMIT = "500MB"
OPERATION_COLUMNS = {
    **dict.fromkeys(
        ("type", "operation", "key", "value", "expected", "board", "result", "status", "purpose"), "VARCHAR"
    ),
    **dict.fromkeys(("index", "time_ns", "process", "client", "request", "height"), "BIGINT"),
}
# The proposals, votes and decisions of all protocols in one table. The column `step` is as in
# protocols/votes.py.
VOTES_SQL = """
CREATE TEMP TABLE votes AS SELECT board, boot, sequence, now_ms, kind, at_ns, {step} AS step,
    TRY_CAST(fields->>'height' AS BIGINT) AS height,
    TRY_CAST(coalesce(fields->>'round', fields->>'view') AS BIGINT) AS round,
    fields->>'value_id' AS value_id,
    coalesce(TRY_CAST(fields->>'caught_up' AS BOOLEAN), false) AS caught_up
FROM timed WHERE kind IN ({kinds})
"""
ITEM_WRITES_SQL = """
CREATE TEMP VIEW items AS SELECT board, boot, sequence, kind, at_ns, fields->>'key' AS key,
    CAST(fields->>'stamp' AS BIGINT) AS stamp, CAST(fields->>'writer' AS BIGINT) AS writer,
    coalesce(CAST(fields->>'repair' AS BOOLEAN), false) AS repair
FROM timed WHERE kind IN ('written', 'merged')
"""
DIGESTS_SQL = """
CREATE TEMP VIEW digests AS SELECT board, at_ns, fields->>'protocol' AS protocol,
    CAST(fields->>'height' AS BIGINT) AS height, fields->>'digest' AS digest
FROM timed WHERE kind = 'digest' AND (fields->>'digest') IS NOT NULL
"""
MEMBERS_SQL = """
CREATE TEMP VIEW members AS SELECT board, boot, at_ns, CAST(fields->>'board' AS BIGINT) AS subject,
    CAST(fields->>'state' AS BIGINT) AS state FROM timed WHERE kind = 'member'
"""
# An operation is two lines, invocation and result; the second may be missing.
OPERATIONS_SQL = """
CREATE TEMP TABLE operations AS SELECT began."index" AS number, began.process, began.client, began.request,
    began.operation, began.key, began.value, began.expected, coalesce(ended.board, began.board) AS board,
    began.time_ns AS invoked_ns, ended.time_ns AS finished_ns, coalesce(ended.type, 'info') AS outcome, ended.result,
    ended.status, ended.height, began.purpose
FROM (SELECT * FROM lines WHERE type = 'invoke') AS began
LEFT JOIN (SELECT * FROM lines WHERE type <> 'invoke') AS ended ON began."index" = ended."index"
"""


class RunDatabase:
    """One run, opened for analysis, without its examination. Use it as a context manager.

    Its tables are `events`, `operations` and `timed`, and `votes`, `items`, `digests` and `members`, which are derived
    from `timed`. `timed` is `events` plus at_ns, the board's time converted to host time, and bound_ns, its error.
    """

    def __init__(self, folder: Path, connection: Connection | None = None) -> None:
        """connection: one of the caller's own, with other limits."""
        self.folder = folder
        self.connection = connection or table_files.connect_to_shared_database(
            f"memory_limit = '{MEMORY_LIMIT}'", "threads = 2"
        )
        # A folder that still grows is read only once, so that the figures are those of the same faults.
        self._is_growing = is_run_in_progress(read_manifest_and_plan(folder)[0])
        self.history: History = load_history(folder, None if self._is_growing else LOADED_KINDS, self.connection)
        create_events_view(self.connection, folder, examination_start_ns(self.history))
        create_operations_table(self.connection, folder)
        self.connection.execute("DELETE FROM operations WHERE purpose IS NOT NULL")
        ((self.event_count, last_ns),) = self.fetch_rows("SELECT count(*), max(received_ns) FROM events")
        if self.history.manifest.get("ended_ns") is None:
            self.history.manifest = {**self.history.manifest, "ended_ns": last_ns or 0}
        self.run = Run(self.history)
        # loads the run's protocols; `estimate_clocks` needs their events
        self.steps = vote_steps_by_event(self.history.plan)
        self.clocks = clocks.estimate_clocks(
            self.connection, find_clock_changes(self.history.faults), self.history.manifest.get(BOOT_TIMES_KEY)
        )
        kinds_sql, step_sql = step_sql_expressions(self.steps)
        for statement in (VOTES_SQL.format(kinds=kinds_sql, step=step_sql), ITEM_WRITES_SQL, DIGESTS_SQL, MEMBERS_SQL):
            self.connection.execute(statement)

    def fetch_rows(self, query: str, *parameters: Any) -> list[tuple[Any, ...]]:
        return self.connection.execute(query, list(parameters)).fetchall()

    @cached_property
    def figures(self) -> RunFigures:
        """The run's figures. They need all its events in memory, as the checks do."""
        return measure_run(self.history if self._is_growing else load_history(self.folder, connection=self.connection))

    @cached_property
    def timing(self) -> Config:
        """The boards' settings: the defaults, overridden by the plan."""
        return single_board_config(self.run.plan.timing)

    def close(self) -> None:
        self.connection.close()

    def __enter__(self) -> RunDatabase:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()


def create_operations_table(connection: Connection, folder: Path) -> None:
    """Creates the table `operations` from a run's folder."""
    lines_sql = table_files.read_json_lines_sql(folder / OPERATIONS, OPERATION_COLUMNS)
    connection.execute(f"CREATE TEMP VIEW lines AS SELECT * FROM {lines_sql} WHERE type IS NOT NULL")
    connection.execute(OPERATIONS_SQL)
