"""Replaces files atomically, by writing a draft next to the file and renaming it. Readers never see a partial file.

If the disk is full or the writer fails halfway, the old file is unchanged and the draft is removed. Must not depend on
what is written.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .operating_system import IS_WINDOWS

MAX_SUFFIX_LENGTH = 16  # drafts keep the suffix, since writers choose formats by it; a longer one is dropped


@contextmanager
def replace_atomically(path: Path, *, private: bool = False) -> Iterator[Path]:
    """Yields an empty draft next to `path`, which replaces `path` at the end of the block.

    The draft gets the permissions of the file that it replaces; with `private`, only its owner has access, from the
    moment it is created. A terminal or a pipe cannot be replaced, so it is written directly.
    """
    if path.exists() and not path.is_file():
        yield path
        return
    target = Path(os.path.realpath(path))  # replace a symlink's target, not the link
    draft = target.with_name(
        f".{os.urandom(6).hex()}{target.suffix if len(target.suffix) <= MAX_SUFFIX_LENGTH else ''}"
    )
    try:
        _create_draft(draft, target, private)
        yield draft
        with draft.open("r+b" if IS_WINDOWS else "rb") as file:  # Windows syncs only writable files
            os.fsync(file.fileno())  # some disks only report now that they are full
        draft.replace(target)
    except BaseException as error:
        with contextlib.suppress(OSError):
            draft.unlink(missing_ok=True)
        if isinstance(error, OSError) and error.filename in (None, str(draft)):
            error.filename = str(path)
        raise


def _create_draft(draft: Path, target: Path, private: bool) -> None:
    if target.exists() and not os.access(target, os.W_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(target))
    draft.touch(0o600 if private else 0o666, exist_ok=False)
    if target.exists() and not private:
        draft.chmod(stat.S_IMODE(target.stat().st_mode))


def write_bytes(path: Path, data: bytes, *, private: bool = False) -> None:
    with replace_atomically(path, private=private) as draft:
        draft.write_bytes(data)


def write_text(path: Path, text: str) -> None:
    """Writes valid UTF-8, whatever the locale is.

    Bytes of file names that the locale could not decode are written unchanged if they are UTF-8, and otherwise as `?`.
    """
    try:
        data = text.encode("utf-8", "surrogateescape")
        data.decode("utf-8")
    except UnicodeError:
        data = text.encode("utf-8", "replace")
    write_bytes(path, data)
