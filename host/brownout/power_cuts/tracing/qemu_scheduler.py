"""Lets each QEMU thread finish the work that it was given, before the thread that gave it the work continues.

QEMU immediately tells its guest that an SPI flash write is done, and leaves writing the file to a worker thread. If the
worker lags, a power cut loses or reorders writes that the firmware has completed. So traced threads take turns: first a
new one, then the main thread, which starts a worker when none is left, and then the one that woke up last. Before an
ordinary cut, threads that are awake get time to go to sleep. A thread that keeps computing, such as an emulated
processor, is not waited for. Must not slow down or serialise other programs: one that makes a promise before its own
worker has written has a bug, and that bug must show.
"""

from __future__ import annotations

import os
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

AWAKE_STATES = (b"R", b"D", b"t")  # running or ready, waiting for a disk, stopped by its tracer
BUSY_NS = 2_000_000  # a thread is busy after this much processor time without a stop
BUSY_STOP_COUNT = 100  # or after this many stops without sleeping
MAX_WAIT_S = 0.25
POLL_S = 0.0002


def read_proc_file(thread: int, name: str) -> bytes:
    """Reads one of the thread's files in /proc; empty if the thread has ended."""
    try:
        with open(f"/proc/{thread}/task/{thread}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - at each stop
            return file.read()
    except OSError:
        return b""


def is_awake(thread: int) -> bool:
    try:
        descriptor = os.open(f"/proc/{thread}/task/{thread}/stat", os.O_RDONLY)  # twice as fast as `read_proc_file`
        try:
            return os.read(descriptor, 128).rpartition(b") ")[2][:1] in AWAKE_STATES
        finally:
            os.close(descriptor)
    except OSError:
        return False


def list_threads(pids: Iterable[int]) -> set[int]:
    return {int(task.name) for pid in pids for task in Path(f"/proc/{pid}/task").glob("*")}


def read_program_name(thread: int) -> str:
    try:
        return os.readlink(f"/proc/{thread}/exe").rpartition("/")[2]  # noqa: PTH115 - at each stop
    except OSError:
        return ""


def is_qemu_thread(thread: int) -> bool:
    return read_program_name(thread).startswith("qemu-")


@dataclass
class _ThreadActivity:
    """A thread's activity since it woke up. ran_ns: its processor time when we began to wait for it."""

    is_new: bool
    is_main: bool
    woke_s: float
    stop_count: int = 0
    ran_ns: int | None = None
    is_busy: bool = False

    @property
    def priority(self) -> tuple[bool, bool, float]:
        return self.is_new, self.is_main, self.woke_s


class QemuThreadScheduler:
    def __init__(self) -> None:
        self.stopped_threads: dict[int, int] = {}  # stopped thread -> the signal to deliver when it resumes
        self._activities: dict[int, _ThreadActivity] = {}
        self._is_main_by_thread: dict[int, bool] = {}

    def remove_thread(self, thread: int) -> None:
        for by_thread in (self.stopped_threads, self._activities, self._is_main_by_thread):
            by_thread.pop(thread, None)

    def _get_activity(self, thread: int, now_s: float) -> _ThreadActivity:
        if thread not in self._activities:
            if is_new := thread not in self._is_main_by_thread:
                self._is_main_by_thread[thread] = b"\nTgid:\t%d\n" % thread in read_proc_file(thread, "status")
            self._activities[thread] = _ThreadActivity(is_new, self._is_main_by_thread[thread], now_s)
        return self._activities[thread]

    def hold_thread(self, thread: int, signal: int) -> None:
        self.stopped_threads[thread] = signal
        activity = self._get_activity(thread, time.monotonic())
        if (
            activity.is_main and len(self.stopped_threads) == 1
        ):  # with no other thread waiting, it may have slept unseen
            activity.stop_count, activity.is_busy = 0, False
        activity.stop_count, activity.ran_ns = activity.stop_count + 1, None
        activity.is_busy |= activity.stop_count > BUSY_STOP_COUNT

    def threads_to_resume(self, threads: Collection[int]) -> list[int]:
        """Returns the held threads that may resume: those that go first among the threads with unfinished work.

        threads: the threads that take turns. All others resume at once.
        """
        working = self._poll_working_threads(threads)
        if not working:
            return list(self.stopped_threads)
        top_priority = max(activity.priority for activity in working.values())
        first_threads = {thread for thread, activity in working.items() if activity.priority == top_priority}
        return [thread for thread in self.stopped_threads if thread in first_threads or thread not in threads]

    def are_threads_idle(self, threads: Collection[int]) -> bool:
        """Whether none of these threads has unfinished work from another."""
        return not self._poll_working_threads(threads)

    def wait_for_idle(self, threads: Collection[int]) -> None:
        deadline_s = time.monotonic() + MAX_WAIT_S
        while not self.are_threads_idle(threads) and time.monotonic() < deadline_s:
            time.sleep(POLL_S)

    def _poll_working_threads(self, threads: Collection[int]) -> dict[int, _ThreadActivity]:
        now_s = time.monotonic()
        self._activities = {
            thread: self._get_activity(thread, now_s)
            for thread in threads
            if thread in self.stopped_threads or is_awake(thread)
        }
        for thread, activity in self._activities.items():
            if not activity.is_busy and thread not in self.stopped_threads:
                ran_ns = int(read_proc_file(thread, "schedstat").partition(b" ")[0] or 0)
                activity.ran_ns = ran_ns if activity.ran_ns is None else activity.ran_ns
                # on a busy machine a worker may wait long for its turn, so the clock decides only without schedstat
                activity.is_busy = (
                    ran_ns - activity.ran_ns > BUSY_NS if ran_ns else now_s - activity.woke_s > MAX_WAIT_S
                )
        return {thread: activity for thread, activity in self._activities.items() if not activity.is_busy}
