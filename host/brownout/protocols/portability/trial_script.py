# mypy: ignore-errors
"""Runs a small cluster without any clock, and prints what its boards do. It runs on both CPython and MicroPython.

trial.py starts it in a folder that has the firmware's core, the user's protocols and scenario.json, with these keys:

    configs    each board's config.json
    requests   [operation, key, value, expected] for each client request; the boards take them in turn
    files      the names of the user's protocols
    compared   those of them whose digests are compared
    steps      optional: after how many steps to stop

Messages arrive at the next tick. After two thirds of the time each board loses power once. Each line of output is
`step BOARD WHAT`, `effect WHAT`, `value PLACE VALUE` (see `note`), or `error`, which a traceback follows.
"""

import builtins
import json
import sys
import time
from binascii import hexlify

if __name__ == "__main__":
    sys.path.insert(0, ".")

from brownout_node import core
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.node import Node

DURATION_MS = 15000
MAX_REAL_S = 4  # a protocol that computes much gets a shorter trial
MAX_TICKS = 600
MAX_MESSAGES = 1500  # before the first power cut, and as many after it
MAX_NOTED_ITEMS = 40
MARK = "\x01"  # begins each line of this script, unlike those that a protocol prints


class Journal:
    condition = schema.JOURNAL_VALID

    def __init__(self, config):
        self.records = {schema.JOURNAL_GENESIS: codec.pack("uu", (config["cluster"], config["board"]))}

    def get(self, key):
        return self.records.get(key)

    def keys(self, low, high):
        return sorted([key for key in self.records if low <= key < high])


def say(*words):
    print(MARK + " ".join([str(word) for word in words]))


def describe(value, depth=0):
    """A text that is the same on both interpreters if the values are. It is empty for objects."""
    if value is None or isinstance(value, (bool, int)):
        return str(value) if not value or abs(value) < 1 << 200 else "large"
    if isinstance(value, float):
        return "%.5e" % value
    if isinstance(value, (str, bytes, bytearray)):
        return hexlify(value[:200].encode() if isinstance(value, str) else value[:200]).decode() + "."
    if not isinstance(value, (tuple, list, dict, set, frozenset)) or depth > 2 or len(value) > MAX_NOTED_ITEMS:
        return ""
    parts = [describe(item, depth + 1) for item in (value.items() if isinstance(value, dict) else value)]
    return "(" + ",".join(parts if isinstance(value, (tuple, list)) else sorted(parts)) + ")"


def note(place, value):
    """An instrumented protocol passes the value of each expression through this."""
    text = describe(value)
    if text:
        say("value", place, text)
    return value


def note_each(place, values):
    for value in values:
        yield note(place, value)


class Board:
    def __init__(self, scenario, config):
        self.scenario, self.config = scenario, config
        self.number, self.journal = config["board"], Journal(config)

    def begin_step(self, what):
        self.scenario["steps"] = self.scenario.get("steps", -1) - 1
        if self.scenario["steps"] == -1:
            sys.exit()
        say("step", self.number, what)

    def boot(self, now_ms, outbox, what):
        self.begin_step(what)
        for name in self.scenario["files"]:  # each boot has its own modules
            sys.modules.pop("brownout_node.core." + name, None)
            if hasattr(core, name):
                delattr(core, name)
        self.booted_ms = now_ms
        self.node = Node(Config(self.config), self.journal, ("", "", bytes(8), ""))
        self.finish_step(outbox)

    def step(self, outbox, what, method, arguments, now_ms):
        self.begin_step(what)
        method(*(tuple(arguments) + (now_ms - self.booted_ms,)))
        self.finish_step(outbox)

    def finish_step(self, outbox):
        records, messages, events = self.node.take_ready() or ((), (), ())
        for key, value in records:
            say("effect stores", key, value and hexlify(value).decode())
            if value is None:
                self.journal.records.pop(key, None)
            else:
                self.journal.records[key] = bytes(value)
        for target, data in messages:
            say("effect sends", target, hexlify(data).decode())
            outbox.append((self.number, target, data))
        for data in events:
            say("effect reports", hexlify(data).decode())
        for name in self.scenario["compared"]:
            say("effect digests", hexlify(bytes(self.node.protocol(name).digest())).decode())


def run_cluster(scenario):
    boards = [Board(scenario, config) for config in scenario["configs"]]
    requests, outbox, message_count = scenario["requests"], [], 0
    for board in boards:
        board.boot(0, outbox, "boot")
    for board in boards:
        if "brownout_start" in board.node.config.options:
            board.begin_step("start")
            board.node.hooks.start()
            board.finish_step(outbox)
    tick_ms = boards[0].node.config.tick_ms
    tick_count = max(4 * len(boards), min(MAX_TICKS, DURATION_MS // tick_ms))
    first_cut = 2 * tick_count // 3
    deadline_s = time.time() + MAX_REAL_S
    for tick in range(1, tick_count):
        if time.time() > deadline_s and scenario["steps"] < 0:
            break
        now_ms, inbox, outbox = tick * tick_ms, outbox, []
        if first_cut <= tick < first_cut + len(boards):
            boards[tick - first_cut].boot(now_ms, outbox, "restart")
            message_count = 0
        for source, target, data in inbox:
            for board in boards:
                is_addressed = target in (board.number, schema.ALL) or (
                    target == schema.VOTERS and board.node.config.is_voter
                )
                if is_addressed and board.number != source and message_count < MAX_MESSAGES:
                    message_count += 1
                    board.step(outbox, "message", board.node.receive, (source, data), now_ms)
        # The requests are spread evenly over the ticks.
        for index in range((tick - 1) * len(requests) // tick_count, tick * len(requests) // tick_count):
            board, request = boards[index % len(boards)], [schema.FIRST_CLIENT + index, 1] + requests[index]
            board.step(outbox, "request", board.node.command, request, now_ms)
        for board in boards:
            board.step(outbox, "tick", board.node.tick, (), now_ms)


def main():
    builtins.brownout_note, builtins.brownout_note_each = note, note_each
    with open("scenario.json", encoding="utf-8") as file:
        scenario = json.load(file)
    try:
        run_cluster(scenario)
    except BaseException as error:  # a protocol may also end itself
        say("error")
        if hasattr(sys, "print_exception"):
            sys.print_exception(error)


if __name__ == "__main__":
    main()
