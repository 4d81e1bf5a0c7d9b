#!/usr/bin/env -S python3 -IS
"""Runs on a gateway: carries the bytes of its boards' serial ports over one SSH session, and watches ports come and go.

    brownout-serial carry PORT...        relays frames on standard input and output, until input ends
    brownout-serial look PORT            checks that the port is open or can be opened
    brownout-serial reset PORT           pulls EN low by RTS, with IO0 high by DTR, as esptool does

A PORT is a device path, or rfc2217://HOST:PORT for a server that this gateway can reach (ser2net, esp_rfc2217_server),
or socket://HOST:PORT for one that passes on bare bytes. All are carried in the same way. A reset goes through the
process that holds the port.

A frame is `port number, kind, length` (one byte, one byte, two bytes, big-endian), followed by the data. Kinds to the
host: 0 data, 1 port opened, 2 port gone, 3 port there but refused (why, as text). From the host: 0 data, 1 DTR and RTS
(two bytes), 2 break, 3 sign of life, 4 baud rate (four bytes). Each port is held exclusively, reopened when its path
reappears or its USB device returns under another name, and released when the session ends, or when the host's signs of
life do. Others who want it are told BROWNOUT_HOLDER of the environment. Needs only Python 3.9. Must not interpret the
bytes.
"""

import contextlib
import errno
import fcntl
import functools
import hashlib
import os
import re
import select
import socket
import struct
import sys
import termios
import time

FRAME_HEADER = struct.Struct(">BBH")
FRAME_DATA, PORT_OPENED, PORT_GONE, PORT_REFUSED = 0, 1, 2, 3
FRAME_CONTROL_LINES, FRAME_BREAK, FRAME_ALIVE, FRAME_BAUD_RATE = 1, 2, 3, 4
SILENCE_S = 30.0  # sshd would keep the session of a host that has vanished for hours
HOLDER_VARIABLE = "BROWNOUT_HOLDER"
POLL_INTERVAL_S, MAX_POLL_INTERVAL_S = 0.04, 0.3
POLLING_SHARE = 0.03  # of the processor; a weak gateway looks for its ports less often
CHUNK_BYTES = 32768
MAX_PENDING_BYTES = 2 * 1024 * 1024  # bytes buffered for a board that is not reading; the oldest are dropped
TERMIOS_SPEED, BAUD = termios.B115200, 115200
TERMIOS2, TCGETS2, TCSETS2, BOTHER = struct.Struct("8sI24sII"), 0x802C542A, 0x402C542B, 0o10000
RESET_PULSE_S = 0.1
USB_TERMINAL = re.compile(r"tty(USB|ACM)\d+$")
SHARED_SERIALS = ("", "0001")  # a CH340 has none, and many CP2102 have the same
RFC2217_PREFIX, SOCKET_PREFIX = "rfc2217://", "socket://"
CONNECT_TIMEOUT_S = 0.3
RECONNECT_INTERVAL_S = 0.5  # between two attempts to reach a server
NEGOTIATION_TIMEOUT_S = 3.0
REQUEST_TIMEOUT_S = 0.2
# Telnet (RFC 854), and what RFC 2217 adds to it.
IAC, DONT, DO, WONT, WILL, SB, SE = 255, 254, 253, 252, 251, 250, 240
BINARY, ECHO, SUPPRESS_GO_AHEAD, COM_PORT = 0, 1, 3, 44
SET_BAUD, SET_DATA, SET_PARITY, SET_STOP, SET_CONTROL = 1, 2, 3, 4, 5
NO_FLOW_CONTROL, BREAK_ON, BREAK_OFF, DTR_ON, DTR_OFF, RTS_ON, RTS_OFF = 1, 5, 6, 8, 9, 11, 12
BREAK_S = 0.25
NO_RESET_MESSAGE = "the chip has native USB, so DTR and RTS cannot reset it: wire its RUN or EN pin"
NO_LINES_MESSAGE = "it has no DTR and RTS"


# USB vendor ids of chips with native USB (Raspberry Pi, Espressif) -> the product ids that RTS can still reset.
NATIVE_USB_VENDORS = {"2e8a": (), "303a": ("1001", "1002")}


