"""Tables that act like dictionaries, but whose rows stay in the journal, for boards with little memory.

A row with the longest key and value takes 250 bytes of heap in a dictionary. Here it takes one byte, its "tag": a hash
of its key, which says which slots of the journal are worth reading. All tables of a node share a cache of
config.cached_rows records, so that keys in frequent use are not read from the flash at all.

A table never writes. Whoever sets a row must persist its record before using any table again, since the cache may drop
it at once. Results must not depend on what the cache holds.

A decision reads rows at the end of the firmware's longest chain of calls, which nearly fills a Pico's stack. So these
methods nest as little as they can. Machine code takes less stack, too.
"""

import struct
from binascii import crc32

from . import codec, const, schema
from .boot_code import boot_only

_OUTLINE_SPEC = "<HQ"  # twice the writer, plus 1 unless it is a tombstone; the update's number
_OUTLINE_BYTES = const(10)
_LARGE_CACHE_ROWS = const(32)
_SLOT_COUNT = const(96)  # per bank of the gossip store; see gossip.py
_FREE_TAG = b"\0"  # low slots are used first, so loops over a table skip the free ones at its end


def _tag_of(key):
    return crc32(str(key).encode()) % 255 + 1  # 0 marks a free slot


class Table:
    """Slot n is the journal key `first_key` + n. Its record has the form `spec`, with the row's key at `key_field`.

    A subclass provides __setitem__, which chooses the row's slot and calls put().
    """

    def __init__(self, node, first_key, slot_count, spec, key_field):
        self.node = node
        self.first_key = first_key
        self.spec = spec
        self.tags = bytearray(slot_count)
        self._key_field = key_field
        self._row_count = 0
        node.cached_records.pop(-first_key, None)  # it may hold the rows of an earlier table

    def row_of(self, slot, record):
        """What the table returns for a record."""
        return record

    # native
    def read(self, slot):
        """The record in a used slot. It is not cached, so that reading all rows does not displace those in use."""
        journal_key = self.first_key + slot
        return self.node.cached_records.get(journal_key) or codec.unpack(self.spec, self.node.read(journal_key))

    # native
    def _cache(self, slot, record):
        # The cache maps a journal key to its record. A large one also maps -first_key to {key: row}, which is faster.
        cache = self.node.cached_records
        most_rows = self.node.config.cached_rows
        journal_key = self.first_key + slot
        if journal_key not in cache and len(cache) >= most_rows:
            cache.clear()
        cache[journal_key] = record
        if most_rows >= _LARGE_CACHE_ROWS:
            if -self.first_key not in cache:
                cache[-self.first_key] = {}
            cache[-self.first_key][record[self._key_field]] = self.row_of(slot, record)

    # native
    def find(self, key):
        """The slot of this key, or -1."""
        tag = bytes((_tag_of(key),))
        slot = self.tags.find(tag)
        while slot >= 0:
            record = self.read(slot)
            if record[self._key_field] == key:
                self._cache(slot, record)
                break
            slot = self.tags.find(tag, slot + 1)
        return slot

    def put(self, slot, record):
        """Sets a row. The slot must be free, or hold a row with the same key."""
        if not self.tags[slot]:
            self._row_count += 1
            self.tags[slot] = _tag_of(record[self._key_field])
        self._cache(slot, record)

    # native
    def get(self, key):
        rows = self.node.cached_records.get(-self.first_key)
        if rows and key in rows:
            return rows[key]
        slot = self.find(key) if self._row_count else -1
        return None if slot < 0 else self.row_of(slot, self.read(slot))

    def __getitem__(self, key):
        row = self.get(key)
        if row is None:
            raise KeyError(key)
        return row

    def pop(self, key):
        slot = self.find(key)
        if slot < 0:
            raise KeyError(key)
        row = self.row_of(slot, self.read(slot))
        self.tags[slot] = 0
        self._row_count -= 1
        self.node.cached_records.pop(-self.first_key, None)
        return row

    def __contains__(self, key):
        return self.get(key) is not None

    def __len__(self):
        return self._row_count

    def __iter__(self):
        """Yields the keys in the order of their slots. Rows may be removed meanwhile."""
        for slot in range(len(self.tags.rstrip(_FREE_TAG))):
            if self.tags[slot]:
                record = self.read(slot)
                self._cache(slot, record)
                yield record[self._key_field]


class ItemTable(Table):
    """The gossip store's `items`. Each repair looks at all of them, so their writers and numbers are in the heap."""

    @boot_only
    def __init__(self, node, spec):
        super().__init__(node, schema.JOURNAL_ITEM, 3 * _SLOT_COUNT, spec, 0)
        self._outlines = bytearray(2 * _SLOT_COUNT * _OUTLINE_BYTES)

    def row_of(self, slot, record):
        return record, slot

    def __setitem__(self, key, row):
        update, slot = row
        _key, value, _stamp, writer, number = update
        struct.pack_into(_OUTLINE_SPEC, self._outlines, _outline_offset(slot), 2 * writer + (value is not None), number)
        self.put(slot, update)

    def outlines(self):
        """Yields the outline of each item, as gossip.py describes it, without reading the flash."""
        for slot in range(len(self.tags.rstrip(_FREE_TAG))):
            if self.tags[slot]:
                marked_writer, number = struct.unpack_from(_OUTLINE_SPEC, self._outlines, _outline_offset(slot))
                yield None, marked_writer & 1 or None, 0, marked_writer >> 1, number, slot


def _outline_offset(slot):
    # The slots between the two banks belong to `base`.
    return _OUTLINE_BYTES * (slot if slot < _SLOT_COUNT else slot - _SLOT_COUNT)


class BaseTable(Table):
    """The gossip store's `base`. Each of its updates has the slot of the item that hides it."""

    @boot_only
    def __init__(self, items):
        super().__init__(items.node, schema.JOURNAL_ITEM + _SLOT_COUNT, 3 * _SLOT_COUNT, items.spec, 0)
        self._items = items

    def __setitem__(self, key, update):
        self.put(self._items.find(key), update)
