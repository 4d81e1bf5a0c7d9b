"""Puts a seccomp filter into a traced process, so that it stops only at the system calls that the filter picks."""

from __future__ import annotations

import os
import struct
from collections.abc import Callable, Iterable

from .injected_calls import CONVENTIONS, inject_call, locate_call
from .ptrace import SYSCALL, read_registers
from .syscalls import AARCH64, ARCHITECTURES, NUMBERS_BY_NAME, X86_64, Syscall
from .tracer import Tracer

Instruction = tuple[int, int, int, int]  # of classic BPF: the code, the jumps if true and if false, and a constant

PR_SET_SECCOMP, SECCOMP_MODE_FILTER, PR_SET_NO_NEW_PRIVS = 22, 2, 38
LOAD, AND, JUMP_IF_EQUAL, JUMP_IF_ANY_BIT, RETURN = 0x20, 0x54, 0x15, 0x45, 0x06
ALLOW_CALL, TRACE_CALL = (RETURN, 0, 0, 0x7FFF0000), (RETURN, 0, 0, 0x7FF00000)
NUMBER_OFFSET, ARCHITECTURE_OFFSET, ARGUMENTS_OFFSET = 0, 4, 16  # in `struct seccomp_data`
SPARE_STACK_BYTES = 4096  # the filter is put this far below the stack pointer


def load_argument(index: int) -> Instruction:
    return LOAD, 0, 0, ARGUMENTS_OFFSET + 8 * index


def list_call_numbers(architecture: int) -> dict[str, tuple[int, ...]]:
    return {name: table[ARCHITECTURES.index(architecture)] for name, table in NUMBERS_BY_NAME.items()}


def pack_filter(instructions: Iterable[Instruction]) -> bytes:
    return b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)


def install_filter(tracer: Tracer, call: Syscall, compile_filter: Callable[[int], bytes]) -> bool:
    """Returns whether it worked. call: its thread is held at its exit. compile_filter: takes the architecture."""

    def run_call(thread: int) -> None:
        for _ in ("entry", "exit"):
            tracer.step_thread(thread, SYSCALL)

    if call.architecture not in (X86_64, AARCH64):
        return False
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
