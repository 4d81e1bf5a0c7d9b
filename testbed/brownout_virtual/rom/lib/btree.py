"""`btree` of an ESP32, after extmod/modbtree.c. As there, changes are safe only after `flush` or `close`.

The file does not have Berkeley DB's format, and all entries are in memory.
"""

import errno
import struct

from stock import chip, use

if not chip["has_btree"]:
    raise ImportError("no module named 'btree'")

INCL, DESC = 1, 2
_MAGIC = b"stand-in"  # then the number of entries, and each of them: two sizes, its key and its value


def _to_bytes(data):
    return bytes(memoryview(data))


def _read_entries(stream):
    stream.seek(0)
    entries = {}
    if magic := stream.read(len(_MAGIC)):
        if magic != _MAGIC:
            raise OSError(errno.EINVAL, "a virtual board reads only its own btree files")
        for _ in range(struct.unpack("<I", stream.read(4))[0]):
            key, value = map(stream.read, struct.unpack("<II", stream.read(8)))
            entries[key] = value
    return entries


class _Database:
    def __init__(self, stream):
        self._stream, self._entries, self._has_changed = stream, _read_entries(stream), False

    def _require_entries(self):
        if self._entries is None:
            raise ValueError("database closed")
        return self._entries

    def flush(self):
        entries = self._require_entries()
        if self._has_changed:
            self._stream.seek(0)
            self._stream.write(_MAGIC + struct.pack("<I", len(entries)))
            for key, value in entries.items():
                self._stream.write(struct.pack("<II", len(key), len(value)) + key + value)
            self._stream.flush()
            self._has_changed = False
        return 0

    def close(self):
        if self._entries is not None:
            self.flush()
            self._entries = None
        return 0

    def get(self, key, default=None):
        return self._require_entries().get(_to_bytes(key), default)

    def put(self, key, value):
        self._require_entries()[_to_bytes(key)] = _to_bytes(value)
        self._has_changed = True
        return 0

    __setitem__ = put

    def __getitem__(self, key):
        return self._require_entries()[_to_bytes(key)]

    def __delitem__(self, key):
        del self._require_entries()[_to_bytes(key)]
        self._has_changed = True

    def __contains__(self, key):
        return self.get(key) is not None

    def keys(self, start=None, end=None, flags=0):
        keys = sorted(self._require_entries())
        step = -1 if flags & DESC else 1
        index = len(keys) - 1 if flags & DESC else 0
        if start is not None:  # in either direction, it begins at the first key that is not smaller
            index = sum(key < _to_bytes(start) for key in keys)
        end = None if end is None else _to_bytes(end)
        while 0 <= index < len(keys):
            key = keys[index]
            is_past_end = end is not None and (key < end if flags & DESC else key > end)
            if is_past_end or (key == end and not flags & INCL):
                return
            if key in self:  # the program may delete entries meanwhile
                yield key
            index += step

    __iter__ = keys

    def values(self, *limits):
        return (self[key] for key in self.keys(*limits))

    def items(self, *limits):
        return ((key, self[key]) for key in self.keys(*limits))


def open(stream, *, flags=0, cachesize=0, pagesize=0, minkeypage=0):
    use("btree")
    return _Database(stream)
