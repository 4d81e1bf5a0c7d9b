"""One board's serial port: opened exclusively, split into lines and frames, and reopened when it comes back.

Runs in the serial hub's event loop. Must not block, and must not know what events or messages mean.
"""

from __future__ import annotations

import asyncio
import errno
import os
import select
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import serial
from brownout_node.core import codec, schema
from brownout_node.transport import serial as frames  # as a module, since earlier firmware lacks some of its names
from brownout_node.transport.serial import CLIENT, EVENTS, MESH, HostDecoder, encode_to_board, read_events

from ...errors import RigError
from ...history.consoles.lines import ConsoleLineReader
from ...history.stand_ins import StandIns
from ...history.types import BoardEvent
from ...protocols.hooks import STATE_PAGE_EVENT
from ...util.serial_path import control_line_states
from .bridge import BoardBridge
from .outbox import Outbox
from .pacing import RECEIPT, RECEIPT_BYTES, Pacer
from .telemetry import Telemetry

# pyserial lets the errors of termios through if a port goes away while it is set up.
PORT_ERRORS: tuple[type[Exception], ...] = (OSError,)
with suppress(ImportError):  # Windows has no termios, and its simulator imports this module
    import termios

    PORT_ERRORS += (termios.error,)

FRAME_SEARCH_BYTES = 16_384
ACKNOWLEDGE_AFTER_S = 0.25
ACKNOWLEDGE_AFTER_EVENTS = 48  # a board keeps about 160
IDLE_FLUSH_S = 1.0  # after this much silence, an incomplete frame or line is treated as text
SILENCE_TIMEOUT_S = 5.0  # a bridged board that is silent for this long counts as gone
MAX_WAITING_BYTES = 16 * 1024  # for a board that is not reading; outbox.py decides what to drop beyond that
# The same for board-to-board messages on a paced cable, which carries this in 0.2 s. Answers that come later are asked
# for again, which only lengthens the queue.
MAX_PACED_WAITING_BYTES = 2048
HOST_SOURCE = 1_000_000  # the controller's client number
READ_BYTES = 65536
MAX_FINAL_READS = 16  # enough for a port's buffers; a board whose switch does not work may never stop printing
# The errno values from opening a port -> an explanation, with advice.
OPEN_ERROR_ADVICE = {
    (errno.ENOENT, errno.ENODEV, errno.ENXIO): (
        "does not exist; is the board plugged in, and is the path in the rig file right?"
    ),
    (errno.EAGAIN, errno.EBUSY): "is in use by another program; close it (a console, mpremote?)",
    (errno.EACCES, errno.EPERM): "cannot be opened: permission denied; is this user in the group that owns it?",
}


def weigh_events(events: Sequence[BoardEvent]) -> int:
    """As how many ordinary events these count. A page of a board's state fills its ring like a dozen."""
    return sum(12 if event.kind == STATE_PAGE_EVENT else 1 for event in events)


class InputKeepingSerial(serial.Serial):
    """A serial port that keeps the input that was already buffered when it was opened.

    pyserial's own `open` discards that input, and with it the first lines of a board that has just started.
    """

    def _reset_input_buffer(self) -> None:
        if self.is_open:  # pyserial sets it at the very end of `open`
            super()._reset_input_buffer()


def require_local_port(path: str) -> None:
    """Raises RigError for a console on the network, which only the program on a gateway can carry."""
    scheme, is_address, address = path.partition("://")
    if is_address:
        bridge = f"; or give it a local port with: socat PTY,link=$HOME/console,raw,echo=0 TCP:{address}"
        raise RigError(
            f"{path}: a {scheme}:// console can only be reached through a gateway. Give the board a `gateway` that "
            f"uses SSH, which may be localhost{bridge if scheme == 'socket' else ''}"
        )


def open_port(path: str, baud_rate: int, *, keep_input: bool = False) -> serial.Serial:
    """Opens a port exclusively. Raises RigError if it is missing, in use, or not accessible to this user.

    keep_input: keep input that is already buffered, instead of discarding it.
    """
    require_local_port(path)
    port = (InputKeepingSerial if keep_input else serial.Serial)(None, baud_rate, timeout=0, exclusive=True)
    port.port = path
    port.dtr, port.rts = control_line_states(path)  # pyserial sets DTR first, so a chip leaves reset with IO0 released
    try:
        port.open()
    except PORT_ERRORS as error:
        reason = next(
            (reason for errnos, reason in OPEN_ERROR_ADVICE.items() if getattr(error, "errno", None) in errnos),
            f"cannot be opened: {error}",
        )
        raise RigError(f"serial port {path} {reason}") from error
    return port


