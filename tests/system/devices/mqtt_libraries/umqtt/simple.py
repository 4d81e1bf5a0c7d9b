"""A stub of umqtt.simple, which the tests cannot download. It has the calls and the pitfalls that the example meets."""

import socket


class MQTTException(Exception):
    pass


def encode_text(text):
    return bytes([0, len(text)]) + text.encode()


class MQTTClient:
    def __init__(self, client_id, server, port=1883, user=None, password=None, keepalive=0, ssl=None):
        self.port, self.login, self.ssl = port, encode_text(user) + encode_text(password) if user else b"", ssl
        self.client_id, self.server, self.keepalive = client_id, server, keepalive
        self.sock = self.callback = None

    def set_callback(self, callback):
        self.callback = callback

    def connect(self, timeout=None):
        self.sock = socket.socket()
        self.sock.settimeout(timeout)
        self.sock.connect(socket.getaddrinfo(self.server, self.port)[0][-1])
        if self.ssl:
            self.sock = self.ssl.wrap_socket(self.sock, server_hostname=self.server)
        header = encode_text("MQTT") + bytes([4, 0xC2 if self.login else 2, 0, self.keepalive])
        self._send(0x10, header + encode_text(self.client_id) + self.login)
        if self.sock.read(4) != b"\x20\2\0\0":
            raise MQTTException("the login was refused")

    def subscribe(self, topic):
        self._send(0x82, b"\0\1" + encode_text(topic) + b"\0")

    def publish(self, topic, text):
        self._send(0x30, encode_text(topic) + text.encode())

    def ping(self):
        self._send(0xC0, b"")

    def check_msg(self):
        """Handles one packet, if there is one. Like the library, it leaves the socket without a timeout."""
        self.sock.setblocking(False)
        kind = self.sock.read(1)
        self.sock.setblocking(True)
        if kind is None:
            return
        if not kind:
            raise OSError(-1)
        length = self.sock.read(1)[0]
        if length >= 128:
            length += 128 * (self.sock.read(1)[0] - 1)
        body = self.sock.read(length) if length else b""
        if kind[0] & 0xF0 == 0x30:
            topic_end = 2 + body[1]
            self.callback(body[2:topic_end], body[topic_end:])

    def _send(self, kind, body):
        size = len(body)
        self.sock.write(bytes([kind, size] if size < 128 else [kind, size & 127 | 128, size >> 7]) + body)
