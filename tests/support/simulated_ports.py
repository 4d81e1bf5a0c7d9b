"""A board behind a USB serial port, in simulated time. The port may vanish, be shared, go silent or babble.

The consoles are of the kinds that boards print which do start. The lines are our own.
"""

from __future__ import annotations

import errno
import hashlib
import shutil
import termios
from binascii import a2b_base64
from types import SimpleNamespace

import serial
from brownout.errors import RigError
from brownout.hardware.flashing import board_port, first_start, flash, program_upload, prompt
from brownout.hardware.flashing.flash_program import compute_check
from brownout.labs.desk import ports
from brownout.on_gateway.serial_agent import GatewayPort, recall_usb_identity
from fake_devices import FakeMicroPython

HANG_S = 150.0  # no command may take longer for one board
PASTE_WINDOW_BYTES = 128


def format_rom_start(reason):
    return f"ets Jul 29 2019 12:21:46\r\n\r\nrst:{reason},boot:0x17 (SPI_FAST_FLASH_BOOT)\r\n".encode()


POWER_ON = format_rom_start("0x1 (POWERON_RESET)")
ROM_WATCHDOG = format_rom_start("0x10 (RTCWDT_RTC_RESET)")
RESTART = format_rom_start("0xc (SW_CPU_RESET)")
LOADS = b"configsip: 0, SPIWP:0xee\r\nmode:DIO, clock div:2\r\nload:0x3fff0030,len:5120\r\nentry 0x400805b0\r\n"
READ_ERROR = b"flash read err, 1000\r\nets_main.c 371 \r\n"
NO_HEADER = b"invalid header: 0xffffffff\r\n" * 6
PANIC = b"Guru Meditation Error: Core  0 panic'ed (LoadProhibited). Exception was unhandled.\r\nRebooting...\r\n"
# What comes before the program's first words, in parts between which the board pauses.
GOOD_STARTS = {
    "plain": [POWER_ON + LOADS],
    "slow flash": [POWER_ON + READ_ERROR, ROM_WATCHDOG + LOADS],
    "slow flash, heard late": [READ_ERROR, ROM_WATCHDOG + LOADS],
    "slow flash, first revision": [
        POWER_ON + b"flash read err, 1000\r\nFalling back to built-in command interpreter.\r\nOK\r\n>",
        ROM_WATCHDOG + LOADS,
    ],
    "slow flash, with noise": [
        POWER_ON + READ_ERROR,
        ROM_WATCHDOG + LOADS.replace(b"entry", b"ent\xf3ry") + b"I (31) boot: compile time 09:12:40\r\n",
    ],
    "no header once": [POWER_ON + NO_HEADER, format_rom_start("0x7 (TG0WDT_SYS_RESET)") + LOADS],
    "one brown-out": [POWER_ON + LOADS, b"\r\nBrownout detector was triggered\r\n\r\n", RESTART + LOADS],
    "one crash": [POWER_ON + LOADS, PANIC, RESTART + LOADS],
    "no PSRAM": [POWER_ON + LOADS, b"E (412) quad_psram: no chip answers\r\n"],
    "first start": [POWER_ON + LOADS, b"Performing initial setup\r\n"],
    "noise": [b"\xfe\x80\x1c\xe0\x00\xf8" + POWER_ON + LOADS],
}
# What a board that never starts prints again and again.
BAD_STARTS = {
    "blank": ROM_WATCHDOG + NO_HEADER,
    "unreadable": ROM_WATCHDOG + READ_ERROR,
    "crash loop": RESTART + LOADS + PANIC,
    "weak supply": RESTART + LOADS + b"Brownout detector was triggered\r\n",
}
BABBLE = (b"level 512\r\n", b"\r\n", b"QUJD\r\n", b"h x y\r\n", b"\xff\xfe\x81", b"OK\x04>", b">>> ", b".")


class Hang(BaseException):
    """A command has used up its simulated time."""


class Clock:
    """Stands in for the module `time`."""

    def __init__(self):
        self.now_s, self.on_tick = 0.0, lambda: None

    def monotonic(self):
        return self.now_s

    def sleep(self, seconds):
        self.now_s += seconds
        if self.now_s > HANG_S:
            raise Hang
        self.on_tick()


