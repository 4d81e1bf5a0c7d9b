"""Encodes and decodes messages, events and journal values as deterministic CBOR (RFC 8949), following schema.py.

Every value has exactly one encoding (the RFC's "core deterministic" one): shortest heads, definite lengths, no trailing
bytes. Any other input raises MessageError, and never another exception. However, fields that a later release has
appended to a message are skipped, so that boards with different firmware can work together. Encoding is as strict as
decoding, so a board never sends or stores data that it would refuse to read. A `[...]n` list is always a list of
tuples, even with one type: `[b]8` is [(b"..",), ..]. A float always has 32 bits, as on most boards. This file must not
know what a message means.
"""

import struct

from . import schema
from .boot_code import boot_only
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
_FLOAT = const(0x66)

# Minimum and maximum size in bytes of each string type: k, t, v, d, b.
_SIZES = {0x6B: (1, 32), 0x74: (0, 64), 0x76: (0, 64), 0x64: (8, 8), 0x62: (0, 400)}

_HEADER_FIELDS = const(6)
_MAX_EXTRA_FIELDS = const(4)  # the most fields that a later release may append to a message
_EVENT_HEADER_FIELDS = const(5)
_HEADER_SPEC = b"uuuuuu"  # the types of a message's header fields

_spec_cache = {}
messages = {}  # kind -> spec, cached from the tables below
_events = {}
_message_tables = [schema.MESSAGES]
_event_tables = [schema.EVENTS]


@boot_only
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


# native
def unpack(spec, data):
    """Decodes the output of pack() into a tuple."""
    parsed_spec = _spec(spec)
    return _read_to_end(parsed_spec, data, _read_array_head(data, len(parsed_spec)), [])


# native
def encode_message(cluster, source, boot, sequence, kind, fields):
    """Encodes a protocol message of the given kind."""
    spec = _spec_for_kind(messages, _message_tables, schema.HEADER, kind)
    data = pack_fields(spec, (schema.VERSION, cluster, source, boot, sequence, kind) + tuple(fields))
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
        offset = read(_HEADER_SPEC, data, 1, header)
    except IndexError:
        raise MessageError("truncated in the header")
    version, cluster, source, boot, sequence, kind = header
    if version != schema.VERSION:
        raise MessageError("version %d, only %d is known" % (version, schema.VERSION))
    spec = _spec_for_kind(messages, _message_tables, schema.HEADER, kind)
    extra_count = data[0] - (0x80 | len(spec))
    if not 0 <= extra_count <= _MAX_EXTRA_FIELDS or data[0] > 0x97:
        raise MessageError("0: not an array of %d" % len(spec))
    return cluster, source, boot, sequence, kind, _read_to_end(spec[_HEADER_FIELDS:], data, offset, [], extra_count)


def more_fields(data, fields):
    """Returns how many fields a decoded message has beyond those that this release knows."""
    return (data[0] & 31) - _HEADER_FIELDS - len(fields)


# native
def encode_event(boot, sequence, now_ms, stamp, kind, fields):
    """Encodes a telemetry event of the given kind."""
    spec = _spec_for_kind(_events, _event_tables, schema.EVENT_HEADER, kind)
    return pack_fields(spec, (boot, sequence, now_ms, stamp, kind) + tuple(fields))


# Specs are built on first use. For each field a spec has the code of its type letter, or (limit, spec) for a list.


# native
def _spec(text):
    spec = _spec_cache.get(text)
    if spec is None:
        spec = _spec_cache[text] = _parse_spec(text, 0)[0]
    return spec


# native
def _spec_for_kind(cache, tables, header, kind):
    spec = cache.get(kind)
    if spec is None:
        for table in tables:
            types = _types(table, kind)
            if types is not None:
                spec = cache[kind] = _parse_spec(_strip_field_names(header) + types, 0)[0]
                return spec
        raise MessageError("unknown kind %d" % kind)
    return spec


