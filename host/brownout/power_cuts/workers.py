"""Runs batches of trials on several cores: in threads, or in forked processes, which share no interpreter lock.

Only workers start the program. Ctrl-C does not reach them, so it cannot make them lose track of a process.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import threading
import warnings
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import lru_cache
from multiprocessing.queues import SimpleQueue

from ..errors import STOP_SIGNALS
from .cut_trial import CutTrial, CutTrialRunner, Effort
from .judge import RecoveryRules
from .planned_cuts import PlannedCut, StartToCut

Batch = Sequence[tuple[PlannedCut, Effort]]  # cuts of one operation


@contextmanager
def catch_stop_signals(on_signal: Callable[[], None]) -> Iterator[None]:
    """An exception from a handler could strike while a pool holds a lock or shuts down, and hang it for good."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    numbers = [number for number in STOP_SIGNALS if is_main_thread and callable(signal.getsignal(number))]
    previous_handlers = {number: signal.signal(number, lambda *_: on_signal()) for number in numbers}
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            signal.signal(number, handler)


class ThreadWorkers:
    def __init__(self, pool: ThreadPoolExecutor, trials: CutTrialRunner) -> None:
        self._pool, self._trials = pool, trials

    def submit(self, batch: Batch, rules: RecoveryRules) -> Future[list[CutTrial]]:
        return self._pool.submit(lambda: [self._trials.run(cut, rules, effort) for cut, effort in batch])

    def close(self) -> None:
        self._pool.shutdown(cancel_futures=True)


class ForkedWorkers:
    """They inherit the recordings of `origins`, and can cut only these. Their trials come without a recording."""

    def __init__(self, count: int, trials: CutTrialRunner, origins: Sequence[StartToCut]) -> None:
        self._origins = origins
        context = multiprocessing.get_context("fork")
        cores, cores_by_worker = os.sched_getaffinity(0), context.SimpleQueue()
        for worker_cores in [{core} for core in cores] if len(cores) == count else [cores] * count:
            cores_by_worker.put(worker_cores)
        self._pool = ProcessPoolExecutor(count, context, _set_up_worker, (trials, origins, cores_by_worker))
        previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)  # until each worker has its handlers
        try:
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # the other threads are idle
                self._pool.submit(os.getpid)  # forks all workers
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)

    def submit(self, batch: Batch, rules: RecoveryRules) -> Future[list[CutTrial]]:
        first_cut = batch[0][0]
        states = [(cut.state_number, effort) for cut, effort in batch]
        return self._pool.submit(
            _run_batch, self._origins.index(first_cut.origin), first_cut.operation_index, states, rules
        )

    def close(self) -> None:
        self._pool.shutdown(cancel_futures=True)


_trials: CutTrialRunner  # in a forked worker
_origins: Sequence[StartToCut]
_own_cores: set[int]
_all_cores: set[int]


def _set_up_worker(
    trials: CutTrialRunner, origins: Sequence[StartToCut], cores_by_worker: SimpleQueue[set[int]]
) -> None:
    global _trials, _origins, _own_cores, _all_cores
    _trials, _origins, _own_cores, _all_cores = trials, origins, cores_by_worker.get(), os.sched_getaffinity(0)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: None)  # the program would inherit SIG_IGN
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    threading.Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    if (parent := multiprocessing.parent_process()) is not None:
        parent.join()
        os._exit(1)


@lru_cache(maxsize=2)
def _plan_cuts(origin_index: int, operation_index: int) -> list[PlannedCut]:
    return list(_origins[origin_index].plan_cuts(operation_index))


def _run_batch(
    origin_index: int, operation_index: int, states: Sequence[tuple[int, Effort]], rules: RecoveryRules
) -> list[CutTrial]:
    # Only short starts come in batches. They are faster if they stay on one core; a long one may need several.
    os.sched_setaffinity(0, _own_cores if len(states) > 1 else _all_cores)
    cuts = _plan_cuts(origin_index, operation_index)
    return [
        replace(_trials.run(cuts[state_number - 1], rules, effort), recovery_start=None)
        for state_number, effort in states
    ]
