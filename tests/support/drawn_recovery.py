"""A counter for each board, in five ways. Each flawed way reports by itself when its flaw comes into play.

A write is broadcast once, and a beat repeats all counts. A flaw that delays repairs is in play once a neighbour's beats
have shown for more than the deadline, without a gap, that this board lacks one and the same update.
"""

from hashlib import sha256

from . import codec, schema

WRITE, BEAT, FLAW = 241, 242, 241
MESSAGES = (
    (WRITE, "drawn_write", "key:u before:u after:u"),
    (BEAT, "drawn_beat", "number:u hears:u counts:[uu]16"),
)
EVENTS = ((FLAW, "drawn_flaw", "peer:u"),)
OPERATIONS = ((241, "drawn_add", {"means": "add"}), (242, "drawn_total", {"means": "read"}))
ABOUT = {"same": True}
OPTIONS = "way:0:0:4 period_ms:200:10:60000 deadline_ms:2000:1:60000"
SOUND, READINGS, FORGETS, WAITS_FOR_LULL, NEVER_REPAIRS = range(5)
LULL_MS, READING_MS, MARGIN_MS = 700, 110, 300
_JOURNAL = 0x30000 + WRITE
_ROWS = "[uu]16"


class DrawnRecovery:
    kinds = (WRITE, BEAT)
    operations = (241, 242)

    def __init__(self, node, stored):
        self.node, self.options = node, node.config.options_of("drawn_recovery", OPTIONS)
        self.way = self.options["way"]
        packed = stored.get(_JOURNAL)
        self.counts = {} if packed is None else dict(codec.unpack(_ROWS, packed)[0])
        for key in sorted(self.counts):
            node.holds(key, self.counts[key])
        self.written_ms = self.beat_count = 0
        self.true_count = int(bytes(stored.get(_JOURNAL + 1) or b"0").decode())
        self.last_beats = {}  # peer -> (its number, when it came)
        self.lacking = {}  # peer -> (since when, the key, the count)
        node.set_timer("beat", 13 * node.board, self._beat)
        if self.way == READINGS:
            self._read_sensor()

    def _read_sensor(self):
        self._keep(self.node.board, self.counts.get(self.node.board, 0) + 1)
        self.node.set_timer("reading", READING_MS, self._read_sensor)

    def _beat(self):
        node, period_ms = self.node, self.options["period_ms"]
        self.beat_count += 1
        hears = sum(1 << peer for peer, (_, at_ms) in self.last_beats.items() if node.now_ms - at_ms < 2 * period_ms)
        node.send(schema.ALL, BEAT, (self.beat_count, hears, self._rows()))
        node.set_timer("beat", period_ms, self._beat)

    def on_command(self, client, request, operation, key, value, expected):
        if operation == 241:
            self._add(int(value) if value and value.isdigit() else 1)
        self.node.reply(client, request, schema.OK, str(sum(self.counts.values())), 0)

    def _add(self, amount):
        node = self.node
        # Without repairs there is one register for all, so that any later write hides a missed one.
        key = 0 if self.way == NEVER_REPAIRS else node.board
        before = self.counts.get(key, 0)
        after = node.clock.now() * 8 + node.board if self.way == NEVER_REPAIRS else before + amount
        self._keep(key, after)
        self.written_ms = node.now_ms
        if self.way == FORGETS:
            # Only to report the flaw, it keeps the count that it should have begun with.
            if before < self.true_count:
                node.emit(FLAW, (node.board,))
            self.true_count = after
            node.persist(_JOURNAL + 1, str(after).encode())
        node.send(schema.ALL, WRITE, (key, before, after))

    def on_message(self, source, kind, fields):
        if kind == BEAT:
            self._on_beat(source, *fields)
            return
        key, before, after = fields
        self.written_ms = self.node.now_ms
        if self.way == NEVER_REPAIRS:
            self.node.clock.observe(after // 8)
        if self.way != WAITS_FOR_LULL or before == self.counts.get(key, 0):
            self._keep(key, after)

    def _on_beat(self, source, number, hears, rows):
        node = self.node
        is_busy = self.way == WAITS_FOR_LULL and node.now_ms - self.written_ms < LULL_MS
        if self.way != NEVER_REPAIRS and not is_busy:
            for key, count in rows:
                self._keep(key, count)
        self._watch_lag(source, number, hears, rows)

    def _watch_lag(self, source, number, hears, rows):
        node = self.node
        last_number, last_ms = self.last_beats.get(source, (0, 0))
        self.last_beats[source] = number, node.now_ms
        is_unbroken = number == last_number + 1 and node.now_ms - last_ms < 2 * self.options["period_ms"]
        since_ms, key, count = self.lacking.pop(source, (0, 0, 0))
        is_still_lacking = dict(rows).get(key, 0) >= count > self.counts.get(key, 0)
        if is_unbroken and is_still_lacking and hears >> node.board & 1:
            self.lacking[source] = since_ms, key, count
            if node.now_ms - since_ms > self.options["deadline_ms"] + MARGIN_MS:
                node.emit(FLAW, (source,))
            return
        for key, count in rows:
            if count > self.counts.get(key, 0):
                self.lacking[source] = node.now_ms, key, count

    def _keep(self, key, count):
        if count <= self.counts.get(key, 0):
            return
        self.counts[key] = count
        if self.way != FORGETS:
            self.node.persist(_JOURNAL, codec.pack(_ROWS, (self._rows(),)))
        self.node.holds(key, count)

    def _rows(self):
        return [(key, self.counts[key]) for key in sorted(self.counts)]

    def digest(self):
        return sha256(codec.pack(_ROWS, (self._rows(),))).digest()[:8]


PROTOCOL = DrawnRecovery
