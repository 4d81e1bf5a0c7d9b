"""Makes a stopped thread execute a system call of the tracer's choice, and leaves its registers as they were."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from .ptrace import read_registers, write_registers
from .syscalls import AARCH64, I386, X86_64, Syscall

RAX, RCX, RDX, RSI, RDI, RIP = 10, 11, 12, 13, 14, 16  # indexes into x86-64's `struct user_regs_struct`


class CallingConvention(NamedTuple):
    """How to make a system call. Registers are indexes into the tracer's `struct user_regs_struct`."""

    instruction: bytes
    numbers: dict[str, int]
    number_register: int
    result_register: int
    argument_registers: tuple[int, ...]
    program_counter: int
    stack_pointer: int


CONVENTIONS = {
    X86_64: CallingConvention(b"\x0f\x05", {"mprotect": 10, "prctl": 157}, RAX, RAX, (RDI, RSI, RDX, 7, 9), RIP, 19),
    I386: CallingConvention(b"\xcd\x80", {"mprotect": 125}, RAX, RAX, (5, RCX, RDX), RIP, 19),
    AARCH64: CallingConvention(b"\x01\x00\x00\xd4", {"mprotect": 226, "prctl": 167}, 8, 0, (0, 1, 2, 3, 4), 32, 31),
}


class CallSite(NamedTuple):
    """A system call instruction in the traced program."""

    architecture: int
    address: int


def locate_call(call: Syscall) -> CallSite:
    return CallSite(call.architecture, call.next_instruction - len(CONVENTIONS[call.architecture].instruction))


def inject_call(thread: int, site: CallSite, name: str, args: Sequence[int], step: Callable[[int], object]) -> bool:
    """step: lets the thread execute the instruction. Returns whether the call returned 0."""
    convention, program_registers = CONVENTIONS[site.architecture], read_registers(thread)
    registers = program_registers[:]
    registers[convention.program_counter] = site.address
    registers[convention.number_register] = convention.numbers[name]
    for register, argument in zip(convention.argument_registers, args, strict=False):
        registers[register] = argument
    write_registers(thread, registers)
    step(thread)
    result = read_registers(thread)[convention.result_register]
    write_registers(thread, program_registers)
    return result == 0
