"""The bits on a 1-Wire bus with one DS18B20 at 21.5 degrees, for a project that has its own copy of the driver."""

from stock import use

ROM = b"\x28\x01\x00\x00\x00\x00\x00\x29"
SCRATCHPAD = b"\x58\x01\x4b\x46\x7f\xff\x08\x10\xf9"
_SEARCH_ROM = 0xF0
_ANSWERS = {_SEARCH_ROM: ROM, 0x33: ROM, 0xBE: SCRATCHPAD}  # by command
_bits = []  # those that the sensor has yet to send


def reset(pin):
    use("OneWire")
    _bits.clear()
    return True


def writebyte(pin, value):
    bits = [byte >> shift & 1 for byte in _ANSWERS.get(value, b"") for shift in range(8)]
    _bits[:] = [bit ^ inverted for bit in bits for inverted in (0, 1)] if value == _SEARCH_ROM else bits


def writebit(pin, value):
    """Does nothing: a search has only one sensor to choose."""


def readbit(pin):
    return _bits.pop(0) if _bits else 1


def readbyte(pin):
    return sum(readbit(pin) << shift for shift in range(8))


def crc8(data):
    crc = 0
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x8C if crc & 1 else 0)
    return crc
