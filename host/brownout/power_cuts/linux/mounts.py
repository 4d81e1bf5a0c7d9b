"""Lets each thread, and the programs that it starts, see a folder of its own at one and the same path.

The mounts are in a namespace of that thread, so nobody else sees them, and they end with it. All raise OSError.
"""

from __future__ import annotations

import ctypes
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..tracing.ptrace import libc

CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MS_BIND, MS_MOVE, MS_REC, MS_UNBINDABLE, MS_SLAVE = 0x1000, 0x2000, 0x4000, 0x20000, 0x80000


def can_mount() -> bool:
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(_enter_mount_namespace).exception() is None


def gain_right_to_mount() -> None:
    """Moves a process without that right into a user namespace, if it can. It has to have only one thread.

    The user stays the same, and the programs that it starts have no more rights than before.
    """
    if _succeeds_in_child(in_user_namespace=False) or not _succeeds_in_child(in_user_namespace=True):
        return
    if len(list(Path("/proc/self/task").iterdir())) == 1:
        _enter_user_namespace()


def _succeeds_in_child(*, in_user_namespace: bool) -> bool:
    """Some systems let a process into a user namespace, and then refuse everything there. There is no way back."""
    if pid := os.fork():
        return os.waitpid(pid, 0)[1] == 0
    try:
        if in_user_namespace:
            _enter_user_namespace()
        _enter_mount_namespace()
        os._exit(0)
    finally:
        os._exit(1)


def _enter_user_namespace() -> None:
    user, group = os.geteuid(), os.getegid()
    _require_success(libc.unshare(CLONE_NEWUSER))
    for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
        Path("/proc/self", name).write_text(text, encoding="ascii")


def _enter_mount_namespace() -> None:
    _require_success(libc.unshare(CLONE_NEWNS))
    _mount("none", Path("/"), MS_REC | MS_SLAVE)


def show_folder_at(folder: Path, path: Path, empty_folder: Path) -> None:
    """If `path` does not exist, the nearest folder above it is rebuilt in `empty_folder`, and laid over itself."""
    _enter_mount_namespace()
    if path.is_dir():
        _mount(folder, path, MS_BIND)
        return
    working_folder, parent = Path.cwd(), next(parent for parent in path.parents if parent.is_dir())
    _mount("tmpfs", empty_folder, 0, b"tmpfs")
    _mount("none", empty_folder, MS_UNBINDABLE)
    for child in parent.iterdir():
        copy = empty_folder / child.name
        if child.is_symlink():
            copy.symlink_to(child.readlink())
        elif child.exists():
            copy.mkdir() if child.is_dir() else copy.touch()
            _mount(child, copy, MS_BIND | MS_REC)
    (empty_folder / path.relative_to(parent)).mkdir(parents=True)
    _mount(folder, empty_folder / path.relative_to(parent), MS_BIND)
    os.chdir(empty_folder)
    _mount(".", parent, MS_MOVE)
    if parent == parent.parent:
        os.chroot(".")
    os.chdir(working_folder)


def _mount(source: Path | str, target: Path, flags: int, kind: bytes | None = None) -> None:
    _require_success(libc.mount(os.fsencode(source), os.fsencode(target), kind, ctypes.c_ulong(flags), None))


def _require_success(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
