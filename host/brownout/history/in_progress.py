"""Tells whether a run is still going, and makes one consistent history of files that grow while they are read."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ..util.operating_system import IS_WINDOWS
from .types import IN_PROGRESS_KEY, History, Operation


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
    operations = [
        operation if operation.finished_ns is None or operation.finished_ns <= end_ns else _without_answer(operation)
        for operation in history.operations
        if operation.invoked_ns <= end_ns
    ]
    return replace(history, operations=operations, manifest={**history.manifest, IN_PROGRESS_KEY: True})


def _without_answer(operation: Operation) -> Operation:
    request_fields = ("process", "client", "request", "operation", "key", "value", "expected", "board", "invoked_ns")
    return Operation(**{name: getattr(operation, name) for name in (*request_fields, "planned_ns", "purpose")})
