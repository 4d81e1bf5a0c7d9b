"""Pump controllers. The lowest board that is heard runs the pump, and all boards keep the newest schedule."""

from hashlib import sha256

from . import codec, schema

BEAT = TOOK_OVER = SET = 242
MESSAGES = ((BEAT, "pump_beat", "number:u writer:u schedule:v"),)
EVENTS = ((TOOK_OVER, "took_over", "number:u"),)
OPERATIONS = ((SET, "set_schedule"),)
ABOUT = {"same": True, "leads": "took_over"}
BEAT_MS, SILENCE_MS = 200, 1000
_JOURNAL = 0x30000 + BEAT


class Pumps:
    kinds = (BEAT,)
    operations = (SET,)

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(_JOURNAL)
        self.kept = (0, 0, None) if packed is None else tuple(codec.unpack("uuv", packed))
        self.leads = False
        node.holds("schedule", *self.kept[:2])
        node.set_timer("beat", BEAT_MS, self._beat)
        self._yield()

    def _beat(self):
        self.node.send(schema.ALL, BEAT, self.kept)
        self.node.set_timer("beat", BEAT_MS, self._beat)

    def _yield(self):
        self.leads = False
        self.node.set_timer("silence", SILENCE_MS, self._take_over)

    def _take_over(self):
        self.leads = True
        self.node.emit(TOOK_OVER, self.kept[:1])

    def _keep(self, kept):
        self.kept = kept
        self.node.persist(_JOURNAL, codec.pack("uuv", kept))
        self.node.holds("schedule", *kept[:2])

    def on_command(self, client, request, operation, key, value, expected):
        self._keep((self.kept[0] + 1, self.node.board, value))
        self.node.reply(client, request, schema.OK, value, 0)

    def on_message(self, source, kind, fields):
        if source < self.node.board:
            self._yield()
        if tuple(fields[:2]) > self.kept[:2]:
            self._keep(tuple(fields))

    def observe(self):
        return {"leads": self.leads, "version": self.kept[:2]}

    def digest(self):
        return sha256(codec.pack("uuv", self.kept)).digest()[:8]


PROTOCOL = Pumps
