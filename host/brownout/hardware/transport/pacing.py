"""Keeps the host from sending more over a cable than the board's console can hold, and counts the frames that get lost.

An ESP32's console holds 259 unread bytes and has no flow control. That is 22 ms of the line, and the board reads
nothing while it erases flash, which takes 45 ms or more. Such a board sends receipts (RECEIPT in the firmware's
transport/serial.py), and the host writes only as far ahead of them as the console holds. A board that sends none, such
as a Pico, is not paced. Must not read a clock or a port.
"""

from __future__ import annotations

import sys
from binascii import crc32
from collections import deque

# The simulator imports this with the firmware of a stored run, which may have no receipts yet. So what concerns them
# is looked up only when one arrives.
from brownout_node.transport import serial

WINDOW_BYTES = 256
RECEIPT = 4  # as in the firmware
RECEIPT_BYTES = 11
# A receipt says that the console was empty. Bytes that were written this long before it arrived, and that it does not
# count, were lost on the way, and take no room. It covers a full queue at the board, and a tunnel to the gateway.
MAX_ROUND_TRIP_S = 2.0
MAX_TRANSIT_S = 0.25  # the same for what was written to an earlier boot, which is usually lost
MAX_UNCONFIRMED_FRAMES = 1024
COUNT_MODULUS = 1 << 16  # of a receipt's counts of frames, and of its checksum


class Pacer:
    """The host's account of one board's console. It lasts over the board's boots."""

    def __init__(self) -> None:
        self.is_paced = False  # the board has sent a receipt
        self.lost_frame_count = 0  # written to a running board, but not received by it
        self.dropped_by_board_count = 0  # frames for the host for which the board had no room
        self._unread_bytes = 0
        self._recent_writes: deque[tuple[float, int]] = deque()  # (when, how many bytes)
        self._unconfirmed_checksums: deque[int] = deque(maxlen=MAX_UNCONFIRMED_FRAMES)
        self._has_confirmed_frame = False  # in this boot
        self._last_counts: tuple[int, int, int] | None = None  # bytes, frames and dropped frames of the last receipt

    @property
    def room_bytes(self) -> int:
        """How much may be written now."""
        return max(0, WINDOW_BYTES - self._unread_bytes) if self.is_paced else sys.maxsize

    def record_write(self, byte_count: int, now_s: float) -> None:
        self._unread_bytes += byte_count
        self._recent_writes.append((now_s, byte_count))
        while self._recent_writes[0][0] < now_s - MAX_ROUND_TRIP_S:
            self._recent_writes.popleft()

    def record_frame(self, frame: bytes) -> None:
        """Notes a frame whose last byte has been written."""
        for payload in serial.BoardDecoder().feed(frame) if self.is_paced else ():
            self._unconfirmed_checksums.append(crc32(payload) % COUNT_MODULUS)

    def forget_port(self) -> None:
        """Called when the port is gone. What was on its way then does not count as lost."""
        self._unread_bytes, self._last_counts = 0, None
        self._unconfirmed_checksums.clear()

    def on_receipt(self, payload: bytes, now_s: float) -> None:
        read_bytes, frame_count, checksum, dropped_count = serial.read_receipt(payload)
        previous, self._last_counts = self._last_counts, (read_bytes, frame_count, dropped_count)
        self.is_paced = True
        # The counts begin again at each boot, and the first receipt that the host sees is only a starting point.
        if previous is None or read_bytes < previous[0]:
            self._limit_unread_to_writes_since(now_s - MAX_TRANSIT_S)
            self._has_confirmed_frame = False
            self._unconfirmed_checksums.clear()
            return
        self._unread_bytes = max(0, self._unread_bytes - (read_bytes - previous[0]))
        self._limit_unread_to_writes_since(now_s - MAX_ROUND_TRIP_S)
        self._count_lost_frames((frame_count - previous[1]) % COUNT_MODULUS, checksum)
        self.dropped_by_board_count += (dropped_count - previous[2]) % COUNT_MODULUS

    def _limit_unread_to_writes_since(self, since_s: float) -> None:
        self._unread_bytes = min(self._unread_bytes, sum(size for at_s, size in self._recent_writes if at_s >= since_s))

    def _count_lost_frames(self, received_count: int, last_checksum: int) -> None:
        """If the board has received 3 frames, and the last of them was the 5th that was written, then 2 are lost."""
        written = list(self._unconfirmed_checksums)
        first_index = received_count - 1 if self._has_confirmed_frame else 0
        if not received_count or last_checksum not in written[first_index:]:
            return
        written_count = written.index(last_checksum, first_index) + 1
        # Frames before a boot's first confirmed one may have been written while the board was not running.
        if self._has_confirmed_frame:
            self.lost_frame_count += written_count - received_count
        self._has_confirmed_frame = True
        for _ in range(written_count):
            self._unconfirmed_checksums.popleft()
