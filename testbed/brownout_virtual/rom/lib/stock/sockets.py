"""`socket` for a board that reaches the lab's broker and nothing else.

    TCP to any address and port    goes to the board's port at the lab's proxy
    HTTP to a web port             is answered here, with status 200 and an empty JSON object
    UDP                            goes nowhere, but a request to port 123 gets the time
    a server                       listens, and nobody comes

While the router has no uplink, names do not resolve, and neither the time nor a connection gets an answer.
No name is looked up, and no address that the program gives is passed to the host. As on a board, there are few
sockets, and the garbage collector closes those that the program has dropped.
"""

import errno
import gc
import io
import select
import struct

import usocket as host_socket

from . import IS_PICO, host_files, host_time, report_free_memory, rest, settings, use
from .wifi import has_uplink, station

AF_INET, AF_INET6, SOCK_STREAM, SOCK_DGRAM, SOCK_RAW = 2, 10, 1, 2, 3
SOL_SOCKET, SO_REUSEADDR, SO_KEEPALIVE, SO_BROADCAST, SO_BINDTODEVICE = 0xFFF, 4, 8, 32, 0x100B
IPPROTO_IP, IPPROTO_TCP, IPPROTO_UDP, IP_ADD_MEMBERSHIP, IP_DROP_MEMBERSHIP, TCP_NODELAY = 0, 6, 17, 3, 4, 1
MSG_PEEK, MSG_DONTWAIT = 2, 0x40  # Linux's, since they are passed on
_MAX_SOCKETS = 10  # an ESP32's
_CONNECT_TIMEOUT_S = 18  # when lwIP gives up
_REPORT_INTERVAL_MS = 900
_WEB_PORTS = (80, 443, 8080, 8086)
_ANY_HOST = "192.0.2.1"  # what every name resolves to
_DNS_PORT, _NTP_PORT, _NTP_EPOCH_S = 53, 123, 2208988800
_MQTT_CONNECT, _ENFILE = 0x10, 23
_POLL, _GET_FILENO, _POLL_IN, _POLL_OUT, _POLL_INVALID = 3, 10, 1, 4, 32
_BROKER = host_socket.getaddrinfo("127.0.0.1", settings["port"])[0][-1]


def _find_last_descriptor():
    # The kernel gives out the lowest free number, so a higher one than this means that all sockets are in use.
    probes = [host_socket.socket() for _ in range(_MAX_SOCKETS)]
    last = probes[-1].fileno()
    for probe in probes:
        probe.close()
    return last


_LAST_DESCRIPTOR = _find_last_descriptor()


def _open_host_socket():
    for _ in range(2):
        raw = host_socket.socket()
        if raw.fileno() <= _LAST_DESCRIPTOR:
            return raw
        raw.close()
        gc.collect()
    raise OSError(errno.ENOMEM if IS_PICO else _ENFILE)


def getaddrinfo(host, port, af=0, type=0, proto=0, flags=0):
    host = host.decode() if isinstance(host, bytes) else host or "0.0.0.0"
    is_address = host.count(".") == 3 and host.replace(".", "").isdigit()
    if not is_address and not (station.current_link() and has_uplink()):
        host_time.sleep_ms(20)
        raise OSError(-2 if IS_PICO else -202)
    return [(AF_INET, type or SOCK_STREAM, 0, "", (host if is_address else _ANY_HOST, int(port)))]


