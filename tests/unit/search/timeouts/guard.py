"""Each board stops for good if its peers' beats stay away for too long. A test sets the first four constants.

Every bug makes a board ignore a peer after some fault, and so stop although that peer works. A fault that is longer
than the timeout makes the sound protocol stop in just the same way.
"""

from . import schema

BUG = ""
WAITS_FOR = "each"
BEAT_MS = 100
TIMEOUT_MS = 900
BEAT, ECHO, CHATTER = 200, 201, 202
MESSAGES = ((BEAT, "guard_beat", "count:u"), (ECHO, "guard_echo", "count:u"), (CHATTER, "guard_chatter", "count:u"))


class Guard:
    kinds = (BEAT, ECHO, CHATTER)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.stopped, self.count = False, 0
        self.newest, self.ignored = {}, set()
        node.set_timer("beat", BEAT_MS, self._beat)

    def observe(self):
        return {"stopped": self.stopped}

    def _beat(self):
        self.count += 1
        if WAITS_FOR == "beat among chatter":
            self.node.send(schema.ALL, CHATTER, (self.count,))
        self.node.send(schema.ALL, BEAT, (self.count,))
        self.node.set_timer("beat", BEAT_MS, self._beat)

    def _stop(self):
        self.stopped = True

    def on_message(self, source, kind, fields):
        if kind == BEAT and WAITS_FOR == "echo":
            self.node.send(source, ECHO, fields)
        elif kind != CHATTER:
            self._hear(source, fields[0])

    def _hear(self, source, count):
        newest = self.newest.get(source, count - 1)
        self.newest[source] = count
        if (BUG == "restart" and count <= newest) or (BUG == "gap" and count > newest + 1):
            self._ignore(source)
        if BUG == "suspicion":
            self.node.set_timer(-source, 5 * BEAT_MS // 2, lambda: self._ignore(source))
        if source not in self.ignored and "all" not in self.ignored:
            self.node.set_timer(0 if WAITS_FOR == "any" else source, TIMEOUT_MS, self._stop)

    def _ignore(self, source):
        self.ignored.add("all" if WAITS_FOR == "any" else source)


PROTOCOL = Guard
