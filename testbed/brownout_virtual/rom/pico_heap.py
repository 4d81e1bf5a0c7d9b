"""Leaves exactly the heap that a Pico has. Firmware sees this module as `gc`, without the ROM's objects."""

import gc
import sys

collect, threshold, mem_free, enable, disable = gc.collect, gc.threshold, gc.mem_free, gc.enable, gc.disable
_filler = None
_rom_bytes = 0


def mem_alloc():
    return gc.mem_alloc() - _rom_bytes


def start(heap_bytes):
    global _filler, _rom_bytes
    sys.modules["gc"] = sys.modules["pico_heap"]
    gc.collect()
    _filler = bytearray(gc.mem_free() - heap_bytes)
    _rom_bytes = gc.mem_alloc()
