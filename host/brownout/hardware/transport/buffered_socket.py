"""A buffered socket for paho-mqtt, which reads and writes many packets in one system call.

paho reads each packet in three calls (type, length, rest) and writes each acknowledgement separately. With a system
call for each, the host could not keep up with a large rig (docs/performance.md). Must not know MQTT.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from typing import Any

from .broker_keys import BrokerCredentials

READ_BYTES = 256 * 1024


class PahoSocketWrapper:
    """Poses as paho's TLS context, because paho lets that object wrap its sockets. No credentials, no TLS.

    It checks the broker's certificate against the name in the credentials, which may differ from paho's address.
    """

    check_hostname = True  # tells paho that this class does the check

    def __init__(self, credentials: BrokerCredentials | None) -> None:
        self.latest_socket: BufferedSocket
        self._credentials = credentials

    def wrap_socket(self, inner: socket.socket, **_options: Any) -> BufferedSocket:
        inner.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._credentials is not None and self._credentials.ca:
            server_name = self._credentials.server
            inner = self._credentials.ssl_context.wrap_socket(
                inner, server_hostname=server_name, do_handshake_on_connect=False
            )
        self.latest_socket = BufferedSocket(inner)
        return self.latest_socket


class BufferedSocket:
    """`fill_buffer` buffers incoming data for paho to read, and `flush` sends what paho has written."""

    def __init__(self, inner: socket.socket) -> None:
        self.has_unread_data = False  # whether paho has data, or the end of the stream, still to read
        self.fileno = inner.fileno
        self.settimeout = inner.settimeout
        self.setblocking = inner.setblocking
        self._inner = inner
        self._received = b""
        self._read_offset = 0
        self._unsent = bytearray()

    def do_handshake(self) -> None:
        """Does nothing: the handshake happens with the first bytes, so that a stalled broker cannot block here."""

    def fill_buffer(self) -> None:
        try:
            received = bytearray(self._inner.recv(READ_BYTES))
        except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
            return
        except OSError:
            received = bytearray()  # treated as the end of the stream
        if isinstance(self._inner, ssl.SSLSocket):  # which returns one record at a time, often one message
            with contextlib.suppress(OSError):
                while 0 < len(received) < READ_BYTES and (record := self._inner.recv(READ_BYTES)):
                    received += record
        self._received, self._read_offset, self.has_unread_data = bytes(received), 0, True

    def recv(self, size: int) -> bytes:
        if not self.has_unread_data:
            raise BlockingIOError
        start = self._read_offset
        end = self._read_offset = start + size
        self.has_unread_data = end < len(self._received)
        return self._received[start:end]

    def send(self, data: bytes) -> int:
        self._unsent += data
        return len(data)

    def flush(self) -> bool:
        """Sends what it can, and returns whether data is left. A broken connection shows at the next read."""
        try:
            if self._unsent:
                del self._unsent[: self._inner.send(self._unsent)]
        except ssl.SSLWantReadError:  # in the middle of the handshake
            return False
        except OSError:
            pass
        return bool(self._unsent)

    def close(self) -> None:
        self.flush()
        self._inner.close()
