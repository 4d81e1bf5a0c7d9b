"""A replicated key-value store in which every board may write. Rumours spread updates, and repairs fill in the rest.

An update is (key, value, stamp, writer, number); the code calls that tuple `wire`. Of two updates to a key, the one
with the higher (stamp, writer, number) wins, in whatever order they arrive. A delete writes None, a tombstone. Each
writer numbers its updates, and a board's version vector says up to which number it has seen all of them: it "covers"
these updates.

- Rumours: a new update is pushed to a few random live boards at once, and again in the next gossip periods; larger
  clusters push more often. With `gossip_feedback`, the count restarts whenever a receiver reports that the update was
  new to it (Demers et al., 1987). A rumour advances the vector only if it has the very next number.
- Repairs (anti-entropy, repair.py) fetch what is missing, and advance the vector past gaps.
- Other boards rely on our vector, so for each key we keep the latest update that it covers. A newer update that it does
  not cover yet only hides that one, which stays in `base`.
- A tombstone is dropped once every other board has sent a vector that covers it, and our vector covers all of that
  board's own updates. No older update to the key can be new to us after that. The vector is persisted in the same step,
  so that a delayed message is recognised as old even after a reboot.
- A board that lost its journal numbers its updates in a new range (a "lineage"), so that no number is used twice. It
  takes no writes and answers no repairs until it has completed one. From a board that was away, it may have copied keys
  that the others deleted. So if two vectors agree but the states differ, all items are compared and such keys dropped.
- Clients cannot add a key beyond config.store_keys, tombstones included. Concurrent writers may exceed that together,
  so merging allows half as many again. An update that does not fit is not counted as seen.

A write must not be acknowledged before it is persisted, and nothing here may expire by age.
"""

import hashlib

from . import codec, const, schema
from .repair import Repair, add_within, advance, entries_of, known, line_of, load_vector, store_vector

_ITEM = "kvuuu"
_BYTES = const(440)  # room for items in a rumour: MAX_MESSAGE less the longest header
_SLOTS = const(96)  # journal slots: 1.5 times the largest config.store_keys. Those for `base` follow them
_HIDDEN = const(8)  # entries of `base` that only the next boot needs; beyond that, the vector is persisted instead
_MOST_LINES = const(280)
_LINEAGE = const(24)
_COUNT = const(0xFFFFFF)
_CLIENTS = const(16)  # clients whose last request is remembered, so that a duplicate is not applied again

# An entry of `items`: [the update, its journal slot, pushes left, bit mask of the peers that have seen its tombstone].
_WIRE = const(0)
_SLOT = const(1)
_PUSHES = const(2)
_SEEN_BY = const(3)


