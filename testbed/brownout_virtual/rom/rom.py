"""The boot ROM of a virtual board, run by MicroPython itself: NOR flash in a file, LittleFS on it, boot.py and main.py.

Firmware sees it as the module `brownout_rom`: flash.filesystem and flash.journal (extended block devices with
counters), reset_cause, heap_limit (0: esp32.py models the memory), power_off(), reset(cause), ticks_ms(). After `run`,
the board's root is the LittleFS, and the host's files are out of reach. Must not use heap that the firmware would miss
(boot-only code is deleted afterwards), and must not repair what a power cut left behind. Reading, programming and
erasing blocks allocates no memory, because the garbage collector, during which allocation is impossible, flushes files
that were never closed.

The supervisor (chip.py) passes in three open files: the flash, the control page, and a pipe to the power switch. The
control page consists of little-endian u32 values; flash_image.py has the same layout:
    0   cut power at this operation (0: never), after this byte of it
    8   programs and erases of the file system's part, then of the journal's part
    24  signed: parts per million that the clock is too fast, milliseconds that it is ahead
    32  how the journal fails (0 never, 1 no space, 2 I/O error, 3 silently), sector mask, first operation, count
    48  heap request: number << 8 | KiB to leave + 1 (0: all); KiB taken for it
    56  clock sample: monotonic microseconds (u64; 0: requested), the milliseconds returned then, and the first ones
    72  the flash operation in progress: address and length (0: none, 4096: an erase); then its data, 256 bytes
    336 a weak supply: one bit in N goes wrong in reads, programs and erases (0: none)
"""

import builtins
import gc
import os
import struct
import sys
import time
from array import array
from builtins import execfile

import vfs
from micropython import const

_PAGE = const(256)
_BLOCK = const(4096)
_BLANK = b"\xff" * _PAGE


class Region:
    """A part of the flash. A program clears bits and never crosses a page; only erasing a block sets them."""

    def __init__(self, flash, name, first, blocks):
        self._flash = flash
        self.name = name
        self._first = first
        self._blocks = blocks
        self.programs = 0  # both count since the flash was created
        self.erases = 0

    def readblocks(self, block, buf, offset):
        flash = self._flash
        flash.file.seek((self._first + block) * _BLOCK + offset)
        flash.file.readinto(buf)
        flash.stray(0, buf, len(buf), -1)

    def writeblocks(self, block, buf, offset):
        at = (self._first + block) * _BLOCK + offset
        done = 0
        if self.name == "journal" and self._flash.refuses(self, block):
            self.programs += 1
            return
        while done < len(buf):
            size = min(_PAGE - (at + done) % _PAGE, len(buf) - done)
            self.programs += 1
            self._flash.program(at + done, buf, done, size)
            done += size

    def ioctl(self, operation, argument):
        if operation == 4:
            return self._blocks
        if operation == 5:
            return _BLOCK
        if operation == 6:
            if self.name == "journal" and self._flash.refuses(self, argument):
                self.erases += 1
                return 0
            self.erases += 1
            self._flash.erase((self._first + argument) * _BLOCK)
        return 0


