"""The lab's ends of a simulated board's sockets and of its console. They keep what the board has yet to read."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from pathlib import Path

from .....history.consoles import notices
from .....history.consoles.lines import ConsoleLineReader
from .....on_gateway.links.session import HIGH_WATER_BYTES
from ..radio.datagrams import DatagramSwitch
from .loop import MemoryTransport, SimulatedLoop

READ, PEEK, READ_LINE = 2, 3, 4  # kinds of message from a board
MAX_DATAGRAMS = 256  # about what the kernel keeps for a virtual board; the chips' own limits are modelled elsewhere
ROUND_TRIP_S = 0.005
PARTIAL_LINE_S = 1.0  # after this much silence, a line without an end is passed on


class StreamSocket(asyncio.Protocol):
    """on_change: called when the board may have to wake up."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._unread = bytearray()
        self.transport: MemoryTransport | None = None
        self._is_connected = self._has_ended = self.has_failed = False

    @property
    def is_readable(self) -> bool:
        return bool(self._unread) or (self._has_ended and not self.has_failed)

    @property
    def is_writable(self) -> bool:
        if self.transport is None or not self._is_connected:
            return False
        return self._has_ended or self.transport.peer.unread_bytes < HIGH_WATER_BYTES

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._is_connected = True
        self._on_change()

    def data_received(self, data: bytes) -> None:
        self._unread += data
        self._on_change()

    def connection_lost(self, error: Exception | None) -> None:
        self._has_ended, self.has_failed = True, error is not None
        self._on_change()

    def resume_writing(self) -> None:
        self._on_change()

    def peek_all(self, max_bytes: int) -> bytes:
        """All that is unread, if it is that little, and if no end of the stream follows it. Otherwise nothing."""
        return b"" if self._has_ended or len(self._unread) > max_bytes else bytes(self._unread)

    def read(self, kind: int, size: int) -> bytes:
        if kind == READ_LINE:
            size = self._unread.find(b"\n", 0, size) + 1 or size
        data = bytes(self._unread[:size])
        if kind != PEEK:
            del self._unread[:size]
        return data

    def write(self, data: bytes) -> None:
        if self._has_ended:  # a peer that has closed answers with a reset; until then, a read finds the end
            asyncio.get_running_loop().call_later(ROUND_TRIP_S, self.connection_lost, ConnectionResetError())
        elif self.transport is not None:
            self.transport.write(data)

    def close(self) -> None:
        if self.transport is not None:
            self.transport.close()


class DatagramSocket:
    is_writable, has_failed = True, False

    def __init__(self, switch: DatagramSwitch, on_change: Callable[[], None]) -> None:
        self._switch, self._on_change = switch, on_change
        self._unread: deque[bytes] = deque()
        self._endpoint = switch.add_endpoint(self._receive)

    @property
    def is_readable(self) -> bool:
        return bool(self._unread)

    def _receive(self, message: bytes) -> None:
        if len(self._unread) < MAX_DATAGRAMS:
            self._unread.append(message)
            self._on_change()

    def read(self, kind: int, size: int) -> bytes:
        return (self._unread[0] if kind == PEEK else self._unread.popleft())[:size]

    def write(self, data: bytes) -> None:
        self._switch.handle_message(self._endpoint, data)

    def close(self) -> None:
        self._switch.remove_endpoint(self._endpoint)


class SimulatedCable:
    """Turns a board's output into lines for `on_line`. It has the switches of the virtual lab's Cable."""

    overrun_bytes = 0

    def __init__(self, loop: SimulatedLoop, link: Path) -> None:
        self._loop, self.link = loop, link
        self.on_line: Callable[[str], None] = lambda _line: None
        self._reader = ConsoleLineReader()
        self.plugged, self.dropped_bytes, self.last_output_ns = True, 0, 0
        self._unreported_bytes = 0
        self._is_line_damaged = False

    def carry(self, output: bytes) -> None:
        if not self.plugged:
            self.dropped_bytes += len(output)
            self._unreported_bytes += len(output)
            self._is_line_damaged = not output.endswith(b"\n")
            return
        if self._is_line_damaged:
            _rest, line_end, output = output.partition(b"\n")
            self._is_line_damaged = not line_end
        self.last_output_ns = self._loop.engine.now_ns
        self._pass_on(self._reader.feed(output))
        if not output.endswith(b"\n"):
            self._loop.call_later(PARTIAL_LINE_S, self._pass_on_partial_line, self.last_output_ns)

    def _pass_on_partial_line(self, output_ns: int) -> None:
        if output_ns == self.last_output_ns:
            self._pass_on(self._reader.take_new_partial_line())

    def _pass_on(self, lines: list[str]) -> None:
        for line in lines:
            self.on_line(line)

    def plug(self) -> None:
        self.plugged = True
        if self._unreported_bytes:
            self.on_line(notices.format_loss_notice(self._unreported_bytes, notices.UNPLUGGED))
            self._unreported_bytes = 0

    def unplug(self) -> None:
        self._is_line_damaged = bool(self._reader.unfinished_line)
        self._pass_on(self._reader.flush_partial_line())
        self.plugged = False

    def detach(self, *, powered: bool) -> None:
        self._pass_on(self._reader.flush_partial_line())

    async def wait_for_host(self) -> None:
        """Does nothing: the host has had all output."""

    def listen(self) -> None:
        """Does nothing: input waits until the program reads it."""

    def close(self) -> None:
        """Does nothing: it holds no file."""
