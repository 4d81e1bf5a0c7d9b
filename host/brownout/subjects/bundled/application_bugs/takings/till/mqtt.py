"""A tiny MQTT client: QoS 0, packets of under 128 bytes, and a new connection after any trouble."""

import select
import socket
from time import sleep_ms, ticks_diff, ticks_ms


def text(string):
    return bytes((0, len(string))) + string.encode()


class Client:
    def __init__(self, name, host, port, topic):
        self.name, self.host, self.port, self.topic = name, host, port, topic
        self.link = None

    def connect(self):
        self.link = socket.socket()
        self.link.settimeout(3)
        self.link.connect(socket.getaddrinfo(self.host, self.port)[0][-1])
        self.write(0x10, text("MQTT") + b"\4\2\0\12" + text(self.name))
        if self.read(4) != b"\x20\2\0\0":
            raise OSError("login refused")
        self.write(0x82, b"\0\1" + text(self.topic) + b"\0")
        self.heard_ms = self.pinged_ms = ticks_ms()

    def close(self):
        if self.link:
            self.link.close()
        self.link = None

    def write(self, kind, body):
        self.link.write(bytes((kind, len(body))) + body)

    def read(self, count):
        data = self.link.read(count) if count else b""
        if data is None or len(data) < count:
            raise OSError("closed")
        return data

    def publish(self, topic, message):
        try:
            if self.link:
                self.write(0x30, text(topic) + message.encode())
        except OSError:
            self.close()

    def receive(self, wait_s):
        """The text of the next message, or None."""
        try:
            if not self.link:
                self.connect()
            if ticks_diff(ticks_ms(), self.pinged_ms) > 2000:
                self.pinged_ms = ticks_ms()
                self.write(0xC0, b"")
            if select.select([self.link], [], [], wait_s)[0]:
                kind, size = self.read(2)
                body = self.read(size)
                self.heard_ms = ticks_ms()
                return body[2 + body[1] :].decode() if kind >> 4 == 3 else None
            if ticks_diff(ticks_ms(), self.heard_ms) > 6000:
                raise OSError("silent")
        except OSError:
            self.close()
            sleep_ms(500)
        return None
