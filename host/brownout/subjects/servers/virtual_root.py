"""Gives a virtual board a root of its own: it sees the host's files, and what it writes goes to its own disk.

Each file system of the host is the lower layer of an overlay, whose upper layer lies on the disk. A few folders stay
shared, since start scripts and clients signal to each other. `SharedFileWatch` records what the board does there.
A board without a disk gets overlays only on the folders that its user may write, since a user namespace allows no more.
It runs as root in the board's mount namespace, loaded by virtual_boot.py. Must not import Brownout.
"""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import re
import shutil
import stat
import struct
import threading
from collections.abc import Callable, Mapping, Sequence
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
        if point in KERNEL_FOLDERS:
            mount(point, inside(point), MS_BIND | MS_REC)
        elif not _is_of_kernel(point) and point != folder and not _try_overlay(point, inside(point)):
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
    layer = Path("layers", _name_layer(point))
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


def cover_writable_folders(
    folder: Path,
    layers: Path,
    shared_folder: Path,
    own_subfolders: Sequence[str],
    writable_folders: Mapping[str, Sequence[str]],
) -> list[Path]:
    """Does for a board without a disk what `enter_own_root` does. Its writes go to `layers`, a folder of the host."""
    layers.mkdir(exist_ok=True)
    os.chdir(layers)
    # The overlays are about to hide these two.
    originals = {path: f"/proc/self/fd/{os.open(path, os.O_PATH)}" for path in (shared_folder, folder)}
    points, own_mounts = list_mount_points(), {folder, SHARED_MEMORY}
    above_mounts = {parent for point in points for parent in point.parents}
    foreign_folders = [Path(name) for names in writable_folders.values() for name in names]

    def cover(path: Path) -> None:
        if path in (shared_folder, *KERNEL_FOLDERS):
            return
        with suppress(OSError):  # it then stays shared
            if path in above_mounts:  # an overlay would hide those
                for child in path.iterdir():
                    if child.is_dir() and not child.is_symlink():
                        cover(child)
            elif os.access(path, os.W_OK):
                _mount_user_overlay(path, [one for one in foreign_folders if one.is_relative_to(path)])
                own_mounts.add(path)

    for path in map(Path, writable_folders):
        if not path.is_relative_to(shared_folder):
            cover(path)
    mount(originals[shared_folder], shared_folder, MS_BIND | MS_REC)
    for name in own_subfolders:
        cover(shared_folder / name)
    mount(originals[folder], folder, MS_BIND)
    return [point for point in list_mount_points() if point not in own_mounts and not _is_of_kernel(point)]


def _mount_user_overlay(path: Path, foreign_folders: Sequence[Path]) -> None:
    """Raises OSError. It is volatile, or each cut would wait until the host's whole file system is synced."""
    upper, work = (Path(f"{_name_layer(path)}.{part}") for part in ("upper", "work"))
    shutil.rmtree(work, ignore_errors=True)  # a volatile overlay leaves a mark there, which forbids a second mount
    work.mkdir()
    upper.mkdir(exist_ok=True)
    # In a user namespace, the kernel refuses to copy a folder of another owner or group to the upper layer.
    for foreign in foreign_folders:
        with suppress(OSError):  # the board has deleted it
            (upper / foreign.relative_to(path)).mkdir(parents=True, exist_ok=True)
    status = path.stat()
    upper.chmod(stat.S_IMODE(status.st_mode) | stat.S_IRWXU)
    with suppress(OSError):  # a user namespace knows only one user
        os.chown(upper, status.st_uid, status.st_gid)
    lower = os.open(path, os.O_PATH)
    try:
        options = f"lowerdir=/proc/self/fd/{lower},upperdir={upper},workdir={work},userxattr,index=off,volatile"
        mount("overlay", path, kind="overlay", options=options)
    finally:
        os.close(lower)
        # The kernel makes its folders without any rights, and the user has to delete them after the run.
        for name, _, _ in os.walk(work):
            Path(name).chmod(stat.S_IRWXU)


def _name_layer(path: Path) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:16]


def _is_of_kernel(point: Path) -> bool:
    return any(map(point.is_relative_to, KERNEL_FOLDERS)) and SHARED_MEMORY not in point.parents


def make_sharing_test(shared_mounts: Sequence[Path]) -> Callable[[Path], bool]:
    """Returns a function that tells whether a file lies on one of these mounts."""
    points = set(list_mount_points())
    return lambda path: next(one for one in (path, *path.parents) if one in points) in shared_mounts


class UseLog:
    """A line [use, path, inode, mtime] for the first time in each boot that the board uses a file in that way."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
        self.earlier_paths = {Path(json.loads(line)[1]) for line in path.read_bytes().splitlines()}
        self._logged: set[tuple[str, Path, int]] = set()

    def add(self, use: str, path: Path, status: os.stat_result | None = None) -> None:
        with suppress(FileNotFoundError):
            status = status or path.stat()
            if (use, path, status.st_ino) not in self._logged:
                self._logged.add((use, path, status.st_ino))
                line = json.dumps([use, str(path), status.st_ino, status.st_mtime])
                os.write(self._descriptor, f"{line}\n".encode())


class SharedFileWatch:
    """Logs which shared files the board reads and writes. Raises OSError if the kernel lacks fanotify.

    A read is logged only if the boot has not written the file before. The mounts are the board's, so what the client
    or the user does to the same files is not seen. Files are told apart by their inodes, which outlast a renaming.
    """

    def __init__(self, mounts: Sequence[Path], log: UseLog) -> None:
        self._log = log
        self._written_inodes: set[int] = set()
        self._events = _libc.fanotify_init(FAN_CLOEXEC, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC | os.O_LARGEFILE)
        if self._events < 0:
            raise OSError(ctypes.get_errno(), "no fanotify")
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
        if mask & FAN_ACCESS and status.st_ino not in self._written_inodes:
            self._log.add(READ, Path(path), status)
        if mask & (FAN_MODIFY | FAN_CLOSE_WRITE) and status.st_size and status.st_ino not in self._written_inodes:
            self._written_inodes.add(status.st_ino)
            self._log.add(WROTE, Path(path), status)
