"""Builds flash images of a board's files and of a fresh journal, so that each can be written in a single operation.

    files = build_littlefs_image({"main.py": b"..."}, blocks=512)  # esptool at the partition "vfs", or as UF2
    journal = build_journal_image(cluster=7, board=3, blocks=32)   # the partition "journal"

littlefs-python (extra `flash`) builds the file system, with the geometry that MicroPython expects. Must not talk to a
board, or decide whether a board may get a new journal.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from functools import cache
from types import SimpleNamespace
from typing import Any

from brownout_node.storage.journal import Journal, format_genesis

from ...errors import RigError, UsageError, extra_install_command

BLOCK_BYTES = 4096
CACHE_BYTES = 1024  # does not affect the on-disk format
DISK_VERSION = 0x00020000  # a version that every MicroPython mounts
MIN_BLOCKS = 8
JOURNAL_BLOCKS = 32  # must match brownout_node.ports.common
LITTLEFS_GEOMETRY = {"block_size": BLOCK_BYTES, "read_size": 32, "prog_size": 32, "cache_size": CACHE_BYTES}


@cache
def find_journal_capacity(block_count: int) -> int:
    """The bytes of live records that a journal of so many blocks holds. The firmware's own class works that out."""
    geometry = SimpleNamespace(readblocks=None, ioctl=lambda request, _block: {4: block_count, 5: BLOCK_BYTES}[request])
    return int(Journal(geometry)._capacity)


def _import_littlefs() -> Any:
    try:
        return importlib.import_module("littlefs")
    except ImportError:
        raise RigError(f"images need littlefs-python: {extra_install_command('flash')}") from None


def build_littlefs_image(files: Mapping[str, bytes], blocks: int) -> bytes:
    """Makes a LittleFS of `blocks` blocks of 4096 bytes with these files (path without a leading slash -> content)."""
    if blocks < MIN_BLOCKS:
        raise UsageError(f"a file system needs {MIN_BLOCKS} or more blocks of {BLOCK_BYTES} bytes, not {blocks}")
    littlefs = _import_littlefs()
    volume = littlefs.LittleFS(block_count=blocks, disk_version=DISK_VERSION, **LITTLEFS_GEOMETRY)
    try:
        for path in sorted(files):
            folder = path.rpartition("/")[0]
            if folder:
                volume.makedirs(folder, exist_ok=True)
            with volume.open(path, "wb") as file:
                file.write(files[path])
    except (littlefs.LittleFSError, OSError) as error:
        total_bytes = sum(len(data) for data in files.values())
        raise UsageError(
            f"{len(files)} files of {total_bytes} bytes do not fit in a file system of {blocks} blocks: {error}"
        ) from None
    finally:
        volume.unmount()
    return bytes(volume.context.buffer)


class MemoryRegion:
    """A flash region in memory, with the methods of a MicroPython block device that the journal's code calls."""

    def __init__(self, data: bytes) -> None:
        self.data = bytearray(data)

    def readblocks(self, block: int, buffer: Any, offset: int = 0) -> None:
        start = block * BLOCK_BYTES + offset
        buffer[:] = self.data[start : start + len(buffer)]

    def writeblocks(self, block: int, buffer: Any, offset: int = 0) -> None:
        start = block * BLOCK_BYTES + offset
        for index, value in enumerate(bytes(buffer)):
            self.data[start + index] &= value  # programming flash can only clear bits

    def ioctl(self, operation: int, argument: int) -> int:
        if operation == 4:
            return len(self.data) // BLOCK_BYTES
        if operation == 5:
            return BLOCK_BYTES
        if operation == 6:
            self.data[argument * BLOCK_BYTES : (argument + 1) * BLOCK_BYTES] = b"\xff" * BLOCK_BYTES
        return 0


def build_erased_journal_image(blocks: int) -> bytes:
    """Returns a journal region with which a board votes only after it has been readmitted."""
    return b"\xff" * (blocks * BLOCK_BYTES)


def build_journal_image(cluster: int, board: int, blocks: int) -> bytes:
    """Returns an erased journal region that holds only this board's genesis record."""
    region = MemoryRegion(build_erased_journal_image(blocks))
    format_genesis(region, cluster, board)
    return bytes(region.data)