def _types(rows, kind):
    # Returns a row's types, such as "uk[uu]4". On boards a table is one string, " 16:uk[uu]4 17:.. "; see
    # strip_schema.py.
    if isinstance(rows, str):
        parts = rows.partition(" %d:" % kind)
        return parts[2].split(" ")[0] if parts[1] else None
    for row in rows:
        if row[0] == kind:
            return _strip_field_names(row[2])
    return None


def _strip_field_names(fields):
    return "".join([field.split(":")[1] for field in fields.split()])


def _parse_spec(text, offset):
    spec = []
    scalar_count = 0
    while offset < len(text) and text[offset] != "]":
        if text[offset] == "[":
            row_spec, offset = _parse_spec(text, offset + 1)
            max_rows = 0
            while offset + 1 < len(text) and text[offset + 1].isdigit():
                offset += 1
                max_rows = max_rows * 10 + int(text[offset])
            spec.append((max_rows, row_spec))
        else:
            spec.append(ord(text[offset]))
            scalar_count += 1
        offset += 1
    return (bytes(spec) if scalar_count == len(spec) else tuple(spec)), offset  # bytes take half the heap of a tuple


# Encoding.


def pack_fields(items, fields):
    # This and read() are public so that ports/quick.py can replace them with faster versions.
    out = bytearray()
    _write_array(items, fields, out)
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
def _write_array(spec, fields, out):
    # A busy board spends most of its time here and in read(). So common cases come first, and built-ins get local
    # names: looking up `type` and `int` takes longer than the rest of encoding a small number.
    type_of = type
    int_type = int
    if not isinstance(fields, (tuple, list)) or len(fields) != len(spec):
        raise MessageError("%d fields are needed: %s" % (len(spec), type(fields)))
    out.append(0x80 | len(spec))
    index = -1
    for field_type in spec:
        index += 1
        value = fields[index]
        if field_type == _UNSIGNED or field_type == _SIGNED:
            if type_of(value) is not int_type:
                raise MessageError("field %d: not an integer in range" % index)
            if 0 <= value < 24:  # the common case: the value fits into the head byte
                out.append(value)
            elif 0 < value < 0x10000:
                _head(out, 0, value)
            elif (value < 0 and field_type == _UNSIGNED) or abs(value) >> 63:
                raise MessageError("field %d: not an integer in range" % index)
            elif value < 0:
                _head(out, 0x20, -1 - value)
            else:
                _head(out, 0, value)
        elif value is None and (field_type == _VALUE or field_type == _DIGEST):
            out.append(0xF6)
        elif field_type == _DIGEST or field_type == _BYTES:
            min_size, max_size = _SIZES[field_type]
            if not isinstance(value, (bytes, bytearray)) or not min_size <= len(value) <= max_size:
                raise MessageError("field %d: not a string of %d to %d bytes" % (index, min_size, max_size))
            _head(out, 0x40, len(value))
            out.extend(value)
        elif field_type == _BOOLEAN:
            if value is not True and value is not False:
                raise MessageError("field %d: not a boolean" % index)
            out.append(0xF5 if value else 0xF4)
        elif field_type == _FLOAT:
            if not isinstance(value, (int, float)):
                raise MessageError("field %d: not a number" % index)
            # CPython refuses to round a large number to infinity, as MicroPython does.
            out.extend(struct.pack(">Bf", 0xFA, value * 1e300 if abs(value) > 3.4028235e38 else value))
        elif isinstance(field_type, tuple):
            if not isinstance(value, (tuple, list)) or len(value) > field_type[0]:
                raise MessageError("field %d: not a list of at most %d" % (index, field_type[0]))
            _head(out, 0x80, len(value))
            for row in value:
                _write_array(field_type[1], row, out)
        else:
            _write_text(field_type, value, out, index)


def _write_text(field_type, value, out, index):
    min_size, max_size = _SIZES[field_type]
    data = None
    if isinstance(value, str):
        try:
            data = value.encode()
        except UnicodeError:
            raise MessageError("%d: not UTF-8" % index)
        _validate_utf8(value, len(data), index)
    if data is None or not min_size <= len(data) <= max_size:
        raise MessageError("field %d: not a string of %d to %d bytes" % (index, min_size, max_size))
    _head(out, 0x60, len(data))
    out.extend(data)


