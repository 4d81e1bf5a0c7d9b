"""The process of a simulated board. It runs only while the lab waits for it, so the machine's load changes nothing."""

from __future__ import annotations

import ctypes
import os
import select
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

from .....labs.components.process import process_state, processor_time_s, run_program, spawn

MESSAGE, ANSWER = struct.Struct("9q"), struct.Struct("8q")
LOOK_INTERVAL_MS = 500
MAX_TURN_S = 3.0  # of processor time; a turn takes less than a millisecond, and a boot some tens
MAX_BLOCKED_LOOKS = 4
PROBE_WITHIN_S = 10.0
QUERY_PERSONALITY, ADDR_NO_RANDOMIZE = 0xFFFFFFFF, 0x40000

_libc = ctypes.CDLL(None)


class EndlessTurnError(Exception):
    """The interpreter does not come back to the lab. The message says what the program does."""


@contextmanager
def fixed_addresses() -> Iterator[None]:
    """Children get the same addresses every time, if Linux allows that. Those decide the order in a set of objects."""
    previous = _libc.personality(ctypes.c_ulong(QUERY_PERSONALITY))
    _libc.personality(previous | ADDR_NO_RANDOMIZE)
    try:
        yield
    finally:
        _libc.personality(previous)


@cache
def _find_guard_command() -> tuple[str, ...]:
    """A command that has the kernel kill its program when Brownout dies. It is empty without a recent util-linux."""
    command = (shutil.which("setpriv") or "setpriv", "--pdeathsig", "KILL")
    try:
        return command if run_program([*command, "true"], PROBE_WITHIN_S).returncode == 0 else ()
    except (OSError, subprocess.SubprocessError):
        return ()


def spawn_interpreter(argv: Sequence[str], *, folder: Path, **options: Any) -> subprocess.Popen[bytes]:
    """Like `spawn`. That has to copy this process for each child, which costs as much as the board's whole boot."""
    guard = _find_guard_command()
    with fixed_addresses():
        if not guard:
            return spawn(argv, folder=folder, **options)
        return subprocess.Popen(
            [*guard, *argv], stdin=subprocess.DEVNULL, cwd=folder, start_new_session=True, **options
        )


def _open_nameless_file() -> int:
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


class InterpreterFiles:
    """Two pipes for the turns, and two files that collect a turn's console output and requests."""

    def __init__(self) -> None:
        self._messages_fd, messages_end = os.pipe()
        answers_end, self._answers_fd = os.pipe()
        self.child_fds = messages_end, answers_end  # the caller closes them once the child has started
        self.console_fd, self.requests_fd = _open_nameless_file(), _open_nameless_file()
        self._poller = select.poll()
        self._poller.register(self._messages_fd, select.POLLIN)

    def answer(self, *numbers: int, data: bytes = b"") -> None:
        try:
            os.write(self._answers_fd, ANSWER.pack(*numbers) + data)
        except BrokenPipeError:
            return  # `receive` notices that

    def receive(self, pid: int) -> tuple[int, ...] | None:
        """Waits for the next message. Returns None if the process has ended."""
        if not self._poller.poll(LOOK_INTERVAL_MS):
            self._wait_while_working(pid)
        data = os.read(self._messages_fd, MESSAGE.size)
        return MESSAGE.unpack(data) if data else None

    def _wait_while_working(self, pid: int) -> None:
        """Goes by processor time and by the process's state, so that a busy machine is not taken for a hang."""
        limit_s, blocked_looks = processor_time_s(pid) + MAX_TURN_S, 0
        while not self._poller.poll(LOOK_INTERVAL_MS):
            states = {process_state(int(thread.name)) for thread in Path(f"/proc/{pid}/task").iterdir()}
            blocked_looks = blocked_looks + 1 if states == {"S"} else 0
            if blocked_looks >= MAX_BLOCKED_LOOKS:
                raise EndlessTurnError("blocks inside the interpreter")
            if processor_time_s(pid) > limit_s:
                raise EndlessTurnError(
                    "loops without a pause in a callback, in a thread, in machine code or right after a stack overflow"
                )

    @staticmethod
    def take_contents(fd: int) -> bytes:
        """Empties one of the two files. The child shares its offset."""
        size = os.lseek(fd, 0, os.SEEK_CUR)
        if not size:
            return b""
        os.lseek(fd, 0, os.SEEK_SET)
        return os.pread(fd, size, 0)

    def close(self) -> None:
        for fd in (self._messages_fd, self._answers_fd, self.console_fd, self.requests_fd):
            os.close(fd)