def find_lock_holder(path):
    """The process that has locked this device; 0 if there is none. Opening the device to find out may reset a board."""
    with contextlib.suppress(OSError, ValueError), open("/proc/locks", encoding="utf-8") as file:
        about = os.stat(path)
        inode = "%02x:%02x:%d" % (os.major(about.st_dev), os.minor(about.st_dev), about.st_ino)
        return next((int(row[4]) for row in map(str.split, file) if row[1] == "FLOCK" and row[5] == inode), 0)
    return 0


def follow_links(path):
    """Like os.path.realpath, which raises an error if a link vanishes while it is followed, as a port's may."""
    try:
        return os.path.realpath(path)
    except OSError:
        return path


def find_opener(path):
    """A process that has this device open; 0 if none can be seen."""
    device = follow_links(path)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if any(os.readlink("/proc/%s/fd/%s" % (pid, name)) == device for name in os.listdir("/proc/%s/fd" % pid)):
                return int(pid)
    return 0


def describe_busy_port(pid):
    prefix = HOLDER_VARIABLE + "="
    with contextlib.suppress(OSError), open("/proc/%d/environ" % pid, encoding="utf-8", errors="replace") as file:
        for variable in file.read().split("\0"):
            if variable.startswith(prefix):
                return "busy, held by " + variable[len(prefix) :]
    with contextlib.suppress(OSError), open("/proc/%d/comm" % pid, encoding="utf-8", errors="replace") as file:
        return "busy, held by %s, process %d of the gateway" % (file.read().strip(), pid)
    return "busy, held by another program"


def read_usb_identity(terminal_folder):
    """Returns ((vendor, product, serial number, interface), socket) of a terminal in sysfs; None if it is not USB."""
    interface = follow_links(os.path.join(terminal_folder, "device"))
    if ":" not in os.path.basename(interface):  # an adapter's driver puts one more folder below the interface
        interface = os.path.dirname(interface)
    usb_socket, values = os.path.dirname(interface), []
    for name in ("idVendor", "idProduct", "serial"):
        try:
            with open(os.path.join(usb_socket, name), encoding="utf-8", errors="replace") as file:
                values.append(file.read().strip())
        except OSError:
            values.append("")
    return ((*values, interface.rpartition(":")[2]), usb_socket) if values[0] else None


@functools.lru_cache(maxsize=256)
def recall_usb_identity(terminal_folder, _inode, _changed_ns):
    return read_usb_identity(terminal_folder)


def find_usb_identity(terminal_folder):
    """Reading sysfs is dear on a small gateway, so it is done once for each time that a device is plugged in."""
    try:
        about = os.stat(os.path.join(terminal_folder, "device"))
    except OSError:
        return None
    return recall_usb_identity(terminal_folder, about.st_ino, about.st_ctime_ns) or read_usb_identity(terminal_folder)