@dataclass(eq=False)
class Cable:
    """on_change(): called when the port is opened or lost.
    framed: the text may contain frames, as with Brownout's firmware. Otherwise all is text, including zero bytes.
    """

    board: str
    path: str
    cluster: int
    telemetry: Telemetry
    log_path: Path | None
    on_line: Callable[[str, str], None] | None
    clock: Callable[[], int]
    baud_rate: int
    on_change: Callable[[], None]
    framed: bool = True

    def __post_init__(self) -> None:
        self.bridge: BoardBridge | None = None
        self.on_sent: Callable[[bytes], None] | None = None
        self.opened_ns = 0
        self.board_id: int | None = None  # if set, frames that name another board are refused
        self.strangers: list[tuple[int, int, int]] = []  # (its id, when the port was opened, when that was noticed)
        self._has_heard_own_board = self._has_stranger = False
        self.has_unexpected_frames = False  # not `framed`, yet its first bytes show Brownout's firmware
        self.last_byte_ns: int | None = None
        self.last_byte_s = 0.0
        self.received_bytes = self.received_frames = self.damaged_frame_count = self.dropped_frame_count = (
            self.port_loss_count
        ) = 0
        self._log_file: IO[str] | None = None
        self._port: serial.Serial | None = None
        self._is_released = True
        self._decoder = HostDecoder()
        self._line_reader = ConsoleLineReader()
        self._outbox = Outbox(MAX_WAITING_BYTES)
        self._pacer = Pacer()
        self._overflow_count = 0  # frames for which the outbox had no room
        self._acknowledge_timer: asyncio.TimerHandle | None = None
        self._unacknowledged_count = 0
        self._resend_requested_position: tuple[int, int] | None = None
        self._sequence = 0
        self._last_open_error = ""

    # The port.

    @property
    def is_open(self) -> bool:
        """A port that leads to another board counts as missing."""
        return self._port is not None and not self._has_stranger

    def open(self) -> None:
        """Opens the port and keeps it open. Raises RigError on failure."""
        self._is_released = False
        if self._port is not None:
            return
        self._port = open_port(self.path, self.baud_rate, keep_input=True)
        self._decoder = HostDecoder()
        asyncio.get_running_loop().add_reader(self._port.fileno(), self._read_input)
        self._last_open_error = ""
        self.opened_ns = self.clock()
        self._write_log("-- port opened")
        self.on_change()

    def open_when_present(self) -> None:
        """Opens the port as soon as it appears."""
        self._is_released = False
        self.poll_port()

    def release(self) -> None:
        """Closes the port and leaves it closed."""
        self._is_released = True
        self._close_port("port released")
        if self._log_file is not None:
            self._log_file.close()
            self._log_file = None

    def poll_port(self) -> None:
        """Called periodically. Checks whether the port has appeared or gone, and flushes stale partial input."""
        if self._port is not None:
            if not self._is_same_device():
                while self._port is not None and self._read_input():  # drain it, or the next boot would start with this
                    continue
                self._close_port("port lost: its path is gone")
            elif time.monotonic() - self.last_byte_s > IDLE_FLUSH_S:
                self._on_idle()
        elif not self._is_released and Path(self.path).exists():
            try:
                self.open()
            except RigError as error:
                if str(error) != self._last_open_error:
                    self._last_open_error = str(error)
                    self._write_log(f"-- {self._last_open_error}")

    def _is_same_device(self) -> bool:
        assert self._port is not None
        try:
            path_stat, open_stat = Path(self.path).stat(), os.fstat(self._port.fileno())
        except OSError:
            return False
        return (path_stat.st_rdev, path_stat.st_ino) == (open_stat.st_rdev, open_stat.st_ino)

    def _close_port(self, reason: str) -> None:
        if self._port is None:
            return
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._port.fileno())
        loop.remove_writer(self._port.fileno())
        self._port.close()
        self._port, self._has_stranger = None, False
        self._outbox.clear()
        self._pacer.forget_port()
        self.port_loss_count += 1
        self.damaged_frame_count += self._decoder.damaged
        self._on_text(self._decoder.flush())
        self.end_line()
        self._write_log(f"-- {reason}")
        if self._acknowledge_timer is not None:
            self._acknowledge_timer.cancel()
            self._acknowledge_timer = None
        if self.bridge is not None:
            self.bridge.detach()
        self.on_change()

    # From the board.

    def _read_input(self) -> bool:
        """Processes the available input. Returns False if there is none."""
        assert self._port is not None
        try:
            data = os.read(self._port.fileno(), READ_BYTES)
        except BlockingIOError:
            return False
        except OSError as error:
            self._close_port(f"port lost: {error.strerror}")
            return False
        if not data:
            self._close_port("port lost: nothing at the other end")
            return False
        if self._has_stranger:
            return True
        self.last_byte_ns = self.clock()
        self.last_byte_s = time.monotonic()
        if not self.framed and self.received_bytes < FRAME_SEARCH_BYTES:
            self.has_unexpected_frames |= any(is_frame and payload for is_frame, payload in self._decoder.feed(data))
        self.received_bytes += len(data)
        for is_frame, payload in self._decoder.feed(data) if self.framed else [(False, data)]:
            if is_frame:
                self._on_frame(payload)
            else:
                self._on_text(payload)
        return True

    def _on_frame(self, payload: bytes) -> None:
        if not payload or self._has_stranger or (payload[0] == EVENTS and not self._accept_sender(payload)):
            return
        self.received_frames += 1
        if payload[0] == RECEIPT:
            if len(payload) == RECEIPT_BYTES:
                self._pacer.on_receipt(payload, time.monotonic())
                self._outbox.max_droppable_bytes = MAX_PACED_WAITING_BYTES
                self._flush_outbox()
            return
        if self.bridge is not None and (payload[0] == MESH or not self.bridge.is_fallback):
            self.bridge.attach()
        if payload[0] == EVENTS and len(payload) > 5:
            previous_sequence, events = read_events(payload)
            new_events = self.telemetry.ingest(self.board, events, previous=previous_sequence)
            self._unacknowledged_count += weigh_events(new_events)
            if (
                self.bridge is not None
                and self.bridge.is_fallback
                and any(event.kind == "connected" for event in new_events)
            ):
                self.bridge.detach()  # the board has its own connection to a broker again
            acknowledged = self.telemetry.acknowledged_position(self.board)
            if (
                acknowledged is not None
                and previous_sequence > acknowledged[1]
                and acknowledged != self._resend_requested_position
            ):
                # A frame was missed (the port was opened too late, the cable was pulled): ask for it again, once.
                self._resend_requested_position = acknowledged
                self._acknowledge_events()
                self._send_telemetry_ack(acknowledged[0], 0)
            elif self._unacknowledged_count >= ACKNOWLEDGE_AFTER_EVENTS:
                # A board that sends a burst of events needs an acknowledgement before its ring fills up.
                self._acknowledge_events()
            elif self._acknowledge_timer is None:
                loop = asyncio.get_running_loop()
                self._acknowledge_timer = loop.call_later(ACKNOWLEDGE_AFTER_S, self._acknowledge_events)
        elif payload[0] in (MESH, CLIENT) and self.bridge is not None:
            self.bridge.relay_to_broker(payload)

    def _accept_sender(self, payload: bytes) -> bool:
        """Gives up the port until it is next opened, if these events come from another board than before."""
        if self.board_id is None or (sender := frames.read_sender(payload)) is None:
            return True
        if sender == self.board_id % 256:
            self._has_heard_own_board = True
        elif self._has_heard_own_board:  # until then, the board may still have the id of an earlier run
            self._has_stranger = True
            self.strangers.append((sender, self.opened_ns, self.clock()))
            self._write_log(f"-- the port now leads to the board with the id {sender}")
            if self.bridge is not None:
                self.bridge.detach()
            self.on_change()
        return not self._has_stranger

    def _acknowledge_events(self) -> None:
        if self._acknowledge_timer is not None:
            self._acknowledge_timer.cancel()
            self._acknowledge_timer = None
        self._unacknowledged_count = 0
        acknowledged = self.telemetry.acknowledged_position(self.board)
        if acknowledged is not None:
            self._send_telemetry_ack(*acknowledged)

    def _send_telemetry_ack(self, boot: int, last_sequence: int) -> None:
        """Acknowledges all events up to `last_sequence`. With 0, asks the board to resend all that it still holds."""
        self._sequence += 1
        fields = (boot, last_sequence)
        kind = schema.TELEMETRY_ACK
        self.send_message(codec.encode_message(self.cluster, HOST_SOURCE, 0, self._sequence, kind, fields))

    def _on_idle(self) -> None:
        self._on_text(self._decoder.flush())
        self._emit_lines(self._line_reader.take_new_partial_line())
        is_silent = time.monotonic() - self.last_byte_s > SILENCE_TIMEOUT_S
        if is_silent and self.bridge is not None:
            self.bridge.detach()

    # Console text.

    def _on_text(self, text: bytes) -> None:
        self._emit_lines(self._line_reader.feed(text))

    def end_line(self) -> None:
        """Ends the current line because the board has lost power, so that its next output starts a new one."""
        self._emit_lines(self._line_reader.flush_partial_line())

    def finish_output(self) -> None:
        """Like `end_line`, after reading the input that is waiting."""
        for _ in range(MAX_FINAL_READS):
            if self._port is None or not select.select([self._port], [], [], 0)[0] or not self._read_input():
                break
        if self._port is not None:  # cancels a read that is already scheduled: it would take no input for a lost port
            asyncio.get_running_loop().add_reader(self._port.fileno(), self._read_input)
        self.end_line()

    def _emit_lines(self, lines: list[str]) -> None:
        for line in lines:
            self._write_log(line)
            if self.on_line is not None:
                self.on_line(self.board, line)

    def _write_log(self, text: str) -> None:
        """Logs one line with the run's time in seconds. The host's own remarks begin with two dashes."""
        if self.log_path is None:
            return
        if self._log_file is None:
            self.log_path.parent.mkdir(parents=True, exist_ok=True)
            self._log_file = self.log_path.open("a", encoding="utf-8", buffering=1)
            self._stand_ins = StandIns.read(self.log_path.parent.parent)
        self._log_file.write(f"{self.clock() / 1e9:.6f} {self._stand_ins.mask(text, 'text')}\n")

    # To the board.

    def send_message(self, message: bytes) -> bool:
        """Sends a message from a client or the controller."""
        if self.on_sent is not None:
            self.on_sent(message)
        return self.send_frame(bytes((CLIENT,)) + message)

    def send_frame(self, payload: bytes) -> bool:
        """Queues one frame without blocking. Returns False if it was dropped.

        If the queue is full, older board-to-board frames are dropped to make room.
        """
        return self.write(encode_to_board(payload), droppable=payload[0] == MESH)

    def write(self, frame: bytes, *, droppable: bool = False) -> bool:
        """Like `send_frame`, but sends the bytes without framing them."""
        if not self.is_open:
            self.dropped_frame_count += 1
            return False
        dropped_frames = self._outbox.put(frame, droppable=droppable)
        self.dropped_frame_count += len(dropped_frames)
        if time.monotonic() - self.last_byte_s < IDLE_FLUSH_S:  # a board that is off or halted loses them anyway
            self._overflow_count += len(dropped_frames)
        self._flush_outbox()
        return all(other is not frame for other in dropped_frames)

    def _flush_outbox(self) -> None:
        if self._port is None:
            return
        loop, descriptor = asyncio.get_running_loop(), self._port.fileno()
        if data := self._outbox.next_bytes()[: self._pacer.room_bytes]:
            try:
                written_bytes = os.write(descriptor, data)
            except BlockingIOError:
                written_bytes = 0
            except OSError as error:
                self._close_port(f"port lost: {error.strerror}")
                return
            self._pacer.record_write(written_bytes, time.monotonic())
            for frame in self._outbox.mark_sent(written_bytes):
                self._pacer.record_frame(frame)
        # If it is the board that has no room, its next receipt continues the writing.
        if self._outbox and self._pacer.room_bytes:
            loop.add_writer(descriptor, self._flush_outbox)
        else:
            loop.remove_writer(descriptor)

    def lost_frame_counts(self) -> dict[str, int]:
        """The frames that were lost while the board ran, by where; only those counts that are not 0."""
        counts = {
            "on_the_way_to_board": self._pacer.lost_frame_count,
            "waiting_at_host": self._overflow_count,
            "waiting_at_board": self._pacer.dropped_by_board_count,
        }
        return {place: count for place, count in counts.items() if count}

    def traffic_counts(self) -> dict[str, int]:
        counts = {
            "bytes": self.received_bytes,
            "frames": self.received_frames,
            "damaged": self.damaged_frame_count + (self._decoder.damaged if self._port is not None else 0),
            "dropped": self.dropped_frame_count,
            "losses": self.port_loss_count,
        }
        if self.bridge is not None:
            counts["relayed_up"] = self.bridge.relayed_up_count
            counts["relayed_down"] = self.bridge.relayed_down_count
        return counts
