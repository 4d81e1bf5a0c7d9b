"""As much of MQTT 3.1.1 as the shop needs: QoS 0, and a new connection whenever the broker falls silent."""

import select
import socket
import time

PING_MS, SILENCE_MS = 1000, 3000


def field(text):
    return len(text).to_bytes(2, "big") + text.encode()


def packet(head, body):
    size = len(body)
    return bytes((head, size) if size < 128 else (head, size & 127 | 128, size >> 7)) + body


class Broker:
    def __init__(self, settings, topics):
        self.settings, self.topics, self.stream = settings, topics, None

    def connect(self):
        self.stream = socket.socket()
        self.stream.settimeout(1)
        self.stream.connect(socket.getaddrinfo(self.settings["host"], self.settings["port"])[0][-1])
        self.stream.write(packet(0x10, b"\0\4MQTT\4\2\0\5" + field(self.settings["name"])))
        if self.read(4) != b"\x20\2\0\0":
            raise OSError("refused")
        self.stream.write(packet(0x82, b"\0\1" + b"".join(field(topic) + b"\0" for topic in self.topics)))
        self.poll = select.poll()
        self.poll.register(self.stream, select.POLLIN)
        self.heard_ms = self.pinged_ms = time.ticks_ms()

    def close(self):
        self.stream.close()
        self.stream = None

    def read(self, count):
        data = self.stream.read(count) if count else b""
        if data is None or len(data) < count:
            raise OSError("closed")
        return data

    def publish(self, topic, text):
        try:
            if self.stream:
                self.stream.write(packet(0x30, field(topic) + text.encode()))
        except OSError:
            self.close()

    def receive(self, timeout_ms):
        """A topic and a text, or None."""
        try:
            if not self.stream:
                self.connect()
            return self.take_packet() if self.poll.poll(timeout_ms) else self.keep_alive()
        except OSError:
            self.close()
            time.sleep_ms(400)
            return None

    def take_packet(self):
        head, size = self.read(2)
        body = self.read(size if size < 128 else size - 128 + 128 * self.read(1)[0])
        self.heard_ms = time.ticks_ms()
        self.keep_alive()
        return (body[2 : 2 + body[1]].decode(), body[2 + body[1] :].decode()) if head >> 4 == 3 else None

    def keep_alive(self):
        if time.ticks_diff(time.ticks_ms(), self.heard_ms) > SILENCE_MS:
            raise OSError("silent")
        if time.ticks_diff(time.ticks_ms(), self.pinged_ms) > PING_MS:
            self.pinged_ms = time.ticks_ms()
            self.stream.write(b"\xc0\0")
