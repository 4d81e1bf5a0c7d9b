"""Locates the journal's files on a board whose file system covers the whole flash, and creates missing files.

LittleFS does not reveal which blocks a file occupies. So it is mounted a second time, read-only, through a wrapper that
records its reads. This module is needed only briefly at boot, and files.py then unloads it. Must not write to the flash
except through the file system that is mounted at the root.
"""

import os

import vfs

FOLDER = "journal"
_SPARE = 8  # blocks to leave free, for the folder and so that the file system keeps working
_PIECE = b"\xff" * 256


class _Witness:
    # A read-only wrapper of the block device that records the last block read.

    def __init__(self, device):
        self._read = device.readblocks
        self.ioctl = device.ioctl
        self.block = 0

    def readblocks(self, block, buf, offset=0):
        self.block = block
        self._read(block, buf, offset)


def _find(device, blocks):
    # Returns the block number of each journal file; -1 if the file is missing, or a power cut left it incomplete.
    witness = _Witness(device)
    try:
        volume = vfs.VfsLfs2(witness, readsize=128)  # type: ignore[abstract]
    except OSError:
        raise OSError("no journal: only LittleFS keeps promises, and this board's flash holds another file system")
    places = []
    size = device.ioctl(5, 0)
    byte = bytearray(1)
    for number in range(blocks):
        place = -1
        try:
            with volume.open("%s/%02d" % (FOLDER, number), "rb") as file:
                if file.seek(0, 2) == size:
                    file.seek(0)
                    file.readinto(byte)
                    place = witness.block
        except OSError:
            pass
        places.append(place)
    return places


def _make(device, places):
    # Creates a blank file for each missing one.
    size = device.ioctl(5, 0)
    files = os.statvfs("/")
    if files[1] * files[2] != device.ioctl(4, 0) * size:
        raise OSError("no journal: the file system at / is not the one of the board's flash")
    free = files[1] * files[3]
    need = (places.count(-1) + _SPARE) * size
    if free < need:
        raise OSError("no room for the journal: %d bytes free, %d needed; delete files" % (free, need))
    try:
        os.mkdir("/" + FOLDER)
    except OSError:
        pass  # it already exists
    for number, place in enumerate(places):
        if place < 0:
            with open("/%s/%02d" % (FOLDER, number), "wb") as file:
                for _ in range(0, size, 256):
                    file.write(_PIECE)


def places(device, blocks):
    """Returns the block numbers of the journal's files, creating missing files blank. Raises OSError if it cannot."""
    found = _find(device, blocks)
    if -1 in found:
        _make(device, found)
        found = _find(device, blocks)
    if -1 in found:
        raise OSError("no journal: the file system did not keep %s/%02d" % (FOLDER, found.index(-1)))
    return found
