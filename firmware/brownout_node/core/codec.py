"""Encodes and decodes messages, events and journal values as deterministic CBOR (RFC 8949), following schema.py.

Every value has exactly one encoding (the RFC's "core deterministic" one): shortest heads, definite lengths, no trailing
bytes. Any other input raises MessageError, and never another exception. However, fields that a later release has
appended to a message are skipped, so that boards with different firmware can work together. Encoding is as strict as
decoding, so a board never sends or stores data that it would refuse to read. A `[...]n` list is always a list of
tuples, even with one type: `[b]8` is [(b"..",), ..]. This file must not know what a message means.
"""

import struct

from . import schema
from .errors import MessageError

try:
    from micropython import const
except ImportError:
    const = int

_UNSIGNED = const(0x75)  # the type letters of the schema, as character codes
_SIGNED = const(0x69)
_BOOLEAN = const(0x6F)
_VALUE = const(0x76)
_DIGEST = const(0x64)
_BYTES = const(0x62)

# Minimum and maximum size in bytes of each string type: k, t, v, d, b.
_SIZES = {0x6B: (1, 32), 0x74: (0, 64), 0x76: (0, 64), 0x64: (8, 8), 0x62: (0, 400)}

_HEADER_FIELDS = const(6)
_MORE_FIELDS = const(4)  # the most fields that a later release may append to a message
_EVENT_HEADER_FIELDS = const(5)
_HEADER = b"uuuuuu"  # the types of a message's header fields

_specs = {}
messages = {}  # kind -> spec, cached from the tables below
_events = {}
_message_tables = [schema.MESSAGES]
_event_tables = [schema.EVENTS]


def learn(module):
    """Registers the MESSAGES and EVENTS of a protocol's module. This way a board holds only the rows that it uses."""
    for name, tables in (("MESSAGES", _message_tables), ("EVENTS", _event_tables)):
        rows = getattr(module, name, None)
        if rows is not None and rows not in tables:
            tables.append(rows)


# native
def pack(spec, fields):
    """Encodes `fields` as an array, given a spec without field names, such as "uu[kv]8"."""
    return pack_fields(_spec(spec), fields)


def unpack(spec, data):
    """Decodes the output of pack() into a tuple."""
    items = _spec(spec)
    return _finish(items, data, _start(data, len(items)), [])


# native
def encode_message(cluster, source, boot, sequence, kind, fields):
    """Encodes a protocol message of the given kind."""
    items = _row(messages, _message_tables, schema.HEADER, kind)
    data = pack_fields(items, (schema.VERSION, cluster, source, boot, sequence, kind) + tuple(fields))
    if len(data) > schema.MAX_MESSAGE:
        raise MessageError("kind %d: %d bytes, at most %d" % (kind, len(data), schema.MAX_MESSAGE))
    return data


# native
def decode_message(data):
    """Returns (cluster, source, boot, sequence, kind, fields), without the fields that a later release has added."""
    if not 0 < len(data) <= schema.MAX_MESSAGE:
        raise MessageError("%d bytes, 1 to %d are allowed" % (len(data), schema.MAX_MESSAGE))
    header = []
    try:
        at = read(_HEADER, data, 1, header)
    except IndexError:
        raise MessageError("truncated in the header")
    version, cluster, source, boot, sequence, kind = header
    if version != schema.VERSION:
        raise MessageError("version %d, only %d is known" % (version, schema.VERSION))
    items = _row(messages, _message_tables, schema.HEADER, kind)
    more = data[0] - (0x80 | len(items))
    if not 0 <= more <= _MORE_FIELDS or data[0] > 0x97:
        raise MessageError("0: not an array of %d" % len(items))
    return cluster, source, boot, sequence, kind, _finish(items[_HEADER_FIELDS:], data, at, [], more)


def more_fields(data, fields):
    """Returns how many fields a decoded message has beyond those that this release knows."""
    return (data[0] & 31) - _HEADER_FIELDS - len(fields)


# native
def encode_event(boot, sequence, now_ms, stamp, kind, fields):
    """Encodes a telemetry event of the given kind."""
    items = _row(_events, _event_tables, schema.EVENT_HEADER, kind)
    return pack_fields(items, (boot, sequence, now_ms, stamp, kind) + tuple(fields))


# Specs are built on first use. For each field a spec has the code of its type letter, or (limit, spec) for a list.


