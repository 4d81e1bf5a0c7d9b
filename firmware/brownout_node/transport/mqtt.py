"""A non-blocking MQTT 3.1.1 client for boards: QoS 0 and 1 both ways, last will, keep-alive, reconnects and TLS.

umqtt.simple is not used because it blocks, and writes a packet in several pieces (a QoS-1 publish takes 44 ms, as
Nagle's algorithm meets delayed ACKs). Here `publish` only queues a packet, and `flush` joins the queue into few writes.

Flow control: lwIP holds a TCP segment for each write until the peer acknowledges it. An ESP32 spends 1.5 KB on each,
and a Pico W blocks for 10 s once its 32 are used up. Sockets do not report acknowledgements, so some writes end with a
PINGREQ, whose answer confirms everything before it. Nothing is written while `max_segments` are unconfirmed.

When the queue is full, QoS-0 messages are dropped and counted. A window of QoS-1 messages is kept until they are
acknowledged, even across reconnects, so they may arrive twice. Invalid data from the broker only ends the connection.
So does a certificate that the bench's own authority did not sign, and that broker never receives the password. This
file must not know what a topic or a payload means.
"""

import select
import socket
import struct
import time
from errno import EINPROGRESS

from ..core import const
from ..core.boot_code import boot_only
from ..core.errors import MessageError

_READ_BYTES = const(768)  # receive buffer, for a message and its topic with room to spare. Longer packets are skipped
_QUEUE_BYTES_PER_SEGMENT = const(512)  # QoS-0 messages are queued up to this many bytes for each of `max_segments`
_MAX_UNSENT_BYTES = const(16384)  # and acknowledgements up to this many in all, which only a faulty broker causes
_SEGMENT_BYTES = const(768)  # bytes per write; with a PINGREQ and TLS they fit into a Pico W's segment of 800
_RESEND_MS = const(3000)  # these are resent after this time, in case they were dropped on the way to the broker
_CONNECT_TIMEOUT_MS = const(5000)
_MIN_DELAY_MS = const(100)  # reconnect delay; it grows up to _MAX_DELAY_MS, and its second half is random
_MAX_DELAY_MS = const(2000)
_JOIN_JITTER_MS = const(50)  # boards whose access point has returned spread their attempts over this time
_STABLE_CONNECTION_MS = const(1000)  # a connection that lasted this long resets the reconnect delay
_CHECK_INTERVAL_MS = const(250)  # interval for checking the keep-alive and the unacknowledged messages
_PING = b"\xc0\0"


def _encode_string(data):
    if isinstance(data, str):
        data = data.encode()
    return struct.pack(">H", len(data)) + data


def _encode_packet(head, *parts):
    body = b"".join(parts)
    size = len(body)
    if size < 128:
        return struct.pack("BB", head, size) + body
    return struct.pack("BBB", head, size & 127 | 128, size >> 7) + body


@boot_only
def _encode_connect_packet(options, name, will):
    flags = 0x02 | 0x2C | 0x80  # clean session; will, retained, QoS 1; user
    texts = [name, will[0], will[1], options["user"]]
    if options["password"] is not None:
        flags |= 0x40
        texts.append(options["password"])
    parts = [_encode_string(text) for text in texts]
    return _encode_packet(0x10, b"\0\4MQTT\4", struct.pack(">BH", flags, options["keep_alive_s"]), *parts)


def pause(wait_ms):
    """A job that lasts `wait_ms`, however often it is resumed."""
    end = time.ticks_add(time.ticks_ms(), wait_ms)
    while wait_ms > 0:
        yield wait_ms
        wait_ms = time.ticks_diff(end, time.ticks_ms())


def _has_passed(span_ms, since_ms):
    # After 6.2 days, the difference of two ticks turns negative.
    return not 0 <= time.ticks_diff(time.ticks_ms(), since_ms) < span_ms


