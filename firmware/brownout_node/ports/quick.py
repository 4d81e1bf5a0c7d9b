"""The codec's inner loops in machine code, for chips on which Python takes 8 us to examine one byte.

They handle the simple cases: integers, bytes and short ASCII text. Everything else falls back to the codec's own
functions: lists, errors and long values. Must not accept or produce anything that the codec would not.
"""

from struct import unpack_from

from ..core import codec, const

_BUFFER_BYTES = const(512)
_buffer = bytearray(_BUFFER_BYTES)  # output buffer for encoding
_slice_formats = ["%ds" % size for size in range(129)]  # machine code has no slices
_none = None  # in machine code, a literal None is not an object
_layout_samples = (None, b"12345678", 0x123456789ABC)  # samples of the memory layout of these types
_slow_pack = codec.pack_fields
_slow_read = codec.read
_slow_decode = codec.decode_message
_field_types = {}  # message kind -> the types of its fields after the header


def ptr8(data):  # stands in for viper's byte pointer unless this is compiled (see the host's build.py)
    return data.encode() if isinstance(data, str) else data


ptr32 = int  # likewise for 32-bit words; the layouts assumed here hold only on chips


# viper
def read(items, data, at: int, out) -> int:
    """codec.read()"""
    if type(items) is not bytes or type(data) is not bytes:
        return int(_slow_read(items, data, at, out))
    spec = ptr8(items)
    source = ptr8(data)
    size = int(len(data))
    field_count = int(len(items))
    append = out.append
    index = 0
    while index < field_count:
        letter = spec[index]
        index += 1
        start = at
        number = -1
        major = 0
        if at < size:
            major = source[at] >> 5
            number = source[at] & 31
            at += 1
            if number == 24 and at < size and source[at] > 23:
                number = source[at]
                at += 1
            elif number == 25 and at + 1 < size and source[at]:
                number = source[at] << 8 | source[at + 1]
                at += 2
            elif number > 23:
                number = -1
        if number >= 0:
            if major == 0:
                if letter == 0x75 or letter == 0x69:
                    append(number)
                    continue
            elif major == 1:
                if letter == 0x69:
                    append(-1 - number)
                    continue
            elif major == 7:
                if number == 22 and (letter == 0x76 or letter == 0x64):
                    append(_none)
                    continue
            elif number <= 128 and at + number <= size:
                if major == 2:
                    if letter == 0x62 or (letter == 0x64 and number == 8):
                        append(unpack_from(_slice_formats[number], data, at)[0])
                        at += number
                        continue
                elif major == 3 and number <= 32 and (letter == 0x76 or letter == 0x74 or (letter == 0x6B and number)):
                    end = at
                    while end < at + number and source[end] < 128:
                        end += 1
                    if end == at + number:
                        append(str(unpack_from(_slice_formats[number], data, at)[0], "utf-8"))
                        at = end
                        continue
        at = int(_slow_read(bytes((letter,)), data, start, out))
    return at


# viper
def decode_message(data):
    """codec.decode_message()"""
    if type(data) is not bytes:
        return _slow_decode(data)
    source = ptr8(data)
    size = int(len(data))
    offset = 1
    cluster = sender = boot = sequence = kind = index = 0
    while index < 6:
        if offset + 5 > size:
            return _slow_decode(data)
        number = source[offset]
        offset += 1
        if number == 24 and source[offset] > 23:
            number = source[offset]
            offset += 1
        elif number == 25 and source[offset]:
            number = source[offset] << 8 | source[offset + 1]
            offset += 2
        elif number == 26 and 0 < source[offset] < 64:
            number = source[offset] << 24 | source[offset + 1] << 16 | source[offset + 2] << 8 | source[offset + 3]
            offset += 4
        elif number > 23:
            return _slow_decode(data)
        if index == 0 and number != 1:  # schema.VERSION
            return _slow_decode(data)
        cluster = sender
        sender = boot
        boot = sequence
        sequence = kind
        kind = number
        index += 1
    types = _field_types.get(kind)
    if types is _none:
        decoded = _slow_decode(data)
        _cache_field_types(kind)
        return decoded
    if source[0] != 0x86 + int(len(types)) or size > 512:  # schema.MAX_MESSAGE
        return _slow_decode(data)
    fields = []
    try:
        offset = int(read(types, data, offset, fields))
    except IndexError:
        offset = 0
    if offset != size:
        return _slow_decode(data)
    return cluster, sender, boot, sequence, kind, tuple(fields)


def _cache_field_types(kind):
    # The codec caches a kind's spec when it first decodes such a message.
    _field_types[kind] = codec.messages[kind][6:]


