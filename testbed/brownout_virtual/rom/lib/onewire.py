"""A 1-Wire bus with one DS18B20 at 21.5 degrees."""

from stock import Inert


class OneWireError(Exception):
    pass


class OneWire(Inert):
    SEARCH_ROM, MATCH_ROM, SKIP_ROM = 0xF0, 0x55, 0xCC

    def reset(self, required=False):
        return True

    def scan(self):
        return [bytearray(b"\x28\x01\x00\x00\x00\x00\x00\x29")]

    def readinto(self, buffer):
        buffer[:2] = b"\x58\x01"
