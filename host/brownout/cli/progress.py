"""Shows progress on standard error: bars on a terminal, otherwise a line every few seconds.

Must not know what work is being done.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TYPE_CHECKING, Any

import click

from .common import PLAIN
from .printing import out, say

if TYPE_CHECKING:
    from rich.progress import Progress as RichProgress

SAY_EVERY_S = 5.0  # interval between progress lines if there is no terminal
QUIET_S = 4.0  # after this much silence, print a line to show that work continues
HEALING = b"\nbrownout: interrupted; healing, a second Ctrl-C ends now\n"


class LiveProgress:
    """Implements contracts.Progress; use as a context manager. A total of 0 means that the total is unknown."""

    def __init__(self, *, live: bool = True) -> None:
        context = click.get_current_context(silent=True)
        plain = context is not None and context.meta.get(PLAIN, False)
        self._live = live and not plain and sys.stderr.isatty()
        self._bars: RichProgress | None = None
        self._tasks: dict[str, Any] = {}
        self._said: dict[str, float] = {}
        self._over = threading.Event()
        self._doing = ("starting", time.monotonic())  # the current task and its start time
        self._spoke = time.monotonic()
        self._pulse: threading.Thread | None = None

    def __enter__(self) -> LiveProgress:
        if self._live:
            from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeElapsedColumn

            self._bars = Progress(
                TextColumn("{task.description}", markup=False),
                BarColumn(),
                TaskProgressColumn(),
                TimeElapsedColumn(),
                TextColumn("{task.fields[note]}", markup=False),
                console=out(err=True),
            )
            self._bars.start()
        else:
            self._pulse = threading.Thread(target=self._beat, name="progress", daemon=True)
            self._pulse.start()
        return self

    def __call__(self, what: str, done: int, total: int, note: str = "") -> None:
        if self._bars is not None:
            if what not in self._tasks:
                self._tasks[what] = self._bars.add_task(what, total=total or None, note=note)
            self._bars.update(self._tasks[what], completed=done, total=total or None, note=note)
            return
        now = time.monotonic()
        if self._doing[0] != what:
            self._doing = what, now
        first = what not in self._said
        is_over = bool(total) and done >= total
        if first or is_over or now - self._said[what] >= SAY_EVERY_S:
            if not first and self._said[what] == float("inf"):
                return  # the end was reported already
            self._said[what] = float("inf") if is_over else now
            percent = f" {100 * done // total}%" if total > 1 and not first else ""
            if first or percent or (note and not total):
                self._say(f"{what}{percent}{note and ': '}{note}")

    def _say(self, text: str) -> None:
        self._spoke = time.monotonic()
        say(text, err=True)

    def _beat(self) -> None:
        """Prints the current task whenever nothing else has been printed for a while."""
        while not self._over.wait(0.5):
            now = time.monotonic()
            if now - self._spoke >= QUIET_S:
                what, since = self._doing
                self._say(f"{what}, for {now - since:.0f} s")

    def __exit__(self, *_exception: object) -> None:
        self._over.set()
        if self._pulse is not None:
            self._pulse.join()
        if self._bars is not None:
            self._bars.stop()


@contextmanager
def healing_is_said() -> Iterator[None]:
    """On the first Ctrl-C, prints at once that healing has begun. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        yield
        return

    def first(_number: int, _frame: FrameType | None) -> None:
        signal.signal(signal.SIGINT, before)
        os.write(2, HEALING)  # not `print`, which the signal may have interrupted
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGINT, first)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)
