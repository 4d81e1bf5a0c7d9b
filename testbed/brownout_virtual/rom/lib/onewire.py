"""A 1-Wire bus with one DS18B20 at 21.5 degrees."""

from _onewire import ROM, SCRATCHPAD
from stock import Inert


class OneWireError(Exception):
    pass


class OneWire(Inert):
    SEARCH_ROM, MATCH_ROM, SKIP_ROM = 0xF0, 0x55, 0xCC

    def reset(self, required=False):
        return True

    def scan(self):
        return [bytearray(ROM)]

    def readinto(self, buffer):
        buffer[: len(SCRATCHPAD)] = SCRATCHPAD[: len(buffer)]
