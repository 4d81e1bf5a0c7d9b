"""The user's command, and the private place that each thread gives it for its storage."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

from ...errors import UsageError
from ...labs.virtual.command import BoardCommand, split_command
from .boots import CommandBoot, RecorderFactory, TracedCommandBoot

MEMORY_FOLDER = Path("/dev/shm")  # where a sync costs nothing
CHANGE_FOLDER_ARGV = ("/bin/sh", "-c", 'cd "$0" && exec "$@"')  # posix_spawn cannot
MIN_FREE_MEMORY_BYTES = 1 << 30


class StorageCommand:
    """placeholder: stands for the storage's path in `text`. file_name: the last part of that path.

    cwd: where the command runs, if not here.
    """

    def __init__(
        self, text: str, placeholder: str, file_name: str, cwd: Path | None, *, needs_placeholder: bool = True
    ) -> None:
        self._argv = split_command(text, lambda problem, allowed: UsageError(f"--run: {problem}; give {allowed}"))
        if needs_placeholder and placeholder not in text:
            raise UsageError(f"--run: the command must contain {placeholder}, which stands for the path of its storage")
        if problem := BoardCommand(self._argv, str(cwd or Path.cwd())).start_problem:
            raise UsageError(f"--run: {problem}")
        self._prefix = () if cwd is None else (*CHANGE_FOLDER_ARGV, str(cwd.absolute()))
        self._placeholder, self._file_name = placeholder, file_name
        self._environment = dict(os.environ)  # read once, since that costs a tenth of a short start
        for name in ("ASAN_OPTIONS", "LSAN_OPTIONS"):  # LeakSanitizer cannot run under ptrace
            self._environment[name] = f"{os.environ.get(name, '')}:detect_leaks=0".lstrip(":")
        self._root: Path | None = None
        self._root_lock = threading.Lock()
        self._paths: dict[int, Path] = {}  # by the id of a thread, which differs in a forked process
        self._leaves_group = False

    def prepare_storage_path(self) -> Path:
        """Returns this thread's path. Removes what the last start has put next to it."""
        if (thread := threading.get_native_id()) not in self._paths:
            with self._root_lock:
                self._root = self._root or Path(tempfile.mkdtemp(prefix="brownout-", dir=_scratch_folder())).resolve()
            self._paths[thread] = Path(tempfile.mkdtemp(prefix="", dir=self._root), self._file_name)
        path = self._paths[thread]
        for sibling in path.parent.iterdir():
            if sibling != path:
                remove_path(sibling)
        return path

    def start(
        self, path: Path, make_recorder: RecorderFactory | None, *, keeps_stacks: bool, skips_sleeps: bool
    ) -> CommandBoot:
        argv = [*self._prefix, *(argument.replace(self._placeholder, str(path)) for argument in self._argv)]
        is_traced = make_recorder is not None or self._leaves_group
        boot = (
            TracedCommandBoot(
                argv, self._environment, make_recorder, self._trace_all_starts, keeps_stacks, skips_sleeps
            )
            if is_traced
            else CommandBoot(argv, self._environment)
        )
        try:
            boot.launch()
        except BaseException:
            boot.stop()
            raise
        return boot

    def _trace_all_starts(self) -> None:
        self._leaves_group = True

    def close(self) -> None:
        if self._root is not None:
            remove_path(self._root)


def remove_path(path: Path) -> None:
    """Removes a file or a folder, even one that is read-only. Does not follow symbolic links."""
    with suppress(FileNotFoundError):
        if not stat.S_ISDIR(mode := path.lstat().st_mode):
            path.unlink()
            return
        if mode & stat.S_IRWXU != stat.S_IRWXU:
            path.chmod(stat.S_IRWXU)
        for child in list(path.iterdir()):
            remove_path(child)
        path.rmdir()


def _scratch_folder() -> Path | None:
    if "TMPDIR" in os.environ or not os.access(MEMORY_FOLDER, os.W_OK):
        return None
    return MEMORY_FOLDER if shutil.disk_usage(MEMORY_FOLDER).free >= MIN_FREE_MEMORY_BYTES else None
