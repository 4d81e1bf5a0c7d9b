"""The host's pacer against the firmware's own end of the cable, joined by a modelled line in simulated time."""

from __future__ import annotations

import random
from collections import deque

import pytest
from brownout.cli.closing import _fold_checks
from brownout.cli.screen import Layout
from brownout.hardware.transport.outbox import Outbox
from brownout.hardware.transport.pacing import Pacer
from brownout_node.transport import serial

CONSOLE_BYTES = 259
LINE_BYTES_PER_MS = 12


class Console:
    """An ESP32's: it holds 259 bytes, and the rest is lost."""

    packet, whole, overruns, most = 1, False, True, 64

    def __init__(self):
        self.unread, self.output, self.overrun_bytes = b"", b"", 0

    def receive(self, data):
        self.overrun_bytes += max(0, len(self.unread) + len(data) - CONSOLE_BYTES)
        self.unread = (self.unread + data)[:CONSOLE_BYTES]

    def look(self, _timeout_ms):
        return [True] if self.unread else []

    def take(self):
        data, self.unread = self.unread[:256], self.unread[256:]
        return data

    def write(self, data):
        self.output += bytes(data[: self.most])
        return min(len(data), self.most)


class Line:
    """A host, a board, and the cable between them. Each call of `tick` is a millisecond."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.pacer, self.outbox, self.decoder = Pacer(), Outbox(1 << 20), serial.HostDecoder()
        self.sent, self.received, self.now_ms, self.busy_until_ms = [], [], 0, 0
        self.to_board, self.to_host = b"", deque()
        self.latency_ms = self.random.choice([0, 5, 60])
        self.loss_share = 0.0
        self.boot()

    def boot(self):
        self.console = Console()
        self.link = serial.SerialLink(self.console, self.received.append)
        self.link.send_events(0, b"boot")

    def send(self):
        payload = bytes([serial.MESH]) + self.random.randbytes(self.random.choice([20, 60, 500]))
        self.sent.append(payload)
        self.outbox.put(serial.encode_to_board(payload), droppable=True)

    def tick(self):
        self.now_ms += 1
        self._run_host()
        piece, self.to_board = self.to_board[:LINE_BYTES_PER_MS], self.to_board[LINE_BYTES_PER_MS:]
        self.console.receive(b"" if self.random.random() < self.loss_share else piece)
        if self.now_ms >= self.busy_until_ms:
            self._run_board()

    def _run_host(self):
        while self.to_host and self.to_host[0][0] <= self.now_ms:
            for is_frame, payload in self.decoder.feed(self.to_host.popleft()[1]):
                if is_frame and payload[0] == serial.RECEIPT:
                    self.pacer.on_receipt(payload, self.now_ms / 1000)
        if data := self.outbox.next_bytes()[: self.pacer.room_bytes]:
            self.to_board += data
            self.pacer.record_write(len(data), self.now_ms / 1000)
            for frame in self.outbox.mark_sent(len(data)):
                self.pacer.record_frame(frame)

    def _run_board(self):
        if data := self.console.take():
            self.link.take(data)
        if self.now_ms % 200 == 0:
            self.link.send_events(0, b"digest")
        self.link.push()
        self.to_host.append((self.now_ms + self.latency_ms, self.console.output))
        self.console.output = b""
        if self.random.random() < 0.01:  # an erase, a slow erase, or a long step
            self.busy_until_ms = self.now_ms + self.random.choice(
                [45, 45, 45, 400, 3000 * (self.random.random() < 0.1)]
            )

    def run(self, duration_ms, frames_per_s=0):
        for _ in range(duration_ms):
            if self.random.random() < frames_per_s / 1000:
                self.send()
            self.tick()

    def deliver_one_more(self):
        """Runs until a last frame has arrived, and the host has heard of it."""
        self.loss_share = 0.0
        self.run(6000)
        self.send()
        for _ in range(600_000):
            if self.sent[-1] in self.received[-1:]:
                break
            self.tick()
        self.run(10_000)
        assert self.received[-1] == self.sent[-1]


def started_line(seed):
    line = Line(seed)
    while not line.pacer.is_paced:
        line.tick()
    return line


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(6))
def test_busy_board_loses_nothing(seed):
    line = started_line(seed)
    line.run(5000, frames_per_s=40)
    line.deliver_one_more()
    assert line.received == line.sent
    assert (line.console.overrun_bytes, line.pacer.lost_frame_count) == (0, 0)


@pytest.mark.repeats(keep=5)
@pytest.mark.rest
@pytest.mark.parametrize("seed", range(6))
def test_lost_frames_are_counted_exactly(seed):
    line = started_line(seed)
    line.deliver_one_more()
    line.loss_share = 0.03
    line.run(20_000, frames_per_s=5)
    line.deliver_one_more()
    assert line.pacer.lost_frame_count == len(line.sent) - len(line.received) > 0


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(6))
def test_restart_neither_blocks_the_cable_nor_counts_as_loss(seed):
    line = started_line(seed)
    line.run(3000, frames_per_s=40)
    line.busy_until_ms = line.now_ms + 1000
    line.run(1000, frames_per_s=40)
    line.boot()
    line.deliver_one_more()
    assert (line.console.overrun_bytes, line.pacer.lost_frame_count) == (0, 0)


def test_board_with_flow_control_sends_no_receipts():
    console = Console()
    console.overruns = False
    link = serial.SerialLink(console, lambda payload: None)
    link.take(serial.encode_to_board(bytes(500)))
    link.push()
    assert console.output == b""
    assert Pacer().room_bytes > 1 << 20


def test_lost_frames_are_named_where_the_checks_are_folded():
    document = {
        "verdict": "valid",
        "checks": [{"name": "telemetry", "detail": "", "verdict": "valid", "metrics": {"lost_frames": 7}}],
    }
    ((line, _style),) = _fold_checks(document, None, Layout(None))
    assert "serial cables lost 7 frames" in line
