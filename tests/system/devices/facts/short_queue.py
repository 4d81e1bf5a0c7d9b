"""A lamp whose whole state is eight datagrams, of which the last has the colour. The sound one reads between them."""

import socket
import time

import machine
from board import IS_SOUND, join

colour = 0


def tell(value):
    try:  # noqa: SIM105 - MicroPython has no contextlib
        link.sendto(bytes([value]), ("255.255.255.255", 5000))
    except OSError:
        pass


def listen():
    global colour
    try:
        while True:
            colour = max(colour, link.recv(1)[0])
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
    for value in [0] * 7 + [colour]:
        tell(value)
        if IS_SOUND:
            time.sleep_ms(150)
            listen()
    if not IS_SOUND:
        time.sleep_ms(600)
        listen()
        time.sleep_ms(600)
