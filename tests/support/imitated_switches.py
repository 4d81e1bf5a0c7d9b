"""An imitation of the device behind each power driver. It does what its sources say, also with numbers that it lacks.

Plugs are asked by the real curl. For the others, the imitation takes the place of the tool, and reads its arguments.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

MANY = range(65536)  # for a device that takes any number


@dataclass
class Device:
    """orders: each (outlet, on) that it has carried out. on_order: called after each."""

    outlets: range
    orders: list[tuple[int | str, bool]] = field(default_factory=list)
    on_order: Callable[[], None] = lambda: None

    def is_on(self, outlet: int) -> bool:
        return next((on for number, on in reversed(self.orders) if number == outlet), True)

    def switch(self, outlet: int | str, on: bool) -> None:
        self.orders.append((outlet, on))
        self.on_order()


def answer_command(device: Device, argv: Sequence[str]) -> str:
    if argv[2:]:
        device.switch(int(argv[1]), argv[2] == "on")
    return "on" if device.is_on(int(argv[1])) else "off"


def answer_gpioset(device: Device, argv: Sequence[str]) -> str:
    line, _, level = argv[-1].partition("=")
    if level:
        device.switch(int(line), level == "1")
    return f"{line}={device.is_on(int(line)):d}"


def answer_labgrid(device: Device, argv: Sequence[str]) -> str:
    if argv[-1] != "?":
        device.switch(int(argv[-2]), argv[-1] == "1")
    return f"{device.is_on(int(argv[-2])):d}"


def answer_ppk2(device: Device, argv: Sequence[str]) -> str:
    if argv[4:5] in (["on"], ["off"]):
        device.switch(1, argv[4] == "on")
    return json.dumps({"on": device.is_on(1), "millivolts": 3300, "microamperes": 20000})


def answer_sigrok(device: Device, argv: Sequence[str]) -> str:
    channel = int(match[1]) if (match := re.match(r"channel_group=(\d+)", argv[-1])) else 1
    for argument in argv:
        if argument.endswith(("enabled=on", "enabled=off")):
            device.switch(channel, argument.endswith("on"))
    return "true\n3.3\n0.02\n" if device.is_on(channel) else "false\n0.0\n0.0\n"


def answer_uhubctl(device: Device, argv: Sequence[str]) -> str:
    if "-p" not in argv:
        return ""
    port = int(argv[argv.index("-p") + 1])
    if "-a" in argv:
        device.switch(port, argv[-1] == "on")
    status = "0100 power" if device.is_on(port) else "0000 off"
    return f"Current status for hub 1-1 [2109:2817, USB 2.10, 14 ports, ppps]\n  Port {port}: {status}\n"


def answer_usbrelay(device: Device, argv: Sequence[str]) -> str:
    for relay, value in re.findall(r"_(\d+)=(\d)", " ".join(argv)):
        for outlet in {0: ["its name"], 9: device.outlets}.get(int(relay), [int(relay)]):
            device.switch(outlet, value == "1")
    return "".join(f"BRLY1_{number}={device.is_on(number):d}\n" for number in device.outlets)


def answer_pdudaemon(device: Device, request: Sequence[str]) -> str:
    url = urlsplit(request[0])
    device.switch(int(parse_qs(url.query)["port"][0]), url.path.endswith("/on"))
    return "OK - accepted request"


def answer_shelly(device: Device, request: Sequence[str]) -> str:
    query = parse_qs(urlsplit(request[0]).query)
    outlet = int(query["id"][0])
    if "on" in query:
        device.switch(outlet, query["on"] == ["true"])
    return json.dumps({"id": outlet, "output": device.is_on(outlet)})


def answer_tasmota(device: Device, request: Sequence[str]) -> str:
    command, _, word = parse_qs(urlsplit(request[0]).query)["cmnd"][0].upper().partition(" ")
    number = int(command.removeprefix("POWER"))
    chosen = [number] if number else device.outlets
    for outlet in chosen if word else ():
        device.switch(outlet, word == "ON")
    return json.dumps({f"POWER{outlet}": "ON" if device.is_on(outlet) else "OFF" for outlet in chosen})


@dataclass(frozen=True)
class Imitation:
    """keys: of its [power] table, in which ADDRESS stands for the server of a device that is asked over HTTP."""

    answer: Callable[[Device, Sequence[str]], str]
    outlets: range
    keys: str

    @property
    def uses_http(self) -> bool:
        return "ADDRESS" in self.keys


COMMANDS = 'on = ["x", "{outlet}", "on"]\noff = ["x", "{outlet}", "off"]\nstate = ["x", "{outlet}"]'
IMITATIONS = {
    "command": [Imitation(answer_command, MANY, f'device = "rack"\n{COMMANDS}')],
    "gpioset": [Imitation(answer_gpioset, MANY, 'device = "gpiochip0"')],
    "labgrid": [
        Imitation(answer_labgrid, MANY[1:], 'device = "pdu"\nbackend = "rpm1521"'),
        Imitation(answer_labgrid, MANY, 'device = "pdu"\nbackend = "tplink"'),
    ],
    "pdudaemon": [Imitation(answer_pdudaemon, MANY, 'device = "pdu01"\nurl = "http://ADDRESS"')],
    "ppk2": [Imitation(answer_ppk2, range(1, 2), 'device = "kit"')],
    "shelly": [Imitation(answer_shelly, MANY, 'device = "ADDRESS"')],
    "sigrok": [
        Imitation(answer_sigrok, range(1, 2), 'device = "supply"'),
        Imitation(answer_sigrok, MANY[1:], 'device = "supply"\nchannels = true'),
    ],
    "tasmota": [Imitation(answer_tasmota, range(1, 33), 'device = "ADDRESS"')],
    "uhubctl": [Imitation(answer_uhubctl, range(1, 15), 'device = "1"')],
    "usbrelay": [Imitation(answer_usbrelay, range(1, 9), 'device = "BRLY1"')],
}


@contextmanager
def serve_http(answer: Callable[[str], tuple[int, str]]) -> Iterator[str]:
    """Yields its address on loopback. answer: the path of a request -> the status and the text of the answer."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            status, text = answer(self.path)
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

        def log_message(self, format: str, *arguments: object) -> None:
            """Nobody reads it."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
