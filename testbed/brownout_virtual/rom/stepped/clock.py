"""The interpreter's `time`, on the simulator's clock."""

from time import gmtime, mktime, ticks_add, ticks_diff  # noqa: F401

from . import turns

_EPOCH_US = 1767225600000000  # EPOCH_S of simulated/loop.py
_SHORT_US = 1000  # a sleep of up to this length is not worth a turn of its own


def ticks_us():
    turns.compute(10)
    return turns.now_us


ticks_cpu = ticks_us


def ticks_ms():
    return turns.now_us // 1000


def time_ns():
    return 1000 * (_EPOCH_US + turns.now_us)


def sleep_us(duration_us):
    if not isinstance(duration_us, int):
        raise TypeError("can't convert %s to int" % type(duration_us).__name__)
    if duration_us <= _SHORT_US:
        (turns.rest if duration_us > 0 else turns.compute)(max(10, duration_us))
    else:
        turns.wait(turns.now_us + duration_us)


def sleep_ms(duration_ms):
    sleep_us(1000 * duration_ms)


def sleep(seconds):
    sleep_us(int(1000000 * seconds))
