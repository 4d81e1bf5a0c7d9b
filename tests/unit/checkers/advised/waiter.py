"""A register on b1 that serves nobody while a peer has been silent for a certain time."""

from . import schema

STALLS_UNTIL_MS = 5000  # of a peer's silence
STALLS_ON_MS = 0  # after that peer is heard again
BEAT = 200
MESSAGES = ((BEAT, "waiter_beat", "count:u"),)


class Waiter:
    kinds = (BEAT,)
    operations = (schema.PUT, schema.GET)

    def __init__(self, node, stored):
        self.node, self.values, self.heard_ms, self.serves_from_ms = node, {}, {}, 0
        node.set_timer("beat", 0, self._beat)

    def _beat(self):
        self.node.send(schema.ALL, BEAT, (0,))
        self.node.set_timer("beat", 100, self._beat)
        if any(300 < self.node.now_ms - at_ms < STALLS_UNTIL_MS for at_ms in self.heard_ms.values()):
            self.serves_from_ms = self.node.now_ms + 150 + STALLS_ON_MS

    def on_message(self, source, kind, fields):
        self.heard_ms[source] = self.node.now_ms

    def on_command(self, client, request, operation, key, value, expected):
        if self.node.board != 1 or self.node.now_ms < self.serves_from_ms:
            self.node.reply(client, request, schema.REFUSED, None, 0)
            return
        if operation == schema.PUT:
            self.values[key] = value
        self.node.reply(client, request, schema.OK, self.values.get(key) if operation == schema.GET else None, 0)


PROTOCOL = Waiter
