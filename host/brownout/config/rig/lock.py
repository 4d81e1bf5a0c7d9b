"""Locks boards for a user or a process, and keeps a queue for them, in files beside their rig file.

Boards behind a gateway are also locked there: see labs/shared_lock.py.

A process's lock ends when the process dies. Other machines that share the folder detect this through a short lease,
which the process renews while it lives. A manual lock lasts until it expires or is unlocked; its owner's processes use
the bench one at a time, each under a second lock. Each waiting process has a ticket file in the queue's folder, which
is valid while the process lives, so that the queue cannot be jumped. Must not touch the bench.
"""

from __future__ import annotations

import getpass
import json
import os
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from math import inf
from pathlib import Path

from ...errors import RigError
from ...util.atomic_write import write_bytes

DEFAULT_LOCK_DURATION_S = 4 * 3600.0
LEASE_S = 300.0  # a process's lease, renewed three times per period; long, because clocks may differ by minutes
POLL_INTERVAL_S = 1.0  # the polling interval of a waiting process
STALE_TICKET_S = 60.0  # a waiting process on another machine counts as gone if it has not polled for this long
RECORD_SUFFIXES = (".ledger.json", ".qualified.json")  # earlier releases kept these beside a link, where they stay


class BenchInUseError(RigError):
    """Another user or process holds the bench, or is next in the queue."""


@dataclass(frozen=True)
class BenchLock:
    """A lock on the bench. A manual lock has pid 0."""

    owner: str
    host: str
    purpose: str
    until: float  # seconds since 1970
    pid: int = 0
    started: str = ""


@dataclass(frozen=True)
class BenchLoss:
    """Why and when a run lost its lock on the bench.

    held_until_ns: when the lock was last known to be held, by the monotonic clock.
    """

    message: str
    held_until_ns: int


@dataclass(unsafe_hash=True)
class BoardUse:
    """A run, or a command that changes what boards hold. A rig remembers its latest one.

    is_continued: it has had the boards before, and wants them only if nobody else has used them since.
    loss: set by its lock, once the boards have gone to somebody else.
    run: what the rig is to remember of a run: its `folder`, `campaign` and `seed`, and whether it `awaits_resume`.
    is_over: set once the run needs the boards no more.
    """

    id: str = field(default_factory=lambda: os.urandom(8).hex())
    is_continued: bool = False
    loss: BenchLoss | None = field(default=None, compare=False)
    run: dict[str, object] | None = field(default=None, compare=False)
    is_over: bool = field(default=False, compare=False)


@dataclass(frozen=True)
class BenchQueueEntry:
    """An entry in the queue. for_s: how long it wants the bench."""

    owner: str
    host: str
    purpose: str
    for_s: float
    pid: int
    started: str
    ticket: Path


def path_beside(rig_file: str, suffix: str) -> Path:
    """The file with this suffix beside the rig file itself, so that a link to the rig file leads to the same one."""
    path = Path(rig_file)
    if not path.is_symlink() or (suffix in RECORD_SUFFIXES and path.with_suffix(suffix).exists()):
        return path.with_suffix(suffix)
    return path.resolve().with_suffix(suffix)


def lock_path(rig_file: str) -> Path:
    return path_beside(rig_file, ".lock.json")


def _lock_paths(rig_file: str) -> tuple[Path, Path]:
    """Returns the paths of (the lock of a process that works under its user's manual lock, the bench's lock)."""
    return path_beside(rig_file, ".work.json"), lock_path(rig_file)


def user_name() -> str:
    """The user's name, or the uid if it has no name, as in many containers."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # OSError from Python 3.13 on
        return f"uid {os.getuid()}"


def process_start_time(pid: int) -> str:
    """The start time of a process, which distinguishes it from a later one with its pid. Empty if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[19]
    except (FileNotFoundError, ProcessLookupError, IndexError):
        return ""


def current_locks(rig_file: str) -> list[BenchLock]:
    """The locks on the bench. If a process works under its user's manual lock there are two, the process's first."""
    return [lock for path in _lock_paths(rig_file) if (lock := _read_valid_lock(path)) is not None]


def current_lock(rig_file: str) -> BenchLock | None:
    return next(iter(current_locks(rig_file)), None)


def _read_valid_lock(path: Path) -> BenchLock | None:
    """The lock in this file, if it is still valid."""
    try:
        lock = BenchLock(**json.loads(path.read_text(encoding="utf-8")))
    except FileNotFoundError:
        return None
    except (ValueError, TypeError) as error:
        raise RigError(f"{path} cannot be read ({error}); remove it if nobody uses the bench") from None
    if lock.pid and lock.host == socket.gethostname():
        # valid while the process lives, however long
        return lock if process_start_time(lock.pid) == lock.started else None
    return lock if lock.until >= time.time() else None


