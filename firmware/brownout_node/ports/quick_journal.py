"""The journal's most common write in machine code, for chips: a transaction that fits into one frame.

It has the same result as Journal.append(), in half the time. That method still handles all other transactions: long
ones, and those that delete a key or begin a block. Must not write anything that the journal could not read.
"""

from ..core import const
from ..storage.journal import Journal

_PAGE = const(256)
_FRAME = const(6)
_LEAST = const(8)
_SPARE = const(80)
_MOST = const(230)  # maximum frame size: it fits into any page, with room for the header of another entry
_WHOLE = const(3)  # flags: both the first and the last frame of its transaction
_none = None  # in machine code, a literal None is not an object
_append = Journal.append


def ptr8(data):  # stands in for viper's byte pointer unless this is compiled (NATIVE in the host's build.py)
    return data


# viper
def lay(page, records) -> int:
    """Writes the records' entries after a frame header. Returns their end offset, or 0 if they need the slow path."""
    to = ptr8(page)
    at = _FRAME
    count = int(len(records))
    index = 0
    while index < count:
        record = records[index]
        index += 1
        value = record[1]
        if value is _none:
            return 0
        number = int(record[0])
        size = int(len(value))
        if at + size > _MOST or number < 1 or number >= 1 << 21:
            return 0
        while number > 127:
            to[at] = number & 127 | 128
            number >>= 7
            at += 1
        to[at] = number
        at += 1
        number = size + 1
        if number > 127:
            to[at] = number & 127 | 128
            number >>= 7
            at += 1
        to[at] = number
        at += 1
        source = ptr8(value)
        place = 0
        while place < size:
            to[at] = source[place]
            at += 1
            place += 1
    return at


class QuickJournal(Journal):
    """Only provides the method for install(). It is a subclass because the build renames Journal's private fields."""

    # native
    def append(self, records):
        fill = 0 if self._failed else lay(self._page, records)
        offset = self._offset
        room = _PAGE - offset % _PAGE
        if fill > room:
            offset += room
        lag = (self._sequence - self._tail) * self._pages + offset // _PAGE - self._collected - self._most_lag
        if not fill or not offset % self._size or lag > 0 or self._live + fill + _LEAST * len(records) > self._capacity:
            _append(self, records)
            return
        self._offset = offset
        self._fill = fill
        moved = []
        if lag > -self._pages:  # the head is near the tail: also copy live records from there
            self._collect(dict(records), moved, self._most_lag - (self._pages if self._room() < _SPARE else 0))
        place = self._block(self._sequence) * self._size + offset + _FRAME
        self._end(_WHOLE)
        self.appends += 1
        live = self._live
        index = self._index
        for key, value in records:
            size = len(value)
            place += 2 + (key > 127) + (key > 16383) + (size > 126)
            old = index.get(key)
            if old is not None:
                live -= (old & 1023) + _LEAST
            live += size + _LEAST
            index[key] = place << 10 | size
            place += size
        self._live = live
        self._commit(moved)


def install():
    """Makes all journals use the fast append."""
    Journal.append = QuickJournal.append
