"""Stops a running command at the N-th change of its flash file, before it can report that the write is done.

Emulated flash takes no time, so a process that only watches the file is too late: the firmware has printed its promise
by then, and tearing the write would blame it wrongly. So while a cut is armed, ptrace(2) stops each thread on entry to
and exit from each system call, and the file is checked there. A process cannot produce output without a system call.
Must not depend on the processor architecture or on system call numbers.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from .tear import tear
from .turns import LONGEST_WAIT_S, Turns, is_of_qemu, proc, threads_of

DETACH, SYSCALL, GET_EVENT, SEIZE, INTERRUPT = 17, 24, 0x4201, 0x4206, 0x4207
BIRTHS = (1, 2, 3)  # the events of fork, vfork and clone
OPTIONS = 0x0F  # PTRACE_O_TRACESYSGOOD, and follow fork, vfork and clone
AT_SYSCALL = signal.SIGTRAP | 0x80
IN_MODIFY, IN_MOVED_TO = 0x02, 0x80
SMALL_BYTES = 256 << 10  # a file that is cheap enough to compare at each stop, mapped or not
MAPS_EVERY_S = 0.1

libc = ctypes.CDLL(None, use_errno=True)


def _ptrace(request: int, thread: int, data: int = 0) -> int:
    """Returns 0 or the errno."""
    return ctypes.get_errno() if libc.ptrace(request, thread, None, ctypes.c_void_p(data)) else 0


class Tracer:
    """flash: the file, in a folder of its own. processes: lists all processes of the command."""

    def __init__(self, flash: Path, processes: Callable[[], list[int]]) -> None:
        self._flash = flash
        self._processes = processes
        self._traced: set[int] = set()
        self._in_turns: set[int] = set()  # the traced threads that belong to QEMU
        self._turns = Turns()
        self._left = self._byte = 0  # changes until the cut, and the byte at which the last one is cut
        self._lags_until_s = 0.0  # until then, a change may be the delayed write of something promised before arming
        self._inode, self._content = 0, b""
        self._is_mapped = False
        self._maps_read_s: dict[int, float] = {}
        self._is_one_write = False
        self._events = -1

    def arm(self, operation: int, byte: int) -> None:
        """Arms a stop at the `operation`-th change from now; 0 disarms. Raises OSError if tracing is not allowed."""
        self._left, self._byte = 0, byte
        if not operation:
            return  # each thread is detached at its next stop
        if self._events < 0:
            self._events = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            if libc.inotify_add_watch(self._events, bytes(self._flash.parent), IN_MODIFY | IN_MOVED_TO) < 0:
                self._events = -1
                raise OSError(errno.EMFILE, "inotify: this user has too many watches")
        tried = set(self._traced)
        while fresh := threads_of(self._processes()) - tried:
            tried |= fresh
            for thread in fresh:
                self._seize(thread)
        self._is_mapped = any(self._mappings(pid) for pid in self._processes())
        self._left, self._lags_until_s = operation, time.monotonic() + LONGEST_WAIT_S

    def _seize(self, thread: int) -> None:
        refused = _ptrace(SEIZE, thread, OPTIONS)
        if not _ptrace(INTERRUPT, thread):  # we trace it, perhaps as the child of a thread seized earlier
            self._note(thread)
        elif refused != errno.ESRCH and b"\nVmSize:" in proc(thread, "status"):  # a zombie has no memory
            raise OSError(refused, f"ptrace: {os.strerror(refused)}")

    def _note(self, thread: int) -> None:
        self._traced.add(thread)
        if thread not in self._in_turns and is_of_qemu(thread):
            self._in_turns.add(thread)

    def ended(self, thread: int) -> None:
        self._traced.discard(thread)
        self._in_turns.discard(thread)
        self._turns.held.pop(thread, None)
        self._maps_read_s.pop(thread, None)

    def stopped(self, thread: int, status: int) -> bool:
        """Handles a thread's stop. Returns True if the power must be cut now."""
        number = os.WSTOPSIG(status)
        passed = 0 if number == AT_SYSCALL or status >> 16 else number  # a signal that is meant for the thread
        self._note(thread)
        if status >> 16 in BIRTHS:
            born = ctypes.c_ulong()
            if not _ptrace(GET_EVENT, thread, ctypes.addressof(born)) and proc(born.value, "stat"):
                self._note(born.value)
        self._turns.hold(thread, passed)
        return bool(self._left) and not self._lags_until_s and self._is_last_change(thread)

    def go_on(self) -> bool:
        """Resumes the stopped threads whose turn it is. Returns whether to call again soon, even if none stops."""
        if self._lags_until_s and (time.monotonic() > self._lags_until_s or self._turns.are_idle(self._in_turns)):
            self._lags_until_s = 0.0
            self._was_written()
            self._inode, self._content = self._read()
        held = self._turns.held
        for thread in self._turns.due(self._in_turns) if held and self._left else list(held):
            _ptrace(SYSCALL if self._left else DETACH, thread, held.pop(thread))
            if not self._left:
                self.ended(thread)
        return bool(held or self._lags_until_s)

    def settle(self) -> None:
        """Lets QEMU finish pending writes before an ordinary cut. Traced threads have done so before each output."""
        if not self._left or self._lags_until_s:
            self._turns.settle(threads_of(filter(is_of_qemu, self._processes())))

    def _is_last_change(self, thread: int) -> bool:
        is_written = self._was_written()
        if not (is_written or len(self._content) <= SMALL_BYTES or self._has_mapping(thread)):
            return False
        inode, content = self._read()
        if content == self._content:
            self._inode = inode
            return False
        self._left -= 1
        if self._left:
            self._inode, self._content = inode, content
            return False
        self._is_one_write = is_written or self._syncs_mapping(thread)
        return True

    def cut(self, seed: int) -> dict[str, Any]:
        """Tears the last change, once all processes are dead. Returns the evidence."""
        inode, content = self._read()
        if not inode or self._inode not in (0, inode):
            return {"operation": "rename" if inode else "remove", "torn": False}
        is_one_write = self._is_one_write or self._was_written()
        cells, evidence = tear(self._content, content, self._byte, seed, is_one_write=is_one_write)
        self._flash.write_bytes(cells)
        return evidence

    def _read(self) -> tuple[int, bytes]:
        with suppress(FileNotFoundError), self._flash.open("rb", buffering=0) as file:
            return os.fstat(file.fileno()).st_ino, file.read()
        return 0, b""

    def _was_written(self) -> bool:
        """Whether a system call has changed a file in the folder since the last check."""
        try:
            return bool(os.read(self._events, 1 << 16))
        except BlockingIOError:
            return False

    def _has_mapping(self, thread: int) -> bool:
        """Whether the file is known to be mapped. Stores to a mapping cause no event, so it has to be compared."""
        if not self._is_mapped and time.monotonic() - self._maps_read_s.get(thread, 0.0) > MAPS_EVERY_S:
            self._maps_read_s[thread] = time.monotonic()
            if self._mappings(thread):
                self._is_mapped = True
                self._inode, self._content = self._read()  # what has changed so far may have been promised
        return self._is_mapped

    def _mappings(self, thread: int) -> list[range]:
        lines = [line for line in proc(thread, "maps").splitlines() if line.endswith(b" " + bytes(self._flash))]
        return [range(*(int(address, 16) for address in line.split()[0].split(b"-"))) for line in lines]

    def _syncs_mapping(self, thread: int) -> bool:
        """Whether the thread's system call targets the mapping, as msync does. Its stores then count as one write."""
        call = proc(thread, "syscall").split()
        return len(call) > 3 and any(int(call[1], 16) in mapping for mapping in self._mappings(thread))
