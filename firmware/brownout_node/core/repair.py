"""Anti-entropy for the gossip store: version vectors, and the repair of updates that rumours did not deliver.

A "line" is the sequence of one writer's updates since its journal was created; a lost journal starts a new lineage, in
the high bits of the number. A version vector says up to which number a board has seen each line. The board holds every
update that its vector covers, or a replacement that the vector also covers.

In each sync period a board sends its vector, in pages, to one peer (SYNC). The peer answers with one page of missing
items, and says how far they complete each line (REPAIR). The puller asks again with a tentative vector, which it adopts
only after the last page. If the peer lacks updates, it pulls in turn. Between messages, the answering side keeps only
the pages of one vector. Items after a gap, which no vector covers, are added four at a time: live ones while the states
differ, and tombstones always, since the digest leaves them out.

With `catch_up_early`, a board that has a reason does not wait for the period. It sends its vector to several peers as a
"comparison", a SYNC of exchange 0. Only those that are ahead answer, and without items, so that a slow board is not
flooded. The board pulls from the first of them, and then once more from the last. Those that are behind pull from it.

Must not decide how an update changes the state: gossip.py does that.
"""

from . import codec, const, schema

_ITEM_SPEC = "kvuuu"
_MAX_ITEMS = const(4)  # per message, as in the schema
_MAX_CLAIMS = const(12)
_ENTRIES_PER_PAGE = const(40)
_MAX_BATCH_BYTES = const(280)  # room for items: MAX_MESSAGE less the longest header and 12 of the longest entries
_MAX_ENTRIES = const(280)  # per vector: one for each line
_MAX_PAGES = const(14)
_MAX_ATTEMPTS = const(4)
_COMPARISON = const(0)  # in place of an exchange's number, which is never 0
# A bit of an exchange's number: the puller may have dropped a tombstone without covering the update that it hid.
_HAS_HORIZON = const(1 << 29)
_LINEAGE_SHIFT = const(24)  # bits of a number below its lineage
_COUNT_MASK = const(0xFFFFFF)


def line_of(writer, number):
    """The key of an update's line in a vector. It combines the writer and the lineage."""
    return (number >> _LINEAGE_SHIFT) << 10 | writer


def known(vector, wire):
    """Whether the vector covers that update."""
    return vector.get(line_of(wire[3], wire[4]), 0) >= wire[4]


def entries_of(vector):
    return [(line & 1023, vector[line]) for line in sorted(vector) if vector[line] & _COUNT_MASK]


def advance(vector, entries, names):
    """Advances `vector` to the `entries` of writers in `names`. Returns True if it changed and all entries fit."""
    has_advanced = False
    for writer, number in entries:
        line = line_of(writer, number)
        if vector.get(line, 0) < number and writer in names:
            if line not in vector and len(vector) >= _MAX_ENTRIES:
                return False
            vector[line] = number
            has_advanced = True
    return has_advanced


def recent_lines(vector, count):
    """The vector without the outdated lines: it has the `count` highest lines of each writer."""
    if not vector or max(vector) < 1024:  # every writer still has its first line
        return vector
    recent = {}
    counts = {}
    for line in sorted(vector, reverse=True):
        writer = line & 1023
        if vector[line] & _COUNT_MASK and counts.get(writer, 0) < count:
            counts[writer] = counts.get(writer, 0) + 1
            recent[line] = vector[line]
    return recent


def pages_of(vector):
    """Splits a vector's entries into pages of at most 40, or of 20 if lineages make the entries long."""
    entries = entries_of(vector)
    page_size = _ENTRIES_PER_PAGE
    for entry in entries:
        if entry[1] >> 32:
            page_size = _ENTRIES_PER_PAGE // 2
    return [entries[start : start + page_size] for start in range(0, len(entries), page_size)] or [[]]


def load_vector(stored, names):
    vector = {}
    for page in range(_MAX_PAGES):
        packed = stored.get(schema.JOURNAL_GOSSIP_VECTOR + page)
        if packed is not None:
            advance(vector, codec.unpack("[uu]40", packed)[0], names)
    return vector


def store_vector(node, vector):
    page = 0
    for entries in pages_of(vector):
        node.persist(schema.JOURNAL_GOSSIP_VECTOR + page, codec.pack("[uu]40", (entries,)))
        page += 1


def add_within(batch, wire, most):
    """Appends an item to a message's batch if it fits, and returns whether it did."""
    size = 0
    for other in batch:
        size += len(codec.pack(_ITEM_SPEC, other))
    if len(batch) == _MAX_ITEMS or size + len(codec.pack(_ITEM_SPEC, wire)) > most:
        return False
    batch.append(wire)
    return True


