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
complete store. It continues no exchange from an earlier boot, since the replacements of omitted rows may be gone.
A client's new row is refused once there are `rows` rows. Concurrent writes can exceed that limit, so merges go up to
twice as many, and a row that does not fit is not marked as seen.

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
    (157, "mirror_seen", "line:u number:u"),  # the vector: at a boot, and where it moves further than the others say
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

_STATE_KEY = 0x24000  # own line, and whether a complete store has been read since the journal was lost
_LINES_KEY = 0x24100  # + slot: (line, number up to which all updates are seen)
_ROWS_KEY = 0x24200  # + slot: a row
_ROW_SPEC = "uuukvuu"
_MAX_LINES = const(128)
_MAX_LIST_BYTES = const(400)  # for the lists in a message; MAX_MESSAGE leaves more than this after the longest header
_END_LINE = 1 << 60
_MAX_SUM = 1 << 60  # the limit of a counter's sums
_MAX_ATTEMPTS = const(4)
_MAX_REREADS = const(8)  # rereads per exchange, so that a peer that writes constantly cannot keep it from ending
_MAX_CLIENTS = const(16)  # clients whose last request is remembered, so that a duplicate is applied only once
_KIND_BY_OPERATION = {INCREMENT: COUNTER, ADD: ELEMENT, ASSIGN: REGISTER}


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
        self._max_rows = node.config.options_of("mirror", OPTIONS)["rows"]
        self._random = node.random("mirror")
        self._peers = [entry[0] for entry in node.config.roster if entry[0] != node.board]
        self.rows = {}  # (line, number) -> [row, journal slot]
        self.vector = {}  # line -> [number, journal slot]
        self._hash_xor = 0  # exclusive or of the rows' hashes
        self._recent_replies = []  # (client, request, status, value, height), latest last
        self._reported_hash = None
        self._last_merged = None  # the dot of the last `mirrored` event
        self._load_journal(stored)
        for line in sorted(self.vector) or (self._local_line,):
            node.emit(157, (line, self.seen(line)))
        # The peers that may still be reading the store that this board has lost.
        self._stale_readers = [] if self._local_line == node.board else list(self._peers)
        # The state of the current pull. Only one runs at a time.
        self._exchange = self._random.below(1 << 28)  # random, so that answers to an earlier boot do not match
        self._peer = None
        self._cursor = (0, 0)
        self._until_line = _END_LINE
        self._is_reverse_pull = False
        self._attempts = 0
        self._just_requested = False
        self._reset_pull_state()
        self._peer_queue = []
        self._lap_count = 0
        config = node.config
        self._next_retry_ms = self._random.below(config.gossip_period_ms)
        self._next_sync_ms = self._random.below(config.sync_period_ms)
        self._next_digest_ms = self._random.below(config.digest_period_ms)

    def _load_journal(self, stored):
        packed = stored.get(_STATE_KEY)
        self.ready = not self._peers
        if packed is not None:
            self._local_line, self.ready = codec.unpack("uo", packed)
        elif stored.get(schema.JOURNAL_GENESIS) is not None:
            self._local_line, self.ready = self.node.board, True
        else:
            self._local_line = self.node.boot << 10 | self.node.board
            self.node.persist(_STATE_KEY, codec.pack("uo", (self._local_line, self.ready)))
        for slot in range(_MAX_LINES):
            packed = stored.get(_LINES_KEY + slot)
            if packed is not None:
                line, number = codec.unpack("uu", packed)
                self.vector[line] = [number, slot]
        for slot in range(2 * self._max_rows):
            packed = stored.get(_ROWS_KEY + slot)
            if packed is not None:
                row = codec.unpack(_ROW_SPEC, packed)
                self.rows[row[:2]] = [row, slot]
                self._hash_xor ^= _row_hash(row)

    # Queries.

    def digest(self):
        return self._hash_xor.to_bytes(8, "big")

    def seen(self, line):
        entry = self.vector.get(line)
        return 0 if entry is None else entry[0]

    def total(self, key):
        """Returns the counter's local value."""
        return sum([row[5] - row[6] for row in self._rows_for_key(COUNTER, key)])

    def members(self, key):
        """The elements of the set, sorted."""
        return sorted({row[4] for row in self._rows_for_key(ELEMENT, key)})

    def recall(self, key):
        """Returns the register's value, or None if it was never assigned."""
        rows = self._rows_for_key(REGISTER, key)
        return rows[0][4] if rows else None

    def _rows_for_key(self, kind, key):
        return sorted([entry[0] for entry in self.rows.values() if entry[0][3] == key and entry[0][2] == kind])

    # Clients.

    def on_command(self, client, request, operation, key, value, expected):
        if operation >= COUNT:
            self.node.reply(client, request, schema.OK, *self._serve_read(operation, key))
            return
        for reply in self._recent_replies:
            if reply[0] == client and reply[1] == request:
                self.node.reply(*reply)
                return
        status, result, height = schema.REFUSED, None, 0
        if self.ready and value is not None and (operation != INCREMENT or amount_of(value) is not None):
            status, result, height = self._apply_write(client, request, operation, key, value)
        reply = (client, request, status, result, height)
        self._recent_replies = [other for other in self._recent_replies if other[0] != client][1 - _MAX_CLIENTS :]
        self._recent_replies.append(reply)
        self.node.reply(*reply)

    def _serve_read(self, operation, key):
        if operation == COUNT:
            return str(self.total(key)), 0
        if operation == RECALL:
            return self.recall(key), 0
        members = self.members(key)
        text = ""
        for member in members:
            extended_text = text + " " + member if text else member
            if len(extended_text.encode()) > 64:
                break
            text = extended_text
        return text, len(members)

    def _apply_write(self, client, request, operation, key, value):
        node = self.node
        local_line = self._local_line
        old_rows = self._rows_for_key(_KIND_BY_OPERATION.get(operation, ELEMENT), key)
        if operation == INCREMENT:
            old_rows = [row for row in old_rows if row[0] == local_line]
        elif operation != ASSIGN:
            old_rows = [row for row in old_rows if row[4] == value]
        if operation != REMOVE:
            if not old_rows and len(self.rows) >= self._max_rows:
                return schema.FULL, None, 0
            added, subtracted = old_rows[0][5:] if operation == INCREMENT and old_rows else (0, 0)
            if added >= _MAX_SUM or subtracted >= _MAX_SUM:
                return schema.FULL, None, 0
            number = self.seen(local_line) + 1
            if not self._advance_vector(local_line, number):
                return schema.FULL, None, 0
        row = None
        if operation == INCREMENT:
            amount = amount_of(value)
            added, subtracted = (added + amount, subtracted) if amount >= 0 else (added, subtracted - amount)
            row = (local_line, number, COUNTER, key, None, added, subtracted)
            node.emit(152, (client, request, key, amount, local_line, number, added, subtracted))
        elif operation == ADD:
            row = (local_line, number, ELEMENT, key, value, 0, 0)
            node.emit(153, (client, request, key, value, local_line, number))
        elif operation == ASSIGN:
            stamp = node.clock.now()
            row = (local_line, number, REGISTER, key, value, stamp, 0)
            node.emit(155, (client, request, key, value, stamp, local_line, number))
        if operation in (ADD, REMOVE):
            for old_row in old_rows:
                node.emit(154, (client, request, key, value, old_row[0], old_row[1], operation == ADD))
        dots = [old_row[:2] for old_row in old_rows]
        self._replace(dots, row)
        if row is not None or dots:
            self.node.send(schema.ALL, UPDATE, ([] if row is None else [row], dots[:16]))
        return schema.OK, str(self.total(key)) if operation == INCREMENT else None, 0 if row is None else row[1]

    # Time.

    def on_tick(self):
        now_ms = self.node.now_ms
        config = self.node.config
        if now_ms >= self._next_retry_ms:
            self._next_retry_ms = now_ms + config.gossip_period_ms
            if self._peer is not None:
                if self._just_requested:
                    self._just_requested = False
                elif self._attempts < _MAX_ATTEMPTS:
                    self._request_page()
                else:
                    self._peer = None
                    self._reset_pull_state()
        if now_ms >= self._next_sync_ms:
            self._next_sync_ms = now_ms + (config.sync_period_ms if self.ready else config.gossip_period_ms)
            if self._peer is None:
                self._pull_from_next_peer()
        if now_ms >= self._next_digest_ms:
            self._next_digest_ms = now_ms + config.digest_period_ms
            if self._reported_hash != self._hash_xor:
                self._reported_hash = self._hash_xor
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
            if row[0] in self._pending_vector:  # the current pull has news on this line, so apply the update with it
                if row[1] == self._pending_vector[row[0]] + 1 and len(self._pending_rows) < 2 * self._max_rows:
                    self._pending_vector[row[0]] = row[1]
                    self._pending_rows[row[:2]] = row
                    self._dots_to_drop.extend(dropped)
                return
            if row[1] != self.seen(row[0]) + 1 or not self._merge_row(row) or not self._advance_vector(row[0], row[1]):
                return  # keep the rows that it would have replaced
        self._drop_rows(dropped)

    # The side that pulls.

    def _pull_from_next_peer(self):
        membership = self.node.protocol("membership")
        alive = (membership and membership.alive()) or self._peers
        for _peer in self._peers:
            if not self._peer_queue:
                self._peer_queue = list(self._peers)
                self._random.shuffle(self._peer_queue)
                self._lap_count += 1
            peer = self._peer_queue.pop()
            # every fourth lap includes peers that may be wrongly thought dead
            if peer in alive or not self._lap_count & 3:
                self._start_pull(peer, False)
                return

    def _start_pull(self, peer, is_reverse):
        self._peer = peer
        self._is_reverse_pull = is_reverse
        self._attempts = 0
        self._reset_pull_state()
        self._request_page()

    def _reset_pull_state(self):
        self._cursor = (0, 0)
        self._reread_count = 0
        self._page_count = 0  # in this pass over the peer's store
        self._has_new_updates = False  # whether this pass found updates that earlier ones did not
        self._omitted_dots = []  # local rows that this pass omitted
        self._dots_to_drop = []  # local rows that earlier passes omitted
        self._pending_rows = {}  # (line, number) -> row, buffered until the pull is complete
        self._pending_vector = {}  # line -> the number that the vector will then reach

    def _request_page(self):
        self._attempts += 1
        self._just_requested = True
        self._exchange += 1
        self._until_line = _END_LINE
        lines = []
        size = 0
        for line in sorted(set(self.vector) | set(self._pending_vector)):
            if line >= self._cursor[0]:
                entry = (line, self._seen_including_pending(line))
                size += len(codec.pack("uu", entry))
                if size > _MAX_LIST_BYTES - 20 or len(lines) == 40:
                    self._until_line = lines[-1][0]
                    break
                lines.append(entry)
        # A pull in return has no digest, lest it cause another. Its repetitions have one: a peer that has lost its
        # journal ignores all requests until one with a digest shows that the exchange is new.
        is_first_page = self._cursor == (0, 0) and not self._reread_count
        has_digest = is_first_page and (not self._is_reverse_pull or self._attempts > 1)
        digest = self._store_and_vector_digest() if has_digest else None
        fields = (self._exchange, self._cursor[0], self._cursor[1], self._until_line, lines, digest)
        self.node.send(self._peer, SYNC, fields)

    def _on_page(self, source, fields):
        exchange, reach, ready, stamp, rows, spans = fields
        if source != self._peer or exchange != self._exchange:
            return
        self.node.clock.observe(stamp)
        self._attempts = 0
        self._page_count += 1
        for line, covered, live in spans:
            start = self._cursor[1] if line == self._cursor[0] else 0
            if not self._record_span(line, start, covered, [entry[0] for entry in live], rows):
                self._peer = None
                self._reset_pull_state()
                return
        if reach:
            self._cursor = (reach + 1, 0)
        elif spans:
            self._cursor = spans[-1][:2]
        if reach < _END_LINE and (reach or spans):
            self._request_page()
            return
        if self._page_count == 1:  # a single page is a consistent snapshot
            self._dots_to_drop.extend(self._omitted_dots)
        elif (
            self._has_new_updates or (self._omitted_dots and not self._dots_to_drop)
        ) and self._reread_count < _MAX_REREADS:
            self._reread_count += 1
            self._dots_to_drop.extend(self._omitted_dots)
            self._omitted_dots = []
            self._has_new_updates = False
            self._page_count = 0
            self._cursor = (0, 0)
            self._request_page()
            return
        self._finish_pull()
        if not self.ready and (ready or self._lap_count > 3):  # after three laps, perhaps no peer has a complete store
            self.ready = True
            self.node.persist(_STATE_KEY, codec.pack("uo", (self._local_line, True)))

    def _seen_including_pending(self, line):
        return self._pending_vector.get(line) or self.seen(line)

    def _record_span(self, line, start, covered, live_numbers, rows):
        """Records one span: a line's numbers above `start`, up to `covered`. Returns False if it is inconsistent."""
        seen_number = self._seen_including_pending(line)
        for dot in sorted(self.rows):
            if dot[0] == line and start < dot[1] <= min(covered, self.seen(line)) and dot[1] not in live_numbers:
                self._omitted_dots.append(dot)
        if covered <= seen_number:
            return True
        if start > seen_number:
            return False
        for row in rows:
            if row[0] == line and seen_number < row[1] <= covered and row[1] in live_numbers:
                self._pending_rows[row[:2]] = row
                live_numbers.remove(row[1])
        for number in live_numbers:
            if number > seen_number:
                return False
        self._pending_vector[line] = covered
        self._has_new_updates = True
        return True

    def _finish_pull(self):
        """Applies the completed pull."""
        self._drop_rows(self._dots_to_drop)
        for dot in sorted(self._pending_rows):
            if dot[1] <= self._seen_including_pending(dot[0]) and not self._merge_row(self._pending_rows[dot]):
                self._pending_vector[dot[0]] = dot[1] - 1  # a row that does not fit is not marked as seen
        for line in sorted(self._pending_vector):
            self._advance_vector(line, self._pending_vector[line])
        self._peer = None
        self._reset_pull_state()

    # The side that answers.

    def _store_and_vector_digest(self):
        packed = [codec.pack("uu", (line, self.vector[line][0])) for line in sorted(self.vector)]
        return hashlib.sha256(self.digest() + b"".join(packed)).digest()[:8]

    def _on_sync(self, source, fields):
        exchange, after, number, until, lines, digest = fields
        if source in self._stale_readers:
            if digest is None:  # only the first request of an exchange has one
                return
            self._stale_readers.remove(source)
        rows = []
        spans = []
        if digest is not None and digest == self._store_and_vector_digest():
            reach = _END_LINE
        else:
            reach = until if self._fill_page(rows, spans, (after, number), until, lines) else 0
        self.node.send(source, PAGE, (exchange, reach, self.ready, self.node.clock.now(), rows, spans))
        if digest is not None and self._peer is None and digest != self._store_and_vector_digest():
            self._start_pull(source, True)

    def _fill_page(self, rows, spans, after, until, lines):
        """Fills a page with everything after the position `after`. Returns whether it all fit."""
        peer_vector = dict(lines)
        numbers_by_line = {}
        for dot in self.rows:
            numbers_by_line.setdefault(dot[0], []).append(dot[1])
        size = 0
        for line in sorted(self.vector):
            if not after[0] <= line <= until:
                continue
            start = after[1] if line == after[0] else 0
            live_numbers = []
            size += 20
            if size > _MAX_LIST_BYTES or len(spans) == 16:
                return False
            for number in sorted(numbers_by_line.get(line, ())):
                if number <= start:
                    continue
                row = self.rows[line, number][0]
                is_new = number > peer_vector.get(line, 0)
                size += 6 + (len(codec.pack(_ROW_SPEC, row)) if is_new else 0)
                if size > _MAX_LIST_BYTES or len(live_numbers) == 64 or (is_new and len(rows) == 8):
                    if live_numbers:
                        spans.append((line, live_numbers[-1][0], live_numbers))
                    return False
                live_numbers.append((number,))
                if is_new:
                    rows.append(row)
            spans.append((line, max(start, self.vector[line][0]), live_numbers))
        return True

    # Rows.

    def _merge_row(self, row):
        """Merges another board's row. Returns False if it is invalid or there is no room."""
        line, number, kind, key, value, a, b = row
        if row[:2] in self.rows:
            return True
        if kind > REGISTER or line & 1023 not in self.node.config.names or not number or (kind and value is None):
            return False
        if line not in self.vector and len(self.vector) >= _MAX_LINES:
            return False
        old_rows = [] if kind == ELEMENT else self._rows_for_key(kind, key)
        if kind == COUNTER:
            old_rows = [other for other in old_rows if other[0] == line]
        if not old_rows and len(self.rows) >= 2 * self._max_rows:
            return False
        if kind == REGISTER:
            if not self.node.clock.observe(a):
                return False
            if old_rows and (old_rows[0][5], old_rows[0][0]) > (a, line):
                return True
        self._replace([other[:2] for other in old_rows], row)
        self._last_merged = row[:2]
        self.node.emit(156, (kind, key, value, line, number, a, b))
        return True

    def _drop_rows(self, dots):
        for dot in dots:
            self._pending_rows.pop(dot, None)
        self._replace([dot for dot in sorted(set(dots)) if dot in self.rows], None)

    def _replace(self, dots, row):
        """Drops the rows of `dots`, and stores `row`, if given, in the slot of the first."""
        slots = []
        for dot in dots:
            old_row, slot = self.rows.pop(dot)
            self._hash_xor ^= _row_hash(old_row)
            slots.append(slot)
        if row is not None:
            slot = slots.pop(0) if slots else self._free_slot([entry[1] for entry in self.rows.values()])
            self.rows[row[:2]] = [row, slot]
            self._hash_xor ^= _row_hash(row)
            self.node.persist(_ROWS_KEY + slot, codec.pack(_ROW_SPEC, row))
        for slot in slots:
            self.node.persist(_ROWS_KEY + slot, None)

    def _advance_vector(self, line, number):
        """Marks the line as seen up to `number`. Returns False if there is no room for the line."""
        entry = self.vector.get(line)
        if entry is None:
            if len(self.vector) >= _MAX_LINES:
                return False
            entry = self.vector[line] = [0, self._free_slot([other[1] for other in self.vector.values()])]
        if number > entry[0]:
            entry[0] = number
            self.node.persist(_LINES_KEY + entry[1], codec.pack("uu", (line, number)))
            if line != self._local_line and (line, number) != self._last_merged:
                self.node.emit(157, (line, number))
        return True

    def _free_slot(self, used_slots):
        slot = 0
        while slot in used_slots:
            slot += 1
        return slot


