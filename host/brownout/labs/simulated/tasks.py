"""Runs blocking host code in virtual time: each task is a greenlet that yields to the engine instead of blocking.

Implements clock.Clock. Only one task runs at a time and only the engine chooses the next, so a run with many tasks is
as deterministic as the engine. Code that the engine calls directly (boards, the network) must not wait.
"""

from __future__ import annotations

import queue
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

import greenlet

from .engine import Engine


class Deadlock(Exception):
    """Every task is waiting, and nothing is scheduled that could wake one."""


class _Sleeper:
    """A parked task. The first of `wake` and `time_out` resumes it; the other then does nothing."""

    __slots__ = ("_engine", "_greenlet", "woken")

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._greenlet = greenlet.getcurrent()
        self.woken = False

    def wake(self, value: bool = True) -> None:
        if not self.woken:
            self.woken = True
            self._engine.at(self._engine.now_ns, self._greenlet.switch, value)

    def time_out(self) -> None:
        if not self.woken:
            self.woken = True
            self._greenlet.switch(False)


class VirtualCondition(nullcontext[None]):
    """Only one task runs at a time, so there is nothing to lock."""

    def __init__(self, clock: VirtualClock) -> None:
        super().__init__()
        self._clock = clock
        self._waiting: list[tuple[Callable[[], bool], _Sleeper]] = []

    def wait_for(self, predicate: Callable[[], bool], timeout: float | None = None) -> bool:
        if predicate():
            return True
        self._waiting = [entry for entry in self._waiting if not entry[1].woken]  # drop those that have timed out
        self._clock.park(lambda sleeper: self._waiting.append((predicate, sleeper)), timeout)
        return predicate()

    def notify_all(self) -> None:
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for predicate, sleeper in waiting:
            if sleeper.woken:
                continue
            if predicate():
                sleeper.wake()
            else:
                self._waiting.append((predicate, sleeper))


class VirtualSignal:
    def __init__(self, clock: VirtualClock) -> None:
        self._set = False
        self._change = VirtualCondition(clock)

    def set(self) -> None:
        self._set = True
        self._change.notify_all()

    def is_set(self) -> bool:
        return self._set

    def wait(self, timeout: float | None = None) -> bool:
        return self._change.wait_for(self.is_set, timeout)


class VirtualInbox:
    def __init__(self, clock: VirtualClock) -> None:
        self._items: deque[Any] = deque()
        self._change = VirtualCondition(clock)

    def put(self, item: Any) -> None:
        self._items.append(item)
        self._change.notify_all()

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        if block:
            self._change.wait_for(lambda: bool(self._items), timeout)
        if not self._items:
            raise queue.Empty
        return self._items.popleft()


class VirtualTask:
    def __init__(self, clock: VirtualClock, function: Callable[[], None], name: str) -> None:
        self.name = name
        self.error: BaseException | None = None
        self._clock = clock
        self._function = function
        self._over = VirtualSignal(clock)
        self.greenlet = greenlet.greenlet(self._run, clock.hub)

    def _run(self, *_arguments: Any) -> None:
        try:
            self._function()
        except BaseException as error:
            self.error = error
            self._clock.failed(self)
        finally:
            self._over.set()

    def join(self, timeout: float | None = None) -> None:
        self._over.wait(timeout)

    def is_alive(self) -> bool:
        return not self._over.is_set()


class VirtualClock:
    """Create it in the greenlet that calls `run`. That greenlet is the hub, which drives the engine."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.hub = greenlet.getcurrent()
        self._tasks: list[VirtualTask] = []
        self._failure: VirtualTask | None = None

    def now_ns(self) -> int:
        return self.engine.now_ns

    def park(self, register: Callable[[_Sleeper], None], timeout_s: float | None) -> None:
        """Yields to the engine until the task is woken or the timeout expires."""
        sleeper = _Sleeper(self.engine)
        register(sleeper)
        if timeout_s is not None:
            # Round up, so that a wait for a fraction of a nanosecond still makes progress.
            self.engine.at(self.engine.now_ns + max(0, int(timeout_s * 1e9)) + 1, sleeper.time_out)
        self.hub.switch()

    def sleep(self, seconds: float) -> None:
        self.park(lambda _sleeper: None, seconds)

    def signal(self) -> VirtualSignal:
        return VirtualSignal(self)

    def condition(self) -> VirtualCondition:
        return VirtualCondition(self)

    def inbox(self) -> VirtualInbox:
        return VirtualInbox(self)

    def start(self, function: Callable[[], None], name: str) -> VirtualTask:
        task = VirtualTask(self, function, name)
        self._tasks.append(task)
        self.engine.at(self.engine.now_ns, task.greenlet.switch)
        return task

    def run(self, function: Callable[[], None]) -> None:
        """Runs `function` as the main task, along with everything else, until it ends. Re-raises its exception.

        An exception in another task or an engine call is raised inside the main task, so that it can clean up.
        """
        main = self.start(lambda: self._main(function), "main")
        while main.is_alive():
            error: BaseException | None = None
            try:
                self.engine.run_until_stopped()
            except BaseException as raised:
                error = raised
            if self._failure is not None and self._failure is not main:
                error = self._failure.error
            self._failure = None
            if main.is_alive():
                main.greenlet.throw(error or Deadlock("every task of the run waits for something that cannot happen"))
        if main.error is not None:
            raise main.error

    def _main(self, function: Callable[[], None]) -> None:
        try:
            function()
        finally:
            self.engine.stop()

    def failed(self, task: VirtualTask) -> None:
        """Records that a task has raised an exception, and stops the engine."""
        if self._failure is None and not isinstance(task.error, greenlet.GreenletExit):
            self._failure = task
            self.engine.stop()

    def close(self) -> None:
        """Ends the tasks that are still waiting."""
        for task in self._tasks:
            if not task.greenlet.dead and task.greenlet.gr_frame is not None:
                task.greenlet.throw(greenlet.GreenletExit)
