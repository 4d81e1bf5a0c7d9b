"""`socket` for a board that reaches the lab's broker, the other boards, and nothing else.

    TCP to a board's address    goes there, through the lab's radio/streams.py
    HTTP to other hosts         is answered here, with status 200 and an empty JSON object
    any other TCP               goes to the board's port at the lab's proxy
    UDP                         goes to the lab's radio/datagrams.py, which also answers NTP

While the router has no uplink, names do not resolve, and neither the time nor a connection gets an answer.
No name is looked up, and no address that the program gives is passed to the host. As on a board, there are few
sockets, and the garbage collector closes those that the program has dropped.
"""

import errno
import gc
import io
import select
import sys

import brownout_rom
import usocket as host_socket

from . import (
    chip,
    has_mqtt_client,
    host_files,
    host_time,
    ports,
    radio,
    report_free_memory,
    report_host_name,
    rest,
    settings,
    stepped,
    surroundings,
    use,
    world,
)
from .errors import HOST_EISCONN, call_host, chip_error
from .stack import check_stack
from .web_server import REFUSED, WebServer
from .wifi import access_point, has_uplink, station

AF_INET, AF_INET6, SOCK_STREAM, SOCK_DGRAM, SOCK_RAW = 2, 10, 1, 2, 3
SOL_SOCKET, SO_REUSEADDR, SO_KEEPALIVE, SO_BROADCAST, SO_BINDTODEVICE = 0xFFF, 4, 8, 32, 0x100B
IPPROTO_IP, IPPROTO_TCP, IPPROTO_UDP, IP_ADD_MEMBERSHIP, IP_DROP_MEMBERSHIP, TCP_NODELAY = 0, 6, 17, 3, 4, 1
MSG_PEEK, MSG_DONTWAIT = 2, 0x40  # Linux's, since they are passed on
_MAX_SOCKETS = 10  # an ESP32's
_CONNECT_TIMEOUT_S = 18  # when lwIP gives up
# A report of the free memory needs a collection, which is slow. So the intervals double, from the first to the last.
_FIRST_REPORT_MS, _LAST_REPORT_MS = 1000, 16000
_READ_US = 1100  # of simulated time: what `read` takes without its short cut
_WEB_PORTS = (80, 443, 8080, 8086)
_HTTP_STARTS = (b"GET", b"POS", b"PUT", b"PAT", b"HEA", b"DEL")
_BROKER_PORTS = (1883, 8883, settings["port"])
_ANY_HOST = "192.0.2.1"  # what every name resolves to
_DNS_PORT, _NTP_PORT = 53, 123
_JOIN_OPTIONS, _LEAVE_OPTIONS = (IP_ADD_MEMBERSHIP, 0x400), (IP_DROP_MEMBERSHIP, 0x401)  # an ESP32's and a Pico's
_CALLBACK_OPTION = 20
_NOTICE_BYTES = 48  # in which the lab announces a connection
_MQTT_CONNECT = 0x10
_MAX_LOGIN_WRITES, _MAX_LOGIN_BYTES = 12, 256  # umqtt sends a login in up to 12 parts
_POLL, _GET_FILENO, _POLL_IN, _POLL_OUT, _POLL_INVALID = 3, 10, 1, 4, 32
_BROKER = host_socket.getaddrinfo("127.0.0.1", settings["port"])[0][-1]
_OTHER_BOARDS = host_socket.getaddrinfo("127.0.0.1", settings["stream_port"])[0][-1]


def _find_last_descriptor():
    # The kernel gives out the lowest free number, so a higher one than this means that all sockets are in use.
    probes = [host_socket.socket() for _ in range(_MAX_SOCKETS)]
    last = probes[-1].fileno()
    for probe in probes:
        probe.close()
    return last


_last_descriptor = _find_last_descriptor()


def exempt_socket():
    """For a stand-in that keeps a socket of the host where a board needs none."""
    global _last_descriptor
    _last_descriptor += 1


def _open_host_socket(is_stream):
    for _ in range(2):
        raw = host_socket.socket() if is_stream else radio.open_socket()
        if raw.fileno() <= _last_descriptor:
            return raw
        raw.close()
        gc.collect()
    raise OSError(chip["no_socket_error"])