# viper
def pack_fields(items, fields):
    """codec.pack_fields(). It reads the tuple's words directly from memory, because calling type() on values is slow.

    A word is either a small integer, stored as 2 * number + 1, or the address of an object; see `_has_expected_layout`.
    """
    if type(items) is not bytes or type(fields) is not tuple or len(items) != len(fields):
        return _slow_pack(items, fields)
    spec = ptr8(items)
    words = ptr32(int(id(fields)))
    samples = ptr32(int(id(_layout_samples)))
    out = ptr8(_buffer)
    field_count = int(len(items))
    out[0] = 0x80 | field_count
    end = 1
    index = 0
    while index < field_count:
        letter = spec[index]
        index += 1
        word = words[1 + index]
        major = size = 0
        source = out
        if letter == 0x75 or letter == 0x69:
            if not word & 1:
                layout = ptr32(word)
                if word & 3 or layout[0] != ptr32(samples[4])[0] or layout[1] & 1 or end > _BUFFER_BYTES - 9:
                    return _slow_pack(items, fields)
                if layout[2] < 2 or layout[2] > 4:
                    return _slow_pack(items, fields)
                digits = ptr8(layout[3])
                out[end] = 27
                offset = 8
                if layout[2] == 2:  # such as the uptime from day 13 to day 49
                    out[end] = 26
                    offset = 4
                while offset:  # the highest byte first
                    offset -= 1
                    end += 1
                    out[end] = digits[offset] if offset < 2 * layout[2] else 0
                end += 1
                if layout[2] > 2 and out[end - 8] > 127:
                    return _slow_pack(items, fields)
                continue
            number = word >> 1
            if number < 0:
                if letter == 0x75:
                    return _slow_pack(items, fields)
                major = 0x20
                number = -1 - number
        elif word == samples[2] and (letter == 0x76 or letter == 0x64):
            major = 0xE0
            number = 22
        elif letter == 0x64 or letter == 0x62:
            layout = ptr32(word)
            if word & 3 or layout[0] != ptr32(samples[3])[0]:
                return _slow_pack(items, fields)
            major = 0x40
            number = size = layout[2]
            source = ptr8(layout[3])
        elif letter == 0x76 or letter == 0x74 or letter == 0x6B:
            value = fields[index - 1]
            if type(value) is not str:
                return _slow_pack(items, fields)
            major = 0x60
            number = size = int(len(value))
            source = ptr8(value)
        else:
            return _slow_pack(items, fields)
        if size and (
            (letter == 0x64 and size != 8)
            or (major == 0x60 and size > 32)
            or size > 400
            or end + size > _BUFFER_BYTES - 5
        ):
            return _slow_pack(items, fields)
        if not size and (letter == 0x6B or (letter == 0x64 and major == 0x40)) or end > _BUFFER_BYTES - 5:
            return _slow_pack(items, fields)
        if number < 24:
            out[end] = major | number
        elif number < 0x100:
            out[end] = major | 24
            out[end + 1] = number
            end += 1
        elif number < 0x10000:
            out[end] = major | 25
            out[end + 1] = number >> 8
            out[end + 2] = number
            end += 2
        else:
            out[end] = major | 26
            out[end + 1] = number >> 24
            out[end + 2] = number >> 16
            out[end + 3] = number >> 8
            out[end + 4] = number
            end += 4
        end += 1
        offset = 0
        while offset < size:
            byte = source[offset]
            if byte > 127 and major == 0x60:
                return _slow_pack(items, fields)
            out[end] = byte
            end += 1
            offset += 1
    if end > 128:
        return _copy_buffer(end)
    return unpack_from(_slice_formats[end], _buffer, 0)[0]


def _copy_buffer(size):
    return bytes(memoryview(_buffer)[:size])


# viper
def _has_expected_layout(words: ptr32) -> int:
    """Whether objects have the memory layout that pack_fields assumes. words: the address of `_layout_samples`.

    A tuple is (type, length, items...). A bytes object is (type, hash, length, address of the data). A long integer is
    (type, sign, number of 16-bit digits, address of the digits), with the lowest digit first.
    """
    if words[1] != 3 or words[3] & 3 or words[4] & 3:
        return 0
    layout = ptr32(words[3])
    if layout[2] != 8 or ptr8(layout[3])[7] != 0x38:
        return 0
    layout = ptr32(words[4])
    digits = ptr8(layout[3])
    return int(layout[2] == 3 and layout[1] & 1 == 0 and digits[0] == 0xBC and digits[5] == 0x12)


def install():
    """Replaces the codec's functions with these. Returns False, and does not, if they are uncompiled and so slower."""
    try:
        is_layout_known = _has_expected_layout(id(_layout_samples))
    except TypeError:
        return False
    if is_layout_known:
        codec.pack_fields = pack_fields
    codec.read = read
    codec.decode_message = decode_message
    return True
