"""Active-active replication: every board writes counters, sets and registers without a vote, and all boards converge.

The types are CRDTs (Shapiro, Preguica, Baquero, Zawirski 2011) built on one store of dots. A dot (line, number)
identifies one update by one writer, and a row stores the result of that update:
- A counter has one row per writer, with the sums that it has added and subtracted. A later row replaces an earlier one.
- A set has one row per add. An add replaces the element's rows that it saw, and a remove drops them, so an add wins
  over a concurrent remove. There are no tombstones (Bieniusa et al. 2012): a dot that the version vector covers but
  that has no row was removed.
- A register has one row. The higher (stamp, line) wins.

Updates are broadcast at once, and applied in each writer's order without gaps. Missed updates are pulled: every sync
period a board sends its vector to a peer, which answers in pages. A page lists spans (line, last number covered, the
numbers that have rows) and the rows that are new to the asker. A local row that a span covers but omits is dropped.

Peers rely on this invariant: a board holds every row that its vector covers, unless the row was removed, or replaced by
one that the vector also covers. So an exchange is applied atomically, once it is complete. Because the peer's store can
change between pages, they are reread until they bring nothing new; any omitted row's replacement has then arrived.

A board that lost its journal writes on a new line, so that no dot is reused, and refuses writes until it has read a
complete store. A client's new row is refused once there are `rows` rows. Concurrent writes can exceed that limit, so
merges go up to twice as many, and a row that does not fit is not marked as seen.

It must not answer a client before the write is durable, and must not order the updates of different boards.
"""

import hashlib

from . import codec, const, schema

SYNC = 152
PAGE = 153
UPDATE = 154
INCREMENT = 152
ADD = 153
REMOVE = 154
ASSIGN = 155
COUNT = 156
MEMBERS = 157
RECALL = 158

# A row is (line, number, kind, key, value, a, b). In a counter, a and b are the sums added and subtracted; in a
# register, a is the stamp. A line is the writer's id in the low 10 bits and, above them, the boot in which it restarted
# its numbering. stamp is the sender's clock.
MESSAGES = (
    # Asks for all after (line, number) up to line `until`. lines: the asker's vector. digest: null when pulling back.
    (SYNC, "mirror_sync", "exchange:u line:u number:u until:u lines:[uu]40 digest:d"),
    # Covers everything up to line `reach` or, if that is 0, up to the end of the last span.
    (PAGE, "mirror_page", "exchange:u reach:u ready:o stamp:u rows:[uuukvuu]8 spans:[uu[u]64]16"),
    (UPDATE, "mirror_update", "rows:[uuukvuu]1 dropped:[uu]16"),
)
EVENTS = (
    (152, "incremented", "client:u request:u key:k amount:i line:u number:u added:u taken:u"),
    (153, "added", "client:u request:u key:k value:v line:u number:u"),
    # A set's row was dropped: by a remove or, if `replaced`, by an add of the same element.
    (154, "removed", "client:u request:u key:k value:v line:u number:u replaced:o"),
    (155, "assigned", "client:u request:u key:k value:v stamp:u line:u number:u"),
    (156, "mirrored", "type:u key:k value:v line:u number:u a:u b:u"),  # another board's update was merged
)
OPERATIONS = (
    # value: a decimal integer, which may be negative. The answer is the local total.
    (
        INCREMENT,
        "increment",
        {
            "value": "amount",
            "weight": 4,
            "again": False,
            "edges": ("0", "-1", "1152921504606846976", "-1152921504606846976"),
        },
    ),
    (ADD, "add", {"value": "element", "weight": 2, "again": False}),
    (REMOVE, "remove", {"value": "element", "again": False, "takes": True}),
    (ASSIGN, "assign", {"again": False}),
    (COUNT, "count", {"value": None, "closing": True}),
    # Answers with as many elements as fit; height is the total number.
    (MEMBERS, "members", {"value": None, "closing": True}),
    (RECALL, "recall", {"value": None, "closing": True}),
)
OPTIONS = "rows:64:4:96"
ABOUT = {"changes": "incremented added removed assigned mirrored", "slow": True, "small": {"rows": 4}}

COUNTER = 0
ELEMENT = 1
REGISTER = 2