def _fail_lookup():
    host_time.sleep_ms(20)
    raise OSError(chip["lookup_error"])


def _replace_board_name(host):
    """Returns a board's address for its HOSTNAME.local, to which only that board answers. Other hosts stay."""
    address = surroundings.read()["hostnames"].get(host[:-6].lower()) if host.endswith(".local") else None
    if address == "":
        _fail_lookup()
    return address or host


def _resolve(name, port):
    if port not in _BROKER_PORTS and port != _NTP_PORT:
        report_host_name(name)
    return _ANY_HOST


def getaddrinfo(host, port, af=0, type=0, proto=0, flags=0):
    host = host.decode() if isinstance(host, bytes) else host or "0.0.0.0"
    host = _replace_board_name(host)
    is_address = host.count(".") == 3 and host.replace(".", "").isdigit()
    if not is_address and not (station.current_link() and has_uplink()):
        _fail_lookup()
    return [(AF_INET, type or SOCK_STREAM, 0, "", (host if is_address else _resolve(host, port), int(port)))]


def _is_other_board(host, port):
    around = surroundings.read()
    if host in around["neighbours"] or around["is_at_board"]:
        return True
    if host == (station.addresses or around["lease"])[0] and port not in _BROKER_PORTS:  # it calls itself
        return True
    if not around["neighbours"] or host == _ANY_HOST or port in _WEB_PORTS + _BROKER_PORTS:
        return False
    # A board that has no use for a broker or a web server may be calling one that has yet to take its address.
    return not (has_mqtt_client() or _has_web_client())


def _has_web_client():
    return "requests" in sys.modules or "urequests" in sys.modules


def _may_be_web_port(port):
    """Servers at home have all kinds of ports. The first byte that the program sends then shows what it speaks."""
    return port in _WEB_PORTS or not (port in _BROKER_PORTS or has_mqtt_client() or settings["has_tls"])


