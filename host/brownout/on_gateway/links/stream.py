"""Emulates a bad network on one direction of a connection that is not parsed, such as one of third-party firmware.

TCP retransmits lost data, so no rule removes bytes from a connection. A lost segment arrives late, and delays
everything after it. If the same segment is lost repeatedly, the sender gives up the connection. Must not know what the
bytes mean. Also runs on gateways: Python 3.9, standard library only.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Protocol

from .rules import RuleBook

SEGMENT_BYTES = 1460  # bytes of TCP payload in an Ethernet packet
RETRANSMIT_DELAY_S = 0.2  # the first retransmission delay; it doubles with each further loss
MAX_SEGMENT_LOSSES = 5  # losses of one segment that end the connection, 6.2 s after it was first sent
WINDOW_BYTES = 256 * 1024  # bytes in flight before the sender has to wait


def loop_time_s() -> float:
    """The running event loop's clock, which is the monotonic one except in the simulator."""
    try:
        return asyncio.get_running_loop().time()
    except RuntimeError:
        return time.monotonic()


class StreamEndpoint(Protocol):
    """One of the two ends of a session."""

    def write(self, data: bytes) -> None: ...

    def pause(self, reason: str) -> bool: ...

    def resume(self, reason: str) -> None: ...


class ImpairedStream:
    """pair: the names of the sender and the receiver in rules. close: closes the connection."""

    def __init__(
        self,
        rules: RuleBook,
        pair: tuple[str, str],
        sender: StreamEndpoint,
        receiver: StreamEndpoint,
        close: Callable[[], None],
    ) -> None:
        self._rules = rules
        self._pair = pair
        self._sender = sender
        self._receiver = receiver
        self._close_connection = close
        self._in_flight: deque[tuple[float, bytes, bool]] = deque()  # when due, and whether it arrives at all
        self._in_flight_bytes = 0
        self._timer: asyncio.TimerHandle | None = None
        self._has_sender_closed = False

    def forward(self, data: bytes) -> None:
        if not self._in_flight and not self._rules.covers_pair(*self._pair):
            self._receiver.write(data)
            return
        now_s = loop_time_s()
        for offset in range(0, len(data), SEGMENT_BYTES):
            segment = data[offset : offset + SEGMENT_BYTES]
            delay_s, arrives = self._simulate_transmission(len(segment), now_s)
            previous_due_s = self._in_flight[-1][0] if self._in_flight else 0.0
            self._in_flight.append((max(previous_due_s, now_s + delay_s), segment, arrives))
        self._in_flight_bytes += len(data)
        if self._in_flight_bytes > WINDOW_BYTES:
            self._sender.pause("window")
        self.deliver_due_segments()

    def _simulate_transmission(self, size: int, now_s: float) -> tuple[float, bool]:
        """Returns a segment's delay, and whether it arrives before the sender gives up."""
        delay_s = 0.0
        for loss_count in range(MAX_SEGMENT_LOSSES):
            verdict = self._rules.evaluate_message(*self._pair, b"", size, now_s + delay_s)
            if verdict is None or not verdict.drop:
                return delay_s + (0.0 if verdict is None else verdict.delay_s), True
            delay_s += RETRANSMIT_DELAY_S * 2**loss_count
        return delay_s, False

    def deliver_due_segments(self) -> None:
        """Delivers the segments that are due, or all of them if no rule covers this direction any more."""
        self.cancel_timer()
        is_unimpaired = not self._rules.covers_pair(*self._pair)
        while self._in_flight and (is_unimpaired or self._in_flight[0][0] <= loop_time_s()):
            _due_s, segment, arrives = self._in_flight.popleft()
            if not arrives and not is_unimpaired:
                self._close_connection()
                return
            self._in_flight_bytes -= len(segment)
            self._receiver.write(segment)
        if self._in_flight:
            self._timer = asyncio.get_running_loop().call_at(self._in_flight[0][0], self.deliver_due_segments)
        elif self._has_sender_closed:
            self._close_connection()
            return
        if self._in_flight_bytes <= WINDOW_BYTES // 2:
            self._sender.resume("window")

    def mark_sender_closed(self) -> bool:
        """Notes that the sender is gone. Returns True if data is still in flight; the connection closes after that."""
        self._has_sender_closed = True
        return bool(self._in_flight)

    def cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
