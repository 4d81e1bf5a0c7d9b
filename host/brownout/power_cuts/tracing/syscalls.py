"""Decodes the system calls that concern files, for x86-64, aarch64 and 32-bit x86. Needs Linux 5.3."""

from __future__ import annotations

import ctypes
import os
import struct
from typing import NamedTuple

from .ptrace import GET_SYSCALL_INFO, libc
from .qemu_scheduler import read_proc_file

X86_64, AARCH64, I386 = 0xC000003E, 0xC00000B7, 0x40000003  # AUDIT_ARCH_*
ARCHITECTURES = (X86_64, AARCH64, I386)
# A name, which stands for all calls with the same effect and arguments -> their numbers on each architecture.
NUMBERS_BY_NAME: dict[str, tuple[tuple[int, ...], ...]] = {
    "write": ((1, 20), (64, 66), (4, 146)),
    "pwrite": ((18, 296), (68, 70), (181, 334)),
    "pread": ((17, 295), (67, 69), (180, 333)),
    "pwritev2": ((328,), (287,), (379,)),
    "sendfile": ((40,), (71,), (187, 239)),
    "splice": ((275, 326), (76, 285), (313, 377)),  # and copy_file_range
    "open": ((2,), (), (5,)),
    "openat": ((257,), (56,), (295,)),
    "creat": ((85, 437), (437,), (8, 437)),  # and openat2, whose flags are not in a register
    "truncate": ((76,), (45,), (92, 193)),
    "ftruncate": ((77,), (46,), (93, 194)),
    "fallocate": ((285,), (47,), (324,)),
    "rename": ((82, 264, 316), (38, 276), (38, 302, 353)),
    "link": ((86, 88, 133, 259, 265, 266), (33, 36, 37), (9, 14, 83, 297, 303, 304)),  # and symlink, mknod
    "unlink": ((84, 87, 263), (35,), (10, 40, 301)),  # and rmdir
    "mkdir": ((83, 258), (34,), (39, 296)),
    # and setxattr, with which `sed -i` and `cp -p` set the mode
    "chmod": ((90, 91, 188, 189, 190, 268, 452), (5, 6, 7, 52, 53, 452), (15, 94, 226, 227, 228, 306, 452)),
    "fsync": ((74,), (82,), (118,)),
    "fdatasync": ((75,), (83,), (148,)),
    "sync": ((162,), (81,), (36,)),
    "syncfs": ((306,), (267,), (344,)),
    "mmap": ((9,), (222,), (192,)),
    "mprotect": ((10,), (226,), (125,)),
    "msync": ((26,), (227,), (144,)),
    "io_submit": ((209,), (2,), (248,)),
    "io_uring_setup": ((425,), (425,), (425,)),
    "nanosleep": ((35, 230), (101, 115), (162, 267, 407)),  # and clock_nanosleep
    "select": ((23, 270), (72,), (142, 308, 413)),
    "wait": ((61, 247), (95, 260), (7, 114, 284)),
    "futex": ((202,), (98,), (240,)),
    "setsid": ((109, 112), (154, 157), (57, 66)),  # and setpgid
}
NAME_BY_NUMBER = {
    (architecture, number): name
    for name, numbers_by_architecture in NUMBERS_BY_NAME.items()
    for architecture, numbers in zip(ARCHITECTURES, numbers_by_architecture, strict=True)
    for number in numbers
}
WRITE_CALLS = ("write", "pwrite", "pwritev2")
COPY_CALLS = ("sendfile", "splice")
OPEN_CALLS = ("open", "openat", "creat")
NAME_CALLS = ("rename", "link", "unlink", "mkdir")
DESCRIPTOR_ARGUMENT = {"splice": 2, "mmap": 4}  # otherwise the first
CHANGING_OPEN_FLAGS = os.O_CREAT | os.O_TRUNC | 0o20000000  # the bit of O_TMPFILE that O_DIRECTORY lacks
RWF_SYNC_FLAGS, RWF_APPEND = 0x06, 0x10
NO_OFFSET = 2**64 - 1
INFO_ENTRY, INFO_EXIT, INFO_SECCOMP = 1, 2, 3
INFO_FORMAT = struct.Struct("B3xIQ8xq6Q")  # struct ptrace_syscall_info