class _WebServer:
    """Takes the place of the host's socket."""

    def __init__(self):
        use("web server")
        answer = io.BytesIO(b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")
        self.read = self.recv = answer.read
        self.readline, self.readinto = answer.readline, answer.readinto

    def write(self, data, *limits):
        return len(data)

    send = write

    def settimeout(self, timeout_s):
        """Does nothing: the answer is there."""


class socket(io.IOBase):
    def __init__(self, af=AF_INET, type=SOCK_STREAM, proto=0):
        self._raw = _open_host_socket()
        self._closer = host_files.open(self._raw.fileno(), "rb")  # unlike a socket, a file has a finaliser
        self._is_stream = type == SOCK_STREAM
        self._timeout_s = self._peer = None
        self._link = 0  # the one on which it connected
        self._is_undecided = self._is_listening = False  # the former: it has "connected" to a web port
        self._datagram = b""
        self._reported_ms = None  # when it last reported the free memory

    def _usable(self):
        if self._raw is None:
            raise OSError(errno.EBADF)
        if self._link and self._link != station.current_link():
            raise OSError(errno.ECONNABORTED)
        return self._raw

    def _require_link(self):
        link = station.current_link()
        if not link:
            host_time.sleep_ms(1)
            raise OSError(errno.EHOSTUNREACH)
        return link

    def connect(self, address):
        self._usable()
        self._link, self._peer = self._require_link(), address
        self._is_undecided = self._is_stream and address[1] in _WEB_PORTS
        if self._is_undecided:
            self._wait_for_uplink()
        if self._is_stream and not self._is_undecided:
            self._connect_to_broker(self._timeout_s)

    def _wait_for_uplink(self):
        deadline_ms = host_time.ticks_ms() + 1000 * (_CONNECT_TIMEOUT_S if self._timeout_s is None else self._timeout_s)
        while not has_uplink():
            if host_time.ticks_ms() >= deadline_ms:
                raise OSError(errno.ETIMEDOUT if self._timeout_s else errno.ECONNABORTED)
            host_time.sleep_ms(100)

    def is_at_web_port(self):
        return self._is_undecided

    def _connect_to_broker(self, timeout_s):
        self._raw.setblocking(False)
        try:
            self._raw.connect(_BROKER)
        except OSError as error:
            if error.errno != errno.EINPROGRESS or timeout_s == 0:
                raise
            events = self._wait_for(_POLL_OUT, _CONNECT_TIMEOUT_S if timeout_s is None else timeout_s)
            if events != _POLL_OUT:  # as lwIP reports a refusal, and a lack of answers
                code = errno.ECONNRESET if events else errno.ETIMEDOUT if timeout_s else errno.ECONNABORTED
                raise OSError(code) from None
        finally:
            self._raw.settimeout(self._timeout_s)

    def _wait_for(self, event, timeout_s):
        # A socket's own timeout would begin anew with each of a timer's interrupts.
        poller = select.poll()
        poller.register(self._raw, event)
        events = poller.poll(int(1000 * timeout_s))
        return events[0][1] if events else 0

    def _readable(self, flags=0):
        rest()
        raw = self._usable()
        should_wait = self._timeout_s and self._is_real() and not flags & MSG_DONTWAIT
        if should_wait and not self._wait_for(_POLL_IN, self._timeout_s):
            raise OSError(errno.ETIMEDOUT)
        return raw

    def _writable(self, data):
        if self._is_undecided:
            self._is_undecided = False
            if bytes(data[:1] if not isinstance(data, str) else b"G") != bytes((_MQTT_CONNECT,)):
                self._raw = _WebServer()
            else:
                self._connect_to_broker(None)
        now_ms = host_time.ticks_ms()
        if self._is_real() and (self._reported_ms is None or now_ms - self._reported_ms >= _REPORT_INTERVAL_MS):
            report_free_memory(self._reported_ms is None)
            self._reported_ms = now_ms
        return self._usable()

    def write(self, data, *limits):
        return self._writable(data).write(data, *limits) if self._is_stream else self.send(data)

    def send(self, data, flags=0):
        return self._writable(data).send(data) if self._is_stream else self.sendto(data, self._peer)

    def sendall(self, data):
        self.write(data)

    def sendto(self, data, address):
        if self._is_stream:
            return self.send(data)
        self._usable()
        self._require_link()
        self._peer = address
        if address[1] not in (_NTP_PORT, _DNS_PORT):
            use("UDP")
        if address[1] == _NTP_PORT and has_uplink():
            use("NTP server")
            now = struct.pack("!II", (int(host_time.time()) + _NTP_EPOCH_S) & 0xFFFFFFFF, 0)
            self._datagram = b"\x24\x01" + bytes(14) + now + bytes(8) + now + now
        return len(data)

    def read(self, *size):
        if self._is_stream:
            return self._readable().read(*size)
        return None if self._timeout_s == 0 and not self._datagram else self.recv(*(size or (1500,)))

    def readinto(self, buffer, *size):
        if self._is_stream:
            return self._readable().readinto(buffer, *size)
        data = self.read(*(size or (len(buffer),)))
        if data is not None:
            buffer[: len(data)] = data
        return data and len(data)

    def readline(self, *size):
        return self._readable().readline(*size)

    def recv(self, size, flags=0):
        if self._is_stream:
            raw = self._readable(flags)
            return raw.recv(size, flags) if self._is_real() else raw.recv(size)
        data, self._datagram = self._datagram, b""
        return data[:size] or self._wait_in_vain()

    def recvfrom(self, size, flags=0):
        return self.recv(size, flags), self._peer

    def _wait_in_vain(self):
        rest()
        while self._timeout_s is None:
            host_time.sleep_ms(1000)
        host_time.sleep_ms(int(1000 * self._timeout_s))
        raise OSError(errno.ETIMEDOUT if self._timeout_s else errno.EAGAIN)

    def bind(self, address):
        """No port of the host is opened."""
        if not self._is_stream:
            use("UDP")

    def listen(self, backlog=2):
        use("a server without visitors")
        self._is_listening = True

    def accept(self):
        self._wait_in_vain()

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s
        if self._raw is not None:
            self._raw.settimeout(timeout_s)

    def setblocking(self, is_blocking):
        self.settimeout(None if is_blocking else 0)

    def setsockopt(self, level, option, value):
        """Does nothing. lwIP's numbers mean other options on the host."""

    def makefile(self, *arguments):
        return self

    def _is_real(self):
        return isinstance(self._raw, host_socket.socket) and self._is_stream and not self._is_listening

    def fileno(self):
        return -1 if self._raw is None else self._closer.fileno()

    def close(self):
        self._raw = None
        self._closer.close()

    def ioctl(self, request, argument):
        if request == _GET_FILENO and self._is_real():
            return self._raw.fileno()  # so that the kernel does the polling
        if request == _POLL:
            readable = _POLL_IN if self._datagram or isinstance(self._raw, _WebServer) else 0
            return _POLL_INVALID if self._raw is None else argument & (readable | _POLL_OUT)
        return -errno.EINVAL
