"""Draws small MicroPython devices, each with one planted failure or none, and the outage that shows it."""

from __future__ import annotations

import random
from typing import NamedTuple

MQTT_DEVICE = r"""
import machine, network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
while not wlan.isconnected():
    time.sleep(0.5)
NAME = machine.unique_id().hex().encode()

def text(data):
    return bytes((0, len(data))) + data

def send(kind, body):
    link.write(bytes((kind, len(body))) + body)

def publish(topic, payload):
    send(0x30, text(topic) + payload)

def poll():
    while True:
        link.setblocking(False)
        kind = link.read(1)
        link.settimeout(3)
        if kind is None:
            return None
        if not kind:
            raise OSError("closed")
        body = link.read(link.read(1)[0])
        if kind[0] >> 4 == 3:
            return body[2 + body[1]:]

logins = turn = 0
due = time.time() + {delay_s}
while True:
    link = socket.socket()
    try:
        link.settimeout(3)
        link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
        send(0x10, text(b"MQTT") + b"\4\2\0\0" + text(NAME))
        if link.read(4) != b"\x20\2\0\0":
            raise OSError("refused")
        logins += 1
        if {subscribes}:
            send(0x82, b"\0\1" + text(b"shed/set") + b"\0")
        while True:
            turn += 1
            message = poll()
            if message == b"own":
                message = poll()
            if message and {listens}:
                {reaction}
            if time.time() >= due and {reports}:
                due = time.time() + {period_s}
                {report}
            {chatter}
            time.sleep({sleep_s})
    except OSError:
        link.close()
        {after_error}
    time.sleep(1 + NAME[-1] % 7 / 5)
"""
REACTIONS = {
    "nothing": "pass",
    "echo": "print('got', b'shed/set', message)",
    "echo on a topic": "publish(b'shed/done', message)",
    "error": "print('unknown command')",
    "error on a topic": "publish(b'shed/log', b'error: bad value')",
    "answer": "publish(b'shed/position', b'40')",
    "answer in a line": "print('moved')",
    "answer on the topic of its reports": "publish(b'attic/degrees', b'21')",
    "answer on the topic of the question": "publish(b'shed/set', b'own')",
}
REPORTS = {
    "none": "pass",
    "topic": "publish(b'attic/degrees', b'21')",
    "topic that it listens to": "publish(b'shed/set', b'own')",
    "line": "print('measured', turn)",
    "list": "print('queue', *range(100, 102 + turn % 5 + logins * 3))",
}
ONLY_AT_FIRST = "logins == 1"
MQTT_FAILURES = {
    "stops reporting": {"reports": ONLY_AT_FIRST},
    "subscribes once": {"subscribes": ONLY_AT_FIRST},
    "stops answering": {"listens": ONLY_AT_FIRST},
    "gives up": {"after_error": "while logins: time.sleep(5)"},
    "crashes": {"after_error": "assert not logins"},
}

PEER = """
import network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
while not wlan.isconnected():
    time.sleep(0.5)
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
link.bind(("0.0.0.0", 4000))
link.setblocking(False)
address = wlan.ifconfig()[0]
number = int(address.split(".")[3])
me, silent_for, dropped, shown = {name}, {{}}, set(), None
for turn in range(10**9):
    try:
        link.sendto(me.encode(), ("255.255.255.255", 4000))
        while True:
            sender = link.recvfrom(32)[0].decode()
            if sender != me and {takes_back}:
                silent_for[sender] = 0
    except OSError:
        pass
    for peer in list(silent_for):
        silent_for[peer] += 1
        if silent_for[peer] > {patience}:
            dropped.add(peer)
            del silent_for[peer]
    peers = sorted([me] + list(silent_for))
    {chatter}
    if {is_due}:
        shown = peers
        print({list_text})
    time.sleep(1)
"""
NAMES = ("address", "str(number)", "'node%d' % number", "('anna', 'ben', 'cleo')[number % 3]")
LIST_TEXTS = (
    "'peers', *peers",
    "'members:', ', '.join(peers)",
    "'mesh=' + ','.join(peers)",
    "'known nodes', peers",
    "'t=%d' % turn, 'neighbours:', *peers",
    "'group of', len(peers), 'is', peers",
)


class Device(NamedTuple):
    """failure: empty if it is sound."""

    source: str
    failure: str
    outage: str
    habits: str
    board_count: int = 1


def draw_device(seed: int) -> Device:
    rng = random.Random(seed)
    is_broken = seed % 2 == 1
    return _draw_peer(rng, is_broken) if seed % 10 in (3, 8) else _draw_mqtt_device(rng, is_broken)


def _draw_mqtt_device(rng: random.Random, is_broken: bool) -> Device:
    reaction, report = rng.choice([*REACTIONS]), rng.choice(["none", "topic", *REPORTS])
    period_s = rng.choice([2, 7, 30, 60, 200])
    habits = {
        "period_s": period_s,
        "delay_s": rng.choice([0, 0, period_s]),
        "sleep_s": rng.choice([1, 2, min(period_s, 60)]),
        "chatter": "print('tick')" if "topic" in report and rng.random() < 0.3 else "pass",
    }
    # Several boards have the same topics. Such a topic shows none of them at work, so its end would not be noticed.
    board_count = 2 if report in ("line", "list") and "topic" not in reaction and rng.random() < 0.3 else 1

    failures = ["subscribes once", "gives up", "crashes"]
    failures += ["stops reporting"] * 4 * (report != "none")
    failures += ["stops answering"] * 2 * (reaction in ("echo", "echo on a topic") and "listens" not in report)
    failure = rng.choice(failures) if is_broken else ""
    sound = {"subscribes": True, "listens": True, "reports": True, "after_error": "pass"}
    source = MQTT_DEVICE.format(
        **sound | MQTT_FAILURES.get(failure, {}), **habits, reaction=REACTIONS[reaction], report=REPORTS[report]
    )
    outage = "broker restart" if failure else rng.choice(["broker restart", "power cut", "login refused"])
    return Device(source, failure, outage, f"reaction: {reaction}; report: {report}; {habits}", board_count)


def _draw_peer(rng: random.Random, is_broken: bool) -> Device:
    habits = {
        "name": rng.choice(NAMES),
        "list_text": rng.choice(LIST_TEXTS),
        "patience": rng.choice([3, 5, 8]),
        "chatter": rng.choice(["pass", "print('tick')", "print('uptime', turn)"]),
        "is_due": rng.choice(["True", "turn % 3 == 0", "peers != shown"]),
    }
    source = PEER.format(**habits, takes_back="sender not in dropped" if is_broken else True)
    outage = "split" if is_broken else rng.choice(["split", "split", "power cut"])
    return Device(source, "never takes a peer back" if is_broken else "", outage, str(habits), board_count=3)
