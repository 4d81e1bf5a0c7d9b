"""Runs trials side by side, each in a process of its own, so that one that is being judged delays no other.

They are forked from a fresh process, which has no threads and imports Brownout once for all. It reads the jobs from
standard input and writes their outcomes to standard output. When its input closes, all trials end, so that `kill -9`
leaves no lab behind.
"""

from __future__ import annotations

import gc
import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib import import_module
from multiprocessing.connection import Connection, wait
from typing import Any

from ....contracts import Progress
from ....errors import CannotStartError, RigError, TerminationInterrupt, UsageError
from ....util.dropped_interrupts import raise_dropped_interrupts

STOP_REQUEST_COUNT = 3
STOP_WITHIN_S = 6.0  # a trial on a busy machine takes some seconds to close its lab and its record
TrialError = RigError | UsageError
Job = Callable[..., object]
# Each trial would otherwise import these by itself.
SHARED_MODULES = (".session", ".trials", "..report", "..verdict", "..serving.session", "duckdb")
VIRTUAL_MODULES = (".testbed", "....labs.virtual.kind")
SIMULATOR_MODULES = (".simulated", ".second_runs", "....labs.simulated.flight")


def run_side_by_side(
    jobs: Mapping[str, Job], max_count: int, progress: Progress, *, is_simulated: bool
) -> dict[str, TrialError]:
    """Returns the errors by the jobs' names."""
    modules = (*SHARED_MODULES, *(SIMULATOR_MODULES if is_simulated else VIRTUAL_MODULES))
    code = f"import gc; gc.disable(); from {__name__} import serve_jobs; serve_jobs()"
    command = [sys.executable, "-P", "-c", code]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    assert process.stdin is not None
    assert process.stdout is not None
    errors: dict[str, TrialError] = {}
    try:
        process.stdin.write(pickle.dumps((dict(jobs), max_count, modules)))
        process.stdin.flush()
        for done_count in range(len(jobs)):
            progress("outages, side by side", done_count, len(jobs))
            name, error = pickle.load(process.stdout)
            errors |= {name: error} if error else {}
        progress("outages, side by side", len(jobs), len(jobs))
    except (EOFError, BrokenPipeError):
        raise RigError("the process that starts the trials has ended") from None
    finally:
        process.communicate()
    return errors


def serve_jobs() -> None:
    """A start keeps a processor busy, so only a few trials start at a time."""
    jobs, max_count, modules = pickle.load(sys.stdin.buffer)
    input_fd, output_fd = os.dup(0), os.dup(1)
    os.dup2(2, 1)  # a user's own check may print
    for module in modules:
        import_module(module, __package__)
    gc.freeze()  # A trial's collections would otherwise go through all modules, and so copy their memory.
    gc.enable()
    context, max_starting = multiprocessing.get_context("fork"), len(os.sched_getaffinity(0))
    waiting, running, starting = list(jobs), dict[Any, str](), set[Any]()
    while waiting or running:
        while waiting and len(running) < max_count and len(starting) < max_starting:
            reader, writer = context.Pipe(duplex=False)
            running[reader] = waiting.pop(0)
            starting.add(reader)
            with writer:
                context.Process(target=_run_job, args=(jobs[running[reader]], input_fd, writer)).start()
        if input_fd in (readers := wait([input_fd, *running])):
            return  # multiprocessing waits for the trials
        for reader in running.keys() & readers:
            starting.discard(reader)
            try:
                is_over, error = reader.recv()
            except EOFError:
                is_over, error = True, RigError(f"the process of the trial {running[reader]} has died")
            if is_over:
                os.write(output_fd, pickle.dumps((running.pop(reader), error)))


def _run_job(job: Job, input_fd: int, outcome: Connection) -> None:
    """Sends (False, None) once its lab is up, and (True, its error or None) at the end."""
    os.setsid()  # Linux shares the processor by session, so trials in one session would make each other late
    is_lab_up = False

    def interrupt(*_arguments: object) -> None:
        raise TerminationInterrupt

    def wait_for_end_of_input() -> None:
        """A user's check may catch the interrupt, so it is repeated. The lab ends with this process in any case."""
        os.read(input_fd, 1)
        for _request in range(STOP_REQUEST_COUNT):
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
            time.sleep(STOP_WITHIN_S)
        os.kill(os.getpid(), signal.SIGKILL)

    def report_progress(task: str, *_counts: int) -> None:
        nonlocal is_lab_up
        if task.startswith("waiting") and not is_lab_up:
            is_lab_up = True
            outcome.send((False, None))

    with suppress(KeyboardInterrupt, BrokenPipeError), raise_dropped_interrupts():
        signal.signal(signal.SIGTERM, interrupt)
        threading.Thread(target=wait_for_end_of_input, daemon=True).start()
        failure = None
        try:
            job(progress=report_progress)
        except (RigError, UsageError) as error:  # some subclasses cannot be unpickled
            failure = next(base for base in (CannotStartError, RigError, UsageError) if isinstance(error, base))(
                str(error)
            )
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        outcome.send((True, failure))
