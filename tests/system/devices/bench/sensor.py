"""A MicroPython sensor that logs in at a bench as docs/guides/bench.md says. settings.json may name a `bug` for it."""

import json
import random
import select
import socket
import ssl
import time

with open("settings.json") as file:
    settings = json.load(file)
name, bug = settings["name"], settings["bug"]
KEEP_ALIVE_S = 0 if bug == "keep-alive-0" else 6


def field(text):
    return len(text).to_bytes(2, "big") + text.encode()


class Connection:
    def __init__(self):
        self.socket = socket.socket()
        self.socket.settimeout(2)

    def log_in(self):
        self.socket.connect(socket.getaddrinfo(settings["host"], settings["port"])[0][-1])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_mode = ssl.CERT_NONE
        self.stream = context.wrap_socket(self.socket)
        self.send(0x10, b"\0\4MQTT\4\xc2\0" + bytes((KEEP_ALIVE_S,)) + field(name) * 2 + field(settings["password"]))
        if self.read(4) != b"\x20\2\0\0":
            raise OSError("refused")
        self.poll = select.poll()
        self.poll.register(self.stream, select.POLLIN)
        self.heard_ms = time.ticks_ms()

    def send(self, head, body=b""):
        self.stream.write(bytes((head, len(body))) + body)

    def read(self, count):
        data = self.stream.read(count) if count else b""
        if data is None or len(data) < count:
            raise OSError("closed")
        return data

    def exchange(self):
        self.send(0x30, field(f"dev/{name}/reading") + b"21")
        while self.poll.poll(0):
            head, length = self.read(2)
            body, self.heard_ms = self.read(length), time.ticks_ms()
            if head >> 4 == 3:
                self.send(0x30, field(f"dev/{name}/state") + body[2 + body[1] :])
        if KEEP_ALIVE_S:
            self.send(0xC0)
            if time.ticks_diff(time.ticks_ms(), self.heard_ms) > 1000 * KEEP_ALIVE_S:
                raise OSError("no answer to a ping")


connection, login_count, has_given_up = None, 0, False
print("sensor starts")
while True:
    try:
        if connection is None and not has_given_up:
            connection = Connection()
            connection.log_in()
            login_count += 1
            if login_count == 1 or bug != "subscribes-once":
                connection.send(0x82, b"\0\1" + field(f"dev/{name}/set") + b"\0")
        if connection is not None:
            connection.exchange()
    except OSError:
        connection.socket.close()
        connection, has_given_up = None, bug == "gives-up-at-boot" and not login_count
        time.sleep_ms(random.randint(0, 1000))
    time.sleep_ms(500)
