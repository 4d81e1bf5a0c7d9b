"""roster: a map from keys to texts that every board may change, spread by deltas with acknowledgements.

For each key the entry with the highest (version, writer) wins. A removed key stays as an entry without a value.
A board numbers the changes to its own copy, whoever wrote them. It sends each neighbour the oldest changes that this
has not confirmed, a few at a time, until it has confirmed them all.
"""

from hashlib import sha256

from . import codec, schema

DELTA, CONFIRM = 210, 211
KEPT, WROTE = 210, 211
SET, REMOVE = 210, 211
MESSAGES = (
    (DELTA, "roster_delta", "upto:u rows:[kuuv]4"),
    (CONFIRM, "roster_confirm", "upto:u"),
)
EVENTS = (
    (KEPT, "roster_kept", "key:k version:u writer:u value:v"),
    (WROTE, "roster_wrote", "client:u request:u key:k version:u"),
)
OPERATIONS = ((SET, "roster_set", {"weight": 3}), (REMOVE, "roster_remove", {"weight": 1, "value": None}))
ABOUT = {"same": True}
OPTIONS = "period_ms:200:10:60000"
_JOURNAL = 0x32000  # one record for each key, from here on
_RECORD = "ukuuv"  # change, key, version, writer, value
_ROW = "kuuv"
_ROWS_IN_DELTA = 4
_EMPTY = (0, 0, None)  # version, writer, value


class Roster:
    kinds = (DELTA, CONFIRM)
    operations = (SET, REMOVE)

    def __init__(self, node, stored):
        self.node = node
        self.period_ms = node.config.options_of("roster", OPTIONS)["period_ms"]
        self.entries = {}
        self.changed = {}  # for each key, the number of its last change
        self.slots = {}
        self.last_change = 0
        self.next_slot = 0
        self.confirmed = {}  # for each neighbour; after a boot, everything is sent again
        self._load(stored)
        node.set_timer("gossip", self.period_ms, self._gossip)

    def _load(self, stored):
        slot = 0
        while stored.get(_JOURNAL + slot) is not None:
            change, key, version, writer, value = codec.unpack(_RECORD, stored.get(_JOURNAL + slot))
            self.entries[key] = (version, writer, value)
            self.changed[key] = change
            self.slots[key] = slot
            self.last_change = max(self.last_change, change)
            self._report(key)
            slot += 1
        self.next_slot = slot

    def on_command(self, client, request, operation, key, value, expected):
        version = self.entries.get(key, _EMPTY)[0] + 1
        self._keep(key, (version, self.node.board, value if operation == SET else None))
        self.node.emit(WROTE, (client, request, key, version))
        self.node.reply(client, request, schema.OK, None, 0)
        for neighbour in self.node.neighbours():
            self._send_delta(neighbour)

    def on_message(self, source, kind, fields):
        if kind == DELTA:
            self._on_delta(source, fields[0], fields[1])
        else:
            self._on_confirm(source, fields[0])

    def _on_delta(self, source, upto, rows):
        for key, version, writer, value in rows:
            known = self.entries.get(key, _EMPTY)
            if (version, writer) > (known[0], known[1]):
                self._keep(key, (version, writer, value))
        self.node.send(source, CONFIRM, (upto,))

    def _on_confirm(self, source, upto):
        if upto > self.confirmed.get(source, 0):
            self.confirmed[source] = upto
            self._send_delta(source)

    def _gossip(self):
        for neighbour in self.node.neighbours():
            self._send_delta(neighbour)
        self.node.set_timer("gossip", self.period_ms, self._gossip)

    def _send_delta(self, neighbour):
        confirmed = self.confirmed.get(neighbour, 0)
        keys = [key for key in sorted(self.changed) if self.changed[key] > confirmed]
        if not keys:
            return
        keys.sort(key=lambda key: self.changed[key])
        keys = keys[:_ROWS_IN_DELTA]
        upto = max([self.changed[key] for key in keys])
        self.node.send(neighbour, DELTA, (upto, [(key,) + self.entries[key] for key in keys]))

    def _keep(self, key, entry):
        if key not in self.slots:
            self.slots[key] = self.next_slot
            self.next_slot += 1
        self.last_change += 1
        self.entries[key] = entry
        self.changed[key] = self.last_change
        self.node.persist(_JOURNAL + self.slots[key], codec.pack(_RECORD, (self.last_change, key) + entry))
        self._report(key)

    def _report(self, key):
        version, writer, value = self.entries[key]
        self.node.emit(KEPT, (key, version, writer, value))
        self.node.holds(key, version, writer)

    def digest(self):
        rows = [codec.pack(_ROW, (key,) + self.entries[key]) for key in sorted(self.entries)]
        return sha256(b"".join(rows)).digest()[:8]


PROTOCOL = Roster
