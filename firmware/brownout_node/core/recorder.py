"""The flight recorder: a node that records its inputs, so that the host can replay them on the same code.

RecordedNode replaces Node if the configuration sets `flight`. Each input becomes an entry of a few bytes. The entries
of one boot form a stream, which goes to the host in pieces, as FLIGHT events. Entries only identify messages, because
the host captures their contents at the broker. Rejected messages are recorded in full, since the host may lack them.

To let a replay detect a difference, the stream also holds checksums: a running CRC-32 of all outputs, and now and then
a CRC-32 of one protocol's state. The stream depends on the inputs alone, so a correct replay produces the same bytes.
Recording must not change what the node does: it draws no random number and takes no timestamp from the logical clock.

Most messages are NEXT entries. These identify a message by the distance from its sequence number to that of the
previous message from the same boot of the same board; its content goes into the running CRC-32. A HEARD entry, with the
message's own CRC-32, is used where that is ambiguous: for the first message of a boot, reordered or duplicated ones,
those from the host, and all messages if `adversary` is loaded, which gives two messages the same number.

An entry begins with one byte: its kind (2 bits), whether it is the first of its step (1 bit), and the milliseconds
since the previous entry (5 bits; 31 means that a number with the remainder follows). Then comes, by kind:

    TICK     nothing
    HEARD    source + 2 as a number (0 is the host), then the CRC-32 of the message
    NEXT     one number: (distance - 1) * (highest board id + 1) + source
    OTHER    one byte that says which of these it is, then its data:
             REFUSED  source + 2, size and bytes of a rejected message, or of the empty one for a link that came up
             EMITTED  nothing; the board's event loop, not a protocol, emitted an event
             STATE    CRC-32 of the state of one protocol or of the clock
             OUTPUT   the running CRC-32
             STORED   size and bytes of what stored_state() returns
             BACK     milliseconds by which the time went backwards

Once a piece has been left out, or the stream has VALUES_AT bytes, the rest of the boot cannot be replayed. So that the
next boot can, the recorder then sends the journal instead: every value once, and each again when it changes. These
pieces have offsets from VALUES_AT on, and hold parts of values: key, offset in the value and size as numbers, then the
bytes.

Numbers are varints (7 bits per byte, low bits first). CRCs are big-endian.
"""

import struct
from binascii import crc32

from . import codec, const, schema
from .node import Node

TICK = const(0)
HEARD = const(1)
OTHER = const(2)
NEXT = const(3)
FIRST = const(4)
REFUSED = const(0)
EMITTED = const(1)
STATE = const(2)
OUTPUT = const(3)
STORED = const(4)
BACK = const(5)
VALUES_AT = const(0x30000000)
_VALUE_PART_BYTES = const(180)

_DELAY_ESCAPE_MS = const(31)  # a delay of this many milliseconds or more does not fit into an entry's first byte
_BATCH_BYTES = const(320)  # entries are sent once this many bytes have collected
_MAX_CHUNK_BYTES = const(380)  # per FLIGHT event
_MAX_WAIT_MS = const(250)  # entries wait at most this long, because a power cut loses those that were not sent
_TICKS_PER_STATE_ENTRY = const(8)  # ticks between two STATE entries; protocols take turns
# A power cut loses the last entries, so the host does not know the last writes to the journal. Each boot therefore
# reports the values in the newest _RECENT_PAGE_COUNT pages. For that to be enough, entries are sent after at most
# _MAX_PAGES written pages; the difference covers entries that are still on their way.
_RECENT_PAGE_COUNT = const(16)
_MAX_PAGES = const(10)
_PAGE_BYTES = const(200)  # roughly how many bytes of values a page of the journal holds


def width_of(config):
    """The factor in NEXT entries: the highest board id + 1. It is 0 if this configuration cannot use such entries."""
    return 0 if "adversary" in config.protocols else 1 + max([row[0] for row in config.roster])


def put_number(out, number):
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    out.append(number)


_NUMBER_BUFFER = bytearray(8)


