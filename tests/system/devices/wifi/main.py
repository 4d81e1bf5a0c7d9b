"""A MicroPython device that waits for Wi-Fi. The board that settings.json names as `gives_up` waits only a second."""

import json
import random
import socket
import time

import network

with open("settings.json") as file:
    settings = json.load(file)
name = settings["name"].encode()
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "secret")
time.sleep(1)
is_in_portal = not wlan.isconnected() and settings.get("gives_up") == settings["name"]
topic = b"dev/" + name + b"/reading"
link = None
while True:
    print("measured 21")
    try:
        if link is None and wlan.isconnected() and not is_in_portal:
            link = socket.socket()
            link.settimeout(1)
            link.connect(socket.getaddrinfo(settings["host"], settings["port"])[0][-1])
            link.write(bytes((0x10, 12 + len(name))) + b"\0\4MQTT\4\2\0\0\0" + bytes((len(name),)) + name)
            link.read(4)
        if link is not None:
            link.write(bytes((0x30, len(topic) + 3, 0, len(topic))) + topic + b"1\xc0\0")
            if link.read(2) != b"\xd0\0":
                raise OSError("no answer to a ping")
    except OSError:
        link.close()
        link = None
    time.sleep_ms(random.randint(300, 700))
