"""What asyncio expects of `_asyncio`. The interpreter's own is written in C, and reads the host's clock.

asyncio keeps in a task's `data` what it waits for, or the exception to throw into it, or its result. `state` is True
while it runs, a queue or a callback if others wait for it, and at its end False if it was awaited, or else None.
"""

from . import turns

known_tasks = []  # only in a run that will be asked where they wait, since the list keeps them from being collected


class TaskQueue:
    """Tasks by the millisecond at which they are due, which is their `ph_key`, and then in order of arrival."""

    def __init__(self):
        self._tasks = []

    def peek(self):
        return self._tasks[0] if self._tasks else None

    def push(self, task, due_ms=None):
        was_held = turns.hold()
        task.data, task.ph_key = None, turns.now_us // 1000 if due_ms is None else due_ms
        place = len(self._tasks)
        while place and self._tasks[place - 1].ph_key > task.ph_key:
            place -= 1
        self._tasks.insert(place, task)
        turns.release(was_held)

    def pop(self):
        return self._tasks.pop(0)

    def remove(self, task):
        self._tasks = [other for other in self._tasks if other is not task]


class Task:
    """core: the globals of asyncio.core."""

    def __init__(self, coro, core):
        self.coro, self._core = coro, core
        self.data, self.state, self.ph_key = None, True, 0
        was_held = turns.hold()
        if turns.KEEPS_TASKS:
            known_tasks[:] = [task for task in known_tasks if not task.done()] + [self]
        turns.release(was_held)

    def done(self):
        return self.state is None or self.state is False

    def cancel(self):
        if self.done():
            return False
        if self is self._core["cur_task"]:
            raise RuntimeError("can't cancel self")
        innermost, run_queue = self, self._core["_task_queue"]
        while isinstance(innermost.data, Task):
            innermost = innermost.data
        is_blocked = hasattr(innermost.data, "remove")
        if is_blocked or innermost.ph_key > turns.now_us // 1000:
            (innermost.data if is_blocked else run_queue).remove(innermost)
            run_queue.push(innermost)
        innermost.data = self._core["CancelledError"]
        return True

    def __iter__(self):
        if callable(self.state):
            raise RuntimeError("can't wait")
        if not isinstance(self.state, TaskQueue):
            self.state = False if self.done() else TaskQueue()
        return self

    def __next__(self):
        if self.done():
            raise self.data
        waiter = self._core["cur_task"]
        self.state.push(waiter)
        waiter.data = self
