"""Watches a board start after an image was written to it, until it runs or has shown why it does not.

It only listens to other firmware. MicroPython is asked for its banner, which names the release, and is interrupted only
if it runs a program that the board had before. Must not write to the flash.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

import serial

from ...errors import RigError
from ...history.consoles.systems import ROM_LINES
from ..transport.cable import PORT_ERRORS, open_port
from .board_output import MAKES_FILE_SYSTEM, MAX_OUTPUT_BYTES, BoardOutput, Trouble, make_line_safe, read_board_output
from .board_port import GONE_ADVICE, PortSharedError, classify_port_failure, find_other_reader
from .install_advice import format_remedy_for_chip

CONSOLE_BAUD_RATE = 115_200
POLL_S, ASK_INTERVAL_S = 0.1, 0.5
OTHER_FIRMWARE_S = 2.0  # how long to listen to firmware that has no prompt
LOOP_LISTEN_S = 10.0  # the same, once it has failed or restarted
PROBE_AFTER_S = 1.5  # by then, a chip that has started has printed something
INTERRUPT_AFTER_S = 5.0
PROMPT_TIMEOUT_S = 30.0  # includes making the file system, and the time for somebody to press RESET
PORT_TIMEOUT_S = 10.0  # a chip's own USB port disappears while the chip restarts
RECOVERY_S = 3.0  # a board that has failed to start several times may still succeed, as its supply settles
WRITE_TIMEOUT_S = 1.0  # a chip that does not read its own USB port would block a write for ever
OPEN_ERRORS: tuple[type[Exception], ...] = (RigError, *PORT_ERRORS)

ASK_FOR_BANNER, INTERRUPT, SOFT_RESET = b"\x02", b"\x03", b"\x04"
ROM_IS_DONE = b"entry 0x"  # an ESP32's ROM hands over to the image
BANNER = re.compile(rb"MicroPython (\S{1,60})[^\r\n]{0,40}? on \d{4}-\d\d-\d\d;.*?>>> ", re.DOTALL)
# The command SYNC and the beginning of its answer, from "Serial Protocol" in esptool's documentation.
SYNC_COMMAND = b"\xc0\x00\x08\x24\x00\x00\x00\x00\x00\x07\x07\x12\x20" + b"\x55" * 32 + b"\xc0"
SYNC_ANSWER = b"\xc0\x01\x08"
PRESS_RESET = "it stays in its boot loader; press its RESET button"
PORT_IS_MISSING = f"its port has not come back; press its RESET button, and {GONE_ADVICE}"


@dataclass(frozen=True)
class StartResult:
    """release: such as "MicroPython v1.27.0". problem: why it does not run. note: why that is not known."""

    release: str = ""
    problem: str = ""
    note: str = ""


class BoardConsole:
    """A board's port, which is opened again whenever it has gone.

    find_port: returns the port's present name, or "" while there is none. port: one that is open already.
    """

    def __init__(self, find_port: Callable[[], str], port: serial.Serial | None = None) -> None:
        self._find_port, self._port = find_port, port
        self._refusal = ""  # why a port that is there cannot be opened
        self._shared_error: PortSharedError | None = None
        self.last_seen_s = time.monotonic()

    def exchange(self, data: bytes) -> bytes:
        """Sends the data, and returns what arrives within a moment."""
        self._port = self._port or self._open()
        if self._port is None:
            time.sleep(POLL_S)  # there is no notification when a port appears
            return b""
        try:
            if self._port.timeout != POLL_S:
                self._port.timeout = POLL_S
            if data:
                with suppress(serial.SerialTimeoutException):
                    self._port.write(data)
            received: bytes = self._port.read(MAX_OUTPUT_BYTES)
        except PORT_ERRORS:
            error = classify_port_failure(self._port, self._find_port() or self._port.name)
            if not isinstance(error, PortSharedError):
                self.close()
                return b""
            self._shared_error, received = error, b""
        self.last_seen_s = time.monotonic()
        return received

    def _open(self) -> serial.Serial | None:
        path, self._refusal = self._find_port(), ""
        try:
            if "://" in path:
                return serial.serial_for_url(path, CONSOLE_BAUD_RATE)
            if path:
                port = open_port(path, CONSOLE_BAUD_RATE)
                port.write_timeout = WRITE_TIMEOUT_S
                return port
        except OPEN_ERRORS as error:
            self._refusal = str(error) if Path(path).exists() else ""
        return None

    def describe_port_trouble(self) -> str:
        """Why the board's words may not have arrived, with the remedy. Empty if nothing is wrong with the port."""
        if self._port is None:
            return self._refusal or PORT_IS_MISSING
        if self._shared_error is not None:
            return str(self._shared_error)
        path = self._find_port()
        reader = find_other_reader(path) if path else ""
        return str(PortSharedError(reader)) if reader else ""

    def close(self) -> None:
        if self._port is not None:
            with suppress(*PORT_ERRORS):
                self._port.close()
        self._port = None


