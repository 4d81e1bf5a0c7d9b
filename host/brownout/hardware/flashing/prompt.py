"""Drives a board's raw prompt over its serial port, through mpremote's transport as a library, without polling.

Interrupts whatever is running on the board. Every wait has a time limit, even if the device never stops sending. Must
not know what is done at the prompt; that is up to the flasher and the console.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import serial
from brownout_node.transport.serial import HostDecoder
from mpremote.transport import TransportError
from mpremote.transport_serial import SerialTransport

from ...errors import RigError
from ..transport.cable import PORT_ERRORS, open_port
from .board_output import MAX_OUTPUT_BYTES, BoardOutput, Trouble, make_line_safe, read_board_output
from .board_port import (
    PortGoneError,
    PortSharedError,
    PortTracker,
    classify_port_failure,
    find_other_reader,
)
from .program_upload import upload_program

PROMPT_TIMEOUT_S = 8.0
OUTPUT_ONLY_TIMEOUT_S = 4.0  # a device that sends output but no prompt is given up on after this long
SLOW_PROMPT_TIMEOUT_S = 20.0  # the limit for a board that has acknowledged the interrupt
FIRST_ATTEMPT_S = 0.3  # each attempt waits longer than the last, because a booting board loses early input
OPEN_TIMEOUT_S = 2.0  # a board's port disappears briefly when the board restarts
BANNER_TIMEOUT_S = 0.5
START_TIMEOUT_S = 3.0  # a program's start is acknowledged at once
MAX_START_ATTEMPTS = 2
ANSWER_TIMEOUT_S = 30.0
SLOW_ANSWER_FACTOR = 10
WRITE_TIMEOUT_S = 30.0
RESET_TIMEOUT_S = 10.0  # for a chip's soft reset, including boot.py
READ_BYTES = 4096
PROMPT = b">>> "
RAW_BANNER = b"raw REPL; CTRL-B to exit\r\n"
INTERRUPT = b"\r\x03"
BOOT_DURATION_S = 2.0  # after this long, a board's program has started
RESTART_TIMEOUT_S = 5.0  # from the request to restart until the chip does
RESET_PULSE_S = 0.1  # how long the reset pin is pulled low
# Ctrl-Cs are spaced out, because a board's driver merges those that arrive together
INTERRUPTS_PER_BURST, BURST_INTERVAL_S = (200, 0.001)
RECENT_OUTPUT_BYTES = 1000  # bytes of recent output that are kept, to recognise MicroPython
TIMER_LISTEN_S = 1.5  # how long to wait for the next line of a timer
LAST_WORDS_S = 0.5  # how long a board may take to finish a crash report
INTERRUPT_RESPONSE = re.compile(rb"KeyboardInterrupt|MPY: |MicroPython v\d|raw REPL")
ESP32_BOOT_END = re.compile(rb"entry 0x[0-9a-f]+\s*$")  # the boot ROM's last line; MicroPython then starts in silence
DIGITS = re.compile(rb"\d+")
EXIT_RAW_REPL = b"\x02"  # a board that an earlier session left at the raw prompt does not respond to Ctrl-C
CTRL_D = b"\x04"


class UnresponsiveError(RigError):
    """The board does not respond as expected. A reset may help. The message is the problem and the board's output."""

    def __init__(self, problem: str, output: BoardOutput | None = None, *, definite: bool = True) -> None:
        self.problem, self.output = problem, output or BoardOutput()
        super().__init__(self.output.explain(problem), definite=definite)


class ProgramFailedError(UnresponsiveError):
    """A program that the host sent to the prompt has ended with an error."""


class BoardMemoryError(ProgramFailedError):
    """That error is a MemoryError."""


class BoardFileError(RigError):
    """Such a program has ended with an OSError. Trying again does not help."""


class NoPromptError(UnresponsiveError):
    """Nothing on the port responds like MicroPython."""


class InterruptIgnoredError(UnresponsiveError):
    """The device sends output but ignores Ctrl-C."""


class BoardBusyError(InterruptIgnoredError):
    """MicroPython is running, but gave no prompt in time. Nothing is wrong with the board's image."""


