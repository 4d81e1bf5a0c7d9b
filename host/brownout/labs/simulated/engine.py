"""Virtual time: a heap of due calls, in order of time and then of scheduling. Nothing else decides what comes next.

Must not know what it calls. Times are integer nanoseconds, so that no rounding depends on the machine.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any


class Engine:
    """`now_ns` is the virtual time. `heap` holds (time, order, function, arguments); `order` counts scheduled calls."""

    def __init__(self) -> None:
        self.now_ns = 0
        self.order = 0
        self._stopped = False
        self.heap: list[tuple[int, int, Callable[..., Any], tuple[Any, ...]]] = []

    def at(self, time_ns: int, function: Callable[..., Any], *arguments: Any) -> None:
        """Call function(*arguments) at a time, now at the earliest; calls of one time come in the order of `at`."""
        if time_ns < self.now_ns:
            time_ns = self.now_ns
        self.order = order = self.order + 1
        heappush(self.heap, (time_ns, order, function, arguments))

    @property
    def calls(self) -> int:
        """How many calls have been made so far."""
        return self.order - len(self.heap)

    @property
    def idle(self) -> bool:
        return not self.heap

    def run(self, until_ns: int) -> None:
        """Let time pass to `until_ns`, everything due by then included."""
        heap = self.heap
        while heap and heap[0][0] <= until_ns:
            self.now_ns, _, function, arguments = heappop(heap)
            function(*arguments)
        self.now_ns = max(self.now_ns, until_ns)

    def run_until_stopped(self) -> None:
        """Go on, call by call, until something has called `stop` or nothing is due any more."""
        heap = self.heap
        self._stopped = False
        while heap and not self._stopped:
            self.now_ns, _, function, arguments = heappop(heap)
            function(*arguments)

    def stop(self) -> None:
        self._stopped = True
