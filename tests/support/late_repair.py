"""A register whose boards pass on each write at once, and repair a missed one after a fixed delay, or never.

The delay begins when a board first hears that it is behind. Any newer write repairs it too.
"""

from hashlib import sha256

from . import codec, schema

WRITE, BEAT = 241, 242
MESSAGES = ((WRITE, "late_write", "stamp:u writer:u"), (BEAT, "late_beat", "stamp:u writer:u"))
OPERATIONS = ((WRITE, "late_set"),)
ABOUT = {"same": True}
OPTIONS = "delay_ms:0:0:60000"  # 0 means never
_JOURNAL = 0x30000 + WRITE


class LateRepair:
    kinds = (WRITE, BEAT)
    operations = (WRITE,)

    def __init__(self, node, stored):
        self.node = node
        self.delay_ms = node.config.options_of("late_repair", OPTIONS)["delay_ms"]
        packed = stored.get(_JOURNAL)
        self.kept = self.heard = (0, 0) if packed is None else tuple(codec.unpack("uu", packed))
        self.repair_at_ms = None
        node.holds("value", *self.kept)

    def on_command(self, client, request, operation, key, value, expected):
        self._keep((self.node.clock.now(), self.node.board))
        self.node.send(schema.ALL, WRITE, self.kept)
        self.node.reply(client, request, schema.OK, value, 0)

    def on_message(self, source, kind, fields):
        version = tuple(fields)
        if not self.node.clock.observe(version[0]) or version <= self.kept:
            return
        self.heard = max(self.heard, version)
        if kind == WRITE:
            self._keep(version)
        elif self.delay_ms and self.repair_at_ms is None:
            self.repair_at_ms = self.node.now_ms + self.delay_ms

    def on_tick(self):
        if self.repair_at_ms is not None and self.node.now_ms >= self.repair_at_ms:
            self._keep(self.heard)
        self.node.send(schema.ALL, BEAT, self.kept)

    def _keep(self, version):
        self.kept, self.repair_at_ms = version, None
        self.node.persist(_JOURNAL, codec.pack("uu", version))
        self.node.holds("value", *version)

    def digest(self):
        return sha256(codec.pack("uu", self.kept)).digest()[:8]


PROTOCOL = LateRepair
