"""Locates the journal's files on a board whose file system covers the whole flash, and creates missing files.

LittleFS does not reveal which blocks a file occupies. So it is mounted a second time, read-only, through a wrapper that
records its reads. This module is needed only briefly at boot, and files.py then unloads it. Must not write to the flash
except through the file system that is mounted at the root.
"""

import os

import vfs

FOLDER = "brownout_journal"
_EARLIER_FOLDER = "journal"  # a user may have one of that name too, so it counts only if it has every file
_SPARE_BLOCK_COUNT = 8  # blocks to leave free, for the folder and so that the file system keeps working
_BLANK_PAGE = b"\xff" * 256


class _ReadTrackingDevice:
    # A read-only wrapper of the block device that records the last block read.

    def __init__(self, device):
        self._read = device.readblocks
        self.ioctl = device.ioctl
        self.block = 0

    def readblocks(self, block, buf, offset=0):
        self.block = block
        self._read(block, buf, offset)


def _find_file_blocks(device, block_count, folder=FOLDER):
    # Returns the block number of each journal file; -1 if the file is missing, or a power cut left it incomplete.
    tracker = _ReadTrackingDevice(device)
    try:
        volume = vfs.VfsLfs2(tracker, readsize=128)  # type: ignore[abstract]
    except OSError:
        raise OSError("no journal: only LittleFS keeps promises, and this board's flash holds another file system")
    block_numbers = []
    block_bytes = device.ioctl(5, 0)
    byte = bytearray(1)
    for number in range(block_count):
        block = -1
        try:
            with volume.open("%s/%02d" % (folder, number), "rb") as file:
                if file.seek(0, 2) == block_bytes:
                    file.seek(0)
                    file.readinto(byte)
                    block = tracker.block
        except OSError:
            pass
        block_numbers.append(block)
    return block_numbers


def _create_missing_files(device, block_numbers):
    # Creates a blank file for each missing one.
    block_bytes = device.ioctl(5, 0)
    root_stats = os.statvfs("/")
    if root_stats[1] * root_stats[2] != device.ioctl(4, 0) * block_bytes:
        raise OSError("no journal: the file system at / is not the one of the board's flash")
    free_bytes = root_stats[1] * root_stats[3]
    needed_bytes = (block_numbers.count(-1) + _SPARE_BLOCK_COUNT) * block_bytes
    if free_bytes < needed_bytes:
        raise OSError("no room for the journal: %d bytes free, %d needed; delete files" % (free_bytes, needed_bytes))
    try:
        os.mkdir("/" + FOLDER)
    except OSError:
        pass  # it already exists
    for number, block in enumerate(block_numbers):
        if block < 0:
            with open("/%s/%02d" % (FOLDER, number), "wb") as file:
                for _ in range(0, block_bytes, 256):
                    file.write(_BLANK_PAGE)


def places(device, blocks):
    """Returns the block numbers of the journal's files, creating missing files blank. Raises OSError if it cannot."""
    block_numbers = _find_file_blocks(device, blocks, _EARLIER_FOLDER)
    if -1 in block_numbers:
        block_numbers = _find_file_blocks(device, blocks)
    if -1 in block_numbers:
        _create_missing_files(device, block_numbers)
        block_numbers = _find_file_blocks(device, blocks)
    if -1 in block_numbers:
        raise OSError("no journal: the file system did not keep %s/%02d" % (FOLDER, block_numbers.index(-1)))
    return block_numbers