def describe_lock(lock: BenchLock) -> str:
    remaining_s = max(0, int(lock.until - time.time()))
    process_note = f", process {lock.pid}" if lock.pid else ""
    remaining_text = f"for {remaining_s // 60} more minutes" if remaining_s and not lock.pid else "until that ends"
    return f"{lock.owner} on {lock.host}{process_note}: {lock.purpose or 'no purpose given'}, {remaining_text}"


def in_use_error(rig_file: str, lock: BenchLock) -> BenchInUseError:
    advice = (
        "brownout rig lock --wait joins the queue" if lock.pid else f"brownout rig unlock --rig {rig_file} frees it"
    )
    return BenchInUseError(f"{rig_file} is in use: {describe_lock(lock)}; {advice}")


def not_next_error(rig_file: str, owner: str, host: str) -> BenchInUseError:
    return BenchInUseError(f"{rig_file}: {owner} on {host} is next; brownout rig lock --wait joins the queue")


def read_queue(rig_file: str) -> list[BenchQueueEntry]:
    """The live entries of the queue, in order."""
    entries = []
    for ticket in sorted(_queue_path(rig_file).glob("*.json")):
        with suppress(FileNotFoundError, ValueError, TypeError):  # removed in the meantime, or not a ticket
            entry = BenchQueueEntry(**json.loads(ticket.read_text(encoding="utf-8")), ticket=ticket)
            is_local = entry.host == socket.gethostname()
            if (
                process_start_time(entry.pid) == entry.started
                if is_local
                else time.time() - ticket.stat().st_mtime < STALE_TICKET_S
            ):
                entries.append(entry)
    return entries


def describe_queue(rig_file: str) -> list[str]:
    waiters = [(entry.owner, entry.host, entry.purpose, entry.for_s) for entry in read_queue(rig_file)]
    return describe_waiters(current_lock(rig_file), waiters)


def describe_waiters(held_lock: BenchLock | None, waiters: Sequence[tuple[str, str, str, float]]) -> list[str]:
    """One line per (owner, host, purpose, for_s): how long it wants the bench, and when it gets it at the latest."""
    wait_s = 0.0 if held_lock is None else inf if held_lock.pid else max(0.0, held_lock.until - time.time())
    lines = []
    for number, (owner, host, purpose, for_s) in enumerate(waiters, 1):
        position_text = "next" if number == 1 else f"{number}."
        start_text = "once that has ended" if wait_s == inf else f"in {wait_s / 60:.0f} minutes at the latest"
        lines.append(
            f"{position_text}: {owner} on {host}: {purpose or 'no purpose given'}, for {for_s / 60:.0f} minutes,"
            f" {start_text}"
        )
        wait_s += for_s
    return lines


def describe_wait(held_lock: BenchLock | None, users_ahead: Sequence[str]) -> str:
    status = f"in use by {describe_lock(held_lock)}" if held_lock else "free for the next in the queue"
    return f"{status}; before you: {', '.join(users_ahead) or 'nobody'}"


def _queue_path(rig_file: str) -> Path:
    return path_beside(rig_file, ".queue")


@contextmanager
def lock_rig_folder(rig_file: str) -> Iterator[None]:
    """Excludes other processes on this machine from locking or unlocking the bench, and from writing its ledger."""
    import portalocker  # late, because every command imports this file, and few lock a bench

    folder_descriptor = os.open(lock_path(rig_file).parent, os.O_RDONLY)
    try:
        with suppress(portalocker.LockException):  # some network file systems cannot lock folders
            portalocker.lock(folder_descriptor, portalocker.LOCK_EX)
        yield
    finally:
        os.close(folder_descriptor)


def _create_file_atomically(path: Path, text: str) -> None:
    """Creates a file atomically, so that a half-written lock is never read. Raises FileExistsError if it exists."""
    with tempfile.NamedTemporaryFile("w", dir=path.parent, prefix=".lock-", encoding="utf-8") as temporary_file:
        temporary_file.write(text)
        temporary_file.flush()
        os.fsync(temporary_file.fileno())  # or a power cut may leave an empty lock, which only a person can remove
        Path(temporary_file.name).chmod(0o644)
        os.link(temporary_file.name, path)


