"""Copies the registers and the stack of a stopped thread, so that a finding can name the line of its write."""

from __future__ import annotations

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
# The registers through which a frame can be found, with their indexes in `struct user_regs_struct`.
REGISTERS = {
    X86_64: (call_stacks.X86_64, {"rsp": 19, "rbp": 4, "rbx": 5}),
    I386: (call_stacks.I386, {"esp": 19, "ebp": 4}),
    AARCH64: (call_stacks.AARCH64, {"sp": 31, "x29": 29, "x30": 30}),
}


class StackCopier:
    def __init__(self) -> None:
        self._code_ranges_by_thread: dict[int, tuple[CodeRange, ...]] = {}

    def forget_code(self) -> None:
        """Call it when a process may have loaded further code."""
        self._code_ranges_by_thread.clear()

    def copy_stack(self, thread: int, architecture: int) -> CallStack | None:
        try:
            if thread not in self._code_ranges_by_thread:
                self._code_ranges_by_thread[thread] = _list_code_ranges(thread)
            if not (code_ranges := self._code_ranges_by_thread[thread]) or architecture not in REGISTERS:
                return None
            values = read_registers(thread)
        except OSError:  # it was killed
            return None
        processor, indexes = REGISTERS[architecture]
        registers = {name: values[index] for name, index in indexes.items()}
        memory = pack_memory(read_memory(thread, registers[processor.stack_pointer], MAX_STACK_BYTES))
        return CallStack(processor, values[CONVENTIONS[architecture].program_counter], registers, memory, code_ranges)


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
