"""Keeps the messages and events of a long recording on disk, and reads those that a replay asks for.

A night has millions of both, and a replay needs only one boot's events and the latest messages at a time.
"""

from __future__ import annotations

import sqlite3
import weakref
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from brownout_node.storage.journal import crc32

from ...history import integrity, table_files
from ...history.events import SERIAL
from ...history.folder import EVENT_BATCH_SIZE, EVENTS, VALID_TIME_SQL, read_table_events, sort_events
from ...history.types import BoardEvent
from .contents import MessageStore, TappedMessage, read_boot_and_sequence

CACHED_BOOTS = 2
BOOTS_QUERY = """
SELECT board, boot, min(received_ns), max(now_ms), coalesce(
    min(received_ns - now_ms * 1000000) FILTER (channel = '{serial}'), min(received_ns - now_ms * 1000000))
FROM {table} WHERE {is_valid} GROUP BY ALL
"""
CHUNKS_QUERY = "SELECT board, boot, CAST(fields->>'at' AS BIGINT), fields->>'data' FROM {table} WHERE kind = 'flight'"


class MessagesOnDisk(MessageStore):
    """A MessageStore in a temporary SQLite file. Its messages do not carry `boot_messages`.

    Among millions of messages some share a CRC-32. So all are kept, and a search prefers the one that was sent nearest
    to the message that was found last.
    """

    def __init__(self) -> None:
        self._database = sqlite3.connect("")  # a file that goes with the connection
        weakref.finalize(self, self._database.close)
        self._database.execute("PRAGMA journal_mode = OFF")
        self._database.execute("CREATE TABLE messages (source INT, crc INT, boot INT, sequence INT, data BLOB)")
        self._last_index = 0

    def add_tapped(self, messages: Iterable[tuple[int, bytes]]) -> None:
        """Adds (source, data) of all tapped messages. It is quicker to index them afterwards."""
        rows = ((source, crc32(data), *read_boot_and_sequence(data), data) for source, data in messages)
        self._database.executemany("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", rows)
        self._database.execute("CREATE INDEX by_crc ON messages (crc)")
        self._database.execute("CREATE INDEX by_sequence ON messages (source, boot, sequence)")

    def add(self, source: int, data: bytes) -> None:
        row = (source, crc32(data), *read_boot_and_sequence(data), data)
        query = "SELECT 1 FROM messages WHERE source = ? AND crc = ? AND boot = ? AND sequence = ? AND data = ?"
        if self._database.execute(query, row).fetchone() is None:
            self._database.execute("INSERT INTO messages VALUES (?, ?, ?, ?, ?)", row)

    def find_by_crc(self, source: int, crc: int) -> TappedMessage | None:
        candidates = self._select("crc = ? AND +source = ?", crc, source)  # the plus leaves the search to `by_crc`
        return self._remember(min(candidates, key=lambda one: abs(one.tap_index - self._last_index), default=None))

    def find_by_sequence_delta(
        self, source: int, last_received: Mapping[int, TappedMessage], sequence_delta: int
    ) -> TappedMessage | None:
        if (last := last_received.get(source)) is None:
            return None
        boot, sequence = read_boot_and_sequence(last.data)
        candidates = self._select("source = ? AND boot = ? AND sequence = ?", source, boot, sequence + sequence_delta)
        later = (message for message in candidates if message.tap_index > last.tap_index)
        return self._remember(next(later, candidates[-1] if candidates else None))

    def _select(self, condition: str, *parameters: int) -> list[TappedMessage]:
        """Of equal messages, such as a request that was sent again, only the first."""
        rows = self._database.execute(f"SELECT rowid, sequence, data FROM messages WHERE {condition}", parameters)
        messages: dict[bytes, TappedMessage] = {}
        for index, sequence, data in sorted(rows):
            messages.setdefault(data, TappedMessage(index, sequence, data, {}))
        return list(messages.values())

    def _remember(self, message: TappedMessage | None) -> TappedMessage | None:
        self._last_index = self._last_index if message is None else message.tap_index
        return message


class BootSummary(NamedTuple):
    last_ms: int  # the board's time at its last event
    offset_ns: int  # the run's time at the boot's time 0


class EventsOnDisk(Mapping[tuple[str, int], list[BoardEvent]]):
    """(board, boot) -> its events. It iterates each board's boots in their order."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._table = folder, table_files.read_parquet_sql(folder / EVENTS)
        self._connection = table_files.create_database(*table_files.FRUGAL_SETTINGS)
        with integrity.translate_read_errors(folder / EVENTS):
            query = BOOTS_QUERY.format(serial=SERIAL, table=self._table, is_valid=VALID_TIME_SQL)
            rows = self._connection.execute(query).fetchall()
        summaries = {(board, boot): BootSummary(*summary) for board, boot, _first_ns, *summary in rows}
        # Boots are put in order by their numbers and their first arrivals, so an empty event can stand for each.
        stand_ins = sort_events(BoardEvent(row[0], row[1], 0, 0, 0, "", {}, row[2], "") for row in rows)
        self.summaries = {(event.board, event.boot): summaries[event.board, event.boot] for event in stand_ins}
        self._read_boot = lru_cache(CACHED_BOOTS)(self._query_boot)

    def _query_boot(self, key: tuple[str, int]) -> tuple[list[BoardEvent], dict[int, BoardEvent]]:
        clause = f"WHERE board = ? AND boot = ? AND {VALID_TIME_SQL} ORDER BY sequence"
        with integrity.translate_read_errors(self._folder / EVENTS):
            events = read_table_events(self._connection, self._folder, clause, key)
        return events, {event.sequence: event for event in events}

    def __getitem__(self, key: tuple[str, int]) -> list[BoardEvent]:
        if key not in self.summaries:
            raise KeyError(key)
        return self._read_boot(key)[0]

    def __iter__(self) -> Iterator[tuple[str, int]]:
        return iter(self.summaries)

    def __len__(self) -> int:
        return len(self.summaries)

    def index_by_sequence(self, key: tuple[str, int]) -> dict[int, BoardEvent]:
        return self._read_boot(key)[1]

    def iter_chunks(self) -> Iterator[tuple[str, int, int, bytes]]:
        """(board, boot, offset, bytes) of the pieces of recording that arrived as events."""
        with integrity.translate_read_errors(self._folder / EVENTS):
            rows = self._connection.execute(CHUNKS_QUERY.format(table=self._table))
            while batch := rows.fetchmany(EVENT_BATCH_SIZE):
                yield from ((board, boot, offset, bytes.fromhex(data)) for board, boot, offset, data in batch)


class BootEventsOnDisk(Mapping[int, BoardEvent]):
    """Sequence number -> event, for one boot."""

    def __init__(self, events: EventsOnDisk, board: str, boot: int) -> None:
        self._events, self._key = events, (board, boot)

    def __getitem__(self, sequence: int) -> BoardEvent:
        return self._events.index_by_sequence(self._key)[sequence]

    def __iter__(self) -> Iterator[int]:
        return iter(self._events.index_by_sequence(self._key))

    def __len__(self) -> int:
        return len(self._events.index_by_sequence(self._key))
