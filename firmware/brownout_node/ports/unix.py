"""MicroPython's unix port: a virtual board with its boot ROM, or a Linux computer such as a Raspberry Pi.

The program that starts the interpreter provides the module `brownout_rom` (reset_cause, power_off, ticks_ms and, on a
virtual board, flash). Without `flash`, the journal is a file next to the firmware. Without the module, power_off ends
the process. Must not touch anything else on the computer.
"""

import os
import sys
import time

from . import common

try:
    import brownout_rom as rom
except ImportError:
    rom = None

_JOURNAL_FILE = "journal.bin"
_BLOCK_BYTES = 4096
_BLANK_PAGE = b"\xff" * 256  # written in pieces, since a whole block may not fit into a board's heap
# termios indexes of the quit and suspend characters, which frame bytes must not trigger
_SIGNAL_CHARACTER_INDEXES = (1, 10)


class FileRegion:
    """A journal region in a file. The file is allocated in full when created, and each write is synced to the disk.

    The file may be a link to a partition. In MicroPython's unix port, flush() calls fsync.
    """

    def __init__(self, name, blocks):
        self._block_count = blocks
        try:
            self._file = open(name, "r+b")
        except OSError:
            self._file = open(name, "w+b")
        existing_pages = self._file.seek(0, 2) // 256  # complete, unless the power was cut while it was being created
        self._file.seek(existing_pages * 256)
        for _ in range(existing_pages, blocks * 16):
            self._file.write(_BLANK_PAGE)
        self._file.flush()

    def readblocks(self, block, buf, offset=0):
        self._file.seek(block * _BLOCK_BYTES + offset)
        self._file.readinto(buf)

    def writeblocks(self, block, buf, offset=0):
        self._file.seek(block * _BLOCK_BYTES + offset)
        self._file.write(buf)
        self._file.flush()

    def ioctl(self, operation, argument):
        if operation == 4:
            return self._block_count
        if operation == 5:
            return _BLOCK_BYTES
        if operation == 6:
            self._file.seek(argument * _BLOCK_BYTES)
            for _ in range(16):
                self._file.write(_BLANK_PAGE)
            self._file.flush()
        return 0


class Terminal(common.Console):
    """A terminal in raw, non-blocking mode: no echo and no line editing; only Ctrl-C keeps its meaning."""

    def __init__(self, settings):
        super().__init__(1024, 8192)
        self._original_settings = settings
        self._buffer = bytearray(512)
        raw_settings = list(settings)
        raw_settings[0] = raw_settings[1] = 0
        raw_settings[3] = 1  # ISIG
        raw_settings[6] = list(settings[6])
        for index in _SIGNAL_CHARACTER_INDEXES:
            raw_settings[6][index] = b"\0"
        for index in (6, 5) if sys.platform == "linux" else (16, 17):  # VMIN and VTIME: reads return at once
            raw_settings[6][index] = 0
        self._set(raw_settings)

    def _set(self, settings):
        import termios

        termios.tcsetattr(0, termios.TCSANOW, settings)

    def take(self):
        return bytes(self._buffer[: self.stream.readinto(self._buffer) or 0])

    def close(self):
        self._set(self._original_settings)


class Port:
    name = "unix"
    max_segments = 24

    def __init__(self):
        self._console = None
        self.ticks_ms = rom.ticks_ms if rom else time.ticks_ms
        self.memory = None
        if not getattr(rom, "heap_limit", True):  # a virtual board with the memory of an ESP32
            self.memory = __import__("brownout_node.ports.esp_memory", None, None, ("divide",))
            self.max_segments = self.memory.MAX_SEGMENTS

    def flash_region(self):
        return rom.flash.journal if hasattr(rom, "flash") else FileRegion(_JOURNAL_FILE, common.JOURNAL_BLOCKS)

    def reset_cause(self):
        return rom.reset_cause if rom else "start"

    def unique_id(self):
        try:
            with open("/etc/machine-id") as file:
                return file.read().strip().encode()
        except OSError:
            return b""

    def entropy(self):
        return int.from_bytes(os.urandom(3), "big")

    def prepare(self, document):
        """No driver here competes with the heap, except on a virtual board with the memory of an ESP32."""
        if self.memory is not None:
            self.memory.prepare(document)

    def join(self, config):
        """The computer's network is already up, so this only checks an emulated ESP32's memory."""
        if self.memory is not None and self.memory.is_short():
            raise OSError(12)
        return ()

    def stop_radio(self):
        """A board of the mock bench has Wi-Fi settings, but no radio of its own."""

    def restart_for_broker(self):
        if rom:
            rom.reset("no broker")
        sys.exit(1)

    async def connect_network(self, config):
        """join() for programs with asyncio."""
        self.join(config)

    def watchdog(self, timeout_ms):
        return lambda: None  # the process has a supervisor

    def firmware_files(self):
        return common.firmware_files()

    def console(self):
        if self._console is None:
            try:
                import termios

                self._console = Terminal(termios.tcgetattr(0))
            except (ImportError, OSError):  # a pipe
                self._console = common.Console(1024, 8192)
            self._console.overruns = self.memory is not None  # it has an ESP32's console, too
        return self._console

    def power_off(self):
        if rom:
            rom.power_off()
        sys.exit(1)

    def release(self):
        if self._console is not None:
            self._console.close()
            self._console = None
