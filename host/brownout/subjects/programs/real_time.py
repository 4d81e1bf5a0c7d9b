"""The simulator's engine on this machine's clock: calls run when they are due, and pipes are served in between.

    engine = RealTimeEngine()
    engine.watch_pipe(pipe, EVENT_READ, function)      calls function() whenever there is something to read

This gives boards that are processes the same clients, faults and links as simulated ones, in real time. Must not know
what it calls.
"""

from __future__ import annotations

import selectors
import time
from collections.abc import Callable
from heapq import heappop

from ...labs.simulated.engine import SimEngine

MAX_WAIT_S = 0.1  # a signal does not end a wait


class RealTimeEngine(SimEngine):
    def __init__(self) -> None:
        super().__init__()
        self._start_ns = time.monotonic_ns()
        self._selector = selectors.SelectSelector()  # the other selectors round timeouts up to whole milliseconds

    def watch_pipe(self, pipe: int, events: int, function: Callable[[], None]) -> None:
        """Calls `function` whenever the pipe is ready. events: a `selectors` mask; 0 stops listening."""
        if pipe in self._selector.get_map():
            self._selector.unregister(pipe)
        if events:
            self._selector.register(pipe, events, function)

    def run_until_stopped(self) -> None:
        heap = self.heap
        self._stopped = False
        while not self._stopped and (heap or self._selector.get_map()):
            self.make_urgent_call()
            wait_s = max(0.0, (heap[0][0] - self._elapsed_ns()) / 1e9) if heap else MAX_WAIT_S
            ready = self._selector.select(min(wait_s, MAX_WAIT_S))
            due_ns = self.now_ns = self._elapsed_ns()
            for key, _events in ready:
                if key.fileobj in self._selector.get_map():  # an earlier callback may have unregistered it
                    key.data()
            while heap and heap[0][0] <= due_ns and not self._stopped:
                _, _, function, arguments = heappop(heap)
                self.now_ns = self._elapsed_ns()  # so that successive calls see increasing times
                function(*arguments)

    def _elapsed_ns(self) -> int:
        return time.monotonic_ns() - self._start_ns

    def close(self) -> None:
        self._selector.close()
