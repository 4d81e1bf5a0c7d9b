"""Keeps what a user wrote, if it is in the way of a generated file."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from .atomic_write import write_bytes, write_text

MAX_HANDWRITTEN_BYTES = 4 << 20
HEAD_BYTES = 64


def write_and_keep_earlier(path: Path, text: str) -> None:
    """For a file that users go on to edit, such as a campaign or a test: any other text in it is kept."""
    if path.is_file() and (earlier := path.read_bytes()) not in (b"", text.encode(errors="replace")):
        _save_beside(path, earlier)
    write_text(path, text)


@contextmanager
def keep_foreign_text(path: Path) -> Iterator[None]:
    """Goes around the writing of an export. Keeps a text that it replaces, unless that began like the export."""
    earlier = path.read_bytes() if path.is_file() and path.stat().st_size <= MAX_HANDWRITTEN_BYTES else b""
    is_text = b"\0" not in earlier or earlier.startswith((b"\xff\xfe", b"\xfe\xff"))  # UTF-16 has zeros
    try:
        yield
    finally:
        if earlier and is_text:
            with path.open("rb") as file:
                later = file.read(16 * HEAD_BYTES)
            if len({re.sub(rb"[0-9]", b"", data[: 16 * HEAD_BYTES])[:HEAD_BYTES] for data in (earlier, later)}) > 1:
                _save_beside(path, earlier)


def _save_beside(path: Path, earlier: bytes) -> None:
    """As NAME.before, or NAME.before2 and so on, as on a board."""
    names = (path.with_name(f"{path.name}.before{number if number > 1 else ''}") for number in count(1))
    copy = next(name for name in names if not name.exists() or (name.is_file() and name.read_bytes() == earlier))
    write_bytes(copy, earlier, private=True)  # a rig file may hold passwords
    sys.stderr.write(f"kept      the earlier {path} as {copy.name}\n")
