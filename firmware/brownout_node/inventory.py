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


def _hash_files_and_unload(between_files=None):
    # Returns each file's (name, hash) and the frozen firmware's hash (b"" if not frozen), and unloads this module.
    frozen_hash = __import__("brownout_frozen").HASH if _is_loaded_from(".frozen") else b""
    hashes = []
    for name in files():
        if between_files is not None:
            between_files()
        hashes.append((name, _file_hash(name)))
    del sys.modules["brownout_node"].inventory, sys.modules["brownout_node.inventory"]
    return hashes, frozen_hash


def firmware_hash():
    """A hash of the names and hashes of all files, sorted by name.

    Frozen firmware returns its built-in hash, combined with those of the extra files if there are any.
    """
    hashes, frozen_hash = _hash_files_and_unload()
    if frozen_hash and not hashes:
        return frozen_hash
    hasher = sha256(frozen_hash)
    for name, file_hash in hashes:
        hasher.update(name.encode() + b"\0" + file_hash)
    return hasher.digest()[:8]


def describe(node, request, between_files=None):
    """Emits a FILE event for each file, then a DESCRIBED event that completes the answer to `request`.

    between_files(): called before each file is read, since hashing them all can take seconds.
    """
    hashes, frozen_hash = _hash_files_and_unload(between_files)
    if frozen_hash:
        hashes.append((".frozen/brownout_node", frozen_hash))
    for name, file_hash in hashes:
        node.emit(schema.FILE, (name[-64:], file_hash))
    node.emit(schema.DESCRIBED, (request, len(hashes)))
