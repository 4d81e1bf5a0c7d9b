"""What asyncio expects of `_asyncio`. The interpreter's own is written in C, and reads the host's clock.

asyncio keeps in a task's `data` what it waits for, or the exception to throw into it, or its result. `state` is True
while it runs, a queue or a callback if others wait for it, and at its end False if it was awaited, or else None.
"""

from . import turns

_MAX_CREATORS = 3  # that a task knows; one that keeps starting its successor would otherwise fill the heap
_task_count = 0
# These are filled only in a run that will be asked for its stacks, since they keep tasks from being collected.
known_tasks = []  # in the order of their creation
returned_tasks = {}  # a function that has not been started again -> (its task's number, its last turn in ms)


def _name_function(task):
    """A coroutine prints as <generator object 'report' at 7f00>."""
    return repr(task.coro).partition("'")[2].partition("'")[0]


def drop_ended_tasks():
    for task in known_tasks:
        if task.done() and isinstance(task.data, StopIteration):
            returned_tasks[_name_function(task)] = task.number, task.ph_key
    known_tasks[:] = [task for task in known_tasks if not task.done()]


def _keep_task(task):
    drop_ended_tasks()
    returned_tasks.pop(_name_function(task), None)
    known_tasks.append(task)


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
        global _task_count
        self.coro, self._core = coro, core
        self.data, self.state, self.ph_key = None, True, 0
        was_held = turns.hold()
        _task_count += 1
        self.number = _task_count
        creator = core.get("cur_task")
        self._creators = creator.list_names()[:_MAX_CREATORS] if creator else ()
        if turns.KEEPS_TASKS:
            _keep_task(self)
        turns.release(was_held)

    def list_names(self):
        """Its own, then that of the task which created it, and so on."""
        return ("%s#%d" % (_name_function(self), self.number),) + self._creators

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
