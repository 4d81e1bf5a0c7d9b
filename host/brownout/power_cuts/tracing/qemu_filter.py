"""Lets a traced QEMU make most of its system calls without a stop. An ESP32's makes 100,000 while it boots.

A seccomp filter stops it only at calls on files, and where one thread wakes another through a futex, which is how a
worker is given a write; see qemu_scheduler.py. An idle worker ends after ten seconds, and the request for a new one is
a write to an eventfd, like thousands of others. So until a worker is at work again, every call stops the program.
"""

from __future__ import annotations

import os

from .ptrace import INTERRUPT, ptrace
from .qemu_scheduler import read_program_name
from .seccomp import (
    ALLOW_CALL,
    AND,
    JUMP_IF_EQUAL,
    LOAD,
    NUMBER_OFFSET,
    TRACE_CALL,
    install_filter,
    list_call_numbers,
    load_argument,
    pack_filter,
)
from .syscalls import Syscall
from .tracer import Tracer

EVENTFD_BYTES = 8
FUTEX_COMMAND_MASK, FUTEX_WAKE = 0x7F, 1


def compile_filter(architecture: int) -> bytes:
    numbers = list_call_numbers(architecture)
    write, futex = numbers["write"][0], numbers["futex"][0]
    instructions = [(LOAD, 0, 0, NUMBER_OFFSET)]
    instructions += [(JUMP_IF_EQUAL, 0, 4, write), load_argument(2)]
    instructions += [(JUMP_IF_EQUAL, 0, 1, EVENTFD_BYTES), ALLOW_CALL, TRACE_CALL]
    instructions += [(JUMP_IF_EQUAL, 0, 5, futex), load_argument(1)]
    instructions += [(AND, 0, 0, FUTEX_COMMAND_MASK), (JUMP_IF_EQUAL, 0, 1, FUTEX_WAKE), TRACE_CALL, ALLOW_CALL]
    for number in (number for name in numbers.keys() - {"pread"} for number in numbers[name]):
        instructions += [(JUMP_IF_EQUAL, 0, 1, number), TRACE_CALL]
    return pack_filter([*instructions, ALLOW_CALL])


class QemuCallFilter:
    """Filters the first system emulator among the traced processes, if the kernel allows it."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer
        self._new_programs: set[int] = set()  # threads that have made no call since their exec
        self._pid = 0  # of the filtered process
        self._has_worker = False
        self._is_filtered_by_thread: dict[int, bool] = {}

    def on_exec(self, thread: int) -> None:
        if not self._pid and read_program_name(thread).startswith("qemu-system-"):
            self._new_programs.add(thread)

    def leave_call(self, call: Syscall) -> None:
        if call.thread in self._new_programs:
            self._new_programs.remove(call.thread)
            if not self._pid and install_filter(self._tracer, call, compile_filter):
                self._pid, self._is_filtered_by_thread = call.thread, {}
        elif call.name in ("pread", "pwrite") and call.thread != self._pid and self.is_filtered(call.thread):
            self._has_worker = True

    def is_filtered(self, thread: int) -> bool:
        if self._pid and thread not in self._is_filtered_by_thread:
            self._is_filtered_by_thread[thread] = os.access(f"/proc/{self._pid}/task/{thread}", os.F_OK)
        return self._is_filtered_by_thread.get(thread, False)

    def on_thread_exit(self, thread: int) -> None:
        if self._is_filtered_by_thread.pop(thread, False) and self._has_worker:
            self._has_worker = False
            for other_thread in filter(self.is_filtered, self._tracer.threads):
                ptrace(INTERRUPT, other_thread)

    def can_skip_calls(self, thread: int) -> bool:
        """Whether the thread need only stop where the filter says so."""
        return self._has_worker and self.is_filtered(thread)
