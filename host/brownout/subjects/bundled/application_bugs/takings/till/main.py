"""Three tills add up the takings of a fair. One keeps the ledger, and the others pass their requests on to it.

A request is "ID add AMOUNT" or "ID read". A client that gets no answer may repeat it, at any till.
"""

import json
import os
from time import ticks_diff, ticks_ms

import network
from mqtt import Client

REMEMBERED = 120  # sales whose repetition is recognised: far more than a client's patience spans
JOURNAL_LINES = 16


class Ledger:
    """A summary, and a journal of the sales since then."""

    def __init__(self):
        self.total, self.recent, self.lines = 0, [], 0
        if "summary" in os.listdir():
            with open("summary") as file:
                self.total, self.recent = json.load(file)
        if "journal" in os.listdir():
            with open("journal") as file:
                for line in file:
                    request, amount = line.split()
                    if request not in self.recent:  # the power may have failed in summarise()
                        self.count(request, int(amount))
                    self.lines += 1

    def count(self, request, amount):
        self.total += amount
        self.recent.append(request)
        if len(self.recent) > REMEMBERED:
            self.recent.pop(0)

    def add(self, request, amount):
        if request in self.recent:
            return
        with open("journal", "a") as file:  # LittleFS keeps all of the line, or none
            file.write(f"{request} {amount}\n")
        self.count(request, amount)
        self.lines += 1
        if self.lines >= JOURNAL_LINES:
            self.summarise()

    def summarise(self):
        with open("summary.new", "w") as file:
            json.dump([self.total, self.recent], file)
        os.rename("summary.new", "summary")
        os.remove("journal")
        self.lines = 0


def serve(words):
    if words[0] == "via":
        till, words = words[1], words[2:]
    else:
        till = name
    if not ledger:
        client.publish(f"fair/{settings['keeper']}/ask", " ".join(["via", name] + words))
    elif words[1] == "add":
        ledger.add(words[0], int(words[2]))
        client.publish(f"fair/{till}/answer", f"{words[0]} ok")
    elif words[1] == "read":
        client.publish(f"fair/{till}/answer", f"{words[0]} ok {ledger.total}")


with open("settings.json") as file:
    settings = json.load(file)
name = settings["name"]
ledger = Ledger() if name == settings["keeper"] else None
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("fair", "example")  # an ESP32 rejoins by itself
client = Client(name, settings["host"], settings["port"], f"fair/{name}/ask")
shown_ms = ticks_ms()
while True:
    if message := client.receive(0.5):
        try:
            serve(message.split())
        except (IndexError, ValueError):
            print("not understood:", message)
    if ticks_diff(ticks_ms(), shown_ms) >= 1000:
        shown_ms = ticks_ms()
        print("till open")