def _row_hash(row):
    return int.from_bytes(hashlib.sha256(codec.pack(_ROW_SPEC, row)).digest()[:8], "big")


PROTOCOL = Mirror


# Meanings, for firmware/schema.md:
# message mirror_sync: Says which updates of counters, sets and registers the sender has, and asks for the others.
# message mirror_page: Answers `mirror_sync` with a page of updates.
# message mirror_update: Spreads a new update of a counter, set or register. `dropped` lists the earlier updates that it
#   cancels, as when an element is removed from a set.
# event incremented: The board has added `amount` to a counter. `line` identifies the board as a writer, and `number`
#   counts that writer's updates, other than removals from a set. `added` and `taken` are the totals that it has added
#   to and taken from this counter.
# event added: The board has added an element to a set.
# event removed: The board has removed an element from a set or, if `replaced`, has added the same element anew.
# event assigned: The board has set a register.
# event mirrored: The board has merged an update of a counter, set or register that another board sent.
# event mirror_seen: The board has seen all updates of the writer `line` up to `number`, including those that were
#   replaced or removed before they got here.
# operation increment: Adds an amount, which may be negative, to a counter.
# operation add: Adds an element to a set.
# operation remove: Removes an element from a set.
# operation assign: Sets a register: a single value, for which the write with the highest `stamp` wins.
# operation count: Reads a counter.
# operation members: Reads the elements of a set in sorted order, until the next one does not fit into the reply.
# operation recall: Reads a register that `assign` has set.
# option rows: The number of stored entries of counters, sets and registers at which a board answers `full` to a write
#   that needs a new entry.
