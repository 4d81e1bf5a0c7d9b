"""The campaign's own time, which stands still while a due fault has to wait. Later faults keep their spacing."""

from __future__ import annotations

import threading
from collections.abc import Callable


class CampaignClock:
    """now_ns: the run's clock. start_ns: when the campaign began on it. Thread-safe."""

    def __init__(self, now_ns: Callable[[], int], start_ns: int) -> None:
        self._now_ns = now_ns
        self._start_ns = start_ns
        self._lock = threading.Lock()
        self._paused_since_ns: int | None = None
        self._completed_pauses_ns = 0

    @property
    def is_paused(self) -> bool:
        return self._paused_since_ns is not None

    @property
    def paused_ns(self) -> int:
        """For how long it has stood still, in all."""
        with self._lock:
            ongoing_ns = 0 if self._paused_since_ns is None else self._now_ns() - self._paused_since_ns
            return self._completed_pauses_ns + ongoing_ns

    def elapsed_s(self) -> float:
        with self._lock:
            now_ns = self._now_ns() if self._paused_since_ns is None else self._paused_since_ns
            return (now_ns - self._start_ns - self._completed_pauses_ns) / 1e9

    def set_back(self, duration_ns: int) -> None:
        """Takes back time that has just passed, as if the clock had stood still. Does nothing while it does."""
        with self._lock:
            if self._paused_since_ns is None:
                self._completed_pauses_ns += duration_ns

    def set_paused(self, *, paused: bool) -> None:
        with self._lock:
            if paused and self._paused_since_ns is None:
                self._paused_since_ns = self._now_ns()
            elif not paused and self._paused_since_ns is not None:
                self._completed_pauses_ns += self._now_ns() - self._paused_since_ns
                self._paused_since_ns = None
