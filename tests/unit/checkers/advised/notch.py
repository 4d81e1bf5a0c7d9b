"""A count that b1 raises and sends to all, once. Boards may store it, and may say at a boot that they hold it."""

from . import codec, schema

STORES = True
REPORTS_AT_BOOT = True
COUNT, JOURNAL_KEY = 200, 0x30000
MESSAGES = ((COUNT, "notch_count", "count:u"),)
OPERATIONS = ((200, "raise", {"value": None}),)
ABOUT = {"same": True}


class Notch:
    kinds = (COUNT,)
    operations = (200,)

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(JOURNAL_KEY)
        self.count = 0 if packed is None else codec.unpack("u", packed)[0]
        if self.count and REPORTS_AT_BOOT:
            node.holds("count", self.count)

    def _take(self, count):
        self.count = count
        if STORES:
            self.node.persist(JOURNAL_KEY, codec.pack("u", (count,)))
        self.node.holds("count", count)

    def on_tick(self):
        pass

    def on_message(self, source, kind, fields):
        self._take(max(self.count, fields[0]))

    def on_command(self, client, request, operation, key, value, expected):
        self._take(self.count + 1)
        self.node.send(schema.ALL, COUNT, (self.count,))
        self.node.reply(client, request, schema.OK, None, 0)

    def digest(self):
        return bytes((1, 0, 0, 0, 0, 0, 0, self.count))


PROTOCOL = Notch
