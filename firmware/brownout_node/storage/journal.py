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
from ..core.boot_code import boot_only
from ..core.errors import JournalError

_PAGE = const(256)
_BLOCK_HEADER = const(16)  # size of a block's header
_FRAME_HEADER = const(6)  # size of a frame's header
_CONTINUATION_HEADER = const(2)  # size of a continuation frame's first field, the remaining length of a split value
_MIN_FRAME = const(8)  # no frame is shorter
_MAGIC = const(0x314C4A42)  # "BJL1"
_FRAME_MAGIC = const(0x58)
_FIRST = const(1)  # flag: the first frame of its transaction
_LAST = const(2)
_MAX_VALUE_BYTES = const(1000)  # maximum size of a value

_ERASE_AHEAD_BLOCKS = const(2)  # blocks kept erased ahead of the head
_SPARE_BYTES = const(80)  # less room than this in a page may be too little for the next append, so copies fill it

# Markers that _walk_records() yields in place of a key.
_PAGE_END = const(0)
_BEGIN = const(-1)
_COMMIT = const(-2)
_BAD = const(-3)


@boot_only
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
    header = bytearray()
    for number in (key, size + 1):
        while number > 127:
            header.append(number & 127 | 128)
            number >>= 7
        header.append(number)
    return header


class Journal:
    """The store, on a MicroPython block device (readblocks and writeblocks with offsets; ioctl 4, 5 and 6).

    blocks: the maximum number of blocks to use, which must be the same at each boot.
    index: an empty table to use in place of a dictionary; see compact_index.py.
    `condition` is the result of open(); `programs`, `erases` and `appends` count operations since then.
    """

    before_get = None  # if set, it is called before a value is read; one step may read a hundred

    @boot_only
    def __init__(self, device, blocks=0xFFFF, index=None):
        self._device = device
        # key -> location, which is the value's offset in the region << 10 | size
        self._index = {} if index is None else index
        self._read = device.readblocks
        self._blocks = min(device.ioctl(4, 0), blocks)
        self._size = device.ioctl(5, 0)
        if self._blocks < 6 or self._size % _PAGE or self._size < 2 * _PAGE:
            raise JournalError("the region needs 6 blocks of whole pages")
        # The log leaves some blocks free. Two are for writing. The others are a reserve, because each power cut during
        # garbage collection wastes a page and frees none; it takes as many such cuts in a row as they have pages to
        # fill the region.
        usable_blocks = self._blocks - max(4, self._blocks // 5)
        self._pages = self._size // _PAGE
        self._most_lag = usable_blocks * self._pages  # maximum distance from the tail to the head, in pages
        self._capacity = usable_blocks * self._size // 2  # maximum bytes of live data plus one transaction
        self._page = bytearray(_PAGE)  # the frame being built
        self._scan_page = bytearray(_PAGE)  # the page being read by _walk_records()
        self.condition = schema.JOURNAL_MISSING
        self.programs = self.erases = self.appends = 0

    # Reading.

    def get(self, key):
        """Returns a key's value, or None. Raises JournalError if the flash no longer holds what was written."""
        location = self._index.get(key)
        if location is None:
            return None
        if self.before_get is not None:
            self.before_get()
        size = location & 1023
        position = location >> 10
        out = bytearray(size)
        saved_page = self._scan_page  # saved, because _walk_records() may be in the middle of this page
        copied = 0
        while copied < size:
            start = position % _PAGE
            chunk_bytes = min(size - copied, _PAGE - start)
            # Verify and copy from the same read: on a weak supply, a second read may differ.
            page = self._scan_page = bytearray(_PAGE)
            block = position // self._size
            offset = position % self._size - start
            self._read(block, page, offset)
            frame_start = 0 if offset else _BLOCK_HEADER
            sequence = self._sequence - (self._block(self._sequence) - block) % self._blocks
            frame_size = self._frame_size(frame_start, sequence)
            while frame_size and frame_start + frame_size <= start:
                frame_start += frame_size
                frame_size = self._frame_size(frame_start, sequence)
            self._scan_page = saved_page
            if not frame_size:
                self._raise_damaged(block)
            out[copied : copied + chunk_bytes] = page[start : start + chunk_bytes]
            copied += chunk_bytes
            position += chunk_bytes + _FRAME_HEADER + _CONTINUATION_HEADER
            if position % self._size == _FRAME_HEADER + _CONTINUATION_HEADER:
                position = position % (self._blocks * self._size) + _BLOCK_HEADER
        return bytes(out)

    def keys(self, low, high):
        """The keys from `low` up to, not including, `high`, in order."""
        return sorted([key for key in self._index if low <= key < high])

    @boot_only
    def recent(self, pages):
        """The keys whose values are in the most recently written `pages` pages."""
        head_page = self._block(self._sequence) * self._pages + (self._offset - 1) // _PAGE
        total_pages = self._blocks * self._pages
        keys = []
        for key in self._index:
            if (head_page - (self._index.get(key) >> 10) // _PAGE) % total_pages < pages:
                keys.append(key)
        return keys

    def _block(self, sequence):
        return (sequence + self._block_shift) % self._blocks

    def _read_block_header(self, block):
        # Returns (sequence, tail), or (0, 0) if the block has no valid header.
        header = memoryview(self._scan_page)[:_BLOCK_HEADER]
        self._read(block, header, 0)
        magic, sequence, tail, crc = struct.unpack("<IIII", header)
        if magic == _MAGIC and crc == crc32(header[:12]) and 0 < tail <= sequence < 0x3FFFFFFF:
            return sequence, tail
        return 0, 0

    def _frame_size(self, start, sequence):
        # Returns the size of the frame at offset `start` of the scanned page, or 0 if there is no valid frame.
        page = self._scan_page
        if (
            start + _MIN_FRAME > _PAGE
            or page[start] & 0xFC != _FRAME_MAGIC
            or start + _FRAME_HEADER + page[start + 1] > _PAGE
        ):
            return 0
        end = start + _FRAME_HEADER + page[start + 1]
        view = memoryview(page)
        crc = crc32(view[start + _FRAME_HEADER : end], crc32(view[start : start + 2], sequence))
        return end - start if struct.unpack_from("<I", page, start + 2)[0] == crc else 0

    def _read_varint(self, offset):
        # Decodes a number in the scanned page, and sets self._number_end to the offset after it.
        value = shift = 0
        while True:
            byte = self._scan_page[offset]
            offset += 1
            value |= (byte & 127) << shift
            if byte < 128:
                self._number_end = offset
                return value
            shift += 7

    def _walk_records(self, sequence):
        # Yields (key, offset in the scanned page, size or -1, location) for each record from block `sequence` on, and
        # the markers above. For _PAGE_END and _BAD, the offset is where the data ends. The caller must stop the loop.
        erased = b"\xff" * _PAGE
        while True:
            block = self._block(sequence)
            saw_blank = False
            for page_start in range(0, self._size, _PAGE):
                self._read(block, self._scan_page, page_start)
                offset = start = _BLOCK_HEADER if page_start == 0 else 0
                while offset + _MIN_FRAME <= _PAGE:
                    if self._scan_page[offset:] == erased[offset:]:
                        saw_blank = saw_blank or offset == start
                        break
                    size = 0 if saw_blank else self._frame_size(offset, sequence)
                    if size == 0:
                        if self._scan_page[offset : offset + _FRAME_HEADER] != bytes(_FRAME_HEADER) or saw_blank:
                            yield _BAD, offset, 0, page_start
                        offset = _PAGE
                        break
                    end = offset + size
                    flags = self._scan_page[offset]
                    offset += _FRAME_HEADER
                    if flags & _FIRST:
                        yield _BEGIN, offset, 0, 0
                    else:
                        offset += _CONTINUATION_HEADER + (self._scan_page[offset] | self._scan_page[offset + 1] << 8)
                    while offset < end:
                        key = self._read_varint(offset)
                        offset = self._number_end
                        if key:
                            size = self._read_varint(offset) - 1
                            offset = self._number_end
                            yield key, offset, size, ((block * self._size + page_start + offset) << 10) + size
                            offset += max(size, 0)
                    if flags & _LAST:
                        yield _COMMIT, offset, 0, 0
                    offset = end
                yield _PAGE_END, (_PAGE if offset + _MIN_FRAME > _PAGE else offset), 0, page_start
            sequence += 1

    # Opening.

    def open(self, is_sure=False):
        """Reads the whole log and sets `condition`. If the log is not valid, the journal starts again, empty.

        Raises JournalError, and discards nothing, if reads of the flash are inconsistent, as they are on a weak supply.
        is_sure: internal; set for the second pass, which confirms that the log is torn or damaged.
        """
        self._index.clear()
        self._live = 0
        self._erased_ahead = 0  # blocks ahead of the head that this boot has erased
        self._failed = False
        self._block_shift = 0
        head = tail = 0
        for block in range(self._blocks):
            sequence, block_tail = self._read_block_header(block)
            if sequence > head:
                head = sequence
                tail = block_tail
                self._block_shift = block - sequence
        self._restart(head, tail)
        if head and self._load_index(head, tail, is_sure):
            self.condition = schema.JOURNAL_VALID
        else:
            self.condition = schema.JOURNAL_MISSING
            if head or self._blocks_checksum():
                self.condition = schema.JOURNAL_INVALID
                if not self.is_steady():
                    raise JournalError("weak supply")
                if not is_sure:
                    return self.open(True)
            self._index.clear()
            self._live = 0
            # Continue with sequence numbers far above any that damaged blocks may carry, and skip the block after the
            # head: erasing it, followed by a power cut before the new log begins, could make the old log look valid.
            head += 32 * self._blocks + 1
            self._restart(head, head + 1)
        self.programs = self.erases = self.appends = 0

    def _restart(self, head, tail):
        self._sequence = head  # sequence number of the head, the block being written
        self._offset = self._size  # offset of the next frame in that block
        self._recorded_tail = tail  # the tail according to the head's header; older blocks may be erased
        self._tail = tail  # older blocks hold no live records
        self._collected = 0  # leading pages of the tail block that hold no live records either
        self._tail_walker = None
        self._tail_record = None
        self._fill = 0  # size of the frame being built, including the block header if there is one

    def _load_index(self, head, tail, is_second_pass):
        if head - tail > self._blocks - 2:
            return False
        for sequence in range(tail, head):
            if self._read_block_header(self._block(sequence))[0] != sequence:
                return False
        pending = []
        pages = (head - tail + 1) * self._pages
        for key, offset, size, location in self._walk_records(tail):
            if key > 0:
                pending.append((key, location if size >= 0 else None))
            elif key == _COMMIT:
                self._commit(pending)
                pending = []
            elif key == _BEGIN:
                pending = []  # drop the records of a transaction that a power cut interrupted
            elif key == _PAGE_END:
                if pages <= self._pages and (offset > 0 or location == 0):
                    self._offset = location + offset
                pages -= 1
                if pages == 0:
                    break
            elif pages > self._pages or self._has_frame_after(head, location, offset) or not is_second_pass:
                return False
            else:
                # A power cut tore the last frame. Mark it as torn, and continue in the next page.
                self._page[:_FRAME_HEADER] = bytes(_FRAME_HEADER)
                try:
                    self._program_and_verify(head, location + offset, _FRAME_HEADER)
                except JournalError:
                    self._failed = True  # the log is still readable; the first append will raise the error
        # A block's header is programmed with its first frame, so a valid first frame after a torn header is no damage.
        return not self._has_frame_after(head + 1, 0, _BLOCK_HEADER + 1)

    def _has_frame_after(self, sequence, page_start, start):
        # Whether a valid frame follows this position in the block. If so, bad data here is damage, not a torn write.
        for page in range(page_start, self._size, _PAGE):
            self._read(self._block(sequence), self._scan_page, page)
            for position in range(start, _PAGE):
                if self._scan_page[position] & 0xFC == _FRAME_MAGIC and self._frame_size(position, sequence):
                    return True
            start = 0
        return False

    def is_steady(self):
        """Whether two reads of the whole region agree. On a weak supply they do not."""
        return self._blocks_checksum() == self._blocks_checksum()

    def _blocks_checksum(self, first_block=0, block_count=0xFFFF):
        # Returns a CRC-32 of the pages in these blocks that are not erased, or 0 if all are erased.
        page = bytearray(_PAGE)
        erased = b"\xff" * _PAGE
        crc = 0
        for page_number in range(first_block * self._pages, min(first_block + block_count, self._blocks) * self._pages):
            self._read(page_number // self._pages, page, page_number % self._pages * _PAGE)
            if page != erased:
                crc = crc32(page, crc)
        return crc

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
            if not 0 < key < 0x10000000 or (value is not None and len(value) > _MAX_VALUE_BYTES):
                raise ValueError("persist 0x%x: %d bytes, most %d" % (key, len(value or ""), _MAX_VALUE_BYTES))
            latest[key] = value
        needed_bytes = 0
        for key in sorted(latest):
            if latest[key] is not None:
                needed_bytes += len(latest[key]) + _MIN_FRAME
            elif self._index.get(key) is None:
                del latest[key]
        if needed_bytes and self._live + needed_bytes > self._capacity:  # old values stay until the commit
            raise JournalError("full: %d bytes alive" % self._live)
        if latest:
            self._reclaim_space(needed_bytes)
            self._write_transaction(latest)
            self.appends += 1

    def maintain(self):
        """Erases a block in advance, when idle, so that append() need not. Returns False if none needs erasing."""
        free_blocks = self._blocks - (self._sequence - self._recorded_tail + 1)
        if self._failed or self._erased_ahead >= min(_ERASE_AHEAD_BLOCKS, free_blocks):
            return False
        self._erase_block(self._sequence + 1 + self._erased_ahead)
        self._erased_ahead += 1
        return True

    def _commit(self, locations):
        for key, location in locations:
            old_location = self._index.pop(key, None)
            if old_location is not None:
                self._live -= (old_location & 1023) + _MIN_FRAME
            if location is not None:
                self._live += (location & 1023) + _MIN_FRAME
                self._index[key] = location

    def _lag_pages(self):
        # Pages from the tail to the head.
        return (self._sequence - self._tail) * self._pages + self._offset // _PAGE - self._collected

    def _reclaim_space(self, needed_bytes):
        # Garbage collection normally piggybacks on appends. This catches up if that was not enough.
        max_lag = self._most_lag + self._pages // 4 - needed_bytes // 200
        attempts_left = 2 * self._blocks * self._pages
        while self._lag_pages() > max_lag:
            attempts_left -= 1
            if max_lag < 2 * self._pages or attempts_left == 0:
                raise JournalError("full")
            self._collect((), None, max_lag)  # skipping dead records needs no write; a boot may find many
            if self._room() < _SPARE_BYTES:
                self._advance_to_next_page()
            locations = []
            self._start_frame()
            self._collect((), locations, max_lag)
            if locations:
                self._end(_FIRST | _LAST)
                self._commit(locations)
            elif self._tail_record is not None:
                key = self._tail_record[0]  # larger than a page
                self._write_transaction({key: self.get(key)})

    def _collect(self, skipped_keys, locations, max_lag):
        # Copies live records from the tail into the frame being built, until it is full or the lag is down to
        # `max_lag`. Without a frame (`locations` is None), it only advances the tail to the first live record.
        while self._lag_pages() > max_lag:
            if self._tail_walker is None:
                self._tail_walker = self._walk_records(self._tail)
            if self._tail_record is None:
                self._tail_record = next(self._tail_walker)
            key, offset, size, location = self._tail_record
            if key == _PAGE_END:
                self._collected += 1
                if self._collected == self._pages:
                    self._collected = 0
                    self._tail += 1
            elif key == _BAD:
                self._raise_damaged(self._block(self._tail))
            elif size >= 0 and self._index.get(key) == location and key not in skipped_keys:
                header = _entry(key, size)
                if locations is None or offset + size > _PAGE or len(header) + size > self._room():
                    return
                self._put_bytes(header)
                locations.append((key, self._next_location(size)))
                self._put_bytes(memoryview(self._scan_page)[offset : offset + size])
            self._tail_record = None

    # native
    def _write_transaction(self, records):
        needed_bytes = _FRAME_HEADER
        rows = []
        for key in sorted(records):
            value = records[key]
            size = -1 if value is None else len(value)
            header = _entry(key, size)
            rows.append((key, value, size, header))
            needed_bytes += len(header) + max(size, 0)
        if self._room() < (needed_bytes if needed_bytes <= _PAGE - _BLOCK_HEADER else _SPARE_BYTES):
            self._advance_to_next_page()
        flags = _FIRST
        locations = []
        self._start_frame()
        if needed_bytes - _FRAME_HEADER <= self._room():
            self._put_entries(rows, locations)
            rows = ()
        for key, value, size, header in rows:
            if self._room() < len(header) + (1 if size > 0 else 0):
                self._put_bytes(bytes(self._room()))
                self._continue_on_next_page(flags, 0)
                flags = 0
            self._put_bytes(header)
            locations.append((key, None if size < 0 else self._next_location(size)))
            written = 0
            while written < size:
                if self._room() == 0:
                    self._continue_on_next_page(flags, size - written)
                    flags = 0
                count = min(size - written, self._room())
                self._put_bytes(memoryview(value)[written : written + count])
                written += count
        self._collect(records, locations, self._most_lag - (self._pages if self._room() < _SPARE_BYTES else 0))
        self._end(flags | _LAST)
        self._commit(locations)

    # native
    def _put_entries(self, rows, locations):
        # The fast path: most transactions fit into one frame.
        page = self._page
        fill = self._fill
        start = self._block(self._sequence) * self._size + self._offset
        for key, value, size, header in rows:
            end = fill + len(header)
            page[fill:end] = header
            fill = end
            if value is None:
                locations.append((key, None))
            else:
                locations.append((key, (start + fill) << 10 | size))
                page[fill : fill + size] = value
                fill += size
        self._fill = fill

    def _continue_on_next_page(self, flags, remaining_bytes):
        # Ends a frame that has filled its page, and continues in the next page.
        self._end(flags)
        self._advance_to_next_page()
        self._start_frame()
        self._put_bytes(struct.pack("<H", remaining_bytes))

    def _room(self):
        return 0 if self._offset == self._size else _PAGE - self._offset % _PAGE - self._fill

    def _next_location(self, size):
        return (self._block(self._sequence) * self._size + self._offset + self._fill) << 10 | size

    def _put_bytes(self, data):
        end = self._fill + len(data)
        self._page[self._fill : end] = data
        self._fill = end

    def _start_frame(self):
        # A new block's header is programmed with its first frame.
        self._fill = _FRAME_HEADER
        if self._offset == 0:
            struct.pack_into("<III", self._page, 0, _MAGIC, self._sequence, self._tail)
            struct.pack_into("<I", self._page, 12, crc32(memoryview(self._page)[:12]))
            self._header_tail = self._tail
            self._fill += _BLOCK_HEADER

    # native
    def _end(self, flags):
        start = _BLOCK_HEADER if self._offset == 0 else 0
        page = self._page
        view = memoryview(page)
        page[start] = _FRAME_MAGIC | flags
        page[start + 1] = self._fill - start - _FRAME_HEADER
        crc = crc32(view[start + _FRAME_HEADER : self._fill], crc32(view[start : start + 2], self._sequence))
        struct.pack_into("<I", page, start + 2, crc)
        self._program_and_verify(self._sequence, self._offset, self._fill)
        if start:
            self._recorded_tail = self._header_tail
        self._offset += self._fill
        self._fill = 0

    # native
    def _program_and_verify(self, sequence, offset, size):
        self._failed = True
        block = self._block(sequence)
        view = memoryview(self._page)[:size]
        readback = bytearray(size)
        self._call_device(self._device.writeblocks, block, view, offset)
        self.programs += 1
        for _ in range(2):  # on a weak supply, a single read may look right by chance
            self._read(block, readback, offset)
            if readback != view:
                self._raise_damaged(block)
        self._failed = False

    def _raise_damaged(self, block):
        self._failed = True  # until it is opened again
        raise JournalError("flash damaged: block %d, or weak supply" % block)

    def _call_device(self, operation, *arguments):
        try:
            operation(*arguments)
        except OSError as error:
            raise JournalError("flash: %s" % error)

    def _advance_to_next_page(self):
        # Moves to the start of the next page or, after a block's last page, to an erased block.
        self._fill = 0
        self._offset += -self._offset % _PAGE
        if self._offset == self._size:
            next_sequence = self._sequence + 1
            if next_sequence - self._tail > self._blocks - 2 or next_sequence - self._recorded_tail >= self._blocks:
                raise JournalError("full")
            if self._erased_ahead:
                self._erased_ahead -= 1
            else:
                self._erase_block(next_sequence)
            self._sequence = next_sequence
            self._offset = 0

    def _erase_block(self, sequence):
        block = self._block(sequence)
        self._call_device(self._device.ioctl, 6, block)
        self.erases += 1
        if self._blocks_checksum(block, 1):  # a bit that was not erased would invalidate the log much later
            self._raise_damaged(block)