def fold(values, crc, seen):
    """Extends `crc` over these values and all that they refer to, except functions. Every Python gives the same result.

    An object's fields are taken in alphabetical order, and their names are left out: the build shortens names, but
    keeps their order. seen: objects to skip. Each visited object is added to it.
    """
    for value in values:
        value_type = type(value)
        if value_type is int and -1 <= value >> 62 <= 0:  # the common case, without allocating a string
            struct.pack_into(">q", _NUMBER_BUFFER, 0, value)
            crc = crc32(_NUMBER_BUFFER, crc)
        elif value is None:
            crc = crc32(b"-", crc)
        elif value_type is tuple or value_type is list:
            crc = fold(value, crc32(b"(", crc), seen)
        elif value_type is bytes or value_type is bytearray:
            crc = crc32(value, crc)
        elif value_type is dict:
            keys_and_values = []
            for key in sorted(value):
                keys_and_values.append(key)
                keys_and_values.append(value[key])
            crc = fold(keys_and_values, crc32(b"{", crc), seen)
        elif value_type is str:
            crc = crc32(value.encode(), crc)
        elif value_type is int or value_type is bool:
            crc = crc32(str(value).encode(), crc)
        elif value_type is set:
            crc = fold(sorted(value), crc32(b"(", crc), seen)
        elif not callable(value) and hasattr(value, "__dict__") and not [1 for other in seen if other is value]:
            seen.append(value)
            fields = value.__dict__
            crc = fold([fields[name] for name in sorted(fields)], crc32(b".", crc), seen)
    return crc


def stored_state(stored, entropy):
    """Encodes what a board boots from: the journal's condition, the entropy, a CRC-32 of all records, keys and values.

    Each key is stored as its distance from the previous one. Only the values in the journal's newest pages follow, as
    (index of the key, size, value). The host knows the others from replaying the previous boot.
    """
    out = bytearray()
    put_number(out, stored.condition)
    put_number(out, entropy)
    keys = stored.keys(0, 0x10000000)
    recent_keys = set(stored.recent(_RECENT_PAGE_COUNT))
    recent_values = bytearray()
    crc = previous_key = index = 0
    for key in keys:
        value = stored.get(key)
        crc = crc32(value, crc32(struct.pack(">I", key), crc))
        if key in recent_keys:
            put_number(recent_values, index)
            put_number(recent_values, len(value))
            recent_values += value
        index += 1
    out += struct.pack(">I", crc)
    put_number(out, len(keys))
    for key in keys:
        put_number(out, key - previous_key)
        previous_key = key
    put_number(out, len(recent_keys))
    return out + recent_values


