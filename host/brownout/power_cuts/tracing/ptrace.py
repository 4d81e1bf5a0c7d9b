"""Calls ptrace(2), and hides its one side effect from the traced program.

A stop makes `epoll_wait`, `sigtimedwait`, `semop` and socket calls with a timeout fail with EINTR, although no signal
handler ran (signal(7)). The kernel restarts other calls by itself. Must not depend on system call numbers.
"""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from array import array

PEEK_USER, POKE_USER, CONTINUE, DETACH, SYSCALL, GET_EVENT, SEIZE, INTERRUPT = 3, 6, 7, 17, 24, 0x4201, 0x4206, 0x4207
SINGLE_STEP, GET_REGISTERS, SET_REGISTERS, GET_REGISTER_SET, SET_REGISTER_SET = 9, 12, 13, 0x4204, 0x4205
GET_SIGNAL_INFO, GET_SIGNAL_MASK, SET_SIGNAL_MASK, GET_SYSCALL_INFO = 0x4202, 0x420A, 0x420B, 0x420E
GENERAL_REGISTERS, MAX_REGISTER_COUNT = 1, 34  # NT_PRSTATUS, and its size on aarch64
ERESTARTNOHAND = 514  # the kernel restarts the call, or makes it fail with EINTR if a signal handler runs
RAX, ORIG_RAX = 10 * 8, 15 * 8  # offsets in x86-64's `struct user`: a call's result, and its number or -1
CAN_RESTART_SYSCALLS = os.uname().machine == "x86_64" and sys.maxsize > 1 << 32  # also for 32-bit programs

libc = ctypes.CDLL(None, use_errno=True)


def ptrace(request: int, thread: int, data: int = 0, address: int = 0) -> int:
    """Returns 0 or the errno."""
    return ctypes.get_errno() if libc.ptrace(request, thread, ctypes.c_void_p(address), ctypes.c_void_p(data)) else 0


def read_registers(thread: int) -> array[int]:
    """Returns a stopped thread's `struct user_regs_struct`. Raises ProcessLookupError if it was killed."""
    registers = array("Q", bytes(8 * MAX_REGISTER_COUNT))
    _transfer_registers(thread, registers, GET_REGISTERS, GET_REGISTER_SET)
    return registers


def write_registers(thread: int, registers: array[int]) -> None:
    _transfer_registers(thread, registers, SET_REGISTERS, SET_REGISTER_SET)


def _transfer_registers(thread: int, registers: array[int], x86_request: int, request: int) -> None:
    address, count = registers.buffer_info()
    if CAN_RESTART_SYSCALLS:  # x86-64, where this request gives the same layout for 32-bit programs
        error_number = ptrace(x86_request, thread, address)
    else:
        vector = array("Q", (address, 8 * count))
        error_number = ptrace(request, thread, vector.buffer_info()[0], GENERAL_REGISTERS)
    if error_number:
        raise OSError(error_number, os.strerror(error_number))


def is_syscall_interrupted(thread: int) -> bool:
    """Whether this stopped thread is about to return from a system call with EINTR."""
    return (
        CAN_RESTART_SYSCALLS and _read_register(thread, RAX) == -errno.EINTR and _read_register(thread, ORIG_RAX) >= 0
    )


def restart_interrupted_call(thread: int) -> None:
    """The thread must be stopped for a signal or by INTERRUPT: only then does the kernel look at the result again."""
    if is_syscall_interrupted(thread):
        ptrace(POKE_USER, thread, -ERESTARTNOHAND, RAX)


def skip_call(thread: int, *, is_32_bit: bool) -> None:
    """Turns the call that a thread is entering into sched_yield, which returns 0. Does nothing on other processors."""
    if CAN_RESTART_SYSCALLS:
        ptrace(POKE_USER, thread, 158 if is_32_bit else 24, ORIG_RAX)


def _read_register(thread: int, offset: int) -> int:
    """Returns its low 32 bits, signed; -1 on failure."""
    return int(libc.ptrace(PEEK_USER, thread, ctypes.c_void_p(offset), None))
