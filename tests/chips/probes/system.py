"""Error numbers, sizes, files and the clock."""

import errno
import gc
import os
import struct
import sys
import time

import machine
import micropython


@probe
def error_numbers_of_files():
    return [errno.EPERM, errno.ENOENT, errno.EIO, errno.EBADF, errno.EEXIST, errno.ENODEV, errno.EISDIR, errno.EINVAL]


@probe
def error_numbers_of_resources():
    return [errno.EAGAIN, errno.ENOMEM, errno.EACCES, errno.ENOBUFS, errno.EOPNOTSUPP, errno.EADDRINUSE]


@probe
def error_numbers_of_connecting():
    return [errno.EINPROGRESS, errno.EALREADY, errno.ECONNREFUSED, errno.EHOSTUNREACH]


@probe
def error_numbers_of_connections():
    return [errno.ETIMEDOUT, errno.ECONNABORTED, errno.ECONNRESET, errno.ENOTCONN]


@probe
def names_of_errors():
    return sorted(name for name in dir(errno) if name.startswith("E"))


@probe
def table_of_errors():
    return [errno.errorcode.get(number) for number in (103, 110, 113, 116, 118)]


@probe
def text_of_an_error_that_the_program_makes():
    return str(OSError(errno.ETIMEDOUT))


@probe
def former_name_of_errno():
    return __import__("uerrno").ETIMEDOUT


@probe
def platform():
    return [sys.platform, os.uname().sysname]


@probe
def largest_size():
    return sys.maxsize


@probe
def precision_of_floats():
    return float(2**24) + 1 > float(2**24)


@probe
def sizes_of_struct():
    return [struct.calcsize(letter) for letter in "hilLqP"]


@probe
def too_large_buffer():
    return len(bytearray(1000000))


@probe
def memory_returns_after_an_error():
    blocks = []
    try:
        while True:
            blocks.append(bytearray(8000))
    except MemoryError:
        blocks.clear()
    gc.collect()
    return len(bytearray(8000))


@probe
def emergency_buffer():
    return micropython.alloc_emergency_exception_buf(100)


@probe
def commands_of_the_host():
    return [hasattr(os, name) for name in ("system", "getenv")]


@probe
def missing_file():
    return [outcome(call, "probe.none") for call in (open, os.stat, os.remove, os.listdir)]


@probe
def file_in_a_missing_folder():
    return open("probe.none/file", "w")


@probe
def folder_as_a_file():
    os.mkdir("probe.folder")
    answers = [outcome(open, "probe.folder"), outcome(os.mkdir, "probe.folder")]
    os.rmdir("probe.folder")
    return answers


@probe
def rename_over_a_file():
    for name in ("probe.old", "probe.new"):
        with open(name, "w") as file:
            file.write(name)
    os.rename("probe.new", "probe.old")
    with open("probe.old") as file:
        text = file.read()
    os.remove("probe.old")
    return text


@probe
def file_before_and_after_closing():
    with open("probe.file", "w") as file:
        file.write("text")
        unflushed_size = os.stat("probe.file")[6]
    answers = [unflushed_size, os.stat("probe.file")[6], outcome(file.write, "more")]
    os.remove("probe.file")
    return answers


@probe
def block_size():
    return os.statvfs("/")[0]


@probe
def empty_settings():
    return json.loads("")


@probe
def undecodable_text():
    return b"\xff".decode()


@probe
def epoch():
    return time.gmtime(0)


@probe
def seconds_are_whole():
    return isinstance(time.time(), int)


@probe
def date_to_seconds():
    return time.mktime((2026, 3, 2, 12, 0, 0, 0, 0))


@probe
def short_date():
    return time.mktime((2026, 3, 2, 12, 0, 0))


@probe
def date_from_a_float():
    return time.gmtime(1.5)


@probe
def range_of_ticks():
    return time.ticks_add(0, -1)


@probe
def ticks_across_the_wrap():
    return time.ticks_diff(5, 2**30 - 5)


@probe
def ticks_beyond_half_the_range():
    return time.ticks_diff(2**29 + 5, 0)


@probe
def too_distant_deadline():
    return time.ticks_add(0, 2**29)


@probe
def negative_sleep():
    return time.sleep_ms(-5)


@probe
def sleep_of_a_float():
    return time.sleep_ms(1.5)


@probe
def setting_the_date_leaves_the_ticks():
    before_ms = time.ticks_ms()
    machine.RTC().datetime((2026, 3, 2, 0, 12, 0, 0, 0))
    return [time.gmtime()[:4], time.ticks_diff(time.ticks_ms(), before_ms) < 60000]


@probe
def short_date_for_the_clock():
    return machine.RTC().datetime((2026, 3, 2, 12, 0, 0))


@probe
def size_of_the_clock_memory():
    return [outcome(machine.RTC().memory, bytes(size)) for size in (2048, 2049)]


@probe
def reset_causes():
    return [getattr(machine, name + "_RESET", None) for name in ("PWRON", "HARD", "WDT", "DEEPSLEEP", "SOFT")]


@probe
def has_wake_reason():
    return hasattr(machine, "wake_reason")


@probe
def length_of_the_id():
    return len(machine.unique_id())


@probe
def frequency():
    return machine.freq()
