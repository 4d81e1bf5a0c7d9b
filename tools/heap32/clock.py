# mypy: ignore-errors
"""Virtual time: replaces MicroPython's `time`, and advances only when the program sleeps."""

import time as _real

ticks_diff = _real.ticks_diff
ticks_add = _real.ticks_add
_now_ms = 0


def ticks_ms():
    return _now_ms


def sleep_ms(delay_ms):
    global _now_ms
    if delay_ms > 0:
        _now_ms = ticks_add(_now_ms, delay_ms)
