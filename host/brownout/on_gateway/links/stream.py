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

SEGMENT = 1460  # bytes of TCP payload in an Ethernet packet
SENT_AGAIN_S = 0.2  # the first retransmission delay; it doubles with each further loss
MOST_LOST = 5  # losses of one segment that end the connection, 6.2 s after it was first sent
WINDOW = 256 * 1024  # bytes in flight before the sender has to wait


class End(Protocol):
    """One of the two ends of a session."""

    def write(self, data: bytes) -> None: ...

    def pause(self, reason: str) -> bool: ...

    def resume(self, reason: str) -> None: ...


class Stream:
    """pair: the names of the sender and the receiver in rules. close: closes the connection."""

    def __init__(
        self, rules: RuleBook, pair: tuple[str, str], sender: End, receiver: End, close: Callable[[], None]
    ) -> None:
        self._rules = rules
        self._pair = pair
        self._sender = sender
        self._receiver = receiver
        self._close = close
        self._under_way: deque[tuple[float, bytes, bool]] = deque()  # when due, and whether it arrives at all
        self._size = 0
        self._timer: asyncio.TimerHandle | None = None
        self._has_ended = False

    def carry(self, data: bytes) -> None:
        if not self._under_way and not self._rules.concerns(*self._pair):
            self._receiver.write(data)
            return
        now_s = time.monotonic()
        for at in range(0, len(data), SEGMENT):
            segment = data[at : at + SEGMENT]
            late_s, arrives = self._transmit(len(segment), now_s)
            before_s = self._under_way[-1][0] if self._under_way else 0.0
            self._under_way.append((max(before_s, now_s + late_s), segment, arrives))
        self._size += len(data)
        if self._size > WINDOW:
            self._sender.pause("window")
        self.deliver()

    def _transmit(self, size: int, now_s: float) -> tuple[float, bool]:
        """Returns a segment's delay, and whether it arrives before the sender gives up."""
        late_s = 0.0
        for lost in range(MOST_LOST):
            verdict = self._rules.judge(*self._pair, b"", size, now_s + late_s)
            if verdict is None or not verdict.drop:
                return late_s + (0.0 if verdict is None else verdict.delay_s), True
            late_s += SENT_AGAIN_S * 2**lost
        return late_s, False

    def deliver(self) -> None:
        """Delivers the segments that are due, or all of them if no rule covers this direction any more."""
        self.stop()
        is_free = not self._rules.concerns(*self._pair)
        while self._under_way and (is_free or self._under_way[0][0] <= time.monotonic()):
            _due_s, segment, arrives = self._under_way.popleft()
            if not arrives and not is_free:
                self._close()
                return
            self._size -= len(segment)
            self._receiver.write(segment)
        if self._under_way:
            self._timer = asyncio.get_running_loop().call_at(self._under_way[0][0], self.deliver)
        elif self._has_ended:
            self._close()
            return
        if self._size <= WINDOW // 2:
            self._sender.resume("window")

    def end(self) -> bool:
        """Notes that the sender is gone. Returns True if data is still in flight; the connection closes after that."""
        self._has_ended = True
        return bool(self._under_way)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
