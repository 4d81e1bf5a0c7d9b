"""Reads a run's folder while it is being written, and keeps its LiveState and its viewers up to date.

One thread per run polls every 50 ms for appended data. That costs the run only those reads and needs no cooperation, so
a run can be followed from another process, and a finished run is read in the same way. Must not write.
"""

from __future__ import annotations

import heapq
import json
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import islice
from operator import itemgetter
from pathlib import Path
from typing import Any, cast

import duckdb

from ...errors import UsageError
from ...history.documents import read_manifest, read_plan, read_verdict, require_known_format
from ...history.failed_test import read_failed_test
from ...history.folder import (
    EVENTS,
    EVENTS_LIVE,
    FAULTS,
    GAPS,
    MANIFEST,
    OPERATIONS,
    PLAN,
    REPORT,
    VERDICT,
    read_manifest_and_plan,
)
from ...history.in_progress import NEWS, JsonLinesTail, is_process_alive, is_run_closed, is_run_in_progress
from ...history.reader import iter_table_events
from ...history.types import EXAMINATION_KEY
from ...history.verdict import VerdictDocument
from ...history.writer import EVENT_FIELD_NAMES
from .run_files import is_inside, read_version, require_no_link_out
from .state import LiveState
from .viewer_queue import ViewerQueue

POLL_INTERVAL_S = 0.05
MIN_CHECK_INTERVAL_S = 2.0  # minimum interval between two checks of the run so far
MAX_CHECK_CPU_FRACTION = 0.05  # the share of a processor that those checks may use
MAX_LINE_DELAY_NS = 300_000_000  # lines may arrive this late, so only earlier seconds are complete
MAX_LINES_PER_POLL = 5000
Line = Mapping[str, Any]
TimedLine = tuple[int, Callable[[Line], None], Line]  # when it was recorded, and what takes it
DOCUMENT_READERS: dict[str, Callable[[Path], Any]] = {
    MANIFEST: read_manifest,
    PLAN: read_plan,
    VERDICT: partial(read_verdict, verify=False),
}