_KEY = 0x24000  # own line, and whether a complete store has been read since the journal was lost
_LINES = 0x24100  # + slot: (line, number up to which all updates are seen)
_ROWS = 0x24200  # + slot: a row
_ROW = "uuukvuu"
_MOST_LINES = const(128)
_BYTES = const(400)  # for the lists in a message; MAX_MESSAGE leaves more than this after the longest header
_END = 1 << 60
_LARGEST = 1 << 60  # the limit of a counter's sums
_TRIES = const(4)
_READINGS = const(8)  # rereads per exchange, so that a peer that writes constantly cannot keep it from ending
_CLIENTS = const(16)  # clients whose last request is remembered, so that a duplicate is applied only once
_KINDS = {INCREMENT: COUNTER, ADD: ELEMENT, ASSIGN: REGISTER}


def amount_of(text):
    """Parses an integer of at most 9 digits. Returns None for anything else."""
    digits = text[1:] if text is not None and text[:1] == "-" else text
    if not digits or len(digits) > 9:
        return None
    for character in digits:
        if character not in "0123456789":
            return None
    return int(text)


class Mirror:
    kinds = (SYNC, PAGE, UPDATE)
    operations = (INCREMENT, ADD, REMOVE, ASSIGN, COUNT, MEMBERS, RECALL)

    def __init__(self, node, stored):
        self.node = node
        self._most = node.config.options_of("mirror", OPTIONS)["rows"]
        self._random = node.random("mirror")
        self._peers = [entry[0] for entry in node.config.roster if entry[0] != node.board]
        self.rows = {}  # (line, number) -> [row, journal slot]
        self.vector = {}  # line -> [number, journal slot]
        self._mix = 0  # exclusive or of the rows' hashes
        self._requests = []  # (client, request, status, value, height), latest last
        self._reported = None
        self._load(stored)
        # The state of the current pull. Only one runs at a time.
        self._exchange = self._random.below(1 << 28)  # random, so that answers to an earlier boot do not match
        self._peer = None
        self._after = (0, 0)
        self._until = _END
        self._returns = False
        self._tries = 0
        self._fresh = False
        self._begin_reading()
        self._lap = []
        self._laps = 0
        config = node.config
        self._ask_at = self._random.below(config.gossip_period_ms)
        self._sync_at = self._random.below(config.sync_period_ms)
        self._digest_at = self._random.below(config.digest_period_ms)

    def _load(self, stored):
        packed = stored.get(_KEY)
        self.ready = not self._peers
        if packed is not None:
            self._own, self.ready = codec.unpack("uo", packed)
        elif stored.get(schema.JOURNAL_GENESIS) is not None:
            self._own, self.ready = self.node.board, True
        else:
            self._own = self.node.boot << 10 | self.node.board
            self.node.persist(_KEY, codec.pack("uo", (self._own, self.ready)))
        for slot in range(_MOST_LINES):
            packed = stored.get(_LINES + slot)
            if packed is not None:
                line, number = codec.unpack("uu", packed)
                self.vector[line] = [number, slot]
        for slot in range(2 * self._most):
            packed = stored.get(_ROWS + slot)
            if packed is not None:
                row = codec.unpack(_ROW, packed)
                self.rows[row[:2]] = [row, slot]
                self._mix ^= _hash(row)

    # Queries.

    def digest(self):
        return self._mix.to_bytes(8, "big")

    def seen(self, line):
        entry = self.vector.get(line)
        return 0 if entry is None else entry[0]

    def total(self, key):
        """Returns the counter's local value."""
        return sum([row[5] - row[6] for row in self._of(COUNTER, key)])

    def members(self, key):
        """The elements of the set, sorted."""
        return sorted({row[4] for row in self._of(ELEMENT, key)})

    def recall(self, key):
        """Returns the register's value, or None if it was never assigned."""
        rows = self._of(REGISTER, key)
        return rows[0][4] if rows else None

    def _of(self, kind, key):
        return sorted([held[0] for held in self.rows.values() if held[0][3] == key and held[0][2] == kind])

    # Clients.

    def on_command(self, client, request, operation, key, value, expected):
        if operation >= COUNT:
            self.node.reply(client, request, schema.OK, *self._read(operation, key))
            return
        for done in self._requests:
            if done[0] == client and done[1] == request:
                self.node.reply(*done)
                return
        status, result, height = schema.REFUSED, None, 0
        if self.ready and value is not None and (operation != INCREMENT or amount_of(value) is not None):
            status, result, height = self._write(client, request, operation, key, value)
        done = (client, request, status, result, height)
        self._requests = [other for other in self._requests if other[0] != client][1 - _CLIENTS :]
        self._requests.append(done)
        self.node.reply(*done)

    def _read(self, operation, key):
        if operation == COUNT:
            return str(self.total(key)), 0
        if operation == RECALL:
            return self.recall(key), 0
        members = self.members(key)
        text = ""
        for member in members:
            longer = text + " " + member if text else member
            if len(longer.encode()) > 64:
                break
            text = longer
        return text, len(members)

    def _write(self, client, request, operation, key, value):
        node = self.node
        own = self._own
        seen = self._of(_KINDS.get(operation, ELEMENT), key)
        if operation == INCREMENT:
            seen = [row for row in seen if row[0] == own]
        elif operation != ASSIGN:
            seen = [row for row in seen if row[4] == value]
        if operation != REMOVE:
            if not seen and len(self.rows) >= self._most:
                return schema.FULL, None, 0
            added, taken = seen[0][5:] if operation == INCREMENT and seen else (0, 0)
            if added >= _LARGEST or taken >= _LARGEST:
                return schema.FULL, None, 0
            number = self.seen(own) + 1
            if not self._advance(own, number):
                return schema.FULL, None, 0
        row = None
        if operation == INCREMENT:
            amount = amount_of(value)
            added, taken = (added + amount, taken) if amount >= 0 else (added, taken - amount)
            row = (own, number, COUNTER, key, None, added, taken)
            node.emit(152, (client, request, key, amount, own, number, added, taken))
        elif operation == ADD:
            row = (own, number, ELEMENT, key, value, 0, 0)
            node.emit(153, (client, request, key, value, own, number))
        elif operation == ASSIGN:
            stamp = node.clock.now()
            row = (own, number, REGISTER, key, value, stamp, 0)
            node.emit(155, (client, request, key, value, stamp, own, number))
        if operation in (ADD, REMOVE):
            for old in seen:
                node.emit(154, (client, request, key, value, old[0], old[1], operation == ADD))
        dots = [old[:2] for old in seen]
        self._replace(dots, row)
        if row is not None or dots:
            self.node.send(schema.ALL, UPDATE, ([] if row is None else [row], dots[:16]))
        return schema.OK, str(self.total(key)) if operation == INCREMENT else None, 0 if row is None else row[1]

    # Time.

    def on_tick(self):
        now = self.node.now_ms
        config = self.node.config
        if now >= self._ask_at:
            self._ask_at = now + config.gossip_period_ms
            if self._peer is not None:
                if self._fresh:
                    self._fresh = False
                elif self._tries < _TRIES:
                    self._ask()
                else:
                    self._peer = None
                    self._begin_reading()
        if now >= self._sync_at:
            self._sync_at = now + (config.sync_period_ms if self.ready else config.gossip_period_ms)
            if self._peer is None:
                self._begin()
        if now >= self._digest_at:
            self._digest_at = now + config.digest_period_ms
            if self._reported != self._mix:
                self._reported = self._mix
                self.node.emit(schema.DIGEST, ("mirror", 0, self.digest(), len(self.rows)))

    # Messages.

    def on_message(self, source, kind, fields):
        if source not in self._peers:
            return
        if kind == SYNC:
            self._on_sync(source, fields)
        elif kind == PAGE:
            self._on_page(source, fields)
        else:
            self._on_update(fields[0], fields[1])

    def _on_update(self, rows, dropped):
        for row in rows:
            if row[0] in self._ahead:  # the current pull has news on this line, so apply the update with it
                if row[1] == self._ahead[row[0]] + 1 and len(self._came) < 2 * self._most:
                    self._ahead[row[0]] = row[1]
                    self._came[row[:2]] = row
                    self._dead.extend(dropped)
                return
            if row[1] != self.seen(row[0]) + 1 or not self._take(row) or not self._advance(row[0], row[1]):
                return  # keep the rows that it would have replaced
        self._drop(dropped)

    # The side that pulls.

    def _begin(self):
        membership = self.node.protocol("membership")
        alive = (membership and membership.alive()) or self._peers
        for _peer in self._peers:
            if not self._lap:
                self._lap = list(self._peers)
                self._random.shuffle(self._lap)
                self._laps += 1
            peer = self._lap.pop()
            if peer in alive or not self._laps & 3:  # every fourth lap includes peers that may be wrongly thought dead
                self._pull(peer, False)
                return

    def _pull(self, peer, returns):
        self._peer = peer
        self._returns = returns
        self._tries = 0
        self._begin_reading()
        self._ask()

    def _begin_reading(self):
        self._after = (0, 0)
        self._readings = 0
        self._pages = 0  # in this pass over the peer's store
        self._news = False  # whether this pass found updates that earlier ones did not
        self._missed = []  # local rows that this pass omitted
        self._dead = []  # local rows that earlier passes omitted
        self._came = {}  # (line, number) -> row, buffered until the pull is complete
        self._ahead = {}  # line -> the number that the vector will then reach

    def _ask(self):
        self._tries += 1
        self._fresh = True
        self._exchange += 1
        self._until = _END
        lines = []
        size = 0
        for line in sorted(set(self.vector) | set(self._ahead)):
            if line >= self._after[0]:
                entry = (line, self._told(line))
                size += len(codec.pack("uu", entry))
                if size > _BYTES - 20 or len(lines) == 40:
                    self._until = lines[-1][0]
                    break
                lines.append(entry)
        digest = self._summary() if self._after == (0, 0) and not self._readings and not self._returns else None
        fields = (self._exchange, self._after[0], self._after[1], self._until, lines, digest)
        self.node.send(self._peer, SYNC, fields)

    def _on_page(self, source, fields):
        exchange, reach, ready, stamp, rows, spans = fields
        if source != self._peer or exchange != self._exchange:
            return
        self.node.clock.observe(stamp)
        self._tries = 0
        self._pages += 1
        for line, covered, live in spans:
            start = self._after[1] if line == self._after[0] else 0
            if not self._cover(line, start, covered, [entry[0] for entry in live], rows):
                self._peer = None
                self._begin_reading()
                return
        if reach:
            self._after = (reach + 1, 0)
        elif spans:
            self._after = spans[-1][:2]
        if reach < _END and (reach or spans):
            self._ask()
            return
        if self._pages == 1:  # a single page is a consistent snapshot
            self._dead.extend(self._missed)
        elif (self._news or (self._missed and not self._dead)) and self._readings < _READINGS:
            self._readings += 1
            self._dead.extend(self._missed)
            self._missed = []
            self._news = False
            self._pages = 0
            self._after = (0, 0)
            self._ask()
            return
        self._finish()
        if not self.ready and (ready or self._laps > 3):  # after three laps, perhaps no peer has a complete store
            self.ready = True
            self.node.persist(_KEY, codec.pack("uo", (self._own, True)))

    def _told(self, line):
        return self._ahead.get(line) or self.seen(line)

    def _cover(self, line, start, covered, live, rows):
        """Records one span: a line's numbers above `start`, up to `covered`. Returns False if it is inconsistent."""
        told = self._told(line)
        for dot in sorted(self.rows):
            if dot[0] == line and start < dot[1] <= min(covered, self.seen(line)) and dot[1] not in live:
                self._missed.append(dot)
        if covered <= told:
            return True
        if start > told:
            return False
        for row in rows:
            if row[0] == line and told < row[1] <= covered and row[1] in live:
                self._came[row[:2]] = row
                live.remove(row[1])
        for number in live:
            if number > told:
                return False
        self._ahead[line] = covered
        self._news = True
        return True

    def _finish(self):
        """Applies the completed pull."""
        self._drop(self._dead)
        for dot in sorted(self._came):
            if dot[1] <= self._told(dot[0]) and not self._take(self._came[dot]):
                self._ahead[dot[0]] = dot[1] - 1  # a row that does not fit is not marked as seen
        for line in sorted(self._ahead):
            self._advance(line, self._ahead[line])
        self._peer = None
        self._begin_reading()

    # The side that answers.

    def _summary(self):
        packed = [codec.pack("uu", (line, self.vector[line][0])) for line in sorted(self.vector)]
        return hashlib.sha256(self.digest() + b"".join(packed)).digest()[:8]

    def _on_sync(self, source, fields):
        exchange, after, number, until, lines, digest = fields
        rows = []
        spans = []
        if digest is not None and digest == self._summary():
            reach = _END
        else:
            reach = until if self._fill(rows, spans, (after, number), until, lines) else 0
        self.node.send(source, PAGE, (exchange, reach, self.ready, self.node.clock.now(), rows, spans))
        if digest is not None and self._peer is None and digest != self._summary():
            self._pull(source, True)

    def _fill(self, rows, spans, after, until, lines):
        """Fills a page with everything after the position `after`. Returns whether it all fit."""
        theirs = dict(lines)
        numbers = {}
        for dot in self.rows:
            numbers.setdefault(dot[0], []).append(dot[1])
        size = 0
        for line in sorted(self.vector):
            if not after[0] <= line <= until:
                continue
            start = after[1] if line == after[0] else 0
            live = []
            size += 20
            if size > _BYTES or len(spans) == 16:
                return False
            for number in sorted(numbers.get(line, ())):
                if number <= start:
                    continue
                row = self.rows[line, number][0]
                new = number > theirs.get(line, 0)
                size += 6 + (len(codec.pack(_ROW, row)) if new else 0)
                if size > _BYTES or len(live) == 64 or (new and len(rows) == 8):
                    if live:
                        spans.append((line, live[-1][0], live))
                    return False
                live.append((number,))
                if new:
                    rows.append(row)
            spans.append((line, max(start, self.vector[line][0]), live))
        return True

    # Rows.

    def _take(self, row):
        """Merges another board's row. Returns False if it is invalid or there is no room."""
        line, number, kind, key, value, a, b = row
        if row[:2] in self.rows:
            return True
        if kind > REGISTER or line & 1023 not in self.node.config.names or not number or (kind and value is None):
            return False
        if line not in self.vector and len(self.vector) >= _MOST_LINES:
            return False
        old = [] if kind == ELEMENT else self._of(kind, key)
        if kind == COUNTER:
            old = [other for other in old if other[0] == line]
        if not old and len(self.rows) >= 2 * self._most:
            return False
        if kind == REGISTER:
            if not self.node.clock.observe(a):
                return False
            if old and (old[0][5], old[0][0]) > (a, line):
                return True
        self._replace([other[:2] for other in old], row)
        self.node.emit(156, (kind, key, value, line, number, a, b))
        return True

    def _drop(self, dots):
        for dot in dots:
            self._came.pop(dot, None)
        self._replace([dot for dot in sorted(set(dots)) if dot in self.rows], None)

    def _replace(self, dots, row):
        """Drops the rows of `dots`, and stores `row`, if given, in the slot of the first."""
        slots = []
        for dot in dots:
            old, slot = self.rows.pop(dot)
            self._mix ^= _hash(old)
            slots.append(slot)
        if row is not None:
            slot = slots.pop(0) if slots else self._free_slot([held[1] for held in self.rows.values()])
            self.rows[row[:2]] = [row, slot]
            self._mix ^= _hash(row)
            self.node.persist(_ROWS + slot, codec.pack(_ROW, row))
        for slot in slots:
            self.node.persist(_ROWS + slot, None)

    def _advance(self, line, number):
        """Marks the line as seen up to `number`. Returns False if there is no room for the line."""
        entry = self.vector.get(line)
        if entry is None:
            if len(self.vector) >= _MOST_LINES:
                return False
            entry = self.vector[line] = [0, self._free_slot([held[1] for held in self.vector.values()])]
        if number > entry[0]:
            entry[0] = number
            self.node.persist(_LINES + entry[1], codec.pack("uu", (line, number)))
        return True

    def _free_slot(self, taken):
        slot = 0
        while slot in taken:
            slot += 1
        return slot


def _hash(row):
    return int.from_bytes(hashlib.sha256(codec.pack(_ROW, row)).digest()[:8], "big")


PROTOCOL = Mirror
