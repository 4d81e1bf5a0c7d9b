"""The USB cable of a virtual board: a pseudo-terminal that the host opens, bridged to the board's own terminal.

There are two terminals because the board's is recreated at each power cycle, while the host keeps its port open. Like a
USB device, the port (a symbolic link) exists only while the cable is plugged in and the board has power. A host that
holds it open reads nothing during a power cut, and end-of-file when the cable is unplugged. As with USB, output that
nobody reads is dropped, oldest first. Must not inspect the bytes, except for Ctrl-C, which has to reach a board that
has stopped reading. With `console_bytes`, the board has no flow control, and input beyond that much is lost.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import select
import signal
import sys
import termios
from collections.abc import Callable
from pathlib import Path

from ...on_gateway import board_agent
from ...on_gateway.board_agent import CTRL_C, LFLAG

CHUNK = 65536
MAX_TO_HOST = 65536  # beyond that the oldest bytes are dropped
MAX_TO_BOARD = 65536  # beyond that the host has to wait
PIECE_S = 0.01  # a cable with a limited speed sends this much time's worth of data at once
INTERRUPTS_APART_S = 0.05
TERMINAL_INPUT_BYTES = 4000  # a little less than Linux's 4096
ESP32_BYTES_PER_S = 11_520  # 115,200 baud
ESP32_CONSOLE_BYTES = 259  # MicroPython's ring buffer for standard input


def board_terminal() -> tuple[int, int]:
    """Returns (our end, the board's end) of a terminal whose only special character is Ctrl-C, which sends SIGINT."""
    master, slave = board_agent.open_raw_pty()
    board_agent.enable_only_ctrl_c(slave)
    return master, slave


class _TerminalEnd:
    """Our end of a terminal. Written data is buffered here until the terminal has room."""

    def __init__(
        self, fd: int, on_readable: Callable[[], object], on_written: Callable[[], object] = lambda: None
    ) -> None:
        """on_written: called after each attempt to write buffered data."""
        self.fd = fd
        self.write_buffer = bytearray()
        self._on_readable = on_readable
        self._on_written = on_written
        self._loop = asyncio.get_running_loop()
        self._resume_timer: asyncio.TimerHandle | None = None
        self.resume()

    def resume(self) -> None:
        self._loop.add_reader(self.fd, self._on_readable)

    def pause(self) -> None:
        self._loop.remove_reader(self.fd)
        if self._resume_timer is not None:
            self._resume_timer.cancel()

    def read(self, bytes_per_s: int | None) -> bytes:
        """Reads what has arrived, then pauses for as long as those bytes would take at that speed."""
        try:
            data = os.read(self.fd, CHUNK if bytes_per_s is None else max(1, int(bytes_per_s * PIECE_S)))
        except BlockingIOError:
            return b""
        except OSError:  # EIO: the other end is closed; the supervisor notices by itself
            data = b""
        if not data or bytes_per_s is not None:
            self.pause()
        if data and bytes_per_s is not None:
            self._resume_timer = self._loop.call_later(len(data) / bytes_per_s, self.resume)
        return data

    def flush(self) -> None:
        """Writes as much as possible without blocking, and the rest when there is room."""
        board_agent.write_without_blocking(self.fd, self.write_buffer)
        if self.write_buffer:
            self._loop.add_writer(self.fd, self.flush)
        else:
            self._loop.remove_writer(self.fd)
        self._on_written()

    def close(self) -> None:
        self.pause()
        self._loop.remove_writer(self.fd)
        os.close(self.fd)


class Cable:
    """One board's cable. All methods run in the event loop's thread."""

    def __init__(self, link: Path, interrupted: Callable[[], object] = lambda: None) -> None:
        """interrupted: called after each Ctrl-C that the board got as an interrupt."""
        self.link = link
        self._on_interrupt = interrupted
        self._is_powered = False
        self._host_end: _TerminalEnd | None = None  # our end of the port that the host opens
        self._port_slave = -1  # its other end, kept open so that the port outlives its readers
        self._board_end: _TerminalEnd | None = None  # our end of the board's terminal
        self._terminal_path = ""
        self._is_board_ready = False  # a board gets no input until it has booted, since a Ctrl-C would kill it
        self._next_interrupt_s = 0.0
        self._board_pid = 0
        self._is_host_paused = False  # reading from the host is paused until the board catches up
        self.bytes_per_s: int | None = None  # in each direction; None: unlimited
        self.dropped_bytes = 0
        self.console_bytes: int | None = None  # how much unread input the board holds; None: the host waits
        self.overrun_bytes = 0  # input that was lost for that reason, after the board had started

    # The host's side.

    @property
    def plugged(self) -> bool:
        return self._host_end is not None

    def plug(self) -> None:
        """Connects a new port."""
        if self._host_end is None:
            master, self._port_slave = board_agent.open_raw_pty()
            self._host_end = _TerminalEnd(master, self._forward_host_input, self._on_port_written)
            self._update_port_symlink()

    def unplug(self) -> None:
        """Removes the port. A host that has it open reads end-of-file."""
        if self._host_end is None:
            return
        host_end, self._host_end = self._host_end, None
        self._update_port_symlink()
        os.close(self._port_slave)
        host_end.close()
        self._is_host_paused = False

    def rename(self, link: Path) -> None:
        """Replaces the port with a new one under another name, as when Linux renumbers a USB device."""
        was_plugged = self.plugged
        self.unplug()
        self.link.unlink(missing_ok=True)
        self.link = link
        if was_plugged:
            self.plug()

    def _update_port_symlink(self) -> None:
        target = Path(os.ttyname(self._port_slave)) if self.plugged and self._is_powered else None
        # A link that is right already must stay, or a host that opens the port during a restart may find none.
        if self.link.is_symlink() and self.link.readlink() == target:
            return
        self.link.unlink(missing_ok=True)
        if target is not None:
            self.link.symlink_to(target)

    # The board's side.

    def attach(self, master: int, terminal: str, process: int) -> None:
        """Connects a board that has just started. master: our end of its terminal. terminal: the path of its end.

        After a power cut, unread output is discarded, because it would look like the first output of the new boot.
        """
        if not self._is_powered and self._host_end is not None:
            self._host_end.write_buffer.clear()
            termios.tcflush(self._port_slave, termios.TCIFLUSH)
        self._board_end = _TerminalEnd(master, self._forward_board_output, self._resume_host_input)
        self._terminal_path = terminal
        self._board_pid = process
        self._is_powered = True
        self._is_board_ready = False
        self._next_interrupt_s = 0.0
        self._update_port_symlink()

    def listen(self) -> None:
        """Starts to forward the host's input, including what arrived while the board was booting."""
        assert self._board_end is not None
        self._is_board_ready = True
        buffered_input = bytes(self._board_end.write_buffer)
        self._board_end.write_buffer.clear()
        self._send_to_board(self._board_end, buffered_input)

    def unheard(self) -> bytes:
        """Returns the last Ctrl-C, followed by the input that the board has not read since."""
        assert self._board_end is not None
        terminal = os.open(self._terminal_path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
        try:
            return CTRL_C + os.read(terminal, CHUNK) + self._board_end.write_buffer
        except BlockingIOError:
            return CTRL_C + self._board_end.write_buffer
        finally:
            os.close(terminal)

    def say_again(self, data: bytes) -> None:
        """Queues input for a restarted board that it had not read before the restart."""
        assert self._board_end is not None
        self._board_end.write_buffer[:0] = data

    def detach(self, *, powered: bool) -> None:
        """Called when the board's process is gone. Its output still arrives. powered: it restarts at once."""
        if self._board_end is not None:
            while self._forward_board_output():
                continue
            self._board_end.close()
            self._board_end = None
        self._resume_host_input()
        self._is_powered = powered
        self._update_port_symlink()

    async def wait_for_host(self) -> None:
        """Returns once the host has the output of the board's last boot. This cable does not wait for that."""

    # Bytes.

    def _on_port_written(self) -> None:
        """Called after each attempt to pass buffered output to the host."""

    def _forward_board_output(self) -> bool:
        """Forwards one chunk of the board's output. Returns False if there was none."""
        assert self._board_end is not None
        data = self._board_end.read(self.bytes_per_s)
        self.send_to_host(data)
        return bool(data)

    def send_to_host(self, data: bytes) -> None:
        """Sends these bytes to the host as if they came from the board."""
        if self._host_end is None:
            self.dropped_bytes += len(data)
        elif data:
            self._host_end.write_buffer += data
            self._host_end.flush()
            excess = max(0, len(self._host_end.write_buffer) - MAX_TO_HOST)
            del self._host_end.write_buffer[:excess]
            self.dropped_bytes += excess

    def _forward_host_input(self) -> None:
        assert self._host_end is not None
        data = self._host_end.read(self.bytes_per_s)
        if self._board_end is None:
            return  # the board has no power, so the bytes are lost
        if self._is_board_ready:
            self._send_to_board(self._board_end, data)
        else:
            self._board_end.write_buffer += data
            if self.console_bytes is not None:  # the newest input is kept, since it may be a Ctrl-C
                del self._board_end.write_buffer[: -self.console_bytes]
        if len(self._board_end.write_buffer) > MAX_TO_BOARD:
            self._host_end.pause()
            self._is_host_paused = True

    def _send_to_board(self, board_end: _TerminalEnd, data: bytes) -> None:
        if CTRL_C in data and termios.tcgetattr(board_end.fd)[LFLAG] & termios.ISIG:
            # otherwise the board is at its REPL, and reads the byte itself
            data = self._deliver_ctrl_c(board_end, data)
        if self.console_bytes is not None:
            data = self._drop_overrun(data, self.console_bytes - len(board_end.write_buffer) - self._count_unread())
        board_end.write_buffer += data
        board_end.flush()

    def _drop_overrun(self, data: bytes, room_bytes: int) -> bytes:
        """Returns what fits into the board's console. Its driver acts on a Ctrl-C even when there is no room."""
        kept, lost = data[: max(0, room_bytes)], data[max(0, room_bytes) :]
        self.overrun_bytes += len(lost) - lost.count(CTRL_C)
        return kept + CTRL_C if CTRL_C in lost else kept

    def _count_unread(self) -> int:
        """How many bytes wait in the board's terminal."""
        try:
            terminal = os.open(self._terminal_path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
        except OSError:  # the board has just ended
            return 0
        try:
            poller = select.poll()
            poller.register(terminal, select.POLLIN)
            poller.poll(0)  # makes the kernel pass on what has been written, which it otherwise does a little later
            return int.from_bytes(fcntl.ioctl(terminal, termios.FIONREAD, bytes(4)), sys.byteorder)
        except OSError:
            return 0
        finally:
            os.close(terminal)

    def _deliver_ctrl_c(self, board_end: _TerminalEnd, data: bytes) -> bytes:
        """Delivers one Ctrl-C even if the board has stopped reading, like real hardware. Returns the rest to send.

        Interrupts are spaced out, because a second one would kill an interpreter that is still handling the first.
        """
        before, _, after = data.partition(CTRL_C)
        after = after.replace(CTRL_C, b"")
        now = asyncio.get_running_loop().time()
        if now < self._next_interrupt_s:
            return before + after
        self._next_interrupt_s = now + INTERRUPTS_APART_S
        self._on_interrupt()
        # Linux accepts more than a terminal's input holds, and acts on a Ctrl-C only once there is room for it.
        if not board_end.write_buffer and self._count_unread() + len(before) < TERMINAL_INPUT_BYTES:
            return before + CTRL_C + after
        board_end.write_buffer.clear()
        terminal = os.open(self._terminal_path, os.O_RDWR | os.O_NOCTTY)
        termios.tcflush(terminal, termios.TCIFLUSH)
        os.close(terminal)
        os.kill(self._board_pid, signal.SIGINT)
        return after

    def _resume_host_input(self) -> None:
        """Resumes reading from the host once the board has caught up or is gone."""
        has_space = self._board_end is None or len(self._board_end.write_buffer) <= MAX_TO_BOARD // 2
        if self._is_host_paused and has_space and self._host_end is not None:
            self._is_host_paused = False
            self._host_end.resume()

    def close(self) -> None:
        self._is_powered = False
        self.unplug()
        if self._board_end is not None:
            self._board_end.close()
            self._board_end = None