class GatewayPort:
    """One serial port; `descriptor` is None while it is not open. refusal: why not, if it is there."""

    sysfs_tty_folder, device_folder = "/sys/class/tty", "/dev"
    udev_wait_s = 1.0

    def __init__(self, path):
        self.path = self.device = path  # `device` differs while the port has come back under another name
        self.identity = None  # as `read_usb_identity` gave it when the port was first opened
        self.usb_socket = None  # in which it was when it was last opened
        self.renamed_since_s = None
        self.next_search_s = 0.0  # for a device under another name
        self.descriptor = None
        self.refusal = ""
        self.pending_bytes = bytearray()

    def poll(self):
        """Opens the port if it has appeared, or closes it if it is gone. Returns the kind of change, or None."""
        if self.descriptor is not None:
            if os.path.exists(self.device):
                return None
            return self.close()
        is_at_path = os.path.exists(self.path) and not self.is_path_taken()
        device = self.path if is_at_path else self.find_renamed_device()
        self.device = device or self.path
        if not device or not os.path.exists(device):
            return self.set_refusal("")
        if holder := find_lock_holder(self.device):
            return self.set_refusal(describe_busy_port(holder))
        try:
            descriptor = os.open(self.device, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
        except OSError as error:
            if error.errno == errno.EBUSY:  # a terminal program such as screen has made it exclusive
                return self.set_refusal(self.refusal or describe_busy_port(find_opener(self.device)))
            return self.set_refusal("not open to this user: no permission" if error.errno == errno.EACCES else "")
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # Overrides all earlier settings: eight bits, no parity, one stop bit, no flow control. HUPCL is off,
            # because closing the port must not reset the board.
            control_flags = termios.CS8 | termios.CREAD | termios.CLOCAL
            characters = termios.tcgetattr(descriptor)[6]
            characters[termios.VMIN], characters[termios.VTIME] = 1, 0
            termios.tcsetattr(
                descriptor, termios.TCSANOW, [0, 0, control_flags, 0, TERMIOS_SPEED, TERMIOS_SPEED, characters]
            )
        except (OSError, termios.error) as error:
            os.close(descriptor)
            return self.set_refusal(describe_busy_port(0) if isinstance(error, BlockingIOError) else "")
        self.descriptor, self.refusal, self.renamed_since_s = descriptor, "", None
        self.identity = self.identity or self.choose_identity()
        self.usb_socket = self.identify(self.device)[1]
        return PORT_OPENED

    def identify(self, path):
        name = os.path.basename(follow_links(path))
        identity = USB_TERMINAL.match(name) and find_usb_identity(os.path.join(self.sysfs_tty_folder, name))
        return identity or (None, None)

    def is_path_taken(self):
        """Whether another USB device has got this port's name, as when two boards come back in the other order.

        A device in the same socket is the same board, even if its boot loader describes it differently.
        """
        if self.identity is None:
            return False
        description, usb_socket = self.identify(self.path)
        return usb_socket not in (None, self.usb_socket) and self.identity != (description, None)

    def list_usb_terminals(self):
        """Name -> (what the USB device says that it is, the socket that it is plugged into)."""
        names = os.listdir(self.sysfs_tty_folder) if os.path.isdir(self.sysfs_tty_folder) else ()
        folders = {name: os.path.join(self.sysfs_tty_folder, name) for name in names if USB_TERMINAL.match(name)}
        return {name: identity for name in folders if (identity := find_usb_identity(folders[name]))}

    def choose_identity(self):
        """A serial number of its own identifies a board in any socket. Without one, its socket has to do."""
        terminals = self.list_usb_terminals()
        name = os.path.basename(follow_links(self.device))
        if name not in terminals:
            return None
        description, usb_socket = terminals.pop(name)
        is_unique = description[2] not in SHARED_SERIALS and all(
            other != description for other, _ in terminals.values()
        )
        return description, None if is_unique else usb_socket

    def find_renamed_device(self):
        """The device that has this port's identity, once udev has had the time to give it its old name back."""
        # A board that is off is missing for a long time.
        if self.renamed_since_s is None and time.monotonic() < self.next_search_s:
            return None
        self.next_search_s = time.monotonic() + self.udev_wait_s / 2
        description, usb_socket = self.identity or (None, None)
        terminals = self.list_usb_terminals() if self.identity else {}
        names = [
            name for name, found in terminals.items() if found[0] == description and usb_socket in (None, found[1])
        ]
        if len(names) != 1:
            self.renamed_since_s = None
            return None
        self.renamed_since_s = self.renamed_since_s or time.monotonic()
        has_waited = time.monotonic() - self.renamed_since_s >= self.udev_wait_s
        return os.path.join(self.device_folder, names[0]) if has_waited else None

    def set_refusal(self, refusal):
        has_changed, self.refusal = refusal != self.refusal, refusal
        return (PORT_REFUSED if refusal else PORT_GONE) if has_changed else None

    def has_disappeared(self):
        """True if it is open here, but the device has gone. Its last bytes can still be read."""
        return self.descriptor is not None and not os.path.exists(self.device)

    def close(self):
        if self.descriptor is not None:
            os.close(self.descriptor)
        self.descriptor = None
        self.pending_bytes.clear()
        return PORT_GONE

    def read(self):
        """Returns the available bytes, or None if the port is gone."""
        try:
            return os.read(self.descriptor, CHUNK_BYTES) or None
        except BlockingIOError:
            return b""
        except OSError:
            return None

    def write(self, data):
        if self.descriptor is None:
            return
        self.pending_bytes += data
        if len(self.pending_bytes) > MAX_PENDING_BYTES:
            del self.pending_bytes[: len(self.pending_bytes) - MAX_PENDING_BYTES]
        self.flush()

    def flush(self):
        try:
            while self.pending_bytes:
                del self.pending_bytes[: os.write(self.descriptor, self.pending_bytes[:CHUNK_BYTES])]
        except BlockingIOError:
            return
        except OSError as error:
            if error.errno not in (errno.EIO, errno.ENXIO, errno.ENODEV):
                raise
            self.pending_bytes.clear()  # the device is gone, which the next `poll` reports

    def set_lines(self, dtr, rts):
        for is_asserted, bit in ((dtr, termios.TIOCM_DTR), (rts, termios.TIOCM_RTS)):
            request = termios.TIOCMBIS if is_asserted else termios.TIOCMBIC
            fcntl.ioctl(self.descriptor, request, struct.pack("I", bit))

    def send_break(self):
        termios.tcsendbreak(self.descriptor, 0)

    def set_baud_rate(self, baud_rate):
        """By termios2, since a rate such as an ESP8266's 74880 has no constant."""
        settings = bytearray(TERMIOS2.size)
        fcntl.ioctl(self.descriptor, TCGETS2, settings)
        head, control_flags, middle, _, _ = TERMIOS2.unpack(settings)
        control_flags = control_flags & ~termios.CBAUD | BOTHER
        fcntl.ioctl(self.descriptor, TCSETS2, TERMIOS2.pack(head, control_flags, middle, baud_rate, baud_rate))

    def has_native_usb(self):
        """True if the chip itself is the USB device (Pico, ESP32-S3), instead of a UART with RTS wired to reset."""
        vendor, product, manufacturer = (
            self.read_usb_attribute(name) for name in ("idVendor", "idProduct", "manufacturer")
        )
        return manufacturer == "MicroPython" or (
            vendor in NATIVE_USB_VENDORS and product not in NATIVE_USB_VENDORS[vendor]
        )

    def read_usb_attribute(self, name):
        """Reads an attribute of the port's USB device; empty if there is none."""
        terminal = os.path.basename(follow_links(self.device))
        try:
            with open("%s/%s/device/../%s" % (self.sysfs_tty_folder, terminal, name), encoding="utf-8") as file:
                return file.read().strip()
        except OSError:
            return ""


class NetworkPort(GatewayPort):
    """A port on an RFC 2217 server. It is open once the server agrees to COM_PORT, and gone if the connection drops."""

    def __init__(self, path):
        super().__init__(path)
        host, _, port_text = path.partition("://")[2].rpartition(":")
        if not host or not port_text.isdigit() or not 0 < int(port_text) < 65536:
            raise SystemExit("brownout-serial: %r is not %s://HOST:PORT" % (path, path.partition(":")[0]))
        self.address = (host.strip("[]"), int(port_text))
        self.connection = None
        self.deadline_s = 0.0
        self.reset_telnet_state()

    def reset_telnet_state(self):
        self.is_negotiated = self.has_reported_open = False
        self.partial_command = None  # the bytes of an incomplete telnet command
        self.is_escaped = False  # in a subnegotiation: whether the previous byte was IAC
        self.sent_options = set()  # (verb, option) pairs already sent, to prevent negotiation loops

    def poll(self):
        now = time.monotonic()
        if self.descriptor is not None:
            if self.is_negotiated and not self.has_reported_open:
                self.has_reported_open = True
                return PORT_OPENED
            return self.close() if not self.is_negotiated and now > self.deadline_s else None
        if now < self.deadline_s:
            return None
        self.deadline_s = now + RECONNECT_INTERVAL_S
        try:
            self.connection = socket.create_connection(self.address, CONNECT_TIMEOUT_S)
        except OSError:
            return None
        self.deadline_s = now + NEGOTIATION_TIMEOUT_S
        self.connection.setblocking(False)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 5)
        self.descriptor = self.connection.fileno()
        self.begin_negotiation()
        return None

    def begin_negotiation(self):
        for verb, option in ((WILL, BINARY), (DO, BINARY), (DO, SUPPRESS_GO_AHEAD), (WILL, COM_PORT)):
            self.send_telnet_option(verb, option)

    def has_disappeared(self):
        return False

    def close(self):
        was_reported_open = self.has_reported_open
        if self.connection is not None:
            self.connection.close()
        self.connection = self.descriptor = None
        self.pending_bytes.clear()
        self.deadline_s = time.monotonic() + RECONNECT_INTERVAL_S
        self.reset_telnet_state()
        return PORT_GONE if was_reported_open else None

    def send_telnet_option(self, verb, option):
        if (verb, option) not in self.sent_options:
            self.sent_options.add((verb, option))
            self.pending_bytes += bytes((IAC, verb, option))
            self.flush()

    def queue_port_setting(self, setting, value):
        self.pending_bytes += (
            bytes((IAC, SB, COM_PORT, setting)) + value.replace(b"\xff", b"\xff\xff") + bytes((IAC, SE))
        )

    def read(self):
        data = super().read()
        return data if not data else self.strip_telnet_commands(data)

    def set_baud_rate(self, baud_rate):
        self.queue_port_setting(SET_BAUD, struct.pack(">I", baud_rate))

    def strip_telnet_commands(self, data):
        """Removes telnet commands from the server's data, and answers them. Returns the board's bytes."""
        payload = bytearray()
        for byte in data:
            if self.partial_command is None:
                if byte == IAC:
                    self.partial_command = bytearray()
                else:
                    payload.append(byte)
                continue
            if self.partial_command[:1] == bytes((SB,)):
                if self.is_escaped and byte != IAC:  # SE; the server's notifications and confirmations are ignored
                    self.partial_command = None
                self.is_escaped = byte == IAC and not self.is_escaped
                continue
            self.partial_command.append(byte)
            if self.partial_command[0] == SB:
                self.is_escaped = False
            elif self.partial_command[0] == IAC:
                payload.append(IAC)
                self.partial_command = None
            elif len(self.partial_command) == 2 or self.partial_command[0] < SB:
                if len(self.partial_command) == 2:
                    self.answer_telnet_option(*self.partial_command)
                self.partial_command = None
        return bytes(payload)

    def answer_telnet_option(self, verb, option):
        if option == COM_PORT and verb in (DO, WILL) and not self.is_negotiated:
            self.is_negotiated = True
            self.queue_port_setting(SET_BAUD, struct.pack(">I", BAUD))
            for setting, value in ((SET_DATA, 8), (SET_PARITY, 1), (SET_STOP, 1), (SET_CONTROL, NO_FLOW_CONTROL)):
                self.queue_port_setting(setting, bytes((value,)))
            self.flush()
        if verb == DO:
            self.send_telnet_option(WILL if option in (BINARY, SUPPRESS_GO_AHEAD, COM_PORT) else WONT, option)
        elif verb == WILL:
            self.send_telnet_option(DO if option in (BINARY, SUPPRESS_GO_AHEAD, ECHO, COM_PORT) else DONT, option)

    def write(self, data):
        super().write(data.replace(b"\xff", b"\xff\xff"))

    def set_lines(self, dtr, rts):
        self.queue_port_setting(SET_CONTROL, bytes((DTR_ON if dtr else DTR_OFF,)))
        self.queue_port_setting(SET_CONTROL, bytes((RTS_ON if rts else RTS_OFF,)))
        self.flush()

    def send_break(self):
        self.queue_port_setting(SET_CONTROL, bytes((BREAK_ON,)))
        self.flush()
        time.sleep(BREAK_S)
        self.queue_port_setting(SET_CONTROL, bytes((BREAK_OFF,)))
        self.flush()


