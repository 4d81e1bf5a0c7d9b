"""The journal's index for a board whose heap has no large free blocks. It acts like a dictionary of key -> location.

With full stores, a dictionary would take 5.5 KB in one piece, and 4 KB more while it grows. The stores and the log use
consecutive keys, so their locations are kept in small arrays, which take half as much in all.
"""

from array import array

from ..core import const, schema
from ..core.boot_code import boot_only

_GROUP_KEYS = const(64)
_END_OF_STORES = const(0x480)  # the first key after those of the gossip store


class CompactIndex:
    @boot_only
    def __init__(self):
        self._groups = {}  # key // _GROUP_KEYS -> the locations of these keys; 0, which is no location, if absent
        self._others = {}

    def clear(self):
        self._groups.clear()
        self._others.clear()

    def get(self, key):
        group = self._groups.get(key // _GROUP_KEYS)
        return self._others.get(key) if group is None else group[key % _GROUP_KEYS] or None

    def pop(self, key, default):
        if key // _GROUP_KEYS not in self._groups:
            return self._others.pop(key, default)
        location = self.get(key)
        self[key] = 0
        return location or default

    def __setitem__(self, key, location):
        if schema.JOURNAL_SESSION <= key < _END_OF_STORES or 0 <= key - schema.JOURNAL_LOG < _GROUP_KEYS:
            if key // _GROUP_KEYS not in self._groups:
                self._groups[key // _GROUP_KEYS] = array("I", bytes(4 * _GROUP_KEYS))
            self._groups[key // _GROUP_KEYS][key % _GROUP_KEYS] = location
        else:
            self._others[key] = location

    def __iter__(self):
        yield from self._others
        for number in self._groups:
            for key in range(number * _GROUP_KEYS, (number + 1) * _GROUP_KEYS):
                if self.get(key):
                    yield key
