"""Tries what virtual and simulated boards need of an interpreter; run by MicroPython on the host.

Prints the interpreter's release, and then either `suitable` or the first thing that it lacks. Must use no syntax that
an old release would refuse, or the reason would be lost.
"""

import sys

OLDEST_RELEASE = (1, 24)
MODULES = (
    "_asyncio _thread array asyncio binascii collections errno gc hashlib io json machine math micropython os random"
    " re select socket struct termios time tls uctypes vfs"
)
BLOCK_BYTES, BLOCK_COUNT = 512, 16
DATE_S = 1_000_000_000


class MemoryDevice:
    """A block device in RAM."""

    def __init__(self):
        self._data = bytearray(BLOCK_BYTES * BLOCK_COUNT)

    def readblocks(self, block, buffer, offset):
        start = block * BLOCK_BYTES + offset
        buffer[:] = self._data[start : start + len(buffer)]

    def writeblocks(self, block, buffer, offset):
        start = block * BLOCK_BYTES + offset
        self._data[start : start + len(buffer)] = buffer

    def ioctl(self, operation, argument):
        return {4: BLOCK_COUNT, 5: BLOCK_BYTES}.get(operation, 0)


def import_from(folder, name):
    """Imports one file of the boot ROM without its package, which needs a running board."""
    sys.path.append(sys.argv[0].rpartition("/")[0] + "/" + folder)
    return __import__(name)


def has_modules():
    for name in MODULES.split():
        __import__(name)
    return True


def can_load_bytecode():
    return sys.implementation._mpy & 0xFF == 6


def can_date_files():
    filesystems = import_from("stepped", "filesystems")
    filesystems.read_date_ns = lambda: DATE_S * 1_000_000_000
    device = MemoryDevice()
    filesystems.VfsLfs2.mkfs(device)
    filesystem = filesystems.VfsLfs2(device)
    with filesystem.open("file", "w") as file:
        file.write("text")
    return filesystem.stat("file")[8] == DATE_S


def can_locate_groups():
    return import_from("lib/stock", "patterns").search("b(c+)", "abccd").span(1) == (2, 4)


def can_queue_four_callbacks():
    import micropython

    calls = []

    def fill_queue(_argument):  # no callback runs while another one does
        for number in range(4):
            micropython.schedule(calls.append, number)

    micropython.schedule(fill_queue, None)
    for _ in range(20):  # each branch runs one callback
        pass
    return calls == [0, 1, 2, 3]


NEEDS = (
    (has_modules, "it lacks a module"),
    (can_load_bytecode, "it cannot load .mpy files of version 6"),
    (can_date_files, "its LittleFS is missing, or is laid out in an unknown way"),
    (can_locate_groups, "its matches of regular expressions are laid out in an unknown way"),
    (can_queue_four_callbacks, "its scheduler does not queue four callbacks"),
)


def find_lack():
    if sys.implementation.version[:2] < OLDEST_RELEASE:
        return "it is older than %d.%d" % OLDEST_RELEASE
    for is_met, lack in NEEDS:
        try:
            if not is_met():
                return lack
        except Exception as error:
            return "%s (%s)" % (lack, error)
    return None


version = sys.implementation.version
print("%d.%d.%d" % version[:3] + ("-preview" if "preview" in version else ""))
print(find_lack() or "suitable")