class SocketPort(NetworkPort):
    """A port on a server that passes on bare bytes. Its speed is set there, and it has no control lines."""

    read, write = GatewayPort.read, GatewayPort.write

    def begin_negotiation(self):
        self.is_negotiated = True

    def poll(self):
        # It has to be reported as open before its first bytes are, so a new connection is looked at again at once.
        return super().poll() or (super().poll() if self.descriptor is not None else None)

    def set_baud_rate(self, baud_rate):
        pass

    def send_break(self):
        pass

    def set_lines(self, dtr, rts):
        raise OSError("a socket:// console carries only data")


def create_port(path):
    if path.startswith(SOCKET_PREFIX):
        return SocketPort(path)
    return NetworkPort(path) if path.startswith(RFC2217_PREFIX) else GatewayPort(path)


def reset_socket_address(path):
    """The socket where the process that carries a port can be asked to reset it."""
    return "\0brownout-serial %d %s" % (os.geteuid(), hashlib.sha256(os.fsencode(path)).hexdigest()[:32])


class ResetListener:
    """Accepts `brownout-serial reset` requests while the port is carried. SO_PEERCRED identifies the caller."""

    def __init__(self, port):
        self.port = port
        self.listener = None

    def ensure_listening(self):
        """Starts listening, as soon as no other session holds the socket's name."""
        if self.listener is None:
            listener = socket.socket(socket.AF_UNIX)
            try:
                listener.bind(reset_socket_address(self.port.path))
            except OSError:
                listener.close()
                return
            listener.listen()
            listener.setblocking(False)
            self.listener = listener

    def serve_request(self):
        try:
            client, _ = self.listener.accept()
        except BlockingIOError:
            return
        with client:
            size = struct.calcsize("3i")
            client_uid = struct.unpack("3i", client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size))[1]
            if client_uid not in (0, os.geteuid()):
                return
            try:
                client.settimeout(REQUEST_TIMEOUT_S)
                request = client.recv(16)
                client.sendall(
                    (reset_board(self.port) if request == b"reset" else not_open_message(self.port)) or b"done"
                )
            except OSError as error:
                print("brownout-serial: %s: %s" % (self.port.path, error), file=sys.stderr)


