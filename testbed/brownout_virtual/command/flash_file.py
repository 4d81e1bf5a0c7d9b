"""The file that is a command's flash: creates it, and notices when it disappears. Must not know what it holds."""

from __future__ import annotations

import os
import re
import shutil
import time
from pathlib import Path

from brownout.labs.components.process import LabError

NEEDS_NO_QUOTING = re.compile(r"[\w./+-]+", re.ASCII)  # neither in a shell, nor in QEMU's lists of options


class FlashFile:
    """A copy of `source`, or `size` erased bytes. With neither, the command creates the file."""

    def __init__(self, path: Path, source: str = "", size: int = 0) -> None:
        self.path = path
        self.last_seen_ns: int | None = None  # when it was last seen, on the monotonic clock; None: it need not exist
        self._source = source
        self._size = size
        self.create()

    def create(self) -> None:
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            if self._source:
                shutil.copyfile(self._source, self.path)
            elif self._size:
                self.path.write_bytes(b"\xff" * self._size)
        except OSError as error:
            raise LabError(f"{error.filename or self.path}: {error.strerror}") from error
        self.last_seen_ns = None
        self.is_missing()

    def is_missing(self) -> bool:
        """Whether it has existed, and does not now."""
        if self.path.exists():
            self.last_seen_ns = time.monotonic_ns()
            return False
        return self.last_seen_ns is not None

    @property
    def byte_count(self) -> int:
        try:
            return self.path.stat().st_size
        except OSError:
            return 0

    @property
    def shell_safe_path(self) -> str:
        """A path that can be put into any command line as it is. The file must be below this process's folder."""
        if NEEDS_NO_QUOTING.fullmatch(str(self.path)):
            return str(self.path)
        return f"/proc/{os.getpid()}/cwd/{self.path.resolve().relative_to(Path.cwd())}"
