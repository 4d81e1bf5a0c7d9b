"""The interpreter's `select`, for the sockets of this package and for any other stream."""

import select
from select import POLLERR, POLLHUP, POLLIN, POLLOUT

from . import turns

_POLL, _GET_FILENO, _POLL_INVALID = 3, 10, 32
_POLL_US = 100
open_descriptors = 1  # with a bit for each; the first is the console


def read_events(descriptor, mask):
    bit = 1 << descriptor
    if not open_descriptors & bit:
        return _POLL_INVALID
    if turns.failed & bit:
        return mask & (POLLIN | POLLOUT) | POLLERR | POLLHUP
    return mask & ((turns.readable & bit and POLLIN) | (turns.writable & bit and POLLOUT))


def _poll_stream(stream, mask):
    if hasattr(stream, "ioctl"):
        return max(0, stream.ioctl(_POLL, mask))
    poller = select.poll()  # for a stream that is written in C
    poller.register(stream, mask)
    return sum(events for _, events in poller.poll(0))


class poll:
    def __init__(self):
        self._entries = []  # [stream, its descriptor or -1, mask], in the order of registration

    def register(self, stream, mask=POLLIN | POLLOUT):
        self.unregister(stream)
        descriptor = stream.ioctl(_GET_FILENO, 0) if hasattr(stream, "fileno") and hasattr(stream, "ioctl") else -1
        self._entries.append([stream, stream if isinstance(stream, int) else descriptor, mask])

    def unregister(self, stream):
        self._entries = [entry for entry in self._entries if entry[0] is not stream]

    def modify(self, stream, mask):
        for entry in self._entries:
            if entry[0] is stream:
                entry[2] = mask
                return
        raise OSError(2)

    def _list_ready(self):
        ready = []
        for stream, descriptor, mask in self._entries:
            if events := (read_events(descriptor, mask) if descriptor >= 0 else _poll_stream(stream, mask)):
                ready.append((stream, events))
        return ready

    def poll(self, timeout_ms=-1, is_one_shot=0):
        turns.compute(_POLL_US)
        if timeout_ms == 0:
            ready = self._list_ready()
        else:
            is_endless = timeout_ms is None or timeout_ms < 0
            until_us = turns.FOREVER if is_endless else turns.now_us + 1000 * timeout_ms
            # This is also how asyncio sleeps. If it waits for no stream, data that arrives need not wake it.
            ready = turns.wait(until_us, self._list_ready if self._entries else None) or []
        if is_one_shot:
            for stream, _events in ready:
                self.modify(stream, 0)
        return ready

    def ipoll(self, timeout_ms=-1, is_one_shot=0):
        return iter(self.poll(timeout_ms, is_one_shot))
