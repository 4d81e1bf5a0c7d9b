"""`time` as on a board: whole seconds, dates of eight fields, and ticks that begin at the boot.

After a power cut the date is 2000-01-01 on an ESP32 and 2021-01-01 on a Pico, until the program sets it. The
fault `jump` steps the date, and leaves the ticks alone, as setting a board's clock does.
"""

import struct

from micropython import const
from utime import sleep_us, ticks_cpu  # noqa: F401
from wrapping_ticks import ticks_add, ticks_us, to_ticks_ms  # noqa: F401

from . import chip, host_files, host_time, keep, read_lab_file, require_int, rest, settings, stepped, timers
from .old_stamps import ticks_diff  # noqa: F401
from .stack import check_stack

EPOCH_S = chip["epoch_s"]
_NAP_MS, _NAP_S = 50, 0.05
_TICKS_US = const(290)  # of simulated time, for a rest and a look at the clock
_steps_file = host_files.open(settings["clock_file"], "rb")


def _read_stepped_time_ns():
    """The host's time, with all the steps that faults have given this board."""
    (steps_ms,) = struct.unpack("<q", read_lab_file(_steps_file))
    return host_time.time_ns() + 1000000 * steps_ms


def set_time(seconds):
    keep("clock_ahead_ns", seconds * 1000000000 - _read_stepped_time_ns())


def _read_date_ns():
    return _read_stepped_time_ns() + settings["clock_ahead_ns"]


def time_ns():
    rest()
    return _read_date_ns()


def time():
    return time_ns() // 1000000000


def gmtime(seconds=None):
    return host_time.gmtime((time() if seconds is None else require_int(seconds)) + EPOCH_S)[:8]


localtime = gmtime


def mktime(date):
    if not 8 <= len(date) <= 9:
        raise TypeError("mktime needs a tuple of length 8 or 9")
    return host_time.mktime(tuple(date[:6]) + (0, 0, 0)) - EPOCH_S  # the process's zone is UTC


if stepped:
    _turns = stepped.turns
    stepped.filesystems.read_date_ns = _read_date_ns

    def ticks_ms():
        """Nearly every loop without a pause calls this, so it takes the shortest way to the simulator's clock."""
        rest(_TICKS_US)
        return to_ticks_ms(_turns.now_us)

else:

    def ticks_ms():
        rest()
        return to_ticks_ms(host_time.ticks_us())


def sleep_ms(duration_ms):
    """The interpreter's own wakes up all the time to look for callbacks, which adds up with many boards."""
    check_stack()
    end_ms = host_time.ticks_add(host_time.ticks_ms(), duration_ms)
    while duration_ms > _NAP_MS and not (stepped or timers.are_running()):
        host_time.sleep(_NAP_S)
        duration_ms = host_time.ticks_diff(end_ms, host_time.ticks_ms())
    host_time.sleep_ms(max(duration_ms, 0))


def sleep(seconds):
    sleep_ms(max(0, int(seconds * 1000)))


if "clock_ahead_ns" not in settings:
    set_time(chip["first_date_s"] - EPOCH_S)
