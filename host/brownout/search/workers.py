"""Runs the tasks of a search or a study in this process, on all cores, or on a Dask cluster.

A job is a function that can be pickled; it takes one task and returns its result. Results come in any order. Must not
import the firmware, since a new process chooses its firmware here.
"""

from __future__ import annotations

import atexit
import itertools
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, as_completed, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Protocol

from ..errors import UsageError, extra_install_command
from ..execution.recording.firmware import is_imported, select_firmware
from ..util.operating_system import count_usable_cores

TASKS_PER_WORKER = 3  # tasks in flight for each of the other workers
DASK_TIMEOUT_S = 10  # for a scheduler to answer
Job = Callable[[Any], Any]


class Workers(Protocol):
    """`close` cancels the tasks that have not begun."""

    def results(self, tasks: Iterator[Any]) -> Iterator[Any]: ...

    def close(self) -> None: ...


def start_workers(job: Job, jobs: int | None, dask_address: str | None, firmware: Path | None = None) -> Workers:
    """jobs: the number of processes, or None for all cores. firmware: the folder that they import it from."""
    if dask_address is not None:
        return DaskWorkers(job, dask_address)
    process_count = jobs or count_usable_cores()
    if firmware is not None and not is_imported(firmware):
        return ProcessPoolWorkers(job, process_count, firmware)
    return InProcessWorker(job) if process_count == 1 else ProcessPoolWorkers(job, process_count)


class InProcessWorker:
    def __init__(self, job: Job) -> None:
        self._job = job

    def results(self, tasks: Iterator[Any]) -> Iterator[Any]:
        return map(self._job, tasks)

    def close(self) -> None:
        """There is nothing to cancel."""


class ProcessPoolWorkers:
    """Uses fresh interpreters, and this process too unless they import another firmware."""

    def __init__(self, job: Job, process_count: int, firmware: Path | None = None) -> None:
        self._job = job
        self._takes_part = firmware is None
        self._child_count = process_count - self._takes_part
        context = multiprocessing.get_context("spawn")
        self._pool = ProcessPoolExecutor(self._child_count, context, _prepare_child, (firmware,))

    def results(self, tasks: Iterator[Any]) -> Iterator[Any]:
        running: set[Future[Any]] = set()
        for task in tasks:
            are_children_busy = len(running) >= self._child_count * TASKS_PER_WORKER
            if are_children_busy and self._takes_part:
                yield self._job(task)
            else:
                running.add(self._pool.submit(self._job, task))
            if are_children_busy:
                done, running = wait(running, 0 if self._takes_part else None, FIRST_COMPLETED)
                yield from (future.result() for future in done)
        yield from (future.result() for future in as_completed(running))

    def close(self) -> None:
        self._pool.shutdown(wait=True, cancel_futures=True)


def _prepare_child(firmware: Path | None) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches every process on the terminal; the parent handles it
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    if firmware is not None:
        stack = ExitStack()
        stack.enter_context(select_firmware(firmware))
        atexit.register(stack.close)


def _exit_with_parent() -> None:
    """The children of a parent that was killed would wait for tasks for ever."""
    if parent := multiprocessing.parent_process():
        parent.join()
        os._exit(1)


class DaskWorkers:
    """A Dask cluster; its workers need the same version of Brownout installed."""

    def __init__(self, job: Job, address: str) -> None:
        try:
            from distributed import Client
        except ImportError:
            raise UsageError(f"--dask needs Dask's `distributed`: {extra_install_command('dask')}") from None
        self._job = job
        try:
            self._client = Client(address, timeout=DASK_TIMEOUT_S)
        except (OSError, ValueError, TimeoutError) as error:
            raise UsageError(f"--dask: no scheduler answers at {address!r}: {error}") from None

    def results(self, tasks: Iterator[Any]) -> Iterator[Any]:
        from distributed import as_completed

        def submit_tasks(count: int) -> list[Any]:
            return [self._client.submit(self._job, task, pure=False) for task in itertools.islice(tasks, count)]

        completed = as_completed(submit_tasks(TASKS_PER_WORKER * max(1, sum(self._client.nthreads().values()))))
        for future in completed:
            yield future.result()
            completed.update(submit_tasks(1))

    def close(self) -> None:
        self._client.close()
