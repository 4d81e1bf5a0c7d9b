"""A register whose boards refuse writes for a while after they have found their peers again.

That time is `settle_ms`, plus `backoff_percent` of the time for which the board was alone. With `serves_alone`, a board
takes writes during the fault, so that the only outage is the one after the heal.
"""

from hashlib import sha256

from . import codec, schema

BEAT, SET = 200, 200
MESSAGES = ((BEAT, "settling_beat", "version:u writer:u"),)
OPERATIONS = ((SET, "set", {"needs": "none", "value": None}),)
OPTIONS = "settle_ms:0:0:60000 backoff_percent:0:0:1000 serves_alone:0:0:1"
ABOUT = {"same": True}
ALONE_AFTER_MS = 200


class Settling:
    kinds = (BEAT,)
    operations = (SET,)

    def __init__(self, node, stored):
        self.node = node
        self.options = node.config.options_of("settling", OPTIONS)
        self.row = (0, 0)
        self.heard_ms = None
        self.ready_ms = 0

    def on_tick(self):
        self.node.send(schema.ALL, BEAT, self.row)

    def find_alone_ms(self):
        return 0 if self.heard_ms is None else self.node.now_ms - self.heard_ms

    def on_message(self, source, kind, fields):
        alone_ms = self.find_alone_ms()
        if alone_ms > ALONE_AFTER_MS:
            backoff_ms = alone_ms * self.options["backoff_percent"] // 100
            self.ready_ms = self.node.now_ms + self.options["settle_ms"] + backoff_ms
        self.heard_ms = self.node.now_ms
        self.merge(tuple(fields))

    def on_command(self, client, request, operation, key, value, expected):
        has_company = self.options["serves_alone"] or self.find_alone_ms() <= ALONE_AFTER_MS
        is_ready = has_company and self.node.now_ms >= self.ready_ms
        if is_ready:
            self.merge((self.row[0] + 1, self.node.board))
        self.node.reply(client, request, schema.OK if is_ready else schema.BUSY, None, 0)

    def merge(self, row):
        if row > self.row:
            self.row = row
            self.node.holds("row", *row)

    def digest(self):
        return sha256(codec.pack("uu", self.row)).digest()[:8]


PROTOCOL = Settling
