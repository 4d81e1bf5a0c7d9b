"""Notes the files that a program opens in its folder, so that a study knows when a result has gone out of date.

Linux reports them through inotify, whatever the program's language. Elsewhere, every file of the folder counts.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from .code_files import list_code_files

IN_OPEN, IN_OVERFLOW = 0x20, 0x4000
EVENT_HEADER = struct.Struct("iIII")  # the watch, what has happened, a cookie, and the length of the name


@contextmanager
def watch_data_files(folder: Path) -> Iterator[set[Path] | None]:
    """Yields a set that gets, at the end of the block, the files that were opened and not changed in it.

    None if the folder holds too much to watch.
    """
    folders = list_code_files(folder).folders
    if not folders:
        yield None
        return
    paths: set[Path] = set()
    dates_before = _date_files(folders)
    with ExitStack() as stack:
        watch = _start_watch(folders, stack)
        yield paths
        opened = watch and _read_opened_files(*watch)
    unchanged = {path for path, _date_ns in dates_before.items() & _date_files(folders).items()}
    paths |= unchanged if opened is None else unchanged & opened


def _date_files(folders: Sequence[Path]) -> dict[Path, int]:
    dates_ns = {}
    for path in (path for folder in folders for path in folder.glob("*")):
        with suppress(OSError):
            if path.is_file():
                dates_ns[path] = path.stat().st_mtime_ns
    return dates_ns


def _start_watch(folders: Sequence[Path], stack: ExitStack) -> tuple[int, dict[int, Path]] | None:
    """The file from which events are read, and the folder of each watch. None if the system does not allow it."""
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None)
    descriptor = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    if descriptor < 0:
        return None
    stack.callback(os.close, descriptor)
    watches = {libc.inotify_add_watch(descriptor, bytes(folder), IN_OPEN): folder for folder in folders}
    return None if -1 in watches else (descriptor, watches)


def _read_opened_files(descriptor: int, watches: dict[int, Path]) -> set[Path] | None:
    """None if the system has dropped some events."""
    data = b""
    with suppress(BlockingIOError):
        while True:
            data += os.read(descriptor, 1 << 20)
    # The system does not report the opening of a link's target, so links always count.
    paths = {path for folder in watches.values() for path in folder.glob("*") if path.is_symlink()}
    offset = 0
    while offset < len(data):
        watch, happened, _cookie, length = EVENT_HEADER.unpack_from(data, offset)
        if happened & IN_OVERFLOW:
            return None
        offset += EVENT_HEADER.size + length
        paths.add(watches[watch] / os.fsdecode(data[offset - length : offset].rstrip(b"\0")))
    return paths
