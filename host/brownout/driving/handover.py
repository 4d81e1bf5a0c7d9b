"""Passes control between the user's code and a run, which has a greenlet of its own.

Simulated time passes only inside the run, so whatever waits is a job that the run carries out for its caller.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

import greenlet

from ..runner import RunResult

Job = Callable[[], None]


class Handover:
    """The switch between the user's code and its run.

    result: that of the run, once it has ended. An error that ends the run is raised in the user's code.
    """

    def __init__(self) -> None:
        self.result: RunResult | None = None
        self._caller = self._worker = self._run = greenlet.getcurrent()
        self.has_started = False
        self._thread = threading.current_thread()

    @property
    def is_in_own_thread(self) -> bool:
        """A greenlet can be resumed only by the thread that has started it."""
        return threading.current_thread() is self._thread

    @property
    def is_running(self) -> bool:
        return self.has_started and not self._run.dead

    # In the user's code.

    def start(self, run: Callable[[], RunResult]) -> None:
        """Returns once the run asks for its first job, or has ended."""

        def keep_result() -> None:
            self.result = run()

        self._thread = threading.current_thread()
        self._caller, self._run, self.has_started = greenlet.getcurrent(), greenlet.greenlet(keep_result), True
        self._run.switch()

    def give(self, job: Job | None) -> None:
        """Returns once the job is done. None lets the run come to its end."""
        self._caller = self._run.parent = greenlet.getcurrent()
        self._worker.switch(job)

    def interrupt(self, interrupt: KeyboardInterrupt) -> None:
        self._caller = self._run.parent = greenlet.getcurrent()
        self._worker.throw(interrupt)

    # In the run.

    def take_job(self) -> Job | None:
        """Lets the user's code go on until it has a job, or is done."""
        self._worker = greenlet.getcurrent()
        job: Job | None = self._caller.switch()
        return job