def _is_stuck(output: BoardOutput, listened_s: float) -> bool:
    """Whether a board that was restarted has named a trouble that further waiting will not end."""
    has_kept_failing = output.has_lasting_trouble and not output.may_recover and listened_s > BOOT_DURATION_S
    return has_kept_failing or output.trouble is Trouble.DAMAGED_FILES


def interrupt_during_boot(
    path: str, baud_rate: int, restart: Callable[[], None], timeout_s: float = BOOT_DURATION_S
) -> None:
    """Restarts a board while sending Ctrl-C continuously, to reach the prompt before its program can disable Ctrl-C.

    restart: restarts the board. DTR and RTS are toggled too, for boards that have them wired to the reset pin.
    """
    finished, tracker = threading.Event(), PortTracker(path)

    def send_interrupts() -> None:
        while not finished.is_set():
            with (
                contextlib.suppress(RigError, *PORT_ERRORS),
                contextlib.closing(open_port(tracker.find_port(), baud_rate)) as cable,
            ):
                cable.write_timeout = BOOT_DURATION_S
                with contextlib.suppress(OSError):
                    pulse_reset_pin(cable)
                output, start_s = b"", time.monotonic()
                while not finished.wait(BURST_INTERVAL_S):
                    cable.write(b"\x03")
                    data = cable.read(READ_BYTES)
                    output = output[-RECENT_OUTPUT_BYTES:] + data
                    listened_s = time.monotonic() - start_s
                    if PROMPT in output or (b"\n" in data and _is_stuck(read_board_output(output), listened_s)):
                        finished.set()
                    elif not data and listened_s > BOOT_DURATION_S:
                        # A board that has not restarted may be at its raw prompt, which does not answer Ctrl-C.
                        cable.write(EXIT_RAW_REPL)
            finished.wait(BURST_INTERVAL_S)

    thread = threading.Thread(target=send_interrupts)
    thread.start()
    try:
        restart()
        finished.wait(timeout_s)
    except RigError:  # the reset pin may still do it, and `restart` cannot use the port while we hold it
        if not finished.wait(timeout_s):
            raise
    finally:
        finished.set()
        thread.join()


def pulse_reset_pin(cable: serial.Serial) -> None:
    """Resets a board as USB adapters for ESP32s do: RTS pulls the reset pin, unless DTR is set too."""
    cable.dtr, cable.rts = False, True
    time.sleep(RESET_PULSE_S)
    cable.rts = False


