"""`time` as on a board: whole seconds, dates of eight fields, and ticks that begin at the boot.

After a power cut the date is 2000-01-01 on an ESP32 and 2021-01-01 on a Pico, until the program sets it. The
fault `jump` steps the date, and leaves the ticks alone, as setting a board's clock does.
"""

import struct
import sys

from utime import sleep_us, ticks_add, ticks_cpu, ticks_diff  # noqa: F401

from . import IS_PICO, host_files, host_time, keep, rest, settings, stepped, timers

EPOCH_S = 0 if IS_PICO else 946684800  # the board's second 0, as Unix time
_FIRST_DATE_S = 1609459200 if IS_PICO else EPOCH_S
_NAP_MS, _NAP_S = 50, 0.05
_boot_ms, _boot_us = host_time.ticks_ms(), host_time.ticks_us()
_wrapping = sys.modules.get("wrapping_ticks")  # loaded only under the fault `uptime`
if _wrapping:
    ticks_add, ticks_diff = _wrapping.ticks_add, _wrapping.ticks_diff


_steps_file = host_files.open(settings["clock_file"], "rb")


def _read_stepped_time_ns():
    """The host's time, with all the steps that faults have given this board."""
    data = b""
    while not data:  # another thread may read in between
        _steps_file.seek(0)
        data = _steps_file.read(8)
    return host_time.time_ns() + 1000000 * struct.unpack("<q", data)[0]


def set_time(seconds):
    keep("clock_ahead_ns", seconds * 1000000000 - _read_stepped_time_ns())


def time_ns():
    rest()
    return _read_stepped_time_ns() + settings["clock_ahead_ns"]


def time():
    return time_ns() // 1000000000


def gmtime(seconds=None):
    return host_time.gmtime((time() if seconds is None else int(seconds)) + EPOCH_S)[:8]


localtime = gmtime


def mktime(date):
    return host_time.mktime(tuple(date[:6]) + (0, 0, 0)) - EPOCH_S  # the process's zone is UTC


def ticks_ms():
    rest()
    return _wrapping.ticks_ms() if _wrapping else host_time.ticks_ms() - _boot_ms


def ticks_us():
    return _wrapping.ticks_us() if _wrapping else host_time.ticks_us() - _boot_us


def sleep_ms(duration_ms):
    """The interpreter's own wakes up all the time to look for callbacks, which adds up with many boards."""
    end_ms = host_time.ticks_add(host_time.ticks_ms(), duration_ms)
    while duration_ms > _NAP_MS and not (stepped or timers.are_running()):
        host_time.sleep(_NAP_S)
        duration_ms = host_time.ticks_diff(end_ms, host_time.ticks_ms())
    host_time.sleep_ms(max(duration_ms, 0))


def sleep(seconds):
    sleep_ms(max(0, int(seconds * 1000)))


if "clock_ahead_ns" not in settings:
    set_time(_FIRST_DATE_S - EPOCH_S)
