"""Identifies the firmware that a board runs, by the names and hashes of its files.

This module is loaded at boot and when the controller asks, and unloaded each time to free its 1 KB of heap. Must not
write anything.
"""

import os
import sys
from hashlib import sha256

from .core import schema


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
    paths = []
    if _is_loaded_from(".frozen"):
        if "brownout_node_own" in os.listdir():
            _collect_module_paths("brownout_node_own", paths)
        return sorted(paths)
    if _is_loaded_from("/rom/"):
        _collect_module_paths("/rom/brownout_node", paths)
    for folder in ("", "lib/"):
        if folder and "lib" not in os.listdir():
            continue
        for name in os.listdir(folder[:-1]) if folder else os.listdir():
            if name == "brownout_node":
                _collect_module_paths(folder + name, paths)
            elif not folder and name in ("boot.py", "main.py", "boot.mpy", "main.mpy"):
                paths.append(name)
    return sorted(paths)


def _collect_module_paths(folder, paths):
    for entry in os.ilistdir(folder):
        path = folder + "/" + entry[0]
        if entry[1] == 0x4000:
            _collect_module_paths(path, paths)
        elif path.rsplit(".", 1)[-1] in ("py", "mpy"):
            paths.append(path)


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


def describe(node, request):
    """Emits the FILE event of one file, or after the last one the DESCRIBED event that completes the answer.

    request: the request's number at first, and then what the last call returned; 0 at the end. All files in one step
    would take seconds, and come near the watchdog's limit.
    """
    if isinstance(request, int):
        request = request, files(), 0
    request, paths, count = request
    if count < len(paths):
        node.emit(schema.FILE, (paths[count][-64:], _file_hash(paths[count])))
        return request, paths, count + 1
    if _frozen_hash():
        node.emit(schema.FILE, (".frozen/brownout_node", _frozen_hash()))
        count += 1
    node.emit(schema.DESCRIBED, (request, count))
    _unload()
    return 0
