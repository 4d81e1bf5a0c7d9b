"""A path that DuckDB is given is that one file, whatever stands in its name."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import duckdb
import pytest
from brownout.errors import UsageError
from brownout.history import table_files
from brownout.history.folder import RunFolder, load_history
from brownout.history.types import BoardEvent
from brownout.measuring.metrics.run_database import RunDatabase

# A folder's name, and that of another which DuckDB would take for it or with it.
CONFUSABLE_NAMES = [
    ("exp [1]", "exp 1"),
    ("run*", "run2"),
    ("what?", "whats"),
    ("[!a]", "b"),
    ("[[]", "["),
    ("board=esp32", "board=b1"),
    ("sequence=7", "x"),
    ("~", "home"),
    ("it's", "its"),
    ("a\\b", "a"),
    ("{a,b}", "a"),
    ("new\nline", "new"),
    ("$1 %s ü 日本", "1"),
]


def make_events(board: str) -> list[BoardEvent]:
    boot = {"journal": 0, "implementation": "x", "version": "1", "firmware": None, "next_height": 1}
    return [
        BoardEvent(board, 1, sequence, 5, 77, "boot" if sequence == 1 else "safe_mode", dict(boot), 10, "serial")
        for sequence in range(1, 1001)
    ]


@pytest.mark.repeats(keep=11)
@pytest.mark.rest
@pytest.mark.parametrize(("name", "lookalike"), CONFUSABLE_NAMES)
def test_special_folder_names_load_right_events(
    name: str, lookalike: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for base, board in ((Path(name), "b1"), (Path(lookalike), "b2")):
        (base / "run").mkdir(parents=True)
        folder = RunFolder(base / "run")
        folder.write_plan({"faults": []})
        folder.append_events(make_events(board))
        folder.finish({"finished": True, "roster": [[1, board, 1]]})
        assert not (base / "run" / "events.jsonl").exists()
    assert load_history(Path(name) / "run").events == make_events("b1")
    with RunDatabase(Path(name) / "run") as database:
        assert database.fetch_rows("SELECT board, count(*) FROM events GROUP BY board") == [("b1", 1000)]


@pytest.mark.parametrize(("name", "lookalike"), CONFUSABLE_NAMES)
def test_special_folder_names_load_right_jsonl(name: str, lookalike: str, tmp_path: Path) -> None:
    columns = {"board": "VARCHAR", "sequence": "BIGINT"}
    for base in (name, lookalike):
        (tmp_path / base).mkdir()
        line = json.dumps({"board": base, "sequence": 3}) + "\n"
        (tmp_path / base / "events.jsonl").write_text(line, encoding="utf-8")
    rows = duckdb.sql(f"SELECT * FROM {table_files.read_json_lines_sql(tmp_path / name / 'events.jsonl', columns)}")
    assert rows.fetchall() == [(name, 3)]


@pytest.mark.parametrize("name", ["a\\[b", "\udcff"])
def test_unreadable_folder_name_is_rejected_early(name: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="which DuckDB cannot read; rename it"):
        RunFolder.create(tmp_path / name, "x", 1)
    assert not list(tmp_path.iterdir())


@pytest.mark.rest
def test_only_table_files_passes_paths_to_duckdb(root: Path) -> None:
    path_use_pattern = re.compile(
        r"(read_(parquet|json|csv)\w*|parquet_scan|glob)\(['{?$]|\) TO ['{]|FROM '|duckdb\.connect\(", re.IGNORECASE
    )
    offenders = [
        path.name
        for path in (root / "host" / "brownout").rglob("*.py")
        if path.name != "table_files.py" and path_use_pattern.search(path.read_text(encoding="utf-8"))
    ]
    assert offenders == []


def test_connections_do_not_share_temporary_tables(tmp_path: Path) -> None:
    with table_files.connect_to_shared_database() as first, table_files.connect_to_shared_database() as second:
        for number, connection in enumerate((first, second)):
            connection.execute(f"CREATE TEMP TABLE mine AS SELECT {number} AS number")
        assert [connection.execute("FROM mine").fetchall() for connection in (first, second)] == [[(0,)], [(1,)]]


def test_duckdb_progress_bar_is_disabled() -> None:
    query = "SELECT value FROM duckdb_settings() WHERE name = 'enable_progress_bar'"
    script = (
        "from brownout.history.table_files import connect_to_shared_database\n"
        f"print(connect_to_shared_database().execute({query!r}).fetchone())"
    )
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, encoding="utf-8", check=True)
    assert result.stdout == "('false',)\n"
