"""The cable of a board that is judged by its console, where a lost or misplaced line could get the firmware blamed.

A board that prints faster than the host reads is made to wait, as by a UART with flow control. Output is dropped only
if the host stops reading or the cable is unplugged, and a notice then takes its place. The host gets all output of one
boot before any of the next, and a line that was cut short is marked as torn. Must not depend on what the lines say.
"""

from __future__ import annotations

import asyncio
import os
import select
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ...history.consoles import notices
from ...history.consoles.lines import TORN_LINE_MARK
from .cable import CHUNK, Cable

# beyond that the board waits; the host stamps lines on arrival, so a long queue would age them
MAX_BACKLOG_BYTES = 16384
HOST_TIMEOUT_S = 2.0  # a host that takes longer for the backlog has stopped reading
DRAIN_TIMEOUT_FACTOR = 3  # a board that is off can wait longer
DRAIN_POLL_S = 0.002
LINE_ENDS = (b"\n", b"\r")


class ConsoleCable(Cable):
    """All methods run in the event loop's thread."""

    def __init__(
        self, link: Path, interrupted: Callable[[], object] = lambda: None, host_timeout_s: float = HOST_TIMEOUT_S
    ) -> None:
        super().__init__(link, interrupted)
        self._host_timeout_s = host_timeout_s
        self._loop = asyncio.get_running_loop()
        self._hold_timer: asyncio.TimerHandle | None = None  # set while the board waits for the host; it ends that wait
        self._hold_started_ns = self._held_ns = 0
        self._drain_task: asyncio.Task[None] | None = None
        self._is_overflowing = False
        self._is_mid_line = False  # the board's last output did not end a line
        self._should_skip_line = False  # the start of the current line was lost, so its rest is dropped too
        self._unreported_losses: dict[str, int] = {}  # reason -> bytes
        self._unsent_notices: list[str] = []  # they wait while the cable is unplugged

    @property
    def held_ns(self) -> int:
        """How long the board has been made to wait for the host, in total."""
        return self._held_ns + (0 if self._hold_timer is None else time.monotonic_ns() - self._hold_started_ns)

    def plug(self) -> None:
        super().plug()
        os.set_blocking(self._port_slave, False)
        self.send_notices()

    def unplug(self) -> None:
        if self._host_end is not None:
            self._discard_backlog(notices.UNPLUGGED)
        super().unplug()
        self._is_overflowing = False
        self._resume_board_output()

    def attach(self, master: int, terminal: str, process: int) -> None:
        self._is_powered = True  # keeps the unread output
        super().attach(master, terminal, process)
        if self._drain_task is not None and self._board_end is not None:
            self._board_end.pause()

    def detach(self, *, powered: bool) -> None:
        has_run = self._board_end is not None
        super().detach(powered=self._is_powered if has_run or self._drain_task else powered)
        self._resume_board_output()
        if self._is_mid_line:
            self._write_to_port(TORN_LINE_MARK + b"\n")
        self._is_mid_line = self._should_skip_line = False
        if has_run or self._drain_task:
            self._stop_draining()
            self._drain_task = self._loop.create_task(self._drain_backlog(powered))

    async def wait_for_host(self) -> None:
        while self._drain_task is not None:
            await asyncio.wait([self._drain_task])

    async def _drain_backlog(self, powered: bool) -> None:
        """Keeps the port, and holds back the next boot, until the host has read the last one's output."""
        deadline = self._loop.time() + DRAIN_TIMEOUT_FACTOR * self._host_timeout_s
        while self._has_backlog():
            if self._loop.time() > deadline:
                self._discard_backlog(notices.OVERFLOW)
                break
            await asyncio.sleep(DRAIN_POLL_S)
        self.send_notices()
        self._drain_task = None
        self._is_powered = powered or self._board_end is not None
        if not self._is_powered:
            self._update_port_symlink()
        if self._board_end is not None:
            self._board_end.resume()

    def _stop_draining(self) -> None:
        if self._drain_task is not None:
            self._drain_task.cancel()
            self._drain_task = None

    def _has_backlog(self) -> bool:
        if self._host_end is None:
            return False
        poller = select.poll()
        poller.register(self._port_slave, select.POLLIN)
        return bool(self._host_end.write_buffer or poller.poll(0))

    def _discard_backlog(self, reason: str) -> None:
        assert self._host_end is not None
        self._record_loss(len(self._host_end.write_buffer), reason)
        self._host_end.write_buffer.clear()
        with suppress(BlockingIOError):
            while unread := os.read(self._port_slave, CHUNK):
                self._record_loss(len(unread), reason)
        self._is_overflowing, self._should_skip_line = False, self._is_mid_line

    def _record_loss(self, byte_count: int, reason: str) -> None:
        if byte_count:
            self._unreported_losses[reason] = self._unreported_losses.get(reason, 0) + byte_count
            self.dropped_bytes += byte_count

    def send_notices(self, *lines: str) -> None:
        """Tells the host about any loss so far, then sends these lines of the lab's own. They are never dropped."""
        self._unsent_notices += lines
        if self._host_end is None:
            return
        loss_notices = [notices.format_loss_notice(count, reason) for reason, count in self._unreported_losses.items()]
        text = "".join(f"{line}\n" for line in (*loss_notices, *self._unsent_notices)).encode()
        self._unreported_losses, self._unsent_notices = {}, []
        if text:
            self._write_to_port(TORN_LINE_MARK + b"\n" + text if loss_notices else text)

    def send_to_host(self, data: bytes) -> None:
        if not data:
            return
        self._is_mid_line = not data.endswith(LINE_ENDS)
        if self._host_end is None or self._is_overflowing:
            self._record_loss(len(data), notices.OVERFLOW if self._is_overflowing else notices.UNPLUGGED)
            self._should_skip_line = self._is_mid_line
            return
        if self._should_skip_line:
            end = min((data.index(line_end) for line_end in LINE_ENDS if line_end in data), default=len(data))
            data, self._should_skip_line = data[end:], end == len(data)
            self.dropped_bytes += end
        self._write_to_port(data)
        if len(self._host_end.write_buffer) > MAX_BACKLOG_BYTES and self._board_end is not None:
            self._board_end.pause()
            if self._hold_timer is None:
                self._hold_started_ns = time.monotonic_ns()
                self._hold_timer = self._loop.call_later(self._host_timeout_s, self._on_host_timeout)

    def _write_to_port(self, data: bytes) -> None:
        if self._host_end is not None:
            self._host_end.write_buffer += data
            self._host_end.flush()

    def _on_port_written(self) -> None:
        if self._host_end is None or len(self._host_end.write_buffer) > MAX_BACKLOG_BYTES // 2:
            return
        self._resume_board_output()
        if self._is_overflowing:
            self._is_overflowing = False
            self.send_notices()

    def _on_host_timeout(self) -> None:
        self._is_overflowing = True
        self._resume_board_output()

    def _resume_board_output(self) -> None:
        if self._hold_timer is None:
            return
        self._held_ns = self.held_ns
        self._hold_timer.cancel()
        self._hold_timer = None
        if self._board_end is not None:
            self._board_end.resume()

    def close(self) -> None:
        self._stop_draining()
        super().close()
