"""Boards send each new number once, and compare numbers after a boot. So the wire must never fail."""

from . import codec, schema

BEAT = 200
MESSAGES = ((BEAT, "relay_beat", "number:u"),)
OPERATIONS = ((200, "raise", {"value": None}),)
ABOUT = {"progress_needs": "all"}
BEAT_MS = 100
NUMBER = 0x30000


class Relay:
    kinds = (BEAT,)
    operations = (200,)

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(NUMBER)
        self.number = 0 if packed is None else codec.unpack("u", packed)[0]
        node.set_timer("compare", BEAT_MS, self._beat)

    def observe(self):
        return {"number": self.number}

    def _beat(self):
        self.node.send(schema.ALL, BEAT, (self.number,))

    def _take(self, number):
        self.number = number
        self.node.persist(NUMBER, codec.pack("u", (number,)))

    def on_command(self, client, request, operation, key, value, expected):
        self._take(self.number + 1)
        self._beat()
        self.node.reply(client, request, schema.OK, None, 0)

    def on_message(self, source, kind, fields):
        if fields[0] > self.number:
            self._take(fields[0])
        elif fields[0] < self.number:
            self._beat()


PROTOCOL = Relay
