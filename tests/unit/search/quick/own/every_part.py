"""Uses each part of the protocol API, and puts all that it learns from them into its messages."""

from hashlib import sha256

from . import codec, schema

NEWS = 200
MESSAGES = ((NEWS, "part_news", "stamp:u count:u share:f heard:[uu]8 note:v"),)
EVENTS = ((200, "part_heard", "board:u"),)
OPERATIONS = ((200, "note", {"again": True}), (201, "peek", {"value": None}))
ABOUT = {"same": True}
_KEY = 0x30000
_heard = {}
_sent_count = 0


def _count_call(calls=[]):  # noqa: B006
    calls.append(1)
    return len(calls)


class EveryPart:
    kinds = (NEWS,)
    operations = (200, 201)
    tick_count = 0

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(_KEY)
        self.stamp, self.note = (0, None) if packed is None else codec.unpack("uv", packed)
        if node.has_started:
            self.on_start()

    def on_start(self):
        for peer in self.node.random("peers").sample(self.node.neighbours(), 1):
            self.node.set_timer("news", 70 + self.node.random("news").below(200), lambda to=peer: self._tell(to))

    def _tell(self, to):
        global _sent_count
        _sent_count += 1
        count = _sent_count + 100 * _count_call() + 10000 * EveryPart.tick_count + (self.node.boot << 30)
        rows = sorted(_heard.items())
        self.node.send(to, NEWS, (self.stamp, count, self.node.now_ms / 3, rows, self.note))
        self.on_start()

    def on_tick(self):
        EveryPart.tick_count += 1

    def on_reachable(self, board):
        self._tell(schema.VOTERS)

    def _keep(self, stamp, note):
        if (stamp, note or "") > (self.stamp, self.note or ""):
            self.stamp, self.note = stamp, note
            self.node.persist(_KEY, codec.pack("uv", (stamp, note)))
            self.node.holds("note", stamp)

    def on_message(self, source, kind, fields):
        _heard[source] = int(fields[2])
        self.node.clock.observe(fields[0])
        self.node.emit(200, (source,))
        self._keep(fields[0], fields[4])

    def on_command(self, client, request, operation, key, value, expected):
        if operation == 200:
            self._keep(self.node.clock.now(), value)
            self._tell(schema.ALL)
        is_busy = self.node.random("busy").below(4) == 0
        self.node.reply(client, request, schema.BUSY if is_busy and operation == 201 else schema.OK, self.note, 0)

    def digest(self):
        return sha256(codec.pack("uv", (self.stamp, self.note))).digest()[:8]


PROTOCOL = EveryPart
