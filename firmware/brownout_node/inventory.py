"""Identifies the firmware that a board runs, by the names and hashes of its files.

This module is loaded at boot and when the controller asks, and unloaded each time to free its 1 KB of heap. Must not
write anything.
"""

import os
import sys
from hashlib import sha256

from .core import schema


def _hash(name):
    digest = sha256()
    buffer = bytearray(512)
    with open(name, "rb") as file:
        while True:
            count = file.readinto(buffer)
            if not count:
                return digest.digest()[:8]
            digest.update(memoryview(buffer)[:count])


def _runs_from(place):
    return str(sys.modules["brownout_node"].__path__).startswith(place)


def files():
    """The sorted paths of boot.py, main.py and all of brownout_node, which may be next to them, in /lib or in /rom.

    For frozen firmware, only the extra protocols on the file system.
    """
    found = []
    if _runs_from(".frozen"):
        if "brownout_node_own" in os.listdir():
            _collect("brownout_node_own", found)
        return sorted(found)
    if _runs_from("/rom/"):
        _collect("/rom/brownout_node", found)
    for folder in ("", "lib/"):
        if folder and "lib" not in os.listdir():
            continue
        for name in os.listdir(folder[:-1]) if folder else os.listdir():
            if name == "brownout_node":
                _collect(folder + name, found)
            elif not folder and name in ("boot.py", "main.py", "boot.mpy", "main.mpy"):
                found.append(name)
    return sorted(found)


def _collect(folder, found):
    for entry in os.ilistdir(folder):
        path = folder + "/" + entry[0]
        if entry[1] == 0x4000:
            _collect(path, found)
        elif path.rsplit(".", 1)[-1] in ("py", "mpy"):
            found.append(path)


def _take():
    # Returns each file's (name, hash) and the frozen firmware's hash (b"" if not frozen), and unloads this module.
    frozen = __import__("brownout_frozen").HASH if _runs_from(".frozen") else b""
    found = [(name, _hash(name)) for name in files()]
    del sys.modules["brownout_node"].inventory, sys.modules["brownout_node.inventory"]
    return found, frozen


def firmware_hash():
    """A hash of the names and hashes of all files, sorted by name.

    Frozen firmware returns its built-in hash, combined with those of the extra files if there are any.
    """
    found, frozen = _take()
    if frozen and not found:
        return frozen
    digest = sha256(frozen)
    for name, each in found:
        digest.update(name.encode() + b"\0" + each)
    return digest.digest()[:8]


def describe(node, request):
    """Emits a FILE event for each file, then a DESCRIBED event that completes the answer to `request`."""
    found, frozen = _take()
    if frozen:
        found.append((".frozen/brownout_node", frozen))
    for name, each in found:
        node.emit(schema.FILE, (name[-64:], each))
    node.emit(schema.DESCRIBED, (request, len(found)))
