"""Lets a traced command run without a stop through the calls that cannot change a folder.

Most calls of a shell script or an interpreter only load its code. If the kernel refuses the filter, all of them stop.
"""

from __future__ import annotations

import mmap
from functools import cache

from .qemu_scheduler import is_qemu_thread
from .seccomp import (
    ALLOW_CALL,
    ARCHITECTURE_OFFSET,
    JUMP_IF_ANY_BIT,
    JUMP_IF_EQUAL,
    LOAD,
    NUMBER_OFFSET,
    TRACE_CALL,
    install_filter,
    list_call_numbers,
    load_argument,
    pack_filter,
)
from .syscalls import CHANGING_OPEN_FLAGS, Syscall
from .tracer import Tracer

HARMLESS_CALLS = ("pread", "mprotect", "futex")
# Calls that stop only with one of these bits, by the index of the argument.
STOPPING_BITS = {
    "open": {1: CHANGING_OPEN_FLAGS},
    "openat": {2: CHANGING_OPEN_FLAGS},
    "mmap": {2: mmap.PROT_EXEC, 3: mmap.MAP_SHARED},
}


@cache
def _compile_filter(architecture: int) -> bytes:
    instructions = [(LOAD, 0, 0, ARCHITECTURE_OFFSET), (JUMP_IF_EQUAL, 1, 0, architecture), TRACE_CALL]
    instructions.append((LOAD, 0, 0, NUMBER_OFFSET))
    for name, numbers in list_call_numbers(architecture).items():
        body = []
        for index, bits in STOPPING_BITS.get(name, {}).items():
            body += [load_argument(index), (JUMP_IF_ANY_BIT, 0, 1, bits), TRACE_CALL]
        body.append(ALLOW_CALL if body or name in HARMLESS_CALLS else TRACE_CALL)
        for number in numbers:
            instructions += [(JUMP_IF_EQUAL, 0, len(body), number), *body]
    return pack_filter([*instructions, ALLOW_CALL])


class FolderCallFilter:
    """It is installed at the command's first call, so all its processes inherit it. QEMU needs a filter of its own."""

    def __init__(self, tracer: Tracer, is_wanted: bool) -> None:
        self._tracer, self._is_wanted = tracer, is_wanted
        self._has_begun = self.is_active = False

    def on_exec(self, thread: int) -> None:
        self._has_begun = True
        if is_qemu_thread(thread):
            self._is_wanted = self.is_active = False

    def leave_call(self, call: Syscall) -> None:
        if self._is_wanted and self._has_begun:
            self._is_wanted = False
            self.is_active = len(self._tracer.threads) == 1 and install_filter(self._tracer, call, _compile_filter)
