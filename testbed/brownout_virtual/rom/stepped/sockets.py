"""The interpreter's `socket`, as far as the stand-ins use it, and its standard input. The lab keeps what arrives."""

import errno
import io
import socket as kernel
from binascii import hexlify
from select import POLLIN, POLLOUT

from . import polling, turns

AF_UNIX = kernel.AF_UNIX
_MSG_PEEK, _MSG_DONTWAIT, _POLL, _GET_FILENO = 2, 0x40, 3, 10
_CHUNK_BYTES = 256  # a write is copied in pieces, so that it needs little of the program's heap
_WRITE_US = 100


def getaddrinfo(host, port):
    return [(port,)]


class _Stream(io.IOBase):
    def __init__(self, descriptor):
        self._descriptor, self._timeout_s = descriptor, None

    def fileno(self):
        return self._descriptor

    def ioctl(self, request, argument):
        if request == _POLL:
            return polling.read_events(self._descriptor, argument)
        return self._descriptor if request == _GET_FILENO else -errno.EINVAL

    def _wait_for(self, event, may_wait=True):
        """Returns False if a socket that does not block is not ready."""
        if not polling.read_events(self._descriptor, event):
            if self._timeout_s == 0 or not may_wait:
                return False
            until_us = turns.FOREVER if self._timeout_s is None else turns.now_us + int(1000000 * self._timeout_s)
            if not turns.wait(until_us, lambda: polling.read_events(self._descriptor, event)):
                raise OSError(errno.ETIMEDOUT)
        bit = 1 << self._descriptor
        if not polling.open_descriptors & bit:  # a callback has closed it
            raise OSError(errno.EBADF)
        if turns.failed & bit and not (event == POLLIN and turns.readable & bit):
            raise OSError(errno.ECONNRESET)
        return True

    def _read(self, kind, size):
        data = b""
        while len(data) != size and not (kind == turns.READ_LINE and data.endswith(b"\n")):
            if not self._wait_for(POLLIN):
                return data or None
            piece = turns.fetch(kind, self._descriptor, size - len(data) if size > 0 else _CHUNK_BYTES)
            if not piece:
                break
            data += piece
        return data

    def read(self, size=-1):
        return self._read(turns.READ, -1 if size is None else size)

    def readline(self, size=-1):
        return self._read(turns.READ_LINE, size)

    def readinto(self, buffer, size=None):
        data = self._read(turns.READ, len(buffer) if size is None else min(size, len(buffer)))
        if data is None:
            return None
        buffer[: len(data)] = data
        return len(data)


class _ConsoleBytes(_Stream):
    """Tells the lab once that the program polls or reads its console."""

    _is_reported = False

    def _report_use(self):
        if not self._is_reported:
            self._is_reported = True
            turns.requests.write("listens\n")

    def ioctl(self, request, argument):
        self._report_use()
        return super().ioctl(request, argument)

    def _read(self, kind, size):
        self._report_use()
        return super()._read(kind, size)


class Console(_ConsoleBytes):
    def __init__(self):
        super().__init__(0)
        self.buffer = _ConsoleBytes(0)

    def read(self, size=-1):
        return self.buffer.read(size).decode()

    def readline(self, size=-1):
        return self.buffer.readline(size).decode()

    def __iter__(self):
        return self

    __next__ = readline


class socket(_Stream):
    """It holds an unused socket of the kernel, since the stand-ins count and close sockets by their descriptors."""

    def __init__(self, family=None, kind=None):
        was_held = turns.hold()
        self._placeholder = kernel.socket(AF_UNIX, kernel.SOCK_DGRAM)
        super().__init__(self._placeholder.fileno())
        turns.descriptors.register(self._descriptor, 0)
        turns.requests.write("close %d\n" % self._descriptor)  # the garbage collector may just have freed that number
        bit = 1 << self._descriptor
        polling.open_descriptors |= bit
        turns.readable, turns.writable, turns.failed = turns.readable & ~bit, turns.writable & ~bit, turns.failed & ~bit
        self._has_connected = False
        turns.release(was_held)

    def close(self):
        self._placeholder.close()
        forget(self._descriptor)

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s

    def setblocking(self, is_blocking):
        self._timeout_s = None if is_blocking else 0

    def connect(self, address):
        """address: a port of the lab, or anything else for its radio."""
        if not self._has_connected:
            self._has_connected = True
            turns.requests.write("connect %d %d\n" % (self._descriptor, address if isinstance(address, int) else 0))
        if not self._wait_for(POLLOUT):
            raise OSError(errno.EINPROGRESS)

    def _wait_for(self, event, may_wait=True):
        if not self._has_connected:
            raise OSError(errno.ENOTCONN)
        return super()._wait_for(event, may_wait)

    def recv(self, size, flags=0):
        if not self._wait_for(POLLIN, not flags & _MSG_DONTWAIT):
            raise OSError(errno.EAGAIN)
        return turns.fetch(turns.PEEK if flags & _MSG_PEEK else turns.READ, self._descriptor, size)

    def write(self, data, *limits):
        """limits: a length, or an offset and a length. A negative length is no limit, as in py/stream.c."""
        data = memoryview(data)
        if len(limits) == 2:
            data = data[limits[0] :]
        if limits and limits[-1] >= 0:
            data = data[: limits[-1]]
        if not self._wait_for(POLLOUT):
            return None
        was_held = turns.hold()
        try:
            turns.requests.write("send %d " % self._descriptor)
            for offset in range(0, len(data), _CHUNK_BYTES):
                turns.requests.write(hexlify(data[offset : offset + _CHUNK_BYTES]))
        finally:
            turns.requests.write("\n")
            turns.release(was_held)
        turns.spend(_WRITE_US + len(data))
        return len(data)

    def send(self, data):
        size = self.write(data)
        if size is None:
            raise OSError(errno.EAGAIN)
        return size


def forget(descriptor):
    """Called when the program has closed a socket."""
    polling.open_descriptors &= ~(1 << descriptor)
