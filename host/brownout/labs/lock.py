"""Gives a persistent lab to one run or one manual command at a time, with a lock file that names the holder.

The kernel releases the lock when the holder's process ends, however it ends. Must not touch the lab.
"""

from __future__ import annotations

import json
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

import portalocker

from ..errors import RigError
from ..history.in_progress import is_process_alive

LOCK_FILE = "run.lock"
POLL_INTERVAL_S = 0.05
MANUAL_COMMAND_TIMEOUT_S = 15.0  # how long to wait for a manual command, which ends soon
HOLDER_NAME_TIMEOUT_S = 0.5  # how long a new holder may take to write its name

DEFAULT_HOLDER = "a run"


class _LabsLockedByThread(threading.local):
    """The labs that this thread already holds, so that an operation of several steps can nest `lock_lab`."""

    def __init__(self) -> None:
        self.directories: set[Path] = set()


_labs_locked_by_thread = _LabsLockedByThread()


@contextmanager
def lock_lab(directory: Path, holder: str = DEFAULT_HOLDER, *, is_manual: bool = False) -> Iterator[None]:
    """Locks the lab. Raises RigError naming the holder: at once for a run, after a short wait for a manual command.

    holder: shown to others, such as "the run in runs/x". Others may wait for a manual command.
    """
    directory = directory.absolute()
    if directory in _labs_locked_by_thread.directories:
        yield
        return
    try:
        lock_file = (directory / LOCK_FILE).open("a+", encoding="utf-8")
    except FileNotFoundError:
        raise RigError(f"no lab is running in {directory}; start one: brownout lab up") from None
    with lock_file:
        _acquire_lock(lock_file, directory)
        _rewrite_lock_file(lock_file, json.dumps({"who": holder, "pid": os.getpid(), "by_hand": is_manual}))
        _labs_locked_by_thread.directories.add(directory)
        try:
            yield
        finally:
            _labs_locked_by_thread.directories.discard(directory)
            _rewrite_lock_file(lock_file, "")


def current_holder(directory: Path) -> str:
    """The name of the lab's current holder; empty if the lab is free."""
    with suppress(FileNotFoundError), (directory / LOCK_FILE).open(encoding="utf-8") as lock_file:
        try:
            portalocker.lock(lock_file, portalocker.LOCK_SH | portalocker.LOCK_NB)
        except portalocker.AlreadyLocked:
            return str(_read_holder_entry(lock_file).get("who", DEFAULT_HOLDER))
    return ""


def _acquire_lock(lock_file: IO[str], directory: Path) -> None:
    start_s = time.monotonic()
    holder_entry: dict[str, Any] = {}
    while True:
        waited_s = time.monotonic() - start_s
        try:
            portalocker.lock(lock_file, portalocker.LOCK_EX | portalocker.LOCK_NB)
            return
        except portalocker.AlreadyLocked:
            # The lock has no name for a moment whenever it changes hands; the last name counts until the next.
            holder_entry = _read_holder_entry(lock_file) or holder_entry
        if waited_s >= _choose_timeout_s(holder_entry):
            raise RigError(_format_busy_message(directory, holder_entry))
        time.sleep(POLL_INTERVAL_S)


def _choose_timeout_s(holder_entry: dict[str, Any]) -> float:
    if holder_entry.get("by_hand"):
        return MANUAL_COMMAND_TIMEOUT_S
    # The name of a run that was killed stays in the file until the next holder has written its own.
    return 0.0 if is_process_alive(holder_entry.get("pid")) else HOLDER_NAME_TIMEOUT_S


def _format_busy_message(directory: Path, holder_entry: dict[str, Any]) -> str:
    holder_kind = "another command" if holder_entry.get("by_hand") else "another run"
    holder_details = f": {holder_entry['who']}, process {holder_entry['pid']}" if holder_entry else ""
    return (
        f"{holder_kind} is using the lab in {directory}{holder_details}; wait for it to end, or use a separate lab:"
        " --rig virtual"
    )


def _read_holder_entry(lock_file: IO[str]) -> dict[str, Any]:
    """The holder's entry. Empty if it has not written one yet, or is from a release that never does."""
    lock_file.seek(0)
    try:
        entry = json.loads(lock_file.read())
    except ValueError:
        return {}
    return entry if isinstance(entry, dict) and {"who", "pid", "by_hand"} <= set(entry) else {}


def _rewrite_lock_file(lock_file: IO[str], text: str) -> None:
    lock_file.seek(0)
    lock_file.truncate()
    lock_file.write(text)
    lock_file.flush()
