"""Devices at a pseudo-terminal: one that says whatever a function returns, and MicroPython's prompts."""

from __future__ import annotations

import builtins
import contextlib
import io
import os
import select
import threading
import time
import tty
from collections.abc import Callable, Iterator
from functools import partial
from types import SimpleNamespace

# what was heard, and the seconds since the last time -> what the device says
Responder = Callable[[bytes, float], bytes]


@contextlib.contextmanager
def fake_serial_device(respond: Responder, *, reads_input: bool = True, interval_s: float = 0.02) -> Iterator[str]:
    """A port behind which something says what `respond` returns, again and again."""
    device_fd, port_fd = os.openpty()
    tty.setraw(port_fd)
    os.set_blocking(device_fd, False)
    stop = threading.Event()

    def emulate_device() -> None:
        last_input_at = time.monotonic()
        while not stop.is_set():
            received = (
                os.read(device_fd, 4096) if reads_input and select.select([device_fd], [], [], interval_s)[0] else b""
            )
            now = time.monotonic()
            with contextlib.suppress(BlockingIOError):
                os.write(device_fd, respond(received, now - last_input_at))
            last_input_at = now if received else last_input_at
            if not reads_input:
                stop.wait(interval_s)

    thread = threading.Thread(target=emulate_device)
    thread.start()
    try:
        yield os.ttyname(port_fd)
    finally:
        stop.set()
        thread.join()
        os.close(device_fd)
        os.close(port_fd)


CORRUPTED = (
    b"The filesystem appears to be corrupted. If you had important data there, you\r\n"
    b"may want to make a flash snapshot to try to recover it.\r\n"
)


class FakeMicroPython:
    """A Responder with both prompts, whose programs run on this Python, with the few modules that name a board.

    is_corrupted: it cannot mount its files, so after each soft reset it only says so until it is interrupted.
    """

    def __init__(self, release=(1, 27, 0), machine="Generic ESP32 module with ESP32", *, is_corrupted=False):
        name = "MicroPython v{}.{}.{} on 2024-01-01".format(*release)
        self.banner = f'{name}; {machine}\r\nType "help()" for more information.\r\n>>> '.encode()
        self.is_corrupted = self.is_stuck = is_corrupted
        self.is_raw, self.line = False, b""
        is_recent = release >= (1, 19)
        implementation = SimpleNamespace(version=release, **({"_machine": machine} if is_recent else {}))
        self.modules = {
            "sys": SimpleNamespace(
                platform="rp2" if "RP2" in machine else "esp32",
                implementation=implementation,
                version=f"3.4.0; {name}" if is_recent else "3.4.0",
                maxsize=2**31 - 1,
            ),
            "gc": SimpleNamespace(mem_alloc=lambda: 4000, mem_free=lambda: 186_000),
            "os": SimpleNamespace(uname=lambda: SimpleNamespace(machine=machine)),
            "json": __import__("json"),
            "binascii": __import__("binascii"),
        }

    def __call__(self, received, _since_s):
        if self.is_stuck and not received:
            return CORRUPTED
        return b"".join(self._answer(bytes([byte])) for byte in received)

    def _prompt(self):
        return b"raw REPL; CTRL-B to exit\r\n>" if self.is_raw else self.banner

    def _answer(self, key):
        if self.is_stuck:
            self.is_stuck = key != b"\x03"
            traceback = b'Traceback (most recent call last):\r\n  File "_boot.py", line 11\r\nKeyboardInterrupt: \r\n'
            return b"" if self.is_stuck else traceback + self._prompt()
        line, self.line = self.line, b""
        if line + key == b"\x05A\x01":  # it has no raw-paste mode
            return b"R\x00"
        if key in b"\x01\x02":
            self.is_raw = key == b"\x01"
            return b"\r\n" + self._prompt()
        if key == b"\x04" and line:
            return self._execute(line.decode())
        if key == b"\x04":
            self.is_stuck = self.is_corrupted
            return b"MPY: soft reboot\r\n" + (CORRUPTED if self.is_stuck else self._prompt())
        if self.is_raw:
            self.line = b"" if key == b"\x03" else line + key
        return b"\r\n>>> " if key in b"\x03\r" and not self.is_raw else b""

    def _import(self, name, *_details):
        if name not in self.modules:
            raise ImportError(f"no module named '{name}'")
        return self.modules[name]

    def _execute(self, program):
        output, error_text = io.StringIO(), ""
        names = vars(builtins) | {"__import__": self._import, "print": partial(print, file=output)}
        try:
            exec(program, {"__builtins__": names})
        except Exception as error:
            error_text = f"{type(error).__name__}: {error}\r\n"
        return f"OK{output.getvalue()}\x04{error_text}\x04>".encode()
