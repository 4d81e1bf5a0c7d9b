"""Lets a traced QEMU make most of its system calls without a stop. An ESP32's makes 100,000 while it boots.

A seccomp filter stops it only at calls on files, and where one thread wakes another through a futex, which is how a
worker is given a write; see qemu_scheduler.py. An idle worker ends after ten seconds, and the request for a new one is
a write to an eventfd, like thousands of others. So until a worker is at work again, every call stops the program.
"""

from __future__ import annotations

import os
import struct

from .injected_calls import CONVENTIONS, inject_call, locate_call
from .ptrace import INTERRUPT, SYSCALL, ptrace, read_registers
from .qemu_scheduler import read_program_name
from .syscalls import AARCH64, ARCHITECTURES, NUMBERS_BY_NAME, X86_64, Syscall
from .tracer import Tracer

PR_SET_SECCOMP, SECCOMP_MODE_FILTER, PR_SET_NO_NEW_PRIVS = 22, 2, 38
LOAD, AND, JUMP_IF_EQUAL, RETURN = 0x20, 0x54, 0x15, 0x06  # classic BPF
ALLOW, TRACE = 0x7FFF0000, 0x7FF00000
NUMBER_OFFSET, SECOND_ARGUMENT_OFFSET, THIRD_ARGUMENT_OFFSET = 0, 24, 32  # in `struct seccomp_data`
EVENTFD_BYTES = 8
FUTEX_COMMAND_MASK, FUTEX_WAKE = 0x7F, 1
SPARE_STACK_BYTES = 4096  # the filter is put this far below the stack pointer


def compile_filter(architecture: int) -> bytes:
    numbers = {name: table[ARCHITECTURES.index(architecture)] for name, table in NUMBERS_BY_NAME.items()}
    write, futex = numbers["write"][0], numbers["futex"][0]
    trace, allow = (RETURN, 0, 0, TRACE), (RETURN, 0, 0, ALLOW)
    instructions = [(LOAD, 0, 0, NUMBER_OFFSET)]
    instructions += [(JUMP_IF_EQUAL, 0, 4, write), (LOAD, 0, 0, THIRD_ARGUMENT_OFFSET)]
    instructions += [(JUMP_IF_EQUAL, 0, 1, EVENTFD_BYTES), allow, trace]
    instructions += [(JUMP_IF_EQUAL, 0, 5, futex), (LOAD, 0, 0, SECOND_ARGUMENT_OFFSET)]
    instructions += [(AND, 0, 0, FUTEX_COMMAND_MASK), (JUMP_IF_EQUAL, 0, 1, FUTEX_WAKE), trace, allow]
    for number in (number for name in numbers.keys() - {"pread"} for number in numbers[name]):
        instructions += [(JUMP_IF_EQUAL, 0, 1, number), trace]
    return b"".join(struct.pack("HBBI", *instruction) for instruction in [*instructions, allow])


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
            if not self._pid and call.architecture in (X86_64, AARCH64) and self._install_filter(call):
                self._pid, self._is_filtered_by_thread = call.thread, {}
        elif call.name in ("pread", "pwrite") and call.thread != self._pid and self.is_filtered(call.thread):
            self._has_worker = True

    def _install_filter(self, call: Syscall) -> bool:
        def run_call(thread: int) -> None:
            for _ in ("entry", "exit"):
                self._tracer.step_thread(thread, SYSCALL)

        code, site = compile_filter(call.architecture), locate_call(call)
        address = read_registers(call.thread)[CONVENTIONS[call.architecture].stack_pointer] - SPARE_STACK_BYTES
        try:
            with open(f"/proc/{call.thread}/mem", "r+b", buffering=0) as memory:  # noqa: PTH123 - as in syscalls.py
                os.pwrite(memory.fileno(), struct.pack("HQ", len(code) // 8, address + 16) + code, address)
        except OSError:
            return False
        return all(
            inject_call(call.thread, site, "prctl", args, run_call)
            for args in ((PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), (PR_SET_SECCOMP, SECCOMP_MODE_FILTER, address, 0, 0))
        )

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
