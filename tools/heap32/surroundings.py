# mypy: ignore-errors
# ruff: noqa: PTH123, SIM115 - runs on MicroPython
"""Simulates a board's surroundings in virtual time, for firmware on MicroPython's unix and WebAssembly ports.

It provides a flash in a file, and a broker behind a socket. The broker acknowledges the board's packets, and sends
those in the file `traffic` when they are due. Each record there is due_ms (4 bytes), size (2) and the packet. The
firmware also imports this module as `socket` and `select`. The module's own heap is subtracted from the results. It
must not depend on what the firmware does.
"""

import json
import struct
import sys

import clock

SOCK_STREAM = POLLIN = 1
POLLOUT = HEAP_DATA = 4
_BLOCK = 4096
now_ms = clock.ticks_ms


class Region:
    """The journal's flash, kept in a file so that its contents use no heap."""

    def __init__(self):
        self._file = open("journal", "r+b")

    def readblocks(self, block, buf, offset=0):
        self._file.seek(block * _BLOCK + offset)
        self._file.readinto(buf)

    def writeblocks(self, block, buf, offset=0):
        self._file.seek(block * _BLOCK + offset)
        self._file.write(buf)

    def ioctl(self, operation, argument):
        if operation == 6:
            for offset in range(0, _BLOCK, 256):
                self.writeblocks(argument, b"\xff" * 256, offset)
        return 32 if operation == 4 else _BLOCK


class Port:
    """The port interface of ports/__init__.py, for a board without a cable."""

    name = "esp32"
    memory = None
    max_segments = 4

    def ticks_ms(self):
        return now_ms()

    def flash_region(self):
        return Region()

    def reset_cause(self):
        return "pwron"

    def entropy(self):
        return 5

    def prepare(self, document):
        pass

    def join(self, config):
        return ()

    def watchdog(self, timeout_ms):
        return self.release

    def release(self):
        pass

    def forget_console(self):
        from brownout_node.ports import esp32

        esp32.Port.forget_console(self)


def idf_heap_info(_capabilities):
    return [(0, 0, 0, 0)]


def getaddrinfo(host, port, *_):
    return [(2, 1, 0, "", (host, port))]


class socket:
    """The board's end of a connection; `packets` counts what boards have sent."""

    packets = 0

    def __init__(self, *_):
        self._traffic = None
        self._answers = []
        self._next_header = bytearray(6)

    def close(self, *_):
        pass

    setblocking = connect = setsockopt = close

    def write(self, data):
        packet_start = 0
        while packet_start < len(data):
            body_start, size = packet_start + 2, data[packet_start + 1]
            if size > 127:
                body_start, size = body_start + 1, size & 127 | data[body_start] << 7
            self._acknowledge_packet(data[packet_start : body_start + size], body_start - packet_start)
            packet_start = body_start + size
        return len(data)

    def _acknowledge_packet(self, data, offset):
        # offset: where the packet's body begins
        kind = data[0] >> 4
        socket.packets += kind != 12
        if kind == 1:
            self._answers.append(b"\x20\x02\0\0")
        elif kind == 8:
            packet_id = data[offset : offset + 2]
            offset += 2
            topic_count = 0
            while offset < len(data):
                topic_count += 1
                offset += 3 + (data[offset] << 8 | data[offset + 1])
            self._answers.append(struct.pack("BB", 0x90, 2 + topic_count) + packet_id + bytes(topic_count))
            self._traffic = open("traffic", "rb")
            self._read_next_header()
        elif kind == 12:
            self._answers.append(b"\xd0\0")
        elif data[0] & 6:
            offset += 2 + (data[offset] << 8 | data[offset + 1])
            self._answers.append(b"\x40\x02" + data[offset : offset + 2])

    def _read_next_header(self):
        # Reads the next packet's header. If there is none, pretends that one is due at the one-hour mark.
        if self._traffic.readinto(self._next_header) < 6:
            self._next_header[:] = struct.pack("<IH", 3600000, 0)

    def readinto(self, buf):
        if self._answers:
            data = self._answers.pop(0)
            buf[: len(data)] = data
            return len(data)
        if self._traffic is None:
            return None
        due_ms, size = struct.unpack("<IH", self._next_header)
        if due_ms > now_ms() or size > len(buf):
            return None
        self._traffic.readinto(buf[:size])
        self._read_next_header()
        return size

    def wait_ms(self):
        """How long until there is something to read."""
        if self._answers:
            return 1
        if self._traffic is None:
            return 1000
        return max(1, struct.unpack("<I", self._next_header)[0] - now_ms())


class poll:
    """Advances time until the socket has a packet, by at least a millisecond so that the clock never stalls."""

    stream = None

    def register(self, stream, events):
        self.stream = stream
        self.events = events

    modify = register

    def unregister(self, stream):
        self.stream = None

    def ipoll(self, wait_ms):
        stream = self.stream
        due_ms = wait_ms + 1 if stream is None else 0 if self.events == POLLOUT else stream.wait_ms()
        clock.sleep_ms(max(1, min(wait_ms, due_ms)))
        return ((stream, self.events),) if due_ms <= wait_ms else ()


def start():
    """Starts the board that config.json describes."""
    global board
    from brownout_node import startup

    with open("config.json", encoding="utf-8") as file:
        document = json.load(file)
    board = startup.boot(document, Port())


def work(until_ms):
    while now_ms() < until_ms:
        board.poll()


sys.modules["time"] = clock
for name in ("_thread", "esp32", "machine", "network", "select", "socket"):
    sys.modules[name] = sys.modules["surroundings"]
