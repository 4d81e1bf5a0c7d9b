"""Reads how faults have changed this board's world. board_world.py is the lab's side, and explains the numbers."""

import struct

from . import host_files, read_lab_file, settings

JOIN_MS, WEB_ERROR, CUT_FILE, AGE_STEP_MS, AGED_FROM_MS = range(5)
_file = host_files.open(settings["world_file"], "rb")


def read(index):
    return struct.unpack_from("<Q", read_lab_file(_file), 8 * index)[0]
