"""Runs a few lines of MicroPython on the boards of a virtual lab, and reads what they say."""

from __future__ import annotations

import contextlib
import json
import os
import select
import textwrap

from virtual_lab_helpers import TIMEOUT_S, start_lab

PRELUDE = """\
import errno, gc, json, machine, network, os, socket, sys, time
wlan = network.WLAN(network.STA_IF)
def say(*values):
    print("said", json.dumps(values))
def wait_for(condition):
    while not condition():
        time.sleep_ms(5)
def join():
    wlan.active(True)
    wlan.connect("home", "example")
    wait_for(wlan.isconnected)
def log_in(host="broker.example", port=1883, module=socket):
    link = module.socket()
    link.connect(module.getaddrinfo(host, port)[0][-1])
    link.write(b"\\x10\\x0d\\0\\4MQTT\\4\\2\\0\\0\\0\\1a")
    assert link.read(4) == b"\\x20\\2\\0\\0"
    return link
def error_of(function, *arguments):
    try:
        function(*arguments)
    except (OSError, AttributeError) as error:
        return error.args[0]
"""


OBEY = """
def plain(value):
    if isinstance(value, (bytes, bytearray)):
        return value.decode() if all(32 <= byte < 127 for byte in value) else value.hex()
    if isinstance(value, (list, tuple)):
        return [plain(entry) for entry in value]
    return value if value is None or isinstance(value, (bool, int, str)) else "an object"
while True:
    try:
        say(plain(eval(sys.stdin.readline().strip() or sys.stdin.readline().strip())))
    except Exception as error:
        say(plain(error.args[0] if len(error.args) == 1 else error.args))
"""


class Board:
    def __init__(self, lab, name, stack):
        self.lab, self.name, self.lines = lab, name, []
        self._stack = stack
        self.switch("on")

    def switch(self, state):
        self.lab.labctl_json("power", state, self.name)
        if state == "on":  # not by pyserial, which drops what is there already
            self._console = os.open(self.lab.serial_port(self.name), os.O_RDWR | os.O_NOCTTY)
            self._stack.callback(os.close, self._console)

    def _read_line(self):
        line = b""
        while not line.endswith(b"\n"):
            assert select.select([self._console], [], [], TIMEOUT_S)[0], "\n".join(self.lines)
            line += os.read(self._console, 1)
        return line.decode().strip()

    def ask(self, source):
        """For a program that ends with OBEY: returns the value of an expression, or the first argument of its error."""
        self.tell(source)
        return self.next_said()[0]

    def tell(self, source):
        os.write(self._console, source.encode() + b"\n")

    def next_said(self):
        while not (line := self._read_line()).startswith("said "):
            self.lines.append(line)
            assert "Ctrl-D" not in line and "help()" not in line, "\n".join(self.lines)
        return json.loads(line[5:])


@contextlib.contextmanager
def run_program(folder, source, *names, **options):
    (folder / "app").mkdir(exist_ok=True)
    (folder / "app" / "main.py").write_text(PRELUDE + textwrap.dedent(source))
    options |= {"program": str(folder / "app"), "foreign": True, "lossless_consoles": True}
    with start_lab(folder / "lab", *(names or ["b1"]), **options) as lab, contextlib.ExitStack() as stack:
        yield [Board(lab, name, stack) for name in names or ["b1"]]
