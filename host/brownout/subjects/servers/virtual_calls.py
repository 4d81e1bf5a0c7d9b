"""Learns from a server's system calls which files it writes, syncs, and reads again after a cut.

This needs no privileges, so it serves boards without a disk, and kernels without fanotify. The kernel holds each such
call until the watch has looked at it; see seccomp_unotify(2). It is loaded by virtual_boot.py, and writes the same log
as virtual_root.SharedFileWatch. Must not import Brownout.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import re
import select
import socket
import stat
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

READ, WROTE, UNSYNCED, UNWATCHED = "read", "wrote", "unsynced", "unwatched"  # the uses in the log
# By processor: its number in linux/audit.h, that of seccomp(2), and those of the calls to watch.
# fmt: off
PROCESSORS = {
    "x86_64": (0xC000003E, 317, {2: "open", 85: "creat", 257: "openat", 437: "openat2", 82: "rename", 264: "renameat",
                                 316: "renameat", 74: "fsync", 75: "fsync", 26: "msync", 162: "sync", 306: "sync"}),
    "aarch64": (0xC00000B7, 277, {56: "openat", 437: "openat2", 38: "renameat", 276: "renameat", 82: "fsync",
                                  83: "fsync", 227: "msync", 81: "sync", 267: "sync"}),
}
# fmt: on
OLDEST_KERNEL = (5, 8)  # from then on a call can be continued, and a listener learns that its processes have ended
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06  # instructions of a filter
NUMBER_OFFSET, PROCESSOR_OFFSET, ALLOW, NOTIFY = 0, 4, 0x7FFF0000, 0x7FC00000
SET_MODE_FILTER, NEW_LISTENER, RECEIVE, SEND, CONTINUE = 1, 8, 0xC0502100, 0xC0182101, 1
NOTIFICATION = struct.Struct("QI4xi12x6Q")  # its id, the thread, the call's number and its arguments
RESPONSE = struct.Struct("Q12xI")
AT_FDCWD, MS_SYNC, PATH_MAX = -100, 4, 4096
POLL_INTERVAL_MS = 100
SYNC_TIMEOUT_S, IDLE_LOOK_COUNT, LOOK_INTERVAL_S = 2.0, 5, 0.005
Version = tuple[int, int] | None  # of a file: when it was last changed, and its size


def build_filter(processor: int, numbers: Sequence[int]) -> bytes:
    """A jump names how many instructions it skips if the values are equal, and how many otherwise."""
    instructions = [
        (LOAD, 0, 0, PROCESSOR_OFFSET),
        (JUMP_IF_EQUAL, 0, len(numbers) + 1, processor),
        (LOAD, 0, 0, NUMBER_OFFSET),
        *((JUMP_IF_EQUAL, len(numbers) - place, 0, number) for place, number in enumerate(numbers)),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    ]
    return b"".join(struct.pack("HBBI", *instruction) for instruction in instructions)


def read_version(path: Path) -> Version:
    """None unless it is a file with something in it."""
    with suppress(OSError):
        status = path.stat()
        if stat.S_ISREG(status.st_mode) and status.st_size:
            return status.st_mtime_ns, status.st_size
    return None


def read_memory(thread: int, address: int, size: int) -> bytes:
    with Path(f"/proc/{thread}/mem").open("rb", buffering=0) as memory:
        return os.pread(memory.fileno(), size, address)


def read_path(thread: int, folder_argument: int, address: int) -> Path:
    """The file that two arguments of a call such as openat name."""
    descriptor = ctypes.c_int(folder_argument).value
    folder = Path(f"/proc/{thread}", "cwd" if descriptor == AT_FDCWD else f"fd/{descriptor}")
    name = read_memory(thread, address, PATH_MAX).partition(b"\0")[0]
    return Path(os.path.realpath(folder / os.fsdecode(name)))


def is_board_busy() -> bool:
    """Whether any other thread wants a processor, or waits for a disk."""
    with suppress(OSError):  # a thread has just ended
        paths = Path("/proc").glob("[0-9]*/task/*/stat")
        return sum(path.read_bytes().rpartition(b") ")[2][:1] in b"RD" for path in paths) > 1
    return True


class FileUses:
    """What one boot did to files.

    spared: the files that earlier boots wrote, and that their cuts did not reach. log: takes a use and its file.
    """

    def __init__(
        self, spared: Iterable[Path], is_shared: Callable[[Path], bool], log: Callable[[str, Path], None]
    ) -> None:
        self._spared, self._is_shared, self._log = set(spared), is_shared, log
        self._safe_versions: dict[Path, Version] = {}  # of the board's own files, when they were opened or last synced
        self._synced: set[Path] = set()
        self._renamed: set[Path] = set()  # files whose new names are not synced yet
        self._unlogged_shared: set[Path] = set()

    def open(self, path: Path, flags: int) -> None:
        access = flags & os.O_ACCMODE
        if path in self._spared:
            if flags & os.O_TRUNC or not read_version(path):
                self._spared.remove(path)
            elif access != os.O_WRONLY:
                self._log(READ, path)
        if access == os.O_RDONLY:
            return
        if self._is_shared(path):
            self._unlogged_shared.add(path)
        elif flags & os.O_DSYNC:  # each write syncs itself
            self._safe_versions.pop(path, None)
        else:
            self._safe_versions.setdefault(path, read_version(path))

    def rename(self, old: Path, new: Path) -> None:
        moves = {old: new}
        if old.is_dir():
            moves = {path: new / path.relative_to(old) for path in old.rglob("*")}
        for source, target in moves.items():
            self._safe_versions.pop(target, None)
            if source in self._safe_versions:
                self._safe_versions[target] = self._safe_versions.pop(source)
            for paths in (self._spared, self._synced, self._unlogged_shared):
                paths.discard(target)
                if source in paths:
                    paths.remove(source)
                    paths.add(target)
            self._renamed.discard(source)
            if self._is_shared(target):
                self._unlogged_shared.add(target)
            else:
                self._renamed.add(target)

    def sync(self, path: Path | None) -> None:
        """None stands for all files. As on ext4, the sync of a folder or of a renamed file saves the new name."""
        self._renamed = {one for one in self._renamed if path and not one.is_relative_to(path)}
        for one in self._safe_versions.keys() & {path} if path else self._safe_versions:
            self._safe_versions[one] = read_version(one)
            self._synced.add(one)

    def log_shared_writes(self) -> None:
        for path in [*filter(read_version, self._unlogged_shared)]:
            self._unlogged_shared.remove(path)
            self._log(WROTE, path)

    def list_unsynced(self) -> list[Path]:
        written = [path for path, version in self._safe_versions.items() if read_version(path) not in (None, version)]
        return sorted({*written, *filter(read_version, self._renamed)})

    def was_any_synced(self, paths: Iterable[Path]) -> bool:
        return not self._synced.isdisjoint(paths)


class CallWatch:
    """Passes the server's calls on to a FileUses, whose arguments it takes."""

    def __init__(
        self, spared: Iterable[Path], is_shared: Callable[[Path], bool], log: Callable[[str, Path], None]
    ) -> None:
        self._uses, self._log, self._lock = FileUses(spared, is_shared, log), log, threading.Lock()
        self._processor, self._seccomp_number, self._names = PROCESSORS.get(os.uname().machine, (0, 0, {}))
        kernel = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
        self._is_possible = bool(self._names) and kernel >= OLDEST_KERNEL and sys.maxsize > 1 << 32
        self._syscall = ctypes.CDLL(None).syscall
        self._from_servers, self._to_watch = socket.socketpair()
        threading.Thread(target=self._follow_calls, daemon=True).start()

    def attach(self) -> None:
        """Runs in the server's new process, before its command. All processes that this one starts are watched too."""
        code = build_filter(self._processor, list(self._names))
        buffer = ctypes.create_string_buffer(code)
        program = struct.pack("HP", len(code) // 8, ctypes.addressof(buffer))
        listener = -1
        if self._is_possible:
            listener = self._syscall(self._seccomp_number, SET_MODE_FILTER, NEW_LISTENER, program)
        if listener < 0:
            self._log(UNWATCHED, Path("/"))
        else:  # socket.send_fds would import a module, and nobody can let that `open` pass yet
            self._to_watch.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack("i", listener))])

    def finish(self, *, has_own_disk: bool) -> None:
        """Logs what the cut is about to spare. The lock stays taken, so that no further call passes."""
        # A sound server may be just between a write and its sync. It has no cable any more, and may finish that.
        deadline_s, idle_count = time.monotonic() + SYNC_TIMEOUT_S, 0
        self._lock.acquire()
        unsynced = set() if has_own_disk else set(self._uses.list_unsynced())
        while self._uses.was_any_synced(unsynced) and idle_count < IDLE_LOOK_COUNT and time.monotonic() < deadline_s:
            self._lock.release()
            time.sleep(LOOK_INTERVAL_S)
            idle_count = 0 if is_board_busy() else idle_count + 1
            self._lock.acquire()
            unsynced.intersection_update(self._uses.list_unsynced())
        self._uses.log_shared_writes()
        for path in unsynced:
            self._log(UNSYNCED, path)

    def _follow_calls(self) -> None:
        sources = select.poll()
        sources.register(self._from_servers, select.POLLIN)
        while True:
            for source, events in sources.poll(POLL_INTERVAL_MS):
                if source == self._from_servers.fileno():
                    sources.register(socket.recv_fds(self._from_servers, 1, 1)[1][0], select.POLLIN)
                elif events & select.POLLIN:
                    with suppress(OSError):  # a signal has ended the call meanwhile
                        self._pass_call(source)
                elif events & select.POLLHUP:
                    sources.unregister(source)
                    os.close(source)
            with self._lock:
                self._uses.log_shared_writes()

    def _pass_call(self, listener: int) -> None:
        notification = fcntl.ioctl(listener, RECEIVE, bytes(NOTIFICATION.size))
        call_id, thread, number, *arguments = NOTIFICATION.unpack(notification)
        with self._lock, suppress(OSError, OverflowError):  # the kernel will refuse such arguments too
            self._take_call(thread, self._names[number], *arguments[:4])
        fcntl.ioctl(listener, SEND, RESPONSE.pack(call_id, CONTINUE))

    def _take_call(self, thread: int, name: str, first: int, second: int, third: int, fourth: int) -> None:
        if name in ("open", "creat"):
            self._uses.open(read_path(thread, AT_FDCWD, first), second if name == "open" else os.O_WRONLY | os.O_TRUNC)
        elif name in ("openat", "openat2"):
            flags = third if name == "openat" else int.from_bytes(read_memory(thread, third, 8), sys.byteorder)
            self._uses.open(read_path(thread, first, second), flags)
        elif name == "rename":
            self._uses.rename(read_path(thread, AT_FDCWD, first), read_path(thread, AT_FDCWD, second))
        elif name == "renameat":
            self._uses.rename(read_path(thread, first, second), read_path(thread, third, fourth))
        elif name == "fsync":
            self._uses.sync(Path(f"/proc/{thread}/fd/{ctypes.c_int(first).value}").readlink())
        elif name == "sync" or third & MS_SYNC:
            self._uses.sync(None)
