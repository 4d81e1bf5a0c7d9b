"""Identifies the firmware that a board runs, by the names and hashes of its files.

This module is loaded at boot and when the controller asks, and unloaded each time to free its 1 KB of heap. Must not
write anything.
"""

import os
import sys
import time
from hashlib import sha256

from .core import schema

_STEP_MS = 10


def _file_hash(path):
    hasher = sha256()
    buffer = bytearray(512)
    with open(path, "rb") as file:
        while True:
            read_bytes = file.readinto(buffer)
            if not read_bytes:
                return hasher.digest()[:8]
            hasher.update(memoryview(buffer)[:read_bytes])


def _is_loaded_from(path_prefix):
    return str(sys.modules["brownout_node"].__path__).startswith(path_prefix)


def files():
    """The sorted paths of boot.py, main.py and all of brownout_node, which may be next to them, in /lib or in /rom.

    For frozen firmware, only the extra protocols on the file system.
    """
    return sorted(_walk_files())


def _walk_files():
    names = os.listdir()
    if _is_loaded_from(".frozen"):
        if "brownout_node_own" in names:
            yield from _walk_modules("brownout_node_own")
        return
    if _is_loaded_from("/rom/"):
        yield from _walk_modules("/rom/brownout_node")
    for name in names:
        if name == "brownout_node":
            yield from _walk_modules(name)
        elif name == "lib" and "brownout_node" in os.listdir(name):
            yield from _walk_modules("lib/brownout_node")
        elif name in ("boot.py", "main.py", "boot.mpy", "main.mpy"):
            yield name


def _walk_modules(folder):
    for entry in os.ilistdir(folder):
        path = folder + "/" + entry[0]
        if entry[1] == 0x4000:
            yield from _walk_modules(path)
        elif path.rsplit(".", 1)[-1] in ("py", "mpy"):
            yield path


def _frozen_hash():
    # b"" if the firmware is not frozen.
    return __import__("brownout_frozen").HASH if _is_loaded_from(".frozen") else b""


def _unload():
    del sys.modules["brownout_node"].inventory, sys.modules["brownout_node.inventory"]


def firmware_hash():
    """A hash of the names and hashes of all files, sorted by name.

    Frozen firmware returns its built-in hash, combined with those of the extra files if there are any.
    """
    hashes, frozen_hash = [(name, _file_hash(name)) for name in files()], _frozen_hash()
    _unload()
    if frozen_hash and not hashes:
        return frozen_hash
    hasher = sha256(frozen_hash)
    for name, file_hash in hashes:
        hasher.update(name.encode() + b"\0" + file_hash)
    return hasher.digest()[:8]


def _answer_steps(request):
    # Yields None for each file that it finds, and then the events of the answer.
    paths = []
    for path in _walk_files():
        paths.append(path)
        yield None
    paths.sort()
    for path in paths:
        yield schema.FILE, (path[-64:], _file_hash(path))
    if _frozen_hash():
        yield schema.FILE, (".frozen/brownout_node", _frozen_hash())
    yield schema.DESCRIBED, (request, len(paths) + bool(_frozen_hash()))


def describe(node, request):
    """Works for a moment on the answer to DESCRIBE, which is a FILE event for each file and then a DESCRIBED event.

    request: the request's number at first, and then what the last call returned; 0 at the end. Listing all files in
    one step, or hashing them, can take seconds on an ESP32, which comes near the watchdog's limit.
    """
    steps = _answer_steps(request) if isinstance(request, int) else request
    started_ms = time.ticks_ms()
    for event in steps:
        if event:
            node.emit(event[0], event[1])
        if time.ticks_diff(time.ticks_ms(), started_ms) >= _STEP_MS:
            return steps
    _unload()
    return 0
