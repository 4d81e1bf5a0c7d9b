"""The ticks of a 32-bit board, which begin at its boot unless the fault `uptime` moves them. Linux's never wrap.

lib/stock/clock.py always takes its ticks from here. For Brownout's firmware, it stands in for `time` under that fault.
"""

import sys
import time as host_time
from time import *  # noqa: F403

from micropython import const

_MASK = const(0x3FFFFFFF)
_HALF = const(0x20000000)
_origin_us = host_time.ticks_us()  # the host's clock when the board's would have been zero


def ticks_us():
    return (host_time.ticks_us() - _origin_us) & _MASK


def ticks_ms():
    return to_ticks_ms(host_time.ticks_us())


def to_ticks_ms(host_us):
    return (host_us - _origin_us) // 1000 & _MASK


def ticks_diff(end, start):
    return ((end - start + _HALF) & _MASK) - _HALF


def ticks_add(ticks, delta):
    if not -_HALF < delta < _HALF:
        raise OverflowError("ticks interval overflow")
    return (ticks + delta) & _MASK


def start(rom, origin_us, is_foreign):
    """Sets the clock, and confirms that to the supervisor."""
    global _origin_us
    _origin_us = origin_us
    if not is_foreign:
        sys.modules["time"] = sys.modules[__name__]
        read_oscillator = rom.ticks_ms
        offset_ms = ticks_ms() - read_oscillator()
        rom.ticks_ms = lambda: (read_oscillator() + offset_ms) & _MASK
    rom.power.write(b"uptime\n")
