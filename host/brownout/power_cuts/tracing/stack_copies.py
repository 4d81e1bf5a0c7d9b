"""Copies the registers and the stack of a stopped thread, so that a finding can name the line of its write."""

from __future__ import annotations

import mmap
import os
import re
from pathlib import PurePath

from .. import call_stacks
from ..call_stacks import MAX_STACK_BYTES, CallStack, CodeRange, pack_memory
from .injected_calls import CONVENTIONS
from .ptrace import read_registers
from .qemu_scheduler import read_proc_file
from .syscalls import AARCH64, I386, X86_64, read_memory

# The stack of an interpreter, an emulator or a tool of the system says nothing about the user's code.
FOREIGN_PROGRAM = re.compile(r"(?:python|pypy|micropython|node|deno|bun|java|ruby|perl|php|lua|qemu)(?:[-\d.].*)?")
SYSTEM_FOLDERS = ("/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/")
MAIN_STACK_BYTES = 8 << 20
STACK_START_FIELD = 25  # of /proc/PID/stat, after the name
# The registers through which a frame can be found, with their indexes in `struct user_regs_struct`.
REGISTERS = {
    X86_64: (call_stacks.X86_64, {"rsp": 19, "rbp": 4, "rbx": 5}),
    I386: (call_stacks.I386, {"esp": 19, "ebp": 4}),
    AARCH64: (call_stacks.AARCH64, {"sp": 31, "x29": 29, "x30": 30}),
}


class StackCopier:
    def __init__(self) -> None:
        self._code_ranges_by_thread: dict[int, tuple[CodeRange, ...]] = {}
        self._stack_starts: dict[int, int] = {}

    def forget_code(self) -> None:
        """Call it when a process may have loaded further code."""
        self._code_ranges_by_thread.clear()

    def copy_stack(self, thread: int, architecture: int) -> CallStack | None:
        try:
            if thread not in self._code_ranges_by_thread:
                self._code_ranges_by_thread[thread] = _list_code_ranges(thread)
                self._stack_starts[thread] = _read_stack_start(thread)
            if not (code_ranges := self._code_ranges_by_thread[thread]) or architecture not in REGISTERS:
                return None
            values = read_registers(thread)
        except OSError:  # it was killed
            return None
        processor, indexes = REGISTERS[architecture]
        registers = {name: values[index] for name, index in indexes.items()}
        pointer, start = registers[processor.stack_pointer], self._stack_starts[thread]
        # Linux puts the main thread's stack at a random byte, and any other's at a random page.
        base = start if 0 <= start - pointer < MAIN_STACK_BYTES else pointer | mmap.PAGESIZE - 1
        memory = pack_memory(read_memory(thread, pointer, MAX_STACK_BYTES))
        program_counter = values[CONVENTIONS[architecture].program_counter]
        return CallStack(processor, program_counter, registers, memory, code_ranges, base)


def _read_stack_start(thread: int) -> int:
    fields = read_proc_file(thread, "stat").rpartition(b")")[2].split()
    return int(fields[STACK_START_FIELD]) if fields else 0


def _list_code_ranges(thread: int) -> tuple[CodeRange, ...]:
    program = os.readlink(f"/proc/{thread}/exe")  # noqa: PTH115
    if program.startswith(SYSTEM_FOLDERS) or FOREIGN_PROGRAM.fullmatch(PurePath(program).name):
        return ()
    code_ranges = []
    for line in read_proc_file(thread, "maps").splitlines():
        addresses, permissions, offset, _device, _inode, *path = line.split(maxsplit=5)
        if b"x" in permissions and path and path[0].startswith(b"/"):
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            code_ranges.append(CodeRange(start, end, os.fsdecode(path[0]), int(offset, 16)))
    return tuple(code_ranges)
