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
        self._first_block = first
        self._blocks = blocks
        self.programs = 0  # both count since the flash was created
        self.erases = 0

    def readblocks(self, block, buf, offset):
        flash = self._flash
        flash.file.seek((self._first_block + block) * _BLOCK + offset)
        flash.file.readinto(buf)
        flash.apply_bit_errors(0, buf, len(buf), -1)

    def writeblocks(self, block, buf, offset):
        address = (self._first_block + block) * _BLOCK + offset
        written = 0
        if self.name == "journal" and self._flash.refuses(self, block):
            self.programs += 1
            return
        while written < len(buf):
            size = min(_PAGE - (address + written) % _PAGE, len(buf) - written)
            self.programs += 1
            self._flash.program(address + written, buf, written, size)
            written += size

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
            self._flash.erase((self._first_block + argument) * _BLOCK)
        return 0


class Flash:
    """The whole chip: a file, and the page through which the supervisor arms cuts and reads the counters."""

    def __init__(self, file, control, blocks, journal_blocks, real_timings):
        self.file = file
        self.control = control
        self._has_real_timings = real_timings
        self._urandom = open("/dev/urandom", "rb")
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

    def _begin_operation(self):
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
        request = bytearray(16)
        self.control.seek(32)
        self.control.readinto(request)
        failure_mode, sectors, first_failing_operation, count = struct.unpack("<IIII", request)
        if (
            not failure_mode
            or not sectors >> (block & 31) & 1
            or region.programs + region.erases < first_failing_operation
        ):
            return False
        self.control.seek(44)
        self.control.write(struct.pack("<I", count + 1))
        if failure_mode < 3:
            raise OSError(28 if failure_mode == 1 else 5)
        return True

    def program(self, at, data, first, size):
        # Clear the bits of the cells from `at` on that are 0 in data[first : first + size].
        is_cut, file, page = self._begin_operation(), self.file, self._page
        file.seek(at)
        file.readinto(page)
        if page != _BLANK or self._read_bit_error_rate(1):
            for i in range(size):
                page[i] &= data[first + i]
            self.apply_bit_errors(1, page, size, at)
            data, first = page, 0
        if is_cut or self._has_real_timings:
            self._record_pending_operation(at, size)
            self.control.write(data, first, size)
            if is_cut:
                request_and_halt("cut\n")
            time.sleep_us(400)
        file.seek(at)
        file.write(data, first, size)
        if self._has_real_timings:
            self._record_pending_operation(0, 0)

    def erase(self, at):
        is_cut, page = self._begin_operation(), self._page
        if is_cut or self._has_real_timings:
            self._record_pending_operation(at, _BLOCK)
            if is_cut:
                request_and_halt("cut\n")
            time.sleep_us(45000)
        is_weak = self._read_bit_error_rate(2)
        for page_address in range(at, at + _BLOCK, _PAGE):
            if is_weak:
                for i in range(_PAGE):
                    page[i] = 255
                self.apply_bit_errors(2, page, _PAGE, page_address)
            self.file.seek(page_address)
            self.file.write(page if is_weak else _BLANK)
        if self._has_real_timings:
            self._record_pending_operation(0, 0)

    def _read_bit_error_rate(self, operation_kind):
        # Returns N, where one bit in N goes wrong in reads (0), programs (1) or erases (2); 0: none.
        self.control.seek(336 + 4 * operation_kind)
        self.control.readinto(self._word)
        return self._word[0]

    def apply_bit_errors(self, operation_kind, data, size, address):
        # Applies a weak supply's errors: misread bits flip, and stuck bits keep the value of the cells at `address`.
        one_in = self._read_bit_error_rate(operation_kind)
        if not one_in:
            return
        for _ in range((8 * size + self._random_below(one_in)) // one_in):
            bit_index = self._random_below(8 * size)
            i, bit = bit_index >> 3, 1 << (bit_index & 7)
            self._cell[0] = ~data[i] & 255
            if operation_kind:
                self.file.seek(address + i)
                self.file.readinto(self._cell)
            data[i] = data[i] & ~bit | self._cell[0] & bit

    def _random_below(self, limit):
        self._urandom.readinto(self._word)
        return self._word[0] % limit

    def _record_pending_operation(self, address, size):
        # Records the operation in progress, so that the supervisor can tear it: a killed process cannot do that.
        self._armed[0], self._armed[1] = address, size
        self.control.seek(72)
        self.control.write(self._armed)


def request_and_halt(request):
    """Sends one line to the power switch, then waits for the supervisor to end this process."""
    power.write(request)
    while True:
        try:
            time.sleep(3600)
        except KeyboardInterrupt:
            continue  # a dead board does not answer the keyboard


def power_off():
    """Switches the board off until it is switched on from outside."""
    request_and_halt("off\n")


def reset(cause="reset"):
    """Restarts the board, with `cause` as the next boot's reset_cause."""
    request_and_halt("reset %s\n" % cause)


def ticks_ms():
    """time.ticks_ms on this board's own oscillator. It never decreases: after a step back it pauses instead."""
    if not heap_limit:
        esp32.grow_heap_if_full()
    control = flash.control
    control.seek(24)
    control.readinto(_control_buffer)
    ppm, ahead_ms, sample_us = struct.unpack("<ii24xQ", _control_buffer)
    if _control_buffer[25] != _heap_pressure[0] or _heap_pressure[1]:
        press(control)
    now_us = time.ticks_us()
    elapsed_us = time.ticks_diff(now_us, _clock_state[0])
    _clock_state[0] = now_us
    _clock_state[1] += elapsed_us + elapsed_us * ppm // 1000000
    counted_ms = _clock_state[1] // 1000 + ahead_ms
    _clock_state[2] = max(_clock_state[2], counted_ms)
    if _clock_state[3] < 0:
        _clock_state[3] = _clock_state[2]
    if not sample_us:  # only on request; recording every reading took half of a board's time
        struct.pack_into("<QII", _control_buffer, 32, now_us, counted_ms, _clock_state[3])
        control.seek(56)
        control.write(memoryview(_control_buffer)[32:])
    return _clock_state[2]


def press(file):
    """Takes or releases heap, according to the last request. A request from before this boot is ignored.

    Memory that becomes garbage later is taken too, block by block, until no more than the requested KiB are free.
    """
    if _control_buffer[25] != _heap_pressure[0]:
        _heap_pressure[0] = _control_buffer[25]
        _heap_pressure[1] = _control_buffer[24]
        # The collector takes any leftover word for a pointer. One that points into the chain of blocks would keep
        # all the rest of it alive, so each link is taken apart.
        while _heap_pressure[2]:
            _heap_pressure[2] = _heap_pressure[2].pop()
        _heap_pressure[3] = 0
        gc.collect()
    try:
        while _heap_pressure[1] and gc.mem_free() > _heap_pressure[1] * 1024:
            _heap_pressure[2] = [bytearray(1024), _heap_pressure[2]]
            _heap_pressure[3] += 1
    except MemoryError:
        return  # the rest is in smaller blocks
    finally:
        if _heap_pressure[1]:
            struct.pack_into("<I", _control_buffer, 28, _heap_pressure[3])
            file.seek(52)
            file.write(memoryview(_control_buffer)[28:32])


_control_buffer = bytearray(48)
_heap_pressure = [0, 0, None, 0]  # the last request's number, KiB to leave + 1, the blocks taken, and their count
# ticks_us() at the last reading, the board's own microseconds, the last and the first ms returned
_clock_state = [time.ticks_us(), 0, 0, -1]


def wrap_filesystem(filesystem):
    """A board that runs a user's program replaces this; see opened_files.py."""
    return filesystem


def mount(region):
    """Mounts the LittleFS on `region` as the only file system: the root, working folder and import path."""
    try:
        filesystem = vfs.VfsLfs2(region, progsize=_PAGE, readsize=_PAGE)
        vfs.umount("/")
        vfs.mount(wrap_filesystem(filesystem), "/")
    except OSError as error:
        print("boot ROM: no file system on the flash: %r" % error)
        request_and_halt("fault no file system on the flash\n")
    os.chdir("/")
    sys.path[:] = ["", ".frozen", "/lib"]


def _slow_down(delay_us):
    # Slow down len(), because every program calls it.
    def slow_len(value, length=len):
        time.sleep_us(delay_us)
        return length(value)

    builtins.len = slow_len


def start(argv):
    """Parses the supervisor's arguments, mounts the flash, becomes `brownout_rom`, and drops boot-only code."""
    global flash, power, heap_limit, reset_cause, esp32
    numbers, reset_cause = argv[1:]  # each argument stays on the heap forever, so all numbers share one
    file, control, pipe, blocks, journal_blocks, real_timings, heap_limit, slow_us, psram_bytes, is_pico, minor = [
        int(number) for number in numbers.split(",")
    ]
    power = open(pipe, "wb")
    flash = Flash(open(file, "r+b"), open(control, "r+b"), blocks, journal_blocks, real_timings)
    flash.control.seek(24)
    flash.control.readinto(_control_buffer)
    _heap_pressure[0] = _control_buffer[25]
    if not heap_limit:
        import esp32  # before the host's folders are out of reach
    if is_pico:
        import pico_heap
    if is_pico or not heap_limit:
        import board_tls

        board_tls.install(None if heap_limit else esp32)
    mount(flash.filesystem)
    del argv[1:]
    if slow_us:
        _slow_down(slow_us)
    sys.modules["brownout_rom"] = sys.modules.pop("rom")
    for name in ("mount", "start", "Flash", "Region", "_slow_down"):
        del globals()[name]
    if not heap_limit:
        esp32.start(psram_bytes, minor)
    if is_pico:
        pico_heap.start(heap_limit)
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
    finally:
        # Unlike a chip, the unix port raises KeyboardInterrupt even inside LittleFS, which then trusts a cache that it
        # has not filled. A write would continue from an older state of the folder. Any lookup replaces that cache.
        try:  # noqa: SIM105 - MicroPython has no contextlib
            os.stat("/main.py")
        except (OSError, MemoryError):
            pass
