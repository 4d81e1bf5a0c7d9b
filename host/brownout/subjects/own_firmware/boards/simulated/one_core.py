"""Keeps a simulated lab and its boards on one core. They only take turns, and to wake another core costs a third more.

Two labs must not be stuck on the same core while another is idle. So the lab is set free at intervals, and then stays
wherever the kernel has put it. None of this changes a run.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress

FREE_TURNS, PERIOD_TURNS = 20, 1000  # the first turns of each period are free

_libc = ctypes.CDLL(None)


class OneCore:
    """For the thread that runs one lab."""

    def __init__(self) -> None:
        self._turn_count = 0
        self._core: int | None = None  # to which the thread is bound
        self._allowed_cores: set[int] = set()  # before that
        self._bound_pids: set[int] = set()

    def note_turn(self, pid: int) -> None:
        """Call it before that board's process is woken."""
        self._turn_count += 1
        if self._turn_count == FREE_TURNS:
            self._bind_thread()
        elif self._turn_count == PERIOD_TURNS:
            self.release()
        if self._core is not None and pid not in self._bound_pids:
            self._bound_pids.add(pid)
            _set_cores(pid, {self._core})

    def _bind_thread(self) -> None:
        """If it has only one core, another lab may have bound it, and that one has to set it free."""
        self._allowed_cores = os.sched_getaffinity(0)
        if len(self._allowed_cores) > 1:
            self._core = _libc.sched_getcpu()
            _set_cores(0, {self._core})

    def release(self) -> None:
        """Call it whenever a board stops, so that the thread is free once the lab has ended."""
        if self._core is not None:
            _set_cores(0, self._allowed_cores)
        self._turn_count, self._core = 0, None
        self._bound_pids.clear()


def _set_cores(pid: int, cores: set[int]) -> None:
    with suppress(OSError, ValueError):  # the process has ended, or a sandbox forbids it or hides the core
        os.sched_setaffinity(pid, cores)
