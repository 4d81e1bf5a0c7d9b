"""The interpreter's `vfs`, with a LittleFS that dates files by the board's clock.

The interpreter's own stores the host's time with each file. That would change the bytes on the flash from run to run,
and with them the blocks that LittleFS chooses and what a power cut leaves of a write.
"""

import struct

import uctypes
import vfs
from micropython import const
from vfs import *  # noqa: F403

# MicroPython has no call that sets a file's time. These are the places of the fields in extmod/vfs_lfs.c, in words.
_DEVICE_WORD = const(14)  # of a file system: its block device
_SWITCH_WORD = const(17)  # of a file system: `enable_mtime`
_DATE_WORD = const(2)  # of an open file: the nanoseconds that are stored with its contents

read_date_ns = None  # set by lib/stock/clock.py, before the program starts


def _view_field(owner, word, layout):
    return uctypes.bytearray_at(id(owner) + word * struct.calcsize("P"), struct.calcsize(layout))


class VfsLfs2:
    """On an interpreter whose fields lie elsewhere, files get no dates."""

    mkfs = staticmethod(vfs.VfsLfs2.mkfs)

    def __init__(self, device, mtime=True, **geometry):
        filesystem = self._filesystem = vfs.VfsLfs2(device, mtime=False, **geometry)
        is_layout_known = _view_field(filesystem, _DEVICE_WORD, "P") == struct.pack("P", id(device))
        self._has_dates = mtime and is_layout_known

    def __getattr__(self, name):
        return getattr(self._filesystem, name)

    def open(self, path, mode):
        is_read_only = "r" in mode and "+" not in mode
        if is_read_only or not self._has_dates:
            return self._filesystem.open(path, mode)
        date_ns = read_date_ns()
        # A file stores its date only if the switch was on when it was opened. Afterwards the switch must be off, or
        # each write would fetch the host's time again.
        switch = _view_field(self._filesystem, _SWITCH_WORD, "B")
        switch[0] = 1
        try:
            file = self._filesystem.open(path, mode)
        finally:
            switch[0] = 0
        struct.pack_into("<q", _view_field(file, _DATE_WORD, "q"), 0, date_ns)
        return file


def mount(*arguments, **options):
    """Given a bare block device, the interpreter would put its own LittleFS on it."""
    if arguments and not hasattr(arguments[0], "mount"):
        try:  # noqa: SIM105 - MicroPython has no contextlib
            arguments = (VfsLfs2(arguments[0]),) + arguments[1:]
        except OSError:
            pass  # the device holds another kind of file system, or none
    return vfs.mount(*arguments, **options)
