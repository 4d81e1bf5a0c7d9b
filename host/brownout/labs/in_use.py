"""Gives a persistent lab to one run or one manual command at a time, with a lock file that names the holder.

The kernel releases the lock when the holder's process ends, however it ends. Must not touch the lab.
"""

from __future__ import annotations

import fcntl
import json
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from ..errors import RigError

LOCK = "run.lock"
LOOK_S = 0.05
COMMAND_WITHIN_S = 15.0  # how long to wait for a manual command, which ends soon
NAMED_WITHIN_S = 0.5  # how long a new holder may take to write its name

A_RUN = "a run"


class _Mine(threading.local):
    """The labs that this thread already holds, so that an operation of several steps can nest `held`."""

    def __init__(self) -> None:
        self.directories: set[Path] = set()


_mine = _Mine()


@contextmanager
def held(directory: Path, who: str = A_RUN, *, by_hand: bool = False) -> Iterator[None]:
    """Locks the lab. Raises RigError naming the holder: at once for a run, after a short wait for a manual command.

    who: shown to others, such as "the run in runs/x". by_hand: this is a manual command, which others may wait for.
    """
    directory = directory.absolute()
    if directory in _mine.directories:
        yield
        return
    try:
        lock = (directory / LOCK).open("a+", encoding="utf-8")
    except FileNotFoundError:
        raise RigError(f"no lab is running in {directory}; start one: brownout lab up") from None
    with lock:
        _take(lock, directory)
        _write(lock, json.dumps({"who": who, "pid": os.getpid(), "by_hand": by_hand}))
        _mine.directories.add(directory)
        try:
            yield
        finally:
            _mine.directories.discard(directory)
            _write(lock, "")


def holder(directory: Path) -> str:
    """The `who` of the lab's current holder; empty if the lab is free."""
    with suppress(FileNotFoundError), (directory / LOCK).open(encoding="utf-8") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return str(_holder(lock).get("who", A_RUN))
    return ""


def _take(lock: IO[str], directory: Path) -> None:
    began_s = time.monotonic()
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        except BlockingIOError:
            holder = _holder(lock)
        patience_s = NAMED_WITHIN_S if not holder else COMMAND_WITHIN_S if holder["by_hand"] else 0.0
        if time.monotonic() - began_s >= patience_s:
            raise RigError(_refusal(directory, holder))
        time.sleep(LOOK_S)


def _refusal(directory: Path, holder: dict[str, Any]) -> str:
    what = "another command" if holder.get("by_hand") else "another run"
    name = f": {holder['who']}, process {holder['pid']}" if holder else ""
    return f"{what} has the lab in {directory}{name}; wait for it to end, or use a separate lab: --rig virtual"


def _holder(lock: IO[str]) -> dict[str, Any]:
    """The holder's entry. Empty if it has not written one yet, or is from a release that never does."""
    lock.seek(0)
    try:
        found = json.loads(lock.read())
    except ValueError:
        return {}
    return found if isinstance(found, dict) and {"who", "pid", "by_hand"} <= set(found) else {}


def _write(lock: IO[str], text: str) -> None:
    lock.seek(0)
    lock.truncate()
    lock.write(text)
    lock.flush()
