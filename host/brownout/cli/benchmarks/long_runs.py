"""Builds a run of any length by repeating a simulated run, shifted in time.

Counters continue from the previous repetition: boots, heights, requests, stamps, incarnations and update numbers. Each
repetition has its own keys, so that no read sees older values. The result is checked as one long run, and is valid if
the original was. The closing examination is left out, since it ends the load. This module must not measure anything.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import duckdb

from ...history import integrity, table_files
from ...history.documents import read_manifest, read_plan
from ...history.folder import EVENT_COLUMNS, EVENTS, FAULTS, GAPS, MANIFEST, OPERATIONS, PLAN, VERDICT
from ...history.types import ANNOUNCED_RESTART, EXAMINATION_KEY

# Field -> the counter that it belongs to.
COUNTER_BY_FIELD = {
    "height": "heights",
    "next": "heights",
    "first": "heights",
    "next_height": "heights",
    "request": "requests",
    "stamp": "stamps",
    "incarnation": "incarnations",
    "number": "updates",
    "gossip_number": "updates",
}
TIME_FIELDS = ("time_ns", "at_ns", "planned_ns", "gave_up_ns")


def write_repeated_run(run: Path, folder: Path, min_events: int) -> Path:
    """Writes a run folder with at least `min_events` events, by repeating `run`'s events, operations and faults."""
    folder.mkdir()
    manifest, plan = read_manifest(run), read_plan(run)
    span_ns = manifest["ended_ns"] = manifest.get(EXAMINATION_KEY, {}).pop("from_ns", manifest["ended_ns"])
    with table_files.connect_to_shared_database() as connection:
        events_sql = table_files.read_parquet_sql(run / EVENTS)
        connection.execute(f"CREATE TEMP VIEW told AS SELECT * FROM {events_sql} WHERE received_ns <= {span_ns}")
        max_expressions = ", ".join(
            f"max(TRY_CAST(coalesce(fields->>'{name}', '0') AS BIGINT))" for name in COUNTER_BY_FIELD
        )
        row = connection.execute(f"SELECT count(*), max(stamp), {max_expressions} FROM told").fetchone()
        assert row is not None, "an aggregate has one row"
        repetition_count = -(-min_events // row[0])
        strides = dict.fromkeys(COUNTER_BY_FIELD.values(), 1)
        for counter, value in zip(("stamps", *COUNTER_BY_FIELD.values()), row[1:], strict=True):
            strides[counter] = max(strides[counter], value + 1)
        _write_repeated_events(connection, folder, repetition_count, span_ns, strides)
    lines = _write_repeated_jsonl(run / OPERATIONS, folder / OPERATIONS, repetition_count, span_ns, strides)
    _write_repeated_jsonl(run / FAULTS, folder / FAULTS, repetition_count, span_ns, strides)
    shutil.copy(run / VERDICT, folder / VERDICT)
    (folder / GAPS).touch()
    faults = {
        key: [_shift_fault(fault, index, span_ns) for index in range(repetition_count) for fault in plan.get(key, ())]
        for key in ("faults", "further_faults")
    }
    (folder / PLAN).write_text(json.dumps(plan | faults), encoding="utf-8")
    manifest.pop("further_from_ns", None)  # the metrics cover all repetitions
    shifted_times = {name: manifest[name] + (repetition_count - 1) * span_ns for name in ("healed_ns", "ended_ns")}
    operation_count_entry = {"operations": repetition_count * len({line["index"] for line in lines})}
    base_manifest = {name: value for name, value in manifest.items() if name != integrity.CHECKSUMS_KEY}
    (folder / MANIFEST).write_text(
        json.dumps({**base_manifest, **shifted_times, **operation_count_entry}), encoding="utf-8"
    )
    return folder


def _shift_fault(fault: dict[str, Any], repetition: int, span_ns: int) -> dict[str, Any]:
    return {**fault, "id": f"{fault['id']}-{repetition}", "at_s": fault["at_s"] + repetition * span_ns / 1e9}


def _write_repeated_events(
    connection: duckdb.DuckDBPyConnection, folder: Path, repetition_count: int, span_ns: int, strides: dict[str, int]
) -> None:
    """Repeats the events. Replaces counters in the JSON text, since parsing thousands of bytes a row is slower."""
    connection.execute(
        "CREATE TEMP TABLE counted AS SELECT *, CAST(fields AS VARCHAR) AS text, max(boot) OVER (PARTITION BY board)"
        " AS boots FROM told"
    )
    fields_sql = 'regexp_replace(text, \'"key":"([^"]*)"\', \'"key":"\\1.\' || turn || \'"\')'
    for name, counter in COUNTER_BY_FIELD.items():
        value = f"regexp_extract(text, '\"{name}\":([0-9]+)', 1)"
        shifted_sql = f"'\"{name}\":' || CAST(CAST({value} AS BIGINT) + turn * {strides[counter]} AS VARCHAR)"
        fields_sql = (
            f"CASE WHEN {value} <> '' THEN regexp_replace({fields_sql}, '\"{name}\":[0-9]+',"
            f" {shifted_sql}) ELSE {fields_sql} END"
        )
    # All boards restart where a repetition begins. No fault explains that, so it must be a restart that they announce.
    fields_sql = (
        f"""regexp_replace({fields_sql}, '"reset_cause":"[^"]*"',"""
        f""" CASE WHEN turn > 0 AND boot = 1 THEN '"reset_cause":"{ANNOUNCED_RESTART}"' ELSE '\\0' END)"""
    )
    columns = {
        **{name: name for name in EVENT_COLUMNS},
        "boot": "boot + turn * boots",
        "stamp": f"stamp + turn * {strides['stamps']}",
        "fields": f"CAST({fields_sql} AS JSON)",
        "received_ns": f"received_ns + turn * {span_ns}",
    }
    select_list = ", ".join(f"{value} AS {name}" for name, value in columns.items())
    query = (
        f"SELECT {select_list} FROM counted, (SELECT unnest(range({repetition_count})) AS turn) ORDER BY board,"
        " received_ns, sequence"
    )
    connection.execute(table_files.copy_to_file_sql(query, folder / EVENTS, table_files.PARQUET_OPTIONS))


def _write_repeated_jsonl(
    source: Path, target: Path, repetition_count: int, span_ns: int, strides: dict[str, int]
) -> list[dict[str, Any]]:
    """Repeats operations or faults, with new ids and keys each time. Returns the lines that were repeated."""
    entries = [json.loads(line) for line in source.read_text(encoding="utf-8").splitlines()]
    entries = [entry for entry in entries if (entry.get("time_ns") or entry.get("gave_up_ns") or 0) < span_ns]
    with target.open("w", encoding="utf-8") as file:
        for repetition in range(repetition_count):
            for line in entries:
                shifted_fields = {
                    name: line[name] + repetition * span_ns for name in TIME_FIELDS if line.get(name) is not None
                }
                if "request" in line:
                    shifted_fields["request"] = line["request"] + repetition * strides["requests"]
                if "index" in line:
                    shifted_fields["index"] = line["index"] + repetition * len(entries)
                if "id" in line:
                    shifted_fields["id"] = f"{line['id']}-{repetition}"
                if "key" in line:
                    shifted_fields["key"] = f"{line['key']}.{repetition}"
                if line.get("height"):  # 0: it was never decided
                    shifted_fields["height"] = line["height"] + repetition * strides["heights"]
                file.write(json.dumps({**line, **shifted_fields}) + "\n")
    return entries
