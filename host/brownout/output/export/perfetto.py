"""Exports a run as a trace for Perfetto or chrome://tracing, with tracks for boards, clients and faults.

Uses Google's JSON Trace Event Format: microseconds; metadata (M), slices (X) and instants (i). Must not judge a run.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ...measuring.metrics.run_database import RunDatabase
from ...util.atomic_write import replace_atomically
from .table import open_frugal_database

SUFFIX = ".perfetto.json"
BOARDS_PID, CLIENTS_PID, FAULTS_PID = 1, 2, 3
OMITTED_KINDS = ("metrics", "file", "flight")


def export(run_folder: Path, output_path: Path) -> Path:
    with (
        open_frugal_database(run_folder) as database,
        replace_atomically(output_path) as draft,
        draft.open("w", encoding="utf-8") as file,
    ):
        file.write('{"displayTimeUnit":"ms","traceEvents":[\n')
        is_first = True
        for event in _all_trace_events(database):
            file.write(("" if is_first else ",\n") + json.dumps(event, separators=(",", ":")))
            is_first = False
        file.write("\n]}\n")
    return output_path


def _all_trace_events(database: RunDatabase) -> Iterator[dict[str, Any]]:
    for number, name in ((BOARDS_PID, "boards"), (CLIENTS_PID, "clients"), (FAULTS_PID, "faults")):
        yield _metadata_event("process_name", number, 0, name)
    track_by_board = database.run.ids
    for name, number in track_by_board.items():
        yield _metadata_event("thread_name", BOARDS_PID, number, name)
    omitted_sql = ", ".join(f"'{kind}'" for kind in OMITTED_KINDS)
    rows = database.connection.execute(
        f"SELECT board, kind, fields, at_ns, boot, sequence FROM timed WHERE kind NOT IN ({omitted_sql}) ORDER BY at_ns"
    )
    while batch := rows.fetchmany(10_000):
        for board, kind, fields, at_ns, boot, sequence in batch:
            args = {"boot": boot, "sequence": sequence, **json.loads(fields)}
            yield _build_trace_event(
                kind, "i", BOARDS_PID, track_by_board.get(board, 0), at_ns, args, cat="board", s="t"
            )
    yield from _operation_slices(database)
    yield from _fault_track_events(database)


def _build_trace_event(
    name: str, phase: str, process: int, track: int, at_ns: int, args: dict[str, Any], **extra_fields: Any
) -> dict[str, Any]:
    return {"name": name, "ph": phase, "ts": at_ns / 1e3, "pid": process, "tid": track, "args": args, **extra_fields}


def _metadata_event(metadata_kind: str, process: int, track: int, name: str) -> dict[str, Any]:
    return _build_trace_event(metadata_kind, "M", process, track, 0, {"name": name})


def _slice_event(
    name: str, process: int, track: int, from_ns: int, until_ns: int, args: dict[str, Any]
) -> dict[str, Any]:
    return _build_trace_event(
        name, "X", process, track, from_ns, args, cat="host", dur=max(0, until_ns - from_ns) / 1e3
    )


def _run_end_ns(database: RunDatabase) -> int:
    return int(database.history.manifest["ended_ns"])


def _operation_slices(database: RunDatabase) -> Iterator[dict[str, Any]]:
    for operation in database.history.operations:
        until_ns = _run_end_ns(database) if operation.finished_ns is None else operation.finished_ns
        args = {name: getattr(operation, name) for name in ("key", "value", "result", "outcome", "status", "board")}
        yield _slice_event(
            f"{operation.operation} {operation.key}",
            CLIENTS_PID,
            operation.process,
            operation.invoked_ns,
            until_ns,
            args,
        )


def _fault_track_events(database: RunDatabase) -> Iterator[dict[str, Any]]:
    """A track for each fault: a slice from its beginning to its end, and an instant for each of its records."""
    track_by_fault: dict[str, int] = {}
    for fault in database.history.faults:
        if fault.id not in track_by_fault:
            track_by_fault[fault.id] = len(track_by_fault) + 1
            yield _metadata_event("thread_name", FAULTS_PID, track_by_fault[fault.id], f"{fault.id} {fault.kind}")
        args = {"boards": list(fault.boards), "support": fault.support}
        stage_label = f"{fault.id} {fault.stage}"
        yield _build_trace_event(
            stage_label, "i", FAULTS_PID, track_by_fault[fault.id], fault.at_ns, args, cat="host", s="t"
        )
    for outage in database.run.outages:
        from_ns, until_ns = database.run.span_ns(outage)
        if outage.until_ns is None:
            until_ns = _run_end_ns(database)
        args = {"boards": list(outage.applied.boards), "support": outage.applied.support}
        yield _slice_event(outage.kind, FAULTS_PID, track_by_fault[outage.fault], from_ns, until_ns, args)