def _open_socket(options):
    # A job that returns a non-blocking socket that has started to connect.
    host = options["host"]
    if host.strip("0123456789.") and ":" not in host:
        from .dns import resolve  # boards that know their broker's address need not load it

        host = yield from resolve(host)
    address = socket.getaddrinfo(host, options["port"], 0, socket.SOCK_STREAM)[0]
    tcp = socket.socket(address[0], address[1])
    tcp.setblocking(False)
    try:
        # IPPROTO_TCP, TCP_NODELAY (64 on a Pico): without it, each message waits for the ACK of the previous one. Set
        # it before connecting, because lwIP writes through a null pointer if the peer has already refused.
        tcp.setsockopt(6, getattr(socket, "TCP_NODELAY", 1), 1)
    except OSError:
        pass  # some ports lack this option, which only makes them slower
    try:
        tcp.connect(address[-1])
    except OSError as error:
        if error.errno != EINPROGRESS:
            tcp.close()
            raise
    return tcp


class MqttClient:
    """options: config.mqtt; name: client id; will: (topic, payload), retained; subscriptions: (topic, qos), at most 8.

    on_message(topic, payload): called for each message.
    on_batch(): called after all received messages were passed on. It is the only callback that may raise.
    on_connected(): called after each (re)connect, once the subscriptions are confirmed.
    below(n): returns a random number below n.
    """

    max_segments = 8  # see ports/__init__.py
    max_queued_bytes = _MAX_UNSENT_BYTES  # a further limit for QoS-0 messages, on a board with little memory
    window_size = 8  # the most QoS-1 messages that are unacknowledged; a retained one may come on top
    backoff_divisor = 1  # after each attempt the reconnect delay grows by itself, divided by this
    tls_room = None  # a trust.TlsRoom, if TLS takes its buffers from Python's heap
    has_just_joined = False  # set by the caller, who then resumes keep(), when the board has joined its network

    @boot_only
    def __init__(self, options, name, will, subscriptions, on_message, on_batch, on_connected, below):
        self._options = options
        self._name = name
        # Both are the same for each connection, and take less heap than the code and the values that make them.
        self._connect_packet = _encode_connect_packet(options, name, will)
        self._encoded_topics = b"".join([_encode_string(topic) + bytes((qos,)) for topic, qos in subscriptions])
        self._topic_count = len(subscriptions)
        self._on_message = on_message
        self._on_batch = on_batch
        self._on_connected = on_connected
        self.below = below
        self.connected = False
        self.dropped = 0  # QoS-0 messages that could not be sent
        self.skipped = 0  # packets from the broker that were too long
        self.attempts = 0
        self.error = None  # why the last connection ended or could not be made
        self._socket = self._tcp_socket = None  # with TLS, _socket wraps _tcp_socket; otherwise they are the same
        self._tls_context = None  # the TLS context; reused, since each one takes several KB until it is collected
        self._buffer = bytearray(_READ_BYTES)
        self._window = []  # [identifier, packet, when sent]
        self._last_identifier = 0
        self._reset()

    def _reset(self):
        self._buffered_bytes = 0
        self._bytes_to_skip = 0
        self._pending_packets = []  # packets that wait for flush()
        self.unwritten = b""  # what the socket has not accepted of the last write
        self.unsent = 0  # total size of both
        self._unconfirmed_segments = 0  # segments that lwIP may still hold
        self._pinged_segments = 0  # how many of them the next PINGRESP confirms; 0 if none is awaited
        self._handshake_stage = 0  # 1: connected, 2: subscribed
        self._over = False

    # Sending.

    def publish(self, topic, payload, qos=0, retain=False):
        """Queues a message. Returns False if it is dropped: no connection or room (QoS 0), a full window (QoS 1)."""
        head = 0x30 | qos << 1 | retain
        if qos == 0:
            if self.connected:
                packet = _encode_packet(head, _encode_string(topic), payload)
                limit = min(_QUEUE_BYTES_PER_SEGMENT * self.max_segments, self.max_queued_bytes) - len(packet)
                if self.unsent > limit:
                    self.flush()
                if self.unsent <= limit or not self.unsent:
                    self._send(packet)
                    return True
            self.dropped += 1
            return False
        if len(self._window) >= self.window_size + retain:
            return False
        identifier = self._next_identifier()
        packet = _encode_packet(head, _encode_string(topic), struct.pack(">H", identifier), payload)
        self._window.append([identifier, packet, time.ticks_ms()])
        if self.connected:
            self._send(packet)
        return True

    @property
    def unacknowledged(self):
        return len(self._window)

    def _next_identifier(self):
        while True:
            self._last_identifier = self._last_identifier % 65535 + 1
            for row in self._window:
                if row[0] == self._last_identifier:
                    break
            else:
                return self._last_identifier

    def _send(self, packet):
        self._pending_packets.append(packet)
        self.unsent += len(packet)

    def _queue_puback(self, identifier):
        if self.unsent < _MAX_UNSENT_BYTES:
            self._send(b"\x40\x02" + bytes(identifier))

    def flush(self):
        """Writes the queued packets, as far as flow control and the socket allow. Never blocks or raises."""
        try:
            while self.unsent and not self._over:
                if not self.unwritten:
                    if self._pinged_segments and self._unconfirmed_segments >= self.max_segments:
                        return
                    self._join_packets()
                # TLS requires that a refused write is retried with the same bytes.
                written_bytes = self._socket.write(self.unwritten) or 0
                self.unsent -= written_bytes
                if written_bytes < len(self.unwritten):
                    self.unwritten = self.unwritten[written_bytes:]
                    return
                self.unwritten = b""
        except (OSError, ValueError) as error:
            self._end(error)
        except MemoryError as error:
            if self.unwritten:
                self._end(error)  # a part of it may have been written

    def _join_packets(self):
        # Moves the oldest packets into `unwritten`: one segment's worth, or one longer packet. A MemoryError changes
        # nothing.
        pending = self._pending_packets
        packet_count = size = 0
        for packet in pending:
            size += len(packet)
            if packet_count and size > _SEGMENT_BYTES:
                break
            packet_count += 1
        data = b"".join(pending[:packet_count])
        unconfirmed = self._unconfirmed_segments + (len(data) + _SEGMENT_BYTES - 1) // _SEGMENT_BYTES
        has_ping = _PING in pending[:packet_count]
        if self.connected and not (self._pinged_segments or has_ping) and 2 * unconfirmed >= self.max_segments:
            data += _PING
            self.unsent += 2
            has_ping = True
        for _ in range(packet_count):
            pending.pop(0)
        self.unwritten = data
        self._unconfirmed_segments = unconfirmed
        self._sent_ms = time.ticks_ms()
        if has_ping:
            self._pinged_segments = unconfirmed

    def _resend_unacknowledged(self, min_age_ms):
        for row in self._window:
            if _has_passed(min_age_ms, row[2]) and row[1] not in self._pending_packets:
                row[1] = struct.pack("B", row[1][0] | 8) + row[1][1:]
                row[2] = time.ticks_ms()
                self._send(row[1])

    # Receiving.

    def receive(self):
        """Passes what has arrived to on_message, without calling on_batch. Never blocks or raises."""
        try:
            if self.connected:
                self._read_socket()
        except (OSError, ValueError, MessageError, MemoryError) as error:
            self._end(error)

    def _read_socket(self):
        # Returns the number of bytes read, or None if none were available.
        view = memoryview(self._buffer)
        read_bytes = self._socket.readinto(view[self._buffered_bytes :])
        if read_bytes == 0:
            raise OSError("closed by the broker")
        if read_bytes:
            self._received_ms = time.ticks_ms()
            self._buffered_bytes += read_bytes
            consumed = self._parse_packets(view)
            self._buffered_bytes -= consumed
            if consumed and self._buffered_bytes:
                self._buffer[: self._buffered_bytes] = bytes(view[consumed : consumed + self._buffered_bytes])
        return read_bytes

    def _parse_packets(self, view):
        # Handles the complete packets in the buffer, and returns the number of bytes consumed.
        offset = 0
        end = self._buffered_bytes
        while True:
            if self._bytes_to_skip:
                skipped = min(self._bytes_to_skip, end - offset)
                self._bytes_to_skip -= skipped
                offset += skipped
            size = 0
            shift = 0
            body_start = offset + 1
            while True:
                if body_start >= end:
                    return offset
                byte = view[body_start]
                body_start += 1
                size |= (byte & 127) << shift
                if byte < 128:
                    break
                shift += 7
                if shift > 21:
                    raise MessageError("length of a packet")
            if body_start + size > end:
                if body_start - offset + size <= _READ_BYTES:
                    return offset
                if view[offset] & 0xF2 == 0x32:  # QoS 1: brokers stop sending after 20 unacknowledged messages
                    id_start = body_start + 2
                    if end >= id_start:
                        id_start += view[body_start] << 8 | view[body_start + 1]
                    if end < id_start + 2:
                        return offset
                    self._queue_puback(view[id_start : id_start + 2])
                self.skipped += 1
                self._bytes_to_skip = body_start - offset + size
            else:
                self._handle_packet(view[offset], view[body_start : body_start + size])
                offset = body_start + size

    def _handle_packet(self, head, body):
        size = len(body)
        kind = head >> 4
        if kind == 3:
            self._handle_publish(head >> 1 & 3, body)
        elif kind == 4 and size == 2:
            identifier = body[0] << 8 | body[1]
            self._window = [row for row in self._window if row[0] != identifier]
        elif kind == 2 and size == 2 and self._handshake_stage == 0:
            if body[1]:
                raise MessageError("refused by the broker: %d" % body[1])
            self._handshake_stage = 1
            self._send(_encode_packet(0x82, struct.pack(">H", self._next_identifier()), self._encoded_topics))
        elif kind == 9 and self._handshake_stage == 1 and size == 2 + self._topic_count:
            if max(bytes(body[2:])) > 1:
                raise MessageError("a subscription was refused")
            self._handshake_stage = 2
            self._unconfirmed_segments = 0
            self.connected = True
            self._resend_unacknowledged(0)
            self._on_connected()
        elif head == 0xD0:
            self._unconfirmed_segments -= self._pinged_segments
            self._pinged_segments = 0
        else:
            raise MessageError("packet of kind %d, %d bytes" % (kind, size))

    def _handle_publish(self, qos, body):
        size = len(body)
        topic_end = 2 + (body[0] << 8 | body[1]) if size > 1 else 2
        payload_start = topic_end + 2 if qos else topic_end
        if payload_start > size or qos > 1 or self._handshake_stage == 0:
            raise MessageError("malformed message")
        try:
            topic = str(body[2:topic_end], "utf-8")
        except UnicodeError:
            raise MessageError("topic")
        self._on_message(topic, bytes(body[payload_start:]))
        if qos:
            self._queue_puback(body[topic_end:payload_start])

    # Connections.

    async def run(self):
        """keep() for programs with asyncio."""
        from asyncio import sleep_ms

        for wait_ms in self.keep(select.poll()):
            await sleep_ms(min(wait_ms, 5))

    def keep(self, poll):
        """A job that keeps the client connected for ever. It yields the milliseconds after which it must be resumed.

        It registers its socket with `poll`, a select.poll(). It must be resumed earlier if the socket is ready, and
        every few milliseconds while there are `unsent` bytes. A caller that calls flush() itself after publishing needs
        to do that only while there are `unwritten` ones.
        """
        self._poll = poll
        delay_ms = _MIN_DELAY_MS
        while True:
            start_ms = time.ticks_ms()
            yield from self._converse()
            if self._handshake_stage == 2 and _has_passed(_STABLE_CONNECTION_MS, start_ms):
                delay_ms = _MIN_DELAY_MS
            yield from self._pause_before_attempt(delay_ms // 2 + self.below(delay_ms // 2))
            delay_ms = min(delay_ms + delay_ms // self.backoff_divisor, _MAX_DELAY_MS)
            if self.has_just_joined:
                delay_ms = _MIN_DELAY_MS

    def _pause_before_attempt(self, wait_ms):
        # Attempts that failed for want of a network say nothing about the broker, so joining ends the pause.
        for left_ms in pause(wait_ms):
            if self.has_just_joined:
                yield from pause(self.below(_JOIN_JITTER_MS))
                return
            yield left_ms

    def close(self):
        """Closes the socket without sending DISCONNECT, so the broker publishes the will."""
        self.connected = False
        self._over = True
        while self._pending_packets:
            self.dropped += self._pending_packets.pop()[0] & 0xF6 == 0x30  # a QoS-0 message
        self.unwritten = b""
        self.unsent = 0
        if self._socket is not None:
            self._poll.unregister(self._tcp_socket)
            self._socket.close()
            if self._tcp_socket is not self._socket:
                self._tcp_socket.close()  # after rejecting a certificate, TLS drops the plain socket without closing it
            if self.tls_room:
                self.tls_room.hold()
            self._socket = self._tcp_socket = None

    def _end(self, error):
        if not self._over:  # keep the first error, which says most: TLS repeats a refusal as a bare number
            self.error = _tls_error(error) if isinstance(error, ValueError) else error
        self.connected = False
        self._over = True

    def _connect(self):
        # Poll the plain socket: with a TLS object, MicroPython would check every millisecond.
        self._socket = self._tcp_socket = tcp = yield from _open_socket(self._options)
        self._poll.register(tcp, select.POLLOUT)
        for wait_ms in pause(_CONNECT_TIMEOUT_MS):
            yield wait_ms
            if [1 for ready in self._poll.ipoll(0) if ready[0] is tcp]:
                break
            if self.has_just_joined:  # the request went nowhere, and TCP would take seconds to repeat it
                raise OSError("no connection")
        else:
            raise OSError("no connection")
        tls = self._options["tls"]
        if tls is not None and self._tls_context is None:
            from .trust import context  # 1 KB that boards without TLS need not load

            self._tls_context = context(tls)
        if self.tls_room:
            self.tls_room.release()
        self._poll.modify(tcp, select.POLLIN)
        if tls is not None:
            name = tls.get("server_name", self._options["host"])
            self._socket = self._tls_context.wrap_socket(tcp, server_hostname=name, do_handshake_on_connect=False)

    def _converse(self):
        # Runs one connection, from the attempt to its end.
        self.attempts += 1
        self.has_just_joined = False
        self._reset()
        try:
            yield from self._connect()
            self._received_ms = self._sent_ms = time.ticks_ms()
            self._send(self._connect_packet)
        except (OSError, ValueError) as error:
            self._end(error)
        while not self._over:
            read_bytes = None
            try:
                read_bytes = self._read_socket()
            except (OSError, ValueError, MessageError) as error:
                self._end(error)
            if read_bytes or self._over:
                self._on_batch()
            if not self._over:
                self._check_timeouts(time.ticks_ms(), self._options["keep_alive_s"] * 1000)
                self.flush()
                # TLS may have buffered more
                yield (0 if read_bytes and self._socket is not self._tcp_socket else _CHECK_INTERVAL_MS)
        self.close()

    def _check_timeouts(self, now_ms, keep_alive_ms):
        silent_ms = time.ticks_diff(now_ms, self._received_ms)
        if silent_ms > (keep_alive_ms + keep_alive_ms // 2 if self._handshake_stage == 2 else _CONNECT_TIMEOUT_MS):
            self._end(OSError("the broker is silent"))
        elif self._handshake_stage == 2 and max(silent_ms, time.ticks_diff(now_ms, self._sent_ms)) > keep_alive_ms // 2:
            if not self._pinged_segments and not self.unsent:
                self._send(_PING)
        if self.connected:
            self._resend_unacknowledged(_RESEND_MS)


def _tls_error(error):
    # MicroPython's TLS raises ValueError with one line per problem.
    return OSError("TLS: " + str(error).strip().replace("\n", "; "))