def watch_start(
    console: BoardConsole, chip: str, port_name: str, *, is_micropython: bool, tell_user: Callable[[str], None]
) -> StartResult:
    """Closes the console afterwards. tell_user: called if somebody has to press RESET, while this keeps waiting."""
    with closing(console):
        watch = _StartWatch(console, is_micropython, tell_user)
        while not watch.is_over():
            watch.listen_and_ask()
        if watch.release:
            if watch.has_interrupted:
                console.exchange(SOFT_RESET)  # starts the board's own program again
            return StartResult(release=watch.release)
        port_trouble = console.describe_port_trouble()

    output = watch.output
    if watch.is_in_boot_loader:
        return StartResult(problem=PRESS_RESET) if is_micropython else StartResult(note=PRESS_RESET)
    if port_trouble and output.may_recover:  # its next attempt was not heard
        output = BoardOutput()
    if output.has_lasting_trouble:
        return StartResult(problem=output.explain("it does not run", format_remedy_for_chip(output, chip, port_name)))
    if port_trouble and is_micropython:
        return StartResult(problem=output.explain(f"it was not seen to start: {port_trouble}"))
    if port_trouble and not output.lines:  # other firmware need not have a port
        return StartResult(note=f"it was not seen to start: {port_trouble}")
    if not is_micropython:
        return StartResult(note=output.explain("it has started") if output.trouble else "")
    advice = format_remedy_for_chip(output, chip, port_name) if output.lines else "Press its RESET button"
    return StartResult(problem=output.explain(f"it gives no prompt within {PROMPT_TIMEOUT_S:.0f} s", advice))


class _StartWatch:
    """What has been heard from a board since its restart, and what to send it next."""

    def __init__(self, console: BoardConsole, is_micropython: bool, tell_user: Callable[[str], None]) -> None:
        self._console, self._is_micropython, self._tell_user = console, is_micropython, tell_user
        self._start_s = self._asked_at_s = self._booted_at_s = time.monotonic()
        self.data, self.output = b"", BoardOutput()
        self.release = ""  # as its banner names it
        self._failing_since_s: float | None = None
        self.has_interrupted = self.is_in_boot_loader = False

    def is_over(self) -> bool:
        now_s = time.monotonic()
        if self.release or self.output.trouble is Trouble.DAMAGED_FILES:
            return True
        if self._failing_since_s is not None and now_s - self._failing_since_s > RECOVERY_S:
            return True
        if self._is_micropython:
            return now_s - self._start_s > PROMPT_TIMEOUT_S or now_s - self._console.last_seen_s > PORT_TIMEOUT_S
        return now_s - self._start_s > (LOOP_LISTEN_S if self.output.may_be_looping else OTHER_FIRMWARE_S)

    def listen_and_ask(self) -> None:
        received = self._console.exchange(self._choose_question())
        if not received:
            return
        if banner := BANNER.search(self.data + received):
            self.release = make_line_safe(f"MicroPython {banner[1].decode(errors='replace')}")
            return
        self.data = (self.data + received)[-MAX_OUTPUT_BYTES:]
        self.output = read_board_output(self.data)
        if SYNC_ANSWER in self.data or self.output.trouble is Trouble.BOOT_LOADER:
            if self._is_micropython and not self.is_in_boot_loader:
                self._tell_user(PRESS_RESET)
            # What it prints after the press is judged on its own.
            self.is_in_boot_loader, self.data, self.output = True, b"", BoardOutput()
        elif self.is_in_boot_loader and ROM_IS_DONE in self.data:
            self.is_in_boot_loader, self._booted_at_s = False, time.monotonic()
        if not self.output.has_lasting_trouble or self.output.may_recover:
            self._failing_since_s = None
        elif self._failing_since_s is None:
            self._failing_since_s = time.monotonic()

    def _choose_question(self) -> bytes:
        now_s = time.monotonic()
        if now_s - self._asked_at_s < ASK_INTERVAL_S:
            return b""
        self._asked_at_s = now_s
        running_s = now_s - self._booted_at_s
        if self.is_in_boot_loader:
            return ASK_FOR_BANNER if self._is_micropython else b""
        # Not every ROM says that it waits for a download. One that has loaded nothing is asked, as esptool would ask.
        has_started = ROM_IS_DONE in self.data or not all(map(ROM_LINES.match, self.output.lines))
        if not has_started and PROBE_AFTER_S <= running_s < PROBE_AFTER_S + 4 * ASK_INTERVAL_S:
            return SYNC_COMMAND
        if not self._is_micropython:
            return b""
        # A board with its own USB port prints its banner before anybody listens. At the prompt, Ctrl-B repeats it.
        # An interrupt would leave a new file system half made.
        is_formatting = MAKES_FILE_SYSTEM.encode() in self.data and running_s < PROMPT_TIMEOUT_S - 5
        if running_s < INTERRUPT_AFTER_S or is_formatting:
            return ASK_FOR_BANNER
        self.has_interrupted = True
        return INTERRUPT + ASK_FOR_BANNER