class Flash:
    """The whole chip: a file, and the page through which the supervisor arms cuts and reads the counters."""

    def __init__(self, file, control, blocks, journal_blocks, real_timings):
        self.file = file
        self.control = control
        self._timings = real_timings
        self._noise = open("/dev/urandom", "rb")
        self._word = array("I", (0,))  # the last word read from the control page or from /dev/urandom
        self._armed = array("I", (0, 0))
        self._counts = array("I", (0, 0, 0, 0))
        self._page = bytearray(_PAGE)
        self._cell = bytearray(1)
        self.filesystem = Region(self, "filesystem", 0, blocks)
        self.journal = Region(self, "journal", blocks, journal_blocks)
        control.seek(8)
        control.readinto(self._counts)
        self.filesystem.programs, self.filesystem.erases, self.journal.programs, self.journal.erases = self._counts

    def _begin(self):
        # Counts an operation, and returns whether power fails during it.
        counts, filesystem, journal = self._counts, self.filesystem, self.journal
        counts[0], counts[1] = filesystem.programs, filesystem.erases
        counts[2], counts[3] = journal.programs, journal.erases
        self.control.seek(0)
        self.control.readinto(self._armed)
        self.control.write(counts)
        return 0 < self._armed[0] <= counts[0] + counts[1] + counts[2] + counts[3]

    def refuses(self, region, block):
        # Returns whether this operation fails silently. Raises OSError if the chip reports the failure.
        words = bytearray(16)
        self.control.seek(32)
        self.control.readinto(words)
        way, sectors, first, count = struct.unpack("<IIII", words)
        if not way or not sectors >> (block & 31) & 1 or region.programs + region.erases < first:
            return False
        self.control.seek(44)
        self.control.write(struct.pack("<I", count + 1))
        if way < 3:
            raise OSError(28 if way == 1 else 5)
        return True

    def program(self, at, data, first, size):
        # Clear the bits of the cells from `at` on that are 0 in data[first : first + size].
        cut, file, page = self._begin(), self.file, self._page
        file.seek(at)
        file.readinto(page)
        if page != _BLANK or self._is_weak(1):
            for i in range(size):
                page[i] &= data[first + i]
            self.stray(1, page, size, at)
            data, first = page, 0
        if cut or self._timings:
            self._works(at, size)
            self.control.write(data, first, size)
            if cut:
                halt("cut\n")
            time.sleep_us(400)
        file.seek(at)
        file.write(data, first, size)
        if self._timings:
            self._works(0, 0)

    def erase(self, at):
        cut, page = self._begin(), self._page
        if cut or self._timings:
            self._works(at, _BLOCK)
            if cut:
                halt("cut\n")
            time.sleep_us(45000)
        weak = self._is_weak(2)
        for part in range(at, at + _BLOCK, _PAGE):
            if weak:
                for i in range(_PAGE):
                    page[i] = 255
                self.stray(2, page, _PAGE, part)
            self.file.seek(part)
            self.file.write(page if weak else _BLANK)
        if self._timings:
            self._works(0, 0)

    def _is_weak(self, what):
        # Returns N, where one bit in N goes wrong in reads (0), programs (1) or erases (2); 0: none.
        self.control.seek(336 + 4 * what)
        self.control.readinto(self._word)
        return self._word[0]

    def stray(self, what, data, size, at):
        # Applies a weak supply's errors: misread bits flip, and stuck bits keep the value of the cells at `at`.
        one_in = self._is_weak(what)
        if not one_in:
            return
        for _ in range((8 * size + self._draw(one_in)) // one_in):
            place = self._draw(8 * size)
            i, bit = place >> 3, 1 << (place & 7)
            self._cell[0] = ~data[i] & 255
            if what:
                self.file.seek(at + i)
                self.file.readinto(self._cell)
            data[i] = data[i] & ~bit | self._cell[0] & bit

    def _draw(self, below):
        self._noise.readinto(self._word)
        return self._word[0] % below

    def _works(self, at, size):
        # Records the operation in progress, so that the supervisor can tear it: a killed process cannot do that.
        self._armed[0], self._armed[1] = at, size
        self.control.seek(72)
        self.control.write(self._armed)


def halt(what):
    """Sends one line to the power switch, then waits for the supervisor to end this process."""
    power.write(what)
    while True:
        try:
            time.sleep(3600)
        except KeyboardInterrupt:
            continue  # a dead board does not answer the keyboard


def power_off():
    """Switches the board off until it is switched on from outside."""
    halt("off\n")


def reset(cause="reset"):
    """Restarts the board, with `cause` as the next boot's reset_cause."""
    halt("reset %s\n" % cause)


def ticks_ms():
    """time.ticks_ms on this board's own oscillator. It never decreases: after a step back it pauses instead."""
    if not heap_limit:
        esp32.look()
    file = flash.control
    file.seek(24)
    file.readinto(_words)
    ppm, ahead, at = struct.unpack("<ii24xQ", _words)
    if _words[25] != _memory[0] or _memory[1]:
        press(file)
    now = time.ticks_us()
    elapsed = time.ticks_diff(now, _clock[0])
    _clock[0] = now
    _clock[1] += elapsed + elapsed * ppm // 1000000
    _clock[2] = max(_clock[2], _clock[1] // 1000 + ahead)
    if _clock[3] < 0:
        _clock[3] = _clock[2]
    if not at:  # only on request; recording every reading took half of a board's time
        struct.pack_into("<QII", _words, 32, now, _clock[2], _clock[3])
        file.seek(56)
        file.write(memoryview(_words)[32:])
    return _clock[2]


def press(file):
    """Takes or releases heap, according to the last request. A request from before this boot is ignored.

    Memory that becomes garbage later is taken too, block by block, until no more than the requested KiB are free.
    """
    if _words[25] != _memory[0]:
        _memory[0] = _words[25]
        _memory[1] = _words[24]
        _memory[2] = None
        _memory[3] = 0
        gc.collect()
    try:
        while _memory[1] and gc.mem_free() > _memory[1] * 1024:
            _memory[2] = (bytearray(1024), _memory[2])
            _memory[3] += 1
    except MemoryError:
        return  # the rest is in smaller blocks
    finally:
        if _memory[1]:
            struct.pack_into("<I", _words, 28, _memory[3])
            file.seek(52)
            file.write(memoryview(_words)[28:32])


_words = bytearray(48)
_memory = [0, 0, None, 0]  # the last request's number, KiB to leave + 1, the blocks taken, and their count
# ticks_us() at the last reading, the board's own microseconds, the last and the first ms returned
_clock = [time.ticks_us(), 0, 0, -1]


def mount(region):
    """Mounts the LittleFS on `region` as the only file system: the root, working folder and import path."""
    try:
        filesystem = vfs.VfsLfs2(region, progsize=_PAGE, readsize=_PAGE)
        vfs.umount("/")
        vfs.mount(filesystem, "/")
    except OSError as error:
        print("boot ROM: no file system on the flash: %r" % error)
        halt("fault no file system on the flash\n")
    os.chdir("/")
    sys.path[:] = ["", ".frozen", "/lib"]


def _slow_down(us):
    # Slow down len(), because every program calls it.
    def slow_len(thing, length=len):
        time.sleep_us(us)
        return length(thing)

    builtins.len = slow_len


def start(argv):
    """Parses the supervisor's arguments, mounts the flash, becomes `brownout_rom`, and drops boot-only code."""
    global flash, power, heap_limit, reset_cause, esp32
    numbers, reset_cause = argv[1:]  # each argument stays on the heap forever, so all numbers share one
    file, control, pipe, blocks, journal_blocks, timings, heap_limit, slow_us = [
        int(word) for word in numbers.split(",")
    ]
    power = open(pipe, "wb")
    flash = Flash(open(file, "r+b"), open(control, "r+b"), blocks, journal_blocks, timings)
    flash.control.seek(24)
    flash.control.readinto(_words)
    _memory[0] = _words[25]
    if not heap_limit:
        import esp32  # before the host's folders are out of reach
    mount(flash.filesystem)
    del argv[1:]
    if slow_us:
        _slow_down(slow_us)
    sys.modules["brownout_rom"] = sys.modules.pop("rom")
    for name in ("mount", "start", "Flash", "Region", "_slow_down"):
        del globals()[name]
    if not heap_limit:
        esp32.start()
    power.write(b"ready\n")


def run(names):
    """Runs boot.py and main.py in the REPL's namespace `names`, as a board does. SystemExit is a soft reset."""
    try:
        files = os.listdir()
        for name in ("boot.py", "main.py"):
            if name in files:
                execfile(name, names)
    except SystemExit:
        reset()