def acquire_lock(
    rig_file: str,
    purpose: str,
    duration_s: float = DEFAULT_LOCK_DURATION_S,
    *,
    for_process: bool = False,
    ticket: Path | None = None,
) -> BenchLock:
    """Locks the bench. Raises RigError if it is held, or if another user is next in the queue.

    The owner of a manual lock may still take a process lock, to run campaigns. ticket: the caller's queue ticket.
    """
    pid = os.getpid() if for_process else 0
    lock = BenchLock(
        user_name(),
        socket.gethostname(),
        purpose,
        time.time() + duration_s,
        pid,
        process_start_time(pid) if pid else "",
    )
    with lock_rig_folder(rig_file):
        held_lock = current_lock(rig_file)
        is_under_manual_lock = (
            for_process and held_lock is not None and not held_lock.pid and held_lock.owner == lock.owner
        )
        if held_lock is not None and not is_under_manual_lock:
            raise in_use_error(rig_file, held_lock)
        next_entry = None if is_under_manual_lock else next(iter(read_queue(rig_file)), None)
        if (
            next_entry is not None
            and next_entry.ticket != ticket
            and (next_entry.owner, next_entry.host) != (lock.owner, lock.host)
        ):
            raise not_next_error(rig_file, next_entry.owner, next_entry.host)
        path = _lock_paths(rig_file)[0 if is_under_manual_lock else 1]
        path.unlink(missing_ok=True)
        try:
            _create_file_atomically(path, json.dumps(asdict(lock)))
        except FileExistsError:
            raise BenchInUseError(f"{path}: somebody else took the bench at the same moment; try again") from None
    return lock


def wait_for_lock(
    rig_file: str,
    purpose: str,
    duration_s: float = DEFAULT_LOCK_DURATION_S,
    *,
    report_status: Callable[[str], object] = lambda line: None,
    sleep: Callable[[float], object] = time.sleep,
) -> BenchLock:
    """Queues for the bench, and locks it when it is free. report_status: gets the holder and who is ahead."""
    pid = os.getpid()
    folder = _queue_path(rig_file)
    ticket = folder / f"{time.time_ns():020}-{socket.gethostname()}-{pid}.json"
    ticket_fields = {"owner": user_name(), "host": socket.gethostname(), "purpose": purpose, "for_s": duration_s}
    with lock_rig_folder(rig_file):
        folder.mkdir(exist_ok=True)
        _create_file_atomically(ticket, json.dumps({**ticket_fields, "pid": pid, "started": process_start_time(pid)}))
    last_reported: list[str] = []
    try:
        while True:
            entries_ahead = [entry for entry in read_queue(rig_file) if entry.ticket < ticket]
            if not entries_ahead:
                with suppress(BenchInUseError):
                    return acquire_lock(rig_file, purpose, duration_s, ticket=ticket)
            held_lock = current_lock(rig_file)
            users = [f"{entry.owner} on {entry.host}" for entry in (held_lock, *entries_ahead) if entry is not None]
            if users != last_reported:
                last_reported = users
                report_status(describe_wait(held_lock, users[bool(held_lock) :]))
            os.utime(ticket)
            sleep(POLL_INTERVAL_S)
    finally:
        ticket.unlink(missing_ok=True)
        with lock_rig_folder(rig_file), suppress(OSError):  # others are still waiting
            folder.rmdir()


def release_lock(rig_file: str, lock: BenchLock | None = None) -> bool:
    """Unlocks the bench, and returns whether it was locked. lock: removes only this one, if it is still valid."""
    with lock_rig_folder(rig_file):
        lock_files = [
            path
            for path in _lock_paths(rig_file)
            if (path.exists() if lock is None else _is_same_lock(_read_valid_lock(path), lock))
        ]
        for path in lock_files:
            path.unlink()
        return bool(lock_files)


def remove_unreadable_locks(rig_file: str) -> None:
    for path in _lock_paths(rig_file):
        try:
            _read_valid_lock(path)
        except RigError:
            path.unlink(missing_ok=True)


def _is_same_lock(current: BenchLock | None, lock: BenchLock) -> bool:
    """True if it is this lock, renewed or not."""
    return current is not None and replace(current, until=lock.until) == lock


def _renew_lock_periodically(rig_file: str, lock: BenchLock, lease_s: float, stop_event: threading.Event) -> None:
    while not stop_event.wait(lease_s / 3):
        with suppress(OSError, RigError), lock_rig_folder(rig_file):  # the folder may be unavailable for a moment
            for path in _lock_paths(rig_file):
                if not stop_event.is_set() and _is_same_lock(_read_valid_lock(path), lock):
                    write_bytes(path, json.dumps(asdict(replace(lock, until=time.time() + lease_s))).encode())


@contextmanager
def hold_bench_lock(rig_file: str, purpose: str, lease_s: float = LEASE_S) -> Iterator[None]:
    """Holds the bench during a run, also under this user's manual lock, so that other commands wait for the run.

    lease_s: how long other machines still honour the lock if this machine disappears.
    """
    lock = acquire_lock(rig_file, purpose, lease_s, for_process=True)
    stop_event = threading.Event()
    renewal_thread = threading.Thread(
        target=_renew_lock_periodically,
        args=(rig_file, lock, lease_s, stop_event),
        name="the bench's lock",
        daemon=True,
    )
    renewal_thread.start()
    try:
        yield
    finally:
        stop_event.set()
        release_lock(rig_file, lock)
        renewal_thread.join()