class socket(io.IOBase):
    _login_writes = 0
    _has_short_cut = False  # in the simulator: it is an open stream that has delivered data, so nothing is undecided
    _report_interval_ms = _FIRST_REPORT_MS // 2

    def __init__(self, af=AF_INET, type=SOCK_STREAM, proto=0):
        check_stack()
        self._is_stream = type == SOCK_STREAM
        self._raw = _open_host_socket(self._is_stream)
        self._closer = host_files.open(self._raw.fileno(), "rb")  # unlike a socket, a file has a finaliser
        self._timeout_s = self._peer = None
        self._link = 0  # the one on which it connected
        self._port = 0  # to which it is bound
        self._may_reuse_port = self._is_connected = False
        ports.release(self.fileno())  # the garbage collector may have closed a socket with this number
        self._groups = []  # requests to join or leave one, until the lab knows the socket
        self._is_undecided = False  # it has "connected" to a web port
        self._is_between_boards = False  # the lab has been told what it is for
        self._is_calling = False  # the lab has yet to answer that
        self._is_listening = False
        self._reported_ms = None  # when it last reported the free memory
        if not self._is_stream:
            radio.connect(self._raw)

    def _usable(self):
        if self._raw is None:
            raise chip_error(errno.EBADF)
        if self._link and self._link != station.current_link():
            raise chip_error(errno.ECONNABORTED)
        return self._raw

    def _require_link(self, host=""):
        """Returns the station's link; 0 if the board's own access point serves that host, or the board itself."""
        is_local = access_point.is_active and (host.rsplit(".", 1)[0] == access_point.addresses[0].rsplit(".", 1)[0])
        if is_local or (access_point.is_active and not self._is_stream and not station.is_active):
            return 0
        link = station.current_link()
        if not link and (self._is_stream or not access_point.is_active):
            host_time.sleep_ms(1)
            raise chip_error(errno.EHOSTUNREACH)
        return link

    def connect(self, address):
        self._usable()
        if self._is_connected:
            raise chip_error(HOST_EISCONN)
        host = address[0].decode() if isinstance(address[0], bytes) else address[0]
        host = _replace_board_name(host)
        host = host if host.replace(".", "").isdigit() else _resolve(host, address[1])
        link, self._peer = self._require_link(host), (host, address[1])
        if not self._is_stream:
            return
        self._link = link
        if _is_other_board(*self._peer):
            self._call_board()
        elif _may_be_web_port(address[1]):
            brownout_rom.power.write("calls %s %d\n" % self._peer)
            self._is_undecided = True
            self._wait_for_uplink()
            if world.read(world.WEB_ERROR) == REFUSED and (address[1] in _WEB_PORTS or _has_web_client()):
                WebServer()  # which refuses; at other ports it does so once the program has spoken HTTP
        else:
            self._connect_to_broker(self._timeout_s)
        self._is_connected = True

    def _introduce_stream(self, request, details):
        self._is_between_boards = self._is_calling = True
        self._raw.setblocking(True)
        self._raw.connect(_OTHER_BOARDS)
        self._raw.write("%s %s %s\n" % (request, settings["name"], details))
        self._raw.settimeout(self._timeout_s)

    def _call_board(self):
        if not self._is_between_boards:
            self._introduce_stream("connect", "%s %d" % self._peer)
        if self._timeout_s == 0:
            raise chip_error(errno.EINPROGRESS)
        if self._is_calling and not self._take_answer(self._timeout_s or _CONNECT_TIMEOUT_S):
            raise chip_error(errno.ETIMEDOUT if self._timeout_s else errno.ECONNABORTED)

    def _take_answer(self, timeout_s):
        """Returns whether the other board has taken the connection. Raises OSError if it has refused it."""
        if self._wait_for(_POLL_IN, timeout_s):
            self._is_calling = False
            self._raw.recv(1)
        return not self._is_calling

    def _wait_for_uplink(self):
        deadline_ms = host_time.ticks_ms() + 1000 * (_CONNECT_TIMEOUT_S if self._timeout_s is None else self._timeout_s)
        while not has_uplink():
            if host_time.ticks_ms() >= deadline_ms:
                raise chip_error(errno.ETIMEDOUT if self._timeout_s else errno.ECONNABORTED)
            host_time.sleep_ms(100)

    def is_at_web_port(self):
        """Whether the other end has no certificate."""
        return self._is_undecided or self._is_between_boards

    def _connect_to_broker(self, timeout_s):
        self._raw.setblocking(False)
        try:
            self._raw.connect(_BROKER)
        except OSError as error:
            if error.errno != errno.EINPROGRESS or timeout_s == 0:
                raise chip_error(error.errno) from None
            events = self._wait_for(_POLL_OUT, _CONNECT_TIMEOUT_S if timeout_s is None else timeout_s)
            if events != _POLL_OUT:  # as lwIP reports a refusal, and a lack of answers
                code = errno.ECONNRESET if events else errno.ETIMEDOUT if timeout_s else errno.ECONNABORTED
                raise chip_error(code) from None
        finally:
            self._raw.settimeout(self._timeout_s)

    def _wait_for(self, event, timeout_s):
        # A socket's own timeout would begin anew with each of a timer's interrupts.
        poller = select.poll()
        poller.register(self._raw, event)
        events = poller.poll(max(-1, int(1000 * timeout_s)))
        return events[0][1] if events else 0

    def _readable(self, flags=0):
        rest()
        if self._is_undecided and self._peer[1] not in _WEB_PORTS:  # a client of HTTP would speak first
            self._is_undecided = False
            self._connect_to_broker(None)
        if self._is_stream and self._peer is None and not self._is_listening:
            raise chip_error(errno.ENOTCONN)
        raw = self._usable()
        if self._is_calling and not self._take_answer(0):
            raise chip_error(errno.EAGAIN)
        if isinstance(raw, WebServer) and raw.is_silent:
            raw.wait_in_vain(0 if flags & MSG_DONTWAIT else self._timeout_s)
        should_wait = self._timeout_s and self._is_real() and not flags & MSG_DONTWAIT
        if should_wait and not self._wait_for(_POLL_IN, self._timeout_s):
            raise chip_error(errno.EAGAIN if self._timeout_s < chip["shortest_timeout_s"] else errno.ETIMEDOUT)
        return raw

    def _writable(self, data):
        if self._is_undecided:
            self._is_undecided = False
            start = data[:3].encode() if isinstance(data, str) else bytes(data[:3])
            if start in _HTTP_STARTS or (self._peer[1] in _WEB_PORTS and start[:1] != bytes((_MQTT_CONNECT,))):
                self._raw = WebServer()
            else:
                self._connect_to_broker(None)
        if self._peer is None and self._raw is not None:
            raise chip_error(errno.ENOTCONN)
        now_ms = host_time.ticks_ms()
        is_at_broker = self._is_real() and not self._is_between_boards
        if is_at_broker and (self._reported_ms is None or now_ms - self._reported_ms >= self._report_interval_ms):
            report_free_memory(self._reported_ms is None)
            self._reported_ms, self._report_interval_ms = now_ms, min(2 * self._report_interval_ms, _LAST_REPORT_MS)
        return self._usable()

    def write(self, data, *limits):
        if not self._is_stream:
            return self.send(data)
        return self._report_login(data, call_host(self._writable(data).write, data, *limits))

    def send(self, data, flags=0):
        if not self._is_stream:
            return self.sendto(data, self._peer)
        return self._report_login(data, call_host(self._writable(data).send, data))

    def _report_login(self, data, sent_bytes):
        """Shows the lab the start of an MQTT connection, so that the run can keep its password out of its folder."""
        if sent_bytes and self._login_writes < _MAX_LOGIN_WRITES:
            start = data[:_MAX_LOGIN_BYTES]
            start = (start.encode() if isinstance(start, str) else bytes(start))[:sent_bytes]
            if self._login_writes or start[0] == _MQTT_CONNECT:
                brownout_rom.power.write("login %d %s\n" % (self._login_writes, start.hex()))
                self._login_writes += 1
            else:
                self._login_writes = _MAX_LOGIN_WRITES
        return sent_bytes

    def sendall(self, data):
        self.write(data)

    def sendto(self, data, address):
        if self._is_stream:
            return self.send(data)
        host, port = getaddrinfo(address[0], address[1])[0][-1]
        self._require_link(host)
        if port != _DNS_PORT:
            use("NTP server" if port == _NTP_PORT else "UDP")
        rest()
        radio.send(self._datagram_socket(), "to %s %d" % (host, port), data)
        return len(data)

    def _datagram_socket(self):
        raw = self._usable()
        if not self._is_between_boards:
            self._is_between_boards = True
            radio.introduce(raw, "udp", self._port)
        while self._groups:
            radio.send(raw, self._groups.pop(0))
        return raw

    def _report_read(self, result):
        """Tells the lab that the program has taken data from a stream, since only then has it heard the sender."""
        if result and self._is_stream and self._is_real():
            self._has_short_cut = bool(stepped)
            self._tell_of_read()
        return result

    def _tell_of_read(self):
        brownout_rom.power.write("takes %s\n" % self._peer[0] if self._is_between_boards else "takes\n")

    def _read_stream(self, method_name, *arguments):
        """As with any stream of MicroPython, a read that would block gives None."""
        try:
            if not self._is_stream:
                return self.recv(*(arguments or (1500,)))
            return self._report_read(call_host(getattr(self._readable(), method_name), *arguments))
        except OSError as error:
            if error.errno != errno.EAGAIN:
                raise
            return None

    def read(self, *size):
        # An MQTT client polls with this call, and reads each message in several small pieces.
        if self._has_short_cut and size and size[0] and station.is_steady() and self._link == station.link:
            turns, descriptor = stepped.turns, self._raw._descriptor
            if data := turns.take_ahead(descriptor, size[0]):
                self._tell_of_read()
            if data or (self._timeout_s == 0 and not (turns.readable | turns.failed) >> descriptor & 1):
                rest(_READ_US)
                return data
        return self._read_stream("read", *size)

    def readinto(self, buffer, *size):
        if self._is_stream:
            return self._read_stream("readinto", buffer, *size)
        data = self.read(*(size or (len(buffer),)))
        if data is not None:
            buffer[: len(data)] = data
        return data and len(data)

    def readline(self, *size):
        return self._read_stream("readline", *size)

    def recv(self, size, flags=0):
        return self.recvfrom(size, flags)[0]

    def recvfrom(self, size, flags=0):
        if self._is_listening:
            raise chip_error(errno.ENOTCONN)
        raw = self._readable(flags)
        if self._is_stream:
            return self._report_read(call_host(raw.recv, size, flags)) if self._is_real() else raw.recv(
                size
            ), self._peer
        (host, port), data = radio.receive(raw, size, flags)
        if not flags & MSG_PEEK:
            radio.send(raw, "took")
        return data, (host, int(port))

    def bind(self, address):
        """No port of the host is opened."""
        ports.take(self._usable().fileno(), (self._is_stream, address[1]), self._may_reuse_port, False)
        self._port = address[1]
        if not (settings["joins_wifi"] or access_point.is_active):
            station.current_link()  # which joins for it, so that it can be reached
        if not self._is_stream:
            use("UDP")
            self._datagram_socket()

    def listen(self, backlog=2):
        use("a server without visitors")
        if not self._is_between_boards:
            ports.take(self._usable().fileno(), (True, self._port), self._may_reuse_port, True)
            self._introduce_stream("listen", self._port)
            self._take_answer(-1)
            self._is_listening = True

    def accept(self):
        notice = self._readable().recv(_NOTICE_BYTES, MSG_PEEK)
        connection = socket()  # if the board has no socket left, the caller keeps waiting
        number, host, port, is_at_access_point = self._raw.recv(len(notice)).decode().split()
        connection._introduce_stream("accept", number)
        connection._take_answer(-1)
        connection._peer, connection._is_connected, connection._port = (host, int(port)), True, self._port
        ports.inherit(connection.fileno(), self.fileno())
        connection._link = 0 if int(is_at_access_point) else station.current_link()
        return connection, connection._peer

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s
        if self._raw is not None:
            self._raw.settimeout(timeout_s)

    def setblocking(self, is_blocking):
        self.settimeout(None if is_blocking else 0)

    def setsockopt(self, level, option, value):
        """Only sets a callback, SO_REUSEADDR or multicast groups. lwIP's numbers mean other options on the host."""
        if option == _CALLBACK_OPTION:
            from .socket_events import set_callback  # few programs need it, and it takes memory

            set_callback(self, value)
        elif option == SO_REUSEADDR and level != IPPROTO_IP:
            self._may_reuse_port = bool(value)
        elif level == IPPROTO_IP and option in _JOIN_OPTIONS + _LEAVE_OPTIONS and not isinstance(value, int):
            request = "join" if option in _JOIN_OPTIONS else "leave"
            self._groups.append("%s %d.%d.%d.%d" % ((request,) + tuple(value[:4])))
            if self._is_between_boards:
                self._datagram_socket()

    def makefile(self, *arguments):
        return self

    def _is_real(self):
        return isinstance(self._raw, host_socket.socket)

    def fileno(self):
        return -1 if self._raw is None else self._closer.fileno()

    def close(self):
        if self._port and self._is_real():
            # If the other side has closed, or has sent data that is still unread, the connection ends at once.
            ports.release(self.fileno(), self._is_connected and not self._wait_for(_POLL_IN, 0))
        if stepped and self._raw is not None:
            stepped.sockets.forget(self._closer.fileno())
        self._raw, self._has_short_cut = None, False
        self._closer.close()

    def ioctl(self, request, argument):
        if request == _GET_FILENO and self._is_real() and not (self._is_calling or self._is_undecided):
            return self._raw.fileno()  # so that the kernel does the polling
        if request != _POLL:
            return -errno.EINVAL
        if self._raw is None:
            return _POLL_INVALID
        if not self._is_real():
            return argument & (_POLL_OUT if self._raw.is_silent else _POLL_IN | _POLL_OUT)
        if self._is_undecided:  # whoever is there waits for the program to speak
            return argument & _POLL_OUT
        if self._is_calling:
            events = self._wait_for(_POLL_IN, 0)
            if events != _POLL_IN:  # there is no answer yet, or a refusal, which the next read or write reports
                return events
            self._take_answer(0)
        return self._wait_for(argument, 0)
