"""The voted store of a board with little memory: a Register whose registers and sessions stay in the journal.

A snapshot takes no heap either. It reads the store's own records, and just before one of those changes, it is copied to
the same slot of the bank that is not in use. A fetched copy needs that bank too, so a board has only one of the two at
a time. The copied records keep their `base`, so a boot takes them for leftovers.

Its results, digests and pages must be those of a plain Register.
"""

from . import codec
from .register import Register
from .table import Table


class RowTable(Table):
    """A record is (base, key, fields..), and its row is (slot, fields..). `order` has the used slots, sorted by key."""

    order = b""

    def row_of(self, slot, record):
        return (slot,) + record[2:]

    def __setitem__(self, key, row):
        slot = row[0]
        if not self.tags[slot]:
            # A binary search finds the new key's place, so that few keys have to be read.
            order = self.order
            low = 0
            high = len(order)
            while low < high:
                middle = (low + high) // 2
                if self.read(order[middle])[1] < key:
                    low = middle + 1
                else:
                    high = middle
            self.order = order[:low] + bytes((slot,)) + order[low:]
        self.put(slot, (0, key) + row[1:])

    def pop(self, key):
        row = super().pop(key)
        self.order = self.order.replace(bytes((row[0],)), b"")
        return row


class FrozenRows:
    """The rows that a table has now, as a sorted sequence of (key, fields..). spare_key: slot 0 of the other bank."""

    def __init__(self, table, spare_key):
        self._table = table
        self._spare_key = spare_key
        self._order = table.order
        self._is_in_place = bytearray(table.tags)  # for each slot: not 0 while the table's own record is ours

    def save(self, journal_key):
        """Called before a record of any table is persisted."""
        node = self._table.node
        slot = journal_key - self._table.first_key
        if 0 <= slot < len(self._is_in_place) and self._is_in_place[slot]:
            self._is_in_place[slot] = 0
            node.persist(self._spare_key + slot, node.read(journal_key))

    def _read(self, slot):
        table = self._table
        if self._is_in_place[slot]:
            return table.read(slot)[1:]
        return codec.unpack(table.spec, table.node.read(self._spare_key + slot))[1:]

    def __len__(self):
        return len(self._order)

    def __getitem__(self, span):
        return [self._read(slot) for slot in self._order[span]]

    def __iter__(self):
        for slot in self._order:
            yield self._read(slot)


class JournalRegister(Register):
    def __init__(self, node, stored):
        self._node = node
        super().__init__(node, stored)

    def _create_table(self, first_key, slot_count, spec):
        return RowTable(self._node, first_key, slot_count, spec, 1)

    def _free(self, table):
        return table.tags.find(b"\0")

    # native
    def apply(self, height, command):
        result = super().apply(height, command)
        # The next command may read what this one has changed, so the records cannot wait for finish().
        for journal_key in sorted(self._dirty):
            if self.snapshot is not None:
                for rows in self.snapshot[2:]:
                    rows.save(journal_key)
            self._persist(journal_key, self._dirty.pop(journal_key))
        return result

    def freeze(self):
        """Unless it is kept as `snapshot`, the result holds only until the next command is applied."""
        values = FrozenRows(self.values, self._register_key(self._bank ^ 1, 0))
        sessions = FrozenRows(self.sessions, self._session_key(self._bank ^ 1, 0))
        return self.next_height, self.floor, values, sessions