class Syscall(NamedTuple):
    """name: empty for a call that does not concern files. next_instruction: the address after the call."""

    thread: int
    name: str
    args: tuple[int, ...]
    architecture: int
    next_instruction: int

    @property
    def descriptor(self) -> int:
        return self.args[DESCRIPTOR_ARGUMENT.get(self.name, 0)] & 0xFFFFFFFF

    @property
    def can_create_or_truncate(self) -> bool:
        """For one of OPEN_CALLS."""
        flags = self.args[2 if self.name == "openat" else 1]
        return self.name == "creat" or bool(flags & CHANGING_OPEN_FLAGS)

    @property
    def opens_unnamed_file(self) -> bool:
        """For one of OPEN_CALLS."""
        return self.name != "creat" and self.args[2 if self.name == "openat" else 1] & os.O_TMPFILE == os.O_TMPFILE


class Mapping(NamedTuple):
    """A shared mapping of a file, from `offset` in it."""

    start: int
    end: int
    offset: int
    inode: int
    path: str

    @property
    def addresses(self) -> range:
        return range(self.start, self.end)


def read_syscall_stop(thread: int) -> Syscall | int | None:
    """Returns the call that a stopped thread enters, or the result of the one that it leaves; None if it was killed."""
    info = ctypes.create_string_buffer(INFO_FORMAT.size)
    libc.ptrace(GET_SYSCALL_INFO, thread, ctypes.c_void_p(INFO_FORMAT.size), info)
    stop_kind, architecture, next_instruction, number_or_result, *args = INFO_FORMAT.unpack(info)
    if stop_kind not in (INFO_ENTRY, INFO_SECCOMP):
        return number_or_result if stop_kind == INFO_EXIT else None
    name = NAME_BY_NUMBER.get((architecture, number_or_result), "")
    return Syscall(thread, name, tuple(args), architecture, next_instruction)


def descriptor_path(thread: int, descriptor: int) -> str:
    return f"/proc/{thread}/fd/{descriptor}"


def stat_descriptor(thread: int, descriptor: int) -> os.stat_result | None:
    try:
        return os.stat(descriptor_path(thread, descriptor))  # noqa: PTH116 - at each write
    except OSError:
        return None


def locate_write(call: Syscall, byte_count: int) -> tuple[int, bool]:
    """For one of WRITE_CALLS that has just returned: the offset of its bytes, and whether it has synced them."""
    fields = read_proc_file(call.thread, f"fdinfo/{call.descriptor}").split()
    if not fields or (status := stat_descriptor(call.thread, call.descriptor)) is None:
        raise ProcessLookupError
    position, open_flags = int(fields[1]), int(fields[3], 8)
    call_flags = call.args[5] if call.name == "pwritev2" else 0
    is_synced = bool(open_flags & os.O_DSYNC or call_flags & RWF_SYNC_FLAGS)
    offset = call.args[3] | (call.args[4] << 32 if call.architecture == I386 else 0)
    if open_flags & os.O_APPEND or call_flags & RWF_APPEND:
        return status.st_size - byte_count, is_synced
    return position - byte_count if call.name == "write" or offset == NO_OFFSET else offset, is_synced


def list_shared_mappings(thread: int) -> list[Mapping]:
    mappings = []
    for line in read_proc_file(thread, "maps").splitlines():
        addresses, permissions, offset, _device, inode, *path = line.split(maxsplit=5)
        if path and permissions.endswith(b"s"):
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            mappings.append(Mapping(start, end, int(offset, 16), int(inode), os.fsdecode(path[0])))
    return mappings


def read_memory(thread: int, address: int, byte_count: int) -> bytes:
    """Returns fewer bytes if the memory ends, or the thread has."""
    try:
        with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:  # noqa: PTH123 - at each store
            return os.pread(memory.fileno(), byte_count, address)
    except (OSError, OverflowError):
        return b""
