"""Stops each thread of a command on entry to and exit from each system call, and follows new threads and processes.

A process cannot produce output without a system call, so what is seen at these stops has one order with its output.
All methods must be called from one thread. Must not depend on the architecture or on system call numbers.
"""

from __future__ import annotations

import ctypes
import errno
import os
import signal
import time
from collections import deque
from collections.abc import Callable, Collection

from .ptrace import (
    CONTINUE,
    DETACH,
    GET_EVENT,
    INTERRUPT,
    SEIZE,
    SINGLE_STEP,
    SYSCALL,
    is_syscall_interrupted,
    ptrace,
    restart_interrupted_call,
)
from .qemu_scheduler import QemuThreadScheduler, is_qemu_thread, read_proc_file

SPAWN_EVENTS = (1, 2, 3)  # the events of fork, vfork and clone
EVENT_EXEC, EVENT_SECCOMP = 4, 7
EVENT_STOP = 128  # the stop that INTERRUPT causes
PTRACE_OPTIONS = 0x9F  # PTRACE_O_TRACESYSGOOD, and report fork, vfork, clone, exec and seccomp
EXIT_KILL = 0x100000
SYSCALL_STOP = signal.SIGTRAP | 0x80
OWN_TRACEES = 0x60000000  # __WALL and __WNOTHREAD of waitpid(2): other threads of this process have their own
PTRACE_ADVICE = (
    "the command must not run under a debugger, and this system has to allow ptrace (in a container: "
    "--cap-add SYS_PTRACE)"
)


class Tracer:
    """kills_on_exit: the kernel kills all traced processes when the tracing thread ends, however it ends.

    can_skip_calls: whether a thread may run on until its seccomp filter stops it.
    """

    def __init__(self, *, kills_on_exit: bool = False, can_skip_calls: Callable[[int], bool] = lambda _: False) -> None:
        self._can_skip_calls = can_skip_calls
        self.threads: set[int] = set()
        self.seized_ns = 0  # when a thread was last interrupted
        self._options = PTRACE_OPTIONS | (EXIT_KILL if kills_on_exit else 0)
        self._qemu_threads: set[int] = set()
        self._scheduler = QemuThreadScheduler()
        self._interrupted_threads: set[int] = set()  # threads that must stay traced until their call has been restarted
        self._deferred_statuses: deque[tuple[int, int]] = deque()

    def seize_thread(self, thread: int) -> None:
        """Raises OSError if tracing is not allowed."""
        self.seized_ns = time.monotonic_ns()
        seize_errno = ptrace(SEIZE, thread, self._options)
        if not ptrace(INTERRUPT, thread):  # we trace it, perhaps as the child of a thread seized earlier
            self._register_thread(thread)
        elif seize_errno != errno.ESRCH and b"\nVmSize:" in read_proc_file(thread, "status"):  # a zombie has no memory
            raise OSError(seize_errno, f"ptrace: {os.strerror(seize_errno)}")

    def _register_thread(self, thread: int) -> None:
        self.threads.add(thread)
        if is_qemu_thread(thread):
            self._qemu_threads.add(thread)

    def remove_thread(self, thread: int) -> None:
        self.threads.discard(thread)
        self._qemu_threads.discard(thread)
        self._interrupted_threads.discard(thread)
        self._scheduler.remove_thread(thread)

    def wait_for_status(self, *, block: bool) -> tuple[int, int]:
        """Returns a thread that has stopped or ended, or 0, and its status. ChildProcessError: none is left."""
        if self._deferred_statuses:
            return self._deferred_statuses.popleft()
        return os.waitpid(-1, OWN_TRACEES | (0 if block else os.WNOHANG))

    def hold_thread(self, thread: int, status: int, *, is_detaching: bool = False) -> None:
        """Registers a thread's stop. It stays stopped until `resume_threads`."""
        stop_signal, event = os.WSTOPSIG(status), status >> 16
        pending_signal = 0 if stop_signal == SYSCALL_STOP or event else stop_signal  # one that is meant for the thread
        if thread not in self.threads or event == EVENT_EXEC:
            self._register_thread(thread)
        self._interrupted_threads.discard(thread)
        if pending_signal or event == EVENT_STOP:  # even a signal that it ignores interrupts a traced thread
            restart_interrupted_call(thread)
        elif is_detaching and is_syscall_interrupted(thread):
            self._interrupted_threads.add(thread)
        if event in SPAWN_EVENTS or event == EVENT_EXEC:
            other_thread = ctypes.c_ulong(thread)
            ptrace(GET_EVENT, thread, ctypes.addressof(other_thread))
            if event == EVENT_EXEC and other_thread.value != thread:  # it has taken the id of its process
                self.remove_thread(other_thread.value)
            elif read_proc_file(other_thread.value, "stat"):
                self._register_thread(other_thread.value)
        self._scheduler.hold_thread(thread, pending_signal)

    def is_held(self, thread: int) -> bool:
        return thread in self._scheduler.stopped_threads

    def discard_signal(self, thread: int) -> None:
        self._scheduler.stopped_threads[thread] = 0

    def step_thread(self, thread: int, request: int = SINGLE_STEP) -> int:
        """Lets a held thread execute one instruction, or with SYSCALL enter or leave a call.

        Returns the signal that stopped it: SIGTRAP after a single step. Raises ProcessLookupError if it was killed.
        """
        ptrace(request, thread)
        while True:
            other_thread, status = os.waitpid(-1, OWN_TRACEES)
            if other_thread == thread and os.WIFSTOPPED(status):
                if not status >> 16 and os.WSTOPSIG(status) != signal.SIGSTOP:
                    return os.WSTOPSIG(status)
                ptrace(request, thread)
                continue
            self._deferred_statuses.append((other_thread, status))
            if other_thread == thread:
                raise ProcessLookupError

    def resume_threads(self, *, is_detaching: bool = False, excluded_threads: Collection[int] = ()) -> bool:
        """Resumes the held threads whose turn it is. Returns whether any is still held, and so needs another call."""
        held_threads = self._scheduler.stopped_threads
        takes_turns = held_threads and self._qemu_threads and not is_detaching
        for thread in self._scheduler.threads_to_resume(self._qemu_threads) if takes_turns else list(held_threads):
            if thread in excluded_threads:
                continue
            if not is_detaching or thread in self._interrupted_threads:
                self.resume_thread(thread)
            else:
                ptrace(DETACH, thread, held_threads[thread])
                self.remove_thread(thread)
        return bool(held_threads)

    def resume_thread(self, thread: int) -> None:
        """Resumes a held thread, whether or not it is its turn."""
        ptrace(
            CONTINUE if self._can_skip_calls(thread) else SYSCALL, thread, self._scheduler.stopped_threads.pop(thread)
        )

    def is_qemu_idle(self) -> bool:
        """Whether no traced QEMU thread has unfinished work from another."""
        return self._scheduler.are_threads_idle(self._qemu_threads)