def not_open_message(port):
    return b"" if port.descriptor is not None and getattr(port, "is_negotiated", True) else b"it is not open now"


def reset_board(port):
    """Resets a board whose port is open. Returns an error message, or empty bytes on success."""
    if not_open_message(port):
        return not_open_message(port)
    if port.has_native_usb():
        return NO_RESET_MESSAGE.encode()
    try:
        port.set_lines(False, True)
        time.sleep(RESET_PULSE_S)
        port.set_lines(False, False)
    except OSError as error:
        return ("%s: %s" % (NO_LINES_MESSAGE, error)).encode()
    return b""


class PortMultiplexer:
    """All ports of one session."""

    def __init__(self, paths):
        self.ports = [create_port(path) for path in paths]
        self.reset_listeners = [ResetListener(port) for port in self.ports]
        self.incoming_bytes = b""
        self.has_ended = False
        self.host_gone_at_s = float("inf")  # until the host's first sign of life

    def send_frame(self, port_number, kind, data=b""):
        frame = FRAME_HEADER.pack(port_number, kind, len(data)) + data
        while frame:
            if not select.select([], [1], [], SILENCE_S)[1] and time.monotonic() > self.host_gone_at_s:
                raise BrokenPipeError
            with contextlib.suppress(BlockingIOError):
                frame = frame[os.write(1, frame) :]

    def poll_ports(self):
        for port_number, port in enumerate(self.ports):
            if port.has_disappeared():
                while data := port.read():
                    self.send_frame(port_number, FRAME_DATA, data)
            elif port.descriptor is not None and not isinstance(port, NetworkPort):
                continue  # it is open and still there
            change = port.poll()
            if change is not None:
                self.send_frame(port_number, change, port.refusal.encode())
        for reset_listener in self.reset_listeners:
            reset_listener.ensure_listening()

    def read_frames(self):
        try:
            data = os.read(0, 65536)
        except BlockingIOError:  # input and output may be one socket
            return
        if not data:
            self.has_ended = True
            return
        self.incoming_bytes += data
        while len(self.incoming_bytes) >= FRAME_HEADER.size:
            port_number, kind, length = FRAME_HEADER.unpack_from(self.incoming_bytes)
            if len(self.incoming_bytes) < FRAME_HEADER.size + length:
                return
            data = self.incoming_bytes[FRAME_HEADER.size : FRAME_HEADER.size + length]
            self.incoming_bytes = self.incoming_bytes[FRAME_HEADER.size + length :]
            self.handle_frame(port_number, kind, data)

    def handle_frame(self, port_number, kind, data):
        if port_number >= len(self.ports):
            raise SystemExit("brownout-serial: a frame for a port that was not named")
        port = self.ports[port_number]
        if kind == FRAME_DATA:
            port.write(data)
        elif kind == FRAME_ALIVE:
            self.host_gone_at_s = time.monotonic() + SILENCE_S
        elif port.descriptor is not None and kind == FRAME_CONTROL_LINES:
            with contextlib.suppress(OSError):  # the port has no such lines, or has just gone
                port.set_lines(bool(data[0]), bool(data[1]))
        elif port.descriptor is not None and kind == FRAME_BREAK:
            port.send_break()
        elif port.descriptor is not None and kind == FRAME_BAUD_RATE:
            with contextlib.suppress(OSError):  # it has just gone
                port.set_baud_rate(int.from_bytes(data, "big"))

    def run(self):
        os.set_blocking(1, False)
        next_poll_s = 0.0
        while not self.has_ended and time.monotonic() < self.host_gone_at_s:
            if time.monotonic() >= next_poll_s:
                used_s = time.process_time()
                self.poll_ports()
                # The pause begins only now. Otherwise a slow poll would leave no time for the boards' bytes.
                pause_s = (time.process_time() - used_s) / POLLING_SHARE
                next_poll_s = time.monotonic() + min(MAX_POLL_INTERVAL_S, max(POLL_INTERVAL_S, pause_s))
            port_numbers = {
                port.descriptor: port_number
                for port_number, port in enumerate(self.ports)
                if port.descriptor is not None
            }
            writers = [port.descriptor for port in self.ports if port.descriptor is not None and port.pending_bytes]
            listeners = {
                reset_listener.listener: reset_listener
                for reset_listener in self.reset_listeners
                if reset_listener.listener is not None
            }
            readable, writable, _ = select.select(
                [0, *port_numbers, *listeners], writers, [], max(0.0, next_poll_s - time.monotonic())
            )
            for descriptor in writable:
                self.ports[port_numbers[descriptor]].flush()
            for descriptor in readable:
                if descriptor == 0:
                    self.read_frames()
                    continue
                if descriptor in listeners:
                    listeners[descriptor].serve_request()
                    continue
                port_number = port_numbers[descriptor]
                data = self.ports[port_number].read()
                if data is None:
                    self.ports[port_number].close()
                    self.send_frame(port_number, PORT_GONE)
                elif data:
                    self.send_frame(port_number, FRAME_DATA, data)


