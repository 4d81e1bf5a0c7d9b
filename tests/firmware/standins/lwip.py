"""Stand-in for a Pico W's network stack, with a broker and a name server behind it, in virtual time.

`install()` makes it the modules `socket`, `select` and `time`. A written segment is held until it is acknowledged, even
after its socket is closed. With all 32 held, a write blocks for 10 s. While the link is silent nothing passes, and
`getaddrinfo` blocks for 7 s on a name.
"""

import errno
import struct
import sys

AF_INET, SOCK_STREAM, SOCK_DGRAM = 2, 1, 2
POLLIN, POLLOUT = 1, 4
MAX_SEGMENTS, SEGMENT_BYTES = 32, 800
ROUND_TRIP_MS = 12
TICKS_PERIOD = 1 << 30  # as on every 32-bit board


class Link:
    now_ms = 0
    first_ticks = TICKS_PERIOD - 4000  # what ticks_ms() says at first, so that it wraps in the middle of most tests
    silent = (0, 0)  # from and until when
    refusal = 0  # the broker's return code for a CONNECT
    max_accepted = None  # a function: how many bytes a socket accepts of the next write
    held = []  # (when it was written, socket, bytes) of each segment
    max_held = 0
    writes = []  # when each was made
    published = []  # (topic, payload) of what the broker has received
    answer_query = None  # a function: the name server's datagrams for a query
    queried = []  # the address of each query


def is_silent():
    return Link.silent[0] <= Link.now_ms < Link.silent[1]


def ticks_ms():
    return ticks_add(Link.first_ticks, Link.now_ms)


def ticks_diff(later, earlier):
    return (later - earlier + TICKS_PERIOD // 2) % TICKS_PERIOD - TICKS_PERIOD // 2


def ticks_add(ticks, delta):
    return (ticks + delta) % TICKS_PERIOD


def sleep_ms(ms):
    Link.now_ms += ms
    while Link.held and not is_silent() and Link.held[0][0] + ROUND_TRIP_MS <= Link.now_ms:
        _when, sender, data = Link.held.pop(0)
        sender.deliver(data)


def getaddrinfo(host, port, *_):
    if host.strip("0123456789."):
        sleep_ms(7000)
        raise OSError(-2)
    return [(AF_INET, SOCK_STREAM, 0, "", (host, port))]


class socket:
    open_count = 0

    def __init__(self, *_):
        socket.open_count += 1
        self._broker_buffer = b""
        self._datagrams = []
        self.answers = b""

    def close(self):
        socket.open_count -= 1

    def connect(self, *_):
        pass

    setblocking = setsockopt = connect

    def write(self, data):
        if Link.max_accepted is not None:
            data = data[: Link.max_accepted()]
        for offset in range(0, len(data), SEGMENT_BYTES):
            if len(Link.held) == MAX_SEGMENTS:
                sleep_ms(10000)
                raise OSError(errno.ENOMEM)
            Link.held.append((Link.now_ms, self, data[offset : offset + SEGMENT_BYTES]))
        Link.max_held = max(Link.max_held, len(Link.held))
        Link.writes.append(Link.now_ms)
        return len(data) or None

    def deliver(self, segment):
        data = self._broker_buffer + segment
        while len(data) > 1 and (data[1] < 128 or len(data) > 2):
            body_offset, size = (2, data[1]) if data[1] < 128 else (3, data[1] & 127 | data[2] << 7)
            if len(data) < body_offset + size:
                break
            self.answers += _broker_response(data[0], data[body_offset : body_offset + size])
            data = data[body_offset + size :]
        self._broker_buffer = data

    def readinto(self, buffer):
        count = min(len(buffer), len(self.answers))
        buffer[:count] = self.answers[:count]
        self.answers = self.answers[count:]
        return count or None

    def sendto(self, query, address):
        Link.queried.append(address)
        if not is_silent():
            self._datagrams += Link.answer_query(query)

    def recv(self, size):
        if not self._datagrams:
            raise OSError(errno.EAGAIN)
        return self._datagrams.pop(0)[:size]


def _broker_response(header, body):
    if header == 0x10:
        return bytes((0x20, 2, 0, Link.refusal))
    if header == 0x82:
        offset, topic_count = 2, 0
        while offset < len(body):
            offset, topic_count = offset + 3 + struct.unpack_from(">H", body, offset)[0], topic_count + 1
        return bytes((0x90, 2 + topic_count)) + body[:2] + bytes(topic_count)
    if header == 0xC0:
        return b"\xd0\0"
    assert header >> 4 == 3, header
    offset = 2 + struct.unpack_from(">H", body)[0]
    Link.published.append((body[2:offset], body[offset + (header & 2) :]))
    return b"\x40\x02" + body[offset : offset + 2] if header & 2 else b""


class poll:
    _socket = None

    def register(self, stream, events):
        if isinstance(stream, socket):  # a console is never ready
            self._socket, self._events = stream, events

    modify = register

    def unregister(self, _stream):
        self._socket = None

    def ipoll(self, wait_ms):
        until_ms = Link.now_ms + wait_ms
        while True:
            if self._socket is not None and not is_silent() and (self._events == POLLOUT or self._socket.answers):
                return ((self._socket, self._events),)
            if Link.now_ms >= until_ms:
                return ()
            sleep_ms(min(ROUND_TRIP_MS, until_ms - Link.now_ms))


def install():
    for name in ("socket", "select", "time"):
        sys.modules[name] = sys.modules["lwip"]
