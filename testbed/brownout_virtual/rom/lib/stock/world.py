"""Reads how faults have changed this board's world. board_world.py is the lab's side, and explains the numbers."""

import struct

from . import host_files, settings

JOIN_MS, WEB_ERROR, CUT_FILE, AGE_STEP_MS, AGED_FROM_MS = range(5)
_file = host_files.open(settings["world_file"], "rb")


def read(index):
    data = b""
    while not data:  # another thread may read in between
        _file.seek(0)
        data = _file.read(40)
    return struct.unpack_from("<Q", data, 8 * index)[0]
