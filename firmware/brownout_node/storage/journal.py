"""A board's durable key-value store: a circular log of checksummed records, in a flash region of its own.

The log is written to erased blocks in order, and wraps around. Each append is a transaction: after a power cut at any
byte, either all of its records exist or none. A transaction is split into frames. A frame never crosses a page (256
bytes) and is written by one page program, so a short transaction costs exactly one. When the head nears the tail, the
live records of the oldest block are copied into frames that are being written anyway, so blocks become free without
extra programs. Must not interpret values, and must not trust flash that it did not see being written: an erase counts
only if it finished during this boot, and any unexpected data inside the log makes the whole log invalid.

    block   magic, sequence, tail (the oldest block that still counts), CRC-32 | frames
    frame   flags, length, CRC-32 seeded with the block's sequence | entries; six zero bytes: torn, go to the next page
    entry   key, length + 1 (0: deleted), value; both numbers in base 128, low digits first; key 0 is padding
Every frame but the last of a transaction fills its page. The frame on the next page continues it, and its first two
bytes give the remaining length of a value that was split, so that a scan can start at that page.
"""

import struct
from binascii import crc32

from ..core import codec, const, schema
from ..core.errors import JournalError

_PAGE = const(256)
_HEADER = const(16)  # size of a block's header
_FRAME = const(6)  # size of a frame's header
_REST = const(2)  # size of a continuation frame's first field, the remaining length of a split value
_LEAST = const(8)  # no frame is shorter
_MAGIC = const(0x314C4A42)  # "BJL1"
_FLAGS = const(0x58)
_FIRST = const(1)  # flag: the first frame of its transaction
_LAST = const(2)
_LARGEST = const(1000)  # maximum size of a value

_CLEAN_AHEAD = const(2)  # blocks kept erased ahead of the head
_SPARE = const(80)  # less room than this in a page may be too little for the next append, so copies fill it

# Markers that _walk() yields in place of a key.
_PAGE_END = const(0)
_BEGIN = const(-1)
_COMMIT = const(-2)
_BAD = const(-3)


def format_genesis(device, cluster, board):
    """Erases the region and writes the genesis record, which a board needs to vote. A board must never call this."""
    journal = Journal(device)
    for block in range(device.ioctl(4, 0)):
        device.ioctl(6, block)
    journal.open()
    journal.append([(schema.JOURNAL_GENESIS, codec.pack("uu", (cluster, board)))])


def _entry(key, size):
    # Encodes an entry's header. Size -1 marks a deleted key.
    if key < 128 and size < 127:
        return bytes((key, size + 1))
    head = bytearray()
    for number in (key, size + 1):
        while number > 127:
            head.append(number & 127 | 128)
            number >>= 7
        head.append(number)
    return head