class FlashableBoard(FakeMicroPython):
    """Also has raw-paste mode, if it is told so, and answers the flasher's commands."""

    def __init__(self, interpreter="micropython", *, has_files=True, can_paste=True):
        super().__init__()
        self.has_files, self.can_paste, self.files = has_files, can_paste, {}
        self._reader, self._wanted, self._input = None, 0, b""
        self.modules["sys"].implementation.name = interpreter
        self.modules["os"].stat = self._stat
        if interpreter == "micropython":
            self.modules["machine"] = SimpleNamespace(WDT=lambda **_: None, unique_id=lambda: b"\x01\x02")

    def _stat(self, _path):
        raise OSError(errno.ENOENT if self.has_files else errno.ENODEV)

    def restart(self):
        self.is_raw, self.line, self._reader = False, b"", None

    def _answer(self, key):
        if self._reader is not None and key == b"\x03":
            self._reader = None
            return b"\x04KeyboardInterrupt: \r\n\x04>"
        if self._reader is not None:
            self._input += key
            return self._resume(self._input) if len(self._input) == self._wanted else b""
        if self.can_paste and self.line + key == b"\x05A\x01":
            self.line, self._reader = b"", self._paste()
            return self._resume(None)
        return super()._answer(key)

    def _resume(self, data):
        """A reader yields what it says, and how many bytes it wants next. With 0, it has ended."""
        reader, self._input = self._reader, b""
        said, wanted = reader.send(data)
        if reader is self._reader:
            self._reader, self._wanted = reader if wanted else None, wanted
        return said

    def _paste(self):
        program, said = b"", b"R\x01" + PASTE_WINDOW_BYTES.to_bytes(2, "little")
        while (key := (yield said, 1)) != b"\x04":
            program += key
            said = b"" if len(program) % PASTE_WINDOW_BYTES else b"\x01"
        yield b"\x04" + self._execute(program.decode()).removeprefix(b"OK"), 0

    def _execute(self, program):
        if "_order_" not in program:
            return super()._execute(program)
        if "machine" not in self.modules:
            return b"OK\x04ImportError: no module named 'machine'\r\n\x04>"
        if not self.has_files:
            return b"OK\x04OSError: [Errno 19] ENODEV\r\n\x04>"
        self._reader = self._obey_flasher()
        return b"OK" + self._resume(None)

    def _obey_flasher(self):
        # It has a main.py of its owner's, which the flasher reads.
        report = f"f main.py 3 {hashlib.sha256(b'x=1').hexdigest()}\nh 190000 32\nr 3.4.0; MicroPython v1.27.0\n"
        said = f"\na\nc {compute_check(report)}\n{report}".replace("\n", "\r\n").encode()
        while True:
            length = yield said, 4
            order, *words = (yield b"", int(length)).decode().split(" ")
            said = b"ok\r\n"
            if order == "t":
                said = b"eD0x\r\nok\r\n"
            elif order == "p":
                yield b"", int(words[0])
            elif order == "w":  # its files fit into one block
                data = self.files[words[2]] = a2b_base64((yield b"", -(-int(words[0]) // 3) * 4))
                said = f".ok {len(data)} {hashlib.sha256(data).hexdigest()}\r\n".encode()
            elif order == "m":
                self.files[words[1]] = self.files.pop(words[0], b"")
            elif order in "bx":
                self.is_raw = False
                yield said, 0


class UsbBus:
    """The parts of /sys and /dev that describe USB serial ports."""

    def __init__(self, folder, monkeypatch):
        self._folder = folder
        for name, attribute in (("tty", "sysfs_tty_folder"), ("dev", "device_folder")):
            (folder / name).mkdir()
            monkeypatch.setattr(GatewayPort, attribute, str(folder / name))

    def plug_in(self, name, usb_socket, serial_number="", product="1001", interface="1.0"):
        interface_folder = self._folder / "usb" / usb_socket / f"{usb_socket}:{interface}"
        interface_folder.mkdir(parents=True, exist_ok=True)
        for attribute, value in (("idVendor", "303a"), ("idProduct", product), ("serial", serial_number)):
            (interface_folder.parent / attribute).write_text(value)
        (self._folder / "tty" / name).mkdir()
        (self._folder / "tty" / name / "device").symlink_to(interface_folder)
        (self._folder / "dev" / name).touch()
        recall_usb_identity.cache_clear()  # unlike the kernel's, these folders do not change with each device
        return str(self._folder / "dev" / name)

    def unplug(self, name):
        shutil.rmtree(self._folder / "tty" / name)
        (self._folder / "dev" / name).unlink()


class SimulatedDevice:
    """start: (seconds, bytes) of what it prints before it listens. loop: what it prints instead of ever listening.

    mishap: what its port does from the host's step `mishap_step` on. A step is an opening, a write, or a read of data.
    timer_s: the period of a timer that prints until the next soft reset.
    """

    def __init__(self, folder, monkeypatch, board, *, start=(), loop=b"", timer_s=0.0, mishap="", mishap_step=0):
        self.board, self.clock, self.bus = board, Clock(), UsbBus(folder, monkeypatch)
        self.path = self.first_path = self.bus.plug_in("ttyACM0", "1-2")
        self.output, self.babble, self.received = bytearray(), BABBLE[0], b""
        self.mishap, self.has_mishap, self.was_starting_at_mishap = mishap, False, False
        self._start, self._loop, self._timer_s = list(start), loop, timer_s
        self._steps_left, self._next_print_s, self._return_at_s = mishap_step, 0.0, 0.0
        self.clock.on_tick = self._tick
        for module in (board_port, first_start, flash, program_upload, prompt, ports):
            monkeypatch.setattr(module, "time", self.clock)
        for module in (first_start, prompt, ports):
            monkeypatch.setattr(module, "open_port", self.open_port)
        monkeypatch.setattr(board_port, "PROCESSES_FOLDER", folder / "proc")
        monkeypatch.setattr(ports, "detect_esp32_model", lambda _port: None)

    def suffers(self, *mishaps):
        return self.has_mishap and self.mishap in mishaps

    def count_step(self):
        self._steps_left -= 1
        if self._steps_left == -1 and self.mishap:
            self.has_mishap, self.was_starting_at_mishap = True, bool(self._start or self.output)
            if self.suffers("vanishes", "is renamed"):
                self.bus.unplug("ttyACM0")
                self.path, self._return_at_s = "", self.clock.now_s + 0.8
                self.output.clear()
                self.board.restart()

    def _tick(self):
        now_s = self.clock.now_s
        if self.suffers("is renamed") and not self.path and now_s >= self._return_at_s:
            self.bus.plug_in("ttyACM0", "1-3")  # another board has got its name
            self.path = self.bus.plug_in("ttyACM1", "1-2")
        while self._start and self._start[0][0] <= now_s:
            self.output += self._start.pop(0)[1]
        if now_s < self._next_print_s:
            return
        if self.suffers("babbles"):
            self.output += self.babble * 3
            self._next_print_s = now_s + 0.15
        elif self._loop:
            self.output += self._loop
            self._next_print_s = now_s + 0.7
        elif self._timer_s and not self._start:
            self.output += b"level 512\r\n"
            self._next_print_s = now_s + self._timer_s

    def take(self, data):
        self.received += data
        if self._start or self._loop or self.suffers("babbles", "falls silent"):
            return
        answer = self.board(data, 0)
        if b"soft reboot" in answer:
            self._timer_s = 0.0
        if answer and self._timer_s:  # it comes between every request and its answer
            self.output += b"level 513\r\n"
        self.output += answer

    def open_port(self, path, _baud_rate, **_options):
        self.count_step()
        if path != self.path:
            assert not (self.path and path == self.first_path), "the port of another board was opened"
            missing = OSError(errno.ENOENT, "missing")
            raise RigError(f"serial port {path} does not exist; is the board plugged in?") from missing
        return SimulatedPort(self, path)


class SimulatedPort:
    """Fails with the errors that pyserial has on Linux."""

    def __init__(self, device, name):
        self._device, self.name, self._timeout = device, name, 0.0

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        pass

    def close(self):
        pass

    def _require_device(self, error):
        if self._device.path != self.name:
            raise error

    @property
    def timeout(self):
        return self._timeout

    @timeout.setter
    def timeout(self, seconds):
        self._require_device(termios.error(errno.EIO, "Input/output error"))
        self._timeout = seconds

    @property
    def in_waiting(self):
        self._require_device(OSError(errno.EIO, "Input/output error"))
        return len(self._device.output)

    def write(self, data):
        self._device.count_step()
        self._require_device(serial.SerialException("write failed"))
        self._device.take(data)
        return len(data)

    def read(self, count):
        device, deadline_s = self._device, self._device.clock.now_s + self._timeout
        device.clock.sleep(0.001)
        while len(device.output) < count and device.clock.now_s < deadline_s:
            device.clock.sleep(0.05)
        if device.output:
            device.count_step()
        no_data = serial.SerialException("device reports readiness to read but returned no data")
        self._require_device(no_data)
        data = bytes(device.output[:count])
        del device.output[:count]
        if data and device.suffers("is shared"):
            raise no_data
        return b"" if device.suffers("falls silent") else data
