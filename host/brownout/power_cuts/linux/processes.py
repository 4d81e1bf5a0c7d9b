"""Starts, watches and kills processes, also on Pythons that were built without pidfd or posix_spawn's `setsid`."""

from __future__ import annotations

import ctypes
import errno
import os
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from ...errors import UsageError
from ..tracing.ptrace import libc
from ..tracing.qemu_scheduler import read_proc_file

PIDFD_SEND_SIGNAL, PIDFD_OPEN = 424, 434  # the same numbers on all architectures
DEFAULT_SIGNALS = (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT)
# The first terminal that the leader of a session opens becomes its controlling one.
OPEN_TERMINAL_ARGV = ("setsid", "/bin/sh", "-c", 'exec "$@" <>"$0" 1<>"$0" 2>&1')


def spawn_on_terminal(argv: Sequence[str], environment: Mapping[str, str], terminal_path: str) -> int:
    """Returns the id of a new process, which leads a session of its own. The caller has to wait for it."""
    # output is opened separately, so that it stays blocking if the command unblocks its input
    actions = [(os.POSIX_SPAWN_OPEN, number, terminal_path, os.O_RDWR, 0) for number in (0, 1)]
    spawn = partial(os.posix_spawnp, setsigmask=(), setsigdef=DEFAULT_SIGNALS)  # even under nohup, a hang-up ends it
    try:
        try:
            return spawn(
                argv[0], list(argv), environment, file_actions=[*actions, (os.POSIX_SPAWN_DUP2, 1, 2)], setsid=True
            )
        except NotImplementedError:
            pid = spawn(OPEN_TERMINAL_ARGV[0], [*OPEN_TERMINAL_ARGV, terminal_path, *argv], environment)
    except OSError as error:
        raise UsageError(f"--run: cannot start {error.filename}: {error.strerror}") from None
    while not (os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) or _has_own_terminal(pid)):
        os.sched_yield()
    return pid


def _has_own_terminal(pid: int) -> bool:
    stat = read_stat(pid)
    return not stat or (int(stat[3]) == pid and stat[4] != b"0")


def open_pidfd(pid: int) -> int:
    """Returns a descriptor that becomes readable when the process ends, and never stands for another."""
    return _call_kernel(PIDFD_OPEN, pid, 0)


def kill_by_pidfd(descriptor: int) -> None:
    with suppress(ProcessLookupError):
        _call_kernel(PIDFD_SEND_SIGNAL, descriptor, signal.SIGKILL, 0, 0)


def _call_kernel(*args: int) -> int:
    if (result := int(libc.syscall(*map(ctypes.c_long, args)))) >= 0:
        return result
    if (number := ctypes.get_errno()) in (errno.ENOSYS, errno.EPERM):
        raise UsageError(f"--run needs Linux 5.3 or later, and its call pidfd_open: {os.strerror(number)}")
    raise OSError(number, os.strerror(number))


def read_stat(thread: int) -> list[bytes]:
    """Returns the thread's state, parent, group, session, terminal and so on; nothing if it has ended."""
    return read_proc_file(thread, "stat").rpartition(b") ")[2].split()


def list_threads(root_pid: int) -> dict[int, list[int]]:
    """Returns the threads of this process and of each of its descendants."""
    pids, threads_by_pid = [root_pid], {}
    for pid in pids:
        with suppress(OSError):  # it has already ended
            threads_by_pid[pid] = [int(name) for name in os.listdir(f"/proc/{pid}/task")]  # noqa: PTH208 - at each start
            for thread in threads_by_pid[pid]:
                pids += map(int, read_proc_file(thread, "children").split())
    return threads_by_pid