class Journal:
    """The store, on a MicroPython block device (readblocks and writeblocks with offsets; ioctl 4, 5 and 6).

    blocks: the maximum number of blocks to use, which must be the same at each boot.
    `condition` is the result of open(); `programs`, `erases` and `appends` count operations since then.
    """

    def __init__(self, device, blocks=0xFFFF):
        self._device = device
        self._read = device.readblocks
        self._blocks = min(device.ioctl(4, 0), blocks)
        self._size = device.ioctl(5, 0)
        if self._blocks < 6 or self._size % _PAGE or self._size < 2 * _PAGE:
            raise JournalError("the region needs 6 blocks of whole pages")
        # The log leaves some blocks free. Two are for writing. The others are a reserve, because each power cut during
        # garbage collection wastes a page and frees none; it takes as many such cuts in a row as they have pages to
        # fill the region.
        full = self._blocks - max(4, self._blocks // 5)
        self._pages = self._size // _PAGE
        self._most_lag = full * self._pages  # maximum distance from the tail to the head, in pages
        self._capacity = full * self._size // 2  # maximum bytes of live data plus one transaction
        self._page = bytearray(_PAGE)  # the frame being built
        self._scan = bytearray(_PAGE)  # the page being read by _walk()
        self.condition = schema.JOURNAL_MISSING
        self.programs = self.erases = self.appends = 0

    # Reading.

    def get(self, key):
        """Returns a key's value, or None. Raises JournalError if the flash no longer holds what was written."""
        location = self._index.get(key)
        if location is None:
            return None
        size = location & 1023
        position = location >> 10
        out = bytearray(size)
        scan = self._scan  # saved, because _walk() may be in the middle of this page
        done = 0
        while done < size:
            begin = position % _PAGE
            count = min(size - done, _PAGE - begin)
            # Verify and copy from the same read: on a weak supply, a second read may differ.
            page = self._scan = bytearray(_PAGE)
            block = position // self._size
            offset = position % self._size - begin
            self._read(block, page, offset)
            at = 0 if offset else _HEADER
            sequence = self._sequence - (self._block(self._sequence) - block) % self._blocks
            frame = self._frame_size(at, sequence)
            while frame and at + frame <= begin:
                at += frame
                frame = self._frame_size(at, sequence)
            self._scan = scan
            if not frame:
                self._spoilt(block)
            out[done : done + count] = page[begin : begin + count]
            done += count
            position += count + _FRAME + _REST
            if position % self._size == _FRAME + _REST:
                position = position % (self._blocks * self._size) + _HEADER
        return bytes(out)

    def keys(self, low, high):
        """The keys from `low` up to, not including, `high`, in order."""
        return sorted([key for key in self._index if low <= key < high])

    def recent(self, pages):
        """The keys whose values are in the most recently written `pages` pages."""
        end = self._block(self._sequence) * self._pages + (self._offset - 1) // _PAGE
        total = self._blocks * self._pages
        found = []
        for key in self._index:
            if (end - (self._index[key] >> 10) // _PAGE) % total < pages:
                found.append(key)
        return found

    def _block(self, sequence):
        return (sequence + self._shift) % self._blocks

    def _block_header(self, block):
        # Returns (sequence, tail), or (0, 0) if the block has no valid header.
        header = memoryview(self._scan)[:_HEADER]
        self._read(block, header, 0)
        magic, sequence, tail, check = struct.unpack("<IIII", header)
        if magic == _MAGIC and check == crc32(header[:12]) and 0 < tail <= sequence < 0x3FFFFFFF:
            return sequence, tail
        return 0, 0

    def _frame_size(self, at, sequence):
        # Returns the size of the frame at offset `at` of the scanned page, or 0 if there is no valid frame.
        scan = self._scan
        if at + _LEAST > _PAGE or scan[at] & 0xFC != _FLAGS or at + _FRAME + scan[at + 1] > _PAGE:
            return 0
        end = at + _FRAME + scan[at + 1]
        view = memoryview(scan)
        check = crc32(view[at + _FRAME : end], crc32(view[at : at + 2], sequence))
        return end - at if struct.unpack_from("<I", scan, at + 2)[0] == check else 0

    def _number(self, at):
        # Decodes a number in the scanned page, and sets self._at to the offset after it.
        value = shift = 0
        while True:
            byte = self._scan[at]
            at += 1
            value |= (byte & 127) << shift
            if byte < 128:
                self._at = at
                return value
            shift += 7

    def _walk(self, sequence):
        # Yields (key, offset in the scanned page, size or -1, location) for each record from block `sequence` on, and
        # the markers above. For _PAGE_END and _BAD, the offset is where the data ends. The caller must stop the loop.
        erased = b"\xff" * _PAGE
        while True:
            block = self._block(sequence)
            blank = False
            for offset in range(0, self._size, _PAGE):
                self._read(block, self._scan, offset)
                at = start = _HEADER if offset == 0 else 0
                while at + _LEAST <= _PAGE:
                    if self._scan[at:] == erased[at:]:
                        blank = blank or at == start
                        break
                    size = 0 if blank else self._frame_size(at, sequence)
                    if size == 0:
                        if self._scan[at : at + _FRAME] != bytes(_FRAME) or blank:
                            yield _BAD, at, 0, offset
                        at = _PAGE
                        break
                    end = at + size
                    flags = self._scan[at]
                    at += _FRAME
                    if flags & _FIRST:
                        yield _BEGIN, at, 0, 0
                    else:
                        at += _REST + (self._scan[at] | self._scan[at + 1] << 8)
                    while at < end:
                        key = self._number(at)
                        at = self._at
                        if key:
                            size = self._number(at) - 1
                            at = self._at
                            yield key, at, size, ((block * self._size + offset + at) << 10) + size
                            at += max(size, 0)
                    if flags & _LAST:
                        yield _COMMIT, at, 0, 0
                    at = end
                yield _PAGE_END, (_PAGE if at + _LEAST > _PAGE else at), 0, offset
            sequence += 1

    # Opening.

    def open(self, is_sure=False):
        """Reads the whole log and sets `condition`. If the log is not valid, the journal starts again, empty.

        Raises JournalError, and discards nothing, if reads of the flash are inconsistent, as they are on a weak supply.
        is_sure: internal; set for the second pass, which confirms that the log is torn or damaged.
        """
        self._index = {}  # key -> location, which is the value's offset in the region << 10 | size
        self._live = 0
        self._clean = 0  # blocks ahead of the head that this boot has erased
        self._failed = False
        self._shift = 0
        head = tail = 0
        for block in range(self._blocks):
            found, oldest = self._block_header(block)
            if found > head:
                head = found
                tail = oldest
                self._shift = block - found
        self._restart(head, tail)
        if head and self._load(head, tail, is_sure):
            self.condition = schema.JOURNAL_VALID
        else:
            self.condition = schema.JOURNAL_MISSING
            if head or self._sum():
                self.condition = schema.JOURNAL_INVALID
                if not self.is_steady():
                    raise JournalError("weak supply")
                if not is_sure:
                    return self.open(True)
            self._index = {}
            self._live = 0
            # Continue with sequence numbers far above any that damaged blocks may carry, and skip the block after the
            # head: erasing it, followed by a power cut before the new log begins, could make the old log look valid.
            head += 32 * self._blocks + 1
            self._restart(head, head + 1)
        self.programs = self.erases = self.appends = 0

    def _restart(self, head, tail):
        self._sequence = head  # sequence number of the head, the block being written
        self._offset = self._size  # offset of the next frame in that block
        self._recorded = tail  # the tail according to the head's header; older blocks may be erased
        self._tail = tail  # older blocks hold no live records
        self._collected = 0  # leading pages of the tail block that hold no live records either
        self._walker = None
        self._found = None
        self._fill = 0  # size of the frame being built, including the block header if there is one

    def _load(self, head, tail, is_sure):
        if head - tail > self._blocks - 2:
            return False
        for sequence in range(tail, head):
            if self._block_header(self._block(sequence))[0] != sequence:
                return False
        pending = []
        pages = (head - tail + 1) * self._pages
        for key, at, size, location in self._walk(tail):
            if key > 0:
                pending.append((key, location if size >= 0 else None))
            elif key == _COMMIT:
                self._commit(pending)
                pending = []
            elif key == _BEGIN:
                pending = []  # drop the records of a transaction that a power cut interrupted
            elif key == _PAGE_END:
                if pages <= self._pages and (at > 0 or location == 0):
                    self._offset = location + at
                pages -= 1
                if pages == 0:
                    break
            elif pages > self._pages or self._is_followed(head, location, at) or not is_sure:
                return False
            else:
                # A power cut tore the last frame. Mark it as torn, and continue in the next page.
                self._page[:_FRAME] = bytes(_FRAME)
                try:
                    self._program(head, location + at, _FRAME)
                except JournalError:
                    self._failed = True  # the log is still readable; the first append will raise the error
        # A block's header is programmed with its first frame, so a valid first frame after a torn header is no damage.
        return not self._is_followed(head + 1, 0, _HEADER + 1)

    def _is_followed(self, sequence, offset, at):
        # Whether a valid frame follows this position in the block. If so, bad data here is damage, not a torn write.
        for page in range(offset, self._size, _PAGE):
            self._read(self._block(sequence), self._scan, page)
            for place in range(at, _PAGE):
                if self._scan[place] & 0xFC == _FLAGS and self._frame_size(place, sequence):
                    return True
            at = 0
        return False

    def is_steady(self):
        """Whether two reads of the whole region agree. On a weak supply they do not."""
        return self._sum() == self._sum()

    def _sum(self, first=0, count=0xFFFF):
        # Returns a CRC-32 of the pages in these blocks that are not erased, or 0 if all are erased.
        page = bytearray(_PAGE)
        erased = b"\xff" * _PAGE
        found = 0
        for at in range(first * self._pages, min(first + count, self._blocks) * self._pages):
            self._read(at // self._pages, page, at % self._pages * _PAGE)
            if page != erased:
                found = crc32(page, found)
        return found

    # Writing.

    # native
    def append(self, records):
        """Persists records, a list of (key, bytes or None): all of them or, on JournalError, none.

        If a key occurs several times, its last record wins. None deletes the key. Raises ValueError if a key is out of
        range or a value is too long, since that is a bug in a protocol and not a flash failure.
        """
        if self._failed:
            raise JournalError("a write failed, or weak supply")
        self._fill = 0
        latest = {}
        for key, value in records:
            if not 0 < key < 0x10000000 or (value is not None and len(value) > _LARGEST):
                raise ValueError("persist 0x%x: %d bytes, most %d" % (key, len(value or ""), _LARGEST))
            latest[key] = value
        need = 0
        for key in sorted(latest):
            if latest[key] is not None:
                need += len(latest[key]) + _LEAST
            elif key not in self._index:
                del latest[key]
        if need and self._live + need > self._capacity:  # old values must stay until the new ones are committed
            raise JournalError("full: %d bytes alive" % self._live)
        if latest:
            self._make_room(need)
            self._write(latest)
            self.appends += 1

    def maintain(self):
        """Erases a block in advance, when idle, so that append() need not. Returns False if none needs erasing."""
        free = self._blocks - (self._sequence - self._recorded + 1)
        if self._failed or self._clean >= min(_CLEAN_AHEAD, free):
            return False
        self._erase(self._sequence + 1 + self._clean)
        self._clean += 1
        return True

    def _commit(self, moved):
        for key, location in moved:
            old = self._index.pop(key, None)
            if old is not None:
                self._live -= (old & 1023) + _LEAST
            if location is not None:
                self._live += (location & 1023) + _LEAST
                self._index[key] = location

    def _lag(self):
        # Pages from the tail to the head.
        return (self._sequence - self._tail) * self._pages + self._offset // _PAGE - self._collected

    def _make_room(self, need):
        # Garbage collection normally piggybacks on appends. This catches up if that was not enough.
        limit = self._most_lag + self._pages // 4 - need // 200
        tries = 2 * self._blocks * self._pages
        while self._lag() > limit:
            tries -= 1
            if limit < 2 * self._pages or tries == 0:
                raise JournalError("full")
            self._collect((), None, limit)  # skipping dead records needs no write; after a boot there may be many
            if self._room() < _SPARE:
                self._advance()
            moved = []
            self._begin()
            self._collect((), moved, limit)
            if moved:
                self._end(_FIRST | _LAST)
                self._commit(moved)
            elif self._found is not None:
                key = self._found[0]  # larger than a page
                self._write({key: self.get(key)})

    def _collect(self, skip, moved, limit):
        # Copies live records from the tail into the frame being built, until it is full or the lag is down to `limit`.
        # Without a frame (moved is None), it only advances the tail to the first live record.
        while self._lag() > limit:
            if self._walker is None:
                self._walker = self._walk(self._tail)
            if self._found is None:
                self._found = next(self._walker)
            key, at, size, location = self._found
            if key == _PAGE_END:
                self._collected += 1
                if self._collected == self._pages:
                    self._collected = 0
                    self._tail += 1
            elif key == _BAD:
                self._spoilt(self._block(self._tail))
            elif size >= 0 and self._index.get(key) == location and key not in skip:
                head = _entry(key, size)
                if moved is None or at + size > _PAGE or len(head) + size > self._room():
                    return
                self._put(head)
                moved.append((key, self._location(size)))
                self._put(memoryview(self._scan)[at : at + size])
            self._found = None

    # native
    def _write(self, records):
        # Writes one transaction.
        need = _FRAME
        rows = []
        for key in sorted(records):
            value = records[key]
            size = -1 if value is None else len(value)
            head = _entry(key, size)
            rows.append((key, value, size, head))
            need += len(head) + max(size, 0)
        if self._room() < (need if need <= _PAGE - _HEADER else _SPARE):
            self._advance()
        flags = _FIRST
        moved = []
        self._begin()
        if need - _FRAME <= self._room():
            self._put_all(rows, moved)
            rows = ()
        for key, value, size, head in rows:
            if self._room() < len(head) + (1 if size > 0 else 0):
                self._put(bytes(self._room()))
                self._next(flags, 0)
                flags = 0
            self._put(head)
            moved.append((key, None if size < 0 else self._location(size)))
            at = 0
            while at < size:
                if self._room() == 0:
                    self._next(flags, size - at)
                    flags = 0
                count = min(size - at, self._room())
                self._put(memoryview(value)[at : at + count])
                at += count
        self._collect(records, moved, self._most_lag - (self._pages if self._room() < _SPARE else 0))
        self._end(flags | _LAST)
        self._commit(moved)

    # native
    def _put_all(self, rows, moved):
        # The fast path: most transactions fit into one frame.
        page = self._page
        fill = self._fill
        start = self._block(self._sequence) * self._size + self._offset
        for key, value, size, head in rows:
            end = fill + len(head)
            page[fill:end] = head
            fill = end
            if value is None:
                moved.append((key, None))
            else:
                moved.append((key, (start + fill) << 10 | size))
                page[fill : fill + size] = value
                fill += size
        self._fill = fill

    def _next(self, flags, rest):
        # Ends a frame that has filled its page, and continues in the next page.
        self._end(flags)
        self._advance()
        self._begin()
        self._put(struct.pack("<H", rest))

    def _room(self):
        return 0 if self._offset == self._size else _PAGE - self._offset % _PAGE - self._fill

    def _location(self, size):
        return (self._block(self._sequence) * self._size + self._offset + self._fill) << 10 | size

    def _put(self, data):
        end = self._fill + len(data)
        self._page[self._fill : end] = data
        self._fill = end

    def _begin(self):
        # A new block's header is programmed with its first frame.
        self._fill = _FRAME
        if self._offset == 0:
            struct.pack_into("<III", self._page, 0, _MAGIC, self._sequence, self._tail)
            struct.pack_into("<I", self._page, 12, crc32(memoryview(self._page)[:12]))
            self._header_tail = self._tail
            self._fill += _HEADER

    # native
    def _end(self, flags):
        start = _HEADER if self._offset == 0 else 0
        page = self._page
        view = memoryview(page)
        page[start] = _FLAGS | flags
        page[start + 1] = self._fill - start - _FRAME
        check = crc32(view[start + _FRAME : self._fill], crc32(view[start : start + 2], self._sequence))
        struct.pack_into("<I", page, start + 2, check)
        self._program(self._sequence, self._offset, self._fill)
        if start:
            self._recorded = self._header_tail
        self._offset += self._fill
        self._fill = 0

    # native
    def _program(self, sequence, offset, size):
        self._failed = True
        block = self._block(sequence)
        view = memoryview(self._page)[:size]
        found = bytearray(size)
        self._do(self._device.writeblocks, block, view, offset)
        self.programs += 1
        for _ in range(2):  # on a weak supply, a single read may look right by chance
            self._read(block, found, offset)
            if found != view:
                self._spoilt(block)
        self._failed = False

    def _spoilt(self, block):
        self._failed = True  # until it is opened again
        raise JournalError("flash damaged: block %d, or weak supply" % block)

    def _do(self, operation, *arguments):
        try:
            operation(*arguments)
        except OSError as error:
            raise JournalError("flash: %s" % error)

    def _advance(self):
        # Moves to the start of the next page or, after a block's last page, to an erased block.
        self._fill = 0
        self._offset += -self._offset % _PAGE
        if self._offset == self._size:
            following = self._sequence + 1
            if following - self._tail > self._blocks - 2 or following - self._recorded >= self._blocks:
                raise JournalError("full")
            if self._clean:
                self._clean -= 1
            else:
                self._erase(following)
            self._sequence = following
            self._offset = 0

    def _erase(self, sequence):
        block = self._block(sequence)
        self._do(self._device.ioctl, 6, block)
        self.erases += 1
        if self._sum(block, 1):  # a bit that was not erased would invalidate the log much later
            self._spoilt(block)