class Gossip:
    kinds = (schema.RUMOUR, schema.SYNC, schema.REPAIR, schema.NEWS)
    operations = (schema.WRITE, schema.DELETE, schema.READ)

    def __init__(self, node, stored):
        config = node.config
        self.node = node
        self._random = node.random("gossip")
        self._peers = [entry[0] for entry in config.roster if entry[0] != node.board]
        pushes = 3  # plus one per doubling of the cluster; then fewer than 2% of the boards miss an update
        while len(self._peers) >> (pushes - 3):
            pushes += 1
        self._periods = config.gossip_rounds or -(-pushes // config.gossip_fanout)
        self.items = {}
        self.base = {}  # key -> the latest update that the vector covers, if `items` holds a newer one
        self.vector = load_vector(stored, config.names)
        self._mix = 0  # exclusive or of the live items' hashes
        self._live = 0
        self._hot = []
        self._fresh = {}  # with gossip_feedback: the updates that were new in this period
        self._early = config.gossip_early
        self._requests = []  # (client, request, status), latest last
        self._reported = None
        self._restore(stored)
        self._repair = Repair(self, self._random)
        self._push_at = self._random.below(config.gossip_period_ms)
        self._sync_at = self._random.below(config.sync_period_ms)
        self._digest_at = self._random.below(config.digest_period_ms)
        self._due = 0

    def _restore(self, stored):
        node = self.node
        packed = stored.get(schema.JOURNAL_GOSSIP_NUMBER)
        self.ready = packed is not None or stored.get(schema.JOURNAL_GENESIS) is not None
        if packed is not None:
            number = codec.unpack("u", packed)[0]
        else:
            number = 0 if self.ready else node.boot << _LINEAGE
        self._own = line_of(node.board, number)
        self.vector[self._own] = number
        self._stored = dict(self.vector)  # the vector as persisted, which the next boot starts from
        for slot in range(_SLOTS):
            packed = stored.get(schema.JOURNAL_ITEM + slot)
            if packed is not None:
                wire = codec.unpack(_ITEM, packed)
                self.items[wire[0]] = [wire, slot, 0, 0]
                self._stir(wire, 1)
                packed = stored.get(schema.JOURNAL_ITEM + _SLOTS + slot)
                if packed is not None:
                    self.base[wire[0]] = codec.unpack(_ITEM, packed)

    # Clients and the node.

    def digest(self):
        """A hash of the live items. Tombstones are left out, since boards drop them at different times."""
        return self._mix.to_bytes(8, "big")

    def fill_boot(self, state):
        state[10] = self.vector[self._own]

    def on_command(self, client, request, operation, key, value, expected):
        held = self.items.get(key)
        if operation == schema.READ:
            self.node.reply(client, request, schema.OK, held and held[_WIRE][1], 0)
            return
        for done in self._requests:
            if done[0] == client and done[1] == request:
                self.node.reply(client, request, done[2], None, 0)
                return
        if operation == schema.DELETE:
            value = None
        if not self.ready or (value is None and operation == schema.WRITE):
            status = schema.REFUSED
        elif held is None and len(self.items) >= self.node.config.store_keys:
            status = schema.FULL
        else:
            status = schema.OK
            self._write(key, value)
        self._requests = [done for done in self._requests if done[0] != client][1 - _CLIENTS :]
        self._requests.append((client, request, status))
        self.node.reply(client, request, status, None, 0)

    def _write(self, key, value):
        node = self.node
        number = self.vector[self._own] + 1
        self.vector[self._own] = number
        stamp = node.clock.now()
        self._persist_number()
        self._hold((key, value, stamp, node.board, number))
        node.emit(schema.WRITTEN, (key, value, stamp, number))
        self._push_early(None)

    # Time.

    def on_tick(self):
        now = self.node.now_ms
        if now < self._due:
            return
        config = self.node.config
        if now >= self._push_at:
            self._push_at = self._next(self._push_at, config.gossip_period_ms)
            self._early = config.gossip_early
            if self._fresh:
                self._fresh = {}
            if self._hot:
                self._push(None)
            self._repair.on_period()
        if now >= self._sync_at:
            period = config.sync_period_ms if self.ready else config.gossip_period_ms
            self._sync_at = self._next(self._sync_at, period)
            self._repair.begin(self._peers, self._candidates())
        if now >= self._digest_at:
            self._digest_at = self._next(self._digest_at, config.digest_period_ms)
            if self._reported != self._mix:
                self._reported = self._mix
                self.node.emit(schema.DIGEST, ("gossip", 0, self.digest(), self._live))
        self._due = min(self._push_at, self._sync_at, self._digest_at)

    def _next(self, at, period):
        at += period
        return at if at > self.node.now_ms else self.node.now_ms + period  # late ticks are not made up for

    # Messages.

    def on_message(self, source, kind, fields):
        if source not in self._peers:
            return
        if kind == schema.SYNC:
            self._repair.on_sync(source, fields)
        elif kind == schema.REPAIR:
            self._repair.on_repair(source, fields)
        elif kind == schema.NEWS:
            self._on_news(fields[0])
        elif self.ready:
            for wire in fields[0]:
                self.merge(wire, False)
            news = [(wire[0], wire[2]) for wire in fields[0] if self._fresh.get(wire[0]) == wire]
            if news:
                self.node.send(source, schema.NEWS, (news,))
        self._push_early(source)

    def _on_news(self, updates):
        for key, stamp in updates:
            held = self.items.get(key)
            if held is not None and held[_WIRE][2] == stamp:
                held[_PUSHES] = self._periods
                if key not in self._hot:
                    self._hot.append(key)

    def _push_early(self, source):
        """Pushes new updates at once, but only once per gossip period, so that a burst does not flood the network."""
        if self._early and self._hot:
            self._early = False
            self._push(source)

    def _push(self, source):
        hot = [(-self.items[key][_PUSHES], key) for key in self._hot if key in self.items]
        hot.sort()
        batch = []
        for _pushes, key in hot:
            held = self.items[key]
            if not add_within(batch, held[_WIRE], _BYTES):
                break
            held[_PUSHES] -= 1
        self._hot = [key for _pushes, key in hot if self.items[key][_PUSHES] > 0]
        peers = self._candidates()
        if source is not None:
            peers = [peer for peer in peers if peer != source]
        for peer in self._random.sample(peers, self.node.config.gossip_fanout):
            self.node.send(peer, schema.RUMOUR, (batch,))

    def _candidates(self):
        membership = self.node.protocol("membership")
        return (membership and membership.alive()) or self._peers

    # Items.

    def merge(self, wire, repair):
        """Merges one update. Returns False if it is invalid or does not fit; then it does not count as seen."""
        key, value, stamp, writer, number = wire
        if writer not in self.node.config.names or not number & _COUNT or number >> 54:
            return False
        line = line_of(writer, number)
        held = self.items.get(key)
        if held is None:
            newer = self.vector.get(line, 0) < number  # otherwise it was deleted and forgotten since
            if newer and 2 * len(self.items) >= 3 * self.node.config.store_keys:
                return False
        else:
            newer = wire[2:] > held[_WIRE][2:]
        if newer:
            if not self.node.clock.observe(stamp):
                return False
        if not repair and number == self.vector.get(line, number & ~_COUNT) + 1 and len(self.vector) < _MOST_LINES:
            self.vector[line] = number
            if not newer:
                self._remember(wire)
        if newer:
            self._hold(wire)
            self.node.emit(schema.MERGED, (key, value, stamp, writer, number, repair))
        return True

    def _hold(self, wire):
        key = wire[0]
        held = self.items.get(key)
        if held is None:
            taken = [other[_SLOT] for other in self.items.values()]
            slot = 0
            while slot in taken:
                slot += 1
        else:
            slot = held[_SLOT]
            self._stir(held[_WIRE], -1)
        self.items[key] = [wire, slot, 0, 0]
        self._remember(wire if held is None else held[_WIRE])
        if self.ready:  # a board that is refilling a lost store spreads no rumours
            self.items[key][_PUSHES] = self._periods
            if key not in self._hot:
                self._hot.append(key)
            if self.node.config.gossip_feedback:
                self._fresh[key] = wire
        self._stir(wire, 1)
        self.node.persist(schema.JOURNAL_ITEM + slot, codec.pack(_ITEM, wire))

    def _remember(self, wire):
        """Keeps an update in `base` if the current or the persisted vector covers it, but not the key's newer item."""
        key = wire[0]
        item = self.items[key][_WIRE]
        hidden = self.base.get(key)
        stored = self._stored
        if known(self.vector, item):
            if hidden is not None:
                if known(stored, item) or not known(stored, hidden):
                    self.settle(key)
                return
            if known(stored, item) or not known(stored, wire):
                return
            if len(self.base) >= _HIDDEN:
                self._save()
                return
        else:
            if not known(self.vector, wire) or (hidden is not None and wire[2:] <= hidden[2:]):
                return
            if hidden is not None and not known(stored, wire):
                self._save()  # after this, the previous entry of `base` is not needed any more
        self.base[key] = wire
        self.node.persist(schema.JOURNAL_ITEM + _SLOTS + self.items[key][_SLOT], codec.pack(_ITEM, wire))

    def settle(self, key):
        """Drops the key's entry from `base`."""
        del self.base[key]
        self.node.persist(schema.JOURNAL_ITEM + _SLOTS + self.items[key][_SLOT], None)

    def _save(self):
        store_vector(self.node, self.vector)
        self._stored = dict(self.vector)
        for key in sorted(self.base):
            self._remember(self.base[key])

    def _stir(self, wire, sign):
        if wire[1] is not None:
            self._mix ^= int.from_bytes(hashlib.sha256(codec.pack(_ITEM, wire)).digest()[:8], "big")
            self._live += sign

    def _forget(self, key):
        if key in self.base:
            self.settle(key)
        wire, slot, _pushes, _seen_by = self.items.pop(key)
        self._stir(wire, -1)
        self.node.persist(schema.JOURNAL_ITEM + slot, None)
        self.node.emit(schema.FORGOTTEN, (key, wire[2], wire[3]))

    def _persist_number(self):
        self._stored[self._own] = self.vector[self._own]
        self.node.persist(schema.JOURNAL_GOSSIP_NUMBER, codec.pack("u", (self.vector[self._own],)))

    # Called by repair.py.

    def complete(self, vector, keys, is_copy=True):
        """Finishes a repair that fetched all that `vector` covers. keys: key -> update. is_copy: it was a full copy."""
        store = False
        for key in sorted(self.items) if is_copy else ():
            if key not in keys:  # if the peer has seen it and no longer holds it, it was deleted
                if known(vector, self.items[key][_WIRE]):
                    self._forget(key)
                    store = True
                elif key in self.base and known(vector, self.base[key]):
                    self.settle(key)
        number = self.vector[self._own]
        advance(self.vector, entries_of(vector), self.node.config.names)
        for wires in (keys, self.base):
            for key in sorted(wires):
                if key in self.items:
                    self._remember(wires[key])
        if not self.ready or self.vector[self._own] != number:
            self.ready = store = True
            self._persist_number()
        covered = [key for key in self.base if known(self.vector, self.items[key][_WIRE])]
        if store or len(covered) > _HIDDEN:
            self._save()

    def note_seen(self, source, vector):
        """Marks the tombstones that the vector of `source` covers, and drops those that every board has seen."""
        for line in vector:
            if line & 1023 == source and vector[line] > self.vector.get(line, 0):
                return
        forgotten = False
        for key in sorted([key for key in self.items if self.items[key][_WIRE][1] is None]):
            held = self.items[key]
            number = held[_WIRE][4]
            line = line_of(held[_WIRE][3], number)
            if vector.get(line, 0) >= number and self.vector.get(line, 0) >= number:
                held[_SEEN_BY] |= 1 << self._peers.index(source)
                if held[_SEEN_BY] == (1 << len(self._peers)) - 1:
                    self._forget(key)
                    forgotten = True
        if forgotten:
            self._save()


PROTOCOL = Gossip
