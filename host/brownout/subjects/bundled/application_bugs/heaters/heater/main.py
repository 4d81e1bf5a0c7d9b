"""Three heaters hang on one fuse, which carries only one of them. They take turns, over ESP-NOW.

One board is also the referee, and lends the fuse to one heater at a time. A loan ends by itself unless it is renewed.
"""

import json
import os
from time import ticks_diff, ticks_ms

import espnow
import machine
import network

TURN_MS, REST_MS, ASK_MS = 5000, 6000, 500
USE_MS = 3000  # a heater may use a loan for this long
LOAN_MS = 4000  # the referee keeps the fuse for it for this long
EVERYBODY = b"\xff" * 6


def since(then_ms):
    return ticks_diff(ticks_ms(), then_ms)


def count_boot():
    try:
        with open("boots") as file:
            boots = int(file.read()) + 1
    except OSError:
        boots = 1
    with open("boots.new", "w") as file:
        file.write(str(boots))
    os.rename("boots.new", "boots")
    return boots


class Referee:
    def __init__(self):
        self.holder = "unknown"  # a loan from before this boot may still be in use
        self.lent_ms = ticks_ms()
        self.newest = {}

    def tick(self):
        if self.holder and since(self.lent_ms) > LOAN_MS:
            self.holder = None

    def receive(self, kind, sender, stamp):
        if stamp <= self.newest.get(sender, (0, 0)):
            return
        self.newest[sender] = stamp
        if kind == "ask" and self.holder in (None, sender):
            self.holder, self.lent_ms = sender, ticks_ms()
            send("grant", sender, stamp)
        elif kind == "done" and self.holder == sender:
            self.holder = None


class Heater:
    def __init__(self):
        self.boots, self.count = count_boot(), 0
        self.asks = []  # the latest ones, each with its time
        self.loan_ms = self.turn_ms = self.rest_ms = None

    def next_stamp(self):
        self.count += 1
        return self.boots, self.count

    def granted(self, stamp):
        for asked, asked_ms in self.asks:
            if asked == stamp:
                self.loan_ms = asked_ms

    def end_turn(self):
        relay.off()
        self.asks = []
        self.loan_ms = self.turn_ms = None
        self.rest_ms = ticks_ms()
        send("done", name, self.next_stamp())

    def tick(self):
        if self.loan_ms is not None and since(self.loan_ms) > USE_MS:
            self.loan_ms = None
        relay.value(self.loan_ms is not None)
        if self.loan_ms is not None and self.turn_ms is None:
            self.turn_ms = ticks_ms()
        if self.turn_ms is not None and since(self.turn_ms) > TURN_MS:
            self.end_turn()
        if self.rest_ms is not None and since(self.rest_ms) > REST_MS:
            self.rest_ms = None
        if self.rest_ms is None and (not self.asks or since(self.asks[-1][1]) >= ASK_MS):
            stamp = self.next_stamp()
            self.asks = self.asks[-9:] + [(stamp, ticks_ms())]
            send("ask", name, stamp)


def send(kind, board, stamp):
    try:
        radio.send(EVERYBODY, json.dumps([kind, board, stamp]), False)
    except OSError as error:
        print("not sent:", error)
    receive(kind, board, stamp)  # a board does not hear its own broadcast


def receive(kind, board, stamp):
    if kind == "grant":
        if board == name:
            heater.granted(tuple(stamp))
    elif referee:
        referee.receive(kind, board, tuple(stamp))


relay = machine.Pin(26, machine.Pin.OUT, value=0)
with open("settings.json") as file:
    settings = json.load(file)
name = settings["name"]
network.WLAN(network.STA_IF).active(True)
radio = espnow.ESPNow()
radio.active(True)
radio.add_peer(EVERYBODY)
heater = Heater()
referee = Referee() if name == settings["referee"] else None
shown_ms = ticks_ms()
while True:
    if message := radio.recv(100)[1]:
        receive(*json.loads(message))
    if referee:
        referee.tick()
    heater.tick()
    if since(shown_ms) >= 1000:
        shown_ms = ticks_ms()
        print("heater", "on" if relay.value() else "off")
