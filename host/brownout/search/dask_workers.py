"""Runs the tasks of a search or a study on a Dask cluster, and refuses a worker that could give another answer.

Dask sends no files, so their hashes are compared. Each thread of a worker has a process of its own for a whole search,
since a simulation patches modules, and only a main thread can end an endless loop.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
import socket
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import CancelledError
from contextlib import ExitStack, suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign
from ..config.rig.file import Rig
from ..errors import UsageError, extra_install_command
from ..util import resources
from .sweep.read_files import hash_file, watch_read_files
from .workers import Job, ProcessPoolWorkers, collect_results

TIMEOUT_S = 10  # for a scheduler to answer
PACKAGES = ("brownout", "brownout_virtual", "brownout_chip")
_children: dict[tuple[str, int], ProcessPoolWorkers] = {}  # on a worker, by the ids of a client and a thread
_ended_clients: set[str] = set()  # on a worker


class DaskWorkers:
    """The workers of a Dask cluster.

    inputs: the campaigns that the tasks simulate, each with its rig.
    """

    def __init__(self, job: Job, address: str, inputs: Iterable[tuple[Campaign, Rig]]) -> None:
        try:
            from distributed import Client
        except ImportError:
            raise UsageError(f"--dask needs Dask's `distributed`: {extra_install_command('dask')}") from None
        self._job = WatchedJob(job, inputs)
        try:
            self._client = Client(address, timeout=TIMEOUT_S)
        except (OSError, ValueError, TimeoutError) as error:
            raise UsageError(f"--dask: no scheduler answers at {address!r}: {error}") from None

    def results(self, tasks: Iterator[Any], in_order: bool = True) -> Iterator[Any]:
        try:
            for run in (self._client.run_on_scheduler, self._client.run):
                run(_end_search, "")  # this only makes them import it
        except Exception as error:  # Dask does not pass its type on
            raise UsageError(f"--dask: the scheduler or a worker cannot run this Brownout: {error}") from None
        # A worker cannot tell which data files it lacks, so the first task shows here which ones are needed.
        for task in itertools.islice(tasks, any(one.program or one.checker for one, _rig in self._job.inputs)):
            result, read_hashes, _host = self._job.run(task)
            self._job.data_files += map(Path, read_hashes)
            yield result
        job = partial(self._job.run_if_same, Path.cwd(), self._job.hash_inputs())
        submit = partial(self._client.get_executor(pure=False).submit, _run_in_child, self._client.id, job)
        thread_count = max(1, sum(self._client.nthreads().values()))
        for result, read_hashes, host in collect_results(submit, tasks, thread_count, in_order):
            _refuse_differences(host, [path for path, digest in read_hashes.items() if hash_file(path) != digest])
            yield result

    def close(self) -> None:
        with suppress(OSError):
            self._client.run(_end_search, self._client.id, on_error="ignore")
        self._client.close()


class WatchedJob:
    has_compared = False  # in this process, which serves only one search

    def __init__(self, job: Job, inputs: Iterable[tuple[Campaign, Rig]]) -> None:
        # Of the many cells of a study, most have the same files.
        self.inputs = list({repr((one.subject.settings, one.checker, rig)): (one, rig) for one, rig in inputs}.values())
        self._job, self.data_files = job, list[Path]()

    def run(self, task: Any) -> tuple[Any, dict[str, str], str]:
        """Also returns the hashes of the files that the user's code has read, and the computer's name."""
        with ExitStack() as stack:
            watched = [stack.enter_context(watch_read_files(campaign, None)) for campaign, _rig in self.inputs]
            result = self._job(task)
        return result, {path: hashes[path] for hashes in watched for path in hashes if path}, socket.gethostname()

    def hash_inputs(self) -> dict[tuple[str, str], str]:
        """The path of each file, by its name and hash. Brownout and an interpreter may be installed anywhere."""
        from .sweep.grid import hash_files, list_input_files  # it imports the reports, which a search does not need

        files = {path for campaign, rig in self.inputs for path in list_input_files(campaign, rig, None)}
        files = files.union(self.data_files) - {Path(rig.source) for _campaign, rig in self.inputs}
        hashes = {(path.name, hash_file(str(path))): str(path) for path in sorted(filter(os.path.isfile, files))}
        code = [path for name in PACKAGES for path in sorted(Path(*import_module(name).__path__).rglob("*.py"))]
        code = [path for path in code if "_firmware" not in path.parts]  # only a wheel has it there
        code += sorted(resources.firmware_directory().glob("protocols/*/*.py"))
        return {("", hash_files(code)): "Brownout's code", **hashes}

    def run_if_same(self, folder: Path, expected: dict[tuple[str, str], str], task: Any) -> Any:
        if not WatchedJob.has_compared:
            with suppress(OSError):  # only relative paths need it
                os.chdir(folder)
            found = self.hash_inputs()
            names = [name for key, name in (expected | found).items() if key not in found or key not in expected]
            _refuse_differences(socket.gethostname(), names)
            WatchedJob.has_compared = True
        return self.run(task)


def _refuse_differences(host: str, names: list[str]) -> None:
    if names:
        raise UsageError(
            f"--dask: {names[0]} differs between this computer and a worker on {host}, or one of them lacks it;"
            " workers need the same Brownout, and the same files at the same paths"
        )


def _run_in_child(client: str, job: Job, task: Any) -> Any:
    """Runs in a thread of a worker."""
    if client in _ended_clients:
        return None
    key = client, threading.get_ident()
    if (child := _children.get(key)) is None:
        _close_children(key[1])  # a client that was killed has left its own
        multiprocessing.current_process().daemon = False  # as a nanny's worker, it would be allowed no children
        child = _children[key] = ProcessPoolWorkers(job, 1)
    with suppress(KeyboardInterrupt, CancelledError):  # the search is over, and Dask would end the whole worker
        return child.submit(task).result()


def _end_search(client: str) -> None:
    _ended_clients.add(client)
    _close_children(client)


def _close_children(client_or_thread: str | int) -> None:
    """Must not block a worker's event loop. Two threads must not close one child, so it is first taken out."""
    for key in list(_children):
        if client_or_thread in key and (child := _children.pop(key, None)):
            threading.Thread(target=child.close).start()