class RecordedNode(Node):
    """A Node that records its inputs.

    `output` is the running CRC-32 of all records and messages that it produced, and of the messages in NEXT entries.
    """

    def __init__(self, config, stored, about, entropy=0):
        self._is_handling_input = True  # while the node handles an input; a replay emits the same events by itself
        self._stream = bytearray()
        self._sent_bytes = 0  # bytes of the stream that were sent
        self._last_entry_ms = self._batch_start_ms = 0
        self._is_new_step = True  # the next entry is the first of a step
        self._tick_count = self._state_entry_count = 0
        self._pages = 0  # journal pages written since entries were last sent
        self._unsent_keys = None  # a set, once it sends the journal instead of its inputs
        self.output = 0
        self._source_radix = width_of(config)
        self._last_boots = {}  # board -> boot number in its last message
        self._last_sequences = {}  # board -> sequence number of its last message
        self.on_state = None  # for the host's replay: called with (target, CRC-32) at each STATE entry
        state = self.snapshot(stored, entropy)
        Node.__init__(self, config, stored, about, entropy)
        self._start_entry(OTHER, 0, STORED)
        put_number(self._stream, len(state))
        self._stream += state
        self._batch_start_ms = -_MAX_WAIT_MS  # send this first entry at once
        self._is_handling_input = False

    def snapshot(self, stored, entropy):
        """The data of the STORED entry."""
        return stored_state(stored, entropy)

    def _start_entry(self, kind, now_ms, number=-1):
        # Begins an entry: appends its first byte, the delay and, if given, its first number.
        stream = self._stream
        if not stream:
            self._batch_start_ms = now_ms
        delay_ms = now_ms - self._last_entry_ms
        self._last_entry_ms = now_ms
        if delay_ms < 0:
            stream.append(OTHER)
            stream.append(BACK)
            put_number(stream, -delay_ms)
            delay_ms = 0
        if self._is_new_step:
            self._is_new_step = False
            kind |= FIRST
        if delay_ms < _DELAY_ESCAPE_MS:
            stream.append(kind | delay_ms << 3)
        else:
            stream.append(kind | _DELAY_ESCAPE_MS << 3)
            put_number(stream, delay_ms - _DELAY_ESCAPE_MS)
        if number > 127:
            put_number(stream, number)
        elif number >= 0:
            stream.append(number)

    def receive(self, source, data, now_ms):
        rejected_before = self.rejected
        self._is_handling_input = True
        Node.receive(self, source, data, now_ms)
        self._is_handling_input = False
        if self.rejected != rejected_before or not data:
            self._start_entry(OTHER, now_ms, REFUSED)
            stream = self._stream
            put_number(stream, source + 2)
            put_number(stream, len(data))
            stream += data
            return
        if 0 < source < self._source_radix:
            # The distance to the previous message of that boot. Only a positive one identifies this message.
            boot = self.heard_boot
            sequence = self._heard_sequence
            distance = sequence - self._last_sequences[source] if self._last_boots.get(source) == boot else 0
            self._last_boots[source] = boot
            self._last_sequences[source] = sequence
            if distance > 0:
                self._start_entry(NEXT, now_ms, (distance - 1) * self._source_radix + source)
                self.output = crc32(data, self.output)
                return
        self._start_entry(HEARD, now_ms, source + 2)
        self._stream += struct.pack(">I", crc32(data))

    def tick(self, now_ms):
        self._is_handling_input = True
        Node.tick(self, now_ms)
        self._is_handling_input = False
        self._start_entry(TICK, now_ms)
        self._tick_count += 1
        if self._tick_count == _TICKS_PER_STATE_ENTRY:
            self._tick_count = 0
            self._record_state_checksum()

    def _record_state_checksum(self):
        targets = self.targets()
        target = targets[self._state_entry_count % len(targets)]
        self._state_entry_count += 1
        crc = self.state_of(target)
        self._start_entry(OTHER, self._last_entry_ms, STATE)
        self._stream += struct.pack(">I", crc)
        if self.on_state is not None:
            self.on_state(target, crc)

    def targets(self):
        """The objects that STATE entries cover, in turn: the protocols and the clock."""
        return self.protocols + [self.clock]

    def state_of(self, target):
        """The CRC-32 of all fields of one target, without the other targets and what they share."""
        others = [other for other in self.targets() if other is not target]
        return fold((target,), 0, [self, self.config, self._stored] + others)

    def emit(self, kind, fields):
        if not self._is_handling_input:
            self._start_entry(OTHER, self._last_entry_ms, EMITTED)
            if kind == schema.LEFT_OUT and schema.FLIGHT in [fields[0][at] for at in range(2, len(fields[0]), 3)]:
                self._unsent_keys = set(self._stored.keys(0, 0x10000000))
        Node.emit(self, kind, fields)

    def take_ready(self):
        stream = self._stream
        if stream and (
            len(stream) >= _BATCH_BYTES
            or self._last_entry_ms - self._batch_start_ms >= _MAX_WAIT_MS
            or self._pages >= _MAX_PAGES
        ):
            self._flush_entries()
        self._is_new_step = True
        ready = Node.take_ready(self)
        if ready is not None:
            crc = self.output
            if ready[0]:
                size = _PAGE_BYTES
                for key, value in ready[0]:
                    crc = crc32(value or b"-", crc ^ key)
                    size += len(value or b"")
                    if self._unsent_keys is not None:
                        self._unsent_keys.add(key)
                self._pages += size // _PAGE_BYTES
            for to, data in ready[1]:
                crc = crc32(data, crc ^ (to + 2))
            self.output = crc
        return ready

    def _flush_entries(self):
        # Sends the collected entries. The OUTPUT entry at their end covers all steps before the current one.
        stream = self._stream
        self._start_entry(OTHER, self._last_entry_ms, OUTPUT)
        stream += struct.pack(">I", self.output)
        self._stream = bytearray()
        self._pages = 0
        if self._unsent_keys is None and self._sent_bytes + len(stream) >= VALUES_AT:
            self._unsent_keys = set(self._stored.keys(0, 0x10000000))
        if self._unsent_keys is not None:
            return self._send_values()
        for offset in range(0, len(stream), _MAX_CHUNK_BYTES):
            chunk = bytes(stream[offset : offset + _MAX_CHUNK_BYTES])
            self.leave(self._sent_bytes, chunk)
            self._sent_bytes += len(chunk)

    def _send_values(self):
        # About two full pieces at a time, so that the ring has room for them.
        keys = self._unsent_keys
        limit = self._sent_bytes + 2 * _MAX_CHUNK_BYTES
        piece = bytearray()
        while keys and (piece or self._sent_bytes < limit):
            key = keys.pop()
            value = self._stored.get(key) or b""
            for offset in range(0, len(value) + 1, _VALUE_PART_BYTES):
                part = value[offset : offset + _VALUE_PART_BYTES]
                for number in (key, offset, len(part)):
                    put_number(piece, number)
                piece += part
                if len(piece) > _VALUE_PART_BYTES or not keys:
                    self.leave(VALUES_AT + self._sent_bytes, bytes(piece))
                    self._sent_bytes += len(piece)
                    piece = bytearray()

    def leave(self, at, piece):
        """Emits a piece of the stream as a FLIGHT event. `at` is its offset in the stream."""
        self._event_sequence += 1
        header = (self.boot, self._event_sequence, self.now_ms, self.clock._last)  # clock.now() would advance it
        self._events.append(codec.encode_event(*header, schema.FLIGHT, (at, piece)))