def send_port_request(request, path):
    """Sends a request to the session that carries the port, or handles it here if there is none."""
    with socket.socket(socket.AF_UNIX) as session_socket:
        session_socket.settimeout(NEGOTIATION_TIMEOUT_S)
        try:
            session_socket.connect(reset_socket_address(path))
            session_socket.sendall(request)
            answer = session_socket.recv(1024)
        except (ConnectionRefusedError, FileNotFoundError):
            answer = handle_request_directly(request, create_port(path))
        except OSError as error:
            answer = str(error).encode()
    if answer != b"done":
        raise SystemExit("brownout-serial: %s: %s" % (path, (answer or b"no answer").decode(errors="replace")))


def handle_request_directly(request, port):
    deadline_s = time.monotonic() + NEGOTIATION_TIMEOUT_S
    while port.poll() != PORT_OPENED:
        if time.monotonic() > deadline_s:
            return ("it is " + port.refusal if port.refusal else "it cannot be opened").encode()
        drain_port(port, POLL_INTERVAL_S)
    error = reset_board(port) if request == b"reset" else b""
    drain_port(port, RESET_PULSE_S)  # reads a server's answers, since closing too early may lose the last commands
    port.close()
    return error or b"done"


def drain_port(port, duration_s):
    deadline_s = time.monotonic() + duration_s
    while time.monotonic() < deadline_s:
        descriptors = [] if port.descriptor is None else [port.descriptor]
        if select.select(descriptors, [], [], max(0.0, deadline_s - time.monotonic()))[0] and port.read() is None:
            port.close()


def main():
    args = sys.argv[1:]
    if len(args) >= 2 and args[0] == "carry":
        with contextlib.suppress(BrokenPipeError):  # the session has ended
            PortMultiplexer(args[1:]).run()
        return 0
    if len(args) == 2 and args[0] in ("reset", "look"):
        send_port_request(args[0].encode(), args[1])
        return 0
    print(__doc__, file=sys.stderr)
    return 2


if __name__ == "__main__":
    sys.exit(main())
