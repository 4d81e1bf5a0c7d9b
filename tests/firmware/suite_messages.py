# mypy: ignore-errors
"""Runs on MicroPython: three or four real boards with one suite of protocols and busy clients, at 5 % loss.

All are on one heap, so what any of them keeps shows. Their journals are in files, as on a board. With `mirror` boards
write and read counters, sets and registers of a few keys; before the heap is measured all sets are emptied, since what
clients put there does not count. With `sampling` they ask for values of every key at once, of which each takes 200
equal polls, and of keys for which there is no room. With `hand_over` they also trip and reset breakers, and ask boards
to hand over. Usage: suite_messages.py FIRMWARE COUNT EVERY SUITE. Prints (what is loaded, boards, heap, commands,
counts, milliseconds): the heap in use after a collection at every EVERY messages, when none is on its way; what clients
asked; how many messages of each kind were received.
"""

import gc
import sys
import time

FIRMWARE, COUNT, EVERY, NAME = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4]
sys.path.insert(0, FIRMWARE)

from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.node import Node
from brownout_node.core.prng import Prng
from brownout_node.core.step import step
from brownout_node.ports.unix import FileRegion
from brownout_node.storage.journal import Journal, format_genesis

BOARDS = (1, 2, 3, 4) if NAME == "byzantine" else (1, 2, 3)
CLUSTER = 7
BLOCKS = 32
LOST_OF = 20
COLLECT_MS = 500
KEYS = 40  # of sampling: fewer than clients may wait for, so that all are taken up at once
ADD, REMOVE = 153, 154  # of mirror
CHOOSE = 144  # of sampling
ELEMENTS = 9
FIRST_COMMANDS = 120
LOG = (schema.PUT, schema.GET, schema.CAS)
# What is loaded, options, how many keys clients name, the operations that they draw from.
SUITES = {
    "mirror": (["membership", "mirror"], {}, 6, tuple(range(152, 159))),
    "sampling": (["membership", "sampling"], {"sampling": {"keys": KEYS, "beta": 200}}, KEYS + 8, (CHOOSE, 145)),
    "byzantine": (["adversary", "byzantine"], {}, 8, (96, 97)),
    "commit": (["membership", "vote", "commit"], {"commit": {"non_blocking": 1}}, 12, (120, 120, 121)),
    "work": (["membership", "work"], {"work": {"bits": 6, "hashes": 4, "interval_ms": 300}}, 8, (136,)),
    "recovery": (["lifeguard", "gossip", "vote", "recovery"], {}, 24, LOG + (schema.WRITE,)),
    "hand_over": (["membership", "vote", "breaker", "hand_over"], {}, 24, LOG * 20 + (160, 161, 161, 192)),
}
LOADED, OPTIONS, ASKED_KEYS, OPERATIONS = SUITES[NAME]


class Cluster:
    def __init__(self):
        self.random = Prng(1, 0, 0, "clients")
        self.now_ms = 0
        self.received = 0
        self.commands = 0
        self.calm = False
        self.counts = {}
        self.queue = []  # (source, target, data)
        self.journals = {}
        self.nodes = {}
        roster = [[board, "b%d" % board, 1] for board in BOARDS]
        for board in BOARDS:
            region = FileRegion("journal%d.bin" % board, BLOCKS)
            format_genesis(region, CLUSTER, board)
            self.journals[board] = Journal(region)
            self.journals[board].open()
            document = {"cluster": CLUSTER, "board": board, "bed": "t", "seed": 1, "roster": roster}
            document["protocols"] = LOADED
            document["options"] = OPTIONS
            pairs = [(other, 100 * min(board, other) + max(board, other)) for other in BOARDS if other != board]
            document["keys"] = [[other, str(10**63 + pair)] for other, pair in pairs]
            self.nodes[board] = Node(Config(document), self.journals[board], ("bench", "0", b"\0" * 8, "power"), 5)
            self.work(board)
        self.heap = [0] * (COUNT // EVERY)  # all at once, so that noting does not show in what is noted
        self.noted = 0
        self.fill()

    def fill(self):
        # As much as there is room for, at once: tables keep the size that they have once had.
        if NAME == "mirror":
            for number in range(120):  # the last 72 before anybody hears of them: more than one board would take
                self.command(BOARDS[number % 3], ADD, number % 6, number)
                if number < 48:
                    self.deliver()
        elif NAME == "sampling":
            for key in range(KEYS):
                self.command(BOARDS[key % 3], CHOOSE, key, key % ELEMENTS)
        else:
            for _ in range(FIRST_COMMANDS):
                self.ask(BOARDS[self.random.below(len(BOARDS))])
        self.deliver()
        gc.collect()

    def work(self, board):
        def send(to, data):
            for target in BOARDS:
                if target != board and to in (target, schema.ALL, schema.VOTERS):
                    if self.calm or not self.random.chance(1, LOST_OF):
                        self.queue.append((board, target, data))

        step(self.nodes[board], self.journals[board], send, len)

    def deliver(self):
        while self.queue:
            source, target, data = self.queue.pop(0)
            kind = codec.decode_message(data)[4]
            self.counts[kind] = self.counts.get(kind, 0) + 1
            self.received += 1
            self.nodes[target].receive(source, data, self.now_ms)
            self.work(target)

    def ask(self, board):
        operation = OPERATIONS[self.random.below(len(OPERATIONS))]
        value = self.random.below(ELEMENTS)
        if NAME == "commit":
            value = "k%d:1" % value  # a transfer's
        self.command(board, operation, self.random.below(ASKED_KEYS), value)

    def command(self, board, operation, key, value):
        self.commands += 1
        client = 1000 + self.random.below(24)
        self.nodes[board].command(client, self.commands, operation, "k%d" % key, str(value), None, self.now_ms)
        self.work(board)

    def tick(self):
        self.now_ms += 50
        for board in BOARDS:
            if not self.calm:
                self.ask(board)
            self.nodes[board].tick(self.now_ms)
            self.work(board)
            self.deliver()
            self.journals[board].maintain()

    def agree(self):
        return len({self.nodes[board].protocol(NAME).digest() for board in BOARDS}) == 1

    def settle(self):
        # Nothing is lost now, so all boards come to hold the same, and then nothing in their sets.
        self.calm = True
        for pass_ in range(2):
            for _ in range(400):
                if self.agree():
                    break
                self.tick()
            assert self.agree(), "boards do not come to hold the same"
            if pass_ == 0:
                for key in range(ASKED_KEYS):
                    for value in self.nodes[1].protocol(NAME).members("k%d" % key):
                        self.command(1, REMOVE, key, value)
                        self.deliver()
        self.calm = False

    def turn(self):
        self.tick()
        if self.now_ms % COLLECT_MS == 0:
            gc.collect()  # as boards do, before there is no room left
        if self.received >= (self.noted + 1) * EVERY:
            if NAME == "mirror":
                self.settle()
            self.queue = []  # it keeps the size that it once had
            gc.collect()
            heap = gc.mem_alloc()
            while self.noted < len(self.heap) and self.received >= (self.noted + 1) * EVERY:
                self.heap[self.noted] = heap
                self.noted += 1


def main():
    began = time.ticks_ms()
    cluster = Cluster()
    while cluster.received < COUNT:
        cluster.turn()
    kinds = sorted(cluster.counts.items())
    print((LOADED, len(BOARDS), cluster.heap, cluster.commands, kinds, time.ticks_diff(time.ticks_ms(), began)))


main()
