"""Runs the tasks of a search or a study in this process, or on all cores. dask_workers.py uses a cluster.

A job is a function that can be pickled; it takes one task and returns its result. Must not import the firmware, since
a new process chooses its firmware here.
"""

from __future__ import annotations

import atexit
import itertools
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from contextlib import ExitStack
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Protocol

from ..execution.recording.firmware import is_imported, select_firmware
from ..util.operating_system import count_usable_cores

TASKS_PER_WORKER = 2  # unfinished tasks for each worker: one that it runs, and one that it can begin at once
Job = Callable[[Any], Any]
_is_closed = threading.Event()  # in a child: its parent needs no more results


class Workers(Protocol):
    """Results come in the order of their tasks, or else as soon as they are there. `close` ends unfinished tasks."""

    def results(self, tasks: Iterator[Any], in_order: bool = True) -> Iterator[Any]: ...

    def close(self) -> None: ...


def start_workers(job: Job, jobs: int | None, firmware: Path | None = None) -> Workers:
    """jobs: the number of processes, or None for all cores. firmware: the folder that they import it from."""
    process_count = jobs or count_usable_cores()
    if firmware is not None and not is_imported(firmware):
        return ProcessPoolWorkers(job, process_count, firmware)
    return InProcessWorker(job) if process_count == 1 else ProcessPoolWorkers(job, process_count)


class InProcessWorker:
    def __init__(self, job: Job) -> None:
        self._job = job

    def results(self, tasks: Iterator[Any], in_order: bool = True) -> Iterator[Any]:
        return map(self._job, tasks)

    def close(self) -> None:
        """There is nothing to cancel."""


def collect_results(
    submit: Callable[[Any], Future[Any]], tasks: Iterator[Any], worker_count: int, in_order: bool
) -> Iterator[Any]:
    """A result that waits for its turn does not count as unfinished, so one long task keeps no other worker idle."""
    unreported: list[Future[Any]] = []
    while True:
        unfinished = [future for future in unreported if not future.done()]
        submitted = list(map(submit, itertools.islice(tasks, TASKS_PER_WORKER * worker_count - len(unfinished))))
        unreported += submitted
        if not unreported:
            return
        if ready := next(filter(Future.done, unreported[:1] if in_order else unreported), None):
            unreported.remove(ready)
            yield ready.result()
        else:
            wait(unfinished + submitted, return_when=FIRST_COMPLETED)


class ProcessPoolWorkers:
    """Uses fresh interpreters. This process only hands out tasks, since it could not do so while it ran one."""

    def __init__(self, job: Job, process_count: int, firmware: Path | None = None) -> None:
        context = multiprocessing.get_context("spawn")
        child_end, self._lifeline = context.Pipe(duplex=False)
        self._pool = ProcessPoolExecutor(process_count, context, _prepare_child, (firmware, child_end))
        self._job, self._process_count = job, process_count

    def submit(self, task: Any) -> Future[Any]:
        return self._pool.submit(_run_task, self._job, task)

    def results(self, tasks: Iterator[Any], in_order: bool = True) -> Iterator[Any]:
        return collect_results(self.submit, tasks, self._process_count, in_order)

    def close(self) -> None:
        self._lifeline.close()
        self._pool.shutdown(wait=True, cancel_futures=True)


def _prepare_child(firmware: Path | None, lifeline: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches every process on the terminal; the parent handles it
    sys.stdout = sys.stderr  # standard output is for the parent's result, and not for what a user's code prints
    threading.Thread(target=_end_with_parent, args=(lifeline,), daemon=True).start()
    if firmware is not None:
        stack = ExitStack()
        stack.enter_context(select_firmware(firmware))
        atexit.register(stack.close)


def _run_task(job: Job, task: Any) -> Any:
    """Is interrupted rather than killed, so that the job ends its programs and removes its temporary files."""

    def interrupt_if_closed(*_signal: object) -> None:
        if _is_closed.is_set():
            raise KeyboardInterrupt

    signal.signal(signal.SIGINT, interrupt_if_closed)
    try:
        interrupt_if_closed()
        return job(task)
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)


def _end_with_parent(lifeline: Connection) -> None:
    """Interrupts the task once the parent hangs up. The child of a killed parent would then wait for tasks for ever."""
    multiprocessing.connection.wait([lifeline])
    _is_closed.set()
    os.kill(os.getpid(), signal.SIGINT)
    if parent := multiprocessing.parent_process():
        parent.join()
        os._exit(1)
