"""stalling: one value, which any board takes by itself, except while known_stalls.py makes that board stall."""

from hashlib import sha256

from . import codec, schema

SAY = 230
MESSAGES = ((SAY, "stalling_say", "value:v stamp:u writer:u"),)
OPERATIONS = ((SAY, "stalling_set"),)
ABOUT = {"same": True}
KEY = 0x30000 + SAY
SAY_PERIOD_MS, QUEUE_PERIOD_MS = 250, 10


class Stalling:
    kinds = (SAY,)
    operations = (SAY,)

    def __init__(self, node, stored):
        self.node = node
        self.manner = ""  # "queue", "ignore" or "refuse" during a stall
        self.queue = []
        packed = stored.get(KEY)
        self.kept = (None, 0, 0) if packed is None else codec.unpack("vuu", packed)
        node.holds("value", self.kept[1], self.kept[2])
        node.set_timer("say", 1, self.say)

    def on_command(self, client, request, operation, key, value, expected):
        if self.manner == "refuse":
            self.node.reply(client, request, schema.REFUSED, None, 0)
        elif self.manner != "ignore":
            self.queue.append((client, request, value))
            self.work_off_queue()

    def work_off_queue(self):
        if self.manner:
            self.node.set_timer("queue", QUEUE_PERIOD_MS, self.work_off_queue)
            return
        for client, request, value in self.queue:
            self.node.reply(client, request, schema.OK, value, 0)
        if self.queue:
            self.keep((self.queue[-1][2], self.node.clock.now(), self.node.board))
        self.queue = []

    def on_message(self, source, kind, fields):
        if self.node.clock.observe(fields[1]) and fields[1:] > self.kept[1:]:
            self.keep(fields)

    def say(self):
        self.node.send(schema.ALL, SAY, self.kept)
        self.node.set_timer("say", SAY_PERIOD_MS, self.say)

    def keep(self, kept):
        self.kept = kept
        self.node.persist(KEY, codec.pack("vuu", kept))
        self.node.holds("value", kept[1], kept[2])

    def digest(self):
        return sha256(codec.pack("vuu", self.kept)).digest()[:8]


PROTOCOL = Stalling
