"""Reads a run's record in the order of time, a little at a time. Its files may still be growing. Must not judge."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from itertools import chain
from operator import attrgetter
from pathlib import Path
from typing import Any, Generic, TypeVar

from . import integrity, table_files
from .folder import EVENTS_LIVE, apply_operation_line, parse_fault, read_table_events
from .integrity import EVENTS, FAULTS, OPERATIONS
from .types import MAX_UPTIME_MS, BoardEvent, FaultRecord, Operation

# A query's rows take more memory than the piece of a run with few events, but each query decodes whole row groups.
MAX_EVENTS_PER_QUERY, MIN_QUERIES = 40_000, 15
READ_BYTES = 1 << 18

Item = TypeVar("Item")


@dataclass
class Recorded:
    """What was recorded in some time. An operation comes with its request; its answer is filled in when it is read."""

    events: list[BoardEvent]
    operations: list[Operation]
    faults: list[FaultRecord]


class _TimedQueue(Generic[Item]):
    """items: yields None whenever there is no more for now."""

    def __init__(self, path: Path, items: Iterator[Item | None], time_ns: Callable[[Item], int]) -> None:
        self._path, self._items, self._time_ns = path, items, time_ns
        self.next_item: Item | None = None

    def take_until(self, until_ns: int) -> list[Item]:
        items = []
        with integrity.translate_read_errors(self._path):
            while item := self.next_item or next(self._items, None):
                if self._time_ns(item) > until_ns:
                    self.next_item = item
                    break
                self.next_item = None
                items.append(item)
        return items


class RecordReader:
    """is_growing: the host still writes, so a last line without its end is not torn. damage: what was left out."""

    def __init__(self, folder: Path, began_ns: int, *, is_growing: bool) -> None:
        self.damage: list[str] = []
        self.operation_count = 0
        self._folder, self._is_growing = folder, is_growing
        self._unanswered: dict[int, Operation] = {}
        # Opened first: the host removes this file once the table is there.
        event_lines = self._iter_lines(EVENTS_LIVE)
        event_lines = chain(filter(None, [next(event_lines)]), event_lines)
        is_converted = (folder / EVENTS).exists()
        self._events = _TimedQueue(
            folder / (EVENTS if is_converted else EVENTS_LIVE),
            iter_table_events(folder) if is_converted else self._iter_line_events(event_lines, began_ns),
            lambda event: event.received_ns,
        )
        self._operation_lines = _TimedQueue(folder / OPERATIONS, self._iter_lines(OPERATIONS), _operation_line_ns)
        faults = (parse_fault(line) if line else None for line in self._iter_lines(FAULTS))
        self._faults = _TimedQueue(folder / FAULTS, faults, lambda record: record.at_ns)

    @property
    def has_later_events(self) -> bool:
        return self._events.next_item is not None

    @property
    def has_later_operations(self) -> bool:
        return self._operation_lines.next_item is not None

    def read_until(self, until_ns: int) -> Recorded:
        """Returns what was recorded by then, and has not been returned yet."""
        all_events = self._events.take_until(until_ns)
        events = [event for event in all_events if 0 <= event.now_ms <= MAX_UPTIME_MS]
        if len(events) < len(all_events):
            self.damage.append(integrity.describe_impossible_clocks(len(all_events) - len(events)))
        operations = []
        with integrity.translate_read_errors(self._folder / OPERATIONS):
            for line in self._operation_lines.take_until(until_ns):
                apply_operation_line(line, self._unanswered, self.damage)
                if line["type"] == "invoke":
                    operations.append(self._unanswered[line["index"]])
                else:
                    self._unanswered.pop(line["index"], None)
        self.operation_count += len(operations)
        return Recorded(events, operations, self._faults.take_until(until_ns))

    def _iter_lines(self, name: str) -> Iterator[dict[str, Any] | None]:
        path, line_count, unfinished = self._folder / name, 0, b""
        while not path.exists():
            yield None
        with path.open("rb") as file:
            while True:
                data = file.read(READ_BYTES) or (b"\n" if unfinished and not self._is_growing else b"")
                if not data:
                    yield None
                *lines, unfinished = (unfinished + data).split(b"\n")
                try:
                    documents = json.loads(b"[" + b",".join(lines) + b"]")  # at once, so that they share their keys
                except ValueError:
                    documents = integrity.parse_json_lines(name, lines, self.damage, line_count + 1)
                line_count += len(lines)
                yield from documents

    @staticmethod
    def _iter_line_events(lines: Iterator[dict[str, Any] | None], began_ns: int) -> Iterator[BoardEvent | None]:
        """Only events from before the campaign can be in the file twice."""
        early_ids: set[tuple[str, int, int]] = set()
        for line in lines:
            event = None if line is None else BoardEvent(**line)
            if event is not None and event.received_ns <= began_ns:
                if (event.board, event.boot, event.sequence) in early_ids:
                    continue
                early_ids.add((event.board, event.boot, event.sequence))
            if event is not None and event.kind == "flight":  # only a replay needs the recording
                event.fields = {}
            yield event


def iter_table_events(folder: Path) -> Iterator[BoardEvent]:
    """The events of events.parquet, in the order of their arrival."""
    with closing(table_files.create_database(*table_files.FRUGAL_SETTINGS)) as connection:
        for condition in iter_time_slices(connection, folder):
            # The checks go through one board's events after another's, and are faster if these lie together in
            # memory. So they are made in that order, and sorted by time only afterwards.
            events = read_table_events(connection, folder, f"WHERE {condition} ORDER BY board, received_ns, sequence")
            yield from sorted(events, key=attrgetter("received_ns"))


def iter_time_slices(connection: table_files.Connection, folder: Path) -> Iterator[str]:
    """SQL conditions that divide events.parquet into parts that fit into memory, the earliest first."""
    table = table_files.read_parquet_sql(folder / EVENTS)
    query = f"SELECT count(*), min(received_ns), max(received_ns) FROM {table} GROUP BY received_ns >> 32"
    slices = connection.execute(f"{query} ORDER BY 2").fetchall()
    events_per_query = min(MAX_EVENTS_PER_QUERY, sum(row[0] for row in slices) // MIN_QUERIES)
    count, from_ns = 0, slices[0][1] if slices else 0
    for slice_count, _, last_ns in slices:
        count += slice_count
        if count >= events_per_query or last_ns == slices[-1][2]:
            yield f"received_ns BETWEEN {from_ns} AND {last_ns}"
            count, from_ns = 0, last_ns + 1


def _operation_line_ns(line: Mapping[str, Any]) -> int:
    return int(line["time_ns"] or line.get("gave_up_ns") or 0)