# native
def _spec(text):
    spec = _specs.get(text)
    if spec is None:
        spec = _specs[text] = _parse(text, 0)[0]
    return spec


# native
def _row(cache, tables, header, kind):
    spec = cache.get(kind)
    if spec is None:
        for table in tables:
            types = _types(table, kind)
            if types is not None:
                spec = cache[kind] = _parse(_bare(header) + types, 0)[0]
                return spec
        raise MessageError("unknown kind %d" % kind)
    return spec


def _types(rows, kind):
    # Returns a row's types, such as "uk[uu]4". On boards a table is one string, " 16:uk[uu]4 17:.. "; see slim.py.
    if isinstance(rows, str):
        found = rows.partition(" %d:" % kind)
        return found[2].split(" ")[0] if found[1] else None
    for row in rows:
        if row[0] == kind:
            return _bare(row[2])
    return None


def _bare(fields):
    return "".join([field.split(":")[1] for field in fields.split()])


def _parse(text, at):
    spec = []
    plain = 0
    while at < len(text) and text[at] != "]":
        if text[at] == "[":
            inner, at = _parse(text, at + 1)
            limit = 0
            while at + 1 < len(text) and text[at + 1].isdigit():
                at += 1
                limit = limit * 10 + int(text[at])
            spec.append((limit, inner))
        else:
            spec.append(ord(text[at]))
            plain += 1
        at += 1
    return (bytes(spec) if plain == len(spec) else tuple(spec)), at  # bytes take half the heap of a tuple


# Encoding.


def pack_fields(items, fields):
    # This and read() are public so that ports/quick.py can replace them with faster versions.
    out = bytearray()
    _write(items, fields, out)
    return bytes(out)


# native
def _head(out, major, number):
    if number < 24:
        out.append(major | number)
    elif number < 0x100:
        out.append(major | 24)
        out.append(number)
    elif number < 0x10000:
        out.append(major | 25)
        out.append(number >> 8)
        out.append(number & 255)
    elif number >> 32 == 0:
        out.extend(struct.pack(">BI", major | 26, number))
    else:
        out.extend(struct.pack(">BQ", major | 27, number))


# native
def _write(items, fields, out):
    # A busy board spends most of its time here and in read(). So common cases come first, and built-ins get local
    # names: looking up `type` and `int` takes longer than the rest of encoding a small number.
    type_of = type
    whole = int
    if not isinstance(fields, (tuple, list)) or len(fields) != len(items):
        raise MessageError("%d fields are needed: %s" % (len(items), type(fields)))
    out.append(0x80 | len(items))
    index = -1
    for item in items:
        index += 1
        value = fields[index]
        if item == _UNSIGNED or item == _SIGNED:
            if type_of(value) is not whole:
                raise MessageError("field %d: not an integer in range" % index)
            if 0 <= value < 24:  # the common case: the value fits into the head byte
                out.append(value)
            elif 0 < value < 0x10000:
                _head(out, 0, value)
            elif (value < 0 and item == _UNSIGNED) or abs(value) >> 63:
                raise MessageError("field %d: not an integer in range" % index)
            elif value < 0:
                _head(out, 0x20, -1 - value)
            else:
                _head(out, 0, value)
        elif value is None and (item == _VALUE or item == _DIGEST):
            out.append(0xF6)
        elif item == _DIGEST or item == _BYTES:
            least, most = _SIZES[item]
            if not isinstance(value, (bytes, bytearray)) or not least <= len(value) <= most:
                raise MessageError("field %d: not a string of %d to %d bytes" % (index, least, most))
            _head(out, 0x40, len(value))
            out.extend(value)
        elif item == _BOOLEAN:
            if value is not True and value is not False:
                raise MessageError("field %d: not a boolean" % index)
            out.append(0xF5 if value else 0xF4)
        elif isinstance(item, tuple):
            if not isinstance(value, (tuple, list)) or len(value) > item[0]:
                raise MessageError("field %d: not a list of at most %d" % (index, item[0]))
            _head(out, 0x80, len(value))
            for element in value:
                _write(item[1], element, out)
        else:
            _write_text(item, value, out, index)


def _write_text(item, value, out, index):
    least, most = _SIZES[item]
    data = None
    if isinstance(value, str):
        try:
            data = value.encode()
        except UnicodeError:
            raise MessageError("%d: not UTF-8" % index)
        _check_text(value, len(data), index)
    if data is None or not least <= len(data) <= most:
        raise MessageError("field %d: not a string of %d to %d bytes" % (index, least, most))
    _head(out, 0x60, len(data))
    out.extend(data)


