"""Reads the record of a run that has broken off, and makes its files ready for more. Must not judge.

Memory does not grow with the run's length. Each step can be repeated, since the host may die again in any of them.
"""

from __future__ import annotations

import os
import shutil
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from ..util.atomic_write import replace_atomically
from . import integrity, table_files
from .causes import CAUSES_FILE
from .checkpoint import sync_path
from .folder import EVENT_COLUMNS, EVENTS_LIVE, REPORT, apply_operation_line
from .in_progress import NEWS, PROGRESS
from .integrity import CHUNK_BYTES, EVENTS, FAULTS, FLIGHT_TAP, GAPS, OPERATIONS, POWER, VERDICT
from .reader import iter_time_slices
from .types import Operation
from .writer import MAX_EVENTS_PER_WRITE

LINE_FILES = (OPERATIONS, FAULTS, EVENTS_LIVE, POWER)
GZIP_WINDOW = 16 + zlib.MAX_WBITS
GZIP_CHUNK_BYTES = 1 << 14
BOOTS_QUERY = """
SELECT board, arg_max(boot, first_ns), arg_max(sequence, first_ns), max(first_ns), max(last_ns), sum(erases)
FROM (
    SELECT board, boot, max(sequence) AS sequence, min(received_ns) AS first_ns, max(received_ns) AS last_ns,
        max(CASE WHEN kind = 'metrics' THEN CAST(fields->>'erases' AS BIGINT) ELSE 0 END) AS erases
    FROM {table} WHERE sequence IS NOT NULL GROUP BY board, boot
) GROUP BY board
"""


class BoardSoFar(NamedTuple):
    """A board's last recorded boot and event, and the flash erases that it has reported in all its boots."""

    boot: int
    sequence: int
    booted_ns: int
    heard_ns: int
    erase_count: int


def summarise_boards(folder: Path) -> dict[str, BoardSoFar]:
    if (path := folder / EVENTS).exists():
        table = table_files.read_parquet_sql(path)
    else:
        table = table_files.read_json_lines_sql(path := folder / EVENTS_LIVE, EVENT_COLUMNS)
    with (
        integrity.translate_read_errors(path),
        closing(table_files.create_database(*table_files.FRUGAL_SETTINGS)) as database,
    ):
        rows = database.execute(BOOTS_QUERY.format(table=table)).fetchall()
    return {board: BoardSoFar(*summary) for board, *summary in rows}


def iter_operations(folder: Path) -> Iterator[tuple[int, Operation]]:
    """Yields each operation with its index, in the order of the requests. One that has not ended has no status."""
    waiting: dict[int, Operation] = {}
    next_index = 0
    with integrity.translate_read_errors(folder / OPERATIONS):
        for line in integrity.read_json_lines(folder / OPERATIONS, []):
            apply_operation_line(line, waiting, [])
            while next_index in waiting and waiting[next_index].status is not None:
                yield next_index, waiting.pop(next_index)
                next_index += 1
    yield from waiting.items()


@contextmanager
def mend_tentatively(folder: Path) -> Iterator[Callable[[], None]]:
    """Cuts the torn ends off the files. Yields a function that makes this and all later changes final.

    Unless that is called, the folder is put back as it was, provided that its files have only been appended to.
    """
    paths = set(folder.rglob("*"))
    sizes = {path: path.stat().st_size for path in paths if path.is_file()}
    torn_ends: dict[Path, bytes] = {}
    for path in sizes.keys() & {folder / name for name in (*LINE_FILES, FLIGHT_TAP)}:
        sizes[path] = _measure_whole_members(path) if path.suffix == ".gz" else _measure_whole_lines(path)
        with path.open("r+b") as file:
            file.seek(sizes[path])
            if torn_end := file.read():
                torn_ends[path] = torn_end
                file.truncate(sizes[path])
    is_final = False

    def make_final() -> None:
        nonlocal is_final
        is_final = True

    try:
        yield make_final
    finally:
        if not is_final:
            _put_back(set(folder.rglob("*")) - paths, sizes, torn_ends)


def _put_back(new_paths: set[Path], sizes: dict[Path, int], torn_ends: dict[Path, bytes]) -> None:
    for path in new_paths:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
    for path, size in sizes.items():
        if path.exists() and path.stat().st_size > size:
            os.truncate(path, size)
    for path, torn_end in torn_ends.items():
        with path.open("ab") as file:
            file.write(torn_end)


def _measure_whole_lines(path: Path) -> int:
    """The size of a file without a torn line. A power cut may also leave zeros in place of what was not synced."""
    whole_bytes = 0
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            written, zero, _rest = chunk.partition(b"\0")
            if (newline := written.rfind(b"\n")) >= 0:
                whole_bytes = file.tell() - len(chunk) + newline + 1
            if zero:
                break
    return whole_bytes


def _measure_whole_members(path: Path) -> int:
    """The size of a gzip file without a torn member."""
    whole_bytes, member = 0, zlib.decompressobj(GZIP_WINDOW)
    with path.open("rb") as file:
        while chunk := file.read(GZIP_CHUNK_BYTES):
            try:
                member.decompress(chunk)
            except zlib.error:
                break
            if member.eof:
                whole_bytes = file.seek(-len(member.unused_data), os.SEEK_CUR)
                member = zlib.decompressobj(GZIP_WINDOW)
    return whole_bytes


def undo_closing(folder: Path) -> None:
    """Removes what was written when the run was closed and judged, and turns its events into lines again."""
    for name in (VERDICT, REPORT, CAUSES_FILE, GAPS, NEWS, PROGRESS):
        (folder / name).unlink(missing_ok=True)
    convert_events_to_lines(folder)


def convert_events_to_lines(folder: Path) -> None:
    if not (folder / EVENTS).exists():
        return
    table = table_files.read_parquet_sql(folder / EVENTS)
    with (
        closing(table_files.create_database(*table_files.FRUGAL_SETTINGS)) as database,
        replace_atomically(folder / EVENTS_LIVE) as draft,
        draft.open("wb") as file,
    ):
        for condition in iter_time_slices(database, folder):
            query = f"SELECT to_json(event) FROM {table} AS event WHERE {condition}"
            rows = database.execute(f"{query} ORDER BY received_ns, board, sequence")
            while batch := rows.fetchmany(MAX_EVENTS_PER_WRITE):
                file.write("".join(f"{line}\n" for (line,) in batch).encode())
    sync_path(folder)
    (folder / EVENTS).unlink()
