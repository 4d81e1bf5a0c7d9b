"""A bounded, ordered queue of frames for a board's cable. If it is full, old frames make way for new ones.

Board-to-board messages lose their value with age, so those frames are dropped first, oldest first. Frames from a client
or the controller are kept as long as there is room. Must not drop a frame that has been partly sent.
"""

from __future__ import annotations

from collections import deque

MAX_WRITE_BYTES = 4096  # as much as a terminal accepts at once


class Outbox:
    """Usage: `put` frames, write what `next_bytes` returns, then call `mark_sent` with the number of bytes written."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self.max_droppable_bytes = max_bytes  # a board-to-board frame waits behind no more than this
        self._frames: deque[tuple[bytes, bool]] = deque()  # (frame, whether it may be dropped)
        self._sent_offset = 0  # bytes of the first frame that have been sent
        self._total_bytes = 0

    def __len__(self) -> int:
        """Returns the number of bytes waiting to be sent."""
        return self._total_bytes - self._sent_offset

    def put(self, frame: bytes, *, droppable: bool) -> list[bytes]:
        """Queues a frame. Returns the frames dropped to make room, or the frame itself if there is no room."""
        max_bytes = self.max_droppable_bytes if droppable else self._max_bytes
        dropped = self._drop_frames(len(self) + len(frame) - max_bytes)
        if dropped is None:
            return [frame]
        self._frames.append((frame, droppable))
        self._total_bytes += len(frame)
        return dropped

    def _drop_frames(self, needed_bytes: int) -> list[bytes] | None:
        """Drops enough frames to free `needed_bytes` and returns them. If it cannot, drops none and returns None."""
        drop_indexes: list[int] = []
        for index, (frame, droppable) in enumerate(self._frames):
            if needed_bytes <= 0:
                break
            if droppable and not (index == 0 and self._sent_offset):
                drop_indexes.append(index)
                needed_bytes -= len(frame)
        if needed_bytes > 0:
            return None
        dropped = [self._frames[index][0] for index in drop_indexes]
        for index in reversed(drop_indexes):
            del self._frames[index]
        self._total_bytes -= sum(map(len, dropped))
        return dropped

    def next_bytes(self) -> bytes:
        """Returns the bytes to write next, which are empty if nothing is waiting."""
        parts: list[bytes] = []
        size = -self._sent_offset
        for frame, _ in self._frames:
            parts.append(frame)
            size += len(frame)
            if size >= MAX_WRITE_BYTES:
                break
        return b"".join(parts)[self._sent_offset :]

    def mark_sent(self, count: int) -> list[bytes]:
        """Records that `count` bytes have been sent. Returns the frames that are complete now."""
        sent_frames = []
        self._sent_offset += count
        while self._frames and self._sent_offset >= len(self._frames[0][0]):
            frame, _ = self._frames.popleft()
            self._sent_offset -= len(frame)
            self._total_bytes -= len(frame)
            sent_frames.append(frame)
        return sent_frames

    def clear(self) -> None:
        self._frames.clear()
        self._sent_offset = self._total_bytes = 0
