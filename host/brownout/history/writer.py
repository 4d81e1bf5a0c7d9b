"""Writes events to a run's events.jsonl in large batches, from a separate thread.

A large rig sends thousands of small batches a second; encoding and writing each one separately would cost more than all
other processing. Events reach the operating system within PAUSE_S. If the file cannot keep up, callers block, so
nothing is dropped. Must not depend on how files are read.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields
from typing import Any

from .types import BoardEvent

PAUSE_S = 0.02  # how long events accumulate; a killed host loses those of the last pause
MOST_WAITING = 100_000
MOST_AT_ONCE = 1_000  # events per write, so that other threads can run in between

NAMES = [field.name for field in fields(BoardEvent)]


def _as_dict(value: Any) -> dict[Any, Any]:
    """Converts a Mapping for JSON, and rejects other types: a plain dict() would turn {"b1"} into {"b": "1"}."""
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"{value!r} is a {type(value).__name__}, which JSON cannot represent")


encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, default=_as_dict).encode


def as_lines(events: Sequence[BoardEvent]) -> bytes:
    """Encodes each event as one line of JSON, with the names of folder.EVENT_COLUMNS."""
    documents = [{name: getattr(event, name) for name in NAMES} for event in events]
    # Encoding one list takes half the time. Quotes inside strings are escaped and fields are flat, so the replaced text
    # can only occur between two events.
    return encode(documents)[1:-1].replace('},{"board":"', '}\n{"board":"').encode() + b"\n"


class EventWriter:
    """A thread-safe event writer. write(bytes): appends to the file. An error is raised by the next call."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._changed = threading.Condition()
        self._waiting: list[BoardEvent] = []
        self._writing = False
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None
        self._error: Exception | None = None

    def append(self, events: Sequence[BoardEvent]) -> None:
        with self._changed:
            self._changed.wait_for(lambda: len(self._waiting) < MOST_WAITING or self._error is not None)
            self._raise()
            first = not self._waiting
            self._waiting.extend(events)
            if self._thread is None:
                self._stop.clear()
                self._thread = threading.Thread(target=self._run, name="event writer", daemon=True)
                self._thread.start()
            elif first:
                self._changed.notify_all()

    def flush(self) -> None:
        """Waits until all appended events have been written."""
        with self._changed:
            self._changed.wait_for(lambda: not (self._waiting or self._writing) or self._error is not None)
            self._raise()

    def close(self) -> None:
        """Writes the remaining events and stops the thread."""
        self._stop.set()
        with self._changed:
            self._changed.notify_all()
            thread = self._thread
        if thread is not None:
            thread.join()
        with self._changed:
            self._raise()

    def _raise(self) -> None:
        error, self._error = self._error, None
        if error is not None:
            raise error

    def _run(self) -> None:
        try:
            while events := self._take():
                for first in range(0, len(events), MOST_AT_ONCE):
                    self._write(as_lines(events[first : first + MOST_AT_ONCE]))
                with self._changed:
                    self._writing = False
                    self._changed.notify_all()
                self._stop.wait(PAUSE_S)
        except Exception as error:
            with self._changed:
                self._error, self._writing, self._waiting, self._thread = error, False, [], None
                self._changed.notify_all()

    def _take(self) -> list[BoardEvent]:
        """Waits for events and takes all of them. Returns an empty list when the writer is closed."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._stop.is_set())
            taken, self._waiting = self._waiting, []
            self._writing = bool(taken)
            if not taken:
                self._thread = None  # the next append starts another
            return taken
