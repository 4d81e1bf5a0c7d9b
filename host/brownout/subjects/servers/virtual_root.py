"""Gives a virtual board a root of its own: it sees the host's files, and what it writes goes to its own disk.

Each file system of the host is the lower layer of an overlay, whose upper layer lies on the disk. A few folders stay
shared, since start scripts and clients signal to each other. `SharedFileWatch` records what the board does there.
It runs as root in the board's mount namespace, loaded by virtual_boot.py. Must not import Brownout.
"""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import re
import stat
import struct
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

MS_BIND, MS_MOVE, MS_REC = 0x1000, 0x2000, 0x4000
FAN_CLOEXEC, FAN_MARK_ADD, FAN_MARK_MOUNT, AT_FDCWD = 0x1, 0x1, 0x10, -100
FAN_ACCESS, FAN_MODIFY, FAN_CLOSE_WRITE = 0x1, 0x2, 0x8
FANOTIFY_EVENT = struct.Struct("8xQi4x")  # of struct fanotify_event_metadata: the mask and the file's descriptor
KERNEL_FOLDERS = (Path("/proc"), Path("/sys"), Path("/dev"))
SHARED_MEMORY = Path("/dev/shm")
READ, WROTE = "read", "wrote"
_libc = ctypes.CDLL(None, use_errno=True)


def mount(source: str | Path, target: Path, flags: int = 0, kind: str = "", options: str = "") -> None:
    """Raises OSError. A boot makes dozens of mounts, for which the command would be too slow."""
    if _libc.mount(os.fsencode(source), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), options.encode()):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), str(target))


def list_mount_points() -> list[Path]:
    """Each comes after those in which it lies."""
    fields = (line.split()[4] for line in Path("/proc/self/mountinfo").read_bytes().splitlines())
    names = (re.sub(rb"\\(\d{3})", lambda match: bytes([int(match[1], 8)]), field) for field in fields)
    return sorted({Path("/"), *KERNEL_FOLDERS, *(Path(os.fsdecode(name)) for name in names)})


def enter_own_root(folder: Path, shared_folder: Path, own_subfolders: Sequence[str]) -> list[Path]:
    """Returns the mounts through which the board can still write to the host.

    folder: where the disk is mounted; afterwards the server's own part of it is there.
    shared_folder: it stays shared, except for these subfolders.
    """
    os.chdir(folder)  # the options of an overlay can then do without paths that need quoting
    root, aside, data = Path("root"), Path("aside"), Path("data")
    for path in (root, aside, data):
        path.mkdir(exist_ok=True)

    def inside(path: Path) -> Path:
        return root / path.relative_to("/")

    shared_mounts = [shared_folder]
    for point in list_mount_points():
        is_of_kernel = any(map(point.is_relative_to, KERNEL_FOLDERS)) and SHARED_MEMORY not in point.parents
        if point in KERNEL_FOLDERS:
            mount(point, inside(point), MS_BIND | MS_REC)
        elif not is_of_kernel and point != folder and not _try_overlay(point, inside(point)):
            with suppress(OSError):  # another mount hides it, or it is closed even to root
                mount(point, inside(point), MS_BIND)
                shared_mounts.append(point)

    # The host's folder covers the board's view of it. That view is kept aside, to take the subfolders from.
    mount(inside(shared_folder), aside, MS_BIND | MS_REC)
    mount(shared_folder, inside(shared_folder), MS_BIND)
    for name in own_subfolders:
        with suppress(FileNotFoundError):
            mount(aside / name, inside(shared_folder / name), MS_BIND | MS_REC)
    mount(data, inside(folder), MS_BIND)

    os.chdir(root)
    mount(".", Path("/"), MS_MOVE)
    os.chroot(".")
    return shared_mounts


def _try_overlay(point: Path, target: Path) -> bool:
    """False for a single file, and for a file system that cannot be a layer, such as FAT."""
    layer = Path("layers", hashlib.sha256(os.fsencode(point)).hexdigest()[:16])
    lower, upper, work = layer / "lower", layer / "upper", layer / "work"
    try:
        status = point.stat()
        for path in (lower, upper, work):
            path.mkdir(parents=True, exist_ok=True)
        # The overlay's top folder gets its rights from the upper layer, and /tmp has to stay open to all.
        upper.chmod(stat.S_IMODE(status.st_mode))
        os.chown(upper, status.st_uid, status.st_gid)
        mount(point, lower, MS_BIND)
        options = f"lowerdir={lower},upperdir={upper},workdir={work},redirect_dir=on,index=off"
        mount("overlay", target, kind="overlay", options=options)
    except OSError:
        return False
    return True


class SharedFileWatch:
    """Appends [READ or WROTE, path, inode] to a log when this boot first uses a shared file in that way.

    A read is logged only if the boot has not written the file before. The mounts are the board's, so what the client
    or the user does to the same files is not seen. Files are told apart by their inodes, which outlast a renaming.
    """

    def __init__(self, mounts: Sequence[Path], log_descriptor: int) -> None:
        self._log_descriptor = log_descriptor
        self._logged: set[tuple[str, int]] = set()
        self._events = _libc.fanotify_init(FAN_CLOEXEC, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC | os.O_LARGEFILE)
        if self._events < 0:  # the kernel was built without it
            return
        mask = ctypes.c_uint64(FAN_ACCESS | FAN_MODIFY | FAN_CLOSE_WRITE)
        for point in mounts:
            _libc.fanotify_mark(self._events, FAN_MARK_ADD | FAN_MARK_MOUNT, mask, AT_FDCWD, os.fsencode(point))
        threading.Thread(target=self._follow_events, daemon=True).start()

    def _follow_events(self) -> None:
        while True:
            with suppress(OSError):  # the kernel could not open one event's file
                for mask, descriptor in FANOTIFY_EVENT.iter_unpack(os.read(self._events, FANOTIFY_EVENT.size * 64)):
                    self._take_event(mask, descriptor)

    def _take_event(self, mask: int, descriptor: int) -> None:
        path = str(Path(f"/proc/self/fd/{descriptor}").readlink()).removesuffix(" (deleted)")
        status = os.fstat(descriptor)
        os.close(descriptor)
        if mask & FAN_ACCESS and (WROTE, status.st_ino) not in self._logged:
            self._log(READ, path, status.st_ino)
        if mask & (FAN_MODIFY | FAN_CLOSE_WRITE) and status.st_size:
            self._log(WROTE, path, status.st_ino)

    def _log(self, use: str, path: str, inode: int) -> None:
        if (use, inode) not in self._logged:
            self._logged.add((use, inode))
            os.write(self._log_descriptor, json.dumps([use, path, inode]).encode() + b"\n")
