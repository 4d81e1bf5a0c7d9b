"""Lets each QEMU thread finish the work that it was given, before the thread that gave it the work continues.

QEMU immediately tells its guest that an SPI flash write is done, and leaves writing the file to a worker thread. If the
worker lags, a power cut loses or reorders writes that the firmware has completed. So traced threads take turns, and the
one that woke up last goes first. Before an ordinary cut, threads that are awake get time to go to sleep. A thread that
keeps computing, such as an emulated processor, is not waited for. Must not slow down or serialise other programs: one
that makes a promise before its own worker has written has a bug, and that bug must show.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

AWAKE = (b"R", b"D", b"t")  # running or ready, waiting for a disk, stopped by its tracer
BUSY_NS = 2_000_000  # a thread is busy after this much processor time without a stop
BUSY_STOPS = 100  # or after this many stops without sleeping
LONGEST_WAIT_S = 0.25
LOOK_S = 0.0002


def proc(thread: int, name: str) -> bytes:
    """Reads one of the thread's files in /proc; empty if the thread has ended."""
    try:
        with open(f"/proc/{thread}/task/{thread}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - at each stop
            return file.read()
    except OSError:
        return b""


def threads_of(processes: Iterable[int]) -> set[int]:
    return {int(task.name) for pid in processes for task in Path(f"/proc/{pid}/task").glob("*")}


def is_of_qemu(thread: int) -> bool:
    try:
        return os.readlink(f"/proc/{thread}/exe").rpartition("/")[2].startswith("qemu-")  # noqa: PTH115 - at each stop
    except OSError:
        return False


@dataclass
class _Awake:
    """A thread's activity since it woke up. ran_ns: its processor time when we began to wait for it."""

    since_s: float
    stops: int = 0
    ran_ns: int | None = None
    is_busy: bool = False


class Turns:
    def __init__(self) -> None:
        self.held: dict[int, int] = {}  # stopped thread -> the signal to deliver when it resumes
        self._awake: dict[int, _Awake] = {}

    def hold(self, thread: int, signal: int) -> None:
        self.held[thread] = signal
        awake = self._awake.setdefault(thread, _Awake(time.monotonic()))
        awake.stops, awake.ran_ns = awake.stops + 1, None
        awake.is_busy |= awake.stops > BUSY_STOPS

    def due(self, threads: Collection[int]) -> list[int]:
        """Returns the held threads that may resume: those that woke up last among the threads with unfinished work.

        threads: the threads that take turns. All others resume at once.
        """
        working = self._working(threads)
        if not working:
            return list(self.held)
        last_s = max(awake.since_s for awake in working.values())
        first = {thread for thread, awake in working.items() if awake.since_s == last_s}
        return [thread for thread in self.held if thread in first or thread not in threads]

    def are_idle(self, threads: Collection[int]) -> bool:
        """Whether none of these threads has unfinished work from another."""
        return not self._working(threads)

    def settle(self, threads: Collection[int]) -> None:
        until_s = time.monotonic() + LONGEST_WAIT_S
        while not self.are_idle(threads) and time.monotonic() < until_s:
            time.sleep(LOOK_S)

    def _working(self, threads: Collection[int]) -> dict[int, _Awake]:
        now_s = time.monotonic()
        self._awake = {
            thread: self._awake.get(thread) or _Awake(now_s)
            for thread in threads
            if thread in self.held or proc(thread, "stat").rpartition(b") ")[2][:1] in AWAKE
        }
        for thread, awake in self._awake.items():
            if not awake.is_busy and thread not in self.held:
                ran_ns = int(proc(thread, "schedstat").partition(b" ")[0] or 0)
                awake.ran_ns = ran_ns if awake.ran_ns is None else awake.ran_ns
                awake.is_busy = ran_ns - awake.ran_ns > BUSY_NS or now_s - awake.since_s > LONGEST_WAIT_S
        return {thread: awake for thread, awake in self._awake.items() if not awake.is_busy}
