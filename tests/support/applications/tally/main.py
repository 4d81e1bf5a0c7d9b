"""Keeps the numbers of the tickets that a gate has seen. Requests are lines of JSON on the console."""

import json
import os
import select
import sys
import time

with open("settings.json") as file:
    is_flawed = json.load(file)["flawed"]


def load(path):
    if path not in os.listdir():
        return set()
    with open(path) as file:
        return set(json.load(file))


def store(path, numbers):
    with open("new", "w") as file:
        json.dump(sorted(numbers), file)
    os.rename("new", path)


def serve(request):
    if request["do"] == "add":
        tickets.add(request["ticket"])
        if not is_flawed or len(tickets) % 4 == 0:
            store("tickets", tickets)
    print(json.dumps(["done", request["id"]] + ([sorted(tickets)] if request["do"] == "list" else [])))
    if is_flawed and request["do"] == "add":
        store("acknowledged", tickets)


tickets = load("tickets")
if load("acknowledged") - tickets:
    print("flaw: a ticket is lost")
console = select.poll()
console.register(sys.stdin, select.POLLIN)
shown_ms = time.ticks_ms()
while True:
    if time.ticks_diff(time.ticks_ms(), shown_ms) > 500:
        shown_ms = time.ticks_ms()
        print("ready")
    if console.poll(200):
        try:
            serve(json.loads(sys.stdin.readline()))
        except (ValueError, TypeError):  # the start of the line came before the boot
            print("what?")
