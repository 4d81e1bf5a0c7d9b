"""Makes the serial ports of a gateway's boards appear on this machine. One SSH session per gateway carries them all.

Each board gets a local pseudo-terminal. A symlink to it exists while the gateway has the board's port, so the flasher,
the console and the serial hub see boards come and go as if they were plugged in locally. A broken session is reopened.
Must not interpret the bytes.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import selectors
import socket
import sys
import termios
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from ...config.rig.boards import GatewaySpec
from ...config.rig.lock import BenchInUseError, BoardUse, user_name
from ...errors import RigError
from ...on_gateway import board_agent
from ...on_gateway.serial_agent import (
    FRAME_ALIVE,
    FRAME_BAUD_RATE,
    FRAME_CONTROL_LINES,
    FRAME_DATA,
    FRAME_HEADER,
    HOLDER_VARIABLE,
    PORT_GONE,
    PORT_OPENED,
    PORT_REFUSED,
    SILENCE_S,
)
from ...util.serial_path import SerialPath, control_line_states
from ...util.terminal_escape import escape_for_terminal
from .wifi_profiles import after_first_sync

if TYPE_CHECKING:
    from .connection import CommandStream, SshGateway

CHUNK_BYTES = 16384
MAX_BUFFERED_BYTES = 1 << 20  # bytes buffered for a local program that is not reading; the oldest are dropped
RETRY_S = 0.2
FLUSH_TIMEOUT_S = 1.0  # how long `close` waits to send the last bytes, since a session may hang
PORT_TIMEOUT_S = 5.0
REFUSED_PORT_TIMEOUT_S = 1.5  # the session of the previous command may still be ending, or udev be setting permissions
ALIVE_INTERVAL_S = 2.0
FIRST_REPORT_TIMEOUT_S, FIRST_REPORT_SPREAD_S = 1.0, 0.1
GONE_AFTER_S = 8.0  # a silent connection is replaced after this long; the kernel would keep it for a quarter of an hour
# Arguments: holder, claim, command. A session that broke keeps its ports until the gateway notices, so this first ends
# the processes that have the same claim in their environment.
TAKE_BACK_SCRIPT = f"""
for file in $(grep -lsF "BROWNOUT_CLAIM=$2" /proc/[0-9]*/environ); do
    process=${{file#/proc/}}
    kill "${{process%/environ}}" 2>/dev/null
done
export {HOLDER_VARIABLE}="$1" BROWNOUT_CLAIM="$2"; shift 2; exec "$@"
"""


def with_dead_peer_timeout(spec: GatewaySpec) -> GatewaySpec:
    """For the connection of a tunnel, which has to notice by itself that it is dead."""
    return replace(spec, gone_after_s=spec.gone_after_s or GONE_AFTER_S)


def _describe_this_process() -> str:
    command = " ".join(["brownout", *sys.argv[1:4]]).encode(errors="replace").decode()[:80]
    return f"{user_name()} on {socket.gethostname()}, process {os.getpid()} ({command})"


class _LocalPort:
    """This machine's end of one port."""

    def __init__(self, symlink_path: Path) -> None:
        self.symlink_path = symlink_path
        # the slave stays open, so that the port outlives its readers
        self.master, self._slave = board_agent.open_raw_pty()
        self.pending_bytes = bytearray()
        self.is_present = False
        self.refusal = ""  # why the gateway cannot open it, although it is there
        self.is_plugged = True
        symlink_path.unlink(missing_ok=True)

    def set_present(self, is_present: bool, refusal: str = "") -> None:
        self.is_present, self.refusal = is_present, refusal
        self.symlink_path.unlink(missing_ok=True)
        if is_present and self.is_plugged:
            self.symlink_path.symlink_to(os.ttyname(self._slave))

    def discard_unread_output(self) -> None:
        self.pending_bytes.clear()
        termios.tcflush(self._slave, termios.TCIFLUSH)

    def write(self, data: bytes) -> None:
        if not self.is_plugged:
            return
        self.pending_bytes += data
        if len(self.pending_bytes) > MAX_BUFFERED_BYTES:
            del self.pending_bytes[: len(self.pending_bytes) - MAX_BUFFERED_BYTES]
        board_agent.write_without_blocking(self.master, self.pending_bytes)

    def close(self) -> None:
        self.symlink_path.unlink(missing_ok=True)
        os.close(self._slave)
        os.close(self.master)


class SerialTunnel:
    """Carries the serial ports of one gateway.

    ports: board -> the path of its port on the gateway.
    directory: where to create the local symlinks.
    unreachable_timeout_s: for a gateway that is a board itself. None: it must answer at once.
    use: the run that it serves, whose earlier sessions it replaces. Without one, it replaces only its own.
    """

    def __init__(
        self,
        gateway: SshGateway,
        tool: str,
        ports: Mapping[str, str],
        directory: Path,
        unreachable_timeout_s: float | None = None,
        use: BoardUse | None = None,
    ) -> None:
        self._gateway = gateway
        self._unreachable_timeout_s = unreachable_timeout_s
        self._holder = _describe_this_process()
        claim = hashlib.sha256(repr([(use or BoardUse()).id, gateway.name, *ports]).encode()).hexdigest()
        self._command = ["sh", "-c", TAKE_BACK_SCRIPT, "sh", self._holder, claim, tool, "carry", *ports.values()]
        if unreachable_timeout_s is not None:
            self._command = after_first_sync(self._command)
        directory.mkdir(parents=True, exist_ok=True)
        self._local_ports = [_LocalPort(directory / board) for board in ports]
        self._control_lines = [control_line_states(port) for port in ports.values()]
        self._baud_rates = [port.baud_rate if isinstance(port, SerialPath) else 0 for port in ports.values()]
        self._stream: CommandStream | None = None
        self._last_heard_ns = time.monotonic_ns()
        self.broken_since_ns: int | None = None  # while it has no session: when the gateway was last heard from
        self.last_break_ns: tuple[int, int] | None = None  # from when and until when it was last without a session
        self.lock_error: BenchInUseError | None = None  # set if the bench went to somebody else during a break
        self._send_lock = threading.Lock()  # keeps frames whole
        self._lock = threading.Lock()  # guards the local ports
        self._stop = threading.Event()
        self._port_changed = threading.Event()
        self._has_reported = threading.Event()
        self._wake_reader, self._wake_writer = os.pipe()
        os.set_blocking(self._wake_reader, False)
        self._threads = [
            threading.Thread(target=target, name=f"serial {gateway.name}", daemon=True)
            for target in (self._maintain_session, self._forward_local_input)
        ]

    def start(self) -> None:
        """Opens the session, or raises RigError. With `unreachable_timeout_s`, it is opened in the background."""
        if self._unreachable_timeout_s is None:
            self._stream = self._open_session()
        for thread in self._threads:
            thread.start()

    def _open_session(self) -> CommandStream:
        stream = self._gateway.open_stream(self._command)
        self._port_changed.clear()
        if self.broken_since_ns is not None:
            self.last_break_ns = self.broken_since_ns, time.monotonic_ns()
        self._last_heard_ns, self.broken_since_ns = time.monotonic_ns(), None
        return stream

    def wait_for_ports(self, boards: Sequence[str]) -> list[str]:
        """Waits for these boards' ports, and returns the boards whose ports are missing or refused at the timeout."""
        start_s = time.monotonic()
        while True:
            missing = [
                terminal.symlink_path.name
                for terminal in self._local_ports
                if terminal.symlink_path.name in boards and not terminal.symlink_path.is_symlink()
            ]
            if all(time.monotonic() - start_s > self._port_timeout_s(board) for board in missing):
                return missing
            self._port_changed.wait(0.05)
            self._port_changed.clear()

    def wait_for_first_report(self) -> None:
        """Waits until the gateway has said which ports are there. It says nothing if none is."""
        if self._has_reported.wait(self._gateway.patience.stretch(FIRST_REPORT_TIMEOUT_S)):
            wait_until_s = time.monotonic() + FIRST_REPORT_SPREAD_S
            while time.monotonic() < wait_until_s and not all(
                port.is_present or port.refusal for port in self._local_ports
            ):
                time.sleep(0.005)

    def _port_timeout_s(self, board: str) -> float:
        refusal = self.refusals().get(board, "")
        if self._holder in refusal:  # an earlier tunnel of this process broke, which the gateway has yet to notice
            return SILENCE_S + PORT_TIMEOUT_S
        if refusal:
            return self._gateway.patience.stretch(REFUSED_PORT_TIMEOUT_S)
        return self._unreachable_timeout_s or self._gateway.patience.stretch(PORT_TIMEOUT_S)

    def refusals(self) -> dict[str, str]:
        """Board -> why the gateway cannot open its port, although it is there: such as "busy, held by ..."."""
        return {port.symlink_path.name: port.refusal for port in self._local_ports if port.refusal}

    def discard_unread_output(self) -> None:
        """A real port forgets it when its board loses power; the local end outlives that."""
        with self._lock:
            for terminal in self._local_ports:
                terminal.discard_unread_output()

    def set_plugged(self, board: str, plugged: bool) -> None:
        """Emulates unplugging or plugging in a board's cable: its local port disappears or comes back."""
        with self._lock:
            for terminal in self._local_ports:
                if terminal.symlink_path.name == board:
                    terminal.is_plugged = plugged
                    terminal.set_present(terminal.is_present, terminal.refusal)

    # From the gateway.

    def _maintain_session(self) -> None:
        """Forwards data from the gateway, and reopens the session whenever it breaks."""
        while not self._stop.is_set():
            stream = self._stream
            if stream is not None:
                self._receive_frames(stream)
                stream.close()
            self._stream, self.broken_since_ns = None, self._last_heard_ns
            with self._lock:
                for terminal in self._local_ports:
                    terminal.set_present(False)
            if self._stop.wait(RETRY_S):
                return
            try:
                self._stream = self._open_session()
            except BenchInUseError as error:
                self.lock_error = error
            except RigError:  # the gateway is unreachable, which `broken_since_ns` shows
                continue
        if self._stream is not None:  # it was opened while the tunnel was closing
            self._stream.close()

    def _receive_frames(self, stream: CommandStream) -> None:
        buffer = b""
        while True:
            try:
                data = stream.receive()
            except OSError:
                return
            if not data:
                return
            self._last_heard_ns = time.monotonic_ns()
            buffer += data
            offset = 0
            while len(buffer) - offset >= FRAME_HEADER.size:
                port_index, kind, length = FRAME_HEADER.unpack_from(buffer, offset)
                if len(buffer) - offset - FRAME_HEADER.size < length or port_index >= len(self._local_ports):
                    break
                # opening a port asserts both lines
                if kind == PORT_OPENED and not all(self._control_lines[port_index]):
                    self._send_frame(port_index, FRAME_CONTROL_LINES, bytes(self._control_lines[port_index]))
                if kind == PORT_OPENED and self._baud_rates[port_index]:
                    self._send_frame(port_index, FRAME_BAUD_RATE, self._baud_rates[port_index].to_bytes(4, "big"))
                self._on_frame(
                    self._local_ports[port_index],
                    kind,
                    buffer[offset + FRAME_HEADER.size : offset + FRAME_HEADER.size + length],
                )
                offset += FRAME_HEADER.size + length
            buffer = buffer[offset:]

    def _on_frame(self, terminal: _LocalPort, kind: int, data: bytes) -> None:
        with self._lock:
            if kind == FRAME_DATA:
                terminal.write(data)
                if terminal.pending_bytes:
                    os.write(self._wake_writer, b".")
            elif kind in (PORT_OPENED, PORT_GONE, PORT_REFUSED):
                refusal = data.decode(errors="replace") if kind == PORT_REFUSED else ""
                terminal.set_present(kind == PORT_OPENED, escape_for_terminal(refusal))
                self._port_changed.set()
                self._has_reported.set()

    # Towards the gateway.

    def _forward_local_input(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self._wake_reader, selectors.EVENT_READ)
            for port_index, terminal in enumerate(self._local_ports):
                selector.register(terminal.master, selectors.EVENT_READ, port_index)
            alive_at_s = 0.0
            while not self._stop.is_set():
                if time.monotonic() >= alive_at_s:
                    self._send_frame(0, FRAME_ALIVE, b"")
                    alive_at_s = time.monotonic() + ALIVE_INTERVAL_S
                for key, events in selector.select(0.2):
                    if key.data is None:
                        with contextlib.suppress(BlockingIOError):
                            os.read(self._wake_reader, 4096)
                    elif events & selectors.EVENT_READ:
                        self._forward_to_gateway(key.data)
                with self._lock:
                    for port_index, terminal in enumerate(self._local_ports):
                        board_agent.write_without_blocking(terminal.master, terminal.pending_bytes)
                        event_mask = selectors.EVENT_READ | (selectors.EVENT_WRITE if terminal.pending_bytes else 0)
                        selector.modify(terminal.master, event_mask, port_index)
            for port_index in range(len(self._local_ports)):
                self._forward_to_gateway(port_index)

    def _forward_to_gateway(self, port_index: int) -> None:
        try:
            data = os.read(self._local_ports[port_index].master, CHUNK_BYTES)
        except BlockingIOError:
            return
        if self._local_ports[port_index].is_plugged:
            self._send_frame(port_index, FRAME_DATA, data)

    def _send_frame(self, port_index: int, kind: int, data: bytes) -> None:
        stream = self._stream
        if stream is not None:
            with self._send_lock, contextlib.suppress(OSError):  # the session has broken, so the bytes are lost
                stream.send(FRAME_HEADER.pack(port_index, kind, len(data)) + data)

    def close(self) -> None:
        self._stop.set()
        os.write(self._wake_writer, b".")
        if self._threads[-1].is_alive():
            self._threads[-1].join(FLUSH_TIMEOUT_S)
        stream = self._stream
        if stream is not None:
            stream.close()
        for thread in self._threads:
            if thread.is_alive():
                thread.join(5.0)
        for terminal in self._local_ports:
            terminal.close()
        os.close(self._wake_reader)
        os.close(self._wake_writer)
