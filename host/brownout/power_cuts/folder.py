"""The target whose storage is a folder on a Linux file system, as on a Raspberry Pi."""

from __future__ import annotations

import os
import stat
import threading
from functools import partial
from pathlib import Path

from ..errors import UsageError
from .linux.boots import CommandBoot
from .linux.command import StorageCommand, remove_path
from .linux.disk_changes import EXT4
from .linux.folder_copy import FolderCopy
from .linux.folder_recorder import FolderHabits, FolderRecorder
from .linux.folder_tree import FolderTree, Node, list_tree, read_tree, scan_folder
from .linux.mounts import can_mount, show_folder_at

MAX_FOLDER_BYTES = 256 << 20
NAMESPACE_ADVICE = "it needs root or user namespaces (in a container: --cap-add SYS_ADMIN)"


class FolderTarget:
    """model: see linux/disk_cache.py. start_with: a folder that holds the first contents.

    Every start sees its folder at `fixed_path`, or else where the first start had it: the data may mention that path.
    """

    storage_name = "folder"

    def __init__(
        self, command: str, *, model: str = EXT4, start_with: Path | None = None, cwd: Path | None = None,
        fixed_path: Path | None = None,
    ) -> None:  # fmt: skip
        self._command = StorageCommand(command, "{folder}", "data", cwd, needs_placeholder=fixed_path is None)
        self._model, self._can_mount = model, can_mount()
        self._fixed_path = self._common_path = fixed_path and _check_fixed_path(fixed_path, cwd, self._can_mount)
        self._habits = FolderHabits()
        self._copies: dict[Path, tuple[FolderCopy, Path]] = {}  # by a thread's path: with the path that its starts see
        self._lock = threading.Lock()
        self.initial_storage = list_tree({}, Node) if start_with is None else _read_initial_folder(start_with)

    @property
    def must_run_alone(self) -> bool:
        return self._habits.mentions_path and not self._can_mount

    def start(
        self, storage: FolderTree, *, record: bool, keeps_stacks: bool = False, skips_sleeps: bool = False
    ) -> CommandBoot:
        own_path = self._command.prepare_storage_path()
        with self._lock:
            if own_path not in self._copies:
                self._copies[own_path] = FolderCopy(own_path, self._habits.mapped_paths), self._show_folder(own_path)
            copy, path = next(iter(self._copies.values())) if self.must_run_alone else self._copies[own_path]
        copy.restore(storage)
        make_recorder = partial(FolderRecorder, copy, storage, self._model, self._habits) if record else None
        return self._command.start(path, make_recorder, keeps_stacks=keeps_stacks, skips_sleeps=skips_sleeps)

    def _show_folder(self, own_path: Path) -> Path:
        """Returns the path at which this thread's starts see its folder."""
        self._common_path = self._common_path or own_path
        if self._common_path == own_path or not self._can_mount:
            return own_path
        own_path.mkdir()
        empty_folder = own_path.parent.with_suffix(".mount")
        empty_folder.mkdir()
        try:
            if self._fixed_path is None:  # with what is next to it
                show_folder_at(own_path.parent, self._common_path.parent, empty_folder)
            else:
                show_folder_at(own_path, self._fixed_path, empty_folder)
        except OSError as error:
            raise UsageError(f"cannot show the folder at {self._common_path}: {error.strerror}") from None
        if self._fixed_path is not None and not own_path.exists():
            raise UsageError(f"--folder {self._fixed_path} hides the temporary folder; set TMPDIR to another")
        return self._common_path

    def is_blank(self, storage: FolderTree) -> bool:
        return storage.key == self.initial_storage.key

    def save_storage(self, storage: FolderTree, stem: Path) -> Path:
        remove_path(stem)
        FolderCopy(stem).restore(storage)
        return stem

    def close(self) -> None:
        self._command.close()


def _check_fixed_path(path: Path, cwd: Path | None, is_allowed: bool) -> Path:
    path = path.resolve()
    if not is_allowed:
        raise UsageError(f"--folder: this process cannot mount; {NAMESPACE_ADVICE}")
    if os.path.lexists(path) and not path.is_dir():
        raise UsageError(f"--folder: {path} is not a folder")
    if (cwd or Path.cwd()).resolve().is_relative_to(path):
        raise UsageError(f"--folder: the command would run inside {path}; start it from elsewhere")
    return path


def _read_initial_folder(root: Path) -> FolderTree:
    try:
        paths = [root / path for _, _, path, _ in scan_folder(root)]
        if sum(512 * path.lstat().st_blocks for path in paths) > MAX_FOLDER_BYTES:
            raise UsageError(f"--start-with {root}: the folder must hold at most {MAX_FOLDER_BYTES >> 20} MiB")
        tree = read_tree(root)
    except OSError as error:
        raise UsageError(f"--start-with {error.filename or root}: {error.strerror}") from None
    for path, _, node in tree.items:
        is_inside = (root / path).resolve().is_relative_to(root.resolve()) if stat.S_ISLNK(node.mode) else True
        if not is_inside or node.link_target.startswith("/"):  # the program would change the user's own file
            raise UsageError(f"--start-with {root}: {path} links to {node.link_target}, which a copy would share")
    return tree
