"""The contents of a file as an immutable value. A change costs little time and memory, however large the file is."""

from __future__ import annotations

import errno
import os
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, lru_cache

BLOCK_BYTES = 32 << 10
MAX_PATCHES = 32  # more are merged into the blocks
MAX_DIGESTED_BYTES = 256 << 10
DIGEST_MODULUS = 0xD6E8FEB86659FD93A5A5B3C19E3779BF  # a prime


@dataclass(frozen=True, eq=False, slots=True)
class FileImage:
    """fill: the value of bytes that were never written. blocks: by index. patches: later writes, each in one block.

    digest: the contents minus the fill, as one number, modulo DIGEST_MODULUS. So a write can update it.
    """

    size: int = 0
    fill: bytes = b"\0"
    blocks: Mapping[int, bytes] = field(default_factory=dict)
    patches: tuple[tuple[int, bytes], ...] = ()
    digest: int = 0

    @property
    def key(self) -> tuple[int, int]:
        """Equal for equal contents, however they came about."""
        return self.size, self.digest

    def read(self, offset: int, byte_count: int) -> bytes:
        """Beyond the end, it returns the fill."""
        end = offset + byte_count
        data = bytearray()
        for start, stop in split_range(offset, end, BLOCK_BYTES):
            block = self.blocks.get(start // BLOCK_BYTES) or _filled_block(self.fill)
            data += block[start % BLOCK_BYTES : start % BLOCK_BYTES + stop - start]
        for patch_offset, patch in self.patches:
            if patch_offset < end and offset < patch_offset + len(patch):
                start, stop = max(offset, patch_offset), min(end, patch_offset + len(patch))
                data[start - offset : stop - offset] = patch[start - patch_offset : stop - patch_offset]
        return bytes(data)

    def with_write(self, offset: int, data: bytes) -> FileImage:
        digest, patches = self.digest, list(self.patches)
        for start, stop in split_range(offset, offset + len(data), BLOCK_BYTES):
            old, new = self.read(start, stop - start), data[start - offset : stop - offset]
            if old != new:
                digest += (int.from_bytes(new, "little") - int.from_bytes(old, "little")) * _weight(start)
                patches.append((start, new))
        size = max(self.size, offset + len(data))
        image = FileImage(size, self.fill, self.blocks, tuple(patches), digest % DIGEST_MODULUS)
        if len(patches) > MAX_PATCHES:
            return FileImage(size, self.fill, image.merged_blocks(), (), image.digest)
        return image

    def with_size(self, size: int) -> FileImage:
        if size == self.size:
            return self
        if size > self.size:
            return FileImage(size, self.fill, self.blocks, self.patches, self.digest)
        if not size:
            return FileImage(fill=self.fill)
        image = self
        for index in self.merged_blocks():
            start, end = max(size, index * BLOCK_BYTES), min(self.size, (index + 1) * BLOCK_BYTES)
            image = image.with_write(start, self.fill * (end - start)) if start < end else image
        blocks = {index: block for index, block in image.merged_blocks().items() if index * BLOCK_BYTES < size}
        return FileImage(size, self.fill, blocks, (), image.digest)

    def merged_blocks(self) -> dict[int, bytes]:
        indexes = {offset // BLOCK_BYTES for offset, _ in self.patches}
        return {**self.blocks, **{index: self.read(index * BLOCK_BYTES, BLOCK_BYTES) for index in indexes}}

    def differing_blocks(self, descriptor: int) -> Iterator[tuple[int, bytes]]:
        """Yields the offset and our contents of each block that differs in this file, up to our size."""
        blocks, filled_block = self.merged_blocks(), _filled_block(self.fill)
        indexes: range | list[int] = range(-(-self.size // BLOCK_BYTES))
        if self.fill == b"\0":  # a sparse file can be huge
            indexes = sorted(index for index in {*blocks, *_allocated_blocks(descriptor)} if index in indexes)
        for index in indexes:
            offset = index * BLOCK_BYTES
            block = blocks.get(index, filled_block)[: self.size - offset]
            if os.pread(descriptor, len(block), offset) != block:
                yield offset, block

    def write_to(self, descriptor: int) -> None:
        """Makes the file equal to this image, by writing only what differs."""
        os.ftruncate(descriptor, self.size)
        for offset, block in self.differing_blocks(descriptor):
            if os.pwrite(descriptor, block, offset) < len(block):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def read_file_image(descriptor: int, fill: bytes = b"\0", *, is_quick: bool = False) -> FileImage:
    """is_quick: a large file gets a digest that takes far less time, but equals no other of the same contents."""
    size, blocks, digest = os.fstat(descriptor).st_size, {}, 0
    filled_block = _filled_block(fill)
    for index in _allocated_blocks(descriptor) if fill == b"\0" else range(-(-size // BLOCK_BYTES)):
        block = os.pread(descriptor, BLOCK_BYTES, index * BLOCK_BYTES).ljust(BLOCK_BYTES, fill)
        if block != filled_block:
            blocks[index] = block
    if is_quick and size > MAX_DIGESTED_BYTES:
        return FileImage(size, fill, blocks, (), secrets.randbelow(DIGEST_MODULUS))
    fill_number = int.from_bytes(filled_block, "little")
    for index, block in blocks.items():
        digest += (int.from_bytes(block, "little") - fill_number) % DIGEST_MODULUS * _weight(index * BLOCK_BYTES)
    return FileImage(size, fill, blocks, (), digest % DIGEST_MODULUS)


def split_range(start: int, end: int, unit_bytes: int) -> Iterator[tuple[int, int]]:
    """Splits a range of offsets at the multiples of `unit_bytes`."""
    while start < end:
        stop = min(end, start - start % unit_bytes + unit_bytes)
        yield start, stop
        start = stop


def _allocated_blocks(descriptor: int) -> set[int]:
    indexes: set[int] = set()
    end = 0
    while True:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
            end = os.lseek(descriptor, start, os.SEEK_HOLE)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return indexes
        indexes.update(range(start // BLOCK_BYTES, -(-end // BLOCK_BYTES)))


@cache
def _filled_block(fill: bytes) -> bytes:
    return fill * BLOCK_BYTES


@lru_cache(maxsize=4096)
def _weight(offset: int) -> int:
    return pow(256, offset, DIGEST_MODULUS)
