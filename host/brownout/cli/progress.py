"""Shows progress on standard error: bars on a terminal, otherwise a line every few seconds.

Must not know what work is being done.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import sys
import textwrap
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TYPE_CHECKING, Any

import click

from .common import PLAIN_META_KEY
from .printing import echo_line, rich_console

if TYPE_CHECKING:
    from rich.progress import Progress as RichProgress

PRINT_INTERVAL_S = 5.0  # interval between progress lines if there is no terminal
MAX_SILENCE_S = 4.0  # after this much silence, print a line to show that work continues
RARE_INTERVAL_S = 60.0
HEALING_NOTICE = b"\nbrownout: interrupted; healing the faults (a second Ctrl-C quits at once)\n"
CONCURRENCY_WINDOW_S = 2.0  # tasks that have reported within this time of each other run side by side
MAX_TASKS_SHOWN = 4
IDLE_TASK = "working"
UNBREAKABLE_SPACE = "\N{NO-BREAK SPACE}"


class TaskTimer:
    """How long each current task has been running. Thread-safe.

    Not every task reports its end, so one also counts as over once others report and it does not.
    """

    def __init__(self, now_s: float) -> None:
        self._lock = threading.Lock()
        self._running_tasks: dict[str, tuple[float, float]] = {}  # task -> (its start, its latest report)
        self._idle_task = ("starting", now_s)  # what to show while no task is running, and since when

    def record_report(self, task: str, is_finished: bool, now_s: float) -> None:
        """A task that is over at its first report is only a note, and leaves the clocks as they are."""
        with self._lock:
            if is_finished and task not in self._running_tasks:
                return
            started_s, _ = self._running_tasks.pop(task, (now_s, now_s))
            self._running_tasks = {
                name: times for name, times in self._running_tasks.items() if now_s - times[1] < CONCURRENCY_WINDOW_S
            }
            self._idle_task = (IDLE_TASK, now_s)
            if not is_finished:
                self._running_tasks[task] = started_s, now_s

    def describe_running_tasks(self, now_s: float) -> str:
        """The latest task and those that are still reporting, the longest first."""
        with self._lock:
            tasks = [
                (name, times[0])
                for name, times in self._running_tasks.items()
                if now_s - times[1] < CONCURRENCY_WINDOW_S
            ]
            tasks = tasks or [(name, times[0]) for name, times in self._running_tasks.items()][-1:] or [self._idle_task]
        tasks.sort(key=lambda task: task[1])
        parts = [f"{name} ({now_s - started_s:.0f} s so far)" for name, started_s in tasks[:MAX_TASKS_SHOWN]]
        return "; ".join(parts) + (f"; {len(tasks) - len(parts)} more" if len(tasks) > len(parts) else "")


class LiveProgress:
    """Implements contracts.Progress; use as a context manager. A total of 0 means that the total is unknown."""

    def __init__(self, *, live: bool = True, max_silence_s: float = MAX_SILENCE_S) -> None:
        self._max_silence_s, self._print_interval_s = max_silence_s, PRINT_INTERVAL_S
        context = click.get_current_context(silent=True)
        is_plain = context is not None and context.meta.get(PLAIN_META_KEY, False)
        self._use_bars = live and not is_plain and sys.stderr.isatty()
        self._bars: RichProgress | None = None
        self._bar_ids: dict[str, Any] = {}  # of the tasks that have a row now
        self._bars_lock = threading.Lock()
        self._ended_tasks: set[str] = set()
        self._task_printed_at_s: dict[str, float] = {}
        self._stopped = threading.Event()
        self._task_timer = TaskTimer(time.monotonic())
        self._last_notes: dict[str, str] = {}  # task -> the note that was printed last
        self._held_back: tuple[str, str] | None = None  # the task and the line of a report that came too soon
        self._last_print_s = time.monotonic()
        self._heartbeat_thread: threading.Thread | None = None

    def __enter__(self) -> LiveProgress:
        if self._use_bars:
            from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeElapsedColumn

            console = rich_console(err=True)
            self._bars = Progress(
                TextColumn("{task.description}", markup=False),
                BarColumn(),
                TaskProgressColumn(),
                TimeElapsedColumn(),
                TextColumn("{task.fields[note]}", markup=False),
                console=console,
                transient=True,  # the last screen is for the result
            )
            self._bars.start()
            self._keep_one_row(self._bars)
        else:
            self._heartbeat_thread = threading.Thread(target=self._run_heartbeat, name="progress", daemon=True)
            self._heartbeat_thread.start()
        return self

    def __call__(self, what: str, done: int, total: int, note: str = "") -> None:
        if self._bars is None:
            self._report_as_line(what, done, total, note)
            return
        with self._bars_lock:
            self._report_as_bar(self._bars, what, done, total, note)
            self._keep_one_row(self._bars)

    def _keep_one_row(self, bars: RichProgress) -> None:
        """Between two tasks, a row of its own shows that the command has not hung."""
        if not self._bar_ids:
            self._bar_ids[IDLE_TASK] = bars.add_task(IDLE_TASK, total=None, note="")
        elif len(self._bar_ids) > 1 and IDLE_TASK in self._bar_ids:
            bars.remove_task(self._bar_ids.pop(IDLE_TASK))

    def _report_as_bar(self, bars: RichProgress, what: str, done: int, total: int, note: str) -> None:
        """A task has a row for as long as it runs. One that has a single step shows no percentage."""
        if not total or done < total:
            if what not in self._bar_ids:
                self._bar_ids[what] = bars.add_task(what, total=total if total > 1 else None, note=note)
            bars.update(self._bar_ids[what], completed=done, total=total if total > 1 else None, note=note)
            return
        if what in self._bar_ids:
            bars.remove_task(self._bar_ids.pop(what))
        elif total == 1 and what not in self._ended_tasks:  # a note, such as a warning, has to stay
            self.print_above(f"{what}{note and ': '}{note}")
        self._ended_tasks.add(what)

    def _report_as_line(self, what: str, done: int, total: int, note: str) -> None:
        """Prints a task's start and end at once. A report in between waits if the task's last line is too recent."""
        now_s = time.monotonic()
        is_first = what not in self._task_printed_at_s
        is_finished = bool(total) and done >= total
        self._task_timer.record_report(what, is_finished, now_s)
        if not is_first and self._task_printed_at_s[what] == float("inf"):
            return  # the end was reported already
        percent = f" {100 * done // total}%" if total > 1 and not is_first else ""
        has_news = is_first or percent or (note and not total and note != self._last_notes.get(what))
        line = f"{what}{percent}{note and ': '}{note}"
        if is_first or is_finished or now_s - self._task_printed_at_s[what] >= self._print_interval_s:
            self._task_printed_at_s[what] = float("inf") if is_finished else now_s
            self._held_back = None
            if has_news:
                self._last_notes[what] = note
                self._print_line(line)
        elif has_news:
            self._held_back = what, line

    def print_above(self, text: str) -> None:
        """Prints a line that stays. Without a terminal, progress lines then become rare, so as not to bury it."""
        if self._bars is None:
            self._print_interval_s = self._max_silence_s = RARE_INTERVAL_S
            self._print_line(text)
        else:
            console = self._bars.console
            console.print(fit_line(text, console.width), markup=False, highlight=False, soft_wrap=True)

    def print_notice(self, notice: bytes) -> None:
        """For a signal handler, which may have interrupted any printing."""
        if self._bars is None:
            os.write(2, notice)
        else:  # the next redraw of the bars would erase it; a thread can wait for its turn to print above them
            threading.Thread(target=self.print_above, args=(notice.decode().strip(),), name="notice").start()

    def _print_line(self, text: str) -> None:
        self._last_print_s = time.monotonic()
        echo_line(fit_line(text, shutil.get_terminal_size().columns) if sys.stderr.isatty() else text, err=True)

    def _run_heartbeat(self) -> None:
        while not self._stopped.wait(0.5):
            self.break_silence(time.monotonic())

    def break_silence(self, now_s: float) -> None:
        """If nothing has been printed for a while, prints the latest report, or else the names of the current tasks."""
        if now_s - self._last_print_s < self._max_silence_s:
            return
        held_back, self._held_back = self._held_back, None
        if held_back is None:
            self._print_line(self._task_timer.describe_running_tasks(now_s))
        else:
            task, line = held_back
            self._task_printed_at_s[task] = max(now_s, self._task_printed_at_s[task])
            self._print_line(line)

    def __exit__(self, *_exception: object) -> None:
        self._stopped.set()
        if self._heartbeat_thread is not None:
            self._heartbeat_thread.join()
        if self._bars is not None:
            self._bars.stop()


def fit_line(text: str, width: int) -> str:
    """Fits a line of columns to a terminal: it narrows the gaps, and then breaks it between columns or words."""
    if len(text) <= width:
        return text
    # A short column stays in one piece, so that no figure is parted from its name or its unit.
    columns = [
        column.replace(" ", UNBREAKABLE_SPACE) if len(column) <= width // 2 else column
        for column in re.split(" {2,}", text)
    ]
    indent = " " * min(10, width // 4)
    fitted = textwrap.fill(
        "  ".join(columns), width, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False
    )
    return fitted.replace(UNBREAKABLE_SPACE, " ")


@contextmanager
def announce_interrupt(notice: bytes, progress: LiveProgress | None = None) -> Iterator[None]:
    """On the first Ctrl-C, prints the notice at once, above any bars. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        yield
        return

    def on_first_interrupt(_signal_number: int, _frame: FrameType | None) -> None:
        signal.signal(signal.SIGINT, previous_handler)
        (progress or LiveProgress(live=False)).print_notice(notice)
        raise KeyboardInterrupt

    previous_handler = signal.signal(signal.SIGINT, on_first_interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)
