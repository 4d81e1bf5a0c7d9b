"""A journal region for boards whose file system covers the whole flash. It consists of files of one block each.

A LittleFS file of exactly one block occupies just that block, with no pointers or checksum in it, and LittleFS neither
reads nor moves the block until the file is written. So the journal can program and erase these blocks directly. An
append costs the same as on a dedicated region, and does not involve the file system. The blocks are located again at
each boot, so the folder may be deleted, copied or restored between two boots.

Must not program a block outside the journal's files, and must not be used while other code writes these files.
"""

import sys
from array import array

from ..core.boot_code import boot_only


class FileRegion:
    """Presents scattered blocks of a device as one region."""

    @boot_only
    def __init__(self, device, places):
        self._device = device
        self.places = places  # the blocks' numbers on the device, in the region's order

    # native
    def readblocks(self, block, buf, offset=0):
        self._device.readblocks(self.places[block], buf, offset)

    # native
    def writeblocks(self, block, buf, offset=0):
        self._device.writeblocks(self.places[block], buf, offset)

    def ioctl(self, operation, argument):
        if operation == 4:
            return len(self.places)
        return self._device.ioctl(operation, self.places[argument] if operation == 6 else argument)


@boot_only
def region(device, blocks):
    """Returns a region of `blocks` files in the LittleFS on `device`, creating missing ones. May raise OSError."""
    from brownout_node import storage

    from . import file_blocks

    try:
        return FileRegion(device, array("H", file_blocks.places(device, blocks)))
    finally:  # unload it: 2 KB of heap matter more than the cost of importing it again
        del storage.file_blocks, sys.modules["brownout_node.storage.file_blocks"]