def _check_text(text, size, at):
    # MicroPython accepts surrogates, overlong forms and code points beyond Unicode as text; CPython does not.
    if len(text) == size:
        return  # ASCII
    for character in text:
        code = ord(character)
        if 0xD800 <= code < 0xE000 or code > 0x10FFFF:
            break
        size -= 1 if code < 0x80 else 2 if code < 0x800 else 3 if code < 0x10000 else 4
    if size:
        raise MessageError("%d: not UTF-8" % at)


# Decoding.


def _start(data, count):
    # Fixed arrays are shorter than 24, so their head is one byte.
    if not len(data) or data[0] != 0x80 | count:
        raise MessageError("0: not an array of %d" % count)
    return 1


def _finish(items, data, at, out, more=0):
    try:
        at = read(items, data, at, out)
        if more:
            at = _skip(data, at, more)
    except IndexError:
        raise MessageError("truncated at %d" % len(data))
    if at != len(data):
        raise MessageError("%d: bytes after the end" % at)
    return tuple(out)


def _skip(data, at, left):
    # Skips `left` items. Later releases may add only simple types like the current ones: no maps, tags or floats.
    while left:
        left -= 1
        major = data[at] >> 5
        number = data[at] & 31
        at += 1
        if number > 27 or major == 5 or major == 6 or (major == 7 and number > 22):
            raise MessageError("%d: an item that no release has" % at)
        if number > 23:
            size = 1 << (number - 24)
            number = int.from_bytes(data[at : at + size], "big")
            at += size
        if major == 4:
            left += number
        elif major == 2 or major == 3:
            at += number
    if at > len(data):
        raise IndexError
    return at


# native
def read(items, data, at, out):
    # Appends one value per item to `out`, and returns the offset after them. Raises IndexError if `data` is truncated.
    for item in items:
        first = data[at]
        at += 1
        if first < 24 and item == _UNSIGNED:  # the common case
            out.append(first)
            continue
        number = first & 31
        if number > 23:
            if number > 27:
                raise MessageError("%d: reserved or indefinite length" % at)
            size = 1 << (number - 24)
            if size == 1:
                number = data[at]
            elif size == 2:
                number = data[at] << 8 | data[at + 1]
            else:
                if at + size > len(data):
                    raise IndexError
                number = int.from_bytes(data[at : at + size], "big")
            at += size
            if number < 24 or (size > 1 and number >> (size << 2) == 0):
                raise MessageError("%d: not the shortest form" % at)
        major = first >> 5
        if item == _UNSIGNED or item == _SIGNED:
            if major > 1 or (major and item == _UNSIGNED) or (number + major) >> 63:
                raise MessageError("%d: not an integer in range" % at)
            out.append(-1 - number if major else number)
        elif isinstance(item, tuple):
            if major != 4 or number > item[0]:
                raise MessageError("%d: not a list of at most %d" % (at, item[0]))
            at = _read_list(item[1], number, data, at, out)
        elif major == 7:
            if item == _BOOLEAN and (number == 20 or number == 21):
                out.append(number == 21)
            elif number == 22 and (item == _VALUE or item == _DIGEST):
                out.append(None)
            else:
                raise MessageError("%d: wrong type" % at)
        else:
            if item == _BOOLEAN or major != (2 if item == _BYTES or item == _DIGEST else 3):
                raise MessageError("%d: wrong type" % at)
            least, most = _SIZES[item]
            if not least <= number <= most:
                raise MessageError("%d: %d bytes, %d to %d are allowed" % (at, number, least, most))
            end = at + number
            if end > len(data):
                raise IndexError
            if major == 2:
                out.append(bytes(data[at:end]))
            else:
                out.append(_read_text(data[at:end], at))
            at = end
    return at


# native
def _read_list(items, count, data, at, out):
    rows = []
    head = 0x80 | len(items)
    while count:
        if data[at] != head:
            raise MessageError("%d: not an array of %d" % (at, len(items)))
        row = []
        at = read(items, data, at + 1, row)
        rows.append(tuple(row))
        count -= 1
    out.append(rows)
    return at


def _read_text(raw, at):
    try:
        text = str(raw, "utf-8")
    except UnicodeError:
        raise MessageError("%d: not UTF-8" % at)
    _check_text(text, len(raw), at)
    return text
