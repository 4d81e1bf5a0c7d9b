"""Boards number their lives, and retire a peer's life once it is silent. So the wire must never fail."""

from . import codec, schema

BEAT = 200
MESSAGES = ((BEAT, "roll_beat", "life:u"),)
BEAT_MS = 100
LIFE = 0x30000


class Roll:
    kinds = (BEAT,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(LIFE)
        self.life = 1 if packed is None else codec.unpack("u", packed)[0] + 1
        node.persist(LIFE, codec.pack("u", (self.life,)))
        self.retired = []
        node.set_timer("beat", BEAT_MS, self._beat)

    def observe(self):
        return {"me": (self.node.board, self.life), "retired": list(self.retired)}

    def _beat(self):
        self.node.send(schema.ALL, BEAT, (self.life,))
        self.node.set_timer("beat", BEAT_MS, self._beat)

    def on_message(self, source, kind, fields):
        self.node.set_timer(source, 450, lambda: self.retired.append((source, fields[0])))


PROTOCOL = Roll
