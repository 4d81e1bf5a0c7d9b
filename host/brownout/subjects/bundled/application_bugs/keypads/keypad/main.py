"""The keypads of three doors share one entry code. Type "code 1234" at any of them, and the others follow, over UDP.

Each change has a version: a count, and the name of the keypad where it was made. The highest version wins.
A keypad offers its code to each of the others until that one has confirmed it.
"""

import asyncio
import json
import os
import select
import socket
import sys

import network

PORT = 4210
OFFER_MS = 500


def load():
    try:
        with open("code.json") as file:
            count, author, code = json.load(file)
    except OSError:
        return (0, ""), "0000"
    return (count, author), code


class Keypad:
    def __init__(self, name, addresses):
        self.name = name
        self.peers = {peer: address for peer, address in addresses.items() if peer != name}
        self.version, self.code = load()
        self.confirmed = {}  # the version that each peer has last confirmed
        self.link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.link.bind(socket.getaddrinfo("0.0.0.0", PORT)[0][-1])
        self.link.setblocking(False)

    def change(self, version, code):
        with open("code.new", "w") as file:
            json.dump([version[0], version[1], code], file)
        os.rename("code.new", "code.json")
        self.version, self.code = version, code

    def send(self, peer, kind, version, code=None):
        try:
            address = socket.getaddrinfo(self.peers[peer], PORT)[0][-1]
            self.link.sendto(json.dumps([kind, self.name, version, code]).encode(), address)
        except OSError as error:
            print("not sent:", error)

    def receive(self, kind, peer, version, code):
        version = tuple(version)
        if kind == "offer":
            if version > self.version:
                self.change(version, code)
            self.send(peer, "confirm", version)
        elif kind == "confirm":
            self.confirmed[peer] = version

    async def listen(self):
        while True:
            try:
                data, _ = self.link.recvfrom(200)
            except OSError:
                await asyncio.sleep_ms(100)
            else:
                self.receive(*json.loads(data))

    async def offer(self):
        while True:
            for peer in self.peers:
                if self.confirmed.get(peer) != self.version:
                    self.send(peer, "offer", self.version, self.code)
            await asyncio.sleep_ms(OFFER_MS)

    async def read_console(self):
        console = select.poll()
        console.register(sys.stdin, select.POLLIN)
        while True:
            while console.poll(0):
                words = sys.stdin.readline().split()
                if len(words) == 2 and words[0] == "code" and len(words[1]) <= 12:
                    self.change((self.version[0] + 1, self.name), words[1])
            await asyncio.sleep_ms(200)


async def main():
    await asyncio.gather(keypad.listen(), keypad.offer(), keypad.read_console(), show())


async def show():
    while True:
        print("door opens with", keypad.code)
        await asyncio.sleep(1)


with open("settings.json") as file:
    settings = json.load(file)
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("house", "example")  # an ESP32 rejoins by itself
keypad = Keypad(settings["name"], settings["addresses"])
asyncio.run(main())
