"""A valve that reports each second, and takes commands. The file `habit` names how it differs from the plain one."""

import socket
import time

import network

with open("habit") as file:
    HABIT = file.read()
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")


def send(link, first_byte, body):
    link.write(bytes((first_byte, len(body))) + body)


def receive(link, checks_length=True):
    head = link.read(2)
    if checks_length and len(head) < 2:
        raise OSError("closed")
    return link.read(head[1])


def subscribe(link, topic):
    send(link, 0x82, b"\0\1\0" + bytes((len(topic),)) + topic + b"\0")
    receive(link, HABIT != "trusts the SUBACK")


def serve(link, is_first):
    keeps_session = HABIT in ("keeps its session", "trusts its session")
    link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
    send(link, 0x10, b"\0\4MQTT\4" + (b"\0" if keeps_session else b"\2") + b"\0\4\0\5valve")
    has_session = receive(link, HABIT != "trusts the CONNACK")[0]
    if is_first or not (has_session or HABIT in ("subscribes once", "trusts its session")):
        subscribe(link, b"valve/open")
    if is_first and HABIT == "unsubscribes":
        subscribe(link, b"valve/setup")
        send(link, 0xA2, b"\0\1\0\x0bvalve/setup")
        receive(link)
    while True:
        send(link, 0x32, b"\0\x0bvalve/state\0\1ok")
        receive(link, HABIT != "trusts the PUBACK")
        yield


is_first = True
while True:
    link = socket.socket()
    link.settimeout(3)
    try:
        for _ in serve(link, is_first):
            is_first = False
            time.sleep(1)
    except OSError:
        link.close()
        time.sleep(1)
