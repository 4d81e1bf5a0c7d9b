"""The codec's inner loops in machine code, for chips on which Python takes 8 us to examine one byte.

They handle the simple cases: integers, bytes and short ASCII text. Everything else falls back to the codec's own
functions: lists, errors and long values. Must not accept or produce anything that the codec would not.
"""

from struct import unpack_from

from ..core import codec, const

_ROOM = const(512)
_room = bytearray(_ROOM)  # output buffer for encoding
_forms = ["%ds" % size for size in range(129)]  # machine code has no slices
_none = None  # in machine code, a literal None is not an object
_samples = (None, b"12345678", 0x123456789ABC)  # samples of the memory layout of these types
_pack_any = codec.pack_fields
_read_any = codec.read
_decode_any = codec.decode_message
_fields = {}  # message kind -> the types of its fields after the header


def ptr8(data):  # stands in for viper's byte pointer unless this is compiled (NATIVE in the host's build.py)
    return data.encode() if isinstance(data, str) else data


ptr32 = int  # likewise for 32-bit words; the layouts assumed here hold only on chips


# viper
def read(items, data, at: int, out) -> int:
    """codec.read()"""
    if type(items) is not bytes or type(data) is not bytes:
        return int(_read_any(items, data, at, out))
    spec = ptr8(items)
    source = ptr8(data)
    size = int(len(data))
    count = int(len(items))
    append = out.append
    index = 0
    while index < count:
        item = spec[index]
        index += 1
        begin = at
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
                if item == 0x75 or item == 0x69:
                    append(number)
                    continue
            elif major == 1:
                if item == 0x69:
                    append(-1 - number)
                    continue
            elif major == 7:
                if number == 22 and (item == 0x76 or item == 0x64):
                    append(_none)
                    continue
            elif number <= 128 and at + number <= size:
                if major == 2:
                    if item == 0x62 or (item == 0x64 and number == 8):
                        append(unpack_from(_forms[number], data, at)[0])
                        at += number
                        continue
                elif major == 3 and number <= 32 and (item == 0x76 or item == 0x74 or (item == 0x6B and number)):
                    place = at
                    while place < at + number and source[place] < 128:
                        place += 1
                    if place == at + number:
                        append(str(unpack_from(_forms[number], data, at)[0], "utf-8"))
                        at = place
                        continue
        at = int(_read_any(bytes((item,)), data, begin, out))
    return at


# viper
def decode_message(data):
    """codec.decode_message()"""
    if type(data) is not bytes:
        return _decode_any(data)
    source = ptr8(data)
    size = int(len(data))
    at = 1
    cluster = sender = boot = sequence = kind = place = 0
    while place < 6:
        if at + 5 > size:
            return _decode_any(data)
        number = source[at]
        at += 1
        if number == 24 and source[at] > 23:
            number = source[at]
            at += 1
        elif number == 25 and source[at]:
            number = source[at] << 8 | source[at + 1]
            at += 2
        elif number == 26 and 0 < source[at] < 64:
            number = source[at] << 24 | source[at + 1] << 16 | source[at + 2] << 8 | source[at + 3]
            at += 4
        elif number > 23:
            return _decode_any(data)
        if place == 0 and number != 1:  # schema.VERSION
            return _decode_any(data)
        cluster = sender
        sender = boot
        boot = sequence
        sequence = kind
        kind = number
        place += 1
    types = _fields.get(kind)
    if types is _none:
        decoded = _decode_any(data)
        _learn(kind)
        return decoded
    if source[0] != 0x86 + int(len(types)) or size > 512:  # schema.MAX_MESSAGE
        return _decode_any(data)
    fields = []
    try:
        at = int(read(types, data, at, fields))
    except IndexError:
        at = 0
    if at != size:
        return _decode_any(data)
    return cluster, sender, boot, sequence, kind, tuple(fields)


def _learn(kind):
    # The codec caches a kind's spec when it first decodes such a message.
    _fields[kind] = codec.messages[kind][6:]


