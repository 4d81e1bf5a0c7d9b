"""Starts the lab's child processes, and asks the kernel for their state instead of remembering it.

The kernel kills a child when the daemon dies (PR_SET_PDEATHSIG). Must not know what the children are.
"""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import math
import os
import shutil
import signal
import subprocess
import sys
import termios
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ...errors import RigError
from ...on_gateway.board_agent import PR_SET_PDEATHSIG, is_process_deadlocked
from ...util.interpreter import Interpreter, require_interpreter

LINUX = sys.platform == "linux"
REAP_WITHIN_S = 5.0
LOG_BYTES = 256 * 1024
MOST_NICE = 19
TOTAL_CPU_SHARES = 5  # all boards together get the CPU share of this many normal processes
NICE_AGAIN_S = 0.1
# Servers are in sbin, which is not on every user's PATH.
SYSTEM_PATH = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/local/sbin", "/usr/sbin", "/sbin"])

_libc = ctypes.CDLL(None)


class LabError(Exception):
    """The lab cannot do what was asked (exit code 4, or 1 where a command was refused). Says what to try next."""


class CommandError(LabError):
    """An invalid command for this lab (exit code 2). The message says what is allowed."""


def find_program(name: str, advice: str) -> str:
    """Finds a program next to this interpreter (as in a virtual environment) or on the PATH."""
    interpreter_folder = str(Path(sys.executable).parent)
    path = shutil.which(name, path=interpreter_folder + os.pathsep + SYSTEM_PATH)
    if path is None:
        raise LabError(f"no `{name}` on this machine: {advice}")
    return path


def find_micropython() -> Interpreter:
    try:
        return require_interpreter()
    except RigError as error:
        raise LabError(str(error)) from None


def run_program(argv: Sequence[str], timeout_s: float, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a program to its end, whatever its exit code."""
    return subprocess.run(
        argv, input=stdin, capture_output=True, encoding="utf-8", errors="replace", check=False, timeout=timeout_s
    )


def _make_preexec_function(parent_pid: int, has_terminal: bool) -> Callable[[], None]:
    """Returns what runs between fork and exec."""

    def prepare_child() -> None:
        _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent_pid:  # the daemon died before PR_SET_PDEATHSIG took effect
            os._exit(1)
        if has_terminal:  # so that Ctrl-C becomes SIGINT
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    return prepare_child


def spawn(
    argv: Sequence[str],
    *,
    stdin: int = subprocess.DEVNULL,
    stdout: int = subprocess.DEVNULL,
    stderr: int = subprocess.DEVNULL,
    env: Mapping[str, str] | None = None,
    folder: Path | None = None,
    pass_fds: Sequence[int] = (),
    terminal: bool = False,
) -> subprocess.Popen[bytes]:
    """Starts a child in its own session. terminal: make its standard input the controlling terminal."""
    return subprocess.Popen(
        list(argv),
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        env=None if env is None else dict(env),
        cwd=folder,
        pass_fds=tuple(pass_fds),
        start_new_session=True,
        preexec_fn=_make_preexec_function(os.getpid(), terminal),
    )


def niceness_of(count: int) -> int:
    """Returns the niceness at which `count` processes together get the CPU share of TOTAL_CPU_SHARES normal ones.

    Each step of niceness is a factor of 1.25. Nice boards yield to every other program too, not only to the host, so a
    small lab keeps normal priority.
    """
    return min(MOST_NICE, round(math.log(max(1.0, count / TOTAL_CPU_SHARES), 1.25)))


async def be_nice(process: subprocess.Popen[bytes], niceness: int) -> None:
    """Lowers the priority of a child.

    With autogroups (sched(7)), Linux divides the processor between sessions, so the niceness of the child's session has
    to change too. The kernel accepts one such change per user in 100 ms, and answers EAGAIN otherwise.
    """
    autogroup_file = Path(f"/proc/{process.pid}/autogroup")
    while process.poll() is None:
        try:
            os.setpriority(os.PRIO_PROCESS, process.pid, niceness)
            if autogroup_file.exists():
                autogroup_file.write_text(str(niceness), encoding="utf-8")
            return
        except BlockingIOError:
            await asyncio.sleep(NICE_AGAIN_S)
        except ProcessLookupError:
            return  # it has already ended


def describe_exit(code: int) -> str:
    """How a process ended, for evidence."""
    return f"signal {-code}" if code < 0 else f"exit {code}"


def _stat_fields(pid: int) -> list[str] | None:
    """The fields of /proc/PID/stat after the name, which may itself hold spaces and brackets."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    return text.rpartition(")")[2].split()


def process_state(pid: int | None) -> str | None:
    """The kernel's state letter for a process (R, S, T stopped, Z zombie ...); None if it does not exist."""
    fields = None if pid is None else _stat_fields(pid)
    return fields[0] if fields else None


def processor_time_s(pid: int) -> float:
    fields = _stat_fields(pid)
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") if fields else 0.0


def is_deadlocked(pid: int) -> bool:
    """True if a process's only thread is waiting for a lock, which can then never be released."""
    return bool(is_process_deadlocked(pid))


def start_time(pid: int) -> str | None:
    """Returns when a process started, in clock ticks. This tells it apart from a later one with the same id."""
    fields = _stat_fields(pid)
    return fields[19] if fields else None


def session_pids(session: int) -> list[int]:
    """Returns the processes of a session."""
    pids = (int(folder.name) for folder in Path("/proc").glob("[0-9]*"))
    return [pid for pid in pids if (fields := _stat_fields(pid)) and int(fields[3]) == session]


class BoundedLog:
    """Keeps a child's standard error in a file that starts over when it is full."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._size = 0
        path.write_bytes(b"")

    def writer(self) -> int:
        """Returns the write end of a new pipe for a child. The caller closes it once the child has started."""
        read_fd, write_fd = os.pipe()
        os.set_blocking(read_fd, False)
        asyncio.get_running_loop().add_reader(read_fd, self._append_from_pipe, read_fd)
        return write_fd

    def spawn(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Starts a child whose standard error goes to this log. options: as for the function `spawn`."""
        log_fd = self.writer()
        try:
            return spawn(argv, stderr=log_fd, **options)
        finally:
            os.close(log_fd)

    def _append_from_pipe(self, read_fd: int) -> None:
        data = os.read(read_fd, 65536)
        if not data:
            asyncio.get_running_loop().remove_reader(read_fd)
            os.close(read_fd)
            return
        if self._size + len(data) > LOG_BYTES:
            self.path.write_bytes(b"(what came before was dropped)\n")
            self._size = 0
        with self.path.open("ab") as file:
            file.write(data)
        self._size += len(data)

    def tail(self) -> str:
        """The last line, for an error message."""
        lines = self.path.read_text(errors="replace", encoding="utf-8").strip().splitlines()
        return lines[-1] if lines else "it printed nothing"
