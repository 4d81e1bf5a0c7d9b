"""Estimates how much free space an update of a board's files needs on LittleFS. It errs on the side of too much."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from math import ceil
from posixpath import dirname

FILE_BLOCK_BYTES = 4096  # each file takes whole blocks
POINTER_BYTES = 8  # the average share of each block that links to earlier ones
MAX_INLINE_BYTES = 1024  # a file up to this size may live in its folder's block, and then frees nothing
FOLDER_BLOCKS = 2
SPARE_BLOCKS = 2  # a folder whose entries outgrow their block is split


def required_free_bytes(old_sizes: Mapping[str, int], removed: Collection[str], new_sizes: Mapping[str, int]) -> int:
    """The free space that is needed to remove some files, and then write others in order. Sizes are by path.

    The blocks of a file that is replaced become free only once its successor is complete.
    """

    def count_freed_blocks(path: str) -> int:
        size = old_sizes.get(path, 0)
        return ceil(size / FILE_BLOCK_BYTES) if size > MAX_INLINE_BYTES else 0

    def count_blocks(size: int) -> int:
        return ceil(size / (FILE_BLOCK_BYTES - POINTER_BYTES))

    kept_folders = {dirname(path) for path in old_sizes if path not in removed}
    new_folders = {dirname(path) for path in new_sizes} - kept_folders
    growth = FOLDER_BLOCKS * len(new_folders) - sum(map(count_freed_blocks, removed))
    peak = 0
    for path, size in new_sizes.items():
        peak = max(peak, growth + count_blocks(size))
        growth += count_blocks(size) - count_freed_blocks(path)
    return (peak + SPARE_BLOCKS) * FILE_BLOCK_BYTES