class BufferedPort:
    """A serial port for SerialTransport. A read returns all its bytes or raises TransportError.

    If the port itself fails, PortGoneError or PortSharedError says how.
    """

    def __init__(self, path: str, baud_rate: int) -> None:
        self.serial, self.path = _open_port_with_retries(path, baud_rate)
        try:
            self.serial.timeout = 0.2
            self.serial.write_timeout = WRITE_TIMEOUT_S
        except PORT_ERRORS as error:
            self.serial.close()
            raise RigError(f"serial port {path}: {PortGoneError()}", definite=False) from error
        self.buffer = bytearray()
        self.heard = bytearray()  # the latest input, whether it was consumed or not

    def fill_buffer(self) -> bool:
        """Reads the available input into the buffer, waiting briefly for the first byte."""
        try:
            data = self.serial.read(max(1, self.serial.in_waiting))
        except PORT_ERRORS as error:
            raise classify_port_failure(self.serial, self.path) from error
        self.buffer += data
        self.heard += data
        del self.heard[:-MAX_OUTPUT_BYTES]
        return bool(data)

    def fill_until(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        """Reads into the buffer until is_done() is true; False if that takes too long."""
        now = last_seen_s = time.monotonic()
        deadline = now + timeout_s
        while not is_done():
            if now >= deadline:
                return False
            is_present = self.fill_buffer() or Path(self.path).exists()
            now = time.monotonic()
            last_seen_s = now if is_present else last_seen_s
            if now - last_seen_s > OPEN_TIMEOUT_S:
                raise PortGoneError
        return True

    def read(self, count: int = 1) -> bytes:
        if not self.fill_until(lambda: len(self.buffer) >= count, ANSWER_TIMEOUT_S):
            raise TransportError(f"no answer within {ANSWER_TIMEOUT_S:.0f} s")
        return self.pop_bytes(count)

    def pop_bytes(self, byte_count: int) -> bytes:
        data = bytes(self.buffer[:byte_count])
        del self.buffer[:byte_count]
        return data

    def write(self, data: bytes) -> int:
        try:
            return self.serial.write(data)
        except serial.SerialTimeoutException as error:
            raise TransportError(f"it has taken no input for {WRITE_TIMEOUT_S:.0f} s") from error
        except PORT_ERRORS as error:
            raise PortGoneError from error

    def inWaiting(self) -> int:  # noqa: N802 - mpremote's name
        return len(self.buffer) or self.serial.in_waiting

    def close(self) -> None:
        self.serial.close()


def _open_port_with_retries(path: str, baud_rate: int) -> tuple[serial.Serial, str]:
    """Returns the port and its name, which is another if the board has left and come back meanwhile."""
    deadline, tracker = time.monotonic() + OPEN_TIMEOUT_S, PortTracker(path)
    while True:
        try:
            return open_port(path, baud_rate), path
        except RigError as error:
            was_missing = getattr(error.__cause__, "errno", None) == errno.ENOENT  # it may be back by now
            if (Path(path).exists() and not was_missing) or time.monotonic() > deadline:
                raise
            if not (path := tracker.wait_for_port(deadline - time.monotonic())):
                raise


class BoardPrompt(SerialTransport):
    """A context manager that holds the board at its raw prompt. With `enter=False` it only opens the port.

    secrets: passwords that the board knows, which errors must not quote.
    """

    def __init__(
        self, board: str, path: str, baud_rate: int = 115_200, *, enter: bool = True, secrets: Sequence[str] = ()
    ) -> None:
        self._secrets = secrets
        self._was_booting = False  # the interrupt has stopped MicroPython's own start-up code
        self.output_before_prompt = BoardOutput()
        # SerialTransport.__init__ is skipped because it opens the port itself. These are the attributes that it sets.
        self.board = board
        self._should_enter = enter
        self.in_raw_repl = False
        self.use_raw_paste = True
        self.mounted = False
        self.is_pty = False
        self._skipped_output = b""  # the most recent output that was skipped while waiting for a prompt
        self.serial: Any = BufferedPort(path, baud_rate)
        self.device_name: str = self.serial.path

    def __enter__(self) -> BoardPrompt:
        try:
            if self._should_enter:
                self.enter_raw_repl()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        # If the board is restarting, its port may already be gone.
        with contextlib.suppress(OSError, TransportError):
            if self.in_raw_repl:
                self.exit_raw_repl()
        self.close()

    def close(self) -> None:
        self.serial.close()

    def enter_raw_repl(self, soft_reset: bool = False, timeout_overall: float = PROMPT_TIMEOUT_S) -> None:
        """Interrupts the running program and enters the raw prompt.

        The firmware reads the same input as the prompt, so it may swallow the bytes that follow Ctrl-C. This therefore
        waits for the normal prompt first, and retries.
        """
        del soft_reset  # a reset would destroy the state that the caller wants to inspect
        for attempt_s in self._interrupt_until_prompt(timeout_overall):
            self.serial.write(b"\r\x01")
            if self._skip_output_until((RAW_BANNER,), attempt_s):
                self.in_raw_repl = True
                self._was_booting = b'File "_boot.py"' in self.serial.heard
                self.output_before_prompt = self.read_output()
                self.serial.heard.clear()
                return

    def _interrupt_until_prompt(self, timeout_s: float) -> Iterator[float]:
        """Interrupts the board repeatedly. At each apparent prompt, yields the seconds to wait for the next answer.

        Raises NoPromptError or InterruptIgnoredError when the time runs out.
        """
        start_s = time.monotonic()
        attempt_s = FIRST_ATTEMPT_S
        interrupts = iter((INTERRUPT, INTERRUPT + EXIT_RAW_REPL))
        self._skipped_output = b""
        has_ended_own_prompt = False
        while (
            remaining_s := start_s
            + (SLOW_PROMPT_TIMEOUT_S if self._is_prompt_likely() else timeout_s)
            - time.monotonic()
        ) > 0:
            self.serial.write(next(interrupts, b"") or self._send_interrupt_burst())
            if self._skip_output_until((PROMPT, b"\n>"), min(attempt_s, remaining_s)):
                yield attempt_s
            elif attempt_s > FIRST_ATTEMPT_S and self._has_raw_prompt_only():
                # A program has a prompt of its own, as with aiorepl. Ctrl-D ends that, and makes Ctrl-C work again.
                # If it does not, the program's raw prompt has to do.
                if has_ended_own_prompt or self._leave_raw_prompt_for_normal_one(attempt_s):
                    yield attempt_s
                else:
                    self.serial.write(CTRL_D)
                    has_ended_own_prompt = True
            elif time.monotonic() - start_s > OUTPUT_ONLY_TIMEOUT_S and self._is_waiting_futile():
                break
            attempt_s *= 1.5
        # A program that takes all of the board's answers makes it look silent.
        if reader := find_other_reader(self.device_name):
            raise PortSharedError(reader)
        # MicroPython answers every request at its prompt, so the missing answers have gone elsewhere.
        is_at_prompt = self.serial.heard.count(PROMPT) > 1 and INTERRUPT_RESPONSE.search(self.serial.heard)
        if is_at_prompt and not self.read_output().has_lasting_trouble and b"rst:" not in self.serial.heard:
            raise PortSharedError
        raise self._missing_prompt_error()

    def _has_raw_prompt_only(self) -> bool:
        """Whether a board that prints, but has given no prompt, answers Ctrl-A. That is all that mpremote needs."""
        if not self._recent_output() or self._is_prompt_likely() or self.read_output().trouble is not None:
            return False
        self.serial.write(b"\x01")
        if not self.serial.fill_until(lambda: RAW_BANNER in self.serial.buffer, FIRST_ATTEMPT_S):
            return False  # a prompt that has come meanwhile stays in the buffer
        return self._skip_output_until((RAW_BANNER,), 0)

    def _leave_raw_prompt_for_normal_one(self, timeout_s: float) -> bool:
        self.serial.write(EXIT_RAW_REPL)
        return self._skip_output_until((PROMPT,), timeout_s)

    def _is_waiting_futile(self) -> bool:
        output = self.read_output()
        if output.has_lasting_trouble and not output.may_recover:
            return True
        return bool(self._recent_output()) and not self._is_prompt_likely() and not output.is_worth_more_listening

    def wait_for_reset(self) -> None:
        """Returns once an ESP32's boot ROM reports a reset, its own USB port has gone, or it has had time enough."""
        with contextlib.suppress(OSError, TransportError):
            self.serial.fill_until(lambda: b"rst:" in self.serial.buffer, RESTART_TIMEOUT_S)

    def restart_program(self) -> BoardOutput:
        """Leaves the raw prompt, and starts the board's program. Returns the output of a board that cannot start it.

        Only a board that the interrupt found in its start-up code is listened to, so a sound one costs no time.
        """
        self.exit_raw_repl()
        self.serial.heard.clear()
        self.serial.write(CTRL_D)
        output = self.read_output(BOOT_DURATION_S) if self._was_booting else BoardOutput()
        return output if output.has_lasting_trouble else BoardOutput()

    def read_output(self, listen_s: float = 0.0) -> BoardOutput:
        """What the board has printed since it last gave a raw prompt, after listening for so much longer."""
        with contextlib.suppress(OSError, TransportError):
            self.serial.fill_until(lambda: False, listen_s)
        return read_board_output(bytes(self.serial.heard), self._secrets)

    def keeps_printing(self) -> bool:
        """Whether a line comes again, but for its numbers, although the board is asked nothing."""
        earlier_output = DIGITS.sub(b"0", bytes(self.serial.heard))
        self.serial.heard.clear()
        self.read_output(TIMER_LISTEN_S)
        new_lines = DIGITS.sub(b"0", bytes(self.serial.heard)).split(b"\n")[:-1]
        return b"rst:" not in earlier_output and any(line.strip() and line in earlier_output for line in new_lines)

    def read_last_words(self) -> BoardOutput:
        """The output of a board whose port has failed. One failed start says nothing if the next was not heard."""
        output = self.read_output()
        return BoardOutput() if output.may_recover else output

    def _recent_output(self) -> bytes:
        return self._skipped_output + bytes(self.serial.buffer)

    def _is_prompt_likely(self) -> bool:
        return self._has_acknowledged_interrupt() or ESP32_BOOT_END.search(self._recent_output()) is not None

    def _has_acknowledged_interrupt(self) -> bool:
        """True if the board has responded to an interrupt like MicroPython. A slow board's prompt may come later."""
        return INTERRUPT_RESPONSE.search(self._recent_output()) is not None

    def _send_interrupt_burst(self) -> bytes:
        """Sends a burst of interrupts, so that a program that catches one is hit by the next inside its handler."""
        for _ in range(INTERRUPTS_PER_BURST):
            self.serial.write(b"\x03")
            time.sleep(BURST_INTERVAL_S)
        return EXIT_RAW_REPL

    def soft_reset_board(self) -> None:
        """Soft-resets the board at the raw prompt, which clears its memory without starting main.py.

        This works only on chips. On a computer, the process would exit.
        """
        self.serial.heard.clear()
        self.serial.write(CTRL_D)
        start_s = time.monotonic()
        while not self._skip_output_until((RAW_BANNER,), BANNER_TIMEOUT_S):
            output, listened_s = self.read_output(), time.monotonic() - start_s
            if _is_stuck(output, listened_s) or listened_s > RESET_TIMEOUT_S:
                problem = f"board {self.board} at {self.device_name} gives no prompt after a soft reset"
                raise UnresponsiveError(problem, output)
        self.serial.heard.clear()

    def _missing_prompt_error(self) -> UnresponsiveError:
        recent_bytes, output = self._recent_output(), self.read_output()
        subject = f"board {self.board} at {self.device_name}"
        has_frames = any(is_frame for is_frame, _ in HostDecoder().feed(recent_bytes))
        if not output.has_lasting_trouble and (self._has_acknowledged_interrupt() or has_frames):
            return BoardBusyError(f"{subject} is busy or slow, and gave no prompt in time", output, definite=False)
        if not recent_bytes or output.is_blank_chip:
            return NoPromptError(f"{subject} gives no prompt; is MicroPython on it, and is it powered?", output)
        return InterruptIgnoredError(f"{subject} sends output but gives no prompt", output, definite=False)

    def _skip_output_until(self, endings: tuple[bytes, ...], timeout_s: float) -> bool:
        """Skips input up to and including the first of `endings` to arrive. Returns False on timeout."""
        buffer = self.serial.buffer

        def consume_buffer() -> bool:
            matches = [(buffer.find(ending), len(ending)) for ending in endings if ending in buffer]
            offset, length = min(matches, default=(max(0, len(buffer) - 64), 0))
            self._skipped_output = (self._skipped_output + buffer[:offset])[-RECENT_OUTPUT_BYTES:]
            del buffer[: offset + length]
            return bool(matches)

        return self.serial.fill_until(consume_buffer, timeout_s)

    def read_until(
        self,
        min_num_bytes: int,
        ending: bytes,
        timeout: float | None = START_TIMEOUT_S,
        data_consumer: Any = None,
        timeout_overall: float | None = None,
    ) -> bytes:
        """Returns the input up to and including `ending`, or whatever has arrived when the time runs out.

        timeout: the total time. With None, only pauses are limited, so a program can print for as long as it likes.
        """
        del min_num_bytes, timeout_overall
        buffer = self.serial.buffer
        timeout_s = ANSWER_TIMEOUT_S if timeout is None else timeout
        deadline = time.monotonic() + timeout_s
        searched_bytes = 0
        while (offset := buffer.find(ending, max(0, searched_bytes - len(ending)))) < 0:
            if time.monotonic() >= deadline:
                return bytes(self.serial.pop_bytes(len(buffer)))
            searched_bytes = len(buffer)
            if self.serial.fill_buffer() and timeout is None:
                deadline = time.monotonic() + timeout_s
        data: bytes = self.serial.pop_bytes(offset + len(ending))
        if data_consumer is not None:
            data_consumer(data)
        return data

    def exec_raw_no_follow(self, command: str | bytes) -> None:
        """Replaces mpremote's method, which fails if a timer prints."""
        if not self.read_until(1, b">").endswith(b">"):
            raise TransportError("its prompt has stopped answering")
        program = command.encode() if isinstance(command, str) else command
        self.use_raw_paste = upload_program(self.serial, program, ANSWER_TIMEOUT_S, try_paste=self.use_raw_paste)

    def start_program(self, program: str) -> None:
        """Starts a program at the raw prompt, without waiting for its output."""
        for attempt in range(1, MAX_START_ATTEMPTS + 1):
            try:
                self.exec_raw_no_follow(program)
                return
            except TransportError:
                if attempt == MAX_START_ATTEMPTS:
                    raise
                self.enter_raw_repl(timeout_overall=PROMPT_TIMEOUT_S / 2)

    def interrupt_and_start_program(self, program: str, preamble: str = "") -> None:
        """Interrupts the board and starts a program in a single write. Only for boards with flow control.

        The prompt reads byte by byte, so it is sent only a short loader, which reads the program much faster.
        preamble: code that runs before the loader, to free memory.
        """
        data = program.encode()
        loader = f"{preamble}\nimport sys;exec(sys.stdin.buffer.read({len(data)}))".encode()
        at_prompt = [START_TIMEOUT_S] if self.in_raw_repl else []
        for attempt_s in itertools.chain(at_prompt, self._interrupt_until_prompt(PROMPT_TIMEOUT_S)):
            self.serial.write(b"\r\x01" + loader + CTRL_D + data)
            # An apparent prompt may be part of one of the firmware's frames, in which case no banner follows.
            if self._skip_output_until((RAW_BANNER,), max(BANNER_TIMEOUT_S, attempt_s)) and self._skip_output_until(
                (b">OK",), START_TIMEOUT_S
            ):
                self.in_raw_repl = True
                self.serial.heard.clear()
                return

    def run_line(self, line: str) -> bytes:
        """Runs one short line at the raw prompt, in one round trip, and returns what it has printed."""
        self.serial.write(line.encode() + CTRL_D)
        return self.read_until(1, CTRL_D + b">").partition(b"OK")[2].partition(CTRL_D)[0].strip()

    def expect_character(self, expected: str) -> None:
        """Reads one character, and raises UnresponsiveError if it is not `expected`."""
        byte = self._read_byte()
        if byte != expected.encode():
            answer = byte + self.read_until(1, b"\n", timeout=0.2)
            raise UnresponsiveError(f"board {self.board}: unexpected answer {answer[:80]!r}", definite=False)

    def read_line(self, *, slow: bool = False) -> str:
        """Returns the next line of the program's output. slow: it ends a step that erases many blocks of flash."""
        buffer = self.serial.buffer
        timeout_s = ANSWER_TIMEOUT_S * (SLOW_ANSWER_FACTOR if slow else 1)
        if not self.serial.fill_until(lambda: b"\n" in buffer or CTRL_D in buffer, timeout_s):
            raise TransportError(f"no answer within {timeout_s:.0f} s")
        newline_index = buffer.find(b"\n")
        ctrl_d_index = buffer.find(CTRL_D, 0, newline_index if newline_index >= 0 else len(buffer))
        if ctrl_d_index >= 0:
            del buffer[:ctrl_d_index]
            self._read_byte()
        return bytes(self.serial.pop_bytes(newline_index + 1)).decode(errors="replace").strip()

    def _read_byte(self) -> bytes:
        """Reads one byte. Raises BoardFileError or ProgramFailedError if the program has failed."""
        byte: bytes = self.serial.read(1)
        if byte == CTRL_D:
            error_text = self.read_until(1, CTRL_D)[:-1].decode(errors="replace").strip()
            reason = error_text.splitlines()[-1] if error_text else "the program ended early"
            error_classes = {"OSError": BoardFileError, "MemoryError": BoardMemoryError}
            error_class = error_classes.get(reason.partition(":")[0], ProgramFailedError)
            raise error_class(f"board {self.board}: {make_line_safe(reason, self._secrets)}", definite=False)
        return byte
