"""Virtual time: a heap of calls, ordered by time and then by when they were scheduled. Nothing else affects the order.

Must not know what it calls. Times are integer nanoseconds, so that no rounding depends on the machine.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any


class SimEngine:
    """`now_ns` is the virtual time. `heap` holds (time, order, function, arguments); `order` counts scheduled calls."""

    def __init__(self) -> None:
        self.now_ns = 0
        self.order = 0
        self._stopped = False
        self.urgent_call: Callable[[], object] | None = None  # comes before the next call; a signal handler may set it
        self.heap: list[tuple[int, int, Callable[..., Any], tuple[Any, ...]]] = []

    def call_at(self, time_ns: int, function: Callable[..., Any], *arguments: Any) -> None:
        """Schedules function(*arguments) for `time_ns`, or now if that is past. Ties run in the order of scheduling."""
        if time_ns < self.now_ns:
            time_ns = self.now_ns
        self.order = order = self.order + 1
        heappush(self.heap, (time_ns, order, function, arguments))

    @property
    def executed_call_count(self) -> int:
        """How many calls have been made so far."""
        return self.order - len(self.heap)

    @property
    def is_idle(self) -> bool:
        return not self.heap

    def run_until(self, until_ns: int) -> None:
        """Advances to `until_ns`, making every call that is due up to and including that time."""
        heap = self.heap
        while heap and heap[0][0] <= until_ns:
            self.now_ns, _, function, arguments = heappop(heap)
            function(*arguments)
        self.now_ns = max(self.now_ns, until_ns)

    def run_until_stopped(self) -> None:
        """Makes calls until one of them calls `stop`, or none is left."""
        heap = self.heap
        self._stopped = False
        while heap and not self._stopped:
            if self.urgent_call is not None:
                self.make_urgent_call()
            self.now_ns, _, function, arguments = heappop(heap)
            function(*arguments)

    def make_urgent_call(self) -> None:
        call, self.urgent_call = self.urgent_call, None
        if call is not None:
            call()

    def stop(self) -> None:
        self._stopped = True