class Repair:
    """One board's anti-entropy. `gossip`: the Gossip whose store it repairs."""

    def __init__(self, gossip, random):
        self._gossip = gossip
        self._node = gossip.node
        self._names = gossip.node.config.names
        self._random = random
        self._peer_queue = []
        self._lap_count = 0
        self._exchange = random.below(1 << 28)  # an answer to an earlier boot must not count
        self._partial_sync = None  # [source, exchange, pages still missing, vector]
        self._digest_mismatches = 0
        # The repair that this board pulls, one at a time.
        self._peer = None
        self._vector = None  # the tentative vector: what this board will cover once the repair is complete
        self.items = {}  # key -> fetched update that it covers; newer ones may hide or replace it meanwhile
        self.is_copy = False  # whether the peer sends its whole state
        self.boot = 0  # the peer's boot number, once it has answered
        self._is_reply = False  # the peer need not pull from us in turn
        self._is_whole = True  # whether all its updates so far were merged
        self._attempts = 0
        self._has_just_requested = False
        self._next_peer = None  # a peer that is known to be ahead, to pull from after this repair
        self._may_fill_gap = False  # once per sync period, a rumour that skips an update may start a repair

    # The side that pulls.

    def begin(self, peers, alive):
        """Starts a repair with the next peer in a shuffled lap over `peers`."""
        self._may_fill_gap = self._node.config.catch_up_early
        if not self._is_idle():
            return
        for _peer in peers:
            if self._node.config.random_order:
                self._peer_queue = self._random.sample(peers, 1)
            elif not self._peer_queue:
                self._peer_queue = list(peers)
                self._random.shuffle(self._peer_queue)
                self._lap_count += 1
            peer = self._peer_queue.pop()
            if peer in alive or not self._lap_count & 3:  # every 4th lap includes dead peers, in case they are alive
                self._start_pull(peer, False, False)
                break

    def compare(self, peers):
        """Finds out whether this board or any of these peers is behind the other, which then pulls."""
        for peer in peers:
            self._send_vector(peer, _COMPARISON, self._gossip.vector, False, None)

    def on_gap(self, source):
        """Called for a rumour that shows that this board has missed an earlier update of the same writer."""
        if self._may_fill_gap and self._peer is None:
            self._may_fill_gap = False
            self._start_pull(source, True, False)

    def on_period(self):
        """Called once per gossip period. Repeats the request if the answer is late."""
        if self._peer is not None:
            if self._has_just_requested:
                self._has_just_requested = False
            elif self._attempts < _MAX_ATTEMPTS:
                self._send_sync()
            else:
                self._peer = None

    def _is_idle(self, is_urgent=False):
        # Whether there is no repair under way, or only one whose peer does not seem to answer.
        # is_urgent: another peer is known to be ahead, and need not wait for one that has not answered yet.
        is_unanswered = self._attempts > 1 or is_urgent
        return self._peer is None or (is_unanswered and not self._is_reply)

    def _pull_soon(self, peer):
        # Pulls from a peer that is ahead: now, or after the repair that is under way.
        is_early = self._node.config.catch_up_early
        if self._is_idle(is_early):
            self._start_pull(peer, True, False)
        elif is_early and peer != self._peer:
            self._next_peer = peer

    def _start_pull(self, peer, is_reply, is_copy):
        self._peer = peer
        self._next_peer = None
        self._vector = {} if is_copy else dict(self._gossip.vector)
        self.items = {}
        self.is_copy = is_copy
        self.boot = 0
        self._is_reply = is_reply
        self._is_whole = True
        self._attempts = 0
        self._send_sync()

    def _send_sync(self):
        self._attempts += 1
        self._has_just_requested = True
        self._exchange = self._exchange % (1 << 28) + 1
        if self._gossip.horizon:
            self._exchange |= _HAS_HORIZON
        digest = None if self._is_reply else self._gossip.digest()
        # If all boards have lost their journals, none answers, and each has to hear from all the others.
        is_stranded = self._attempts > 1 and self._gossip.empty_peers and not self._gossip.ready
        to = schema.ALL if is_stranded else self._peer
        self._send_vector(to, self._exchange, self._vector, self._is_reply, digest)

    def _send_vector(self, to, exchange, vector, is_reply, digest):
        pages = pages_of(vector)
        for page in range(len(pages)):
            self._node.send(to, schema.SYNC, (exchange, page, len(pages), is_reply, pages[page], digest))

    def on_repair(self, source, fields):
        exchange, is_last, items, versions, stamp = fields
        if exchange == _COMPARISON and advance(dict(self._gossip.vector), versions, self._names):
            self._pull_soon(source)
        if source != self._peer or exchange != self._exchange:
            return
        boot = self._node.heard_boot
        if self.boot and self.boot != boot:
            self._peer = None  # after a reboot the peer covers less, so its earlier answers may be incomplete
            return
        self.boot = boot
        self._node.clock.observe(stamp)  # later writes here must outrank all that the peer has forgotten
        has_advanced = advance(self._vector, versions, self._names)
        for update in items:
            is_new_tombstone = update[1] is None and update[0] not in self._gossip.items
            is_covered = known(self._vector, update)
            if not self._gossip.merge(update, True):
                self._is_whole = False  # it goes on, since later pages may bring tombstones that make room
            elif is_new_tombstone and not is_covered:
                self._next_peer = source  # it may have more of them than a page holds
            if is_covered:
                previous = self.items.get(update[0])
                if previous is None or update[2:] > previous[2:]:
                    self.items[update[0]] = update
        self._attempts = 0
        self._is_reply = True
        if has_advanced and not is_last:
            self._send_sync()
        else:
            self._peer = None
            if self._is_whole and is_last:
                self._gossip.complete(self._vector, self.items, self.is_copy)
            if self._next_peer:
                self._pull_soon(self._next_peer)

    # The side that answers.

    def on_sync(self, source, fields):
        exchange, page, page_count, is_reply, versions, digest = fields
        partial = self._partial_sync
        if partial is None or partial[0] != source or partial[1] != exchange:
            partial = [source, exchange, (1 << min(page_count, _MAX_PAGES)) - 1, {}]
        partial[2] &= ~(1 << min(page, _MAX_PAGES))
        vector = partial[3]
        advance(vector, versions, self._names)
        self._partial_sync = partial if partial[2] else None
        if partial[2]:
            return
        gossip = self._gossip
        # Boards drop outdated lines at different times, so those do not show who is behind.
        peer_lines = recent_lines(vector, gossip.lines_per_writer)
        own_entries = entries_of(recent_lines(gossip.vector, gossip.lines_per_writer))
        lagging_lines = [line for line in peer_lines if vector[line] > gossip.vector.get(line, 0)]
        if exchange == _COMPARISON:
            # All comparisons have the same number, so these pages may belong to two of them. They are only a hint.
            if lagging_lines:
                self._pull_soon(source)
            ahead = [entry for entry in own_entries if entry[1] > vector.get(line_of(*entry), 0)]
            if ahead and gossip.ready:
                self._node.send(source, schema.REPAIR, (exchange, False, [], ahead[:_MAX_CLAIMS], 0))
            return
        states_differ = digest is not None and digest != gossip.digest()
        if gossip.ready:
            self._send_repair(source, exchange, vector, states_differ)
        if is_reply:
            return  # the vector of a repair in progress is only tentative
        are_level = entries_of(peer_lines) == own_entries
        if gossip.ready:
            gossip.note_seen(source, vector)
            gossip.note_comparison(source, are_level and not states_differ)
        elif not vector:
            gossip.note_empty(source)
        if lagging_lines:
            self._pull_soon(source)
        elif are_level:
            self._digest_mismatches = self._digest_mismatches + 1 if states_differ else 0
            if self._digest_mismatches > 1 and self._is_idle() and gossip.ready:
                self._digest_mismatches = 0
                self._start_pull(source, True, True)

    def _send_repair(self, source, exchange, vector, states_differ):
        local_vector = self._gossip.vector
        covered = []
        uncovered = []
        updates = [entry[0] for entry in self._gossip.items.values()]
        for hidden in self._gossip.base.values():
            latest = self._gossip.items[hidden[0]][0]
            if not (exchange & _HAS_HORIZON and latest[1] is None and known(vector, latest)):
                updates.append(hidden)
        for update in updates:
            line = line_of(update[3], update[4])
            if vector.get(line, 0) < update[4]:
                if local_vector.get(line, 0) >= update[4]:
                    covered.append((line, update[4], update))
                elif states_differ or update[1] is None:
                    uncovered.append((line, update[4], update))
        covered.sort()
        batch = []
        claims = []
        is_last = True
        for line in sorted(local_vector):
            claim = local_vector[line]
            peer_number = vector.get(line, 0)
            if claim <= peer_number or not claim & _COUNT_MASK:
                continue
            is_last = len(claims) < _MAX_CLAIMS
            while is_last and covered and covered[0][0] == line:
                if add_within(batch, covered[0][2], _MAX_BATCH_BYTES):
                    covered.pop(0)
                else:
                    is_last = False
                    claim = covered[0][1] - 1
            if len(claims) < _MAX_CLAIMS and claim > peer_number:
                claims.append((line & 1023, claim))
            if not is_last:
                break
        if is_last:
            uncovered.sort()
            for entry in self._random.sample(uncovered, _MAX_ITEMS):
                add_within(batch, entry[2], _MAX_BATCH_BYTES)
        self._node.send(source, schema.REPAIR, (exchange, is_last, batch, claims, self._node.clock.now()))
