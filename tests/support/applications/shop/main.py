"""Keeps the prices of a shop on several boards. Clients and boards all talk over MQTT."""

import json
import os
import time

from broker import Broker
from register import Register

with open("settings.json") as file:
    settings = json.load(file)
name = settings["name"]
broker = Broker(settings, ["shop/%s/ask" % name, "peers/%s/+" % name, "peers/all/+"])


class Shell:
    note = staticmethod(print)

    def now_ms(self):
        return time.time_ns() // 1_000_000

    def send(self, board, message):
        broker.publish("peers/%s/%s" % (board, name), json.dumps(message))

    def answer(self, request, status, value):
        broker.publish("shop/%s/done" % name, " ".join(word for word in (request, status, value) if word))

    def store(self, values):
        with open("prices.new", "w") as file:
            json.dump(values, file)
        os.rename("prices.new", "prices")


shell, has_restarted = Shell(), "prices" in os.listdir()
if not has_restarted:
    shell.store({})
with open("prices") as file:
    register = Register(shell, settings, json.load(file), has_restarted)
for _ in range(settings["join_s"] * has_restarted):  # it works, but has not joined yet
    print("open")
    time.sleep(1)
shown_ms = 0
while True:
    if shell.now_ms() - shown_ms > 1000:
        shown_ms = shell.now_ms()
        print("open")
    if message := broker.receive(100):
        topic, text = message
        if topic.startswith("shop"):
            register.ask(*(text.split() + [None])[:4])
        elif topic.split("/")[2] != name:
            register.receive(topic.split("/")[2], json.loads(text))
    register.tick()
