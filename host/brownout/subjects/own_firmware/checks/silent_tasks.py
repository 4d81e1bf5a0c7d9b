"""The part of the check `reconnects` for boards on which one task stops calling a web server, while another goes on.

The other may have taken over its work, so this is never a violation.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ..projects.activity import CALLED_WEB
from .calling_tasks import CallingTask, CallingTasks
from .contacts import MAX_LATENESS, SECOND_NS
from .missed_calls import iter_outages
from .uptime import event_time_ns
from .web_calls import WebCallLog

PAUSES_KEY = "control_task_pauses_s"  # in the manifest: what `find_pauses_s` gives for the run without its faults
REMEDY = "make a line of that task the health signal; if it need not call again, set the board's `calls_every_s` to 0"


class SilentTask(NamedTuple):
    """A task made no call from the end of an outage on, although its board did."""

    board: str
    function: str
    from_ns: int
    waited_s: float
    was_busy: bool  # it had kept calling until an outage began
    has_busy_twin: bool  # another task of the same function has called since


def iter_silent_tasks(run: Run, log: WebCallLog) -> Iterator[SilentTask]:
    calls, tasks = deque(sorted(run.of(CALLED_WEB), key=event_time_ns)), CallingTasks()
    for outage, next_ns in iter_outages(run):
        while calls and event_time_ns(calls[0]) < next_ns:
            tasks.add_call(calls.popleft())
        for task in tasks.list_silent(outage.until_ns):
            # If the next outage came before the task's time was up, the call is owed after that one.
            if next_ns < min(outage.until_ns + log.find_observed_timeout_ns(task.times_ns), run.ended_ns):
                continue
            tasks.forget(task)
            if log.is_watched(task.board) and log.list_calls_ns(task.board, outage.until_ns, next_ns):
                yield SilentTask(
                    task.board,
                    task.function,
                    outage.until_ns,
                    waited_s=(next_ns - outage.until_ns) / 1e9,
                    was_busy=_was_busy_until_outage(run, task),
                    has_busy_twin=tasks.times_by_function_ns[task.board, task.function][-1] >= outage.until_ns,
                )


def _was_busy_until_outage(run: Run, task: CallingTask) -> bool:
    last_call_ns = task.times_ns[-1]
    outage = next(outage for outage, _next_ns in iter_outages(run) if outage.until_ns > last_call_ns)
    return task.has_repeated and outage.from_ns - last_call_ns <= MAX_LATENESS * task.longest_pause_ns + SECOND_NS


def find_pauses_s(control: Run) -> dict[str, dict[str, float]]:
    """By board and function, the longest time without a call; only for functions that keep calling until the end."""
    tasks = CallingTasks()
    for event in sorted(control.of(CALLED_WEB), key=event_time_ns):
        tasks.add_call(event)
    pauses_s: dict[str, dict[str, float]] = {}
    for (board, function), times_ns in tasks.times_by_function_ns.items():
        pause_ns = CallingTask(board, function, times_ns).longest_pause_ns
        if control.ended_ns - times_ns[-1] <= MAX_LATENESS * pause_ns + SECOND_NS:
            pauses_s.setdefault(board, {})[function] = pause_ns / 1e9
    return pauses_s


def _was_call_due(run: Run, task: SilentTask) -> bool:
    control_pauses_s = run.history.manifest.get(PAUSES_KEY)
    if control_pauses_s is None:
        return task.was_busy
    pause_s: float | None = control_pauses_s.get(task.board, {}).get(task.function)
    if pause_s is None or pause_s >= task.waited_s:
        return False
    # The run without faults tells only of the function, whose calls may all be those of the twin.
    return task.was_busy or not task.has_busy_twin


def report_silent_tasks(run: Run, log: WebCallLog, findings: Findings) -> None:
    for task in iter_silent_tasks(run, log):
        if _was_call_due(run, task):
            detail = (
                f"{task.board} still calls a web server, but its task `{task.function}` did not call again in"
                f" {task.waited_s:.0f} s, from {run.moment(task.from_ns)}"
            )
            findings.open(detail, {"board": task.board, "at_s": task.from_ns / 1e9}, remedy=REMEDY)
