"""Puts the interpreter on the simulator's clock. Only a simulated board imports this, before its boot ROM.

The stand-ins of lib/ are the same on every rig. They reach the host through the interpreter's own `time`, `select`,
`socket` and `vfs`, and this package replaces those. Must not imitate anything of a board: that is the stand-ins' job.
"""

import builtins
import random
import sys

from . import caught_errors, clock, filesystems, polling, sockets, tasks, threads, turns

stdin = sockets.Console()
_BLOCK_DEVICE_CALL_US = 50
_LOADING_US = 50000
_booted_us = turns.now_us
_noise_state = turns.SEED


def urandom(size):
    """Has a generator of its own (a linear congruential one), since the program may seed `random`."""
    global _noise_state
    data = bytearray(size)
    for index in range(size):
        _noise_state = (_noise_state * 1664525 + 1013904223) & 0xFFFFFFFF
        data[index] = _noise_state >> 24
    return bytes(data)


class _Random:
    """`random`, whose `seed()` would ask the host for a seed."""

    def seed(self, value=None):
        random.seed(int.from_bytes(urandom(4), "big") if value is None else value)


class _FlashNoise:
    """Stands for /dev/urandom, from which the boot ROM draws a weak supply's errors."""

    def readinto(self, word):
        word[0] = random.getrandbits(32)


def _read_input(prompt=""):
    print(prompt, end="")
    return stdin.readline().rstrip("\r\n")


def _make_uninterruptible(method):
    """A board's flash driver is written in C, so its branches take no time."""

    def call(region, first, second, offset=None):
        was_held = turns.hold()
        try:
            return method(region, first, second) if offset is None else method(region, first, second, offset)
        finally:
            turns.release(was_held)
            turns.spend(_BLOCK_DEVICE_CALL_US)

    return call


def _replace_modules():
    seeded_random = _Random()
    for name in dir(random):
        if name != "seed" and not name.startswith("_"):
            setattr(seeded_random, name, getattr(random, name))
    seeded_random.seed()
    for name, module in (("time", clock), ("select", polling), ("socket", sockets), ("random", seeded_random)):
        sys.modules[name] = sys.modules["u" + name] = module
    sys.modules["_asyncio"], sys.modules["_thread"] = tasks, threads
    sys.modules["vfs"] = filesystems
    builtins.input = _read_input


def _adapt_boot_rom():
    import rom

    rom.request_and_halt = turns.request_and_halt
    rom.open = lambda file, mode: _FlashNoise() if file == "/dev/urandom" else open(file, mode)
    for name in ("readblocks", "writeblocks", "ioctl"):
        setattr(rom.Region, name, _make_uninterruptible(getattr(rom.Region, name)))
    begin_operation = rom.Flash._begin_operation

    def note_and_begin_operation(flash):
        turns.note_flash_operation()
        return begin_operation(flash)

    rom.Flash._begin_operation = note_and_begin_operation


def start_clock():
    """Called when the stand-ins are loaded. That takes a fixed time, so that a change of them moves no run."""
    turns.wait(_booted_us + _LOADING_US)
    turns.release(False)


def run(run_program, names):
    """Runs the program, and then stays at a prompt that takes no input."""
    try:
        run_program(names)
    except BaseException as error:
        sys.print_exception(error)
    if turns.on_thread_end:
        turns.on_thread_end()
    print("%s\n>>> " % sys.version.partition("; ")[2], end="")
    turns.wait(turns.FOREVER)


caught_errors.install()
_replace_modules()
_adapt_boot_rom()
