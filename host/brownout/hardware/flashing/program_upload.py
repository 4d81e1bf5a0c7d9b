"""Sends a program to MicroPython's raw prompt, while a timer or a thread of the board may be printing.

Ctrl-C stops neither of them. mpremote takes their text for a wrong answer, so this speaks the same protocol ("Raw mode
and raw-paste mode" in MicroPython's manual), and skips whatever is no answer. Must not wait for the program's output.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Protocol

from mpremote.transport import TransportError

ASK_FOR_PASTE = b"\x05A\x01"
CAN_PASTE, CANNOT_PASTE = b"R\x01", b"R\x00"
UNKNOWN_REQUEST = b"raw REPL; CTRL-B to exit\r\n>"  # before 1.14, the request's last byte only renews the prompt
NEXT_WINDOW, END = b"\x01", b"\x04"
CHUNK_BYTES, CHUNK_INTERVAL_S = 256, 0.01  # without raw-paste mode, nothing says when the board has room
NOISY_TIMEOUT_S = 3.0  # a board that prints and does not answer has probably restarted


class UploadPort(Protocol):
    """A port whose unread bytes can be looked at."""

    buffer: bytearray

    def write(self, data: bytes, /) -> object: ...

    def read(self, size: int, /) -> bytes: ...

    def fill_until(self, is_done: Callable[[], bool], timeout_s: float, /) -> bool: ...


def upload_program(port: UploadPort, program: bytes, timeout_s: float, *, try_paste: bool) -> bool:
    """Starts the program. Returns whether the board has raw-paste mode. timeout_s: for each answer."""
    if try_paste:
        port.write(ASK_FOR_PASTE)
        if _wait_for_answer(port, (CAN_PASTE, CANNOT_PASTE, UNKNOWN_REQUEST), timeout_s) == CAN_PASTE:
            _paste(port, program, timeout_s)
            return True
    for offset in range(0, len(program), CHUNK_BYTES):
        port.write(program[offset : offset + CHUNK_BYTES])
        time.sleep(CHUNK_INTERVAL_S)
    port.write(END)
    _wait_for_answer(port, (b"OK",), timeout_s)
    return False


def _paste(port: UploadPort, program: bytes, timeout_s: float) -> None:
    window_bytes = free_bytes = int.from_bytes(port.read(2), "little")
    if not window_bytes:
        raise TransportError("its prompt takes no program")
    while program:
        if not free_bytes:
            # The board ends the upload by itself if the program cannot be compiled.
            if _wait_for_answer(port, (NEXT_WINDOW, END), timeout_s) == END:
                port.write(END)
                return
            free_bytes = window_bytes
        chunk, program = program[:free_bytes], program[free_bytes:]
        port.write(chunk)
        free_bytes -= len(chunk)
    port.write(END)
    _wait_for_answer(port, (END,), timeout_s)


def _wait_for_answer(port: UploadPort, answers: tuple[bytes, ...], timeout_s: float) -> bytes:
    """Returns the first of these answers to arrive, and drops what came before it."""

    def has_answer() -> bool:
        return any(answer in port.buffer for answer in answers)

    if not port.fill_until(has_answer, min(NOISY_TIMEOUT_S, timeout_s)):
        is_printing = bool(port.buffer.strip(NEXT_WINDOW))
        if is_printing or not port.fill_until(has_answer, timeout_s - NOISY_TIMEOUT_S):
            raise TransportError("its prompt has stopped answering")
    offset, answer = min((port.buffer.find(answer), answer) for answer in answers if answer in port.buffer)
    del port.buffer[: offset + len(answer)]
    return answer
