"""`compare` sets a server's catch-up beside that of the log, and not beside that of the gossip store."""

import json

import duckdb
import pytest
from brownout.cli.compare import select_table_rows
from brownout.contracts import quiet
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import read_groups
from brownout.measuring.comparing.servers_beside_log import SERVER_NOTE

SERVER_MANIFEST = {"server": {"start": "./start.sh", "client": "client.py"}}
SERVER_METRICS = {"calm_write_ms": 6.0, "store_catch_up_ms": 900.0, "store_catch_up_after_split_ms": 900.0}
STORE_METRICS = {"calm_write_ms": 12.0, "store_catch_up_ms": 70.0, "store_catch_up_after_split_ms": 70.0}
LOG_METRICS = {**STORE_METRICS, "log_catch_up_ms": 200.0, "log_catch_up_after_split_ms": 200.0}


def write_study(folder, manifest, metrics):
    """A study of one run, with only the files that `compare` reads."""
    (folder / "runs" / "1").mkdir(parents=True)
    (folder / "runs" / "1" / "manifest.json").write_text(json.dumps(manifest))
    (folder / "study.json").write_text("{}")
    row = {"rig": "virtual", "seed": 1, "verdict": "valid", **metrics, "folder": "runs/1", "earlier_summaries": "{}"}
    columns = ", ".join(f"{value!r}{'::DOUBLE' * (name in metrics)} AS {name}" for name, value in row.items())
    with duckdb.connect() as database:
        database.sql(f"SELECT {columns}").write_parquet(str(folder / "runs.parquet"))
    return folder


def list_values(rows):
    return {row["metric"]: (row["values"]["before"], row["values"]["after"]) for row in rows}


def test_catch_up_of_a_server_stands_beside_that_of_the_log(tmp_path):
    ours = write_study(tmp_path / "ours", {}, LOG_METRICS)
    groups = read_groups([ours, write_study(tmp_path / "theirs", SERVER_MANIFEST, SERVER_METRICS)], None, quiet)
    document = compare_groups(groups)
    assert list_values(select_table_rows(document, groups, shows_all=False)) == {
        "calm_write_ms": ([12.0], [6.0]),
        "log_catch_up_after_split_ms": ([200.0], [900.0]),
    }
    assert list_values(document["metrics"])["store_catch_up_ms"] == ([70.0], [])
    assert document["notes"] == [SERVER_NOTE]


@pytest.mark.parametrize(("manifest", "metrics"), [(SERVER_MANIFEST, SERVER_METRICS), ({}, STORE_METRICS)])
def test_catch_up_of_a_server_keeps_its_name_if_no_run_has_a_log(tmp_path, manifest, metrics):
    first = write_study(tmp_path / "first", manifest, metrics)
    groups = read_groups([first, write_study(tmp_path / "second", SERVER_MANIFEST, SERVER_METRICS)], None, quiet)
    document = compare_groups(groups)
    assert list_values(document["metrics"])["store_catch_up_ms"] == ([metrics["store_catch_up_ms"]], [900.0])
    assert document["notes"] == []
