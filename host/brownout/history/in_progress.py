"""Tells whether a run is still going, and makes one consistent history of files that grow while they are read."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, BinaryIO

from ..util.operating_system import IS_WINDOWS
from .stand_ins import StandIns
from .types import IN_PROGRESS_KEY, Gap, History, Operation

# These two exist only while the run goes on.
PROGRESS = "progress.json"  # from the host: a RunProgress
NEWS = "news.jsonl"  # from the judging: violations, the figures of faults, and how far it has got
MAX_READ_BYTES = 1 << 20  # per file and poll, so that a long history appears while it is being read


@dataclass(frozen=True)
class RunProgress:
    """The files have all that was recorded until recorded_ns.

    facts: what the manifest will say of crashes and of the surroundings; the latter as of surveyed_ns.
    """

    recorded_ns: int
    surveyed_ns: int
    facts: dict[str, Any]
    gaps: list[Gap]


def write_progress(folder: Path, progress: RunProgress) -> None:
    """Does not sync the file, which would hold up the other writes every second."""
    draft = folder / f".{PROGRESS}"
    draft.write_text(json.dumps(StandIns.read(folder).mask(progress), default=vars), encoding="utf-8")
    draft.replace(folder / PROGRESS)


def read_progress(folder: Path) -> RunProgress | None:
    try:
        document = json.loads((folder / PROGRESS).read_bytes())
        return RunProgress(**document | {"gaps": [Gap(**gap) for gap in document["gaps"]]})
    except (OSError, ValueError):
        return None


def is_run_in_progress(manifest: Mapping[str, Any]) -> bool:
    """Whether the run is still in progress: it is not closed, and its host process is alive."""
    return not is_run_closed(manifest) and is_process_alive(manifest.get("host_pid"))


def is_run_closed(manifest: Mapping[str, Any]) -> bool:
    """Whether the host has ended the run, either normally or with a recorded reason."""
    return bool(manifest.get("finished")) or "reason" in manifest


def is_process_alive(pid: Any) -> bool:
    if type(pid) is not int or pid < 1:
        return False
    if IS_WINDOWS:  # where signal 0 is Ctrl-C
        import psutil

        return bool(psutil.pid_exists(pid))
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True  # it exists, but belongs to another user
    return True


def end_at_last_event(history: History) -> History:
    """The run as it stood when its last event arrived. The events must have been read before operations and faults.

    Faults stay as they are, since one takes effect a little before it is recorded.
    """
    end_ns = max((event.received_ns for event in history.events), default=0)
    operations = list_operations_until(history.operations, end_ns)
    return replace(history, operations=operations, manifest={**history.manifest, IN_PROGRESS_KEY: True})


def list_operations_until(operations: Iterable[Operation], end_ns: int) -> list[Operation]:
    """The operations as they stood at that time."""
    return [
        operation if operation.finished_ns is None or operation.finished_ns <= end_ns else _without_answer(operation)
        for operation in operations
        if operation.invoked_ns <= end_ns
    ]


def _without_answer(operation: Operation) -> Operation:
    request_fields = ("process", "client", "request", "operation", "key", "value", "expected", "board", "invoked_ns")
    names = (*request_fields, "planned_ns", "purpose", "is_probe")
    return Operation(**{name: getattr(operation, name) for name in names})


class JsonLinesTail:
    """Reads complete lines from a growing file, which may not exist yet or may be unlinked while open."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.corrupt_line_count = 0
        self._file: BinaryIO | None = None
        self._partial_line = b""

    def read_new_lines(self) -> tuple[list[dict[str, Any]], bool]:
        """Returns the new lines, and whether more can be read right away."""
        if self._file is None:
            try:
                self._file = self.path.open("rb")
            except FileNotFoundError:
                return [], False
        data = self._file.read(MAX_READ_BYTES)
        complete, newline, partial = (self._partial_line + data).rpartition(b"\n")
        self._partial_line = partial if newline else complete + partial
        records = []
        for line in complete.split(b"\n") if newline else ():
            try:
                record = json.loads(line)
            except ValueError:
                self.corrupt_line_count += 1
                continue
            if isinstance(record, dict):
                records.append(record)
        return records, len(data) == MAX_READ_BYTES

    @property
    def is_open(self) -> bool:
        return self._file is not None

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
