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

from .engine import SimEngine
from .held_signals import hold_signals
from .watchdog import interrupt_endless_loops


class DeadlockError(Exception):
    """Every task is waiting, and nothing is scheduled that could wake one."""


class _ParkedTask:
    """A parked task. The first of `wake` and `time_out` resumes it; the other then does nothing."""

    __slots__ = ("_engine", "_greenlet", "woken")

    def __init__(self, engine: SimEngine) -> None:
        self._engine = engine
        self._greenlet = greenlet.getcurrent()
        self.woken = False

    def wake(self, value: bool = True) -> None:
        if not self.woken:
            self.woken = True
            self._engine.call_at(self._engine.now_ns, self._greenlet.switch, value)

    def time_out(self) -> None:
        if not self.woken:
            self.woken = True
            self._greenlet.switch(False)


class VirtualCondition(nullcontext[None]):
    """Only one task runs at a time, so there is nothing to lock."""

    def __init__(self, clock: VirtualClock) -> None:
        super().__init__()
        self._clock = clock
        self._waiting: list[tuple[Callable[[], bool], _ParkedTask]] = []

    def wait_for(self, predicate: Callable[[], bool], timeout: float | None = None) -> bool:
        if predicate():
            return True
        self._waiting = [entry for entry in self._waiting if not entry[1].woken]  # drop those that have timed out
        self._clock.park_task(lambda parked_task: self._waiting.append((predicate, parked_task)), timeout)
        return predicate()

    def notify_all(self) -> None:
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for predicate, parked_task in waiting:
            if parked_task.woken:
                continue
            if predicate():
                parked_task.wake()
            else:
                self._waiting.append((predicate, parked_task))


class VirtualSignal:
    def __init__(self, clock: VirtualClock) -> None:
        self._is_set = False
        self._condition = VirtualCondition(clock)

    def set(self) -> None:
        self._is_set = True
        self._condition.notify_all()

    def is_set(self) -> bool:
        return self._is_set

    def wait(self, timeout: float | None = None) -> bool:
        return self._condition.wait_for(self.is_set, timeout)


class VirtualInbox:
    def __init__(self, clock: VirtualClock) -> None:
        self._items: deque[Any] = deque()
        self._clock = clock
        self._waiting: list[_ParkedTask] = []

    def put(self, item: Any) -> None:
        self._items.append(item)
        for parked_task in self._waiting:
            parked_task.wake()

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        if block and not self._items:
            parked_task = _ParkedTask(self._clock.engine)
            self._waiting.append(parked_task)
            try:
                self._clock.wait_for_wake(parked_task, timeout)
            finally:
                self._waiting.remove(parked_task)
        if not self._items:
            raise queue.Empty
        return self._items.popleft()


class VirtualTask:
    def __init__(self, clock: VirtualClock, function: Callable[[], None], name: str) -> None:
        self.name = name
        self.error: BaseException | None = None
        self._clock = clock
        self._function = function
        self._finished = VirtualSignal(clock)
        self.greenlet = greenlet.greenlet(self._run_function, clock.hub_greenlet)

    def _run_function(self, *_arguments: Any) -> None:
        try:
            self._function()
        except BaseException as error:
            self.error = error
            self._clock.on_task_failed(self)
        finally:
            self._finished.set()

    def join(self, timeout: float | None = None) -> None:
        self._finished.wait(timeout)

    def is_alive(self) -> bool:
        return not self._finished.is_set()


class VirtualClock:
    """Create it in the greenlet that calls `run`. That greenlet is the hub, which drives the engine."""

    def __init__(self, engine: SimEngine) -> None:
        self.engine = engine
        self.hub_greenlet = greenlet.getcurrent()
        self._tasks: list[VirtualTask] = []
        self._failed_task: VirtualTask | None = None

    def now_ns(self) -> int:
        return self.engine.now_ns

    def park_task(self, register: Callable[[_ParkedTask], None], timeout_s: float | None) -> None:
        """Yields to the engine until the task is woken or the timeout expires."""
        parked_task = _ParkedTask(self.engine)
        register(parked_task)
        self.wait_for_wake(parked_task, timeout_s)

    def wait_for_wake(self, parked_task: _ParkedTask, timeout_s: float | None) -> None:
        if timeout_s is not None:
            # Round up, so that a wait for a fraction of a nanosecond still makes progress.
            self.engine.call_at(self.engine.now_ns + max(0, int(timeout_s * 1e9)) + 1, parked_task.time_out)
        self.hub_greenlet.switch()

    def sleep(self, seconds: float) -> None:
        self.park_task(lambda _parked_task: None, seconds)

    def signal(self) -> VirtualSignal:
        return VirtualSignal(self)

    def condition(self) -> VirtualCondition:
        return VirtualCondition(self)

    def inbox(self) -> VirtualInbox:
        return VirtualInbox(self)

    def start(self, function: Callable[[], None], name: str) -> VirtualTask:
        task = VirtualTask(self, function, name)
        self._tasks.append(task)
        self.engine.call_at(self.engine.now_ns, task.greenlet.switch)
        return task

    def run(self, function: Callable[[], None]) -> None:
        """Runs `function` as the main task, along with everything else, until it ends. Re-raises its exception.

        An exception in another task or an engine call is raised inside the main task, so that it can clean up.
        """
        main_task = self.start(lambda: self._run_main_task(function), "main")
        while main_task.is_alive():
            error: BaseException | None = None
            try:
                with hold_signals(self.engine), interrupt_endless_loops(self.engine):
                    self.engine.run_until_stopped()
            except BaseException as raised:
                error = raised
            if self._failed_task is not None and self._failed_task is not main_task:
                error = self._failed_task.error
            self._failed_task = None
            if main_task.is_alive():
                error = error or DeadlockError("every task of the run waits for something that cannot happen")
                main_task.greenlet.throw(type(error), error, error.__traceback__)
            elif error is not None:  # Ctrl-C came during the last call
                raise error
        if main_task.error is not None:
            raise main_task.error

    def _run_main_task(self, function: Callable[[], None]) -> None:
        try:
            function()
        finally:
            self.engine.stop()

    def on_task_failed(self, task: VirtualTask) -> None:
        """Records that a task has raised an exception, and stops the engine."""
        if self._failed_task is None and not isinstance(task.error, greenlet.GreenletExit):
            self._failed_task = task
            self.engine.stop()

    def close(self) -> None:
        """Ends the tasks that are still waiting."""
        for task in self._tasks:
            if not task.greenlet.dead and task.greenlet.gr_frame is not None:
                task.greenlet.throw(greenlet.GreenletExit)