class WatchedJsonFile:
    """One of a run's documents, which is replaced as a whole."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._read = DOCUMENT_READERS[path.name]
        self._signature: tuple[int, int, int] | None = None

    def read_if_changed(self) -> dict[str, Any] | None:
        """Returns the contents if they have changed since the last call, otherwise None."""
        try:
            if self.path.is_symlink() and not is_inside(self.path, self.path.parent):
                return None
            stat = self.path.stat()
            signature = (stat.st_ino, stat.st_mtime_ns, stat.st_size)
            if signature == self._signature:
                return None
            contents = self._read(self.path.parent)
        except (OSError, UsageError):
            return None
        self._signature = signature
        return cast("dict[str, Any]", contents)


class RunFollower:
    """Follows one run. `start` and `close` control its thread; `poll` does one iteration of that thread's work."""

    def __init__(self, folder: Path, clock: Callable[[], int] = time.monotonic_ns) -> None:
        require_known_format(folder)
        self.folder = folder
        self.state = LiveState(folder.name)
        self.has_ended = False
        self.has_terminal_viewer = False
        self.lag_s = 0.0  # last batch: time from the host receiving its newest event until it was read here
        self.worst_lag_s = 0.0
        self._clock = clock
        self._lock = threading.Lock()
        self._viewers: list[ViewerQueue] = []
        self._manifest: dict[str, Any] = {}
        self._json_files = {name: WatchedJsonFile(folder / name) for name in (MANIFEST, PLAN, VERDICT)}
        self._event_tail = JsonLinesTail(folder / EVENTS_LIVE)
        self._tails = {name: JsonLinesTail(folder / name) for name in (FAULTS, OPERATIONS, GAPS, NEWS)}
        self._unread_lines: Iterator[TimedLine] | None = None
        self._version = read_version(folder)
        self._had_finished = False
        self._has_read_finished_events = False
        self._stop_requested = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        self._thread = threading.Thread(target=self._poll_until_ended, name=f"follow {self.folder.name}", daemon=True)
        self._thread.start()
        threading.Thread(target=self._check_periodically, name=f"judge {self.folder.name}", daemon=True).start()

    def _check_periodically(self) -> None:
        """Runs the checks periodically, only while there is a viewer, and less often as the history grows."""
        wait_s = POLL_INTERVAL_S
        while not self._stop_requested.wait(wait_s) and not self.has_ended:
            started_s, wait_s = time.thread_time(), 5 * POLL_INTERVAL_S
            if (self.has_subscribers() or self.has_terminal_viewer) and self.check_for_violations():
                wait_s = max(MIN_CHECK_INTERVAL_S, (time.thread_time() - started_s) / MAX_CHECK_CPU_FRACTION)

    def check_for_violations(self) -> bool:
        """Finds the violations so far in a run of the user's own firmware. False if there is nothing to check."""
        firmware, run = self.state.firmware, self.state.run
        if firmware is None or "began_ns" not in run or run["verdict"]:
            return False
        try:
            checks = firmware.check_so_far(self.folder)
        except (UsageError, OSError, duckdb.Error):  # the run has just ended and is rewriting its files
            return True
        with self._lock:
            if not run["verdict"]:
                self.state.update_findings(checks)
        return True

    def _poll_until_ended(self) -> None:
        while not self._stop_requested.is_set() and not self.has_ended:
            try:
                has_more = self.poll()
            except (UsageError, ValueError, KeyError, TypeError, OSError, duckdb.Error) as error:
                self._mark_unreadable(f"the folder cannot be read: {type(error).__name__}: {error}")
                return
            if not has_more:
                self._stop_requested.wait(POLL_INTERVAL_S)

    def _mark_unreadable(self, reason: str) -> None:
        """Shows what has been read so far and why reading stopped. One bad folder does not affect the others."""
        with self._lock:
            self.has_ended = True
            self.state.run["reason"] = reason
            self.state.set_run_state("unreadable")
            self._broadcast_update(self.state.pop_changes() or {})

    def _broadcast_update(self, changes: Mapping[str, Any]) -> None:
        message = encode_server_sent_event("update", changes)
        for viewer in self._viewers:
            viewer.enqueue(message)

    def close(self) -> None:
        self._stop_requested.set()
        if self._thread is not None:
            self._thread.join(5)
        for tail in (self._event_tail, *self._tails.values()):
            tail.close()

    @property
    def version(self) -> str:
        """That of the folder, when it was last read."""
        return self._version

    def is_outdated(self) -> bool:
        """Whether the run has been judged, resumed or reported on since this follower read it to its end."""
        return self.has_ended and read_version(self.folder) != self._version

    # Reading.

    def poll(self) -> bool:
        """Reads new data and notifies the viewers. Returns True if more can be read right away."""
        with self._lock:
            if self._unread_lines is None:
                require_no_link_out(self.folder)
                # These are read first, so that everything that was written before the end is among the lines.
                self._version = read_version(self.folder)
                self._had_finished = self._has_finished_writing()
                self._read_plan()
                self._unread_lines = self._merge_new_lines()
            has_more = self._take_lines(self._unread_lines)
            if not has_more:
                self._unread_lines = None
                self._read_verdict()
            self._update_run_state(self._had_finished and not has_more)
            changes = self.state.pop_changes()
            if changes is not None:
                self._add_newest_event_receive_time(changes)
                self._broadcast_update(changes)
        return has_more

    def _has_finished_writing(self) -> bool:
        """Whether the run has finished writing to its folder."""
        manifest = self._json_files[MANIFEST].read_if_changed()
        if manifest is not None:
            self._manifest = manifest
            self.state.on_manifest(manifest)
        if not self._manifest:
            return False
        if not is_process_alive(self._manifest.get("host_pid")):
            return True
        # The report is written last. A run that ended with a rig failure has neither a report nor a verdict.
        return is_run_closed(self._manifest) and (
            (self.folder / REPORT).exists()
            or ("reason" in self._manifest and self._manifest["reason"] != "interrupted")
        )

    def _read_plan(self) -> None:
        contents = self._json_files[PLAN].read_if_changed()
        if contents is not None:
            self.state.on_plan(contents)

    def _read_verdict(self) -> None:
        contents = self._json_files[VERDICT].read_if_changed()
        if contents is not None:
            self.state.on_verdict(cast("VerdictDocument", contents))
        if (failed_test := read_failed_test(self.folder)) is not None:
            self.state.on_failed_test(failed_test.summary)

    def _merge_new_lines(self) -> Iterator[TimedLine]:
        """The new lines of all files in the order of time, so that a stored run reads like one that is going on."""
        state, tails = self.state, self._tails
        faults = ((line["at_ns"], state.on_fault, line) for line in _iter_new_lines(tails[FAULTS]))
        operations = ((line["time_ns"] or 0, state.on_operation, line) for line in _iter_new_lines(tails[OPERATIONS]))
        events = ((line["received_ns"], state.on_event, line) for line in self._iter_new_events())
        gaps = ((0, state.on_gap, line) for line in _iter_new_lines(tails[GAPS]))
        began_ns = self._manifest.get("began_ns", 0)
        news = ((began_ns + round(line["at_s"] * 1e9), state.on_news, line) for line in _iter_new_lines(tails[NEWS]))
        return heapq.merge(faults, operations, events, gaps, news, key=itemgetter(0))

    def _take_lines(self, lines: Iterator[TimedLine]) -> bool:
        """Hands a limited number of them to the state. Returns whether more may be left."""
        batch = list(islice(lines, MAX_LINES_PER_POLL))
        for _at_ns, take, line in batch:
            take(line)
        has_more = len(batch) == MAX_LINES_PER_POLL
        start_ns = self._monotonic_start_ns()
        if start_ns is None:
            return has_more
        now_ns = self._clock() - start_ns
        event_times_ns = [at_ns for at_ns, take, _line in batch if take == self.state.on_event]
        if event_times_ns:
            self.lag_s = max(0.0, (now_ns - max(event_times_ns)) / 1e9)
            self.worst_lag_s = max(self.worst_lag_s, self.lag_s)
        if not has_more and not self.has_ended and not self._manifest.get("finished"):
            self.state.advance_time_to(max(0, now_ns - MAX_LINE_DELAY_NS))
        return has_more

    def _iter_new_events(self) -> Iterator[Line]:
        yield from _iter_new_lines(self._event_tail)

        # A run that ended before it was followed has its events in a table.
        if self._has_read_finished_events or self._event_tail.is_open or not (self.folder / EVENTS).exists():
            return
        self._has_read_finished_events = True
        manifest, _ = read_manifest_and_plan(self.folder)
        end_ns = manifest.get(EXAMINATION_KEY, {}).get("from_ns", float("inf"))
        for event in iter_table_events(self.folder):
            if event.received_ns <= end_ns:
                yield {name: getattr(event, name) for name in EVENT_FIELD_NAMES}

    def _monotonic_start_ns(self) -> int | None:
        """When the run began, on this machine's monotonic clock; None if it uses another clock or has ended."""
        clock = self._manifest.get("clock")
        return (
            clock.get("monotonic_began_ns") if isinstance(clock, dict) and is_run_in_progress(self._manifest) else None
        )

    def _update_run_state(self, has_finished: bool) -> None:
        manifest = self._manifest
        if has_finished:
            self.has_ended = True
            if (self.folder / REPORT).exists():
                self.state.mark_report_written()
            if manifest.get("finished"):
                self.state.set_run_state("ended")
            else:
                self.state.set_run_state("interrupted" if "reason" in manifest else "abandoned")
        elif is_run_closed(manifest):
            self.state.set_run_state("judging")
        elif "boards" in manifest:
            self.state.set_run_state("running")

    # Showing.

    def _add_newest_event_receive_time(self, payload: dict[str, Any]) -> None:
        """Adds the wall-clock time at which the newest event was received, so that a page can show its delay."""
        start_ns, newest = self._monotonic_start_ns(), self.state.newest_event
        if newest is None or start_ns is None or "newest" not in payload:
            return
        age_ns = self._clock() - start_ns - newest["received_ns"]
        payload["newest"] = {**newest, "received_unix_ms": round(time.time() * 1000 - age_ns / 1e6, 1)}

    def subscribe(self, viewer: ViewerQueue) -> bytes:
        """Adds a client, or resets one that lagged; returns the snapshot that it starts from."""
        with self._lock:
            viewer.reset()
            if viewer not in self._viewers:
                self._viewers.append(viewer)
            snapshot = self.state.snapshot()
            self._add_newest_event_receive_time(snapshot)
            return encode_server_sent_event("snapshot", snapshot)

    def unsubscribe(self, viewer: ViewerQueue) -> None:
        with self._lock:
            if viewer in self._viewers:
                self._viewers.remove(viewer)

    def has_subscribers(self) -> bool:
        return bool(self._viewers)

    def call_with_state(self, reader: Callable[[LiveState], Any]) -> Any:
        """Calls `reader` with the state, which does not change during the call."""
        with self._lock:
            return reader(self.state)


def _iter_new_lines(tail: JsonLinesTail) -> Iterator[Line]:
    has_more = True
    while has_more:
        lines, has_more = tail.read_new_lines()
        yield from lines


def encode_server_sent_event(event: str, payload: Mapping[str, Any]) -> bytes:
    """One server-sent event."""
    data = json.dumps(payload, separators=(",", ":"))
    return f"event: {event}\ndata: {data}\n\n".encode()