# viper
def pack_fields(items, fields):
    """codec.pack_fields(). It reads the tuple's words directly from memory, because calling type() on values is slow.

    A word is either a small integer, stored as 2 * number + 1, or the address of an object; see `_agrees`.
    """
    if type(items) is not bytes or type(fields) is not tuple or len(items) != len(fields):
        return _pack_any(items, fields)
    spec = ptr8(items)
    words = ptr32(int(id(fields)))
    samples = ptr32(int(id(_samples)))
    out = ptr8(_room)
    count = int(len(items))
    out[0] = 0x80 | count
    to = 1
    index = 0
    while index < count:
        item = spec[index]
        index += 1
        word = words[1 + index]
        major = size = 0
        source = out
        if item == 0x75 or item == 0x69:
            if not word & 1:
                held = ptr32(word)
                if word & 3 or held[0] != ptr32(samples[4])[0] or held[1] & 1 or to > _ROOM - 9:
                    return _pack_any(items, fields)
                if held[2] < 3 or held[2] > 4:
                    return _pack_any(items, fields)
                digits = ptr8(held[3])
                out[to] = 27
                at = 8
                while at:  # the highest byte first
                    at -= 1
                    to += 1
                    out[to] = digits[at] if at < 2 * held[2] else 0
                to += 1
                if out[to - 8] > 127:
                    return _pack_any(items, fields)
                continue
            number = word >> 1
            if number < 0:
                if item == 0x75:
                    return _pack_any(items, fields)
                major = 0x20
                number = -1 - number
        elif word == samples[2] and (item == 0x76 or item == 0x64):
            major = 0xE0
            number = 22
        elif item == 0x64 or item == 0x62:
            held = ptr32(word)
            if word & 3 or held[0] != ptr32(samples[3])[0]:
                return _pack_any(items, fields)
            major = 0x40
            number = size = held[2]
            source = ptr8(held[3])
        elif item == 0x76 or item == 0x74 or item == 0x6B:
            value = fields[index - 1]
            if type(value) is not str:
                return _pack_any(items, fields)
            major = 0x60
            number = size = int(len(value))
            source = ptr8(value)
        else:
            return _pack_any(items, fields)
        if size and (
            (item == 0x64 and size != 8) or (major == 0x60 and size > 32) or size > 400 or to + size > _ROOM - 5
        ):
            return _pack_any(items, fields)
        if not size and (item == 0x6B or (item == 0x64 and major == 0x40)) or to > _ROOM - 5:
            return _pack_any(items, fields)
        if number < 24:
            out[to] = major | number
        elif number < 0x100:
            out[to] = major | 24
            out[to + 1] = number
            to += 1
        elif number < 0x10000:
            out[to] = major | 25
            out[to + 1] = number >> 8
            out[to + 2] = number
            to += 2
        else:
            out[to] = major | 26
            out[to + 1] = number >> 24
            out[to + 2] = number >> 16
            out[to + 3] = number >> 8
            out[to + 4] = number
            to += 4
        to += 1
        at = 0
        while at < size:
            byte = source[at]
            if byte > 127 and major == 0x60:
                return _pack_any(items, fields)
            out[to] = byte
            to += 1
            at += 1
    if to > 128:
        return _long(to)
    return unpack_from(_forms[to], _room, 0)[0]


def _long(size):
    return bytes(memoryview(_room)[:size])


# viper
def _agrees(words: ptr32) -> int:
    """Whether objects have the memory layout that pack_fields assumes. words: the address of `_samples`.

    A tuple is (type, length, items...). A bytes object is (type, hash, length, address of the data). A long integer is
    (type, sign, number of 16-bit digits, address of the digits), with the lowest digit first.
    """
    if words[1] != 3 or words[3] & 3 or words[4] & 3:
        return 0
    held = ptr32(words[3])
    if held[2] != 8 or ptr8(held[3])[7] != 0x38:
        return 0
    held = ptr32(words[4])
    digits = ptr8(held[3])
    return int(held[2] == 3 and held[1] & 1 == 0 and digits[0] == 0xBC and digits[5] == 0x12)


def install():
    """Replaces the codec's functions with these. Returns False, and does not, if they are uncompiled and so slower."""
    try:
        agrees = _agrees(id(_samples))
    except TypeError:
        return False
    if agrees:
        codec.pack_fields = pack_fields
    codec.read = read
    codec.decode_message = decode_message
    return True
