"""Irrigation controllers share a weak pump, so only one valve may be open. They take turns over ESP-NOW."""

import json
import os
import random
import time

import espnow
import lease
import machine
import network

with open("settings.json") as file:
    settings = json.load(file)
name = settings["name"]
if settings["flawed"] and "booted" in os.listdir():
    machine.Pin(26, machine.Pin.OUT)  # without a value, the pin goes low
    print("flaw: the relay clicks")
    time.sleep_ms(500)
open("booted", "w").close()
relay = machine.Pin(26, machine.Pin.OUT, value=1)  # it switches on at a low level

EVERYBODY = b"\xff" * 6
network.WLAN(network.STA_IF).active(True)
radio = espnow.ESPNow()
radio.active(True)
radio.add_peer(EVERYBODY)
water = lease.Lease(name, settings["boards"], lambda *fields: radio.send(EVERYBODY, json.dumps((name,) + fields)))
shown_ms = time.ticks_ms()
while True:
    if message := radio.recv(50)[1]:
        water.receive(*json.loads(message))
    if water.is_held() and not lease.holder:
        lease.holder = name
        relay.off()
        print("watering zone" + name[1:])
    elif lease.holder and not water.is_held():
        relay.on()
        lease.holder = None
    if water.is_free() and random.random() < 0.1:
        water.ask()
    if time.ticks_diff(time.ticks_ms(), shown_ms) > 500:
        shown_ms = time.ticks_ms()
        print("soil dry")
