"""The one task in which all clients of a run act, when a timer is due or a reply arrives. Must not know of requests."""

from __future__ import annotations

import heapq
import itertools
import queue
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from ...errors import RigError
from ...util.clock import Clock, Inbox, Task

IDLE_POLL_INTERVAL_S = 0.5  # the polling interval when nothing is due
LIFE_CHECK_INTERVAL_S = 10.0  # how often somebody who waits for the task makes sure that it still runs
CLOSE_TIMEOUT_S = 5.0
Action = Callable[[], None]


class Endable(Protocol):
    has_ended: bool


class ClientTask:
    """A task with timers and an inbox. `call_at` belongs to the task itself; the other methods may be called anywhere.

    after_timers: is called whenever no timer is due.
    """

    def __init__(self, clock: Clock, after_timers: Action) -> None:
        self._clock = clock
        self._after_timers = after_timers
        self._timer_order = itertools.count()  # breaks ties in the heap
        self._timers: list[tuple[float, int, Action, Endable | None]] = []
        self._inbox = clock.inbox()
        self._closed = clock.signal()
        self._task: Task | None = None

    def now_s(self) -> float:
        """The time of the timers, from an arbitrary origin."""
        return self._clock.now_ns() / 1e9

    def call_soon(self, action: Action) -> None:
        self._inbox.put(action)

    def call_later(self, delay_s: float, action: Action) -> None:
        self._inbox.put(lambda: self.call_at(self.now_s() + delay_s, action))

    def call_at(self, due_s: float, action: Action, owner: Endable | None = None) -> None:
        """owner: once that has ended, the action has nothing left to do, and the task does not wait for its time."""
        heapq.heappush(self._timers, (due_s, next(self._timer_order), action, owner))

    def start(self) -> None:
        self._task = self._clock.start(self._run, "workload")

    @property
    def is_alive(self) -> bool:
        return self._task is not None and self._task.is_alive()

    def wait_for(self, inbox: Inbox) -> None:
        """Waits until the task puts something there. Raises RigError if the task has ended."""
        while self.is_alive:
            with suppress(queue.Empty):
                inbox.get(timeout=LIFE_CHECK_INTERVAL_S)
                return
        raise RigError("the clients have stopped before the final reads were over")

    def close(self) -> None:
        self._closed.set()
        if self._task is not None and self._task.is_alive():
            self._inbox.put(lambda: None)
            self._task.join(CLOSE_TIMEOUT_S)

    def _run(self) -> None:
        while not self._closed.is_set():
            self._run_due_timers()
            self._after_timers()
            wait_s = self._timers[0][0] - self.now_s() if self._timers else IDLE_POLL_INTERVAL_S
            try:
                action = self._inbox.get(timeout=max(0.0, min(wait_s, IDLE_POLL_INTERVAL_S)))
            except queue.Empty:
                continue
            action()

    def _run_due_timers(self) -> None:
        timers, now_s = self._timers, self.now_s()
        while timers:
            due_s, _order, action, owner = timers[0]
            if due_s > now_s and (owner is None or not owner.has_ended):
                return
            heapq.heappop(timers)
            action()
