"""A lamp whose whole state is eight datagrams, which count only together. The sound one reads between them."""

import socket
import time

import machine
from board import IS_SOUND, join

colour = 0
last_parts = []


def list_parts(value):
    return [bytes([index, value]) for index in range(8)]


def broadcast(part):
    try:  # noqa: SIM105 - MicroPython has no contextlib
        link.sendto(part, ("255.255.255.255", 5000))
    except OSError:
        pass


def listen():
    global colour
    try:
        while True:
            part = link.recv(2)
            last_parts[:] = last_parts[-7:] + [part]
            if last_parts == list_parts(part[1]):
                colour = max(colour, part[1])
    except OSError:
        pass


def press(_pin):
    global colour
    colour += 1


join()
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.bind(("0.0.0.0", 5000))
link.setblocking(False)
machine.Pin(0, machine.Pin.IN).irq(press, machine.Pin.IRQ_FALLING)
while True:
    print("colour", colour)
    for part in list_parts(colour):
        broadcast(part)
        if IS_SOUND:
            time.sleep_ms(150)
            listen()
    if not IS_SOUND:
        time.sleep_ms(600)
        listen()
        time.sleep_ms(600)