def _validate_utf8(text, size, position):
    # MicroPython accepts surrogates, overlong forms and code points beyond Unicode as text; CPython does not.
    if len(text) == size:
        return  # ASCII
    for character in text:
        code_point = ord(character)
        if 0xD800 <= code_point < 0xE000 or code_point > 0x10FFFF:
            break
        size -= 1 if code_point < 0x80 else 2 if code_point < 0x800 else 3 if code_point < 0x10000 else 4
    if size:
        raise MessageError("%d: not UTF-8" % position)


# Decoding.


def _read_array_head(data, field_count):
    # Fixed arrays are shorter than 24, so their head is one byte.
    if not len(data) or data[0] != 0x80 | field_count:
        raise MessageError("0: not an array of %d" % field_count)
    return 1


def _read_to_end(spec, data, offset, out, extra_count=0):
    try:
        offset = read(spec, data, offset, out)
        if extra_count:
            offset = _skip_items(data, offset, extra_count)
    except IndexError:
        raise MessageError("truncated at %d" % len(data))
    if offset != len(data):
        raise MessageError("%d: bytes after the end" % offset)
    return tuple(out)


def _skip_items(data, offset, remaining_count):
    # Later releases may add only simple types like the current ones: no maps, tags or floats.
    while remaining_count:
        remaining_count -= 1
        major = data[offset] >> 5
        number = data[offset] & 31
        offset += 1
        if number > 27 or major == 5 or major == 6 or (major == 7 and number > 22):
            raise MessageError("%d: an item that no release has" % offset)
        if number > 23:
            size = 1 << (number - 24)
            number = int.from_bytes(data[offset : offset + size], "big")
            offset += size
        if major == 4:
            remaining_count += number
        elif major == 2 or major == 3:
            offset += number
    if offset > len(data):
        raise IndexError
    return offset


# native
def read(items, data, at, out):
    # Appends one value per item to `out`, and returns the offset after them. Raises IndexError if `data` is truncated.
    for field_type in items:
        head = data[at]
        at += 1
        if head < 24 and field_type == _UNSIGNED:  # the common case
            out.append(head)
            continue
        if field_type == _FLOAT and head == 0xFA and at + 4 <= len(data):
            out.append(struct.unpack_from(">f", data, at)[0])
            at += 4
            continue
        number = head & 31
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
        major = head >> 5
        if field_type == _UNSIGNED or field_type == _SIGNED:
            if major > 1 or (major and field_type == _UNSIGNED) or (number + major) >> 63:
                raise MessageError("%d: not an integer in range" % at)
            out.append(-1 - number if major else number)
        elif isinstance(field_type, tuple):
            if major != 4 or number > field_type[0]:
                raise MessageError("%d: not a list of at most %d" % (at, field_type[0]))
            at = _read_list(field_type[1], number, data, at, out)
        elif major == 7:
            if field_type == _BOOLEAN and (number == 20 or number == 21):
                out.append(number == 21)
            elif number == 22 and (field_type == _VALUE or field_type == _DIGEST):
                out.append(None)
            else:
                raise MessageError("%d: wrong type" % at)
        else:
            if field_type not in _SIZES or major != (2 if field_type == _BYTES or field_type == _DIGEST else 3):
                raise MessageError("%d: wrong type" % at)
            min_size, max_size = _SIZES[field_type]
            if not min_size <= number <= max_size:
                raise MessageError("%d: %d bytes, %d to %d are allowed" % (at, number, min_size, max_size))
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
def _read_list(row_spec, row_count, data, offset, out):
    rows = []
    head = 0x80 | len(row_spec)
    while row_count:
        if data[offset] != head:
            raise MessageError("%d: not an array of %d" % (offset, len(row_spec)))
        row = []
        offset = read(row_spec, data, offset + 1, row)
        rows.append(tuple(row))
        row_count -= 1
    out.append(rows)
    return offset


def _read_text(raw, offset):
    try:
        text = str(raw, "utf-8")
    except UnicodeError:
        raise MessageError("%d: not UTF-8" % offset)
    _validate_utf8(text, len(raw), offset)
    return text
