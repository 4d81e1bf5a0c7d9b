"""Anti-entropy for the gossip store: version vectors, and the repair of updates that rumours did not deliver.

A "line" is the sequence of one writer's updates since its journal was created; a lost journal starts a new lineage, in
the high bits of the number. A version vector says up to which number a board has seen each line. The board holds every
update that its vector covers, or a replacement that the vector also covers.

In each sync period a board sends its vector, in pages, to one peer (SYNC). The peer answers with one page of missing
items, and says how far they complete each line (REPAIR). The puller asks again with a tentative vector, which it adopts
only after the last page. If the peer lacks updates, it pulls in turn. Between messages, the answering side keeps only
the pages of one vector. Items after a gap, which no vector covers, are added four at a time: live ones while the states
differ, and tombstones always, since the digest leaves them out.

Such items may hide fetched updates, of which a puller keeps only config.hidden_updates. With more, it takes all items
but not the vector, until the gap is filled or those keys are written again. The stores still become equal meanwhile.

With `catch_up_early`, a board that has a reason does not wait for the period. It sends its vector to several peers as a
"comparison", a SYNC of exchange 0. Only those that are ahead answer, and without items, so that a slow board is not
flooded. The board pulls from the first of them, and then once more from the last. Those that are behind pull from it.

Must not decide how an update changes the state: gossip.py does that.
"""

from . import codec, const, schema
from .boot_code import boot_only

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
_WRITER_BITS = const(10)  # bits of a line below its lineage

# The fields of an update. From _STAMP on, they rank the updates of one key.
_KEY = const(0)
_VALUE = const(1)
_STAMP = const(2)
_WRITER = const(3)
_NUMBER = const(4)


def line_of(writer, number):
    """The key of an update's line in a vector. It combines the writer and the lineage."""
    return (number >> _LINEAGE_SHIFT) << _WRITER_BITS | writer


def writer_of(line):
    return line & (1 << _WRITER_BITS) - 1


def known(vector, wire):
    """Whether the vector covers that update."""
    return vector.get(line_of(wire[_WRITER], wire[_NUMBER]), 0) >= wire[_NUMBER]


def entries_of(vector):
    return [(writer_of(line), vector[line]) for line in sorted(vector) if vector[line] & _COUNT_MASK]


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
    if not vector or max(vector) < 1 << _WRITER_BITS:  # every writer still has its first line
        return vector
    recent = {}
    counts = {}
    for line in sorted(vector, reverse=True):
        writer = writer_of(line)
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


@boot_only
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


def _position_of(offer):
    return offer[:2]


class Repair:
    """One board's anti-entropy. `gossip`: the Gossip whose store it repairs."""

    @boot_only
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
        # The fetched updates that it covers. Most are simply items now, but newer ones may hide or replace some.
        self._held_slots = 0  # a bit mask of the slots whose item is the fetched update
        self._hidden_updates = {}  # key -> fetched update, for the others
        self._missed_slots = 0  # a bit mask of the slots for whose fetched update there was no room in that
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
        self._held_slots = self._missed_slots = 0
        self._hidden_updates = {}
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
        digest = None if self._is_reply and not self._missed_slots else self._gossip.digest()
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
            is_new_tombstone = update[_VALUE] is None and update[_KEY] not in self._gossip.items
            is_covered = known(self._vector, update)
            if not self._gossip.merge(update, True):
                self._is_whole = False  # it goes on, since later pages may bring tombstones that make room
            elif is_new_tombstone and not is_covered:
                self._next_peer = source  # it may have more of them than a page holds
            if is_covered:
                self._note_fetched(update)
        self._attempts = 0
        self._is_reply = True
        # A repair that cannot count asks once more, for items after a gap: the next one would be just as long.
        if has_advanced and (self._missed_slots or not is_last):
            self._send_sync()
        else:
            self._peer = None
            if self._is_whole and is_last and not self._missed_slots:
                self._gossip.complete(self._vector, self._hidden_updates, self.is_copy, self._held_slots)
            if self._next_peer:
                self._pull_soon(self._next_peer)

    def _note_fetched(self, update):
        key = update[_KEY]
        item, slot = self._gossip.items.get(key) or (None, None)
        if item == update:
            self._held_slots |= 1 << slot
            self._missed_slots &= ~(1 << slot)
            self._hidden_updates.pop(key, None)
        elif item is None or not self._held_slots >> slot & 1:
            self._keep_hidden(update, slot)

    def on_replaced(self, update, slot):
        """Called before the item in this slot is replaced or purged."""
        if self._peer is not None and self._held_slots >> slot & 1:
            self._held_slots ^= 1 << slot
            self._keep_hidden(update, slot)

    def _keep_hidden(self, update, slot):
        previous = self._hidden_updates.get(update[_KEY])
        if previous is None and len(self._hidden_updates) >= self._node.config.hidden_updates:
            # The repair then counts only if a later page brings the newer update too. Its items stay in any case.
            if slot is not None:
                self._missed_slots |= 1 << slot
        elif previous is None or update[_STAMP:] > previous[_STAMP:]:
            self._hidden_updates[update[_KEY]] = update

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

    def _iterate_offers(self, exchange, vector):
        # Yields the outlines of all items, and the updates in `base` unless the peer's vector covers all of those.
        gossip = self._gossip
        yield from gossip.outlines()
        if [line for line in gossip.base_vector if vector.get(line, 0) < gossip.base_vector[line]]:
            for key in gossip.base:
                latest, _slot = gossip.items[key]
                if not (exchange & _HAS_HORIZON and latest[_VALUE] is None and known(vector, latest)):
                    yield gossip.base[key]

    def _find_missing_updates(self, exchange, vector, states_differ):
        """Returns what the peer lacks, as two sorted lists of (line, number, outline), both of a bounded length.

        The first has the earliest updates that this board's vector covers: one more than a message can hold. The second
        has those that it does not cover, or a random choice of them.
        """
        local_vector = self._gossip.vector
        covered = []
        uncovered = []
        uncovered_count = 0
        for outline in self._iterate_offers(exchange, vector):
            number = outline[_NUMBER]
            line = line_of(outline[_WRITER], number)
            if vector.get(line, 0) >= number:
                continue
            if local_vector.get(line, 0) >= number:
                covered.append((line, number, outline))
                if len(covered) > _MAX_ITEMS + 1:
                    covered.sort(key=_position_of)
                    covered.pop()
            elif states_differ or outline[_VALUE] is None:
                # This is reservoir sampling: each of them is equally likely to stay.
                uncovered_count += 1
                uncovered.append((line, number, outline))
                if len(uncovered) > self._node.config.step_rows:
                    uncovered.pop(min(self._random.below(uncovered_count), len(uncovered) - 1))
        return sorted(covered, key=_position_of), sorted(uncovered, key=_position_of)

    def _send_repair(self, source, exchange, vector, states_differ):
        local_vector = self._gossip.vector
        read_update = self._gossip.read_update
        covered, uncovered = self._find_missing_updates(exchange, vector, states_differ)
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
                if add_within(batch, read_update(covered[0][2]), _MAX_BATCH_BYTES):
                    covered.pop(0)
                else:
                    is_last = False
                    claim = covered[0][1] - 1
            if len(claims) < _MAX_CLAIMS and claim > peer_number:
                claims.append((writer_of(line), claim))
            if not is_last:
                break
        if is_last:
            for entry in self._random.sample(uncovered, _MAX_ITEMS):
                add_within(batch, read_update(entry[2]), _MAX_BATCH_BYTES)
        self._node.send(source, schema.REPAIR, (exchange, is_last, batch, claims, self._node.clock.now()))
