"""Which tasks and threads of a board call a web server, so that one's calls do not hide that another's have ended.

Gives no verdicts: silent_tasks.py does.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import pairwise

from ....history.types import BoardEvent
from .contacts import SECOND_NS
from .uptime import event_time_ns


@dataclass
class CallingTask:
    """A task, a thread or the main program, with the times of its calls."""

    board: str
    function: str
    times_ns: list[int] = field(default_factory=list)

    @property
    def has_repeated(self) -> bool:
        """Calls that follow each other at once count as one piece of work."""
        return self.times_ns[-1] - self.times_ns[0] >= SECOND_NS

    @property
    def longest_pause_ns(self) -> int:
        return max((later - earlier for earlier, later in pairwise(self.times_ns)), default=0)


class CallingTasks:
    """Takes the events of calls in their order."""

    def __init__(self) -> None:
        self._tasks: dict[tuple[str, int, str], CallingTask] = {}  # by board, boot, and the board's name for the task
        self._current: list[CallingTask] = []  # those whose work no later task has taken over
        self.times_by_function_ns: dict[tuple[str, str], list[int]] = {}  # by board and function

    def add_call(self, event: BoardEvent) -> None:
        for name in event.fields.get("tasks", ()):
            key, function = (event.board, event.boot, name), name.partition("#")[0]
            is_new = key not in self._tasks
            task = self._tasks.setdefault(key, CallingTask(event.board, function))
            task.times_ns.append(event_time_ns(event))
            self.times_by_function_ns.setdefault((event.board, function), []).append(event_time_ns(event))
            self._make_current(task, is_new)
            # A loop may start a task for each request, as `wait_for` does. So a task's first call also counts for its
            # creator, which is the next in the list.
            if not is_new:
                break

    def _make_current(self, task: CallingTask, is_new: bool) -> None:
        self.forget(task)
        # A new task may be a restart of earlier ones of its function. Those that still run come back with their calls.
        if is_new:
            self._current = [one for one in self._current if (one.board, one.function) != (task.board, task.function)]
        self._current.append(task)

    def list_silent(self, since_ns: int) -> list[CallingTask]:
        return [task for task in self._current if task.times_ns[-1] < since_ns]

    def forget(self, task: CallingTask) -> None:
        """Until it calls again."""
        self._current = [other for other in self._current if other is not task]
