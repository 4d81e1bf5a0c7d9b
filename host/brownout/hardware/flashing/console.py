"""Connects a terminal to a board: forwards keys, and prints the board's text without the frames meant for the host.

Must not talk to a board on its own initiative, except to run what the user asked for.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import selectors
import sys
import termios
import time
import tty
from collections.abc import Callable, Iterator, Sequence

import serial
from brownout_node.transport.serial import HostDecoder
from mpremote.transport import TransportError

from ...errors import RigError
from ..transport.cable import open_port
from .board_port import PortGoneError, PortSharedError
from .prompt import BoardPrompt, UnresponsiveError

EXIT_KEY = b"\x1d"  # Ctrl-]
SILENCE_TIMEOUT_S = 0.5  # after piped input ends, the session ends once the board is silent for this long
READ_BYTES = 4096
# the initial read lasts at most INITIAL_READ_S, or until the board pauses for PAUSE_S
INITIAL_READ_S, PAUSE_S = (0.6, 0.2)
IDLE_BOARD_TIMEOUT_S = 5.0  # idle firmware sends its metrics every few seconds
MAX_EARLIER_LINES = 20  # how many lines of the board's earlier output are shown
ENTER = b"\r"  # a prompt responds with a new prompt, and the firmware ignores it
StateDescriber = Callable[[bytes, list[bytes]], str]


def execute_program(
    board: str,
    port: str,
    program: str,
    *,
    restart: bool = True,
    baud_rate: int = 115_200,
    secrets: Sequence[str] = (),
    must_restart: bool = False,
    timeout_s: float | None = None,
) -> tuple[str, str]:
    """Runs a program at the board's prompt. Returns its output, and Python's error text if it failed.

    secrets: passwords that errors must not quote. must_restart: it is an error if the board says that it cannot start.
    timeout_s: how long the program may take. With None, it may go on for as long as it prints.
    """
    prompt = BoardPrompt(board, port, baud_rate, secrets=secrets)
    try:
        with prompt:
            prompt.exec_raw_no_follow(program)
            output, error = prompt.follow(timeout_s)
            if restart:
                start_output = prompt.restart_program()
                if must_restart and start_output.has_lasting_trouble:
                    raise UnresponsiveError(f"board {board} at {port} does not start its program", start_output)
    except (TransportError, OSError) as failure:
        problem = f"board {board} at {port}: lost the connection: {describe_lost_connection(failure)}"
        raise UnresponsiveError(problem, prompt.read_last_words(), definite=False) from failure
    return output.decode(errors="replace").replace("\r\n", "\n"), error.decode(errors="replace").replace("\r\n", "\n")


def describe_lost_connection(error: Exception) -> str:
    """What has ended a talk with a board's prompt, with the remedy."""
    if isinstance(error, PortGoneError | PortSharedError):
        return str(error)
    return "it has stopped answering; close any serial monitor, press its RESET button, and try again"


@contextlib.contextmanager
def _raw_terminal_mode() -> Iterator[None]:
    """Puts the terminal into raw mode, so that every key goes to the board, including Ctrl-C."""
    if not sys.stdin.isatty():
        yield
        return
    saved_settings = termios.tcgetattr(sys.stdin)
    tty.setraw(sys.stdin, termios.TCSADRAIN)  # keeps input that was already typed
    try:
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, saved_settings)


def run_console(board: str, port: str, describe_state: StateDescriber | None = None, baud_rate: int = 115_200) -> None:
    """Connects the terminal to the board until Ctrl-] is pressed, piped input ends, or the port disappears.

    describe_state: describes the board's state, given the first text and frames received.
    """
    try:
        with open_port(port, baud_rate) as serial_port, _raw_terminal_mode():
            # Printed only in raw mode: before that, the terminal would buffer Ctrl-] until the end of the line.
            print(f"console of {board}; Ctrl-] leaves it", end="\r\n", file=sys.stderr, flush=True)
            decoder = HostDecoder()
            if describe_state is not None:
                _print_initial_state(serial_port, decoder, describe_state)
            _forward_terminal_io(serial_port, decoder)
    except OSError as error:
        raise RigError(f"board {board} at {port}: its port is gone ({error})") from error
    print(file=sys.stderr)


def _print_initial_state(serial_port: serial.Serial, decoder: HostDecoder, describe_state: StateDescriber) -> None:
    """Prints the board's last lines and its state."""
    text, payloads = _read_until_pause(serial_port, decoder)
    if not text and not payloads:
        serial_port.write(ENTER)
        text, payloads = _read_until_pause(serial_port, decoder, IDLE_BOARD_TIMEOUT_S)
    sys.stdout.buffer.write(b"\n".join(text.split(b"\n")[-MAX_EARLIER_LINES:]))
    sys.stdout.buffer.flush()
    description = describe_state(text, payloads).replace("\n", "\r\n")
    print(
        f"\r\n{description}" if text and not text.endswith(b"\n") else description,
        end="\r\n",
        file=sys.stderr,
        flush=True,
    )


def _read_until_pause(
    serial_port: serial.Serial, decoder: HostDecoder, first_byte_timeout_s: float = PAUSE_S
) -> tuple[bytes, list[bytes]]:
    """Reads text and frame payloads until the board pauses."""
    text, payloads = b"", []
    select.select([serial_port], [], [], first_byte_timeout_s)
    deadline_s = time.monotonic() + INITIAL_READ_S
    while (remaining_s := deadline_s - time.monotonic()) > 0 and select.select(
        [serial_port], [], [], min(PAUSE_S, remaining_s)
    )[0]:
        for is_frame, payload in decoder.feed(serial_port.read(max(1, serial_port.in_waiting))):
            if is_frame:
                payloads.append(payload)
            else:
                text += payload
    return text, payloads


def _forward_terminal_io(serial_port: serial.Serial, decoder: HostDecoder) -> None:
    with selectors.PollSelector() as selector:
        # Uses poll because epoll rejects regular files and /dev/null as input.
        selector.register(serial_port.fileno(), selectors.EVENT_READ, "board")
        selector.register(sys.stdin.fileno(), selectors.EVENT_READ, "keys")
        deadline_s = math.inf  # until the input ends
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            for key, _mask in selector.select(None if deadline_s == math.inf else remaining_s):
                if key.data == "board":
                    if _print_board_text(decoder, serial_port.read(max(1, serial_port.in_waiting))):
                        deadline_s = max(deadline_s, time.monotonic() + SILENCE_TIMEOUT_S)
                    continue
                data = os.read(sys.stdin.fileno(), READ_BYTES)
                if EXIT_KEY in data:
                    return
                if not data:
                    selector.unregister(sys.stdin.fileno())
                    deadline_s = time.monotonic() + SILENCE_TIMEOUT_S
                serial_port.write(data)


def _print_board_text(decoder: HostDecoder, data: bytes) -> bool:
    """Prints the text in `data`, and drops the frames. Returns whether there was any text."""
    text = b"".join(payload for is_frame, payload in decoder.feed(data) if not is_frame)
    sys.stdout.buffer.write(text)
    sys.stdout.buffer.flush()
    return bool(text)
